/* Lame duck mode; see drain.h. drain_next() alone decides; drain_tick() tells
 * it the facts, does what a new phase begins with and what each step takes. */
#include "daemon/clients/drain.h"

#include <inttypes.h>
#include <stdio.h>

#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/base/module.h"
#include "daemon/clients/session.h"
#include "daemon/db/db_sleep.h"
#include "daemon/members/handover.h"
#include "daemon/writers/lease.h"
#include "daemon/db/db.h"
#include "daemon/db/log/db_lack.h"
#include "daemon/db/lockq.h"
#include "daemon/db/upkeep.h"
#include "daemon/sql/service.h"
#include "daemon/leader/leader.h"
#include "daemon/leader/membership.h"
#include "daemon/members/peers.h"

#define HOLDERS_MS 500   /* for those who hold a lock to be done */
#define HANDOVER_MS 3000 /* for raft to transfer leadership */
#define HANDOVER_RETRY_MS 1000
#define CAUGHT_UP_TXIDS 16

/* ---- Deciding ---------------------------------------------------------- */

/* A node that stops, and nobody is better off if it does so later. */
static bool hurries(const struct drain *d, const struct drain_facts *f)
{
    return d->exits && (!f->users || !f->successor);
}

static bool lasted(const struct drain *d, const struct drain_facts *f,
                   uint32_t ms)
{
    return f->now - d->phase_at >= ms;
}

enum drain_phase drain_next(const struct drain *d, const struct drain_facts *f)
{
    bool go = false;

    switch (d->phase) {
        case DRAIN_OFF:
        case DRAIN_DONE:
            break;
        case DRAIN_GRACE:
            go = hurries(d, f) || lasted(d, f, d->grace_ms);
            break;
        case DRAIN_FINISHING:
            go = (!f->writing && (!f->open || hurries(d, f))) ||
                 lasted(d, f, d->transaction_ms);
            break;
        case DRAIN_LETTING_GO:
            go = f->leaving == 0 || hurries(d, f);
            break;
        case DRAIN_RETURNING:
            return f->behind ? DRAIN_RETURNING : DRAIN_OFF;
    }
    return go ? d->phase + 1 : d->phase;
}

/* The last one at the end of the time. */
uint32_t drain_due(const struct drain *d, uint64_t now)
{
    uint64_t elapsed = now - d->phase_at;

    if (elapsed >= d->duration_ms) {
        return d->n_leaving;
    }
    return (uint32_t)(d->n_leaving * elapsed / d->duration_ms);
}

bool drain_refuses(const struct drain *d)
{
    return d->phase == DRAIN_FINISHING || d->phase == DRAIN_LETTING_GO ||
           d->phase == DRAIN_DONE;
}

const char *drain_phase_name(enum drain_phase phase)
{
    switch (phase) {
        case DRAIN_OFF:
            break;
        case DRAIN_GRACE:
            return "grace";
        case DRAIN_FINISHING:
            return "finishing";
        case DRAIN_LETTING_GO:
            return "letting go";
        case DRAIN_DONE:
            return "drained";
        case DRAIN_RETURNING:
            return "returning";
    }
    return "off";
}

/* ---- Leadership -------------------------------------------------------- */

/* Nobody gets a write lock while leadership is handed over, and who has one may
 * commit under it first: then nobody has to claim his from the next leader. */
static void pause_locks(struct node *n, bool paused)
{
    n->leader->paused = paused;
    for (struct db *db = n->dbs; db != NULL; db = db->next) {
        lockq_pause(&db->lockq, paused, node_clock(n));
    }
}

static bool locks_held(const struct node *n)
{
    for (const struct db *db = n->dbs; db != NULL; db = db->next) {
        if (db->lockq.holder != 0) {
            return true;
        }
    }
    return n->leader->inflight > 0;
}

static void keep_leading(struct node *n, uint64_t retry_at)
{
    struct drain *d = n->drain;

    if (!d->kept && !d->exits) {
        log_warn("leadership_kept", "hint=%s",
                 log_quote("no other voter has taken over; this node stays leader until one does"));
    }
    d->kept = true;
    d->handing_at = 0;
    d->retry_at = retry_at;
    pause_locks(n, d->exits && drain_refuses(d)); /* it ends with this node */
}

