/* The write lock of a database's first transaction (create.c).
 *
 * Frames need a WAL, and a WAL needs a page 1, which fixes the page size for good. So page 1 is
 * made only when the transaction commits:
 *
 *   it begins    OPEN   the cluster knows the name, and has a lock for it
 *                LOCK   granted at txid 0
 *   it commits   INIT   an empty page 1 is transaction 1; the daemon keeps the lock meanwhile
 *                LOCK   granted at once, at txid 1
 *
 * Failure modes: somebody else has written first: SQLITE_BUSY_SNAPSHOT. The daemon dies: the
 * client commits page 1 in its place, or waits for the next one; in both cases it queues for the
 * lock again. */
#include "ext/lock/lock_impl.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/base/sql_token.h"
#include "lib/format/wal.h"

#define MAKE_MS 2000 /* to make it, for a connection that waits for no lock */
#define AGAIN_MS 10
#define KEEP_MS 100 /* the lock stays ours while the index is mapped */

/* ---- Asking the daemon ------------------------------------------------------------------ */

/* One request; what is wrong is remembered. stands_in: an INIT can do without the daemon. */
static int ask_once(struct replicated *r, struct wire_msg *m, bool stands_in, int64_t deadline)
{
    struct wire_msg answer;
    const char *text = r->client.error;
    int rc;

    r->client.once = stands_in;
    rc = client_call(&r->client, m, &answer, deadline + ANSWER_SLACK_MS);
    if (rc == FLO_OK) {
        rc = answer.type == MSG_RESULT ? (int)answer.result.code : FLO_PROTOCOL;
        text = answer.type == MSG_RESULT ? answer.result.text : "";
    }
    if (stands_in && lock_daemon_is_away(r, rc)) {
        rc = failover_init(r, m->init.page_size, deadline);
    }
    if (rc != FLO_OK && rc != FLO_EXISTS) {
        replicated_error(r, 0, "the database could not be created: %s%s%s",
                         flo_strerror(rc), text[0] != '\0' ? ": " : "", text);
    }
    return rc == FLO_EXISTS ? FLO_OK : rc;
}

/* Until it is done, the deadline, or an error that will not pass. Asking again is safe, whatever
 * the outcome was: the second request finds it done. */
static int ask(struct replicated *r, struct wire_msg *m, uint32_t *timeout_ms, bool stands_in,
               int64_t deadline)
{
    for (;;) {
        int64_t left = deadline - uptime_ms();
        int rc;

        *timeout_ms = left > 0 ? (uint32_t)left : 0;
        rc = ask_once(r, m, stands_in, deadline);
        left = deadline - uptime_ms();
        if (!(lock_transient(rc) || rc == FLO_UNKNOWN) || left <= 0) {
            return rc;
        }
        sleep_ms(AGAIN_MS < left ? AGAIN_MS : (int)left);
    }
}

int create_make_known(struct replicated *r, int64_t deadline)
{
    struct wire_msg m = {.type = MSG_OPEN};

    snprintf(m.open.db, sizeof m.open.db, "%s", r->db);
    m.open.create = 1;
    return ask(r, &m, &m.open.timeout_ms, false, deadline);
}

int64_t create_deadline(const struct replicated *r)
{
    return r->timeout_ms > 0 ? r->deadline : r->deadline + MAKE_MS;
}

static int make_code(struct replicated *r, int flo)
{
    /* By max-databases, an older node, or the socket's permissions. */
    bool is_refused = flo == FLO_TOOBIG || flo == FLO_VERSION || (flo == FLO_IO && r->client.err == EACCES);
    int rc = is_refused ? SQLITE_CANTOPEN : failover_refuse_copy(r, lock_sqlite_code(flo));

    lock_attempt_failed(r, rc);
    return rc;
}

static int make_name(struct replicated *r)
{
    int rc;

    sqlite3_mutex_enter(r->mutex);
    rc = create_make_known(r, create_deadline(r));
    sqlite3_mutex_leave(r->mutex);
    if (rc == FLO_INVALID && r->client.program == 0) { /* a supervisor reports it itself */
        (void)run_refuse_open(r->path, r->error);
    }
    return make_code(r, rc);
}

/* Or find that somebody has made it. We have the lock, and are to keep it. */
static int make_page_1(struct replicated *r, uint32_t page_size)
{
    struct wire_msg m = {.type = MSG_INIT};
    int rc;

    snprintf(m.init.db, sizeof m.init.db, "%s", r->db);
    m.init.page_size = page_size;
    m.init.encoding = SQLITE_UTF8;
    sqlite3_mutex_enter(r->mutex);
    rc = ask(r, &m, &m.init.timeout_ms, create_owns_directory(r) && failover_possible(r), create_deadline(r));
    sqlite3_mutex_leave(r->mutex);
    if (rc == FLO_OK) {
        r->create->txid = 1;
    }
    return make_code(r, rc);
}

/* ---- The lock ---------------------------------------------------------------------------- */

