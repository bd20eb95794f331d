/* What goes wrong, and when: drawn from the seed, one fault after the other,
 * each undone after a time of its own, so several are there at once. Healing
 * undoes all of them, and then nothing goes wrong any more.
 *
 * To add a fault: write a function, list it in strike() and in swarm.h, and give it a
 * counter in SIM_COUNTERS, so that a run fails if the fault never happens. */
#include <string.h>

#include "daemon/leader/leader.h"
#include "tests/sim/programs.h"

static struct proc *const fate = &(struct proc){.node = -1, .alive = true}; /* the plan's own */

static void heal_net(void *arg, uint64_t number)
{
    (void)arg;
    (void)number;
    net_mend();
}

static void up(void *arg, uint64_t number)
{
    (void)arg;
    node_up((int)number);
}

static void clients_up(void *arg, uint64_t number)
{
    (void)arg;
    for (int k = 0; k < SIM_CLIENTS; k++) {
        client_up((int)number, k);
    }
}

static void disk_fast(void *arg, uint64_t number)
{
    (void)arg;
    nodes[number].slow_disk = false;
}

/* The leader every other time: that is where it hurts. */
static int victim(void)
{
    int leader = leader_now();

    return leader >= 0 && chance(500) ? leader : (int)rnd_below(sim.n);
}

static int other_than(int i)
{
    return (i + (int)rnd_between(1, sim.n - 1)) % (int)sim.n;
}

/* ---- Faults ------------------------------------------------------------------------- */

void plan_partition(int alone, int with, uint64_t us)
{
    note("partition of %d and %d", alone + 1, with + 1);
    count(partition);
    for (int k = 0; k < (int)sim.n; k++) {
        bool inside = k == alone || k == with;
        for (int j = 0; j < (int)sim.n; j++) {
            if (inside != (j == alone || j == with)) {
                net_set_cut(k, j, true);
            }
        }
    }
    at(fate, us, heal_net, NULL, 0);
}

static void partition(void)
{
    int alone = victim();
    int with = chance(sim.n > 3 ? 500 : 0) ? (int)rnd_below(sim.n) : alone;

    plan_partition(alone, with, rnd_between(100000, 5000000));
}

static void one_way(void)
{
    int from = victim(), to = (int)rnd_below(sim.n);

    note("cut %d>%d", from + 1, to + 1);
    count(partition_one_way);
    if (chance(500)) {
        int swap = from;
        from = to;
        to = swap;
    }
    net_set_cut(from, to, true);
    at(fate, rnd_between(100000, 12000000), heal_net, NULL, 0);
}

/* Daemons die and lose connections at one of their next events, not at a time;
 * every other time at one with a commit under way, if one comes soon. */
enum fuse_kind { FUSE_KILL, FUSE_POWER, FUSE_RESET };
static struct
{
    enum fuse_kind kind;
    unsigned patience; /* events to wait for a commit */
} fuses[SIM_NODES_MAX];

static void light(enum fuse_kind kind)
{
    int i = victim();
    struct proc *p = nodes[i].daemon;

    if (p != NULL && p->fuse == 0) {
        p->fuse = (unsigned)rnd_between(1, 200);
        fuses[i].kind = kind;
        fuses[i].patience = chance(500) ? 1500 : 0;
    }
}

static void kill_daemon(void)
{
    light(FUSE_KILL);
}

static void lose_power(void)
{
    light(FUSE_POWER);
}

static void reset_streams(void)
{
    light(FUSE_RESET);
}

static void burn_reset(int a)
{
    int b = other_than(a);

    note("streams of %d and %d are reset", a + 1, b + 1);
    count(stream_reset);
    net_reset(a, b);
}

void plan_down(int i, bool power, uint64_t us)
{
    if (power) {
        count(power_lost);
        node_power_loss(i);
        at(fate, rnd_between(1000, chance(600) ? us / 4 : us + 500000), clients_up, NULL,
           (uint64_t)i); /* often before the daemon */
    } else {
        count(daemon_killed);
        node_kill(i);
    }
    at(fate, us, up, NULL, (uint64_t)i);
}

