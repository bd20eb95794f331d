/* A statement that SQLite runs again must find its connection as the first run did.
 *
 * A rollback does not undo last_insert_rowid() and total_changes(), and sets changes() to 0. The last
 * happens after our answer, so it is undone when the statement comes back for the write lock. */
#include "ext/internal.h"

void rerun_prepare(struct replicated *r)
{
    sqlite3 *db = !r->shared && r->pdb != NULL ? *r->pdb : NULL;
    struct rerun *was = &r->rerun;

    if (db == NULL) {
        return;
    }
    if (was->statement != NULL && was->statement == group_running(db) &&
        sqlite3_total_changes64(db) == was->total_changes) {
        (void)connection_set_changes(db, was->changes, was->total_changes); /* it worked in rerun_begin */
    }
    *was = (struct rerun){.rowid = sqlite3_last_insert_rowid(db),
                          .changes = sqlite3_changes64(db),
                          .total_changes = sqlite3_total_changes64(db)};
}

bool rerun_begin(struct replicated *r)
{
    sqlite3 *db = !r->shared && r->pdb != NULL ? *r->pdb : NULL;

    if (db == NULL || !connection_set_changes(db, r->rerun.changes, r->rerun.total_changes)) {
        return false;
    }
    sqlite3_set_last_insert_rowid(db, r->rerun.rowid);
    r->rerun.statement = group_running(db);
    return true;
}