/* lock.c reads where the WAL ends. If nobody has the files open the index is blank, until whoever
 * grants the lock has opened them. */
static int map_index(struct replicated *r)
{
    void volatile *p = NULL;
    int rc = r->absent ? create_take_file(r) : SQLITE_OK;

    rc = rc == SQLITE_OK ? r->under->xShmMap(r->file, 0, WAL_REGION_BYTES, 1, &p) : rc;
    index_open(&r->index, &p, false);
    return rc == SQLITE_OK && p == NULL ? SQLITE_BUSY : rc;
}

void create_lock_release(struct replicated *r)
{
    if (r->write != WRITE_NONE) {
        lock_give_back(r, 0);
        transaction_drop_header(&r->txn);
    }
    if (r->index.shared != NULL) {
        index_close(&r->index);
        r->under->xShmUnmap(r->file, 0);
    }
}

static int overtaken(struct replicated *r)
{
    replicated_error(r, 0, "another connection wrote the first transaction");
    return SQLITE_BUSY_SNAPSHOT;
}

/* Can a transaction that began on an empty file follow the granted one, if that left the database
 * blank? A supervised program's PRAGMA journal_mode cannot be run again (run.h), so it also follows
 * those of others. */
static bool may_follow_blank(const struct replicated *r)
{
    return r->create->txid <= 1 && (r->txn.txid == 1 || r->client.program != 0);
}

/* The lock of a database that has pages, if they are what this transaction began with. */
static int lock_with_pages(struct replicated *r, uint32_t page_size, bool has_read)
{
    bool is_same;
    int rc = map_index(r);

    rc = rc == SQLITE_OK ? lock_create(r, has_read) : rc;
    if (rc == SQLITE_OK && r->txn.page_size != page_size) {
        return overtaken(r);
    }
    is_same = r->txn.txid == r->create->txid;
    if (rc == SQLITE_OK && may_follow_blank(r)) {
        rc = create_wal_is_blank(r, &is_same); /* a small adopted file is transaction 1, too */
    }
    return rc == SQLITE_OK && !is_same ? overtaken(r) : rc;
}

static int lock_without_pages(struct replicated *r, uint32_t page_size, bool has_read)
{
    int rc = make_name(r);

    if (rc == SQLITE_OK) {
        rc = lock_create(r, has_read);
    }
    if (rc != SQLITE_OK || r->txn.txid == 0) {
        return rc;
    }
    if (!may_follow_blank(r)) {
        return overtaken(r);
    }
    lock_give_back(r, KEEP_MS); /* it may have an empty page 1 only */
    r->create->txid = 1;
    return lock_with_pages(r, page_size, has_read);
}

bool create_only_sets_wal(const struct replicated *r)
{
    sqlite3 *db = !r->shared && r->pdb != NULL ? *r->pdb : NULL;
    sqlite3_stmt *s = db != NULL && sqlite3_get_autocommit(db) ? group_running(db) : NULL;
    const char *sql = s != NULL ? sqlite3_sql(s) : NULL; /* NULL: SQLite cannot run it again */

    return sql != NULL && sql_is(sql_first_word(sql), "PRAGMA") &&
           strcasestr(sql_first_word(sql), "journal_mode") != NULL;
}

int create_lock(struct replicated *r, uint32_t page_size)
{
    bool sets_wal = create_only_sets_wal(r), has_read = !sets_wal && !lock_retried_by_sqlite(r);
    int rc;

    if (r->write == WRITE_CLUSTER) {
        return SQLITE_OK;
    }
    rc = lock_attempt_begin(r);
    if (rc == SQLITE_OK) {
        rc = r->create->txid == 0 ? lock_without_pages(r, page_size, has_read)
                                 : lock_with_pages(r, page_size, has_read);
    }
    if (rc != SQLITE_OK) {
        create_lock_release(r);
    }
    return rc == SQLITE_BUSY_SNAPSHOT && sets_wal ? SQLITE_SCHEMA : rc;
}

int create_lock_to_commit(struct replicated *r, uint32_t page_size)
{
    int rc = create_lock(r, page_size);
    uint64_t grant = r->txn.grant;

    if (rc == SQLITE_OK && r->create->txid > 0 && r->txn.page_size != page_size) {
        return overtaken(r); /* a supervisor learns the page size only now */
    }
    if (rc != SQLITE_OK || r->create->txid > 0) {
        return rc;
    }
    /* This is part of COMMIT, which outlasts an election whatever the busy timeout is. */
    r->deadline = uptime_ms() + r->commit_timeout_ms;
    lock_leave_fence(r);
    rc = make_page_1(r, page_size);
    rc = rc == SQLITE_OK ? lock_with_pages(r, page_size, false) : rc;
    if (rc != SQLITE_OK && r->write == WRITE_NONE) {
        sqlite3_mutex_enter(r->mutex);
        lock_send_release(r, grant, 0);
        sqlite3_mutex_leave(r->mutex);
    }
    return rc;
}
