/* A node's directory is copied at one time, and the node later restarts from that copy.
 *
 * It is one node in a seed, because two may have had the only copies of a write. Mostly the moment is the worst:
 *
 *  1. As many other nodes as may fail go down, so that they miss some writes.
 *  2. The node is restored, and the rest go down. So it can form a majority only with those that are behind.
 *  3. Often it restarts once more before the rest are back.
 *
 * The invariants count the node for the entries that it had before. */
#include <ftw.h>
#include <stdio.h>
#include <stdlib.h>

#include "tests/sim/sim.h"

static struct proc *fate;
static uint64_t forgotten[SIM_NODES_MAX]; /* the highest index that a node had when it was restored */

bool copy_has_forgotten(int i, uint64_t index)
{
    return index <= forgotten[i];
}

/* The old directories stay, so that none of their inodes is used again. */
static void shell(const char *script, int i)
{
    static unsigned serial;
    char command[300];

    snprintf(command, sizeof command, "d=%.96s n=%u; %s", nodes[i].dir, ++serial, script);
    if (system(command) != 0) { /* NOLINT(cert-env33-c) */
        broken("%s fails", command);
    }
}

void copy_take(int i)
{
    note("node %d is copied", i + 1);
    shell("rm -rf $d.copy && cp -a $d $d.copy", i);
}

static int note_synced(const char *path, const struct stat *st, int kind)
{
    (void)st;
    if (kind == FTW_F && disk_can_lose(path)) {
        disk_written(path);
        disk_synced(path);
    }
    return 0;
}

void copy_restore(int i)
{
    node_power_loss(i);
    note("node %d is restored from its copy", i + 1);
    count(copy_restored);
    while (raft_log_stored(i, forgotten[i] + 1)) {
        forgotten[i]++;
    }
    shell("mv $d $d.old$n && cp -a $d.copy $d", i);
    disk_forget_all(nodes[i].dir);
    if (ftw(nodes[i].dir, note_synced, 4) != 0) {
        broken("cannot read %s", nodes[i].dir);
    }
}

/* ---- In random seeds ---------------------------------------------------------------------- */

static int victim;

/* The other nodes from the first to the last after the victim. */
static void take_down(unsigned first, unsigned last, uint64_t us)
{
    for (unsigned k = first; k <= last; k++) {
        plan_down((victim + (int)k) % (int)sim.n, false, us);
    }
}

static void restart(void *arg, uint64_t number)
{
    const struct node *n = nodes[victim].node;

    (void)arg;
    (void)number;
    if (!sim.healing && n != NULL && !n->replayed) {
        count(copy_restarted);
        plan_down(victim, false, rnd_between(10000, 200000));
    }
}

static void restore(void *arg, uint64_t is_aimed)
{
    (void)arg;
    if (sim.healing) {
        return;
    }
    copy_restore(victim);
    plan_up(victim, rnd_between(10000, 500000));
    if (is_aimed) {
        take_down(sim.n / 2 + 1, sim.n - 1, rnd_between(2000000, 4000000));
    }
    if (chance(500)) {
        at(fate, rnd_between(500000, 1000000), restart, NULL, 0);
    }
}

static void leave_behind(void *arg, uint64_t number)
{
    uint64_t us = rnd_between(300000, 2500000);
    bool is_aimed = !sim.healing && chance(700);

    (void)arg;
    (void)number;
    if (is_aimed) {
        take_down(1, sim.n / 2, us);
    }
    at(fate, us, restore, NULL, is_aimed);
}

static void take(void *arg, uint64_t chaos_us)
{
    (void)arg;
    copy_take(victim);
    at(fate, rnd_below(chaos_us / 4), leave_behind, NULL, 0);
}

void copies_start(uint64_t chaos_us)
{
    fate = proc_new(-1, false);
    victim = (int)rnd_below(sim.n);
    at(fate, rnd_below(chaos_us / 2), take, NULL, chaos_us);
}
