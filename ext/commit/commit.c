/* The client's side of a commit (lib/replica/commit_rules.h): it asks its daemon, and waits for the
 * answer.
 *
 *  - a held transaction: COMMIT, from the write of its commit frame (walfile.c)
 *  - the parts of a joint commit: a COMMIT_PART each (joint.h). The outcome of any part is that of all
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
#include <string.h>
#include <sys/random.h>

#include "lib/base/buf.h"
#include "lib/format/commit_id.h"
#include "lib/base/error.h"
#include "lib/base/this_process.h"
#include "lib/format/wal.h"
#include "ext/lock/lock_impl.h"
#include "ext/host/vdbe.h"

#define OUTCOME_MS 2000 /* least time spent on finding out */
/* A daemon that has not answered for so long may hang. Less than it takes to elect another leader,
 * which does not keep the lock for long. */
#define SILENT_MS 100
#define SILENT_AGAIN_MS 20
#define PART_SLICE_MS 10 /* of the wait for one part, while another may need this thread */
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
            id = (uint64_t)uptime_ms() << 32 ^ (uint64_t)this_process();
        }
        atomic_store(&next, id);
        atomic_store(&owner, this_process());
    }
    do {
        id = commit_id_mix(atomic_fetch_add(&next, 0x9e3779b97f4a7c15u));
    } while (id == 0 || commit_id_lease(id) != 0 || commit_id_prefix(id) != 0);
    return id;
}

static void make_token(struct replicated *r)
{
    uint32_t prefix = r->fence.baton != NULL ? r->fence.baton->id_prefix : 0;

    r->commit_id = run_commit_id(r->dir);
    if (r->commit_id == 0) {
        r->commit_id = prefix != 0 ? commit_id_with_prefix(prefix, random_id()) : random_id();
    }
    r->commit_txid = r->txn.txid + 1;
}

void commit_name(struct replicated *r)
{
    make_token(r);
    commit_begin(&r->txn.commit);
    last_commit_begin(r);
    note_commit(r);
}

