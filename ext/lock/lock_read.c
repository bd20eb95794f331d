/* Read locks: which snapshot the connection reads, and that it is new enough.
 *
 * The real lock is taken on the wal-index, as without us, with what is committed shown
 * there (index.h). Before it, a read that is linearizable, or fresh but without a lease (fresh.c), is
 * confirmed: what is committed anywhere is applied here when the daemon answers. The wal-index header is kept as it was
 * when the lock was taken, so that lock.c can tell whether a grant finds the snapshot stale.
 *
 * SKIPPED DDL. If the schema that it knows leaves nothing to create or drop, SQLite takes no write lock,
 * and only checks that this schema is current. That read is confirmed, whatever the option says.
 *
 * OUR OWN TABLES. SQLite takes a snapshot even for flotilla_status, which must answer when nothing can be
 * confirmed. Outside a transaction such a statement goes on without, but any other that begins before
 * it ends would share its snapshot. So the page cache is emptied, and no page is read meanwhile.
 * Such a statement needs the schema, so a connection's first read may go on unconfirmed for that alone, as may that of
 * an ATTACH. SQLite checks the schema in every statement's own snapshot, and before it says "no such table".
 *
 * REPLACED FILES. When a replica is made anew while connections have it open, they
 * keep the old files (lib/replica/replica_make.c), in which nothing ever happens again. They
 * are told to open the database again: a confirmed read and a write always, another
 * read within FILES_EVERY_MS, because a stat() for each would be felt.
 *
 * Failure modes: the leader does not confirm in time, or the daemon is gone:
 * SQLITE_LOCKED, and nothing is read. The files were replaced: SQLITE_CANTOPEN. */
#include "ext/lock/lock_impl.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "lib/directory/home_record.h"
#include "lib/base/sql_token.h"
#include "lib/format/wal.h"
#include "ext/host/vdbe.h"

#define READ_TIMEOUT_MS 5000  /* for READ when the busy timeout is 0 */
#define SHORT_TIMEOUT_MS 250  /* for READ, where the statement can do without */
#define AGAIN_MS 5
#define FILES_EVERY_MS 100    /* between two looks whether they are still there */

bool lock_snapshot_is_stale(const struct replicated *r)
{
    uint8_t now[INDEX_HEADER];

    index_copy(&r->index, now);
    return memcmp(now, r->read_index, sizeof now) != 0;
}

/* ---- Read locks ---------------------------------------------------------- */

/* A read transaction begins, in files that were there a moment ago. */
static int check_files_at_times(struct replicated *r)
{
    int64_t now = uptime_ms();
    int rc;

    if (now < r->files_until) {
        return SQLITE_OK;
    }
    rc = lock_check_files(r);
    r->files_until = rc == SQLITE_OK ? now + FILES_EVERY_MS : 0;
    return rc;
}

static bool is_interrupted(void *r)
{
    return lock_busy_timeout(r) < 0;
}

/* why: the daemon's words, if it has any. */
static int ask_daemon(struct replicated *r, bool by_lease, int64_t deadline, wire_str why)
{
    struct wire_msg m = {.type = MSG_READ}, answer;
    int rc;

    snprintf(m.read.db, sizeof m.read.db, "%s", r->db);
    r->client.once = true;
    r->client.is_interrupted = is_interrupted;
    r->client.interrupted_arg = r;
    rc = client_connect(&r->client, deadline);
    if (rc == FLO_OK) {
        int64_t left = deadline - uptime_ms();

        m.type = by_lease && r->client.has_readers ? MSG_READ_FRESH : MSG_READ;
        m.read.timeout_ms = left > 0 ? (uint32_t)left : 0;
        rc = client_call(&r->client, &m, &answer, deadline + ANSWER_SLACK_MS);
    }
    r->client.is_interrupted = NULL;
    if (rc != FLO_OK) {
        snprintf(why, sizeof(wire_str), "%s", r->client.error);
        return rc;
    }
    if (answer.type != MSG_RESULT) {
        return FLO_PROTOCOL;
    }
    memcpy(why, answer.result.text, sizeof(wire_str));
    return (int)answer.result.code;
}

/* Such a directory has no cluster that it could be behind. But a copy whose daemon has started is meant as the node. */
static bool is_mere_copy(const char *dir)
{
    enum home_state state = home_record_read(dir);

    return state > HOME_COPY || (state == HOME_COPY && !read_page_was_taken(dir));
}

