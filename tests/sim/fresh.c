/* Fresh reads: each node's reader, and the faults that are aimed at read leases.
 *
 * A lease that ends late, or a wait that ends early, shows for a few milliseconds after a COMMIT has returned. So
 * besides its applications a node has a reader that reads at that very moment, on connections of its own. It stays
 * when its node is removed. The linker sends the leases' calls here (--wrap). */
#include <string.h>

#include "lib/base/clock.h"
#include "lib/base/this_process.h"
#include "daemon/leader/leader_impl.h"
#include "daemon/members/proposal.h"
#include "tests/sim/app.h"

#define READER_SLOT 6
#define BURST_US 400000
#define LONG_WAIT_US 250000 /* of a writer; a node that lags by less may keep its lease */

struct replicated;

static struct app readers[SIM_NODES_MAX];
static uint64_t reads_until[SIM_NODES_MAX];
static struct proc *const fate = &(struct proc){.node = -1, .alive = true};

/* ---- The readers ------------------------------------------------------------------------- */

static bool is_due(const struct app *a)
{
    if (sim.healing && !sim.steady) {
        return false;
    }
    return sim.now < reads_until[a->node] || nodes[a->node].reading == READ_STEADILY;
}

static void read_once(struct app *a)
{
    a->trying_since = a->trying_since != 0 ? a->trying_since : sim.now;
    app_open(a);
    if (sim.steady) {
        sqlite3_busy_timeout(a->db, 5000);
    }
    if (read_fresh(a) == SQLITE_OK) {
        a->trying_since = 0;
    } else {
        app_close(a);
    }
    if (!sim.steady && a->db != NULL && side_is_written() && side_look(a) != SQLITE_OK) {
        side_close(a);
    }
}

static void reader_main(void *arg)
{
    struct app *a = arg;

    for (;;) {
        if (is_due(a)) {
            read_once(a);
        } else {
            a->trying_since = 0;
            app_close(a);
        }
        if (nodes[a->node].reading == READ_IN_BURSTS && !is_due(a) && chance(25)) {
            reads_until[a->node] = sim.now + rnd_below(BURST_US);
        }
        a->resting = true;
        coro_sleep(rnd_between(20000, 150000));
        a->resting = false;
    }
}

void reader_up(int i)
{
    struct app *a = &readers[i];

    if (a->proc == NULL || !a->proc->alive) {
        *a = (struct app){.node = i, .k = READER_SLOT, .proc = proc_new(i, false), .side_level = READ_FRESH};
        a->proc->slot = READER_SLOT;
        a->proc->only_reads = true;
        a->coro = coro_start(a->proc, rnd_below(100000), reader_main, a);
    }
}

void reader_lose_power(int i)
{
    if (readers[i].proc != NULL && readers[i].proc->alive) {
        proc_end(readers[i].proc, true);
    }
}

void readers_wake(void)
{
    for (struct app *a = readers; a < readers + sim.n; a++) {
        if (a->resting && is_due(a)) {
            coro_wake(a->coro);
        }
    }
}

void reader_begin(int i, uint64_t us)
{
    reads_until[i] = sim.now + us;
    readers_wake();
}

uint64_t reader_trying_since(int i)
{
    return readers[i].trying_since != 0 ? readers[i].trying_since : sim.now;
}

/* ---- Each boot of each node has a clock of its own ------------------------------------------- */

static bool names_clock;

/* lib/directory/read_page.c keeps the clock's name for as long as the process is the same. */
WRAP(pid_t, this_process, void)
{
    return names_clock ? (pid_t)sim.cur->number : __real_this_process();
}

WRAP(struct read_page *, read_page_take, const char *dir, int *fd)
{
    struct read_page *p;

    names_clock = true;
    p = __real_read_page_take(dir, fd);
    names_clock = false;
    return p;
}

WRAP(void, read_view_update, struct read_view *v, const char *dir, const char *database, bool follows_node)
{
    names_clock = true;
    __real_read_view_update(v, dir, database, follows_node);
    names_clock = false;
}

/* ---- Faults ------------------------------------------------------------------------------ */

static enum lease_moment { NO_MOMENT, GRANTED, AWAITED, PROMISED } awaited;

static int neither(int a, int b)
{
    int i;

    do {
        i = (int)rnd_below(sim.n);
    } while (i == a || i == b);
    return i;
}

/* The holder misses what is committed next, and often a change of leader too. */
static void strike(void *arg, uint64_t node)
{
    int holder = (int)node, leader = leader_now();
    uint64_t us = rnd_between(50000, 1200000);
    unsigned what = (unsigned)rnd_below(8);

    (void)arg;
    if (sim.healing || leader < 0) {
        return;
    }
    note("fault %u at the read lease of node %d", what, holder + 1);
    count(read_lease_hit);
    if (what == 0) {
        nodes[holder].slow_jobs_until = sim.now + us;
    } else if (what == 1) {
        plan_stop_daemon(holder, us / 4);
    } else if (what == 2) {
        plan_down(holder, chance(300), us);
    } else {
        plan_partition(holder, holder, us);
    }
    if (what == 3) {
        machine_suspend(holder, us / 2, false);
    } else if (what == 4 || what == 5) {
        node_transfer(leader, neither(leader, holder));
    }
    reader_begin(holder, us);
}

