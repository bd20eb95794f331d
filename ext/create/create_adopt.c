/* A connection to a file that somebody copied here, or made without the extension.
 *
 * To adopt it, the daemon puts it into WAL mode, which a reader's lock prevents. A transaction that
 * has read cannot give that lock up, so a connection that may write asks for the adoption before
 * its first read. If that fails it reads the file as it is, and each write asks again. */
#include "ext/lock/lock_impl.h"

#include <stdio.h>

#include "lib/directory/db_place.h"
#include "lib/base/error.h"
#include "lib/format/posfile.h"

#define SHARE_MS 2000

static bool is_adopted(const struct replicated *r)
{
    char pos[DB_PATH_BYTES];

    snprintf(pos, sizeof pos, "%s-pos", r->path);
    return posfile_describes(pos, r->db, db_inode(r->path, ""));
}

int create_await_file(struct replicated *r)
{
    struct wire_msg m = {.type = MSG_OPEN}, answer;
    int64_t deadline;
    int rc;

    if (lock_attempt_begin(r) != SQLITE_OK) {
        return FLO_BUSY;
    }
    deadline = create_deadline(r);
    snprintf(m.open.db, sizeof m.open.db, "%s", r->db);
    m.open.timeout_ms = deadline > uptime_ms() ? (uint32_t)(deadline - uptime_ms()) : 0;
    sqlite3_mutex_enter(r->mutex);
    r->client.once = true; /* a read does without the adoption */
    rc = client_call(&r->client, &m, &answer, deadline + ANSWER_SLACK_MS);
    sqlite3_mutex_leave(r->mutex);

    /* If the statement goes on to write, it does not wait for its busy timeout a second time. */
    r->retry_since = uptime_ms() + ANSWER_SLACK_MS >= deadline ? uptime_ms() : 0;
    if (rc != FLO_OK) {
        return rc;
    }
    return answer.type == MSG_RESULT ? (int)answer.result.code : FLO_PROTOCOL;
}

bool create_adopt_to_read(struct replicated *r)
{
    if (r->has_met_file || r->readonly || r->wal != NULL || create_is_empty(r)) {
        return false;
    }
    r->has_met_file = true;
    return !is_adopted(r) && create_await_file(r) == FLO_OK;
}

/* SQLite takes the file to be locked still. If somebody else has it for longer, SQLite
 * hears SQLITE_BUSY, and begins anew. */
static void share_again(struct replicated *r)
{
    int64_t deadline = uptime_ms() + SHARE_MS;

    while (r->under->xLock(r->file, SQLITE_LOCK_SHARED) != SQLITE_OK &&
           uptime_ms() < deadline) {
        sleep_ms(1);
    }
}

int create_adopt_to_write(struct replicated *r)
{
    bool sets_wal;
    int rc;

    if (r->wal != NULL) {
        return SQLITE_BUSY; /* a checkpoint, when SQLite closes it */
    }
    sets_wal = create_only_sets_wal(r);
    rc = lock_attempt_begin(r);
    if (rc != SQLITE_OK) {
        return rc;
    }
    if (!sets_wal && !lock_retried_by_sqlite(r)) {
        return SQLITE_BUSY;
    }
    r->under->xUnlock(r->file, SQLITE_LOCK_NONE);
    sqlite3_mutex_enter(r->mutex);
    rc = create_make_known(r, r->deadline);
    sqlite3_mutex_leave(r->mutex);
    if (rc != FLO_OK) {
        lock_attempt_failed(r, SQLITE_BUSY);
    }
    share_again(r);
    return rc == FLO_OK && sets_wal ? SQLITE_SCHEMA : SQLITE_BUSY;
}
