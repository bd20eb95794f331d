/* An undo must leave no new orphans: rows whose foreign key has no parent.
 *
 * SQLite cannot enforce foreign keys without running their cascades, and PRAGMA foreign_key_check cannot
 * name the rows of a table WITHOUT ROWID. So the plan lists the orphans before and after it writes.
 * It reads a whole child table only if a parent's key goes away. */
#include <stdlib.h>

#include "cli/undo/undo.h"

/* ---- Reading the keys ---------------------------------------------------------------------- */

/* False if the parent lacks one of the columns. SQLite cannot enforce such a key either. */
static bool read_key(struct undo *u, struct undo_reference *r, const char *id)
{
    json_t *row, *pairs = undo_query(u,
        "SELECT f.\"from\", (SELECT name FROM pragma_table_xinfo(%Q, 'main') "
        "  WHERE coalesce(name = f.\"to\" COLLATE NOCASE, pk = f.seq + 1)) "
        "FROM pragma_foreign_key_list(%Q, 'main') f WHERE f.id = %s ORDER BY f.seq",
        r->parent, r->child.name, id);
    size_t i;

    json_array_foreach(pairs, i, row) {
        const char *to = undo_cell(row, 1), *collation;

        if (to == NULL ||
            sqlite3_table_column_metadata(u->db, "main", r->parent, to, NULL, &collation, NULL, NULL, NULL) != SQLITE_OK) {
            return false;
        }
        collation = undo_text(u, "%s", collation);
        undo_add_column(&r->from, (struct undo_column){undo_cell(row, 0), collation, r->from.n});
        undo_add_column(&r->to, (struct undo_column){to, collation, r->to.n});
    }
    return r->to.n > 0;
}

static void refuse_unparsed_neighbours(struct undo *u)
{
    json_t *row, *unparsed = undo_query(u, "SELECT name FROM main.sqlite_schema o WHERE type = 'table' AND "
                                           "iif(rootpage > 0, (SELECT count(*) = 0 FROM pragma_table_info(o.name)), 0)");
    const char *const refers = "name = %Q AND sql LIKE '%%REFERENCES%%'";
    size_t i;

    json_array_foreach(unparsed, i, row) {
        const char *other = undo_cell(row, 0);

        for (const struct undo_table *t = u->tables; t != NULL; t = t->next) {
            if (undo_writes(t) && (undo_schema_mentions(u, t->name, undo_text(u, refers, other)) ||
                                   undo_schema_mentions(u, other, undo_text(u, refers, t->name)))) {
                undo_refuse(u, "SQLite %s cannot parse table %s, which shares a foreign key with %s: %s",
                            sqlite3_libversion(), other, t->name, DIALECT_ADVICE_FOR_COMMANDS);
            }
        }
    }
}

void undo_find_references(struct undo *u)
{
    json_t *row, *keys = undo_query(u, "SELECT s.name, f.\"table\", f.id FROM main.sqlite_schema s, "
                                       "pragma_foreign_key_list(s.name, 'main') f "
                                       "WHERE s.type = 'table' AND s.rootpage > 0 AND f.seq = 0");
    size_t i;

    refuse_unparsed_neighbours(u);
    u->references = must(calloc(json_array_size(keys) + 1, sizeof *u->references));
    json_array_foreach(keys, i, row) {
        struct undo_reference r = {.child = {.name = undo_cell(row, 0), .target = undo_cell(row, 0)},
                                   .parent = undo_cell(row, 1)};

        if (!undo_writes(undo_find_table(u, r.child.name)) && !undo_writes(undo_find_table(u, r.parent))) {
            continue;
        }
        if (read_key(u, &r, undo_cell(row, 2))) {
            undo_read_columns(u, &r.child);
            u->references[u->n_references++] = r;
            continue;
        }
        if (!u->args->allow_orphans) { /* the parent may have been dropped since */
            undo_compare_schema(u, r.parent, NULL);
        }
        free(r.from.of);
        free(r.to.of);
    }
}