static void reached(enum lease_moment moment, int node)
{
    if (moment != awaited || sim.healing) {
        return;
    }
    awaited = NO_MOMENT;
    if (moment == PROMISED) {
        count(read_after_unread);
        reader_begin(neither(node, node), BURST_US);
    } else {
        at(fate, rnd_below(2000 + 3 * sim.distance_us), strike, NULL, (uint64_t)node);
    }
}

static void lay_next(void *arg, uint64_t number)
{
    if (swarm_has(WITH_LEASE_FAULTS)) {
        awaited = (enum lease_moment)rnd_between(GRANTED, PROMISED);
        at(fate, rnd_between(500000, 3000000), lay_next, arg, number);
    }
}

/* Two nodes' clocks are often as far apart as they may be. The checks of programs compare the nodes' clocks. */
void fresh_draw(void)
{
    for (int i = 0; i < (int)sim.n; i++) {
        nodes[i].reading = !swarm_has(WITH_READERS) ? READ_NEVER : (enum reading)rnd_below(READ_STEADILY + 1);
        if (swarm_has(WITH_DRIFT) && !sim.programs) {
            count(clock_drifted);
            machine_drift(i, chance(700) ? (chance(500) ? SIM_DRIFT : -SIM_DRIFT)
                                         : (int)rnd_below(2 * SIM_DRIFT) - SIM_DRIFT);
        }
        note("node %d: reading %d, drift %d", i + 1, (int)nodes[i].reading, nodes[i].drift);
    }
    at(fate, rnd_between(100000, 1000000), lay_next, NULL, 0);
}

/* ---- Moments ----------------------------------------------------------------------------- */

static uint64_t lease_end(const struct leader *l, uint32_t id)
{
    for (const struct reader *r = l->readers.list; r < l->readers.list + l->readers.n; r++) {
        if (r->id == id) {
            return r->until;
        }
    }
    return 0;
}

WRAP(void, readers_handle, struct leader *l, uint32_t from, const struct wire_msg *m)
{
    uint64_t before = lease_end(l, from);
    uint32_t any = (uint32_t)rnd_between(1, sim.n);

    if (m->type == MSG_ASK_LEASE && script_failure("request for a read lease") != 0) {
        return;
    }
    __real_readers_handle(l, from, m);
    if (m->type == MSG_ASK_LEASE && lease_end(l, from) > before) {
        note("node %u is granted a read lease", from);
        reached(GRANTED, (int)from - 1);
    } else if (m->type == MSG_SEEN && l->readers.waiting != NULL && lease_end(l, any) > leader_clock(l)) {
        note("a writer waits for readers");
        reached(AWAITED, (int)any - 1);
    }
}

WRAP(bool, modules_hear, struct node *n, uint32_t from, const struct wire_msg *m)
{
    if (m->type == MSG_STORED) {
        hear_stored(n, from, m);
        return true;
    }
    if (m->type != MSG_UNREAD) {
        return __real_modules_hear(n, from, m);
    }
    note("node %u hears UNREAD", n->settings.id);
    count(unread_promised);
    __real_modules_hear(n, from, m);
    reached(PROMISED, (int)n->settings.id - 1);
    return true;
}

static bool has_slot(struct read_lease *l)
{
    return l->page != NULL && read_page_find(l->page, read_page_key("app")) != NULL;
}

WRAP(void, read_lease_applies, struct read_lease *l, const struct record *rec)
{
    bool had_slot = has_slot(l);

    __real_read_lease_applies(l, rec);
    sim.counters[COUNT_slot_closed_large] += had_slot && !has_slot(l) && rec->kind == RECORD_TRANSACTION;
}

WRAP(void, read_lease_step, struct read_lease *l)
{
    bool had_slot = l->n_awaited > 0 && has_slot(l);

    __real_read_lease_step(l);
    sim.counters[COUNT_slot_closed_slow] += had_slot && !has_slot(l);
}

/* ---- Writers ----------------------------------------------------------------------------- */

static uint64_t delayed_us, delayed_until;

/* Several writers that wait at the same time count once. */
WRAP(void, fresh_end_commit, struct replicated *r)
{
    uint64_t began = sim.now;
    int64_t deadline = uptime_ms() + WIRE_SEEN_MS;
    int leader = leader_now();

    if (script_failure("wait for readers") != 0) {
        return;
    }
    __real_fresh_end_commit(r);
    sim.counters[COUNT_wait_ended_by_time] += uptime_ms() >= deadline;
    if (sim.now - began > LONG_WAIT_US && !sick.nodes[sim.cur->node] && leader >= 0 && !sick.nodes[leader]) {
        note("client %d.%d has waited %llu ms for readers", sim.cur->node + 1, sim.cur->slot,
             (unsigned long long)(sim.now - began) / 1000);
        delayed_us += sim.now - (began > delayed_until ? began : delayed_until);
        delayed_until = sim.now;
    }
}

uint64_t writers_delayed_us(void)
{
    return delayed_us;
}
