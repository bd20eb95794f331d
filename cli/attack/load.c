/* A run, from the first look at the cluster to the report:
 *
 *   1. every node is ready; there is a leader
 *   2. the tables and the run's number, in a process that ends again
 *   3. shared memory; the clients; when all have their databases open, the gate
 *   4. the faults' process, if there are to be any; wait for the end, tell
 *      progress and each fault
 *   5. the faults end and the cluster is whole; then the clients end
 *   6. the verdict and the report
 *
 * This process opens no database until all clients have ended: what fork()
 * would hand down of SQLite is nothing.
 *
 * SIGINT and SIGTERM end the load early; what was done is judged and reported,
 * and the exit code is 1. A second one ends the command at once; the clients
 * die with it, and the faults' process takes back what it has done. */
#include "cli/attack/load.h"

#include <errno.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include "cli/base/fetch.h"
#include "cli/base/process.h"
#include "cli/base/progress.h"

#define READY_MS 60000  /* clients opening their databases */
#define POLL_MS 20
#define TAIL_MS 1000    /* of load after the last fault */
#define END_MS 120000   /* faults: longer than each of their other waits */
#define LAST_MS 60000   /* clients: busy timeout and asking */

static volatile sig_atomic_t signalled;

static void on_signal(int sig)
{
    (void)sig;
    signalled = 1;
}

static void catch_signals(void)
{
    struct sigaction sa = {.sa_handler = on_signal,
                           .sa_flags = (int)SA_RESETHAND};

    sigaction(SIGINT, &sa, NULL);
    sigaction(SIGTERM, &sa, NULL);
}

/* ---- Before -------------------------------------------------------------- */

static int find_leader(struct load *d)
{
    uint64_t deadline = now_ms() + 15000;

    for (;;) {
        bool whole = fault_whole(&d->t, 0);

        d->leader = fault_leader(&d->t);
        if (whole && d->leader != 0) {
            return CLI_OK;
        }
        if (now_ms() > deadline) {
            complain("%s: not every node is healthy, so the results would mean "
                     "little; see '%s status%s%s'",
                     d->plan->command, cli_program,
                     d->l.dir[0] != '\0' ? " --dir " : " --nodes …",
                     d->l.dir);
            return CLI_REFUSED;
        }
        sleep_ms(100);
    }
}

