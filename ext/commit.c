/* COMMIT: a transaction that is in the WAL is committed by the cluster, and how it ended.
 *
 * By the daemon, or in its place when it is away (failover.h). If the connection is lost
 * while the answer is awaited, the daemon, perhaps a new one, is asked for the outcome. We
 * still have the fence, so nobody has touched the WAL.
 */
#include "ext/internal.h"

#include <stdatomic.h>
#include <stdio.h>
#include <sys/random.h>

#include "core/buf.h"
#include "core/error.h"
#include "core/this_process.h"
#include "core/wal.h"
#include "ext/lock_impl.h"

#define OUTCOME_MS 2000 /* least time spent on finding out */
#define OUTCOME_PAUSE_MS 20
/* A daemon that has not answered a COMMIT for so long may hang. Less than it takes
 * to elect another leader, which does not keep the lock for long. */
#define SILENT_MS 100
#define SILENT_AGAIN_MS 20

/* ---- The outcome of a commit ----------------------------------------------------- */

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

void commit_begin(struct replicated *r)
{
    r->commit_id = random_id();
    r->commit_txid = r->txn.txid + 1;
}

/* What a RESULT to COMMIT means. A code that no daemon of this protocol sends
 * says nothing about the outcome. */
int commit_code(int flo)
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

int commit_ask_outcome(struct replicated *r)
{
    struct wire_msg m = {.type = MSG_OUTCOME}, answer;
    int rc;

    snprintf(m.outcome.db, sizeof m.outcome.db, "%s", r->db);
    m.outcome.txid = r->commit_txid;
    m.outcome.commit_id = r->commit_id;
    rc = client_call(&r->client, &m, &answer, client_now());
    return rc == FLO_OK && answer.type == MSG_RESULT &&
                   (answer.result.code == FLO_OK || answer.result.code == FLO_NOTFOUND)
               ? (int)answer.result.code : FLO_UNKNOWN;
}

/* Ask until somebody knows, or time is up. */
static int find_outcome(struct replicated *r)
{
    int least = r->timeout_ms > OUTCOME_MS ? r->timeout_ms : OUTCOME_MS;
    int64_t deadline = client_now() + least;

    do {
        int rc = commit_ask_outcome(r);

        if (rc != FLO_UNKNOWN) {
            return rc;
        }
        client_sleep(OUTCOME_PAUSE_MS);
    } while (client_now() < deadline);
    return FLO_UNKNOWN;
}

static int outcome_code(int rc)
{
    return rc == FLO_OK ? SQLITE_OK
           : rc == FLO_NOTFOUND ? SQLITE_BUSY : FLOTILLA_SQLITE_UNKNOWN;
}

/* ---- Without the daemon ----------------------------------------------------------- */

static uint32_t last_frame(const struct transaction *t)
{
    return (uint32_t)((t->held_at - WAL_HEADER) /
                      (FRAME_HEADER + t->page_size) + 1);
}

/* The daemon gives up when nothing moves for its own commit-timeout; a large
 * transaction may move for long. */
int64_t commit_deadline(const struct replicated *r, uint32_t last_frame)
{
    uint64_t bytes = ((uint64_t)last_frame - r->txn.first) * r->txn.page_size;

    return client_now() + r->commit_timeout_ms + (int64_t)(bytes / BYTES_PER_MS);
}

/* The daemon that gave the lock is gone: finish in its place, or learn from the
 * next one what became of it. */
static int commit_in_its_place(struct replicated *r)
{
    const struct transaction *t = &r->txn;
    int least = r->timeout_ms > OUTCOME_MS ? r->timeout_ms : OUTCOME_MS;
    int64_t deadline = client_now() + least;
    int rc = FLO_BUSY;

    if (failover_possible(r)) {
        r->in_failover = true;
        rc = failover_take_over(r, last_frame(t), load_u32_be(t->header + 4),
                               t->header, deadline);
    }
    if (rc == FLO_OK || rc == FLO_UNKNOWN || !t->asked) {
        return commit_code(rc);
    }
    return outcome_code(rc == FLO_LOST ? FLO_NOTFOUND : find_outcome(r));
}

static int commit_standing_in(struct replicated *r)
{
    const struct transaction *t = &r->txn;

    return commit_code(failover_commit(r, last_frame(t),
                                      load_u32_be(t->header + 4), t->header,
                                      commit_deadline(r, last_frame(t))));
}

/* ---- Through the daemon ----------------------------------------------------------- */

static int commit_beside(struct replicated *r, int64_t deadline)
{
    const struct transaction *t = &r->txn;

    return failover_possible(r)
               ? failover_beside(r, last_frame(t), load_u32_be(t->header + 4),
                                t->header, deadline)
               : FLO_UNKNOWN;
}

void commit_answered(struct replicated *r, const struct wire_msg *answer, int code)
{
    if (code != SQLITE_OK) {
        replicated_error(r, 0, "commit: %s: %s", flo_strerror((int)answer->result.code),
                         answer->result.text);
    } else if (answer->result.txid != 0) {
        r->commit_txid = answer->result.txid;
    }
}

