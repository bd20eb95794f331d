/* When a turn does not get the lock, and what it is told; see turn.h.
 *
 * At most settings.buffer_size turns of a node wait for a lock: one more is refused at once. Guesses do not count. */
#include <assert.h>
#include <stdio.h>
#include <string.h>

#include "daemon/db/upkeep.h"
#include "daemon/leader/mandate.h"
#include "daemon/members/lacks.h"
#include "daemon/members/standing.h"
#include "daemon/members/voters.h"
#include "daemon/writers/lease_impl.h"

#define UPKEEP_MAX_MS 3600000 /* IF_FREE_MS is prolonged while the node's upkeep makes progress */
#define EXCUSED_MS 250    /* after the upkeep, to get the lock from the leader */
#define SHORT_TIMEOUT_MS 400 /* two long round trips */
#define UNPROBED_MS 100 /* the leader says who has the lock only after a while */
#define GUESS_MS 500    /* a guess waits longer only for other writers, or for a leader */
#define GUESS_ELECTION_MS 1500 /* outlasts an election with the default timeout */
#define DISK_IS_FULL "this node's disk is full: free some space"

/* Not if the client goes on by itself: with a new snapshot, through another node, after the upkeep,
 * after a guess, or after it has asked whether the lock happens to be free. */
static bool fails_the_write(const struct turn *t, int rc, uint64_t txid)
{
    return rc != FLO_STALE && rc != FLO_SHUTDOWN && txid != WIRE_UPKEEP && !t->guesses &&
           !(rc == FLO_BUSY && t->if_free && t->node->view.ready && !t->node->disk_hangs);
}

void turn_note_failure(struct turn *t, const struct db *db, int rc, const char *text)
{
    events_add_write(&t->node->events, wall_ms(), db != NULL ? db->name : NULL, rc, text);
}

/* If this node's client has the lock, nobody has told the turn yet. */
static const char *name_holder(struct turn *t, const struct db *db, wire_str text)
{
    if (db->lease != NULL) {
        turn_note_holder(t, lease_own_holder(db->lease));
    }
    return holder_describe(&t->waited_for, text);
}

static bool log_holder(const struct turn *t, struct db *db)
{
    return holder_log(&t->waited_for, db->name, &db->leading.holder_line, node_clock(t->node));
}

/* A client that polls may succeed in the end, so only a long transaction counts, and once. */
bool turn_gave_up(struct turn *t, struct db *db, bool polls, wire_str text)
{
    const char *why = name_holder(t, db, text);
    bool is_known = t->waited_for.node != 0;

    if (is_known && !t->is_noted && (!polls || t->waited_for.ms >= HOLDER_LONG_MS) && (log_holder(t, db) || !polls)) {
        turn_note_failure(t, db, FLO_BUSY, why);
    }
    t->waited_for = (struct holder){0};
    t->is_noted = false;
    return is_known;
}

static void refuse(struct turn *t, struct db *db, int rc, uint64_t txid, const char *text)
{
    struct wire_msg m = {.type = MSG_RESULT};
    bool is_held = db != NULL && !t->guesses && strcmp(text, WIRE_LOCK_IS_HELD) == 0;
    wire_str named;

    assert(rc != FLO_OK);
    if (is_held) {
        text = name_holder(t, db, named);
    } else {
        t->waited_for = (struct holder){0};
    }
    if (fails_the_write(t, rc, txid)) {
        t->is_noted = is_held;
        if (is_held) {
            (void)log_holder(t, db);
        }
        turn_note_failure(t, db, rc, text);
    }
    turn_leave(t);
    m.result.code = (uint32_t)rc;
    m.result.txid = txid;
    snprintf(m.result.text, sizeof m.result.text, "%s", text);
    t->on_lock(t, &m);
}

void turn_refuse(struct turn *t, int rc, uint64_t txid, const char *text)
{
    refuse(t, t->lease != NULL ? t->lease->db : NULL, rc, txid, text);
}

/* Has another client of this node the lock, and needs it still? A guess does not count. */
static bool is_taken(struct lease *l, const struct turn *t)
{
    return (l->reserved != NULL && l->reserved != t && !l->reserved->guesses) ||
           (l->state == LEASE_LENT && l->holders != NULL && !l->holders->guesses &&
            (l->loan.shared || lease_rules(l)->state != COMMIT_DECIDED));
}

