/* Replaces cli/run/keeper.c, the supervisor and the program's process.
 *
 * The supervisor keeps its deadlines exactly, even while the runner is stopped. A program ignores every
 * other SIGTERM. It also outlives its runner's death until its SIGKILL deadline, because the leader
 * cannot tell a dead machine from one that is cut off. */
#include <stdarg.h>
#include <stdlib.h>
#include <sys/wait.h>

#include "cli/base/cli.h"
#include "cli/run/descendants.h"
#include "cli/run/input.h"
#include "tests/sim/programs.h"

struct runner *newest_runner;

/* ---- The program ------------------------------------------------------------------------- */

static void send_sigterm(struct runner *r)
{
    if (r->exits_at == INT64_MAX && chance(500)) {
        r->exits_at = run_now() + (int64_t)rnd_below(50);
    }
}

static void end_program(struct runner *r, int status)
{
    note("runner %d %s: the program is gone", r->proc->node + 1, r->run.name);
    r->runs = false;
    r->page.status = status;
    r->page.has_ended = true;
    runners_program_ended(r);
}

bool runner_supervise(struct runner *r)
{
    if (r->runs && run_now() >= r->page.permit.until) {
        count(program_killed);
        r->page.is_stopped = true;
        end_program(r, SIGKILL);
    } else if (r->runs && run_now() >= r->exits_at) {
        end_program(r, W_EXITCODE(1, 0));
    } else if (r->runs && run_now() >= r->page.stop_at && !r->page.is_stopped) {
        r->page.is_stopped = true;
        send_sigterm(r);
    }
    return r->runs;
}

/* ---- cli/run/keeper.h --------------------------------------------------------------------- */

static struct runner *runner_of(const struct keeper *k)
{
    struct runner *r = newest_runner;

    while (&r->run != k->run) {
        r = r->older;
    }
    return r;
}

bool keeper_init(struct keeper *k, const struct run *run)
{
    *k = (struct keeper){.run = run};
    k->page = &runner_of(k)->page;
    return true;
}

void keeper_start(struct keeper *k)
{
    struct runner *r = runner_of(k);

    k->started_at = run_now();
    k->supervisor = 1;
    r->page.has_ended = r->page.is_stopped = run_now() >= r->page.stop_at;
    if (!r->page.has_ended) {
        leases_check_start(r);
        r->runs = true;
        r->exits_at = r->is_broken ? run_now() + (int64_t)rnd_below(200) : INT64_MAX;
    }
}

void keeper_set_deadlines(struct keeper *k, int64_t stop_at, int64_t kill_at)
{
    runner_supervise(runner_of(k));
    k->page->permit.until = kill_at;
    k->page->stop_at = stop_at;
    leases_check_renewal(runner_of(k));
}

void keeper_wait(struct keeper *k, int ms)
{
    struct runner *r = runner_of(k);

    if (!r->has_signal) {
        r->waits = true;
        coro_sleep((uint64_t)ms * 1000);
        r->waits = false;
    }
    if (r->has_signal) {
        r->has_signal = false;
        k->stop_signal = SIGTERM;
        r->exits_at = run_now() + (chance(700) ? 0 : (int64_t)rnd_below(3000));
    }
    k->supervisor = runner_supervise(r);
}

void keeper_kill(struct keeper *k)
{
    if (runner_supervise(runner_of(k))) {
        end_program(runner_of(k), SIGKILL);
    }
    k->supervisor = 0;
}

int keeper_end(const struct keeper *k)
{
    return k->page->status;
}

/* ---- cli/run/input.h ---------------------------------------------------------------------- */

int descendants_signal(int signal)
{
    (void)signal;
    return 0;
}

bool input_ends_runner(struct keeper *k, bool was_stopped)
{
    (void)k;
    (void)was_stopped;
    return false;
}

/* ---- cli/base/cli.h --------------------------------------------------------------------------- */

/* The arguments may contain the directory, whose name differs when a seed is replayed. */
void complain(const char *fmt, ...)
{
    note("runner %d says: %s", sim.cur->node + 1, fmt);
}

/* ---- The runner -------------------------------------------------------------------------- */

static void runner_main(void *arg)
{
    struct runner *r = arg;

    run_singleton(&r->run);
    count(runner_left);
    proc_end(r->proc, false);
}

struct runner *runner_new(int node, const char *name, unsigned grace_ms)
{
    static char command[] = "server", *argv[] = {command, NULL};
    struct runner *r = must(calloc(1, sizeof *r));

    r->run = (struct run){.argv = argv, .name = name, .node_dir = nodes[node].dir, .grace_ms = grace_ms};
    r->proc = proc_new(node, false);
    r->proc->slot = SIM_CLIENTS;
    r->coro = coro_start(r->proc, rnd_below(300000), runner_main, r);
    r->older = newest_runner;
    newest_runner = r;
    return r;
}

void runner_terminate(struct runner *r)
{
    r->has_signal = true;
    if (r->waits) {
        coro_wake(r->coro);
    }
}
