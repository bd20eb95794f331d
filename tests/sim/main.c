/* sim: runs seeds, each in a process of its own, two at a time (--jobs 1: one).
 *
 *   sim --seeds N [--from S] [--nodes 3|5]   N seeds; then what happened
 *   sim --seed S [--nodes 3|5] [--trace]     one seed, again
 *   sim --figure8 | --handover [--trace]     a scripted schedule
 *   sim --scripts | --script NAME [--trace]  all those of schedules.c, or one
 *
 * --liveness adds the phase of liveness.c; --chaos SECONDS shortens the random faults before it.
 * --programs adds runners, and writes under their leases (programs.h).
 * --members runs members.c in place of the random faults.
 *
 * A run of at least 40 seeds goes on until every kind of fault and of operation has happened,
 * and fails if 100 more seeds are not enough.
 * Without --nodes, every third seed has 5 nodes and the others 3.
 * The first three seeds run twice, and must do the same. Exit: 0 good, 1 an
 * invariant does not hold, 2 usage. */
#include <errno.h>
#include <ftw.h>
#include <getopt.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "tests/sim/programs.h"
#include "tests/sim/script.h"

#define CHAOS_S 25         /* so long things go wrong */
#define HEAL_US 60000000   /* and so long they may take to be good again */
#define PARALLEL 2
#define REPEATED 3
#define CPU_SECONDS 100   /* of one seed */
#define REAL_SECONDS 1000 /* the same on a busy machine */
#define DEMANDING 40 /* so many seeds must have seen everything */
#define SPARE_SEEDS 100

int __real_clock_gettime(clockid_t id, struct timespec *t);
int __real_unlink(const char *path);
void __real__exit(int code);
void __gcov_dump(void) __attribute__((weak)); /* linked by coverage.py */

struct result
{
    uint64_t seed, hash, events, virtual_us;
    uint64_t counters[COUNT_N];
};

static struct
{
    uint64_t seeds, from, seed, nodes, jobs, chaos_s;
    bool one, trace, liveness, programs, members, all_scripts;
    const struct script *table;
    void (*script)(void);
} want = {.seeds = 40, .from = 1, .jobs = PARALLEL, .chaos_s = CHAOS_S};

/* ---- One seed ------------------------------------------------------------------------ */

static void heal(void)
{
    uint64_t deadline = sim.now + HEAL_US;
    char why[200] = "";

    plan_heal();
    while (runners_missing(sim.now) != NULL) {
        if (sim.now > deadline) {
            broken("%s runs nowhere %u s after the last fault", runners_missing(sim.now), HEAL_US / 1000000);
        }
        run_until(sim.now + 20000);
    }
    while (!clients_done() || !check_converged(why, sizeof why)) {
        if (sim.now > deadline) {
            broken("not good again %u s after the last fault: %s",
                   HEAL_US / 1000000,
                   clients_done() ? why : "a client cannot write");
        }
        run_until(sim.now + 20000);
    }
}

static void run_chaos(void)
{
    clients_setup();
    plan_start();
    /* A third of the seeds of each size. The liveness phase needs its minority for itself. */
    if (!want.liveness && sim.seed / 3 % 3 == 0) {
        doom_start(want.chaos_s * 1000000);
    } else if (!want.liveness && sim.seed / 3 % 3 == 1) { /* a copy may wait for every voter */
        copies_start(want.chaos_s * 1000000);
    }
    run_until(sim.now + want.chaos_s * 1000000);
}

static void run_seed(void)
{
    sim.now = 1000000000;
    setenv("SQLITE_TMPDIR", sim.dir, 1); /* for the parcels of guests */
    sim.has_history = want.script == NULL && want.table == NULL && !want.liveness && sim.seed % 2 == 0;
    vfs_init();
    cluster_start();
    if (want.script != NULL) {
        want.script();
        return;
    }
    if (want.table != NULL) {
        script_run(want.table);
    } else if (want.members) {
        members_run();
    } else {
        run_chaos();
    }
    heal();
    if (want.liveness) {
        liveness_run();
        heal();
    }
    check_final();
    if (sim.has_history) {
        histories_check();
    }
}

