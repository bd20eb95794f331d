/* flotilla flood, burst, mixed, storm: load on a cluster. Each is a plan for
 * load.c; what it does with it is at the head of load.h. */
#include <stdlib.h>
#include <string.h>

#include "cli/attack/load_args.h"

#define CHAOS_RATE 500 /* per second: the faults are the point */

static const char flood_usage[] =
    "usage: flotilla flood [--count N] [--concurrency C] [OPTION]…\n"
    "\n"
    "Make N rows as fast as C client processes can, all on the leader's node;\n"
    "then check that each row exists exactly once on every node.\n"
    "\n"
    "  --count N        rows (default 10000)\n" LOAD_USAGE_COMMON
        LOAD_USAGE_EXIT;

static const char burst_usage[] =
    "usage: flotilla burst [--size N] [--bursts B] [--pause MS] [OPTION]…\n"
    "\n"
    "Make rows in B bursts of N, from all nodes, with a pause between them.\n"
    "\n"
    "  --size N         rows of a burst (default 500)\n"
    "  --bursts B       (default 10)\n"
    "  --pause MS       after each burst (default 500)\n" LOAD_USAGE_COMMON
        LOAD_USAGE_EXIT;

static const char mixed_usage[] =
    "usage: flotilla mixed [--count N] [OPTION]…\n"
    "\n"
    "Create, read, update and delete: each client uses its own rows on one node.\n"
    "\n"
    "  --count N        operations (default 10000)\n" LOAD_USAGE_COMMON
        LOAD_USAGE_EXIT;

static const char storm_usage[] =
    "usage: flotilla storm [--count N | --seconds S] [--read-pct P]\n"
    "                      [--chaos [--kill-interval S] [--faults LIST]]\n"
    "                      [OPTION]…\n"
    "\n"
    "Random operations on random nodes, on rows that all clients share.\n"
    "\n"
    "  --count N        operations (default 10000)\n"
    "  --seconds S      run for S seconds instead, but for at most 400000\n"
    "                   operations\n"
    "  --read-pct P     percentage of reads (default 50)\n"
    "  --chaos          meanwhile attack the nodes, one at a time: until each\n"
    "                   kind of fault has fired, and the count is done.\n"
    "                   --rate is 500 if not given\n"
    "  --kill-interval S  seconds between faults (default 10)\n"
    "  --faults LIST    kill (kill -9 and start again), stop (SIGSTOP and\n"
    "                   SIGCONT), partition (cut off from the others; for a\n"
    "                   cluster started with --proxied), disk (restarted with\n"
    "                   --min-free above what the disk has, so that the node\n"
    "                   acts as if it were full). Default: all possible ones\n"
    LOAD_USAGE_COMMON LOAD_USAGE_EXIT;

/* The cluster. */
struct where
{
    struct layout l;
    struct targets t;
};

static int end(struct where *w, int rc)
{
    targets_close(&w->t);
    return rc;
}

static int run(const struct load_plan *p, struct where *w)
{
    return end(w, load_run(p, &w->l, &w->t));
}

/* Parse, find the cluster, and begin the plan. -1 to go on. */
static int begin(int argc, char **argv, uint64_t allowed, const char *usage,
                 struct load_args *a, struct where *w, struct load_plan *p)
{
    int rc;

    load_args_init(a);
    rc = load_args_parse(a, argc, argv, allowed, argv[0], usage);
    if (rc == -1) {
        rc = load_args_layout(a, argv[0], &w->l, &w->t);
        rc = rc == CLI_OK ? -1 : rc;
    }
    load_args_plan(a, argv[0], p);
    return rc;
}

int cmd_flood(int argc, char **argv)
{
    struct load_args a;
    struct load_plan p;
    struct where w = {.l = {.nodes = 0}};
    int rc = begin(argc, argv, ARG_OPERATIONS, flood_usage, &a, &w, &p);

    if (rc != -1) {
        return end(&w, rc);
    }
    p.where = WHERE_LEADER;
    p.percent[LOAD_CREATE] = 100;
    return run(&p, &w);
}