/* One step. True while leadership may still go. */
static bool hand_over(struct node *n)
{
    struct drain *d = n->drain;
    uint64_t now = uv_now(n->loop);
    enum handover_reason reason = n->exits ? HANDOVER_STOPPING : HANDOVER_DRAINING;

    if (raft_state(&n->raft) != RAFT_LEADER) {
        d->handing_at = 0;
        return false;
    }
    if (handover_successor(n, reason, ANY_PEER) == NULL || now < d->retry_at) {
        keep_leading(n, d->retry_at);
        return false;
    }
    if (d->handing_at == 0) {
        d->handing_at = now;
    }
    pause_locks(n, true);
    if (locks_held(n) && now - d->handing_at < HOLDERS_MS) {
        return true;
    }
    if (now - d->handing_at >= HOLDERS_MS + HANDOVER_MS) {
        keep_leading(n, now + HANDOVER_RETRY_MS);
        return false;
    }
    (void)handover_begin(n, reason, ANY_PEER); /* else at the next step */
    return true;
}

/* ---- Replicas ---------------------------------------------------------- */

static bool all_open(const struct node *n)
{
    for (const struct db *db = n->dbs; db != NULL; db = db->next) {
        if (!db_is_dropped(db) &&
            ((db->state != DB_IS_GOOD && !db_is_waking(db)) || db->rest.is_due ||
             db->applied.txid + CAUGHT_UP_TXIDS < db->fsm.txid)) {
            return false;
        }
    }
    return true;
}

/* DESYNCED ones close when they are repaired; that is not waited for. */
static bool any_open(const struct node *n)
{
    for (const struct db *db = n->dbs; db != NULL; db = db->next) {
        if (db->state == DB_IS_GOOD || db->state == DB_IS_OPENING ||
            (db->state == DB_IS_CLOSED && db->use.owner == DB_FOR_REST)) {
            return true;
        }
    }
    return n->catalog->n_releasing > 0;
}

static bool needs_breath(const struct node *n)
{
    uint64_t most = n->settings.replica_queue_bytes / 2;

    if (n->upkeep->snapshot_waiting) {
        return true;
    }
    for (const struct db *db = n->dbs; db != NULL; db = db->next) {
        if (db->state == DB_IS_CLOSED && db->pending.bytes > most) {
            return true;
        }
    }
    return false;
}

static void wake_all(struct node *n)
{
    for (struct db *db = n->dbs; db != NULL; db = db->next) {
        db_wake(db);
    }
}

static void rest_all(struct node *n)
{
    struct drain *d = n->drain;

    d->breathing = needs_breath(n) || (d->breathing && !all_open(n));
    if (d->breathing) {
        wake_all(n);
        return;
    }
    for (struct db *db = n->dbs; db != NULL; db = db->next) {
        if (lease_awaits_init(db) || (db_must_be_open(db) && !d->exits) || db->applied.txid < db->rest.wanted_txid) {
            db_wake(db); /* a first transaction waits for its page 1, a node for pages, or a reader */
        } else {
            db_rest(db);
        }
    }
}

/* ---- Phases ------------------------------------------------------------ */

static bool http_requests_open(const struct node *n)
{
    bool open = sql_busy(n->kv);

    for (enum role r = ROLE_READ; r <= ROLE_ADMIN; r++) {
        open = open || sql_busy(n->sql[r]);
    }
    return open;
}

static struct drain_facts facts_of(struct node *n)
{
    return (struct drain_facts){
        .now = uv_now(n->loop),
        .users = sessions_users(n) > 0,
        .successor = handover_successor(n, HANDOVER_STOPPING, ANY_PEER) != NULL,
        .writing = leases_in_use(n) || n->proposals != NULL ||
                   (n->exits && http_requests_open(n)) ||
                   (n->exits && raft_state(&n->raft) == RAFT_LEADER &&
                    locks_held(n)),
        .open = any_open(n),
        .leaving = sessions_leaving(n),
        .behind = !all_open(n)};
}

static void announce(struct node *n, bool lame_duck)
{
    n->lame_duck = lame_duck;
    peers_announce(n->peers);
    sessions_tell(n, lame_duck);
}

