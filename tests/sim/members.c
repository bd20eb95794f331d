/* Members change while a node is away, and then the leader is lost (--members).
 *
 * Three nodes found the cluster, and two wait to be added. Each round goes like this:
 *
 *  1. A member is killed, loses power or is cut off.
 *  2. Others are added, promoted, demoted or removed, or return with a new directory. The leader may change.
 *  3. The last change often reaches only some of the nodes, and is left unfinished.
 *  4. The leader is killed, and the absent member returns.
 *
 * If the nodes that run are a majority of every configuration that may hold, they must elect a leader, and all of
 * its members must follow it. The applications write throughout, so the usual invariants apply. */
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>

#include "lib/base/error.h"
#include "daemon/leader/leader.h"
#include "daemon/members/members.h"
#include "daemon/members/voters.h"
#include "tests/sim/sim.h"

#define ROUNDS 4
#define PATIENCE_US 20000000 /* a node that was cut off believes a new member after 10 s */
#define STEP_US 10000

static node_set deaf; /* to the next change of the voters */
static node_set voters_before;

static node_set bit(int i)
{
    return 1u << i;
}

/* ---- Orders ---------------------------------------------------------------------------------- */

static struct member_order order;

static void give_order(void *arg, uint64_t number)
{
    struct node *n = arg;
    char text[256];
    int rc = membership_order(n->membership, &order, text, sizeof text);

    (void)number;
    note("node %u: %s %u: %s", n->settings.id, member_verb_name(order.verb), order.id, flo_strerror(rc));
}

static void set_outside(int i, bool is_outside)
{
    nodes[i].is_outside = is_outside;
    for (int k = 0; k < SIM_CLIENTS && is_outside; k++) {
        client_kill(i, k, false);
    }
}

void members_order(enum member_verb verb, int i, bool standby)
{
    int leader = leader_now();

    order = (struct member_order){.verb = verb, .id = (uint32_t)i + 1, .standby = standby};
    node_address_of(i, order.address, sizeof order.address);
    if (verb == MEMBER_REMOVE) {
        sim.counters[COUNT_reader_removed] += nodes[i].node != NULL && nodes[i].node->read_lease->until != 0;
        set_outside(i, true);
    }
    if (leader >= 0) {
        at(nodes[leader].daemon, 0, give_order, nodes[leader].node, 0);
    }
}

static bool is_carried_out(const struct node *leader)
{
    int role = voters_role(leader, order.id);

    if (leader->membership->active || leader->raft.configuration_uncommitted_index != 0) {
        return false;
    }
    if (order.verb == MEMBER_REMOVE) {
        return members_live(leader->members, order.id) == NULL;
    }
    return role == (order.verb == MEMBER_DEMOTE || order.standby ? RAFT_STANDBY : RAFT_VOTER);
}

/* As an operator does, it repeats an order that was refused or interrupted. */
void members_change(enum member_verb verb, int i, bool standby)
{
    uint64_t deadline = sim.now + 3 * PATIENCE_US;

    for (bool is_done = false; !is_done;) {
        int leader = leader_now();

        if (sim.now > deadline) {
            broken("the order to %s node %d does not end", member_verb_name(verb), i + 1);
        }
        if (leader < 0 || !nodes[leader].node->membership->active) {
            members_order(verb, i, standby);
        }
        run_until(sim.now + 10 * STEP_US);
        leader = leader_now();
        is_done = leader >= 0 && order.id == (uint32_t)i + 1 && is_carried_out(nodes[leader].node);
        if (leader == i && (verb == MEMBER_DEMOTE || verb == MEMBER_REMOVE)) {
            node_transfer(leader, -1);
        }
    }
    set_outside(i, verb == MEMBER_REMOVE);
    for (int k = 0; k < SIM_CLIENTS; k++) {
        client_up(i, k);
    }
}

void members_wipe(int i)
{
    sim.counters[COUNT_member_wiped] += nodes[i].daemon != NULL && members_formed(nodes[i].node->members);
    node_power_loss(i);
    snprintf(nodes[i].dir, sizeof nodes[i].dir, "%s/%d-%u", sim.dir, i + 1, nodes[i].boot);
    if (mkdir(nodes[i].dir, 0700) != 0) {
        broken("cannot make %s", nodes[i].dir);
    }
    nodes[i].joins = true;
    node_up(i);
}

/* ---- What must hold -------------------------------------------------------------------------- */

/* A member that runs and does not follow the leader; -1: none. */
static int straggler(int leader)
{
    const struct node *l = nodes[leader].node;

    for (int i = 0; i < (int)sim.n; i++) {
        int role = voters_role(l, (uint32_t)i + 1);

        if ((role == RAFT_VOTER || role == RAFT_STANDBY) && nodes[i].daemon != NULL &&
            (!nodes[i].node->view.ready || nodes[i].node->view.term != l->view.term)) {
            return i;
        }
    }
    return -1;
}

static int await_leader(void)
{
    uint64_t deadline = sim.now + PATIENCE_US;
    int leader;

    while ((leader = leader_now()) < 0 || straggler(leader) >= 0) {
        if (sim.now > deadline && leader < 0) {
            broken("a majority runs, and elects nobody");
        } else if (sim.now > deadline) {
            broken("node %d does not follow node %d", straggler(leader) + 1, leader + 1);
        }
        run_until(sim.now + STEP_US);
    }
    return leader;
}

/* ---- A round --------------------------------------------------------------------------------- */

static int some_leader(void)
{
    uint64_t deadline = sim.now + PATIENCE_US;

    while (leader_now() < 0) {
        if (sim.now > deadline) {
            broken("nobody leads while a minority is away");
        }
        run_until(sim.now + STEP_US);
    }
    return leader_now();
}