void commit_cancel(struct replicated *r, uint64_t request)
{
    struct wire_msg m = {.type = MSG_CANCEL};

    m.cancel.cancelled = request;
    if (lock_busy_timeout(r) < 0) {
        (void)client_send(&r->client, &m); /* lost: whoever waits for the answer sees it */
    }
}

int commit_code_interrupted(struct replicated *r, int code)
{
    return (code & 0xff) == SQLITE_BUSY && lock_busy_timeout(r) < 0 ? SQLITE_INTERRUPT : code;
}

/* Wait for the daemon's word. It says now and then that it works; while it is silent, look for
 * another way: the answer is then what the daemon would have said. */
static int await_answer(struct replicated *r, uint64_t request,
                        struct wire_msg *answer)
{
    int64_t deadline = commit_deadline(r, last_frame(&r->txn));
    int silent_ms = SILENT_MS;

    for (;;) {
        int64_t until = client_now() + silent_ms;
        int rc = client_receive(&r->client, request, answer,
                                until < deadline ? until : deadline);

        if (rc != FLO_TIMEOUT || client_now() >= deadline) {
            return rc;
        }
        commit_cancel(r, request);
        if (client_now() - r->client.heard_at < SILENT_MS) {
            continue;
        }
        rc = commit_beside(r, deadline);
        if (rc == FLO_OK || rc == FLO_LOST) {
            r->txn.asked = false; /* it is known now */
            *answer = (struct wire_msg){.type = MSG_RESULT};
            answer->result.code = (uint32_t)rc;
            return FLO_OK;
        }
        silent_ms = SILENT_AGAIN_MS;
    }
}

/* The answer to a COMMIT that was sent: an SQLite code. */
static int await_commit(struct replicated *r, uint64_t request)
{
    struct wire_msg answer;
    int code, rc = await_answer(r, request, &answer);

    if (rc == FLO_OK && answer.type == MSG_RESULT) {
        code = commit_code((int)answer.result.code);
        if (code != SQLITE_OK && r->txn.asked) {
            code = outcome_code(find_outcome(r)); /* it was proposed beside it, too */
        }
        commit_answered(r, &answer, code);
        return code;
    }
    if (rc == FLO_TIMEOUT) { /* it is alive, and does not know */
        client_disconnect(&r->client);
        return FLOTILLA_SQLITE_UNKNOWN;
    }
    r->txn.asked = true;
    return commit_in_its_place(r);
}

void commit_count(struct replicated *r, int code)
{
    if (code == SQLITE_OK) {
        r->commit_state = COMMIT_OK;
        atomic_store(&r->counters.last_txid, r->commit_txid);
        atomic_fetch_add(&r->counters.commits, 1);
    } else if (code == FLOTILLA_SQLITE_UNKNOWN) {
        r->commit_state = COMMIT_UNKNOWN;
        atomic_fetch_add(&r->counters.unknown, 1);
        replicated_error(r, FLOTILLA_SQLITE_UNKNOWN,
                         "the outcome of commit %llu:%016llx is unknown; ask "
                         "flotilla_committed()",
                         (unsigned long long)r->commit_txid,
                         (unsigned long long)r->commit_id);
    } else {
        r->commit_state = COMMIT_NOT;
        atomic_fetch_add(&r->counters.busy, code == SQLITE_BUSY ||
                                            code == SQLITE_BUSY_SNAPSHOT);
    }
}

/* SQLite makes the wal-index longer only when the commit frame is written. On a
 * full disk that would fail after everybody else has the transaction. */
static int make_room_in_index(struct replicated *r)
{
    volatile void *region;
    int rc = r->under->xShmMap(r->file, (int)wal_region_of(last_frame(&r->txn)),
                               WAL_REGION_BYTES, 1, &region);

    if (rc != SQLITE_OK) {
        replicated_error(r, rc, "commit: no room for a longer %s.db-shm; "
                         "nothing was committed", r->db);
    }
    return rc == SQLITE_IOERR_SHMSIZE ? SQLITE_FULL : rc;
}

/* By the daemon, or in its place. An SQLite code. */
static int send_commit(struct replicated *r)
{
    struct wire_msg m = {.type = MSG_COMMIT};
    int code;

    m.commit.grant = r->txn.grant;
    m.commit.commit_id = r->commit_id;
    m.commit.last_frame = last_frame(&r->txn);
    m.commit.n_pages = load_u32_be(r->txn.header + 4);
    m.commit.header = (struct wire_blob){r->txn.header, FRAME_HEADER};
    sqlite3_mutex_enter(r->mutex);
    if (r->in_failover) {
        code = commit_standing_in(r);
    } else if (client_send(&r->client, &m) == FLO_OK) {
        code = await_commit(r, m.request);
    } else { /* not sent whole, so not understood */
        code = commit_in_its_place(r);
    }
    sqlite3_mutex_leave(r->mutex);
    return commit_code_interrupted(r, code);
}

int commit_transaction(struct replicated *r)
{
    int code;

    commit_begin(r);
    code = make_room_in_index(r);
    if (code == SQLITE_OK) {
        code = send_commit(r);
    }
    r->txn.lost = code != SQLITE_OK;
    commit_count(r, code);
    return code;
}
