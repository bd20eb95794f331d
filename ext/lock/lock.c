/* How a replicated database gets the cluster's write lock.
 *
 * SQLite asks for the WRITE lock of the wal-index; we ask the daemon, which
 * queues us at the leader, and then take the write fence. The real WRITE lock
 * is the daemon's and is touched only when SQLite asks without a read lock: it
 * is then not writing, but re-reading or recovering the wal-index.
 *
 * Waiting: up to the connection's busy timeout, in the leader's queue; then the
 * busy handler is used up (lock_attempt.c). If the time runs out during the node's own work on
 * the replica, we ask once more, for a lock that is free: that request waits for such work.
 *
 * A transaction that has read does not wait for another writer, whose commit would make its
 * snapshot old: SQLite refuses it at once, and the thread that waits may be the one that would
 * commit. The fence tells of such a writer on this node, WIRE_IN_USE of one on another. For all
 * else it waits as others do: an election, a restart, or what the daemon does with the WAL makes
 * no snapshot old.
 *
 * STALE SNAPSHOT. Since SQLite took the snapshot that it reads, the replica may have
 * moved on, or its WAL have been started over, which only the daemon does. Where SQLite
 * can be made to ask again (no transaction open yet, no shared cache), the lock is
 * parked: we keep lock and fence, answer SQLITE_BUSY, have SQLite retry at once
 * (connection_retry), and give it the lock when it comes back with a new read lock.
 * Should it end that read instead, the parked lock is released. Otherwise SQLite finds
 * out itself, unlocks and answers SQLITE_BUSY_SNAPSHOT; the lock is then left with the
 * daemon for LINGER_MS if a busy handler may retry.
 *
 * SHARED. A statement that commits by itself asks with SHARE, and then takes turns with the
 * others of this node without asking again (group_commit.c). From the second one on the
 * connection has the lock before such a statement begins to read: its snapshot is not stale.
 *
 * RESERVED. A transaction that is expected to write has the lock kept for it while it reads (lock_reserve.c).
 *
 * When the WAL is long and readers' snapshots keep the daemon from restarting
 * it, those of waiting writers among them, it answers FLO_STALE to writers
 * that can retry: they come back with a snapshot of the database file alone. */
#include "ext/lock/lock_impl.h"

#include <assert.h>
#include <string.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "lib/base/this_process.h"
#include "ext/lock/wait_limit.h"

#define LINGER_MS BUSY_SLEEP_MS
#define FENCE_WAIT_MS 250
#define KEEP_MS 1000

/* ---- The fence ----------------------------------------------------------- */

int lock_fence_ready(struct replicated *r)
{
    if (r->fence.fd >= 0 && r->fence_pid != this_process()) {
        fence_close(&r->fence); /* the lock on it is the parent's */
    }
    if (r->fence.fd >= 0) {
        return FLO_OK;
    }
    r->fence_pid = this_process();
    r->fence_serial++;
    return fence_open(&r->fence, r->fence_path, 0);
}

/* Take the fence and find our grant in it. A file that was replaced since it
 * was opened is opened again. */
static int fence_take(struct replicated *r, uint64_t grant)
{
    uint64_t found = 0;
    int attempt, rc = FLO_OK;

    for (attempt = 0; attempt < 2; attempt++) {
        int64_t deadline = uptime_ms() + FENCE_WAIT_MS;

        rc = lock_fence_ready(r);
        while (rc == FLO_OK && (rc = fence_try_lock(&r->fence)) == FLO_BUSY &&
               uptime_ms() < deadline) {
            sleep_ms(1);
            rc = FLO_OK;
        }
        if (rc == FLO_OK) {
            rc = fence_get(&r->fence, &found);
            if (rc == FLO_OK && found == grant) {
                fence_find_baton(&r->fence);
                return FLO_OK;
            }
            fence_unlock(&r->fence);
        }
        fence_close(&r->fence);
    }
    replicated_error(r, SQLITE_BUSY, "cannot take the write fence %s: %s",
                     r->fence_path, flo_strerror(rc));
    return rc != FLO_OK ? rc : FLO_BUSY;
}

/* What other clients of this node see of one that has the lock alone; see fence.h. */
static void say_writing(struct replicated *r, bool writes)
{
    if (r->fence.baton != NULL && r->fence_pid == this_process()) {
        r->fence.baton->pid = (uint32_t)r->fence_pid;
        r->fence.baton->writing = writes;
    }
}

void lock_drop_fence(struct replicated *r)
{
    r->held.until = 0;
    note_end(r);
    if (r->fence.fd >= 0 && r->fence_pid == this_process()) {
        fence_unlock(&r->fence);
    } else {
        fence_close(&r->fence);
    }
}

