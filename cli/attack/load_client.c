/* One client: a process with one connection to the database on each node that
 * it uses (one, or all of them when each operation goes to a random node), like
 * an application's worker. It does one operation after the other, and writes
 * each into the shared memory before it begins and after it has ended; if the
 * process dies, what it was doing is known.
 *
 * It ends when its share is done, when it is told to, or when the command's
 * process is gone. */
#include <signal.h>
#include <string.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

#include "cli/attack/load.h"
#include "cli/base/process.h"
#include "lib/base/clock.h"

#define NAP_MS 1
#define READY_MS 60000

struct client
{
    const struct load *d;
    struct load_shared *shared;
    struct load_result *result;
    struct load_ops ops;
    struct load_sql *sql[MEMBERS_MAX + 1]; /* by node; NULL: not used */
    struct load_http *http;                /* instead of them; or NULL */
    int64_t next_ns; /* with a rate: when the next operation is due */
    unsigned bursts;
};

int64_t load_now_ns(void)
{
    return clock_ns(CLOCK_MONOTONIC);
}

static bool told_to_stop(const struct client *c)
{
    return __atomic_load_n(&c->shared->stop, __ATOMIC_SEQ_CST);
}

static bool open_all(struct client *c)
{
    if (c->d->plan->http) {
        c->http = load_http_open(c->d);
        return true;
    }
    if (!load_extension(c->result->error, sizeof c->result->error)) {
        return false;
    }
    for (unsigned i = 1; i <= c->d->l.nodes; i++) {
        if (c->ops.roams || i == c->ops.home || fault_loses_node(&c->d->plan->faults)) {
            c->sql[i] = load_sql_open(c->d, i, c->result->error,
                                      sizeof c->result->error);
            if (c->sql[i] == NULL) {
                return false;
            }
        }
    }
    return true;
}

/* The number of the large transaction that a fault wants from this client; 0: none. */
static unsigned large_due(const struct client *c)
{
    const struct fault_shared *s = &c->shared->faults;
    unsigned done = __atomic_load_n(&s->large_done, __ATOMIC_SEQ_CST);
    unsigned wanted = __atomic_load_n(&s->large_wanted, __ATOMIC_SEQ_CST);

    return c->ops.client == 1 && done < wanted ? done + 1 : 0;
}

/* Sleep until then; false when told to stop before. */
static bool sleep_until(const struct client *c, int64_t at_ns)
{
    while (!told_to_stop(c)) {
        int64_t ms = (at_ns - load_now_ns()) / 1000000;

        if (ms <= 0 || large_due(c) != 0) {
            return true;
        }
        sleep_ms(ms < 50 ? (unsigned)ms : 50);
    }
    return false;
}

static bool wait_begin(struct client *c)
{
    const struct load_plan *p = c->d->plan;
    int64_t open_ns;

    __atomic_add_fetch(&c->shared->ready, 1, __ATOMIC_SEQ_CST);
    do {
        sleep_ms(NAP_MS);
        open_ns = __atomic_load_n(&c->shared->open_ns, __ATOMIC_SEQ_CST);
    } while (open_ns == 0 && !told_to_stop(c));
    /* Beats lie evenly, or all would come at once. */
    if (p->rate > 0) {
        c->next_ns = open_ns + 1000000000ll * c->ops.client / p->rate;
    }
    return sleep_until(c, open_ns);
}

/* ---- How fast ------------------------------------------------------------ */

/* Each client has its own beat; what was missed is not made up for. */
static bool wait_due(struct client *c)
{
    const struct load_plan *p = c->d->plan;
    int64_t now = load_now_ns();

    int64_t due = c->next_ns > now ? c->next_ns : now;

    if (p->rate == 0) {
        return !told_to_stop(c);
    }
    c->next_ns = due + 1000000000ll * p->clients / p->rate;
    return sleep_until(c, due);
}

/* All have done their part of the burst, the pause is over. Who comes last says
 * when; the other of the two times is set to 0 for the burst after the next. */
