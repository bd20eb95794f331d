/* The shortcuts of a commit: faults aimed at them, and their invariants.
 *
 *   a follower hears STORED, or commits early    daemon/members/early_commit.h
 *   the lock is granted early                    daemon/leader/leader_lock.c
 *   a lease is renewed                           daemon/writers/lease.h
 *
 * Each leaves two nodes with different knowledge for less than a round trip, so the fault comes at
 * that very moment. The linker sends the calls here (--wrap). */
#include "daemon/members/early_commit.h"
#include "daemon/writers/lease_impl.h"
#include "tests/sim/sim.h"

#define WRAP(type, name, ...)        \
    type __real_##name(__VA_ARGS__); \
    type __wrap_##name(__VA_ARGS__); \
    type __wrap_##name(__VA_ARGS__)

enum shortcut { NO_SHORTCUT, STORED, EARLY_COMMIT, EARLY_GRANT, RENEWAL };

static struct proc *fate;
static enum shortcut awaited;
static unsigned skipped; /* so many of them pass first */
static uint64_t deaf_until;

/* ---- Faults ------------------------------------------------------------------------------ */

/* While raft's acknowledgements are lost, the leader stays behind its followers. */
static void lose_answers(int from, int to, struct raft_message *m, bool *drop)
{
    (void)from;
    (void)to;
    *drop = *drop || (m->type == RAFT_APPEND_ENTRIES_RESULT && sim.now < deaf_until);
}

static void strike(void *arg, uint64_t node)
{
    int follower = (int)node, leader = leader_now();
    uint64_t us = rnd_between(10000, 1200000);
    unsigned what = (unsigned)rnd_below(10);

    (void)arg;
    if (sim.healing || leader < 0 || leader == follower || nodes[follower].daemon == NULL) {
        return;
    }
    note("fault %u at a shortcut of node %d", what, follower + 1);
    count(shortcut_hit);
    clients_solo(follower, 0);
    if (what == 0) {
        plan_down(leader, chance(700), us);
    } else if (what == 1) {
        plan_down(leader, true, us);
        plan_down(follower, true, rnd_between(10000, 1200000));
    } else if (what == 2) {
        plan_partition(leader, leader, us);
    } else if (what == 3) {
        plan_partition(follower, follower, us);
        plan_drain(leader, us); /* the quickest way to a new leader */
    } else if (what == 4) {
        node_change_members(leader, chance(500) ? follower : (leader + 1) % (int)sim.n);
    } else if (what == 5) {
        net_reset(leader, follower);
    } else if (what < 8) {
        plan_down(follower, false, us);
    }
}

static void reached(enum shortcut shortcut, uint32_t follower)
{
    if (shortcut == awaited && !sim.healing && skipped-- == 0) {
        awaited = NO_SHORTCUT;
        deaf_until = chance(600) ? sim.now + rnd_between(10000, 300000) : 0;
        at(fate, chance(500) ? 0 : rnd_below(2000 + 4 * sim.distance_us), strike, NULL, follower - 1);
    }
}

static void lay_next(void *arg, uint64_t number)
{
    int leader = leader_now();

    (void)arg;
    (void)number;
    if (sim.healing) {
        return;
    }
    awaited = (enum shortcut)rnd_between(STORED, EARLY_GRANT);
    skipped = 0;
    if (leader >= 0 && sim.distance_us > 0 && chance(500)) {
        awaited = RENEWAL;
        skipped = (unsigned)rnd_below(8);
        clients_solo((leader + (int)rnd_between(1, sim.n - 1)) % (int)sim.n, 1500000);
    }
    at(fate, rnd_between(500000, 3000000), lay_next, NULL, 0);
}

void shortcuts_start(void)
{
    fate = proc_new(-1, false);
    raft_filter = lose_answers;
    at(fate, rnd_between(100000, 1000000), lay_next, NULL, 0);
}

/* ---- Moments, and invariants --------------------------------------------------------------- */

WRAP(void, early_commit_hear, struct node *n, uint32_t from, const struct wire_msg *m)
{
    uint64_t before = raft_commit_index(&n->raft);

    __real_early_commit_hear(n, from, m);
    sim.counters[COUNT_acknowledgement_overtaken] += raft_commit_index(&n->raft) > before;
    if (from == n->view.id) {
        reached(STORED, n->settings.id);
    }
}

/* check.c sees to it that a majority has the entry, and that it never changes. */
WRAP(void, raft_guard_committed, struct raft_guard *g, raft_index index)
{
    count(committed_early);
    __real_raft_guard_committed(g, index);
    reached(EARLY_COMMIT, (uint32_t)g->raft->id);
}

WRAP(void, lockq_pass_on, struct lockq *q, uint64_t now)
{
    uint64_t before = q->holder;

    __real_lockq_pass_on(q, now);
    if (q->holder != before && q->holder != 0) {
        count(granted_early);
        if (is_guest(q->holder_node)) {
            broken("a guest gets the lock while a commit is undecided");
        }
        reached(EARLY_GRANT, q->holder_node);
    }
}

WRAP(enum wire_keep, lease_keep, const struct lease *l, bool more_follow)
{
    enum wire_keep keep = __real_lease_keep(l, more_follow);

    if (keep == WIRE_KEEP_RENEWED) {
        reached(RENEWAL, l->node->settings.id);
    }
    return keep;
}

/* A transaction that begins under a renewed lease sees every commit. */
WRAP(void, loan_begin, struct lease *l)
{
    if (l->lock.renewed_until != 0 && l->reserved == NULL) {
        count(began_under_renewal);
        if (l->lock.base.txid < check_newest_txid()) {
            broken("node %u begins a transaction at %llu under a renewed lease, and %llu is committed",
                   l->node->settings.id, (unsigned long long)l->lock.base.txid,
                   (unsigned long long)check_newest_txid());
        }
    }
    __real_loan_begin(l);
}

/* While a lease could begin one, no leader has given the lock to another member. */
void shortcuts_check(const struct db *at_leader)
{
    const struct lockq *q = &at_leader->lockq;

    for (unsigned k = 0; k < sim.n; k++) {
        const struct db *db = nodes[k].daemon != NULL ? nodes[k].node->dbs : NULL;
        const struct lease *l = db != NULL ? db->lease : NULL;

        if (l != NULL && l->state == LEASE_HELD && sim.now / 1000 < l->lock.renewed_until &&
            lease_is_sound(l) && lease_is_young(l) && q->holder_node != k + 1 &&
            !is_guest(q->holder_node) && at_leader->node->leader->ready_term >= l->lock.term) {
            broken("node %u has a renewed lease, and node %u the lock", k + 1, q->holder_node);
        }
    }
}
