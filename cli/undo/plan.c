/* The statements that undo the mistake; see undo.h. */
#include <stdlib.h>
#include <sys/param.h>

#include "cli/undo/undo.h"

#define BATCH_ROWS 50000 /* a DELETE keeps its rowids in memory */
#define BATCHES_MAX 16   /* but with old statistics, each one scans the table */

struct undo_step *undo_add_step(struct undo *u, enum step_kind kind, const char *subject,
                                const char *sql)
{
    u->steps = must(realloc(u->steps, (u->n_steps + 1) * sizeof *u->steps));
    u->steps[u->n_steps] = (struct undo_step){.kind = kind, .sql = sql, .subject = subject};
    return &u->steps[u->n_steps++];
}

/* The plan depends on the changed tables, their triggers, and all virtual tables and foreign keys. A script
 * may meet other indexes; this command has verified those that are there. */
void undo_remember_schema(struct undo *u)
{
    struct undo_columns names = {0};
    const char *schema;

    for (const struct undo_table *t = u->tables; t != NULL; t = t->next) {
        if (undo_writes(t)) {
            undo_add_column(&names, (struct undo_column){.name = t->name});
        }
    }
    schema = undo_text(u, "SELECT group_concat(sql, '; ') FROM (SELECT sql FROM main.sqlite_schema\n"
                          "  WHERE type <> %Q AND (tbl_name COLLATE NOCASE IN (%s)\n"
                          "  OR sql LIKE 'CREATE VIRTUAL%%' OR sql LIKE '%%REFERENCES%%') ORDER BY sql)",
                       u->args->sql ? "index" : "view", undo_list(u, &names, "$q", ", "));
    u->schema_check = undo_text(u, "SELECT NULL, 'the schema has changed meanwhile: run the undo again' AS reason "
                                   "WHERE (%s)\n  IS NOT %s", schema, undo_literal_of(u, schema));
    free(names.of);
}

/* The conditions on `id` that cut these images into batches. */
static json_t *batches_of(struct undo *u, const char *images, long long n_rows)
{
    long long n = MIN(n_rows / BATCH_ROWS + 1, BATCHES_MAX);

    return undo_query(u, "WITH span(low, high) AS (SELECT (SELECT min(id) FROM temp.%s), (SELECT max(id) FROM temp.%s)), "
                         "batch(start, size) AS (SELECT low, (high - low) / %lld + 1 FROM span WHERE low NOT NULL "
                         "UNION ALL SELECT start + size, size FROM batch, span WHERE start + size <= high) "
                         "SELECT 'id BETWEEN ' || start || ' AND ' || (start + size - 1) FROM batch", images, images, n);
}

static void delete_after_images(struct undo *u, const struct undo_table *t)
{
    json_t *row, *batches = batches_of(u, t->spool[AFTER], t->n_rows[AFTER]);
    size_t i;

    json_array_foreach(batches, i, row) {
        const char *batch = undo_text(u, "%s WHERE %s", t->spool[AFTER], undo_cell(row, 0));

        undo_add_step(u, STEP_WRITE, t->target,
                      undo_text(u, "DELETE FROM main.\"%w\" AS m WHERE %s", t->target,
                                undo_is_among(u, t, batch)));
        undo_add_step(u, STEP_CHECK, t->target,
                      undo_text(u, "SELECT NULL, '%q: its keys do not identify its rows' AS reason\n"
                                   "  WHERE changes() <> (SELECT count(*) FROM temp.%s)", t->target, batch));
    }
}

const char *undo_renumbering(struct undo *u, const struct undo_table *t, const char *condition)
{
    return undo_text(u, "UPDATE temp.%s AS s SET c0 = s.id +\n"
                        "  max((SELECT max(c0) FROM temp.%s), (SELECT max(\"%w\") FROM main.\"%w\"))\n  WHERE %s AND %s",
                     t->spool[BEFORE], t->spool[BEFORE], t->address.of[0].name, t->name, condition,
                     undo_look_up(u, t, "1"));
}

/* OR ABORT overrides the schema's ON CONFLICT, which would lose this row or another one. */
static void insert_before_images(struct undo *u, const struct undo_table *t)
{
    const char *insert = undo_text(u, "INSERT OR ABORT INTO main.\"%w\"(%s)\n  SELECT %s FROM temp.%s",
                                   t->target, undo_list(u, &t->written, "$n", ", "),
                                   undo_list(u, &t->written, "$s", ", "), t->spool[BEFORE]);
    json_t *row, *batches = batches_of(u, t->spool[BEFORE], t->n_rows[BEFORE]);
    size_t i;

    /* SQLite reuses the rowids of deleted rows. A row that has a primary key is still the same row with
     * another rowid, so it yields to the later one. */
    if (t->has_hidden_rowid && !undo_has_only_rowid(t)) {
        undo_add_step(u, STEP_WRITE, t->name, undo_renumbering(u, t, undo_list(u, &t->key, "s.$s NOT NULL", " AND ")));
    }
    json_array_foreach(batches, i, row) {
        struct undo_step *step = undo_add_step(u, STEP_WRITE, t->target,
                                               undo_text(u, "%s WHERE %s", insert, undo_cell(row, 0)));

        step->restores = t;
        step->batch = undo_cell(row, 0);
    }
}

/* SQLite has computed them anew, and the history has the application's values. */
static void compare_stored_columns(struct undo *u, const struct undo_table *t)
{
    for (unsigned i = 0; i < t->stored.n && t->kind == KIND_ORDINARY; i++) {
        const struct undo_columns one = {&t->stored.of[i], 1};

        if (undo_find_column(&t->written, one.of->name) == NULL && undo_added_at(t, one.of->name) == 0) {
            undo_add_step(u, STEP_CHECK, t->name, undo_text(u,
                "SELECT NULL, %s || ': this SQLite computes another value for %q than the row had; %q' AS reason\n"
                "  FROM temp.%s s WHERE %s LIMIT 1", undo_row_name(u, t, "s.$s"), one.of->name,
                u->args->sql ? "run the script with the application's SQLite and extensions" : UNDO_ADVICE,
                t->spool[BEFORE], undo_look_up(u, t, undo_list(u, &one, undo_differs(u, t, "m.$n"), ""))));
        }
    }
}

/* The mistake may have reset an AUTOINCREMENT counter. Numbers that were given out stay used. */
static void raise_sequences(struct undo *u, const struct undo_table *t)
{
    undo_add_step(u, STEP_WRITE, t->name,
                  undo_text(u, "UPDATE main.sqlite_sequence SET seq = c2 FROM temp.%s "
                               "WHERE name = c1 AND seq < c2", t->spool[BEFORE]));
}

void undo_plan(struct undo *u)
{
    const struct undo_table *t;

    if (u->rc != CLI_OK) {
        return;
    }
    u->n_steps = 0;
    undo_plan_foreign_keys(u, AFTER);
    undo_plan_indexes(u, AFTER);
    for (t = u->tables; t != NULL; t = t->next) {
        if (undo_writes(t)) {
            delete_after_images(u, t);
            insert_before_images(u, t);
            compare_stored_columns(u, t);
        }
    }
    t = undo_find_table(u, "sqlite_sequence");
    if (t != NULL) {
        raise_sequences(u, t);
    }
    undo_plan_foreign_keys(u, BEFORE);
    undo_plan_indexes(u, BEFORE);
}