uint64_t lease_known_txid(const struct lease *l)
{
    return l->lock.base.txid > l->db->fsm.txid ? l->lock.base.txid : l->db->fsm.txid;
}

/* Applying is not upkeep while others go on committing. The client's own last transaction, through
 * another node, may become known here after its next request. */
static bool is_behind_upkeep(const struct turn *t)
{
    const struct lease *l = t->lease;

    return lease_awaits_upkeep(l) && lease_now(l) - t->since < UPKEEP_MAX_MS &&
           (l->db->use.owner != DB_FOR_APPLY || lease_known_txid(l) <= t->newest_txid + 1);
}

/* A transaction that only reads must not make a write fail. */
static bool is_behind_guess(const struct turn *t)
{
    const struct lease *l = t->lease;
    const struct turn *own = l->reserved != NULL ? l->reserved : l->holders;

    if (t->guesses || lease_now(l) - t->since >= (uint64_t)t->timeout_ms + WIRE_GUESSES_MS) {
        return false;
    }
    return own != NULL ? own->guesses : lease_now(l) < l->guess_heard_until;
}

bool turn_is_prolonged(const struct turn *t)
{
    return turn_is_queued(t) && (t->guesses || is_behind_guess(t) || (t->if_free && is_behind_upkeep(t)));
}

static const char *why_busy(const struct turn *t, const struct lease *l, wire_str text)
{
    const struct peer *leader = peers_find(t->node->peers, t->node->view.id);
    bool is_next = l->state == LEASE_HELD && lease_next(l) == t;

    if (lease_disk_hangs(l)) {
        return "this node's disk does not answer: write on another node, and check the disk";
    }
    if (l->db->state == DB_IS_GOOD && lacks_why_writes_wait(t->node, text) != NULL) {
        return text;
    }
    if (!t->node->view.ready) {
        return standing_why_no_leader(t->node, text, NO_LEADER);
    }
    if (t->node->view.id == t->node->settings.id && l->db->lockq.holder == 0 &&
        t->since > mandate_until(t->node->leader)) {
        return MANDATE_MISSING;
    }
    if (l->state == LEASE_ASKING && peer_is_far(leader) &&
        (double)(t->deadline - t->since) <= leader->latency_ms) {
        return "the busy timeout is shorter than a round trip to the leader: raise it";
    }
    if (l->db->state != DB_IS_GOOD || l->db->files.displaced || (!is_next && lease_could_use_lock(l))) {
        return db_why_busy(l->db, text);
    }
    return l->db->use.owner == DB_FOR_WAL_RESTART ? "this node is restarting the WAL"
                                              : "this node's replica lags behind";
}

/* Getting even a free lock takes a round trip or two. A client without a busy timeout waits for
 * that, so a client with a short timeout must not fail sooner. */
static bool is_behind_network(const struct turn *t, const struct lease *l)
{
    return (l->state == LEASE_ASKING || l->state == LEASE_HELD) &&
           t->deadline - t->since <= SHORT_TIMEOUT_MS && t->node->view.ready && peers_are_far(t->node->peers);
}

/* A short timeout may end before a guess has the lock, or before the leader has said who has. Asking for a free
 * lock finds that out. */
static bool may_be_behind_guess(const struct turn *t, const struct lease *l)
{
    for (const struct turn *before = l->queue; before != t && before != NULL; before = before->next) {
        if (!before->guesses) {
            return false;
        }
    }
    if (l->state != LEASE_ASKING) {
        return l->queue != t || lease_own_holder(l).is_guess;
    }
    return t->waited_for.node != 0 ? t->waited_for.is_guess : t->deadline - t->since <= UNPROBED_MS;
}

static bool is_excused(const struct turn *t, struct lease *l)
{
    if (t->if_free || t->guesses || is_taken(l, t)) {
        return false;
    }
    return may_be_behind_guess(t, l) ||
           (l->queue == t && (lease_now(l) < t->excused_until || is_behind_upkeep(t) || is_behind_network(t, l)));
}

/* A reader is not kept waiting by other readers, nor without a majority or a replica in good order. But a guess that
 * gave up during an election would have its write refused afterwards. */
static bool is_hopeless_guess(const struct turn *t, const struct lease *l)
{
    uint64_t waited_ms = lease_now(l) - t->since;
    wire_str text;

    if (!t->guesses || waited_ms < GUESS_MS) {
        return false;
    }
    if (l->wasted_ms - t->wasted_ms >= GUESS_MS) {
        return true;
    }
    if (waited_ms < GUESS_ELECTION_MS && l->db->state == DB_IS_GOOD && voters_are_in_reach(t->node)) {
        return false;
    }
    return l->state < LEASE_HELD && strcmp(why_busy(t, l, text), WIRE_LOCK_IS_HELD) != 0;
}