static int make_shared(struct load *d)
{
    const struct load_plan *p = d->plan;
    size_t n = p->clients, bytes, cap;
    char *memory;

    /* Some clients do one more than others, in each burst. */
    cap = LOAD_OPS_MAX / n + (p->burst > 0 ? p->count / p->burst : 1);
    bytes = sizeof *d->shared + n * cap * sizeof(struct load_record);
    memory = mmap(NULL, bytes, PROT_READ | PROT_WRITE,
                  MAP_SHARED | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    if (memory == MAP_FAILED) {
        complain("%s: memory: %s", p->command, strerror(errno));
        return CLI_REFUSED;
    }
    d->shared = (struct load_shared *)memory;
    for (size_t i = 0; i < n; i++) {
        d->shared->result[i].records =
            (struct load_record *)(memory + sizeof *d->shared) + i * cap;
    }
    return CLI_OK;
}

/* ---- Clients ------------------------------------------------------------- */

static int start_clients(struct load *d)
{
    fflush(NULL);
    for (unsigned i = 0; i < d->plan->clients; i++) {
        d->pids[i] = fork();
        if (d->pids[i] == 0) {
            load_client(d, i + 1);
            _exit(0);
        }
        if (d->pids[i] < 0) {
            d->pids[i] = 0;
            complain("%s: client %u: %s; use a smaller --concurrency",
                     d->plan->command, i + 1, strerror(errno));
            return CLI_REFUSED;
        }
    }
    return CLI_OK;
}

static void note_end(struct load *d, unsigned i, int status)
{
    struct load_result *r = &d->shared->result[i];

    d->pids[i] = 0;
    if (status != 0) {
        r->died = d->died = true;
        snprintf(r->error, sizeof r->error, "its process ended with status %d",
                 status);
    }
}

/* Collect those that have ended; how many still run. */
static unsigned running(struct load *d)
{
    unsigned n = 0;
    int status;

    for (unsigned i = 0; i < d->plan->clients; i++) {
        if (d->pids[i] != 0 &&
            waitpid(d->pids[i], &status, WNOHANG) == d->pids[i]) {
            note_end(d, i, status);
        }
        n += d->pids[i] != 0;
    }
    return n;
}

static void tell_clients_to_stop(struct load *d)
{
    __atomic_store_n(&d->shared->stop, true, __ATOMIC_SEQ_CST);
}

static void end_clients(struct load *d)
{
    uint64_t deadline = now_ms() + d->plan->busy_ms + LAST_MS;

    tell_clients_to_stop(d);
    while (running(d) > 0 && now_ms() < deadline) {
        sleep_ms(POLL_MS);
    }
    for (unsigned i = 0; i < d->plan->clients; i++) {
        if (d->pids[i] != 0) {
            complain("client %u did not exit; its operation's outcome is unknown",
                     i + 1);
            (void)process_wait(d->pids[i], deadline, NULL);
            note_end(d, i, SIGKILL);
        }
    }
}

static const char *first_error(const struct load *d)
{
    for (unsigned i = 0; i < d->plan->clients; i++) {
        if (d->shared->result[i].error[0] != '\0') {
            return d->shared->result[i].error;
        }
    }
    return "no reason given";
}

static int open_gate(struct load *d)
{
    uint64_t deadline = now_ms() + READY_MS;

    while (__atomic_load_n(&d->shared->ready, __ATOMIC_SEQ_CST) <
           d->plan->clients) {
        if (running(d) < d->plan->clients || now_ms() > deadline || signalled) {
            complain("%s: the clients cannot begin: %s", d->plan->command,
                     signalled ? "interrupted" : first_error(d));
            return CLI_REFUSED;
        }
        sleep_ms(1);
    }
    d->begin_ns = load_now_ns() + 5000000;
    __atomic_store_n(&d->shared->open_ns, d->begin_ns, __ATOMIC_SEQ_CST);
    return CLI_OK;
}

/* ---- While it runs ------------------------------------------------------- */

static uint64_t n_done(const struct load *d)
{
    uint64_t n = 0;

    for (unsigned i = 0; i < d->plan->clients; i++) {
        n += __atomic_load_n(&d->shared->result[i].n, __ATOMIC_SEQ_CST);
    }
    return n;
}

static double seconds_spent(const struct load *d)
{
    return (double)(load_now_ns() - d->begin_ns) / 1e9;
}

/* Each fault on a line, once it is over. */
static void tell_faults(const struct load *d, unsigned *n_told)
{
    const struct fault_shared *s = &d->shared->faults;

    for (; *n_told < __atomic_load_n(&s->n, __ATOMIC_SEQ_CST); ++*n_told) {
        const struct fault_event *e = &s->events[*n_told];
        char *target = fault_target(e->step.target);

        fprintf(stderr, "%7.1f s  %s, %s: node %u%s, %.1f s%s%s%s\n",
                (double)(e->start_ns - d->begin_ns) / 1e9,
                fault_names[e->step.kind], target, e->node,
                e->led ? " (leader)" : "",
                (double)(e->end_ns - e->start_ns) / 1e9,
                e->fired ? "" : "; did not fire", e->note[0] ? "; " : "",
                e->note);
        free(target);
    }
}

static void tell_progress(const struct load *d, struct progress *progress)
{
    const struct load_plan *p = d->plan;
    double spent = seconds_spent(d);

    if (p->seconds > 0) {
        progress_count(progress, (uint64_t)(spent * 1000),
                       (uint64_t)p->seconds * 1000, n_done(d));
    } else if (p->count > 0) {
        progress_count(progress, n_done(d), p->count, n_done(d));
    }
}

/* Is the load to end now? With faults it is not before each kind has fired. */
static bool is_over(const struct load *d)
{
    const struct load_plan *p = d->plan;
    const struct fault_shared *s = &d->shared->faults;
    const char *missing;

    if (signalled || d->died || s->error[0] != '\0') {
        return true;
    }
    if (p->seconds > 0 && seconds_spent(d) >= p->seconds) {
        return true;
    }
    if (p->seconds > 0 || !fault_wanted(&p->faults)) {
        return false; /* the clients end by themselves, or the time does it */
    }
    if (p->faults.n_steps > 0) {
        return __atomic_load_n(&s->finished, __ATOMIC_SEQ_CST);
    }
    return n_done(d) >= p->count && fault_covered(&p->faults, s, &missing);
}

static pid_t start_faults(const struct load *d)
{
    pid_t parent = getpid();
    pid_t pid;

    if (!fault_wanted(&d->plan->faults)) {
        return 0;
    }
    d->shared->faults.db = d->db;
    fflush(NULL);
    pid = fork();
    if (pid == 0) {
        signal(SIGINT, SIG_IGN);
        signal(SIGTERM, SIG_IGN);
        fault_process(&d->plan->faults, &d->l, &d->t, &d->shared->faults,
                      parent);
        _exit(0);
    }
    if (pid < 0) {
        snprintf(d->shared->faults.error, sizeof d->shared->faults.error,
                 "cannot start the fault injector: %s", strerror(errno));
    }
    return pid < 0 ? 0 : pid;
}

/* The load goes on until it has ended, and a little longer. */
static void end_faults(struct load *d, pid_t pid, unsigned *n_told)
{
    struct fault_shared *s = &d->shared->faults;
    uint64_t deadline = now_ms() + END_MS + d->plan->settle_ms;

    if (pid == 0) {
        return;
    }
    __atomic_store_n(&s->stop, true, __ATOMIC_SEQ_CST);
    while (waitpid(pid, NULL, WNOHANG) == 0) {
        tell_faults(d, n_told);
        if (now_ms() > deadline) {
            (void)process_wait(pid, deadline, NULL);
            snprintf(s->error, sizeof s->error, "a fault did not end");
            break;
        }
        sleep_ms(POLL_MS);
    }
    tell_faults(d, n_told);
    if (!signalled) {
        sleep_ms(TAIL_MS); /* not a wait: the load that comes after faults */
    }
}

static void watch(struct load *d)
{
    struct progress progress;
    pid_t faults = start_faults(d);
    unsigned n_told = 0;

    progress_begin(&progress, d->plan->command);
    while (running(d) > 0 && !is_over(d)) {
        tell_progress(d, &progress);
        if (__atomic_load_n(&d->shared->faults.n, __ATOMIC_SEQ_CST) > n_told) {
            progress_end(&progress);
            tell_faults(d, &n_told);
        }
        sleep_ms(POLL_MS);
    }
    progress_end(&progress);
    end_faults(d, faults, &n_told);
    end_clients(d);
    d->end_ns = load_now_ns();
    d->interrupted = signalled != 0;
}

/* ---- All of it ----------------------------------------------------------- */

static int run(struct load *d)
{
    int rc = find_leader(d);

    if (rc == CLI_OK) {
        rc = make_shared(d);
    }
    if (rc == CLI_OK && (d->plan->http ? load_http_prepare(d)
                                       : load_sql_prepare(d)) == 0) {
        rc = CLI_REFUSED;
    }
    if (rc != CLI_OK) {
        return rc;
    }
    catch_signals();
    say(stderr, "%s: run %lld, seed %llu: %u clients %s %s\n",
        d->plan->command, (long long)d->shared->run,
        (unsigned long long)d->plan->seed, d->plan->clients,
        d->plan->http ? "over HTTP to" : "in",
        d->l.dir[0] != '\0' ? d->l.dir : d->t.http[0]);
    rc = start_clients(d);
    if (rc == CLI_OK) {
        rc = open_gate(d);
    }
    if (rc != CLI_OK) {
        end_clients(d);
        return rc;
    }
    watch(d);
    load_judge(d);
    return load_report(d);
}

int load_run(const struct load_plan *plan, const struct layout *l,
             const struct targets *t)
{
    struct load *d = must(calloc(1, sizeof *d));
    int rc;

    d->plan = plan;
    d->l = *l;
    d->t = *t;
    snprintf(d->db, sizeof d->db, "%s", plan->db);
    rc = run(d);
    verdicts_close(&d->verdicts);
    free(d);
    return rc;
}