void plan_up(int i, uint64_t us)
{
    at(fate, rnd_below(2 * us), clients_up, NULL, (uint64_t)i);
    at(fate, us, up, NULL, (uint64_t)i);
}

static void daemon_burnt(int i)
{
    const struct node *n = nodes[i].node;

    if (fuses[i].patience > 0 && n->proposals == NULL &&
        n->leader->inflight == 0) {
        fuses[i].patience--;
        nodes[i].daemon->fuse = 1;
    } else if (fuses[i].kind == FUSE_RESET) {
        burn_reset(i);
    } else {
        plan_down(i, fuses[i].kind == FUSE_POWER, rnd_between(10000, 3000000));
    }
}

void plan_stop_daemon(int i, uint64_t us)
{
    if (nodes[i].daemon != NULL) {
        note("node %d stopped", i + 1);
        count(daemon_stopped);
        nodes[i].daemon->stopped_until = sim.now + us;
    }
}

static void stop_daemon(void)
{
    int i = victim();

    plan_stop_daemon(i, rnd_between(50000, 4000000));
}

/* Often it wakes before its network does. */
static void fall_asleep(void *arg, uint64_t node)
{
    int i = (int)node;
    uint64_t us = rnd_between(10000, chance(300) ? 250000 : 4000000);

    (void)arg;
    if (sim.healing) {
        return;
    }
    machine_suspend(i, us, false);
    clients_probe(i);
    if (chance(700)) {
        plan_partition(i, i, us + rnd_below(1000000));
    }
}

/* A write that is under way would keep the lock from those that begin on waking, so the node often rests first. */
static void suspend(void)
{
    int i = victim();
    bool rests = chance(600);

    if (rests) {
        clients_solo(other_than(i), 300000);
    }
    at(fate, rests ? 250000 : 0, fall_asleep, NULL, (uint64_t)i);
}

/* SIGTERM: hands over, closes, and comes back when it is gone. */
static void leaving(void *arg, uint64_t number)
{
    int i = (int)number;

    (void)arg;
    if (node_left(i)) {
        at(fate, rnd_between(1000, 2000000), up, NULL, number);
    } else {
        at(fate, 20000, leaving, NULL, number);
    }
}

void plan_leave(int i)
{
    if (nodes[i].daemon != NULL) {
        note("node %d shall stop", i + 1);
        count(daemon_left);
        node_leave(i);
        at(fate, 20000, leaving, NULL, (uint64_t)i);
    }
}

static void leave(void)
{
    plan_leave(victim());
}

/* A lame duck for a while, with its replicas closed. */
static void undrain(void *arg, uint64_t number)
{
    (void)arg;
    node_drain((int)number, false);
}

void plan_drain(int i, uint64_t us)
{
    if (nodes[i].daemon != NULL) {
        note("node %d drains", i + 1);
        count(daemon_drained);
        node_drain(i, true);
        at(fate, us, undrain, NULL, (uint64_t)i);
    }
}

static void drain(void)
{
    int i = victim();

    plan_drain(i, rnd_between(10000, 8000000));
}

static void change_members(void)
{
    int leader = leader_now();

    if (leader >= 0) {
        node_change_members(leader, other_than(leader));
    }
}

static void cut_old_leader(void *arg, uint64_t node)
{
    (void)arg;
    if (!sim.healing) {
        count(transfer_cut);
        plan_partition((int)node, (int)node, rnd_between(300000, 2500000));
    }
}

/* Often the old leader is cut off once its successor has the order, and so misses the election. */
static void transfer(void)
{
    int leader = leader_now();

    if (leader < 0) {
        return;
    }
    node_transfer(leader, other_than(leader));
    if (chance(700)) {
        at(fate, sim.distance_us + rnd_between(300, 900), cut_old_leader, NULL, (uint64_t)leader);
    }
}

static void kill_client(void)
{
    struct proc *p = nodes[rnd_below(sim.n)].clients[rnd_below(SIM_REGULARS)];

    if (p != NULL) {
        p->fuse = (unsigned)rnd_between(1, 40);
    }
}

static void client_burnt(struct proc *p)
{
    for (int k = 0; k < SIM_CLIENTS; k++) {
        if (nodes[p->node].clients[k] == p) {
            count(client_killed);
            client_kill(p->node, k, false);
        }
    }
    at(fate, rnd_between(1000, 500000), clients_up, NULL, (uint64_t)p->node);
}