int cmd_burst(int argc, char **argv)
{
    struct load_args a;
    struct load_plan p;
    struct where w = {.l = {.nodes = 0}};
    int rc = begin(argc, argv, ARG_BURST, burst_usage, &a, &w, &p);

    if (rc != -1) {
        return end(&w, rc);
    }
    p.burst = a.size;
    p.pause_ms = a.pause_ms;
    p.count = (uint64_t)p.burst * a.bursts;
    if (p.count > LOAD_OPS_MAX) {
        complain("burst: --size times --bursts must be at most %u", LOAD_OPS_MAX);
        return end(&w, CLI_USAGE);
    }
    /* Each has a part in every burst. */
    p.clients = p.clients < p.burst ? p.clients : p.burst;
    p.where = WHERE_HOME;
    p.percent[LOAD_CREATE] = 100;
    return run(&p, &w);
}

int cmd_mixed(int argc, char **argv)
{
    struct load_args a;
    struct load_plan p;
    struct where w = {.l = {.nodes = 0}};
    int rc = begin(argc, argv, ARG_OPERATIONS, mixed_usage, &a, &w, &p);

    if (rc != -1) {
        return end(&w, rc);
    }
    p.where = WHERE_HOME;
    p.percent[LOAD_CREATE] = 40;
    p.percent[LOAD_READ] = 30;
    p.percent[LOAD_UPDATE] = 20;
    p.percent[LOAD_DELETE] = 10;
    return run(&p, &w);
}

void load_plan_storm(struct load_plan *p, unsigned read_pct)
{
    unsigned writes = 100 - read_pct;

    p->where = WHERE_ANY;
    p->shared = !p->http; /* what it cannot do: see load_http.c */
    p->percent[LOAD_READ] = read_pct;
    p->percent[LOAD_CREATE] = writes * 3 / 10;
    p->percent[LOAD_DELETE] = writes / 10;
    p->percent[LOAD_COUNT] = p->http ? 0 : writes / 10;
    p->percent[LOAD_UPDATE] = writes - p->percent[LOAD_CREATE] -
                              p->percent[LOAD_DELETE] - p->percent[LOAD_COUNT];
}

/* The faults of --chaos: those asked for, or all that can be done here. */
static int plan_faults(const struct load_args *a, const struct layout *l,
                       struct load_plan *p)
{
    if (!a->chaos) {
        if (a->faults == NULL && !a->has_interval) {
            return CLI_OK;
        }
        complain("storm: --faults and --kill-interval are for --chaos");
        return CLI_USAGE;
    }
    p->faults.kinds = 1u << FAULT_KILL | 1u << FAULT_STOP | 1u << FAULT_DISK |
                      (l->proxied ? 1u << FAULT_PARTITION : 0);
    if (a->faults != NULL && !load_args_faults(a->faults, &p->faults.kinds)) {
        complain("storm: --faults takes a list of kill, stop, partition and "
                 "disk, with commas");
        return CLI_USAGE;
    }
    p->faults.interval_ms = a->interval_s * 1000;
    p->rate = p->rate > 0 ? p->rate : CHAOS_RATE;
    if (a->faults == NULL && !l->proxied) {
        fprintf(stderr, "storm: skipping partition faults: the cluster was not "
                        "started with --proxied\n");
    }
    return fault_check(&p->faults, l);
}

int cmd_storm(int argc, char **argv)
{
    struct load_args a;
    struct load_plan p;
    struct where w = {.l = {.nodes = 0}};
    int rc = begin(argc, argv, ARG_OPERATIONS | ARG_FAULTS | ARG_STORM, storm_usage, &a, &w, &p);

    if (rc != -1) {
        return end(&w, rc);
    }
    if (p.seconds > 0 && a.has_count) {
        complain("storm: give --count or --seconds, not both");
        return end(&w, CLI_USAGE);
    }
    load_plan_storm(&p, a.read_pct);
    rc = plan_faults(&a, &w.l, &p);
    return rc == CLI_OK ? run(&p, &w) : end(&w, rc);
}
