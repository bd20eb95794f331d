/* The leader's service: being ready, and who is sent where; see leader.h.
 *
 *  - raft says leader: a barrier; when it is applied, everything that any
 *    earlier leader may have committed is applied too: ready
 *
 * A process that stood still (SIGSTOP, a suspended machine) may be a leader of the
 * past when it wakes, and finds its clients' requests before the other members'
 * messages. So it grants nothing and begins no proposal until a barrier has told that
 * it still leads.
 *
 * Leadership lost: waiters are refused (they ask the next leader), proposals
 * under way are answered FLO_UNKNOWN (they are asked for again). A proposal
 * whose sender is gone goes on: raft decides. */
#include "daemon/leader/leader_impl.h"

#include <assert.h>
#include <stdio.h>

#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/base/module.h"
#include "daemon/db/db.h"
#include "daemon/db/repair/resync.h"
#include "daemon/db/upkeep.h"
#include "daemon/leader/client_links.h"
#include "daemon/leader/membership.h"
#include "daemon/members/standing.h"
#include "daemon/members/voters.h"

uint64_t leader_clock(const struct leader *l)
{
    return node_clock(l->node);
}

uint64_t leader_trip_ms(const struct leader *l)
{
    const struct node *n = l->node;
    double trip_ms = 0;

    for (unsigned i = 0; i < n->peers->n; i++) {
        double ms = n->peers->list[i].latency_ms;

        trip_ms = ms > trip_ms && ms < n->settings.election_ms ? ms : trip_ms;
    }
    return (uint64_t)trip_ms;
}

bool leader_leads(const struct leader *l)
{
    return l->ready_term != 0 && raft_state(&l->node->raft) == RAFT_LEADER &&
           l->ready_term == raft_current_term(&l->node->raft);
}

bool leader_is_ready(const struct leader *l)
{
    return leader_leads(l) && !l->doubting && standing_may_write(l->node);
}

bool leader_serves(const struct leader *l)
{
    const struct node *n = l->node;

    return leader_is_ready(l) && !upkeep_handing_over(n->upkeep);
}

void leader_reply(struct leader *l, uint32_t to, uint64_t request, int rc,
                  uint64_t txid, const char *text)
{
    struct wire_msg m = {.type = MSG_RESULT, .request = request};

    m.result.code = (uint32_t)rc;
    m.result.txid = txid;
    snprintf(m.result.text, sizeof m.result.text, "%s", text);
    peers_send(l->node->peers, to, &m);
}

/* ---- Becoming ready -------------------------------------------------------------- */

static void begin_term(struct leader *l)
{
    l->ready_term = l->barrier_term;
    l->ready_index = raft_last_applied(&l->node->raft);
    /* Unlike those of any other term: a proposal that was made for an earlier
     * leader brings that one's grant along. */
    l->next_grant = l->ready_term << 32;
    takeover_begin(l);
    log_info("leader_ready", "term=%llu index=%llu",
             (unsigned long long)l->ready_term,
             (unsigned long long)l->ready_index);
}

static void barrier_done(struct raft_barrier *req, int status)
{
    struct leader *l = req->data;
    struct node *n = l->node;
    bool confirmed = l->ready_term == l->barrier_term;

    l->barrier_pending = false;
    if (status != 0 || raft_state(&n->raft) != RAFT_LEADER ||
        raft_current_term(&n->raft) != l->barrier_term) {
        l->barrier_term = 0; /* asked again if this node still leads */
        return;
    }
    l->doubting = false;
    if (confirmed) {
        leader_reserve_locks(l);
    } else {
        begin_term(l);
    }
    mandate_tick(l);
    raft_guard_announce(n->guard);
    peers_announce(n->peers);
    node_changed(n);
    leader_heard(l); /* it may be the only member */
}

static void lost(struct leader *l)
{
    l->ready_term = 0;
    l->barrier_term = 0;
    l->doubting = l->paused = false;
    l->mandate.until = 0;
    leader_reads_lost(l);
    readers_lost(l);
    for (struct db *db = l->node->dbs; db != NULL; db = db->next) {
        joint_forget(db, 0);
        lockq_clear(&db->lockq, FLO_NOTLEADER);
    }
    takeover_end(l);
}

void leader_changed(struct leader *l)
{
    struct node *n = l->node;
    uint64_t term = raft_current_term(&n->raft);

    if (voters_majority(n) != l->majority) {
        n->peers->changed_at = uv_now(n->loop);
    }
    l->majority = voters_majority(n);
    if (raft_state(&n->raft) != RAFT_LEADER) {
        if (l->ready_term != 0 || l->barrier_term != 0) {
            lost(l);
        }
        return;
    }
    if (l->ready_term != 0 && l->ready_term != term) {
        lost(l);
    }
    leader_reads_answer(l);
    if (l->barrier_term == term || l->barrier_pending ||
        membership_introducing(n)) {
        return;
    }
    l->barrier.data = l;
    if (raft_barrier(&n->raft, &l->barrier, barrier_done) == 0) {
        l->barrier_pending = true;
        l->barrier_term = term;
    }
}

void leader_stood_still(struct leader *l, uint64_t still_ms, uint64_t ran_ms)
{
    if (l->ready_term == 0 || l->doubting) {
        return;
    }
    log_warn("leader_stood_still", "ms=%llu ran_ms=%llu hint=%s",
             (unsigned long long)still_ms, (unsigned long long)ran_ms,
             log_quote(ran_ms > still_ms / 2
                           ? "one task blocked this process for that long; checking that it is "
                             "still the leader"
                           : "this process was paused; checking that it is still the leader"));
    l->doubting = true;
    l->barrier_term = 0; /* one that is under way says nothing of now */
    leader_reserve_locks(l);
}