/* A late transaction costs the others in its batch their commit, and all of them would try again together. */
int commit_check_lease(struct replicated *r)
{
    if (r->ended_lease != 0 && commit_id_lease(run_commit_id(r->dir)) == r->ended_lease) {
        replicated_error(r, SQLITE_READONLY, "%s", PROGRAM_LEASE_ENDED);
        return SQLITE_READONLY;
    }
    return run_check_permit(r);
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

bool commit_stops_waiting(struct replicated *r)
{
    const struct transaction *t = &r->txn;

    return t->writer == WRITER_CAREFUL && t->last_frame == 0 && (t->careful.is_doomed || lock_busy_timeout(r) < 0);
}

static int count(struct replicated *r, int code)
{
    r->commit_is_unknown = code == FLOTILLA_SQLITE_UNKNOWN;
    if (code == SQLITE_OK) {
        r->unseen = r->txn.answer == ANSWER_SEEN ? SEEN
                    : r->txn.answer == ANSWER_NONE ? UNSEEN_BY_GUEST : UNSEEN_BY_DAEMON;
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

/* ---- Finding it -------------------------------------------------------------------------- */

/* Where the outcome is looked for next. */
enum way {
    AWAIT_ANSWER, /* the daemon has the request */
    AS_GUEST,     /* the transaction began without the daemon */
    TAKE_OVER,    /* the daemon may be gone: commit without it, or else ask the next one */
    ASK_DAEMON,   /* it has refused, but an attempt beside it may have succeeded */
    OUT_OF_TIME   /* the commit is still in doubt */
};

struct search
{
    enum way way;
    int64_t begun, until;
    int slice_ms;      /* of the wait for the answer */
    int refusal;       /* the daemon's answer, and its text; FLO_OK: none */
    wire_str text;
    bool is_forgotten; /* the daemon will never know the outcome */
    bool is_overtime;  /* run.h: the search goes on past its time */
    bool said_held;    /* run.h: stderr was told that the program waits */
};

static bool is_part(const struct replicated *r)
{
    return r->txn.part.n_parts != 0;
}

/* There is no answer that counts. The next way gets time of its own. */
static void turn_to(const struct replicated *r, struct search *s, enum way way)
{
    int least = r->timeout_ms > OUTCOME_MS ? r->timeout_ms : OUTCOME_MS;

    s->way = way;
    s->until = uptime_ms() + (transaction_shares(&r->txn) ? r->commit_timeout_ms : least) + r->txn.part.wait_ms;
}

static void say_held(const struct replicated *r, struct search *s)
{
    if (!s->said_held) {
        s->said_held = true;
        run_say(r, "is held until its outcome is known: check that a majority of nodes is up");
    }
}

/* FLO_OK; FLO_NOTFOUND: certainly not committed; FLO_UNKNOWN. */
static int ask_daemon(struct replicated *r, struct search *s)
{
    struct wire_msg m = {.type = MSG_OUTCOME}, answer;
    int rc;

    snprintf(m.outcome.db, sizeof m.outcome.db, "%s", r->db);
    m.outcome.txid = r->txn.commit.batch.txid;
    m.outcome.commit_id = r->txn.commit.batch.ids[0];
    rc = client_call(&r->client, &m, &answer, uptime_ms());
    if (rc != FLO_OK || answer.type != MSG_RESULT) {
        return FLO_UNKNOWN;
    }
    s->is_forgotten = answer.result.code == FLO_UNKNOWN && answer.result.txid == 0;
    return answer.result.code == FLO_OK || answer.result.code == FLO_NOTFOUND
               ? (int)answer.result.code : FLO_UNKNOWN;
}

/* A slice of the wait has passed. The daemon says now and then that it works; while it is silent,
 * a held transaction that stands alone is tried beside it. */
static int bear_delay(struct replicated *r, struct search *s)
{
    struct wire_msg cancel = {.type = MSG_CANCEL, .cancel.cancelled = r->txn.request};
    int64_t heard_at = r->client.heard_at;

    if (run_is_on()) { /* its daemon does not give up, either */
        s->until = uptime_ms() + r->commit_timeout_ms;
        if (uptime_ms() - (heard_at > s->begun ? heard_at : s->begun) > HELD_MS) {
            say_held(r, s);
        }
    }
    if (uptime_ms() >= s->until) { /* it is alive, and does not know */
        client_disconnect(&r->client);
        commit_answered(&r->txn.commit, FLO_UNKNOWN);
        s->way = OUT_OF_TIME;
        return FLO_UNKNOWN;
    }
    if (lock_busy_timeout(r) < 0) {
        (void)client_send(&r->client, &cancel); /* lost: so is the answer */
    }
    if (transaction_shares(&r->txn) || is_part(r) || uptime_ms() - heard_at < SILENT_MS) {
        return FLO_UNKNOWN;
    }
    s->slice_ms = SILENT_AGAIN_MS;
    return failover_possible(r) ? failover_commit_beside(r, s->until) : FLO_UNKNOWN;
}

/* Wait for one slice, so that sqlite3_interrupt() ends a large commit. Unlike a leader's refusal,
 * the daemon's does not hold for an attempt beside it. */
static int await_answer(struct replicated *r, struct search *s)
{
    struct commit *c = &r->txn.commit;
    struct wire_msg answer;
    int64_t soon = uptime_ms() + s->slice_ms;
    int rc = client_receive(&r->client, r->txn.request, &answer, soon < s->until ? soon : s->until);

    if (rc == FLO_TIMEOUT) {
        return bear_delay(r, s);
    }
    if (rc != FLO_OK || answer.type != MSG_RESULT) { /* it is gone, or has only made room */
        r->txn.request = 0;
        turn_to(r, s, TAKE_OVER);
    } else if (answer.result.code == FLO_OK) {
        r->txn.answer = strcmp(answer.result.text, WIRE_IS_SEEN) == 0 ? ANSWER_SEEN : ANSWER_COMMITTED;
        return FLO_OK;
    } else {
        s->refusal = (int)answer.result.code;
        memcpy(s->text, answer.result.text, sizeof s->text);
        if (r->txn.last_frame != 0 && s->refusal == FLO_LOST && answer.result.txid == WIRE_LEASE_ENDED) {
            r->ended_lease = commit_id_lease(r->commit_id);
        }
        if (s->refusal != FLO_UNKNOWN && !c->in_doubt) {
            return s->refusal;
        }
        turn_to(r, s, c->in_doubt ? ASK_DAEMON : OUT_OF_TIME);
    }
    commit_answered(c, FLO_UNKNOWN);
    return FLO_UNKNOWN;
}

/* One round of TAKE_OVER or ASK_DAEMON. */
static int inquire(struct replicated *r, struct search *s)
{
    int rc = r->txn.commit.in_doubt ? FLO_UNKNOWN : FLO_BUSY;

    if (s->way == TAKE_OVER && (failover_is_committing(r) || failover_possible(r))) {
        rc = failover_commit(r, s->until);
    }
    if (rc == FLO_UNKNOWN) {
        rc = ask_daemon(r, s);
    }
    if (uptime_ms() >= s->until && !failover_is_committing(r)) {
        s->way = OUT_OF_TIME;
    } else if (rc == FLO_UNKNOWN && !is_part(r)) { /* under a shared lock, others wait for the fence in turn */
        sleep_ms(transaction_shares(&r->txn) ? 1 : SILENT_AGAIN_MS);
    }
    return rc;
}

/* Under `flotilla run` the search goes on until the outcome is known, or forgotten. The connection
 * is ended first, so that a daemon that lives waits for the fence and not for RELEASE. */
static int prolong(struct replicated *r, struct search *s)
{
    int rc;

    if (!s->is_overtime) {
        s->is_overtime = true;
        say_held(r, s);
        client_disconnect(&r->client);
        r->txn.request = 0;
    }
    rc = ask_daemon(r, s);
    if (!s->is_forgotten) {
        turn_to(r, s, TAKE_OVER);
    }
    return rc;
}

static void explain(struct replicated *r, const struct search *s, int outcome)
{
    if (s->is_overtime && outcome == FLO_NOTFOUND) {
        replicated_error(r, 0, "commit: another transaction was committed in its place");
    }
    if (!s->is_overtime && outcome != FLO_OK && s->refusal != FLO_OK && r->txn.last_frame != 0) {
        replicated_error(r, 0, "commit: %s: %s", flo_strerror(s->refusal), s->text);
    }
    if (s->said_held && outcome != FLO_UNKNOWN) {
        run_say(r, outcome == FLO_OK ? "has succeeded" : "has failed");
    }
}

static void begin_search(struct replicated *r, struct search *s, enum way first)
{
    *s = (struct search){
        .way = first, .begun = uptime_ms(), .until = r->txn.until, .slice_ms = is_part(r) ? PART_SLICE_MS : SILENT_MS};
    if (first == AWAIT_ANSWER && r->txn.commit.state != COMMIT_PROPOSED) {
        turn_to(r, s, TAKE_OVER);
    }
}

/* One step towards DECIDED, which may choose another way. Under r->mutex. */
static void search(struct replicated *r, struct search *s)
{
    struct commit *c = &r->txn.commit;
    int rc;

    assert((s->way == AWAIT_ANSWER) == (c->state == COMMIT_PROPOSED));
    switch (s->way) {
    case AWAIT_ANSWER:
        rc = await_answer(r, s);
        if (rc != FLO_UNKNOWN) { /* a late answer is no reason for doubt */
            commit_learned(c, rc);
        }
        break;
    case AS_GUEST:
        commit_learned(c, failover_commit(r, s->until));
        s->way = failover_is_committing(r) ? AS_GUEST : OUT_OF_TIME;
        break;
    case TAKE_OVER:
    case ASK_DAEMON:
        commit_learned(c, inquire(r, s));
        break;
    case OUT_OF_TIME:
        assert(c->in_doubt);
        if (run_is_on()) {
            commit_learned(c, prolong(r, s));
        }
        if (s->way == OUT_OF_TIME) {
            commit_give_up(c, FLO_TIMEOUT);
        }
        break;
    }
}

/* Under r->mutex. */
static int find_outcome(struct replicated *r, enum way first)
{
    struct search s;

    begin_search(r, &s, first);
    while (r->txn.commit.state != COMMIT_DECIDED) {
        search(r, &s);
        if (r->txn.commit.state != COMMIT_DECIDED && commit_stops_waiting(r)) {
            client_disconnect(&r->client); /* the daemon takes one request at a time */
            commit_give_up(&r->txn.commit, FLO_BUSY);
        }
    }
    explain(r, &s, r->txn.commit.outcome);
    return r->txn.commit.outcome;
}

/* Each part's daemon is to hear of a commit first, or it would take the part's RELEASE for giving up. */
static void share_outcome(struct replicated *r, struct search *s, int outcome)
{
    struct commit *c = &r->txn.commit;

    sqlite3_mutex_enter(r->mutex);
    while (outcome == FLO_OK && c->state == COMMIT_PROPOSED) {
        search(r, s);
    }
    failover_learn(r, outcome);
    commit_follow(c, outcome);
    explain(r, s, outcome);
    sqlite3_mutex_leave(r->mutex);
}

/* The writer that has taken one part's lock may be waiting for another's. */
static void avoid_deadlock(struct replicated *const *parts, unsigned n)
{
    bool is_locked_out = false;

    for (unsigned i = 0; i < n; i++) {
        is_locked_out = is_locked_out || failover_is_locked_out(parts[i]);
    }
    for (unsigned i = 0; i < n && is_locked_out; i++) {
        sqlite3_mutex_enter(parts[i]->mutex);
        failover_give_way(parts[i]);
        sqlite3_mutex_leave(parts[i]->mutex);
    }
}

/* The log has all parts or none, so the first verdict holds for all. The parts take their steps in turn, because a
 * leader decides none until it has every one. */
static int find_joint_outcome(struct replicated *const *parts, struct search *s, unsigned n)
{
    int outcome = FLO_UNKNOWN;
    bool is_open = true;

    for (unsigned round = 0; is_open && outcome == FLO_UNKNOWN; round++) {
        avoid_deadlock(parts, n);
        if (round > 1) {
            sleep_ms(PART_SLICE_MS);
        }
        is_open = false;
        for (unsigned i = 0; i < n && outcome == FLO_UNKNOWN; i++) {
            const struct commit *c = &parts[i]->txn.commit;

            if (c->state != COMMIT_DECIDED) {
                sqlite3_mutex_enter(parts[i]->mutex);
                search(parts[i], &s[i]);
                sqlite3_mutex_leave(parts[i]->mutex);
                is_open = true;
                outcome = c->state == COMMIT_DECIDED ? c->outcome : FLO_UNKNOWN;
            }
        }
    }
    for (unsigned i = 0; i < n; i++) {
        share_outcome(parts[i], &s[i], outcome);
    }
    return outcome;
}

/* ---- Asking ------------------------------------------------------------------------------ */

/* Of its own transaction, which ends with last_frame; or, with 0, of the last one that it has read.
 * The daemon gives up when nothing moves for its own commit-timeout; a large transaction may move
 * for long. */
static void prepare(struct replicated *r, uint32_t last_frame)
{
    struct transaction *t = &r->txn;
    struct commit_batch batch = {.n = 1};
    uint64_t bytes = last_frame != 0 ? ((uint64_t)last_frame - t->first) * t->page_size : 0;

    assert(last_frame > t->first || (last_frame == 0 && t->behind != 0));
    t->last_frame = last_frame;
    t->answer = ANSWER_NONE;
    if (t->commit.state == COMMIT_IDLE) { /* it has no name of its own */
        commit_begin(&t->commit);
    }
    batch.txid = last_frame != 0 ? r->commit_txid : t->txid;
    batch.ids[0] = last_frame != 0 ? r->commit_id : t->behind;
    commit_collected(&t->commit, &batch, FLO_OK);
    t->until = uptime_ms() + r->commit_timeout_ms + (int64_t)(bytes / BYTES_PER_MS);
}

/* What was not sent whole was not understood. But whoever finds a pending transaction commits it,
 * also if no daemon has heard of it. Under r->mutex. */
static void ask(struct replicated *r, struct wire_msg *m)
{
    struct transaction *t = &r->txn;

    if (client_send(&r->client, m) == FLO_OK) {
        t->request = m->request;
        commit_sent(&t->commit);
    } else if (m->type == MSG_PENDING) {
        commit_learned(&t->commit, FLO_UNKNOWN);
    }
}

/* SQLite makes the wal-index longer only when the commit frame is written. On a
 * full disk that would fail after everybody else has the transaction. */
static int make_room_in_index(struct replicated *r)
{
    volatile void *region;
    int rc = r->under->xShmMap(r->file, (int)wal_region_of(r->txn.last_frame), WAL_REGION_BYTES, 1,
                               &region);

    if (rc != SQLITE_OK) {
        replicated_error(r, rc, "commit: no disk space to grow %s%s-shm; nothing was committed",
                         db_label(r->db), db_ending(r->db));
    }
    return rc == SQLITE_IOERR_SHMSIZE ? SQLITE_FULL : rc;
}

/* The part gets its name. An SQLite code. */
static int begin_held(struct replicated *r, struct commit_part part)
{
    struct transaction *t = &r->txn;

    transaction_enter(t, TXN_DECIDING);
    commit_name(r);
    prepare(r, t->last_frame);
    t->part = part;
    t->until += part.wait_ms;
    return commit_check_lease(r);
}

/* Under r->mutex. Returns the way to the outcome. */
static enum way ask_held(struct replicated *r)
{
    const struct transaction *t = &r->txn;
    struct wire_msg m = {.type = is_part(r) ? MSG_COMMIT_PART : MSG_COMMIT};

    if (r->in_failover) {
        return AS_GUEST;
    }
    m.commit_part.grant = t->grant;
    m.commit_part.commit_id = r->commit_id;
    m.commit_part.last_frame = t->last_frame;
    m.commit_part.n_pages = load_u32_be(t->header + 4);
    m.commit_part.header = (struct wire_blob){t->header, FRAME_HEADER};
    m.commit_part.joint = t->part.joint;
    m.commit_part.n_parts = t->part.n_parts;
    m.commit_part.wait_ms = t->part.wait_ms;
    ask(r, &m);
    return AWAIT_ANSWER;
}

static int decide_alone(struct replicated *r)
{
    int rc;

    sqlite3_mutex_enter(r->mutex);
    rc = find_outcome(r, ask_held(r));
    sqlite3_mutex_leave(r->mutex);
    return rc;
}

static int decide_jointly(struct replicated *const *parts, unsigned n)
{
    struct search *s = sqlite3_malloc64(n * sizeof *s);
    int rc;

    if (s == NULL) {
        return FLO_NOMEM;
    }
    for (unsigned i = 0; i < n; i++) {
        sqlite3_mutex_enter(parts[i]->mutex);
        begin_search(parts[i], &s[i], ask_held(parts[i]));
        sqlite3_mutex_leave(parts[i]->mutex);
    }
    rc = find_joint_outcome(parts, s, n);
    sqlite3_free(s);
    return rc;
}

/* A small part waits for as long as the large ones may take. */
static struct commit_part describe_joint(struct replicated *const *parts, unsigned n)
{
    uint64_t ms = 0;

    for (unsigned i = 0; i < n; i++) {
        const struct transaction *t = &parts[i]->txn;

        ms += (uint64_t)(t->last_frame - t->first) * t->page_size / BYTES_PER_MS;
    }
    return (struct commit_part){random_id(), n, ms < INT32_MAX ? (uint32_t)ms : INT32_MAX};
}

int commit_held(struct replicated *const *parts, unsigned n)
{
    struct commit_part part = n > 1 ? describe_joint(parts, n) : (struct commit_part){0};
    int code = SQLITE_OK, told = SQLITE_OK;

    for (unsigned i = 0; i < n; i++) {
        int rc = begin_held(parts[i], part);

        if (code == SQLITE_OK) {
            code = rc == SQLITE_OK ? make_room_in_index(parts[i]) : rc;
        }
    }
    if (code == SQLITE_OK) {
        code = sqlite_code(n > 1 ? decide_jointly(parts, n) : decide_alone(parts[0]));
        code = commit_code_interrupted(parts[0], code);
    }
    if (code == SQLITE_OK) {
        (void)last_commit_set_partial(parts[0], true);
    }
    for (unsigned i = 0; i < n; i++) {
        transaction_enter(&parts[i]->txn, code == SQLITE_OK ? TXN_COMMITTED : TXN_FAILED);
        told = count(parts[i], code);
    }
    return told;
}

int commit_code_after_others(struct replicated *r, int code)
{
    if (code != SQLITE_OK && joint_drop(r) && code == SQLITE_BUSY) {
        code = SQLITE_BUSY_SNAPSHOT; /* or SQLite would keep the transaction open */
    }
    if (code == SQLITE_OK || !last_commit_set_partial(r, false)) {
        return code;
    }
    if (r->txn.commit.state == COMMIT_IDLE) { /* its token must not be an earlier commit's */
        make_token(r);
    }
    last_commit_begin(r);
    r->commit_is_unknown = true;
    if (code != FLOTILLA_SQLITE_UNKNOWN) {
        replicated_error(r, code, "commit: %s, after another database of this transaction was committed",
                         sqlite3_errstr(code));
    }
    return run_unknown(r);
}

void commit_correct_error(struct replicated *r)
{
    for (sqlite3_stmt *s = sqlite3_next_stmt(r->writer, NULL); s != NULL; s = sqlite3_next_stmt(r->writer, s)) {
        int code = sqlite3_stmt_busy(s) ? vdbe_result(s) : SQLITE_OK;

        /* SQLITE_NOMEM leaves the outcome open anyway. */
        if (code != FLOTILLA_SQLITE_UNKNOWN && code != SQLITE_IOERR_NOMEM &&
            ((code & 0xff) == SQLITE_IOERR || code == SQLITE_FULL)) {
            replicated_error(r, code, "committed, but not in a local file of this transaction: %s", sqlite3_errstr(code));
            vdbe_set_result(s, run_unknown(r));
        }
    }
}

/* Under r->mutex. */
static void ask_pending(struct replicated *r, uint32_t last_frame)
{
    struct wire_msg m = {.type = MSG_PENDING};
    struct transaction *t = &r->txn;

    prepare(r, last_frame);
    snprintf(m.pending.db, sizeof m.pending.db, "%s", r->db);
    m.pending.grant = t->grant;
    m.pending.txid = t->commit.batch.txid;
    m.pending.commit_id = t->commit.batch.ids[0];
    m.pending.last_frame = last_frame;
    ask(r, &m);
}

void commit_pending(struct replicated *r, uint32_t last_frame)
{
    transaction_enter(&r->txn, TXN_PENDING);
    sqlite3_mutex_enter(r->mutex);
    ask_pending(r, last_frame);
    sqlite3_mutex_leave(r->mutex);
}

int commit_await_earlier(struct replicated *r)
{
    int rc;

    sqlite3_mutex_enter(r->mutex);
    ask_pending(r, 0);
    rc = find_outcome(r, AWAIT_ANSWER);
    commit_end(&r->txn.commit);
    sqlite3_mutex_leave(r->mutex);
    return rc;
}

int commit_await(struct replicated *r)
{
    struct transaction *t = &r->txn;
    int rc;

    if (t->state == TXN_PENDING) {
        transaction_enter(t, TXN_DECIDING);
        sqlite3_mutex_enter(r->mutex);
        rc = find_outcome(r, AWAIT_ANSWER);
        transaction_enter(t, rc == FLO_OK ? TXN_COMMITTED : TXN_FAILED);
        fence_know_outcome(&r->fence);
        sqlite3_mutex_leave(r->mutex);
        if (rc == FLO_OK && t->request == 0 && t->last_frame != 0) {
            wait_until_here(r, r->commit_txid, 0); /* the cluster may know before this replica */
        }
        t->outcome = t->last_frame != 0 ? count(r, sqlite_code(rc))
                     : rc == FLO_OK     ? SQLITE_OK
                                        : SQLITE_BUSY; /* what it has read may never have been */
    }
    return t->outcome;
}