static void enter(struct node *n, enum drain_phase phase)
{
    struct drain *d = n->drain;

    d->phase = phase;
    d->phase_at = uv_now(n->loop);
    n->refuses = drain_refuses(d);
    log_info("lame_duck", "phase=%s clients=%" PRIu32 " exits=%d",
             log_quote(drain_phase_name(phase)), sessions_count(n), d->exits);
    switch (phase) {
        case DRAIN_GRACE:
            announce(n, true);
            break;
        case DRAIN_FINISHING:
            leases_refuse_waiting(n);
            dbs_release_guards(n);
            if (d->exits) {
                sql_drain(n->kv);
                for (enum role r = ROLE_READ; r <= ROLE_ADMIN; r++) {
                    sql_drain(n->sql[r]);
                }
            }
            break;
        case DRAIN_LETTING_GO:
            leases_take_back(n);
            d->n_leaving = sessions_leave(n);
            break;
        case DRAIN_DONE:
            break;
        case DRAIN_RETURNING:
            wake_all(n);
            break;
        case DRAIN_OFF:
            announce(n, false);
            break;
    }
}

/* What a phase does at each step. */
static void work(struct node *n)
{
    struct drain *d = n->drain;

    if (d->phase == DRAIN_RETURNING) {
        wake_all(n);
    } else if (drain_refuses(d)) {
        rest_all(n);
    }
    if (d->phase == DRAIN_LETTING_GO) {
        uint32_t gone = d->n_leaving - sessions_leaving(n);
        uint32_t due = drain_due(d, uv_now(n->loop));
        if (due > gone) {
            sessions_let_go(n, due - gone);
        }
    }
}

/* One step; closes the node when it is time to. */
static void drain_tick(struct node *n)
{
    struct drain *d = n->drain;
    bool handing = false;

    if (d->phase == DRAIN_OFF || n->closing) {
        return;
    }
    if (d->phase != DRAIN_RETURNING) {
        handing = hand_over(n);
    }
    for (;;) {
        struct drain_facts f = facts_of(n);
        enum drain_phase next = drain_next(d, &f);
        if (next == d->phase) {
            break;
        }
        enter(n, next);
    }
    work(n);
    if (d->phase == DRAIN_DONE && d->exits && !handing) {
        n->hooks->drained(n);
    }
}

/* ---- Orders ------------------------------------------------------------ */

static void begin(struct node *n, uint32_t grace_ms, uint32_t duration_ms)
{
    struct drain *d = n->drain;
    bool exits = d->exits;

    *d = (struct drain){.exits = exits,
                        .grace_ms = grace_ms,
                        .duration_ms = duration_ms,
                        .transaction_ms = n->settings.max_transaction_ms,
                        .since_ms = wall_ms()};
    enter(n, DRAIN_GRACE);
}

static bool is_on(const struct drain *d)
{
    return d->phase != DRAIN_OFF && d->phase != DRAIN_RETURNING;
}

int drain_order(struct node *n, bool on, uint32_t grace_ms,
                uint32_t duration_ms, char *text, size_t text_n)
{
    const struct settings *s = &n->settings;
    struct drain *d = n->drain;

    if (d->exits) {
        snprintf(text, text_n, "node %" PRIu32 " is stopping", n->settings.id);
        return FLO_SHUTDOWN;
    }
    if (on == is_on(d)) {
        snprintf(text, text_n, on ? "node %" PRIu32 " is a lame duck already"
                                  : "node %" PRIu32 " is not a lame duck",
                 n->settings.id);
        return FLO_OK;
    }
    if (on) {
        begin(n, grace_ms != DRAIN_AS_SET ? grace_ms : s->drain_grace_ms,
              duration_ms != DRAIN_AS_SET ? duration_ms
                                          : s->drain_duration_ms);
    } else {
        pause_locks(n, false);
        enter(n, DRAIN_RETURNING);
    }
    snprintf(text, text_n, on ? "node %" PRIu32 " is a lame duck now"
                              : "node %" PRIu32 " is returning to service",
             n->settings.id);
    drain_tick(n);
    return FLO_OK;
}

void drain_and_stop(struct node *n)
{
    const struct settings *s = &n->settings;

    log_info("stopping", "clients=%" PRIu32, sessions_count(n));
    n->exits = n->drain->exits = true;
    if (!is_on(n->drain)) {
        begin(n, s->drain_grace_ms, s->drain_duration_ms);
    }
    drain_tick(n);
}

static bool is_busy(const struct node *n)
{
    return n->drain->phase != DRAIN_OFF;
}

const struct module drain_module = {MODULE_STATE(drain), .tick = drain_tick, .is_busy = is_busy};