/* ---- WRITE --------------------------------------------------------------- */

/* SQLite is recovering or re-reading the wal-index, not writing. The fence too
 * must be free then: a client of a daemon that died may be publishing. */
static int lock_local(struct replicated *r)
{
    const sqlite3_io_methods *m = r->under;
    int rc = m->xShmLock(r->file, 0, 1,
                         SQLITE_SHM_LOCK | SQLITE_SHM_EXCLUSIVE);

    index_refresh(&r->index);
    if (rc != SQLITE_OK) {
        return rc;
    }
    if (lock_fence_ready(r) == FLO_OK && fence_try_lock(&r->fence) == FLO_BUSY) {
        m->xShmLock(r->file, 0, 1, SQLITE_SHM_UNLOCK | SQLITE_SHM_EXCLUSIVE);
        return SQLITE_BUSY;
    }
    index_refresh_to_write(&r->index);
    r->write = WRITE_LOCAL;
    return SQLITE_OK;
}

/* The fence is free again. */
void lock_send_release(struct replicated *r, uint64_t grant, uint32_t linger)
{
    struct wire_msg m = {.type = MSG_RELEASE};

    if (r->in_failover) {
        r->in_failover = false;
        failover_end(r);
        return;
    }
    m.release.grant = grant;
    m.release.linger_ms = linger;
    if (r->client.frames.fd >= 0) {
        client_send(&r->client, &m); /* lost: the daemon knows already */
    }
}

/* A grant, and the fence with its number. A grant whose fence is not there was
 * taken back on its way here. A shared grant is tried even if it arrives at the deadline. */
static int grant_with_fence(struct replicated *r, struct wire_msg *answer, bool *interrupted)
{
    int rc;

    do {
        rc = group_take(r, r->deadline, answer);
        if (rc != FLO_LOST) {
            *interrupted = rc == FLO_BUSY && lock_busy_timeout(r) < 0;
            return rc;
        }
        rc = lock_request(r, answer, interrupted);
        if (rc != FLO_OK) {
            return rc;
        }
        if (r->asked_to_share && group_granted(r, answer)) {
            rc = FLO_BUSY; /* now it is taken as above */
            continue;
        }
        rc = *interrupted ? FLO_BUSY : fence_take(r, answer->grant.grant);
        if (rc != FLO_OK) {
            lock_send_release(r, answer->grant.grant, 0);
        }
    } while (rc != FLO_OK && rc != FLO_FILES && !*interrupted &&
             (r->asked_to_share || uptime_ms() < r->deadline));
    return rc;
}

/* Unless the daemon has said why. */
static void explain_no_grant(struct replicated *r, int rc)
{
    bool is_away = r->client.frames.fd < 0;

    if (rc == FLO_BUSY && (is_away || r->client.lame_duck) && failover_holder(r) != NULL) {
        replicated_error(r, 0, "busy: %s", failover_holder(r));
    } else if (rc == FLO_BUSY && is_away && lock_fence_ready(r) == FLO_OK && fence_client_writes(&r->fence)) {
        replicated_error(r, 0, "busy: " WIRE_LOCK_IS_HELD);
    } else if (is_away || !lock_transient(rc)) {
        replicated_error(r, lock_transient(rc) ? 0 : SQLITE_BUSY, "no write lock: %s%s%s", flo_strerror(rc),
                         r->client.error[0] != '\0' ? ": " : "", r->client.error);
    }
}

static int lock_cluster(struct replicated *r)
{
    struct wire_msg answer;
    bool interrupted = false;
    int64_t asked_us = uptime_us();
    int rc;

    assert(r->write == WRITE_NONE);
    transaction_begin(&r->txn);
    rc = grant_with_fence(r, &answer, &interrupted);
    if (rc != FLO_OK) {
        group_came(r);
    }
    if (interrupted) {
        return SQLITE_INTERRUPT;
    }
    if (rc == FLO_OK && lock_check_granted_files(r, answer.grant.grant) != SQLITE_OK) {
        if (transaction_shares(&r->txn)) {
            group_pass_on(r);
        } else {
            lock_drop_fence(r);
            lock_send_release(r, answer.grant.grant, 0);
        }
        return SQLITE_CANTOPEN;
    }
    if (rc != FLO_OK && rc != FLO_STALE) {
        explain_no_grant(r, rc);
    }
    r->bounced = rc == FLO_STALE;
    if (rc == FLO_OK) {
        r->write = WRITE_CLUSTER;
        r->kept_at = r->kept_at != 0 ? r->kept_at : uptime_ms(); /* LOCK has just told it */
        r->txn.grant = answer.grant.grant;
        r->txn.claim = answer.grant.held;
        r->txn.txid = answer.grant.txid;
        index_refresh_to_write(&r->index);
        if (transaction_shares(&r->txn)) {
            group_begin(r);
        } else {
            say_writing(r, !r->is_guessing);
        }
        lock_note_held(r, INT64_MAX);
        r->txn.first = index_frames(&r->index);
        r->txn.page_size = index_page_size(&r->index);
        note_begin(r, asked_us);
        careful_watch(r);
        atomic_fetch_add(&r->counters.grants, 1);
    }
    return lock_sqlite_code(rc);
}