/* By the daemon, or in its place; by whichever there is in the end. */
static int confirm(struct replicated *r, bool by_lease, int64_t deadline, wire_str why)
{
    for (bool was_refused = false;;) {
        /* A try with little time left would time out, and replace the daemon's reason with a missing majority. */
        bool keeps_reason = was_refused && deadline - uptime_ms() < SHORT_TIMEOUT_MS;
        int rc = ask_daemon(r, by_lease, deadline, keeps_reason ? (wire_str){""} : why);

        was_refused = rc == FLO_SHUTDOWN;
        if (rc != FLO_IO && rc != FLO_SHUTDOWN) {
            return rc;
        }
        if (by_lease && rc == FLO_IO && is_mere_copy(r->dir)) {
            return FLO_OK;
        }
        if (failover_has_members(r)) { /* with the write lock, the replica cannot move: see lock_sees_all */
            if (rc == FLO_IO && r->client.err != EACCES) {
                snprintf(why, sizeof(wire_str), "flotillad does not answer, and %s",
                         faccessat(AT_FDCWD, r->path, W_OK, AT_EACCESS) != 0 && errno == EACCES
                             ? "a user who may only read needs it"
                             : "the other nodes have not confirmed it instead");
            }
            rc = r->write >= WRITE_CLUSTER ? FLO_OK : failover_read(r, 0, deadline);
        }
        if ((rc != FLO_BUSY && rc != FLO_IO && rc != FLO_SHUTDOWN) || uptime_ms() >= deadline || is_interrupted(r)) {
            return rc;
        }
        sleep_ms(AGAIN_MS);
    }
}

/* The cluster need not know a database that nobody has written to, or that is not adopted yet. */
int lock_confirm_within(struct replicated *r, bool by_lease, int ms, wire_str why)
{
    int rc;

    if (r->in_failover) {
        return FLO_OK;
    }
    sqlite3_mutex_enter(r->mutex);
    rc = confirm(r, by_lease, uptime_ms() + (ms > 0 ? ms : READ_TIMEOUT_MS), why);
    sqlite3_mutex_leave(r->mutex);
    return rc == FLO_NOTFOUND && (create_is_empty(r) || !create_is_replica(r)) ? FLO_OK : rc;
}

int lock_sync(struct replicated *r, int ms)
{
    return lock_confirm_within(r, false, ms, (wire_str){""});
}

/* Without its daemon, a transaction does not know whether it still has the write lock. */
bool lock_sees_all(struct replicated *r)
{
    if (r->write != WRITE_NONE) {
        return !r->in_failover && r->client.frames.fd >= 0 && !r->client.lame_duck;
    }
    if (r->read_locks != 0) { /* the header of a shared cache may be another thread's now */
        return !r->shared && index_is_published(&r->index, r->read_index);
    }
    return r->wal != NULL || !r->locked; /* an empty database has no WAL */
}

static sqlite3_stmt *running(const struct replicated *r)
{
    return r->pdb != NULL && *r->pdb != NULL ? statement_running(*r->pdb) : NULL;
}

/* SQLite would repeat SQLITE_BUSY, a hundred times for a read lock, and wait anew each time; so
 * a failure is SQLITE_LOCKED. */
static int confirm_in_time(struct replicated *r)
{
    enum read_level level = fresh_level(r);
    int ms = lock_busy_timeout(r), rc;
    wire_str why = "";

    rc = ms >= 0 ? lock_confirm_within(r, level == READ_FRESH, ms, why) : FLO_BUSY;
    if (rc == FLO_OK || is_interrupted(r)) {
        return rc == FLO_OK ? SQLITE_OK : SQLITE_INTERRUPT;
    }
    if (rc == FLO_NOTFOUND) {
        replicated_error(r, SQLITE_CANTOPEN, "the database was dropped: open it again once this node's "
                         "daemon has caught up");
    } else if (level == READ_LOCAL) {
        replicated_error(r, SQLITE_BUSY, "that there is nothing to drop could not be confirmed: %.150s", why);
    } else {
        const char *schema = lock_schema_of(r);
        bool is_attached = schema != NULL && strcmp(schema, "main") != 0;

        replicated_error(r, SQLITE_BUSY, "a %s read could not be confirmed: %.110s. See 'flotilla status'. "
                         "PRAGMA %.30s%sflotilla_read=local reads what this node has, which may be old",
                         read_level_name(level), why[0] != '\0' ? why : flo_strerror(rc), is_attached ? schema : "",
                         is_attached ? "." : "");
    }
    rc = lock_sqlite_code(rc);
    rc = (rc & 0xff) == SQLITE_BUSY ? SQLITE_LOCKED : rc;
    if (rc == SQLITE_LOCKED && running(r) != NULL && group_running(*r->pdb) != NULL) {
        vdbe_set_message(running(r), rc, r->error);
    }
    return rc;
}

/* A listing locks the caches of all attached databases, and may let go of this one's for that: if it is
 * shared, another thread would come in. And even a refused inner read would change the header that SQLite
 * has, unless the index is our copy. */