/* min-free gives no warning if it is 0, or if the limit is a quota. */
static bool awaits_room(const struct db *db)
{
    return db->node->disk_is_full || (db->pending.disk_full && db->applied.txid < db->fsm.txid);
}

void turn_refuse_as_busy(struct turn *t, struct db *db, uint64_t txid)
{
    struct lease *l = db->lease;
    wire_str text;

    if (!t->node->view.ready && voters_without_room(t->node)) { /* a new leader cannot store its first entry */
        refuse(t, db, FLO_FULL, 0, VOTERS_WITHOUT_ROOM);
    } else if (awaits_room(db) && !t->guesses) {
        refuse(t, db, FLO_FULL, 0, DISK_IS_FULL);
    } else {
        refuse(t, db, FLO_BUSY, is_excused(t, l) ? WIRE_UPKEEP : txid, why_busy(t, l, text));
    }
}

static void prolong(struct turn *t, uint64_t now)
{
    uint64_t end = now + (t->if_free || t->timeout_ms > WIRE_AFTER_GUESS_MS ? WIRE_AFTER_GUESS_MS : t->timeout_ms);

    if (is_behind_upkeep(t)) {
        t->excused_until = now + EXCUSED_MS;
        t->deadline = t->if_free ? now + IF_FREE_MS : t->deadline;
    }
    if (end > t->deadline && is_behind_guess(t)) {
        t->deadline = end;
    }
}

/* A guess gives its grant back at once, unless its process was stopped. */
static void expire_unused_lock(struct lease *l, uint64_t now)
{
    if (l->reserved != NULL && l->reserved->list == NULL && now >= l->reserved_until) {
        turn_leave(l->reserved);
    }
    if (l->holders != NULL && l->holders->guesses && now - l->loan.since >= WIRE_LINGER_MAX_MS) {
        turn_leave(l->holders);
    }
}

/* A turn that wants the lock only if it is free waits a moment, as at the leader: a RELEASE and the
 * next request come over different sockets, and may be read in the wrong order. */
void turns_expire(struct lease *l)
{
    uint64_t now = lease_now(l);
    bool is_behind_writer = false;
    struct turn *next;

    expire_unused_lock(l, now);
    for (struct turn *t = l->queue; t != NULL; t = next) {
        bool has_waited = t->if_free && now - t->since >= LOCKQ_LEAST_MS;

        next = t->next;
        prolong(t, now);
        if ((t->if_free && loan_in_use(l)) ||
            (has_waited && (is_behind_writer || (l->queue->guesses && l->writer_heard_at > t->since)) &&
             l->node->view.ready)) {
            turn_refuse_as_busy(t, l->db, WIRE_IN_USE);
        } else if (now >= t->deadline || is_hopeless_guess(t, l) ||
                   (has_waited && (is_behind_writer || is_taken(l, t)))) {
            turn_refuse_as_busy(t, l->db, 0);
        } else {
            lease_wake_at(l, t->if_free ? now + LOCKQ_LEAST_MS : t->deadline);
            is_behind_writer = is_behind_writer || !(t->if_free || t->guesses);
        }
    }
}

bool turn_may_queue(struct turn *t, struct lease *l)
{
    struct node *n = t->node;

    if (n->refuses) {
        turn_refuse(t, FLO_SHUTDOWN, 0, "this node is draining");
    } else if (n->upkeep->disk_low) {
        refuse(t, l->db, FLO_FULL, 0, DISK_IS_FULL);
    } else if (t->fresh && l->db->checkpoint.restart == WAL_BOUNCES && lease_still_ms(l) < HANGS_MS) {
        turn_refuse(t, FLO_STALE, 0, "the WAL is being restarted");
    } else if (t->if_free &&
               (!n->view.ready || (l->db->state != DB_IS_GOOD && !db_is_waking(l->db)))) {
        turn_refuse_as_busy(t, l->db, 0);
    } else if (n->n_waiting - n->n_guessing >= n->settings.buffer_size) {
        n->counters.waiting_refused++;
        refuse(t, l->db, FLO_BUFFER_FULL, 0, "");
    } else {
        return true;
    }
    return false;
}
