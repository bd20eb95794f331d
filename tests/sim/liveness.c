/* The liveness phase: while a majority is well, its clients commit, and its status is true.
 *
 *   all well | a minority falls sick | recovery | steady | cure
 *
 * The minority stays sick throughout (sick.c), and the applications of all nodes keep writing.
 * From the end of the recovery on, no client of the majority goes without a commit for longer than
 * gap_us(), and truth.c judges the status of the majority's nodes. README.md derives the bounds.
 *
 * To add a sickness: write a function, list it in fall_sick(), and count it in
 * SIM_LIVENESS_COUNTERS. */
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "daemon/clients/drain.h"
#include "daemon/leader/membership.h"
#include "daemon/members/voters.h"
#include "daemon/writers/lease.h"
#include "tests/sim/programs.h"

#define SETTLE_US 60000000
#define ONSET_US 500000     /* a sickness waits so long for its moment */
#define RECOVERY_US 5000000 /* for each sick node */
#define GAP_US 1000000
#define SLOW_TURN_US (SIM_TRANSACTION_MS * 1000)
#define PROGRAM_US 5000000 /* more time, for a lease to run out twice */
#define STEADY_US 6000000
#define FULL_US 3000000 /* a leader's thin links may be full for so long after the recovery */
#define DELAYED_US 1000000 /* a sick reader may hold up the writers for so long after the recovery, in all */
#define LOOK_US 100000
#define ELECTIONS_MAX 2 /* for each sick node */
#define SNAPSHOT_BYTES (400u << 10)

static unsigned n_sick;
static uint64_t full_us, full_at; /* how long they have been, and when last */

/* ---- Before ------------------------------------------------------------------------------ */

/* The faults before may have left a node without its vote, or about to stop. */
static bool all_are_well(void)
{
    int leader = leader_now();

    for (int i = 0; i < (int)sim.n; i++) {
        const struct node *n = nodes[i].node;

        if (leader < 0 || n == NULL || !n->view.ready || n->drain->phase != DRAIN_OFF ||
            n->membership->active) {
            return false;
        }
        if (voters_role(nodes[leader].node, (uint32_t)i + 1) != RAFT_VOTER) {
            node_change_members(leader, i);
            return false;
        }
    }
    return true;
}

static void settle(void)
{
    uint64_t deadline = sim.now + SETTLE_US;
    char why[200] = "a node does not serve, or does not vote";

    while (!all_are_well() || !check_converged(why, sizeof why)) {
        if (sim.now > deadline) {
            broken("the liveness phase cannot begin: %s", why);
        }
        run_until(sim.now + LOOK_US);
    }
    /* With a log of a few entries, a healthy node would need a resync after one late write. */
    for (unsigned i = 0; i < sim.n; i++) {
        nodes[i].node->settings.snapshot_bytes = SNAPSHOT_BYTES;
    }
}

/* ---- Sicknesses -------------------------------------------------------------------------- */

__attribute__((format(printf, 1, 2)))
static void tell(const char *fmt, ...)
{
    size_t n = strlen(sick.story);
    va_list ap;

    va_start(ap, fmt);
    vsnprintf(sick.story + n, sizeof sick.story - n, fmt, ap);
    va_end(ap);
}

static void block_loop(void *arg, uint64_t node)
{
    (void)arg;
    sick_block_loop((int)node);
}

/* Even a loop that calls no file function can wait for a disk, in a page fault. */
static void hang_disk(int i)
{
    struct sick_disk *d = &sick.disks[i];

    d->state = chance(500) ? DISK_IS_FROZEN : DISK_IS_DEAD;
    d->blocks_loop = chance(400);
    tell("disk %s, loop %s", d->state == DISK_IS_FROZEN ? "frozen" : "dead",
         d->blocks_loop ? "blocked" : "free");
    sim.counters[COUNT_hung_beside_loop] += !d->blocks_loop;
    at(nodes[i].daemon, rnd_below(1000000), block_loop, NULL, (uint64_t)i);
}

static void slow_disk(int i)
{
    tell("disk slow");
    sick.disks[i].state = DISK_IS_SLOW;
}

static int any_well_node(void)
{
    int i;

    do {
        i = (int)rnd_below(sim.n);
    } while (sick.nodes[i]);
    return i;
}

static void worsen(struct sick_link *l, struct sick_link how)
{
    if (how.cut || (!l->cut && how.delay_us > l->delay_us)) {
        *l = how;
    }
}

/* All of its links, or some; outwards, inwards or both. The link to another sick node is always
 * among them. Otherwise those two and a third could be a healthy majority with an equal claim. */
static void spoil_links(int i, struct sick_link how)
{
    int surely = any_well_node();
    bool all = chance(500), out = chance(667), in = !out || chance(500);

    sim.counters[COUNT_sick_one_way] += in != out;
    for (int k = 0; k < (int)sim.n; k++) {
        if (k == i) {
            continue;
        }
        if (!all && k != surely && !sick.nodes[k] && chance(700)) {
            count(sick_link_spared);
            continue;
        }
        tell(" %s-%s%d", in ? "<" : "", out ? ">" : "", k + 1);
        if (out) {
            worsen(&sick.links[i][k], how);
        }
        if (in) {
            worsen(&sick.links[k][i], how);
        }
    }
}

static void cut_links(int i)
{
    tell("cut");
    count(sick_link_cut);
    spoil_links(i, (struct sick_link){.cut = true});
}

/* 20 ms to 1.3 s, and 0.5 to 64 Mbit/s. */
static void slow_links(int i)
{
    struct sick_link how = {.delay_us = rnd_between(20000, 40000)};

    how.delay_us <<= rnd_below(6);
    how.bytes_per_s = UINT64_C(62500) << rnd_below(8);
    tell("%u ms, %u kB/s", (unsigned)how.delay_us / 1000, (unsigned)how.bytes_per_s / 1000);
    spoil_links(i, how);
}