static enum skipped_ddl skipped_ddl(const struct replicated *r)
{
    if (r->readonly || r->pdb == NULL || *r->pdb == NULL) {
        return SKIPS_NOTHING;
    }
    return statement_skips_ddl(*r->pdb,
                               group_has_one_database(*r->pdb) && (r->wal == NULL || index_is_own(&r->index)));
}

/* Our own tables are about this process and its node: whoever asks why nothing can be confirmed
 * is not to wait for that. */
static bool asks_us_only(struct replicated *r)
{
    return r->pdb != NULL && *r->pdb != NULL && (!r->shared || group_has_one_database(*r->pdb)) &&
           sqlite3_get_autocommit(*r->pdb) && statement_reads_ours_only(*r->pdb);
}

/* Programs make sure of their tables when they start, and must be able to start without a majority. */
static int confirm_schema(struct replicated *r)
{
    enum skipped_ddl skipped = skipped_ddl(r);

    if (skipped == SKIPS_CREATE) {
        (void)lock_sync(r, SHORT_TIMEOUT_MS);
    }
    return skipped == SKIPS_DROP ? confirm_in_time(r) : SQLITE_OK;
}

/* Of the thread, not of the file: others that share its cache go on confirming their reads. */
static thread_local bool reads_schema;

static bool must_confirm(struct replicated *r)
{
    if (reads_schema || (r->level != READ_LOCAL && r->level != READ_LINEARIZABLE && fresh_is_known(r))) {
        return false;
    }
    return fresh_level(r) != READ_LOCAL || skipped_ddl(r) != SKIPS_NOTHING;
}

/* A backup runs no statement, either. But SQLite has entered sqlite_schema into the schema before it reads the rest. */
static bool loads_first_schema(const struct replicated *r)
{
    int bytes = 0, highest;

    if (r->has_read_page || r->pdb == NULL || *r->pdb == NULL) {
        return false;
    }
    if (running(r) != NULL) {
        const char *sql = sqlite3_sql(group_running(*r->pdb));

        return sql != NULL && sql_is(sql_first_word(sql), "ATTACH");
    }
    return (!r->shared || group_has_one_database(*r->pdb)) &&
           sqlite3_db_status(*r->pdb, SQLITE_DBSTATUS_SCHEMA_USED, &bytes, &highest, 0) == SQLITE_OK && bytes > 0;
}

static int confirm_read(struct replicated *r)
{
    bool may_load_schema = loads_first_schema(r);

    r->snapshot = CONFIRMED;
    if (fresh_level(r) == READ_LOCAL) {
        return confirm_schema(r);
    }
    if (!may_load_schema && !asks_us_only(r)) {
        return confirm_in_time(r);
    }
    if (lock_confirm_within(r, fresh_level(r) == READ_FRESH, SHORT_TIMEOUT_MS, (wire_str){""}) == FLO_OK) {
        return SQLITE_OK;
    }
    r->snapshot = may_load_schema ? ONLY_FOR_SCHEMA : ONLY_FOR_OUR_TABLES;
    return may_load_schema && r->joined == NULL ? SQLITE_OK : sqlite3_db_release_memory(*r->pdb);
}

int lock_confirm_read(struct replicated *r)
{
    r->snapshot = CONFIRMED;
    return must_confirm(r) ? confirm_read(r) : SQLITE_OK;
}

/* SQLite reads page 1 before it counts the transaction as open. */
int lock_check_snapshot(struct replicated *r)
{
    r->has_read_page = r->has_read_page || r->read_locks != 0;
    if (r->snapshot == CONFIRMED || r->write != WRITE_NONE || lock_retried_by_sqlite(r)) {
        return lock_ahead_read(r);
    }
    if (r->snapshot == ONLY_FOR_SCHEMA && running(r) != NULL) {
        return SQLITE_OK;
    }
    replicated_error(r, SQLITE_LOCKED, "a %s read could not be confirmed: finish the open "
                     "statement on Flotilla's table, and try again", read_level_name(fresh_level(r)));
    return SQLITE_LOCKED;
}

/* A statement that is only prepared keeps no snapshot. */
void lock_read_schema(sqlite3 *db)
{
    sqlite3_stmt *s = NULL;

    reads_schema = true;
    (void)sqlite3_prepare_v2(db, "SELECT 1 FROM sqlite_schema", -1, &s, NULL);
    (void)sqlite3_finalize(s);
    reads_schema = false;
}

/* Before a read transaction's lock. When the replica moved while we waited,
 * SQLite finds its header outdated and comes back at once: it is not made to
 * wait for a second confirmation then. */