static int remove_one(const char *path, const struct stat *st, int flag,
                      struct FTW *ftw)
{
    (void)st;
    (void)flag;
    (void)ftw;
    return remove(path);
}

/* In the child. */
static void run_child(uint64_t seed, int out)
{
    struct result r = {.seed = seed};

    sim.seed = seed;
    sim.trace = want.trace;
    sim.programs = want.programs;
    sim.n = want.nodes != 0 ? (unsigned)want.nodes : seed % 3 == 0 ? 5 : 3;
    if (want.script != NULL) {
        sim.n = 5;
    } else if (want.table != NULL) {
        sim.n_late = want.table->n_late;
        sim.n = 3 + sim.n_late;
    } else if (want.members) {
        sim.n_late = 2;
        sim.n = 5;
    }
    prctl(PR_SET_NAME, "sim"); /* HELLO names the program, and its length decides how it is fragmented */
    signal(SIGINT, SIG_DFL);
    signal(SIGTERM, SIG_DFL);
    setrlimit(RLIMIT_CPU, &(struct rlimit){CPU_SECONDS, CPU_SECONDS});
    alarm(REAL_SECONDS);
    run_seed();
    r.hash = sim.hash;
    r.events = sim.events;
    r.virtual_us = sim.now - 1000000000;
    memcpy(r.counters, sim.counters, sizeof r.counters);
    if (write(out, &r, sizeof r) != (ssize_t)sizeof r) {
        abort();
    }
    fflush(NULL);
    if (__gcov_dump != NULL) {
        __gcov_dump();
    }
    __real__exit(0); /* not exit(): nothing in here is to be tidied up */
}

struct child
{
    pid_t pid; /* 0: free */
    int in;
    uint64_t seed;
    char dir[sizeof sim.dir];
};

static void child_start(struct child *c, uint64_t seed)
{
    int fds[2];

    snprintf(sim.dir, sizeof sim.dir, "/dev/shm/flotilla-sim-XXXXXX");
    if (mkdtemp(sim.dir) == NULL || pipe(fds) != 0) {
        perror("sim");
        exit(2);
    }
    memcpy(c->dir, sim.dir, sizeof c->dir);
    c->seed = seed;
    c->in = fds[0];
    fflush(NULL);
    c->pid = fork();
    if (c->pid == 0) {
        close(fds[0]);
        run_child(seed, fds[1]);
    }
    close(fds[1]);
}

/* True and its result when it went well. */
static bool child_end(struct child *c, int status, struct result *r)
{
    bool ok = status == 0 && read(c->in, r, sizeof *r) == (ssize_t)sizeof *r;

    close(c->in);
    c->pid = 0;
    nftw(c->dir, remove_one, 16, FTW_DEPTH | FTW_PHYS);
    return ok;
}

/* ---- Many ------------------------------------------------------------------------------ */

static const char *const counter_names[] = {
#define X(name) #name,
    SIM_COUNTERS(X)
#undef X
};

static char self[400];

static void print_replay(uint64_t seed)
{
    char nodes_text[32] = "", chaos_text[32] = "";

    if (want.nodes != 0) {
        snprintf(nodes_text, sizeof nodes_text, " --nodes %u",
                 (unsigned)want.nodes);
    }
    if (want.chaos_s != CHAOS_S) {
        snprintf(chaos_text, sizeof chaos_text, " --chaos %u", (unsigned)want.chaos_s);
    }
    if (want.script != NULL) {
        printf("sim: FAILED; again: %s --%s --trace\n", self, want.script == figure8_run ? "figure8" : "handover");
    } else if (want.table != NULL) {
        printf("sim: FAILED; again: %s --script %s --seed %llu --trace\n", self, want.table->name,
               (unsigned long long)seed);
    } else if (want.members) {
        printf("sim: seed %llu FAILED; again: %s --members --seed %llu --trace\n", (unsigned long long)seed, self,
               (unsigned long long)seed);
    } else {
        printf("sim: seed %llu FAILED; again: %s --seed %llu%s%s%s%s --trace\n",
               (unsigned long long)seed, self, (unsigned long long)seed,
               nodes_text, chaos_text, want.liveness ? " --liveness" : "", want.programs ? " --programs" : "");
    }
}

