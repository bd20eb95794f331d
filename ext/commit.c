/* The client's side of a commit (core/commit_rules.h): it asks its daemon, and waits for the
 * answer.
 *
 *  - a held transaction: COMMIT, from the write of its commit frame (walfile.c)
 *  - a pending one: PENDING, when SQLite lets go of the write lock (group_commit.c)
 *
 * Failure modes: the daemon is gone: the client goes on without it (failover.h), or learns the
 * outcome from the next one. Nobody touches the WAL meanwhile: the client has the fence, or a lock
 * on its file. The daemon hangs: a held transaction is committed beside it. Nobody knows the
 * outcome in time: the application is told so, unless it is under `flotilla run` (run.h). */
#include "ext/internal.h"

#include <assert.h>
#include <stdatomic.h>
#include <stdio.h>
#include <sys/random.h>

#include "core/buf.h"
#include "core/error.h"
#include "core/this_process.h"
#include "core/wal.h"
#include "ext/lock_impl.h"

#define OUTCOME_MS 2000 /* least time spent on finding out */
/* A daemon that has not answered for so long may hang. Less than it takes to elect another leader,
 * which does not keep the lock for long. */
#define SILENT_MS 100
#define SILENT_AGAIN_MS 20
#define HELD_MS 1000 /* from then on, a program under `flotilla run` says what it waits for */

/* Never 0, and never the same in two processes: a forked child begins anew. A multiple of an
 * odd number that mixes well does not come again before 2^64 others. */
static uint64_t random_id(void)
{
    static atomic_ullong next;
    static atomic_int owner;
    uint64_t id = 0;

    if (atomic_load(&owner) != this_process()) {
        if (getrandom(&id, sizeof id, 0) != (ssize_t)sizeof id) {
            id = (uint64_t)client_now() << 32 ^ (uint64_t)this_process();
        }
        atomic_store(&next, id);
        atomic_store(&owner, this_process());
    }
    do {
        id = atomic_fetch_add(&next, 0x9e3779b97f4a7c15u);
        id = (id ^ id >> 30) * 0xbf58476d1ce4e5b9u;
        id = (id ^ id >> 27) * 0x94d049bb133111ebu;
        id ^= id >> 31;
    } while (id == 0);
    return id;
}

void commit_name(struct replicated *r)
{
    r->commit_id = random_id();
    r->commit_txid = r->txn.txid + 1;
}

/* ---- The outcome ------------------------------------------------------------------------- */

/* What an outcome means for SQLite. A code that no daemon of this protocol sends says nothing. */
static int sqlite_code(int flo)
{
    switch (flo) {
    case FLO_OK:
        return SQLITE_OK;
    case FLO_BUSY:
    case FLO_NOLEADER:
    case FLO_NOTLEADER:
    case FLO_SHUTDOWN:
    case FLO_DESYNCED:
    case FLO_NOTFOUND:
        return SQLITE_BUSY;
    case FLO_LOST:
        return SQLITE_BUSY_SNAPSHOT;
    case FLO_FULL:
        return SQLITE_FULL;
    case FLO_TOOBIG:
        return SQLITE_TOOBIG;
    case FLO_NOMEM:
    case FLO_IO:
    case FLO_CORRUPT:
    case FLO_PROTOCOL:
    case FLO_INVALID:
    case FLO_MISMATCH:
    case FLO_VERSION:
        return SQLITE_IOERR;
    default:
        return FLOTILLA_SQLITE_UNKNOWN;
    }
}

int commit_code_interrupted(struct replicated *r, int code)
{
    return (code & 0xff) == SQLITE_BUSY && lock_busy_timeout(r) < 0 ? SQLITE_INTERRUPT : code;
}

static int count(struct replicated *r, int code)
{
    r->commit_is_unknown = code == FLOTILLA_SQLITE_UNKNOWN;
    if (code == SQLITE_OK) {
        atomic_store(&r->counters.last_txid, r->commit_txid);
        atomic_fetch_add(&r->counters.commits, 1);
    } else if (r->commit_is_unknown) {
        atomic_fetch_add(&r->counters.unknown, 1);
        replicated_error(r, code, "the outcome of commit %llu:%016llx is unknown; ask "
                         "flotilla_committed()", (unsigned long long)r->commit_txid,
                         (unsigned long long)r->commit_id);
        return run_unknown(r);
    } else {
        atomic_fetch_add(&r->counters.busy, code == SQLITE_BUSY || code == SQLITE_BUSY_SNAPSHOT);
    }
    return code;
}