static bool wait_burst(struct client *c)
{
    const struct load_plan *p = c->d->plan;
    int64_t *next = &c->shared->burst_ns[c->bursts++ % 2];
    unsigned n = __atomic_add_fetch(&c->shared->arrived, 1, __ATOMIC_SEQ_CST);
    int64_t at;

    if (n == c->bursts * p->clients) {
        __atomic_store_n(&c->shared->burst_ns[c->bursts % 2], 0,
                         __ATOMIC_SEQ_CST);
        __atomic_store_n(next, load_now_ns() + p->pause_ms * 1000000ll,
                         __ATOMIC_SEQ_CST);
    }
    while ((at = __atomic_load_n(next, __ATOMIC_SEQ_CST)) == 0) {
        if (told_to_stop(c)) {
            return false;
        }
        sleep_ms(NAP_MS);
    }
    return sleep_until(c, at);
}

/* ---- All operations ------------------------------------------------------ */

static void one(struct client *c)
{
    struct load_op op = load_next(&c->ops, large_due(c));
    struct load_record *r = &c->result->records[c->result->n];
    unsigned avoided = __atomic_load_n(&c->shared->faults.avoided, __ATOMIC_SEQ_CST);

    while ((avoided & 1u << op.node) != 0) {
        op.node = op.node % c->ops.nodes + 1;
    }
    /* A read of an own row on the one node that wrote it is not behind. */
    *r = (struct load_record){.key = op.key,
                              .value = op.value,
                              .verb = (uint8_t)op.verb,
                              .node = (uint8_t)op.node,
                              .outcome = OUTCOME_UNKNOWN,
                              .local = c->d->plan->shared || c->ops.roams,
                              .start_ns = load_now_ns()};
    __atomic_add_fetch(&c->result->n, 1, __ATOMIC_SEQ_CST);
    if (c->http != NULL) {
        load_http_do(c->http, &op, r, c->result->error,
                     sizeof c->result->error);
    } else {
        load_sql_do(c->sql[op.node], &op, r, c->result->error,
                    sizeof c->result->error);
    }
    __atomic_store_n(&r->end_ns, load_now_ns(), __ATOMIC_SEQ_CST);
    if (op.ballast != 0 && r->outcome == OUTCOME_OK) {
        __atomic_store_n(&c->shared->faults.large_done, op.ballast, __ATOMIC_SEQ_CST);
    }
}

/* How many of `all` are this client's, when the first ones do one more. */
static uint64_t share_of(const struct client *c, uint64_t all)
{
    unsigned clients = c->d->plan->clients;

    return all / clients + (c->ops.client <= all % clients ? 1 : 0);
}

static void work(struct client *c)
{
    const struct load_plan *p = c->d->plan;
    bool ends = p->seconds == 0 && !fault_wanted(&p->faults);
    uint64_t most = share_of(c, ends ? p->count : LOAD_OPS_MAX);
    uint64_t per_burst = most + 1, in_burst = 0;

    if (p->burst > 0) {
        per_burst = share_of(c, p->burst); /* not 0: see cmd_load.c */
        most = per_burst * (p->count / p->burst);
    }
    while (c->result->n < most && wait_due(c)) {
        if (in_burst == per_burst) {
            in_burst = 0;
            if (!wait_burst(c)) {
                return;
            }
        }
        one(c);
        in_burst++;
    }
    c->result->full = !ends && c->result->n == most;
}

void load_client(const struct load *d, unsigned client)
{
    struct client c = {.d = d,
                       .shared = d->shared,
                       .result = &d->shared->result[client - 1]};

    prctl(PR_SET_PDEATHSIG, SIGKILL);
    signal(SIGINT, SIG_IGN); /* the command will say when to end */
    load_ops_init(&c.ops, d, client);
    if (open_all(&c) && wait_begin(&c)) {
        work(&c);
    }
    for (unsigned i = 1; i <= d->l.nodes; i++) {
        if (c.sql[i] != NULL) {
            load_sql_close(c.sql[i]);
        }
    }
    if (c.http != NULL) {
        load_http_close(c.http);
    }
}