/* ---- The plan ------------------------------------------------------------------------------ */

/* As in SQLite's own check, the parent's affinity and collation count. */
static const char *from_orphans(struct undo *u, const struct undo_reference *r, const char *among)
{
    return undo_text(u, "FROM main.\"%w\" m WHERE %s AND %s\n  AND iif((%s) IN (SELECT %s FROM main.\"%w\" p), 0, 1)",
                     r->child.name, among, undo_list(u, &r->from, "m.$n NOT NULL", " AND "),
                     undo_list(u, &r->from, "+m.$n COLLATE $c", ", "), undo_list(u, &r->to, "p.$n", ", "), r->parent);
}

/* For --skip-conflicts: the rows of the spool that cause these orphans. */
static void plan_blame(struct undo *u, const struct undo_reference *r, const char *orphans)
{
    const struct undo_table *child = undo_find_table(u, r->child.name), *parent = undo_find_table(u, r->parent);
    const char *to = undo_writes(parent) ? undo_list_spooled(u, parent, &r->to, "+s.$s COLLATE $c") : NULL;

    if (to != NULL) {
        undo_add_step(u, STEP_CHECK, r->child.name, undo_text(u,
            "SELECT s.id, %s || ' has to stay: rows of %q refer to it' FROM temp.%s s WHERE (%s) IN (SELECT %s %s)",
            undo_row_name(u, parent, "s.$s"), r->child.name, parent->spool[AFTER], to,
            undo_list(u, &r->from, "m.$n", ", "), orphans));
    }
    if (undo_writes(child)) {
        undo_add_step(u, STEP_CHECK, r->child.name, undo_text(u,
            "SELECT s.id, %s || ' cannot come back: its row in %q is gone' FROM temp.%s s WHERE (%s) IN (SELECT %s %s)",
            undo_row_name(u, child, "s.$s"), r->parent, child->spool[BEFORE],
            undo_list(u, &child->address, "s.$s COLLATE $c", ", "), undo_list(u, &child->address, "m.$n", ", "), orphans));
    }
}

static void plan_reference(struct undo *u, const struct undo_reference *r, enum image held)
{
    const struct undo_table *child = undo_find_table(u, r->child.name), *parent = undo_find_table(u, r->parent);
    const char *orphans, *sentence = undo_text(u,
        "%s || ': FOREIGN KEY constraint failed: %q would have no row for ' || %s",
        undo_row_name(u, &r->child, "m.$n"), r->parent, undo_list(u, &r->from, "$q || '=' || quote(m.$n)", " || ', ' || "));

    if (undo_writes(parent) && undo_has_own_values(u, parent, &r->to, AFTER)) {
        orphans = from_orphans(u, r, "1");
    } else if (undo_writes(child) && child->n_rows[BEFORE] > 0) {
        orphans = from_orphans(u, r, undo_is_among(u, child, child->spool[held]));
    } else {
        return;
    }
    if (held == AFTER) {
        undo_add_step(u, STEP_WRITE, r->child.name,
                      undo_text(u, "INSERT INTO temp.undo_orphans SELECT %s\n  %s", sentence, orphans));
        return;
    }
    orphans = undo_text(u, "%s\n  AND %s NOT IN temp.undo_orphans", orphans, sentence);
    if (u->args->skip_conflicts && !u->args->sql) {
        plan_blame(u, r, orphans);
    }
    undo_add_step(u, STEP_CHECK, r->child.name,
                  undo_text(u, "SELECT NULL, %s || ' (see %s--allow-orphans)' AS reason\n  %s", sentence,
                            u->args->skip_conflicts || u->args->sql ? "" : "--skip-conflicts and ", orphans));
}

void undo_plan_foreign_keys(struct undo *u, enum image held)
{
    for (size_t i = 0; i < u->n_references && !u->args->allow_orphans; i++) {
        plan_reference(u, &u->references[i], held);
    }
}
