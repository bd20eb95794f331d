#include "tests/bench/harness.h"

#include <errno.h>
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/random.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#define READY_S 60
#define LOOK_NS 1000000 /* is the gate open? */

/* Shared by all processes. */
struct gate
{
    unsigned ready; /* atomic */
    uint64_t open_ns; /* atomic; 0: closed */
    uint64_t close_ns;
    uint64_t success_ns; /* atomic: when the last success of any process was */
    uint64_t gap_ns; /* atomic: the longest time between two of them */
};

static const char *program;
static struct gate *gate;
static struct result *results;
static unsigned n_procs;
static double run_seconds;

void harness_init(const char *name)
{
    program = name;
}

void harness_die(const char *what, const char *why)
{
    fprintf(stderr, "%s: %s: %s\n", program, what, why);
    exit(1);
}

uint64_t harness_now_ns(void)
{
    struct timespec t;

    clock_gettime(CLOCK_MONOTONIC, &t);
    return (uint64_t)t.tv_sec * 1000000000u + (uint64_t)t.tv_nsec;
}

/* xorshift64*: fast, and good enough to choose rows. */
uint64_t harness_prng(uint64_t *state)
{
    *state ^= *state >> 12;
    *state ^= *state << 25;
    *state ^= *state >> 27;
    return *state * 2685821657736338717u;
}

uint64_t harness_seed(void)
{
    uint64_t s = 0;

    if (getrandom(&s, sizeof s, 0) != sizeof s) {
        s = harness_now_ns();
    }
    return s | 1;
}

/* ---- One process --------------------------------------------------------- */

/* Dozens of processes that look more often starve those that are not ready yet, and the
 * servers, for seconds. */
void harness_gate(void)
{
    struct timespec nap = {.tv_nsec = LOOK_NS};

    __atomic_add_fetch(&gate->ready, 1, __ATOMIC_SEQ_CST);
    while (__atomic_load_n(&gate->open_ns, __ATOMIC_SEQ_CST) == 0) {
        nanosleep(&nap, NULL);
    }
    nap = (struct timespec){.tv_sec = (time_t)(gate->open_ns / 1000000000u),
                            .tv_nsec = (long)(gate->open_ns % 1000000000u)};
    while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &nap, NULL) == EINTR) {
    }
}

bool harness_over(void)
{
    return harness_now_ns() >= gate->close_ns;
}

/* Whoever sees the end of a gap tells it, if none was longer. */
static void gap_note(uint64_t now)
{
    uint64_t before = __atomic_exchange_n(&gate->success_ns, now,
                                          __ATOMIC_SEQ_CST);
    uint64_t gap = now > before ? now - before : 0;
    uint64_t longest = __atomic_load_n(&gate->gap_ns, __ATOMIC_SEQ_CST);

    while (gap > longest &&
           !__atomic_compare_exchange_n(&gate->gap_ns, &longest, gap, false,
                                        __ATOMIC_SEQ_CST, __ATOMIC_SEQ_CST)) {
    }
}

void harness_success(struct result *r, uint64_t begin_ns)
{
    uint64_t now = harness_now_ns(), t = (now - begin_ns) / 100;

    if (r->n_samples < HARNESS_SAMPLES_MAX) {
        r->sample_us10[r->n_samples++] = t < UINT32_MAX ? (uint32_t)t
                                                        : UINT32_MAX;
    }
    r->ops += now <= gate->close_ns ? 1 : 0;
    gap_note(now);
}

void harness_error(struct result *r, int code, const char *text)
{
    if (r->error[0] == '\0') {
        snprintf(r->error, sizeof r->error, "%d: %s", code, text);
    }
}

/* ---- The line ------------------------------------------------------------ */

static void json_text(const char *s)
{
    putchar('"');
    for (; *s != '\0'; s++) {
        if (*s == '"' || *s == '\\') {
            putchar('\\');
        }
        putchar((unsigned char)*s < ' ' ? ' ' : *s);
    }
    putchar('"');
}

static int compare_u32(const void *a, const void *b)
{
    uint32_t x = *(const uint32_t *)a, y = *(const uint32_t *)b;

    return x < y ? -1 : x > y;
}

static double quantile_us(const uint32_t *sorted, size_t n, double q)
{
    size_t i = (size_t)(q * (double)n);

    return n == 0 ? 0.0 : sorted[i < n ? i : n - 1] / 10.0;
}

static void print_latencies(void)
{
    size_t n = 0;
    uint32_t *all;

    for (unsigned i = 0; i < n_procs; i++) {
        n += results[i].n_samples;
    }
    all = malloc((n + 1) * sizeof *all);
    if (all == NULL) {
        harness_die("latencies", "out of memory");
    }
    n = 0;
    for (unsigned i = 0; i < n_procs; i++) {
        memcpy(all + n, results[i].sample_us10,
               results[i].n_samples * sizeof *all);
        n += results[i].n_samples;
    }
    qsort(all, n, sizeof *all, compare_u32);
    printf(", \"p50_us\": %.1f, \"p99_us\": %.1f, \"max_us\": %.1f",
           quantile_us(all, n, 0.50), quantile_us(all, n, 0.99),
           quantile_us(all, n, 1.0));
    free(all);
}