/* FLO_OK; FLO_NOTFOUND: certainly not committed; FLO_UNKNOWN. */
static int ask_daemon(struct replicated *r)
{
    struct wire_msg m = {.type = MSG_OUTCOME}, answer;
    int rc;

    snprintf(m.outcome.db, sizeof m.outcome.db, "%s", r->db);
    m.outcome.txid = r->txn.asked_txid;
    m.outcome.commit_id = r->txn.asked_id;
    rc = client_call(&r->client, &m, &answer, client_now());
    if (rc != FLO_OK || answer.type != MSG_RESULT) {
        return FLO_UNKNOWN;
    }
    r->txn.is_forgotten = answer.result.code == FLO_UNKNOWN && answer.result.txid == 0;
    return answer.result.code == FLO_OK || answer.result.code == FLO_NOTFOUND
               ? (int)answer.result.code : FLO_UNKNOWN;
}

static void say_held(struct replicated *r)
{
    if (!r->txn.said_held) {
        r->txn.said_held = true;
        run_say(r, "is held until its outcome is known: is there a majority of nodes?");
    }
}

/* There is no answer that counts. A daemon that has closed the connection may be gone, or only
 * have made room; or there is a new one. */
static int find_outcome(struct replicated *r, bool may_be_gone)
{
    const struct transaction *t = &r->txn;
    int least = r->timeout_ms > OUTCOME_MS ? r->timeout_ms : OUTCOME_MS;
    int64_t deadline = client_now() + (t->shares ? r->commit_timeout_ms : least);

    for (;;) {
        int rc = may_be_gone && failover_possible(r) ? failover_commit(r, deadline)
                 : t->in_doubt                       ? FLO_UNKNOWN
                                                     : FLO_BUSY;

        rc = rc == FLO_UNKNOWN ? ask_daemon(r) : rc;
        if (rc != FLO_UNKNOWN || client_now() >= deadline) {
            return rc;
        }
        r->txn.in_doubt = true;
        client_sleep(t->shares ? 1 : SILENT_AGAIN_MS); /* others wait for the fence in turn */
    }
}

/* Wait for the daemon's answer, in slices, so that sqlite3_interrupt() ends a large commit. The
 * daemon says now and then that it works; while it is silent, look for another way. FLO_DUPLICATE:
 * that has led to *outcome. */
static int receive(struct replicated *r, struct wire_msg *answer, int *outcome)
{
    struct wire_msg cancel = {.type = MSG_CANCEL};
    struct transaction *t = &r->txn;
    int64_t begun = client_now();

    cancel.cancel.cancelled = t->request;
    for (int ms = SILENT_MS;;) {
        int64_t soon = client_now() + ms;
        int rc = client_receive(&r->client, t->request, answer, soon < t->until ? soon : t->until);

        if (rc == FLO_TIMEOUT && run_is_on()) { /* its daemon does not give up, either */
            t->until = client_now() + r->commit_timeout_ms;
            if (client_now() - (r->client.heard_at > begun ? r->client.heard_at : begun) > HELD_MS) {
                say_held(r);
            }
        }
        if (rc != FLO_TIMEOUT || client_now() >= t->until) {
            return rc;
        }
        if (lock_busy_timeout(r) < 0) {
            (void)client_send(&r->client, &cancel); /* lost: so is the answer */
        }
        if (!t->shares && client_now() - r->client.heard_at >= SILENT_MS) {
            *outcome = failover_possible(r) ? failover_commit_beside(r, t->until) : FLO_UNKNOWN;
            if (*outcome != FLO_UNKNOWN) {
                return FLO_DUPLICATE;
            }
            ms = SILENT_AGAIN_MS;
        }
    }
}

/* The outcome of what ask() has asked. Under r->mutex. */
static int await_outcome(struct replicated *r)
{
    struct transaction *t = &r->txn;
    struct wire_msg answer;
    int outcome = FLO_UNKNOWN;
    int rc = t->request != 0 ? receive(r, &answer, &outcome) : FLO_IO;

    if (rc == FLO_TIMEOUT) { /* it is alive, and does not know */
        client_disconnect(&r->client);
    }
    if (rc == FLO_TIMEOUT || rc == FLO_DUPLICATE) {
        return outcome;
    }
    if (rc != FLO_OK || answer.type != MSG_RESULT) {
        /* Whoever finds a pending transaction commits it, also if no daemon has heard of it. */
        t->in_doubt = t->in_doubt || t->request != 0 || t->shares;
        t->request = 0;
        return find_outcome(r, true);
    }
    outcome = (int)answer.result.code;
    if (outcome != FLO_OK && t->in_doubt) { /* it was proposed beside the daemon, too */
        outcome = find_outcome(r, false);
    }
    if (outcome != FLO_OK && t->last_frame != 0) {
        replicated_error(r, 0, "commit: %s: %s", flo_strerror((int)answer.result.code),
                         answer.result.text);
    }
    return outcome;
}

/* Under `flotilla run` an outcome that is unknown is asked for until it is known, or forgotten. The
 * connection is ended first, so that a daemon that lives waits for the fence and not for RELEASE.
 * Under r->mutex. */
