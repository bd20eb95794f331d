/* flotilla chaos: named schedules of faults under the load of a storm,
 * each from load to verdict. */
#include <stdlib.h>
#include <string.h>

#include "cli/attack/load_args.h"

#define RATE 500
#define INTERVAL_S 3
#define DOWN_MS 3000
#define SCHEDULES "kill-one, kill-leader, rolling, resync or lose-leader"

static const char usage[] =
    "usage: flotilla chaos kill-one|kill-leader|rolling|resync|lose-leader [OPTION]…\n"
    "\n"
    "Run the load of 'flotilla storm' during one of these faults:\n"
    "\n"
    "  kill-one         a follower is killed (kill -9), and started again\n"
    "  kill-leader      the leader is killed, another one leads, and it is\n"
    "                   started again\n"
    "  rolling          every node is stopped and started again, one after\n"
    "                   the other, the leader last: a rolling restart\n"
    "  resync           a follower is killed and started again; then it is\n"
    "                   sent the pages in which it differs, by order of the\n"
    "                   leader, while there are writes\n"
    "  lose-leader      a follower misses 50 MiB of large transactions. While\n"
    "                   it resyncs and the other is down, the leader commits\n"
    "                   one more, is killed and STAYS DOWN; its files are kept.\n"
    "                   The others must have every commit, and go on writing.\n"
    "                   Needs three nodes or more; not with --http\n"
    "\n"
    "  --kill-interval S  seconds of plain load before each step (default 3)\n"
    "  --read-pct P     reads among the operations (default 50)\n"
    LOAD_USAGE_COMMON
    "                   --rate is 500 if not given\n" LOAD_USAGE_EXIT;

static const struct fault_step kill_one[] = {{FAULT_KILL, 1, DOWN_MS}};
static const struct fault_step kill_leader[] = {
    {FAULT_KILL, FAULT_LEADER, DOWN_MS}};
static const struct fault_step resync[] = {{FAULT_KILL, 1, DOWN_MS},
                                           {FAULT_RESYNC, FAULT_SAME, 0}};
static const struct fault_step lose_leader[] = {{FAULT_LOSS, FAULT_LEADER, 0}};

/* Followers first: with the leader, leadership goes to another node. */
static unsigned plan_rolling(const struct targets *t, struct fault_step *steps)
{
    unsigned leader = fault_leader(t), n = 0;

    for (unsigned i = 1; i <= t->n; i++) {
        if (i != leader) {
            steps[n++] = (struct fault_step){FAULT_RESTART, FAULT_NODE(i), 500};
        }
    }
    if (leader != 0) {
        steps[n++] =
            (struct fault_step){FAULT_RESTART, FAULT_NODE(leader), 500};
    }
    return n;
}

/* False: there is no such schedule. */
static bool plan_schedule(const char *name, const struct targets *t,
                          struct fault_plan *p, struct fault_step *room)
{
    if (strcmp(name, "kill-one") == 0) {
        p->steps = kill_one;
        p->n_steps = 1;
    } else if (strcmp(name, "kill-leader") == 0) {
        p->steps = kill_leader;
        p->n_steps = 1;
    } else if (strcmp(name, "resync") == 0) {
        p->steps = resync;
        p->n_steps = 2;
    } else if (strcmp(name, "lose-leader") == 0) {
        p->steps = lose_leader;
        p->n_steps = 1;
    } else if (strcmp(name, "rolling") == 0) {
        p->steps = room;
        p->n_steps = plan_rolling(t, room);
    } else {
        return false;
    }
    return true;
}

static bool is_help(const char *word)
{
    return strcmp(word, "--help") == 0 || strcmp(word, "-h") == 0;
}

static int plan(const struct load_args *a, const char *schedule,
                const char *command, const struct layout *l,
                const struct targets *t, struct load_plan *p,
                struct fault_step *room)
{
    if (l->dir[0] == '\0') {
        complain("chaos: faults need a cluster on this machine: use --dir");
        return CLI_USAGE;
    }
    load_args_plan(a, command, p);
    p->faults.interval_ms = a->interval_s * 1000;
    load_plan_storm(p, a->read_pct);
    if (!plan_schedule(schedule, t, &p->faults, room)) {
        complain("chaos: unknown scenario %s: choose " SCHEDULES "; see "
                 "'%s chaos --help'",
                 schedule, cli_program);
        return CLI_USAGE;
    }
    if (fault_loses_node(&p->faults) && p->http) {
        complain("chaos: %s writes its large transactions with SQL: leave out --http", schedule);
        return CLI_USAGE;
    }
    if (fault_loses_node(&p->faults) && l->nodes < 3) {
        complain("chaos: a cluster needs three nodes to survive the loss of one");
        return CLI_USAGE;
    }
    if (l->nodes < 2) {
        complain("chaos: a cluster of one node cannot fail over");
        return CLI_USAGE;
    }
    return CLI_OK;
}

/* argv: "chaos", the schedule, and what belongs to it. */
static int run(int argc, char **argv, const char *command)
{
    struct load_args a;
    struct fault_step room[MEMBERS_MAX];
    struct load_plan p;
    struct targets t;
    struct layout l;
    int rc;

    load_args_init(&a);
    a.rate = RATE;
    a.interval_s = INTERVAL_S;
    rc = load_args_parse(&a, argc - 1, argv + 1, ARG_FAULTS, "chaos", usage);
    if (rc != -1) {
        return rc;
    }
    rc = load_args_layout(&a, "chaos", &l, &t);
    if (rc == CLI_OK) {
        rc = plan(&a, argv[1], command, &l, &t, &p, room);
    }
    if (rc == CLI_OK) {
        rc = load_run(&p, &l, &t);
    }
    targets_close(&t);
    return rc;
}

int cmd_chaos(int argc, char **argv)
{
    char *command;
    int rc;

    if (argc > 1 && is_help(argv[1])) {
        fputs(usage, stdout);
        return CLI_OK;
    }
    if (argc < 2 || argv[1][0] == '-') {
        complain("chaos: choose " SCHEDULES "; see '%s chaos --help'",
                 cli_program);
        return CLI_USAGE;
    }
    command = format("chaos %s", argv[1]);
    rc = run(argc, argv, command);
    free(command);
    return rc;
}