/* Often while it has the write lock, which chance alone would seldom hit. */
static void fall_sick(int i)
{
    static void (*const sicknesses[])(int) = {hang_disk, hang_disk, hang_disk,  slow_disk,
                                              cut_links, cut_links, slow_links, slow_links};
    uint64_t latest = sim.now + ONSET_US - 5000;

    if (chance(600)) {
        while (sim.now < latest && !leases_in_use(nodes[i].node)) {
            run_until(sim.now + 100);
        }
    }
    run_until(sim.now + rnd_below(4000));
    note("node %d falls sick", i + 1);
    tell("; %s %d since %.1f s: ", i == leader_now() ? "leader" : "node", i + 1,
         (double)sim.now / 1e6);
    sim.counters[COUNT_sick_with_lock] += leases_in_use(nodes[i].node);
    sim.counters[i == leader_now() ? COUNT_sick_leader : COUNT_sick_follower]++;
    sicknesses[rnd_below(sizeof sicknesses / sizeof *sicknesses)](i);
}

static void choose_minority(void)
{
    int leader = leader_now();

    n_sick = chance(750) ? sim.n / 2 : 1;
    for (unsigned k = 0; k < n_sick; k++) {
        sick.nodes[k == 0 && leader >= 0 && chance(400) ? leader : any_well_node()] = true;
    }
}

/* ---- What must hold ---------------------------------------------------------------------- */

/* A slow node still gets its turns, and its release of the lock takes a round trip. One that hangs or
 * is cut off may cost the others nothing. */
static uint64_t turn_us(int i)
{
    uint64_t trip_us = 0;

    for (int k = 0; k < (int)sim.n; k++) {
        uint64_t us = sick.links[i][k].delay_us + sick.links[k][i].delay_us;

        trip_us = !sick.nodes[k] && us > trip_us ? us : trip_us;
    }
    return trip_us > 0 || sick.disks[i].state == DISK_IS_SLOW ? SLOW_TURN_US + trip_us : 0;
}

static uint64_t gap_us(void)
{
    uint64_t us = GAP_US + full_us;

    for (int i = 0; i < (int)sim.n; i++) {
        us += sick.nodes[i] ? turn_us(i) : 0;
    }
    return us;
}

/* A thin link shows only when a large write fills it, which may be after the recovery. */
static void watch_thin_leader(uint64_t recovered_at)
{
    int leader = leader_now();
    bool is_full = false;

    for (int k = 0; leader >= 0 && sick.nodes[leader] && k < (int)sim.n; k++) {
        is_full |= !sick.nodes[k] && (sick.links[leader][k].busy_until > sim.now + LOOK_US ||
                                      sick.links[k][leader].busy_until > sim.now + LOOK_US);
    }
    if (is_full) {
        full_at = sim.now;
        full_us += sim.now >= recovered_at ? LOOK_US : 0;
    }
    if (full_us > FULL_US) {
        broken("node %d leads on with full links", leader + 1);
    }
}

static void check_clients(int i, uint64_t recovered_at)
{
    for (int k = 0; k < SIM_REGULARS; k++) {
        uint64_t since = client_trying_since(i, k);

        if (sim.now > (since > recovered_at ? since : recovered_at) + gap_us()) {
            broken("client %d.%d of the healthy majority has not committed for %llu ms", i + 1, k,
                   (unsigned long long)(sim.now - since) / 1000);
        }
    }
}

static void check_reader(int i, uint64_t recovered_at)
{
    uint64_t since = reader_trying_since(i);

    if (sim.now > (since > recovered_at ? since : recovered_at) + gap_us()) {
        broken("healthy node %d could not be read for %llu ms", i + 1, (unsigned long long)(sim.now - since) / 1000);
    }
}

static void watch(uint64_t recovered_at, uint64_t until)
{
    uint64_t excused_us = 0;

    while (sim.now + LOOK_US < until) {
        run_until(sim.now + LOOK_US);
        truth_observe();
        watch_thin_leader(recovered_at);
        excused_us = sim.now < recovered_at ? writers_delayed_us() : excused_us;
        if (writers_delayed_us() - excused_us > n_sick * DELAYED_US) {
            broken("sick readers keep delaying the writers");
        }
        for (int i = 0; i < (int)sim.n; i++) {
            if (!sick.nodes[i] && sim.now >= recovered_at) {
                check_clients(i, recovered_at);
                check_reader(i, recovered_at);
                if (sim.now > full_at + GAP_US) {
                    truth_check(i);
                }
            }
        }
    }
}

void liveness_run(void)
{
    uint64_t elections;

    settle();
    clients_write_steadily();
    run_until(sim.now + rnd_between(200000, 600000));
    choose_minority();
    elections = sim.counters[COUNT_leader_elected];
    sick.until = sim.now + n_sick * (ONSET_US + RECOVERY_US) + STEADY_US + (sim.programs ? PROGRAM_US : 0);
    for (int i = 0; i < (int)sim.n; i++) {
        if (sick.nodes[i]) {
            fall_sick(i);
        }
    }
    watch(sim.now + n_sick * RECOVERY_US, sick.until);
    elections = sim.counters[COUNT_leader_elected] - elections;
    if (elections > n_sick * ELECTIONS_MAX) {
        broken("%u sick nodes have caused %llu elections", n_sick, (unsigned long long)elections);
    }
    run_until(sick.until);
    if (runners_missing(sim.now - STEADY_US) != NULL) {
        broken("%s runs nowhere beside a healthy majority", runners_missing(sim.now - STEADY_US));
    }
    sick_cure();
    sim.steady = false;
}