/* The end of the run ends a gap, too: nothing may have come after a fault. */
static double longest_gap_ms(void)
{
    uint64_t last = gate->success_ns < gate->close_ns
                        ? gate->close_ns - gate->success_ns : 0;

    return (double)(last > gate->gap_ns ? last : gate->gap_ns) / 1e6;
}

static struct result *sum_up(void)
{
    static struct result sum;

    for (unsigned i = 0; i < n_procs; i++) {
        const struct result *r = &results[i];
        sum.ops += r->ops;
        sum.acknowledged += r->acknowledged;
        if (r->busy > 0 && (sum.busy == 0 ||
                            r->busy_soonest_ns < sum.busy_soonest_ns)) {
            sum.busy_soonest_ns = r->busy_soonest_ns;
        }
        sum.busy += r->busy;
        sum.unknown += r->unknown;
        sum.errors += r->errors;
        sum.reconnects += r->reconnects;
        sum.traffic_bytes += r->traffic_bytes;
        if (sum.error[0] == '\0') {
            memcpy(sum.error, r->error, sizeof sum.error);
        }
    }
    return &sum;
}

static void print_results(void)
{
    const struct result *sum = sum_up();

    printf("{\"ops\": %" PRIu64 ", \"seconds\": %.3f, \"per_second\": %.1f, "
           "\"acknowledged\": %" PRIu64 ", \"busy\": %" PRIu64
           ", \"busy_soonest_ms\": %.1f, \"unknown\": %" PRIu64
           ", \"errors\": %" PRIu64 ", \"reconnects\": %" PRIu64
           ", \"traffic_bytes\": %" PRIu64 ", \"gap_ms\": %.1f",
           sum->ops, run_seconds, (double)sum->ops / run_seconds,
           sum->acknowledged, sum->busy,
           (double)sum->busy_soonest_ns / 1e6, sum->unknown, sum->errors,
           sum->reconnects, sum->traffic_bytes, longest_gap_ms());
    print_latencies();
    printf(", \"by_process\": [");
    for (unsigned i = 0; i < n_procs; i++) {
        printf("%s%" PRIu64, i > 0 ? ", " : "", results[i].ops);
    }
    printf("], \"first_error\": ");
    json_text(sum->error);
    printf("}\n");
}

/* ---- All of them --------------------------------------------------------- */

static void *shared(size_t bytes)
{
    void *p = mmap(NULL, bytes, PROT_READ | PROT_WRITE,
                   MAP_SHARED | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);

    if (p == MAP_FAILED) {
        harness_die("mmap", strerror(errno));
    }
    return p;
}

static void processes_start(pid_t *pids,
                            void (*work)(unsigned i, struct result *r))
{
    pid_t self = getpid();

    for (unsigned i = 0; i < n_procs; i++) {
        pids[i] = fork();
        if (pids[i] == 0) {
            prctl(PR_SET_PDEATHSIG, SIGKILL);
            if (getppid() != self) {
                _exit(1); /* the parent had died before that */
            }
            work(i, &results[i]);
            _exit(0);
        }
        if (pids[i] < 0) {
            harness_die("fork", strerror(errno)); /* the others die with us */
        }
    }
}

/* False when a process ended before it was ready. */
static bool all_ready(void)
{
    struct timespec nap = {.tv_nsec = LOOK_NS};
    uint64_t until = harness_now_ns() + READY_S * 1000000000ull;
    siginfo_t info = {0};

    while (__atomic_load_n(&gate->ready, __ATOMIC_SEQ_CST) < n_procs) {
        waitid(P_ALL, 0, &info, WEXITED | WNOHANG | WNOWAIT);
        if (info.si_pid != 0 || harness_now_ns() > until) {
            return false;
        }
        nanosleep(&nap, NULL);
    }
    return true;
}

static void gate_open(void)
{
    uint64_t open = harness_now_ns() + 4 * LOOK_NS; /* all have seen it by then */

    gate->close_ns = open + (uint64_t)(run_seconds * 1e9);
    gate->success_ns = open;
    __atomic_store_n(&gate->open_ns, open, __ATOMIC_SEQ_CST);
}

int harness_run(unsigned procs, double seconds,
                void (*work)(unsigned i, struct result *r))
{
    pid_t pids[HARNESS_PROCS_MAX];
    int failed = 0;

    n_procs = procs;
    run_seconds = seconds;
    gate = shared(sizeof *gate);
    results = shared(sizeof *results * procs);
    processes_start(pids, work);
    if (!all_ready()) {
        harness_die("processes", "not all became ready");
    }
    gate_open();
    for (unsigned i = 0; i < procs; i++) {
        int status = 0;
        waitpid(pids[i], &status, 0);
        failed += status != 0 ? 1 : 0;
    }
    if (failed > 0) {
        harness_die("processes", "one failed");
    }
    print_results();
    return 0;
}
