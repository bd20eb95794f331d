/* --merge: restoring only the columns that the mistake has changed.
 *
 * An updated row has a mask in undo_rows, with a digit for each stored column. A 0 marks the columns in which
 * later writes can stay. Created, deleted and replaced rows have no mask, and are undone whole. Neither have rows
 * without a key: after VACUUM, their rowid may be that of another row. */
#include <stdlib.h>
#include <string.h>

#include "cli/undo/undo.h"

/* Old and new inputs together would give a value that the history cannot confirm, or a parent that the row
 * never had. So a group stays whole. */
static void include_groups(const struct undo_table *t, sqlite3_stmt *differences, char *mask)
{
    for (unsigned g = 0; g < t->n_groups; g++) {
        const struct undo_columns *group = &t->groups[g];
        bool has_changed = false;

        for (unsigned i = 0; i < group->n; i++) {
            has_changed |= sqlite3_column_int(differences, 1 + (int)group->of[i].place) != 0;
        }
        for (unsigned i = 0; i < group->n && has_changed; i++) {
            mask[group->of[i].place] = '1';
        }
    }
}

/* Of the rows that meet the condition. Also removes those that have ended as they began. */
void undo_find_mistaken_columns(struct undo *u, const struct undo_table *t, const char *condition)
{
    const char *sql = undo_text(u, "SELECT id, %s FROM temp.%s s JOIN temp.%s a USING (id) "
                                   "WHERE %s AND (SELECT unsure FROM undo_rows WHERE id = s.id) IS NULL",
                                undo_list(u, &t->stored, undo_differs(u, t, "a.$s"), ", "), t->spool[BEFORE],
                                t->spool[AFTER], condition);
    sqlite3_stmt *differences = undo_prepare(u, t->name, sql);
    char *mask = must(calloc(t->stored.n + 1, 1));

    while (u->rc == CLI_OK && sqlite3_step(differences) == SQLITE_ROW) {
        long long id = sqlite3_column_int64(differences, 0);

        for (unsigned i = 0; i < t->stored.n; i++) {
            mask[i] = sqlite3_column_int(differences, 1 + (int)i) != 0 ? '1' : '0';
        }
        include_groups(t, differences, mask);
        if (strchr(mask, '1') == NULL) {
            undo_call(u, t->delete_sql[BEFORE], "i", id);
            undo_call(u, t->delete_sql[AFTER], "i", id);
        } else if (!undo_has_only_rowid(t)) {
            undo_call(u, "UPDATE undo_rows SET mask = ? WHERE id = ? AND NOT is_replaced", "ti", mask, id);
        }
    }
    if (sqlite3_finalize(differences) != SQLITE_OK) {
        undo_fail(u, "the temporary file");
    }
    free(mask);
}

/* Both images get the present values of the other columns. The rest of the undo then needs no special case. */
void undo_merge(struct undo *u, const struct undo_table *t)
{
    static const char update[] = "UPDATE temp.%s AS s SET (%s) = %s WHERE s.id IN (SELECT r.id FROM undo_rows r "
                                 "WHERE r.mask NOT NULL AND r.id IN (SELECT id FROM undo_writes)) AND %s";
    static const char choice[] = "iif(substr((SELECT mask FROM undo_rows WHERE id = s.id), $p + 1, 1) = '1', s.$s, %s)";
    const char *columns = undo_list(u, &t->stored, "$s", ", ");
    const char *from_table = undo_look_up(u, t, undo_list(u, &t->stored, undo_text(u, choice, "m.$n"), ", "));
    const char *from_after = undo_text(u, "(SELECT %s FROM temp.%s a WHERE a.id = s.id)",
                                       undo_list(u, &t->stored, undo_text(u, choice, "a.$s"), ", "), t->spool[AFTER]);

    undo_exec(u, undo_text(u, update, t->spool[AFTER], columns, from_table, undo_look_up(u, t, "1")));
    undo_exec(u, undo_text(u, update, t->spool[BEFORE], columns, from_after, "1"));
}