/* SQLite has only a code to tell. */
static void explain_stale(struct replicated *r)
{
    replicated_error(r, 0, "the database has changed since this transaction read "
                     "it: roll it back and begin again");
}

/* Has a commit arrived here since the transaction read? A first one finds out by its grant. */
static bool is_overtaken(const struct replicated *r)
{
    return r->create == NULL && !index_is_published(&r->index, r->read_index);
}

int lock_refuse_at_once(struct replicated *r, bool has_read)
{
    if (has_read && is_overtaken(r)) {
        explain_stale(r);
        return SQLITE_BUSY_SNAPSHOT;
    }
    if ((has_read || r->timeout_ms == 0) && lock_fence_ready(r) == FLO_OK &&
        (fence_client_writes(&r->fence) || (!has_read && lock_must_yield(r)))) {
        replicated_error(r, 0, "busy: " WIRE_LOCK_IS_HELD);
        return SQLITE_BUSY;
    }
    return SQLITE_OK;
}

/* Have the lock until r->deadline. An SQLite code; r->bounced: ask again. */
static int lock_wait(struct replicated *r)
{
    int64_t entered = uptime_ms();
    int rc;

    (void)commit_await(r);
    rc = r->is_guessing ? SQLITE_OK : wait_limit_enter(r); /* a reader must not take a writer's place */
    if (rc == SQLITE_OK) {
        sqlite3_mutex_enter(r->mutex);
        rc = lock_cluster(r);
        sqlite3_mutex_leave(r->mutex);
        if (!r->is_guessing) {
            wait_limit_leave(entered);
        }
    }
    return rc;
}

/* For a transaction that has read: until another one is seen writing. */
static int lock_wait_if_free(struct replicated *r)
{
    int64_t end = r->deadline, now = uptime_ms();
    int rc;

    r->queuing = QUEUE_IF_FREE;
    do {
        r->deadline = end < now + SLICE_MS ? end : now + SLICE_MS;
        rc = lock_wait(r);
        now = uptime_ms();
        if (rc != SQLITE_BUSY || r->queuing == QUEUE_IN_USE || now < r->deadline || now >= end) {
            break;
        }
        rc = lock_busy_timeout(r) < 0 ? SQLITE_INTERRUPT : lock_refuse_at_once(r, true);
    } while (rc == SQLITE_OK);
    r->queuing = QUEUE_ALWAYS;
    r->deadline = end; /* a first transaction has more to wait for */
    return rc;
}

/* Wait where SQLite would. */
static int lock_or_refuse(struct replicated *r, bool has_read)
{
    int rc = lock_refuse_at_once(r, has_read);

    if (rc != SQLITE_OK) {
        return rc;
    }
    rc = has_read ? lock_wait_if_free(r) : lock_wait(r);
    return r->bounced ? rc : failover_refuse_copy(r, rc);
}

/* Its daemon sees whether this process works, but not into every container; and a
 * CANCEL of nothing tells it. */
void lock_keep(struct replicated *r)
{
    struct wire_msg m = {.type = MSG_CANCEL};
    int64_t now = uptime_ms();

    if (now - r->kept_at < KEEP_MS || r->in_failover) {
        return;
    }
    r->kept_at = now;
    if (sqlite3_mutex_try(r->mutex) == SQLITE_OK) {
        if (r->client.frames.fd >= 0) {
            (void)client_send(&r->client, &m); /* lost: COMMIT finds out */
        }
        sqlite3_mutex_leave(r->mutex);
    }
}

int lock_create(struct replicated *r, bool has_read)
{
    int rc;

    r->bounced = false;
    wait_limit_apply(r);
    rc = lock_or_refuse(r, has_read);
    if (!r->bounced) {
        lock_attempt_failed(r, rc);
    }
    return rc;
}

void lock_count_wait(struct replicated *r, int64_t since)
{
    atomic_fetch_add(&r->counters.wait_ms, (unsigned long long)(uptime_ms() - since));
}