/* ---- Entry points -------------------------------------------------------------------------- */

void leader_handle(struct leader *l, uint32_t from, const struct wire_msg *m)
{
    node_look_for_stall(l->node);
    switch (m->type) {
        case MSG_PEER_LOCK:
            leader_ask_lock(l, from, m);
            break;
        case MSG_CANCEL:
            leader_cancel_lock(l, from, m->cancel.cancelled);
            leader_cancel_parcel(l, from, m->cancel.cancelled);
            break;
        case MSG_PROPOSE:
        case MSG_PROPOSE_ALL:
        case MSG_PROPOSE_PART:
            leader_propose(l, from, m);
            break;
        case MSG_PEER_RELEASE:
            leader_release_lock(l, from, m);
            break;
        case MSG_READ_INDEX:
        case MSG_READ_IN_TERM:
        case MSG_GUEST_READ:
            leader_read_index(l, from, m);
            break;
        case MSG_ASK_LEASE:
        case MSG_REACHED:
        case MSG_SEEN:
            readers_handle(l, from, m);
            break;
        case MSG_NEED:
            leader_need(l, from, m);
            break;
        default:
            assert(0 && "node_handle sends nothing else here");
    }
}

void leader_drop_node(struct leader *l, uint32_t id)
{
    uint64_t keep_ms = is_guest(id) ? WIRE_CLAIM_MS : KEEP_MS;

    node_look_for_stall(l->node);
    takeover_forget(l, id);
    for (struct db *db = l->node->dbs; db != NULL; db = db->next) {
        if (leader_proposer_keeps(db, id)) { /* it may learn of the commit through raft, and go on */
            db->lockq.promised_until = leader_clock(l) + keep_ms;
        }
        leader_proposer_gone(db, id);
        lockq_keep_for_claim(&db->lockq, id, leader_clock(l) + keep_ms,
                             leader_clock(l));
    }
}

/* Not heard of for as long as a leader may be silent, though its links stand. */
static bool is_silent(const struct leader *l, const struct peer *peer)
{
    uint64_t heard = raft_guard_last_contact(l->node->guard, peer->id);

    return peer->link != NULL && heard != 0 &&
           (uv_hrtime() - heard) / 1000000 > l->node->settings.election_ms;
}

/* A process that hangs keeps its connections. Nobody waits that long for a lock that
 * lies with it; its client may claim it by another way (ext/guest/failover.h). */
static void look_for_silence(struct leader *l, const struct peer *peer)
{
    bool silent = is_silent(l, peer);

    for (struct db *db = l->node->dbs; db != NULL; db = db->next) {
        if (silent) { /* who waits there asks again when it can */
            lockq_node_silent(&db->lockq, peer->id, FLO_NOTLEADER,
                              leader_clock(l) + KEEP_MS);
        } else {
            lockq_node_speaks(&db->lockq, peer->id);
        }
    }
}

static void leader_tick(struct node *n)
{
    struct leader *l = n->leader;
    const struct peers *p = n->peers;

    leader_need_tick(l);
    if (!leader_is_ready(l)) {
        return;
    }
    mandate_tick(l);
    leader_heard(l);
    leader_reads_tick(l);
    readers_tick(l);
    leader_parcels_tick(l);
    for (unsigned i = 0; i < p->n; i++) {
        look_for_silence(l, &p->list[i]);
    }
    for (struct db *db = n->dbs; db != NULL; db = db->next) {
        joint_tick(l, db);
        leader_lock_tick(l, db);
    }
}

int leader_init(struct node *n)
{
    struct leader *l = n->leader;

    *l = (struct leader){.node = n};
    mandate_init(l);
    return FLO_OK;
}

/* The offers of others have gone with their links. */
static void leader_close(struct node *n)
{
    struct leader *l = n->leader;

    takeover_forget(l, n->settings.id);
    readers_lost(l);
}

static void peer_down(struct node *n, uint32_t id)
{
    leader_drop_node(n->leader, id);
}

static void hear(struct node *n, uint32_t from, const struct wire_msg *m)
{
    if (m->type == MSG_CANCEL) { /* the request's number tells whether it is for a resync or a lock */
        resync_handle(n, from, m);
    }
    leader_handle(n->leader, from, m);
}

static void hear_mandate(struct node *n, uint32_t from, const struct wire_msg *m)
{
    mandate_handle(n->leader, from, m);
}

const struct module leader_module = {
    MODULE_STATE(leader), .start[START_STATE] = leader_init, .stop[STOP_SERVICES] = leader_close, .tick = leader_tick,
    .peer_down = peer_down, .hear[MSG_CANCEL] = hear, .hear[MSG_PEER_LOCK] = hear, .hear[MSG_PROPOSE] = hear,
    .hear[MSG_PROPOSE_ALL] = hear, .hear[MSG_PROPOSE_PART] = hear, .hear[MSG_PEER_RELEASE] = hear,
    .hear[MSG_READ_INDEX] = hear, .hear[MSG_READ_IN_TERM] = hear, .hear[MSG_NEED] = hear, .hear[MSG_ASK_LEASE] = hear,
    .hear[MSG_REACHED] = hear, .hear[MSG_SEEN] = hear, .hear[MSG_CANVASS] = hear_mandate,
    .hear[MSG_PLEDGE] = hear_mandate};