static struct result total;
static unsigned seeds_with[COUNT_N];
static uint64_t hashes[REPEATED]; /* of the first seeds, from the first time */

static bool take_result(const struct result *r)
{
    uint64_t i = r->seed - want.from;

    for (int k = 0; k < COUNT_N; k++) {
        total.counters[k] += r->counters[k];
        seeds_with[k] += r->counters[k] > 0;
    }
    total.events += r->events;
    total.virtual_us += r->virtual_us;
    if (i >= REPEATED || want.one || want.script != NULL) {
        return true;
    }
    if (hashes[i] == 0) {
        hashes[i] = r->hash;
    } else if (hashes[i] != r->hash) {
        printf("sim: seed %llu did something else the second time\n",
               (unsigned long long)r->seed);
        return false;
    }
    return true;
}

static struct child children[PARALLEL];

/* Interrupted: nothing stays behind. */
static void tidy(int signum)
{
    for (int i = 0; i < PARALLEL; i++) {
        if (children[i].pid > 0) {
            kill(children[i].pid, SIGKILL);
            waitpid(children[i].pid, NULL, 0);
            nftw(children[i].dir, remove_one, 16, FTW_DEPTH | FTW_PHYS);
        }
    }
    __real__exit(128 + signum);
}

/* n seeds, then the first ones again. Returns how many failed. */
static unsigned run_all(uint64_t from, uint64_t n, uint64_t again)
{
    uint64_t started = 0, ended = 0;
    unsigned failed = 0;

    while (ended < n + again) {
        int status = 0;
        struct result r;
        pid_t pid;

        for (unsigned i = 0; i < want.jobs && started < n + again; i++) {
            if (children[i].pid == 0) {
                child_start(&children[i], from + started++ % n);
            }
        }
        pid = wait(&status);
        for (int i = 0; i < PARALLEL; i++) {
            if (children[i].pid != pid) {
                continue;
            }
            ended++;
            if (!child_end(&children[i], status, &r) || !take_result(&r)) {
                failed++;
                print_replay(children[i].seed);
            }
        }
    }
    return failed;
}

static bool is_expected(int counter)
{
    if (want.members || counter < COUNT_CHAOS_FIRST) {
        return want.members && counter < COUNT_CHAOS_FIRST;
    }
    if (counter >= COUNT_LIVENESS_FIRST) {
        return want.liveness;
    }
    if (counter >= COUNT_DOOM_FIRST && counter < COUNT_PROGRAM_FIRST && want.liveness) {
        return false;
    }
    return want.chaos_s >= CHAOS_S && want.programs == (counter >= COUNT_PROGRAM_FIRST);
}

/* A seed has only some of the faults, so by chance a run may lack a rare event. */
static unsigned run_spare_seeds(uint64_t *n)
{
    uint64_t most = *n + SPARE_SEEDS;
    unsigned failed = 0;

    for (int k = 0; k < COUNT_N; k++) {
        for (; total.counters[k] == 0 && is_expected(k) && *n < most; *n += want.jobs) {
            failed += run_all(want.from + *n, want.jobs, 0);
        }
    }
    return failed;
}

/* Each as NAME=TIMES/SEEDS. */
static unsigned print_counters(bool demand)
{
    unsigned missing = 0;

    for (int k = 0; k < COUNT_N; k++) {
        printf("%s%s=%llu/%u", k % 5 == 0 ? "\nsim: " : " ", counter_names[k],
               (unsigned long long)total.counters[k], seeds_with[k]);
    }
    printf("\n");
    for (int k = 0; k < COUNT_N && demand; k++) {
        if (total.counters[k] == 0 && is_expected(k)) {
            printf("sim: %s never happened\n", counter_names[k]);
            missing++;
        }
    }
    return missing;
}

static unsigned run_scripts(void)
{
    unsigned failed = 0;

    for (want.table = scripts; want.table < scripts + n_scripts; want.table++) {
        failed += run_all(want.from, 1, 0);
    }
    printf("sim: %u of %u scripts have passed\n", n_scripts - failed, n_scripts);
    return failed;
}