static int hold(struct replicated *r, int rc)
{
    struct transaction *t = &r->txn;

    if (rc == FLO_UNKNOWN && run_is_on()) {
        say_held(r);
        client_disconnect(&r->client);
        t->request = 0;
        t->in_doubt = true;
        while ((rc = ask_daemon(r)) == FLO_UNKNOWN && !t->is_forgotten &&
               (rc = find_outcome(r, true)) == FLO_UNKNOWN) {
        }
        if (rc == FLO_NOTFOUND) {
            replicated_error(r, 0, "commit: another transaction was committed in its place");
        }
    }
    if (t->said_held && rc != FLO_UNKNOWN) {
        run_say(r, rc == FLO_OK ? "has succeeded" : "has failed");
    }
    return rc;
}

/* ---- Asking ------------------------------------------------------------------------------ */

/* Of its own transaction, which ends with last_frame; or, with 0, of the last one that it has read.
 * The daemon gives up when nothing moves for its own commit-timeout; a large transaction may move
 * for long. */
static void prepare(struct replicated *r, uint32_t last_frame)
{
    struct transaction *t = &r->txn;
    uint64_t bytes = last_frame != 0 ? ((uint64_t)last_frame - t->first) * t->page_size : 0;

    assert(last_frame > t->first || (last_frame == 0 && t->behind != 0));
    t->last_frame = last_frame;
    t->asked_txid = last_frame != 0 ? r->commit_txid : t->txid;
    t->asked_id = last_frame != 0 ? r->commit_id : t->behind;
    t->until = client_now() + r->commit_timeout_ms + (int64_t)(bytes / BYTES_PER_MS);
}

/* What was not sent whole was not understood. Under r->mutex. */
static void ask(struct replicated *r, struct wire_msg *m)
{
    r->txn.request = client_send(&r->client, m) == FLO_OK ? m->request : 0;
}

/* SQLite makes the wal-index longer only when the commit frame is written. On a
 * full disk that would fail after everybody else has the transaction. */
static int make_room_in_index(struct replicated *r)
{
    volatile void *region;
    int rc = r->under->xShmMap(r->file, (int)wal_region_of(r->txn.last_frame), WAL_REGION_BYTES, 1,
                               &region);

    if (rc != SQLITE_OK) {
        replicated_error(r, rc, "commit: no room for a longer %s%s-shm; "
                         "nothing was committed", db_label(r->db), db_ending(r->db));
    }
    return rc == SQLITE_IOERR_SHMSIZE ? SQLITE_FULL : rc;
}

int commit_held(struct replicated *r, uint32_t last_frame)
{
    struct wire_msg m = {.type = MSG_COMMIT};
    struct transaction *t = &r->txn;
    int code;

    assert(t->held && !t->shares && !t->committed && !t->lost);
    commit_name(r);
    prepare(r, last_frame);
    m.commit.grant = t->grant;
    m.commit.commit_id = r->commit_id;
    m.commit.last_frame = last_frame;
    m.commit.n_pages = load_u32_be(t->header + 4);
    m.commit.header = (struct wire_blob){t->header, FRAME_HEADER};
    code = run_check_permit(r);
    code = code == SQLITE_OK ? make_room_in_index(r) : code;
    if (code == SQLITE_OK) {
        sqlite3_mutex_enter(r->mutex);
        if (!r->in_failover) {
            ask(r, &m);
        }
        code = sqlite_code(hold(r, r->in_failover ? failover_commit(r, t->until)
                                                  : await_outcome(r)));
        sqlite3_mutex_leave(r->mutex);
        code = commit_code_interrupted(r, code);
    }
    t->lost = code != SQLITE_OK;
    return count(r, code);
}

void commit_pending(struct replicated *r, uint32_t last_frame)
{
    struct wire_msg m = {.type = MSG_PENDING};
    struct transaction *t = &r->txn;

    assert(t->shares && !t->awaited);
    prepare(r, last_frame);
    snprintf(m.pending.db, sizeof m.pending.db, "%s", r->db);
    m.pending.grant = t->grant;
    m.pending.txid = t->asked_txid;
    m.pending.commit_id = t->asked_id;
    m.pending.last_frame = last_frame;
    t->awaited = true;
    sqlite3_mutex_enter(r->mutex);
    ask(r, &m);
    sqlite3_mutex_leave(r->mutex);
}

int commit_await(struct replicated *r)
{
    struct transaction *t = &r->txn;
    int rc;

    if (t->awaited) {
        t->awaited = false;
        sqlite3_mutex_enter(r->mutex);
        rc = hold(r, await_outcome(r));
        fence_know_outcome(&r->fence);
        sqlite3_mutex_leave(r->mutex);
        if (rc == FLO_OK && t->request == 0 && t->last_frame != 0) {
            wait_until_here(r, t->asked_txid, 0); /* the cluster may know before this replica */
        }
        t->outcome = t->last_frame != 0 ? count(r, sqlite_code(rc))
                     : rc == FLO_OK     ? SQLITE_OK
                                        : SQLITE_BUSY; /* what it has read may never have been */
    }
    return t->outcome;
}