struct drawn_change
{
    enum member_verb verb;
    int node;
    bool standby;
};

/* The voters must keep a majority without the absent one. False: the draw does not fit. */
static bool draw_change(int away, struct drawn_change *c)
{
    int leader = some_leader();
    const struct node *l = nodes[leader].node;
    node_set voters = raft_voters(&l->raft.configuration);
    int role;

    *c = (struct drawn_change){.node = (int)rnd_below(sim.n)};
    role = voters_role(l, (uint32_t)c->node + 1);
    if (role < 0) {
        c->standby = chance(400);
        return c->node != away;
    }
    if (role != RAFT_VOTER && chance(800)) {
        c->verb = MEMBER_PROMOTE;
        return c->node != away;
    }
    c->verb = role == RAFT_VOTER && chance(600) ? MEMBER_DEMOTE : MEMBER_REMOVE;
    voters &= ~bit(c->node);
    return c->node != leader && __builtin_popcount(voters) >= 2 && is_majority(~bit(away), voters);
}

/* So that the absent node knows none of the voters that will be left. */
static void replace_followers(int away)
{
    int leader = some_leader();
    node_set old = raft_voters(&nodes[leader].node->raft.configuration) & ~bit(leader) & ~bit(away);

    for (int i = 0; i < (int)sim.n; i++) {
        for (int k = 0; k < (int)sim.n && (old & bit(i)) != 0; k++) {
            if (k != away && voters_role(nodes[some_leader()].node, (uint32_t)k + 1) < 0) {
                members_wipe(k);
                members_change(MEMBER_ADD, k, false);
                members_change(MEMBER_REMOVE, i, false);
                break;
            }
        }
    }
}

static struct drawn_change next_change(int away)
{
    struct drawn_change c;

    for (unsigned tries = 0; !draw_change(away, &c); tries++) {
        if (tries == 1000) {
            broken("no change of members is possible");
        }
    }
    if (c.verb == MEMBER_ADD) {
        members_wipe(c.node);
    }
    sim.counters[COUNT_member_added] += c.verb == MEMBER_ADD;
    sim.counters[COUNT_member_promoted] += c.verb == MEMBER_PROMOTE;
    sim.counters[COUNT_member_demoted] += c.verb == MEMBER_DEMOTE;
    sim.counters[COUNT_member_removed] += c.verb == MEMBER_REMOVE;
    return c;
}

static bool has_other_voters(int i)
{
    return raft_voters(&nodes[i].node->raft.configuration) != voters_before;
}

static void filter(int from, int to, struct raft_message *m, bool *drop)
{
    *drop |= (deaf & bit(to)) != 0 && m->type == RAFT_APPEND_ENTRIES && has_other_voters(from);
}

/* Returns the leader that has begun it. */
static int leave_unfinished(struct drawn_change c)
{
    int leader = some_leader();
    uint64_t deadline = sim.now + PATIENCE_US / 4;

    voters_before = raft_voters(&nodes[leader].node->raft.configuration);
    deaf = chance(400) ? bit(c.node) : chance(600) ? ~bit(c.node) : (node_set)rnd();
    members_order(c.verb, c.node, c.standby);
    while (sim.now < deadline && !has_other_voters(leader)) {
        run_until(sim.now + 1000);
    }
    sim.counters[COUNT_change_unfinished] += has_other_voters(leader);
    run_until(sim.now + rnd_below(100000));
    return leader;
}

/* A follower that the others can do without; else a node that is no member. */
static int send_away(int leader)
{
    node_set voters = raft_voters(&nodes[leader].node->raft.configuration);
    int away;

    do {
        away = (int)rnd_below(sim.n);
    } while (away == leader || !is_majority(~bit(away), voters) || ((voters & bit(away)) == 0 && chance(900)));
    note("node %d goes away", away + 1);
    if (chance(300)) {
        for (int k = 0; k < (int)sim.n; k++) {
            net_set_cut(away, k, true);
            net_set_cut(k, away, true);
        }
    } else if (chance(500)) {
        node_kill(away);
    } else {
        node_power_loss(away);
    }
    return away;
}

static void run_round(void)
{
    int away = send_away(await_leader());
    bool replaces = chance(350);
    int leader;

    if (replaces) {
        replace_followers(away);
    }
    for (uint64_t left = replaces ? 0 : rnd_below(4); left > 0; left--) {
        struct drawn_change c = next_change(away);

        members_change(c.verb, c.node, c.standby);
        if (chance(400)) {
            node_transfer(some_leader(), -1);
            run_until(sim.now + 1000000);
        }
    }
    leader = chance(replaces ? 200 : 800) ? leave_unfinished(next_change(away)) : some_leader();
    node_kill(leader);
    deaf = 0;
    net_mend();
    node_up(away);
    if (check_is_quorum(~bit(leader))) {
        count(elected_after_change);
        await_leader();
    }
    node_up(leader);
    run_until(sim.now + rnd_below(1000000));
}

void members_run(void)
{
    const struct node *leader;

    clients_setup();
    swarm_draw();
    swarm_forgo(WITH_PARCEL_FAULTS); /* these three bring faults of their own */
    swarm_forgo(WITH_INTERRUPTS);
    swarm_forgo(WITH_LEASE_FAULTS);
    fresh_draw();
    sim.drop = chance(500) ? (unsigned)rnd_below(30) : 0;
    sim.distance_us = chance(500) ? rnd_between(1000, 10000) : 0;
    raft_filter = filter;
    for (int round = 0; round < ROUNDS; round++) {
        run_round();
    }
    leader = nodes[await_leader()].node;
    for (int i = 0; i < (int)sim.n; i++) {
        int role = voters_role(leader, (uint32_t)i + 1);

        set_outside(i, role != RAFT_VOTER && role != RAFT_STANDBY);
    }
}