static const struct script *find_script(const char *name)
{
    for (unsigned i = 0; i < n_scripts; i++) {
        if (strcmp(scripts[i].name, name) == 0) {
            return &scripts[i];
        }
    }
    fprintf(stderr, "sim: tests/sim/schedules.c has no script %s\n", name);
    exit(2);
}

static void parse(int argc, char **argv)
{
    static const struct option options[] = {
        {"seeds", 1, NULL, 'n'}, {"from", 1, NULL, 'f'},
        {"seed", 1, NULL, 's'},  {"nodes", 1, NULL, 'N'},
        {"trace", 0, NULL, 't'}, {"figure8", 0, NULL, '8'},
        {"jobs", 1, NULL, 'j'},  {"chaos", 1, NULL, 'c'},
        {"liveness", 0, NULL, 'l'}, {"programs", 0, NULL, 'p'},
        {"handover", 0, NULL, 'h'}, {"scripts", 0, NULL, 'A'},
        {"script", 1, NULL, 'S'}, {"members", 0, NULL, 'm'}, {0}};
    int c;

    while ((c = getopt_long(argc, argv, "", options, NULL)) != -1) {
        switch (c) {
            case 'n': want.seeds = strtoull(optarg, NULL, 10); break;
            case 'f': want.from = strtoull(optarg, NULL, 10); break;
            case 's':
                want.from = strtoull(optarg, NULL, 10);
                want.one = true;
                break;
            case 'N': want.nodes = strtoull(optarg, NULL, 10); break;
            case 'j': want.jobs = strtoull(optarg, NULL, 10); break;
            case 'c': want.chaos_s = strtoull(optarg, NULL, 10); break;
            case 'l': want.liveness = true; break;
            case 'p': want.programs = true; break;
            case 'm': want.members = true; break;
            case 't': want.trace = true; break;
            case '8': want.script = figure8_run; break;
            case 'h': want.script = handover_run; break;
            case 'A': want.all_scripts = want.one = true; break;
            case 'S':
                want.table = find_script(optarg);
                want.one = true;
                break;
            default: exit(2);
        }
    }
    if (want.seeds == 0 || (want.nodes != 0 && want.nodes != 3 && want.nodes != 5) ||
        want.jobs == 0 || want.jobs > PARALLEL) {
        fprintf(stderr, "sim: --seeds is 1 or more, --nodes 3 or 5, --jobs 1 or 2\n");
        exit(2);
    }
}

int main(int argc, char **argv)
{
    struct timespec a, b;
    double real;
    unsigned failed;
    uint64_t n;
    bool is_single;

    snprintf(self, sizeof self, "%s", argv[0]);
    parse(argc, argv);
    is_single = want.one || want.script != NULL;
    n = is_single ? 1 : want.seeds;
    signal(SIGINT, tidy);
    signal(SIGTERM, tidy);
    setvbuf(stdout, NULL, _IOLBF, 0);
    printf("sim: seeds %llu to %llu\n", (unsigned long long)want.from,
           (unsigned long long)(want.from + n - 1));
    __real_clock_gettime(CLOCK_MONOTONIC, &a);
    if (want.all_scripts) {
        return run_scripts() == 0 ? 0 : 1;
    }
    failed = run_all(want.from, n, is_single ? 0 : n < REPEATED ? n : REPEATED);
    if (n >= DEMANDING && failed == 0) {
        failed = run_spare_seeds(&n);
    }
    __real_clock_gettime(CLOCK_MONOTONIC, &b);
    real = (double)(b.tv_sec - a.tv_sec) +
           (double)(b.tv_nsec - a.tv_nsec) / 1e9;
    failed += print_counters(n >= DEMANDING && failed == 0);
    printf("sim: %.0f simulated seconds in %.1f s (%.0f per second), %llu "
           "events\n", (double)total.virtual_us / 1e6, real,
           (double)total.virtual_us / 1e6 / real,
           (unsigned long long)total.events);
    printf("sim: seeds %llu to %llu: %s\n", (unsigned long long)want.from,
           (unsigned long long)(want.from + n - 1),
           failed == 0 ? "ok" : "FAILED");
    return failed == 0 ? 0 : 1;
}