int lock_for_program(struct replicated *r, int ms)
{
    int rc;

    r->others_wrote = lock_snapshot_is_stale(r);
    index_copy(&r->index, r->read_index);
    if (r->write == WRITE_PARKED) {
        r->write = WRITE_CLUSTER;
        say_writing(r, true);
        return SQLITE_OK;
    }
    r->timeout_ms = ms;
    r->deadline = uptime_ms() + ms;
    r->program_reads = true;
    rc = lock_or_refuse(r, true);
    lock_name_holder(r, rc, true);
    r->program_reads = false;
    r->others_wrote = r->others_wrote || lock_snapshot_is_stale(r);
    return rc;
}

/* Being sent back for a restart of the WAL is no reason to give up at the busy timeout. */
int lock_wait_unread(struct replicated *r)
{
    for (;;) {
        int rc;

        r->bounced = false;
        rc = lock_wait(r);
        if (!r->bounced || uptime_ms() >= r->deadline + (r->is_guessing ? GUESS_DETOUR_MS : r->buffer_timeout_ms)) {
            return rc;
        }
        if (lock_busy_timeout(r) < 0) {
            return SQLITE_INTERRUPT;
        }
        sleep_ms(BOUNCE_MS);
    }
}

int lock_write(struct replicated *r)
{
    int64_t started = uptime_ms();
    bool has_read, is_stale;
    uint32_t kind;
    int rc;

    if (r->read_locks == 0) {
        if (r->write >= WRITE_PARKED) {
            lock_write_release(r); /* the daemon needs the fence to make the index readable */
        }
        return lock_local(r);
    }
    rerun_prepare(r);
    kind = lock_learn(r);
    if (r->write >= WRITE_PARKED) {
        r->write = WRITE_CLUSTER;
        return SQLITE_OK;
    }
    if (r->ahead_rc != SQLITE_OK) {
        rc = r->ahead_rc; /* it has waited long enough */
        r->ahead_rc = SQLITE_OK;
        lock_attempt_failed(r, rc);
        return rc;
    }
    r->bounced = false;
    has_read = !lock_retried_by_sqlite(r);
    rc = lock_attempt_begin(r);
    wait_limit_apply(r);
    if (rc == SQLITE_OK) {
        rc = lock_or_refuse(r, has_read);
        if (r->bounced) {
            r->retry_since = lock_retry(r, BOUNCE_MS) ? uptime_ms() : 0;
        } else {
            lock_attempt_failed(r, rc);
        }
    }
    lock_count_wait(r, started);
    is_stale = rc == SQLITE_OK && lock_snapshot_is_stale(r);
    if (is_stale && lock_retry(r, 0)) {
        r->write = WRITE_PARKED;
        return SQLITE_BUSY;
    }
    if (is_stale && has_read) {
        explain_stale(r); /* SQLite is about to find it out */
    }
    if (kind != 0 && (rc != SQLITE_OK || is_stale)) {
        r->refused_kind = kind;
    }
    return rc;
}

void lock_leave_fence(struct replicated *r)
{
    r->write = WRITE_NONE;
    say_writing(r, false);
    lock_drop_fence(r);
}

void lock_give_back(struct replicated *r, uint32_t linger_ms)
{
    lock_leave_fence(r); /* before RELEASE: the daemon takes it back then */
    sqlite3_mutex_enter(r->mutex);
    lock_send_release(r, r->txn.grant, linger_ms);
    sqlite3_mutex_leave(r->mutex);
}

int lock_write_release(struct replicated *r)
{
    bool linger = r->write == WRITE_CLUSTER && r->txn.state == TXN_BEGUN &&
                  lock_snapshot_is_stale(r) && !r->in_failover && lock_retried_by_sqlite(r);

    assert(r->write != WRITE_NONE);
    if (r->write == WRITE_LOCAL) {
        index_publish_recovered(&r->index);
        r->write = WRITE_NONE;
        lock_drop_fence(r);
        return r->under->xShmLock(r->file, 0, 1, SQLITE_SHM_UNLOCK | SQLITE_SHM_EXCLUSIVE);
    }
    transaction_drop_header(&r->txn);
    /* SQLite has committed in a way that walfile.c does not know. The application must not hear of success. */
    assert(r->txn.state != TXN_WRITING || index_frames(&r->index) <= r->txn.first);
    r->may_defer_keys = r->may_defer_keys && r->txn.state == TXN_BEGUN;
    r->retry_since = linger ? uptime_ms() : 0;
    if (transaction_shares(&r->txn)) {
        group_end(r);
    } else {
        if (r->txn.state != TXN_BEGUN) {
            index_publish(&r->index);
            index_copy(&r->index, r->read_index); /* it may go on reading */
        }
        (void)last_commit_set_partial(r, false);
        lock_give_back(r, linger ? LINGER_MS : 0);
    }
    return SQLITE_OK;
}
