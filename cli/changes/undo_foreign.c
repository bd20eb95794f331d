/* An undo must leave no new orphans: rows whose foreign key has no parent.
 *
 * SQLite cannot enforce foreign keys without running their cascades, and PRAGMA foreign_key_check cannot
 * name the rows of a table WITHOUT ROWID. So the plan lists the orphans before and after it writes.
 * It reads a whole child table only if a parent's key goes away. */
#include <stdlib.h>

#include "cli/changes/undo.h"

struct foreign_key
{
    struct undo_table child;
    const char *parent;
    struct undo_columns from, to; /* `to` lacks the columns that the parent does not have */
};

static void read_columns(struct undo *u, struct foreign_key *k, const char *id)
{
    json_t *row, *pairs = undo_query(u,
        "SELECT f.\"from\", (SELECT name FROM pragma_table_xinfo(%Q, 'main') "
        "  WHERE coalesce(name = f.\"to\" COLLATE NOCASE, pk = f.seq + 1)) "
        "FROM pragma_foreign_key_list(%Q, 'main') f WHERE f.id = %s ORDER BY f.seq",
        k->parent, k->child.name, id);
    size_t i;

    json_array_foreach(pairs, i, row) {
        undo_add_column(&k->from, (struct undo_column){.name = undo_cell(row, 0)});
        if (undo_cell(row, 1) != NULL) {
            undo_add_column(&k->to, (struct undo_column){.name = undo_cell(row, 1)});
        }
    }
}

/* A sentence for each orphan. As in SQLite's own check, the parent's affinity and collation count. */
static const char *select_orphans(struct undo *u, const struct foreign_key *k, const char *among)
{
    const char *match = "";

    for (unsigned i = 0; i < k->from.n; i++) {
        match = undo_text(u, "%s%sp.\"%w\" = +m.\"%w\"", match, i > 0 ? " AND " : "", k->to.of[i].name,
                          k->from.of[i].name);
    }
    return undo_text(u,
        "SELECT %s || ': FOREIGN KEY constraint failed: %q would have no row for ' || %s\n"
        "  || ' (see --allow-orphans)' AS orphan\n"
        "  FROM main.\"%w\" m LEFT JOIN main.\"%w\" p ON %s\n  WHERE p.\"%w\" IS NULL AND %s AND %s",
        undo_row_name(u, &k->child, "m.$n"), k->parent,
        undo_list(u, &k->from, "$q || '=' || quote(m.$n)", " || ', ' || "), k->child.name, k->parent,
        match, k->to.of[0].name, undo_list(u, &k->from, "m.$n NOT NULL", " AND "), among);
}

static void plan_key(struct undo *u, const struct foreign_key *k, enum image held)
{
    const struct undo_table *child = undo_find_table(u, k->child.name);
    const struct undo_table *parent = undo_find_table(u, k->parent);
    const char *orphans;

    if (k->to.n == 0 || k->to.n != k->from.n) {
        /* SQLite cannot enforce such a key either. But the parent may have been dropped since. */
        undo_compare_schema(u, k->parent);
        return;
    }
    if (undo_writes(parent) && undo_has_own_values(u, parent, &k->to, AFTER)) {
        orphans = select_orphans(u, k, "1");
    } else if (undo_writes(child) && child->n_rows[BEFORE] > 0) {
        orphans = select_orphans(u, k, undo_is_among(u, child, child->spool[held]));
    } else {
        return;
    }
    if (held == AFTER) {
        undo_add_step(u, STEP_WRITE, k->child.name,
                      undo_text(u, "INSERT INTO temp.undo_orphans %s", orphans));
    } else {
        undo_add_step(u, STEP_CHECK, k->child.name,
                      undo_text(u, "SELECT * FROM (%s)\n  WHERE orphan NOT IN temp.undo_orphans", orphans));
    }
}

void undo_plan_foreign_keys(struct undo *u, enum image held)
{
    json_t *row, *keys = undo_query(u, "SELECT s.name, f.\"table\", f.id FROM main.sqlite_schema s, "
                                       "pragma_foreign_key_list(s.name, 'main') f "
                                       "WHERE s.type = 'table' AND s.rootpage > 0 AND f.seq = 0");
    size_t i;

    if (u->allows_orphans) {
        return;
    }
    json_array_foreach(keys, i, row) {
        struct foreign_key k = {.parent = undo_cell(row, 1)};

        if (undo_find_table(u, undo_cell(row, 0)) != NULL || undo_find_table(u, k.parent) != NULL) {
            undo_table_init(u, &k.child, undo_cell(row, 0));
            read_columns(u, &k, undo_cell(row, 2));
            plan_key(u, &k, held);
            undo_table_close(&k.child);
            free(k.from.of);
            free(k.to.of);
        }
    }
}
