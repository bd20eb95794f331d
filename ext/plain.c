/* See plain.h. */
#include "ext/plain.h"

#include "ext/internal.h"
#include "lib/directory/db_place.h"
#include "lib/directory/required.h"

/* A node's file is not plain, even if it was opened past the extension, as with immutable=1. */
static bool is_plain(sqlite3 *db)
{
    return replicated_of(db) == NULL && db_below_node(sqlite3_db_filename(db, "main")) == NULL;
}

bool plain_answers(sqlite3 *db)
{
    return is_plain(db) && !replication_is_required();
}

/* Others can commit beside a reader only in WAL mode, and only then does a reader have a journal open. */
bool plain_sees_all(sqlite3 *db)
{
    sqlite3_file *journal = NULL;

    (void)sqlite3_file_control(db, "main", SQLITE_FCNTL_JOURNAL_POINTER, &journal);
    return sqlite3_txn_state(db, "main") != SQLITE_TXN_READ || journal == NULL || journal->pMethods == NULL;
}

static void say_refused(const char *path)
{
    const char *name = path != NULL && path[0] != '\0' ? path : "a temporary or in-memory database";

    sqlite3_log(SQLITE_CANTOPEN, "flotilla: %s: " REQUIRED_REFUSAL, name);
    run_tell(name, REQUIRED_REFUSAL);
}

bool plain_refuses(const char *path)
{
    bool refuses = path != NULL && path[0] != '\0' && replication_is_required() && db_below_node(path) == NULL;

    if (refuses) {
        say_refused(path);
    }
    return refuses;
}

static int refuse_commit(void *db)
{
    bool refuses = sqlite3_txn_state(db, "main") == SQLITE_TXN_WRITE && is_plain(db);

    if (refuses) {
        say_refused(sqlite3_db_filename(db, "main"));
    }
    return refuses;
}

/* A database in memory must open, because programs load the extension through one. But it may also come from a
 * test's settings, and a temporary one from an empty path. */
void plain_guard(sqlite3 *db)
{
    if (replication_is_required() && is_plain(db)) {
        sqlite3_commit_hook(db, refuse_commit, db);
    }
}