static int confirm_before_lock(struct replicated *r)
{
    uint8_t before[INDEX_HEADER], after[INDEX_HEADER];
    int rc;

    if (r->skip_confirm && boot_ms() <= r->skip_until) {
        r->skip_confirm = false;
        return SQLITE_OK;
    }
    index_copy(&r->index, before);
    rc = confirm_read(r);
    if (rc != SQLITE_OK) {
        return rc;
    }
    index_refresh(&r->index);
    index_copy(&r->index, after);
    r->skip_confirm = memcmp(before, after, sizeof before) != 0;
    return rc;
}

/* SQLite pauses before its sixth attempt and all later ones, longer each time. Where others
 * commit all the time, the header that it has read after a pause is an old one, too. */
static thread_local bool needs_no_pause;

bool lock_skip_pause(void)
{
    bool skip = needs_no_pause;

    needs_no_pause = false;
    return skip;
}

/* SQLite has read the header, tries to set marks, upwards, locks one of them, and compares
 * the header at last. Is it an old one, which need not be tried? It begins again at once. */
static bool has_old_header(struct replicated *r, int offset, bool exclusive)
{
    bool goes_on = r->outdated != 0 && (exclusive ? offset > r->outdated
                                                  : offset != WAL_LOCK_READ);

    r->outdated = 0;
    if (goes_on || (r->read_locks == 0 && r->write == WRITE_NONE &&
                    (lock_ahead(r) || lock_reserve(r) || index_refresh(&r->index)))) {
        r->outdated = exclusive || offset == WAL_LOCK_READ ? offset : 0;
        return true;
    }
    return false;
}

/* Is there a read mark that will do? Not while the daemon is away: what is behind a writer's own
 * mark it cannot bring to the database file, and nobody else does. Nor after BEGIN: that reader may
 * stay, and an older mark would stop a checkpoint that SQLite completes. Nor under `flotilla run`,
 * where a program may copy the file during any transaction, and counts on that checkpoint. The exception is a
 * statement in a group commit, which is about to end, and holds up others meanwhile. */
static bool has_good_mark(const struct replicated *r)
{
    bool may_stay = r->write == WRITE_NONE && r->pdb != NULL && *r->pdb != NULL &&
                    !sqlite3_get_autocommit(*r->pdb);
    bool may_copy = run_is_on() && (r->write != WRITE_PARKED || r->txn.writer != WRITER_STATEMENT);

    return !may_stay && !may_copy && !r->mark_is_busy && !atomic_load(&r->counters.swapped) &&
           index_has_recent_mark(&r->index);
}

int lock_read(struct replicated *r, int offset, int flags)
{
    bool exclusive = (flags & SQLITE_SHM_EXCLUSIVE) != 0;
    bool begins, asks;
    int rc = SQLITE_OK;

    if (statement_is_being_listed()) {
        return SQLITE_LOCKED;
    }
    needs_no_pause = has_old_header(r, offset, exclusive);
    if (needs_no_pause) {
        (void)check_files_at_times(r); /* to explain it, if the index is one that SQLite refuses */
        return SQLITE_BUSY;
    }
    if (exclusive) {
        return has_good_mark(r) ? SQLITE_BUSY : r->under->xShmLock(r->file, offset, 1, flags);
    }
    begins = r->read_locks == 0 && r->write == WRITE_NONE;
    asks = begins && r->reservation.state != RESERVATION_IMMEDIATE && must_confirm(r);
    if (asks) {
        rc = r->ahead_rc == SQLITE_LOCKED ? r->ahead_rc : confirm_before_lock(r); /* lock_ahead has tried */
        rc = rc == SQLITE_OK ? lock_check_files(r) : rc;
    } else if (r->read_locks == 0) {
        r->skip_confirm = false;
        r->snapshot = CONFIRMED;
        rc = begins ? check_files_at_times(r) : SQLITE_OK;
    }
    if (rc == SQLITE_OK) {
        rc = r->under->xShmLock(r->file, offset, 1, flags);
        r->mark_is_busy = rc == SQLITE_BUSY && offset > WAL_LOCK_READ;
    }
    if (rc == SQLITE_BUSY && asks) {
        r->skip_confirm = true;
    }
    r->skip_until = boot_ms() + 50;
    if (rc == SQLITE_OK) {
        index_refresh_marks(&r->index);
        if (begins) {
            index_refresh(&r->index);
        }
        r->read_locks |= 1u << offset;
        r->write = r->write == WRITE_PARKED ? WRITE_RESUMING : r->write;
        if (r->write != WRITE_CLUSTER) {
            index_copy(&r->index, r->read_index);
        }
    } else if (rc != SQLITE_BUSY && begins) {
        r->ahead_rc = SQLITE_OK;
        r->skip_confirm = false;
        r->reservation.kind = 0; /* a refused read does not show whether it would have written */
        lock_reserve_end(r);
    }
    return rc;
}
