/* The statements that undo a transaction; see undo.h. In them, `m` is a row of the database and `s` a
 * row of the spool. */
#include <stdlib.h>
#include <sys/param.h>

#include "cli/changes/undo.h"

#define BATCH_ROWS 50000 /* a DELETE keeps its rowids in memory */

struct undo_step *undo_add_step(struct undo *u, enum step_kind kind, const char *subject,
                                const char *sql)
{
    u->steps = must(realloc(u->steps, (u->n_steps + 1) * sizeof *u->steps));
    u->steps[u->n_steps] = (struct undo_step){.kind = kind, .sql = sql, .subject = subject};
    return &u->steps[u->n_steps++];
}

/* The plan depends on the changed tables, their triggers, and all virtual tables and foreign keys. */
static void require_same_schema(struct undo *u)
{
    struct undo_columns names = {0};
    const char *schema;

    for (const struct undo_table *t = u->tables; t != NULL; t = t->next) {
        if (undo_writes(t)) {
            undo_add_column(&names, (struct undo_column){.name = t->name});
        }
    }
    schema = undo_text(u, "SELECT group_concat(sql, '; ') FROM (SELECT sql FROM main.sqlite_schema\n"
                          "  WHERE type <> 'index' AND (tbl_name COLLATE NOCASE IN (%s)\n"
                          "  OR sql LIKE 'CREATE VIRTUAL%%' OR sql LIKE '%%REFERENCES%%') ORDER BY sql)",
                       undo_list(u, &names, "$q", ", "));
    undo_add_step(u, STEP_PRECONDITION, u->label,
                  undo_text(u, "SELECT 'the schema has changed meanwhile' WHERE (%s)\n  IS NOT %s", schema,
                            undo_literal_of(u, schema)));
    free(names.of);
}

static void require_after_images(struct undo *u, const struct undo_table *t)
{
    const char *differs = undo_text(
        u, "WHEN typeof(m.$n) <> typeof(s.$s) OR +m.$n <> s.$s COLLATE BINARY%s THEN "
           "'changed since, in ' || $q",
        /* No operator tells 0.0 from -0.0. */
        t->has_real_zero && sqlite3_compileoption_used("ENABLE_MATH_FUNCTIONS")
            ? " OR s.$s = 0 AND atan2(m.$n, -1) <> atan2(s.$s, -1)" : "");

    undo_add_step(u, STEP_PRECONDITION, t->target, undo_text(u,
        "SELECT name || ' has ' || fate FROM (SELECT %s AS name, CASE\n"
        "  WHEN m.\"%w\" IS NULL THEN 'been deleted or replaced since'\n  %s END AS fate\n"
        "  FROM temp.%s s LEFT JOIN main.\"%w\" m ON %s) WHERE fate NOT NULL",
        undo_row_name(u, t, "s.$s"), t->address.of[0].name, undo_list(u, &t->stored, differs, "\n  "),
        t->spool[AFTER], t->name, undo_list(u, &t->address, "m.$n = s.$s COLLATE $c", " AND ")));
}

static void require_free_keys(struct undo *u, const struct undo_table *t)
{
    undo_add_step(u, STEP_PRECONDITION, t->target, undo_text(u,
        "SELECT %s || ' cannot come back: another row has that key now'\n"
        "  FROM temp.%s s CROSS JOIN main.\"%w\" m ON %s\n  WHERE NOT %s",
        undo_row_name(u, t, "s.$s"), t->spool[BEFORE], t->name,
        undo_list(u, &t->key, "m.$n = s.$s COLLATE $c", " AND "), undo_is_among(u, t, t->spool[AFTER])));
}

static void delete_after_images(struct undo *u, const struct undo_table *t)
{
    for (long long first = 1; first <= t->n_rows[AFTER]; first += BATCH_ROWS) {
        long long last = MIN(first + BATCH_ROWS - 1, t->n_rows[AFTER]);
        const char *batch = undo_text(u, "%s WHERE rowid BETWEEN %lld AND %lld", t->spool[AFTER], first,
                                      last);

        undo_add_step(u, STEP_WRITE, t->target,
                      undo_text(u, "DELETE FROM main.\"%w\" AS m WHERE %s", t->target,
                                undo_is_among(u, t, batch)));
        undo_add_step(u, STEP_CHECK, t->target,
                      undo_text(u, "SELECT '%q: its keys do not identify its rows' WHERE changes() <> %lld",
                                t->target, last - first + 1));
    }
}

/* SQLite reuses the rowids of deleted rows. A row that has a primary key is still the same row with
 * another rowid, so it yields to the later one. */
static void yield_taken_rowids(struct undo *u, const struct undo_table *t)
{
    const char *rowid = t->address.of[0].name;

    undo_add_step(u, STEP_WRITE, t->name, undo_text(u,
        "UPDATE temp.%s AS s SET c0 = s.rowid +\n"
        "  max((SELECT max(c0) FROM temp.%s), (SELECT max(%s) FROM main.\"%w\"))\n"
        "  WHERE %s AND EXISTS (SELECT 1 FROM main.\"%w\" m WHERE m.%s = s.c0)",
        t->spool[BEFORE], t->spool[BEFORE], rowid, t->name,
        undo_list(u, &t->key, "s.$s NOT NULL", " AND "), t->name, rowid));
}

/* OR ABORT overrides the schema's ON CONFLICT, which would lose this row or another one. */
static void insert_before_images(struct undo *u, const struct undo_table *t)
{
    const char *insert = undo_text(u, "INSERT OR ABORT INTO main.\"%w\"(%s)\n  SELECT %s FROM temp.%s",
                                   t->target, undo_list(u, &t->written, "$n", ", "),
                                   undo_list(u, &t->written, "$s", ", "), t->spool[BEFORE]);

    if (t->has_hidden_rowid && t->key.of[0].place != 0 && t->n_rows[BEFORE] > t->n_updated) {
        yield_taken_rowids(u, t);
    }
    for (long long first = 1; first <= t->n_rows[BEFORE]; first += BATCH_ROWS) {
        long long last = MIN(first + BATCH_ROWS - 1, t->n_rows[BEFORE]);
        const char *sql = undo_text(u, "%s WHERE rowid BETWEEN %lld AND %lld", insert, first, last);
        struct undo_step *step = undo_add_step(u, STEP_WRITE, t->target, sql);

        step->restores = t;
        step->first = first;
        step->last = last;
    }
}

/* The transaction may have reset an AUTOINCREMENT counter. Numbers that were given out stay used. */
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
    require_same_schema(u);
    for (t = u->tables; t != NULL; t = t->next) {
        if (undo_writes(t) && t->n_rows[AFTER] > 0) {
            require_after_images(u, t);
        }
        if (undo_writes(t) && t->n_rows[BEFORE] > t->n_updated) {
            require_free_keys(u, t);
        }
    }
    undo_plan_foreign_keys(u, AFTER);
    undo_plan_indexes(u, AFTER);
    for (t = u->tables; t != NULL; t = t->next) {
        if (undo_writes(t)) {
            delete_after_images(u, t);
            insert_before_images(u, t);
        }
    }
    t = undo_find_table(u, "sqlite_sequence");
    if (t != NULL) {
        raise_sequences(u, t);
    }
    undo_plan_foreign_keys(u, BEFORE);
    undo_plan_indexes(u, BEFORE);
}
