/* Fresh reads: a read sees every COMMIT that has returned, on any node (daemon/db/read_lease.h).
 *
 *  - a reader looks at its node's lease. Only without one does it ask (lock_read.c)
 *  - a writer that has released the lock waits until all nodes with a lease have its transaction. It asks its daemon,
 *    or else the leader. If neither answers, time does the same, so this never fails */
#include "ext/lock/lock_impl.h"

#include <stdio.h>

#include "lib/base/error.h"
#include "ext/host/vdbe.h"

#define AGAIN_MS 5

/* ---- Readers ----------------------------------------------------------------------------- */

enum read_level fresh_level(const struct replicated *r)
{
    return r->level != READ_AS_NODE ? r->level : r->reads.is_local ? READ_LOCAL : READ_FRESH;
}

static bool has_lease(struct replicated *r, int64_t now)
{
    uint64_t slot = read_view_covers(&r->reads, now);

    if (slot != 0 && slot != r->read_slot) {
        r->read_slot = slot;
        r->files_until = 0;
    }
    return slot != 0;
}

/* The write lock is fresh by itself. */
static bool reads_under_lock(const struct replicated *r)
{
    sqlite3_stmt *s = r->pdb != NULL && *r->pdb != NULL ? statement_running(*r->pdb) : NULL;

    return r->reservation.state == RESERVATION_KEPT ||
           (s != NULL && !sqlite3_stmt_readonly(s) && vdbe_locks_all(s) && group_running(*r->pdb) == s);
}

bool fresh_is_known(struct replicated *r)
{
    int64_t now = boot_ms();

    if ((now < r->reads.due && has_lease(r, now)) || reads_under_lock(r)) {
        return true;
    }
    if (now >= r->reads.due) {
        read_view_update(&r->reads, r->dir, r->db, r->level == READ_AS_NODE);
    }
    return has_lease(r, now);
}

/* ---- Writers ----------------------------------------------------------------------------- */

/* A daemon that has not decided the commit may hang. One of the previous release has no readers to wait for. */
static bool is_seen(struct replicated *r, uint64_t txid, bool asks_daemon, int64_t deadline)
{
    struct wire_msg m = {.type = MSG_SEEN, .seen.txid = txid}, answer;
    bool may_be_guest = failover_has_members(r);
    int rc = FLO_IO;

    snprintf(m.seen.db, sizeof m.seen.db, "%s", r->db);
    if (asks_daemon || !may_be_guest) {
        r->client.once = true;
        rc = client_connect(&r->client, deadline);
    }
    if (rc == FLO_OK && !r->client.has_readers) {
        return true;
    }
    rc = rc == FLO_OK ? client_call(&r->client, &m, &answer, deadline) : rc;
    if (rc == FLO_OK) {
        return answer.type == MSG_RESULT && answer.result.code == FLO_OK;
    }
    return may_be_guest && failover_seen(r, &m, deadline) == FLO_OK;
}

void fresh_await(struct replicated *r, uint64_t txid, bool asks_daemon)
{
    int64_t deadline = uptime_ms() + WIRE_SEEN_MS;

    sqlite3_mutex_enter(r->mutex);
    while (!is_seen(r, txid, asks_daemon, deadline) && uptime_ms() < deadline) {
        sleep_ms(AGAIN_MS);
        asks_daemon = true;
    }
    sqlite3_mutex_leave(r->mutex);
}

void fresh_await_own(struct replicated *r)
{
    if (r->unseen != SEEN) {
        fresh_await(r, r->commit_txid, r->unseen == UNSEEN_BY_DAEMON);
        r->unseen = SEEN;
    }
}

/* Another database of this COMMIT that has to wait. NULL also while one still has its lock: its turn comes. */
static struct replicated *other_unseen(const struct replicated *r, bool *has_lock)
{
    struct replicated *found = NULL;

    registry_enter();
    for (struct replicated *o = registry_first(); o != NULL; o = o->next) {
        if (o != r && o->writer == r->writer && o->pdb != NULL && *o->pdb == r->writer) {
            *has_lock = *has_lock || o->write == WRITE_CLUSTER;
            found = !o->shared && o->unseen != SEEN ? o : found;
        }
    }
    registry_leave();
    return *has_lock ? NULL : found;
}

/* Inside a transaction, the commit is that of a backup into this one database. A shared cache cannot wait for the
 * others: another thread may use it meanwhile. */
void fresh_end_commit(struct replicated *r)
{
    bool has_lock = false;

    if (r->writer != NULL && !group_has_one_database(r->writer) && sqlite3_get_autocommit(r->writer)) {
        for (struct replicated *o; (o = other_unseen(r, &has_lock)) != NULL;) {
            fresh_await_own(o);
        }
    }
    if (!has_lock || r->shared) {
        fresh_await_own(r);
    }
}