void plan_burnt(struct proc *p)
{
    if (sim.healing) {
        return; /* it was lit before */
    }
    if (p->daemon) {
        daemon_burnt(p->node);
    } else {
        client_burnt(p);
    }
}

void plan_stop_client(struct proc *p, uint64_t us)
{
    note("client %d.%d stopped", p->node + 1, p->slot);
    count(client_stopped);
    p->stopped_until = sim.now + us;
}

/* Often with the lock in hand: SIGSTOP does not ask. */
static void stop_client(void)
{
    struct proc *p = nodes[rnd_below(sim.n)].clients[rnd_below(SIM_REGULARS)];

    if (p != NULL) {
        plan_stop_client(p, rnd_between(50000, 6000000));
    }
}

static void slow_disk(void)
{
    int i = victim();

    note("disk of %d slow", i + 1);
    count(disk_slow);
    nodes[i].slow_disk = true;
    at(fate, rnd_between(100000, 3000000), disk_fast, NULL, (uint64_t)i);
}

static void remake(void)
{
    lives_strike(victim());
}

/* ---- The plan ------------------------------------------------------------------------ */

static void strike(void *arg, uint64_t number)
{
    static void (*const faults[])(void) = {
        [FAULT_PARTITION] = partition,     [FAULT_ONE_WAY] = one_way,     [FAULT_KILL] = kill_daemon,
        [FAULT_POWER] = lose_power,        [FAULT_STOP] = stop_daemon,    [FAULT_KILL_CLIENT] = kill_client,
        [FAULT_STOP_CLIENT] = stop_client, [FAULT_SLOW_DISK] = slow_disk, [FAULT_LEAVE] = leave,
        [FAULT_DRAIN] = drain,             [FAULT_RESET] = reset_streams, [FAULT_MEMBERS] = change_members,
        [FAULT_SUSPEND] = suspend,         [FAULT_REMAKE] = remake,       [FAULT_TRANSFER] = transfer};
    enum trait fault = swarm_pick(FAULT_PARTITION, FAULT_TRANSFER);

    (void)arg;
    (void)number;
    if (!swarm_has(fault)) {
        return;
    }
    faults[fault]();
    at(fate, rnd_between(20000, 2500000), strike, NULL, 0);
}

static void look(void *arg, uint64_t number)
{
    (void)arg;
    plain_read((int)number);
    if (!sim.healing) {
        at(fate, rnd_between(5000, 300000), look, NULL, rnd_below(sim.n));
    }
}

/* Every seed has a network of its own, a calm one now and then. */
void plan_start(void)
{
    swarm_draw();
    fresh_draw();
    sim.drop = chance(700) ? (unsigned)rnd_below(60) : 0;
    sim.duplicate = chance(700) ? (unsigned)rnd_below(40) : 0;
    sim.delay = chance(700) ? (unsigned)rnd_below(40) : 0;
    sim.distance_us = chance(500) ? rnd_between(1000, 10000) : 0;
    sim.cut_early = chance(900) ? (unsigned)rnd_between(100, 700) : 0;
    at(fate, rnd_between(100000, 1000000), strike, NULL, 0);
    at(fate, 1000, look, NULL, 0);
    ambush_start();
    shortcuts_start();
    if (sim.programs) {
        runners_start();
    }
}

void plan_heal(void)
{
    sim.healing = true;
    sim.drop = sim.duplicate = sim.delay = 0;
    sim.distance_us = 0;
    net_mend();
    runners_heal();
    for (unsigned i = 0; i < sim.n; i++) {
        nodes[i].slow_disk = nodes[i].full_disk = nodes[i].low_disk = false;
        if (nodes[i].daemon != NULL) {
            nodes[i].daemon->stopped_until = 0;
        }
        node_up((int)i);
        node_drain((int)i, false);
        for (int k = 0; k < SIM_CLIENTS; k++) {
            if (nodes[i].clients[k] != NULL) {
                nodes[i].clients[k]->stopped_until = 0;
            }
            client_up((int)i, k);
        }
    }
}
