/* The order of faults, and the process that injects them; see fault.h.
 *
 * Kinds are dealt from a deck that is shuffled anew when it is empty, so each
 * comes once before any comes twice, and aims by turns at the leader and at a
 * follower. Step N is a pure function of the seed: --seed asks for the same
 * steps again. */
#include "cli/attack/fault.h"

#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "cli/attack/load.h"
#include "cli/base/process.h"

#define POLL_MS 50

const char *const fault_names[FAULT_KINDS] = {
    "kill", "stop", "partition", "disk", "restart", "resync", "loss"};

/* How long each lasts when it is dealt: from, and how much more at most. All
 * are below the default busy timeout, with time to recover: what a caller could
 * have waited out must not fail. A stop is shorter than --watchdog. */
static const unsigned lasts_ms[FAULT_KINDS][2] = {
    {200, 2000}, {500, 2000}, {500, 2500}, {300, 1200}, {100, 1000}, {0, 1}, {0, 1}};

bool fault_wanted(const struct fault_plan *p)
{
    return p->kinds != 0 || p->n_steps > 0;
}

bool fault_loses_node(const struct fault_plan *p)
{
    return p->n_steps > 0 && p->steps[p->n_steps - 1].kind == FAULT_LOSS;
}

int fault_check(const struct fault_plan *p, const struct layout *l)
{
    if ((p->kinds & 1u << FAULT_PARTITION) != 0 && !l->proxied) {
        complain("the nodes in %s talk to each other directly, so nothing can "
                 "cut them off; make a cluster with '%s cluster start "
                 "--proxied', or leave partition out of --faults",
                 l->dir, cli_program);
        return CLI_USAGE;
    }
    return CLI_OK;
}

/* ---- The order ----------------------------------------------------------- */

/* The kinds of one deck, shuffled by its own number. */
static unsigned deal(const struct fault_plan *p, unsigned deck,
                     enum fault_kind *kinds)
{
    uint64_t random = load_seed(p->seed, 1000000u + deck);
    unsigned n = 0;

    for (unsigned k = 0; k < FAULT_KINDS; k++) {
        if ((p->kinds & 1u << k) != 0) {
            kinds[n++] = (enum fault_kind)k;
        }
    }
    for (unsigned i = n; i > 1; i--) {
        unsigned j = (unsigned)(load_random(&random) % i);
        enum fault_kind k = kinds[i - 1];

        kinds[i - 1] = kinds[j];
        kinds[j] = k;
    }
    return n;
}

bool fault_plan_step(const struct fault_plan *p, const struct layout *l,
                     unsigned n, struct fault_step *step)
{
    uint64_t random = load_seed(p->seed, 2000000u + n);
    unsigned others = l->nodes > 1 ? l->nodes - 1 : 1, n_kinds;
    enum fault_kind kinds[FAULT_KINDS];

    if (p->n_steps > 0) {
        *step = p->steps[n < p->n_steps ? n : 0];
        return n < p->n_steps;
    }
    n_kinds = deal(p, 0, kinds);
    (void)deal(p, n / n_kinds, kinds);
    step->kind = kinds[n % n_kinds];
    /* Each kind's aim alternates from deck to deck. */
    step->target = (n / n_kinds + step->kind) % 2 == 0
                       ? FAULT_LEADER
                       : (unsigned)(load_random(&random) % others) + 1;
    step->for_ms = lasts_ms[step->kind][0] +
                   (unsigned)(load_random(&random) % lasts_ms[step->kind][1]);
    return n < FAULTS_MAX;
}

/* Event N is step N of the list. */
static bool steps_covered(const struct fault_plan *p,
                          const struct fault_shared *s, unsigned n,
                          const char **missing)
{
    for (unsigned i = 0; i < p->n_steps; i++) {
        if (i >= n || !s->events[i].fired) {
            *missing = fault_names[p->steps[i].kind];
            return false;
        }
    }
    return true;
}

bool fault_covered(const struct fault_plan *p, const struct fault_shared *s,
                   const char **missing)
{
    unsigned n = __atomic_load_n(&s->n, __ATOMIC_SEQ_CST), fired = 0;

    if (p->n_steps > 0) {
        return steps_covered(p, s, n, missing);
    }
    for (unsigned i = 0; i < n; i++) {
        fired |= s->events[i].fired ? 1u << s->events[i].step.kind : 0;
    }
    for (unsigned k = 0; k < FAULT_KINDS; k++) {
        if ((p->kinds & ~fired & 1u << k) != 0) {
            *missing = fault_names[k];
            return false;
        }
    }
    return true;
}

char *fault_target(unsigned target)
{
    return target == FAULT_LEADER ? format("leader")
           : target == FAULT_SAME ? format("the same node")
           : target >= FAULT_NODE(0)
               ? format("node %u", target - FAULT_NODE(0))
               : format("follower %u", target);
}

/* ---- The process --------------------------------------------------------- */

/* Told to, or an orphan. */
static bool wants_end(const struct faults *f)
{
    return __atomic_load_n(&f->s->stop, __ATOMIC_SEQ_CST) ||
           getppid() != f->parent;
}

bool fault_sleep(struct faults *f, unsigned ms)
{
    uint64_t until = now_ms() + ms;

    while (!wants_end(f)) {
        uint64_t now = now_ms();

        if (now >= until) {
            return true;
        }
        sleep_ms(until - now < POLL_MS ? (unsigned)(until - now) : POLL_MS);
    }
    return false;
}

/* Who the step means, now. 0: there is no leader. */
static unsigned victim(const struct faults *f, unsigned target)
{
    unsigned leader = fault_leader(f->t), n = 0;

    if (target == FAULT_SAME) {
        return f->s->events[f->s->n - 1].node;
    }
    if (target >= FAULT_NODE(0)) {
        return target - FAULT_NODE(0);
    }
    if (target == FAULT_LEADER || leader == 0 || f->l->nodes == 1) {
        return leader;
    }
    for (unsigned i = 1; i <= f->l->nodes; i++) {
        n += i != leader;
        if (i != leader && n == target) {
            return i;
        }
    }
    return leader;
}

static bool wait_whole(struct faults *f)
{
    uint64_t deadline = now_ms() + f->settle_ms;

    while (!fault_whole(f->t, f->s->lost) || fault_leader(f->t) == 0) {
        if (now_ms() > deadline) {
            return false;
        }
        sleep_ms(POLL_MS); /* not fault_sleep: also when it is to end */
    }
    return true;
}

static void inject(struct faults *f, const struct fault_step *step)
{
    struct fault_event *e = &f->s->events[f->s->n];

    *e = (struct fault_event){.step = *step};
    (void)wait_whole(f); /* the load may just have cost a leader its lead */
    e->node = victim(f, step->target);
    e->start_ns = load_now_ns();
    if (e->node != 0) {
        e->led = e->node == fault_leader(f->t);
        fault_inject(f, e);
    } else {
        snprintf(e->note, sizeof e->note, "nobody led");
    }
    e->end_ns = load_now_ns();
    __atomic_add_fetch(&f->s->n, 1, __ATOMIC_SEQ_CST);
    if (f->s->lost != 0 && f->s->error[0] != '\0') {
        return; /* the survivors have had their time */
    }
    if (!wait_whole(f)) {
        snprintf(f->s->error, sizeof f->s->error,
                 "%s of node %u: the cluster has not recovered after %u s",
                 fault_names[step->kind], e->node, f->settle_ms / 1000);
    }
}

static void run_steps(struct faults *f, const struct fault_plan *p)
{
    uint64_t next = now_ms();
    struct fault_step step;

    for (unsigned n = 0; n < FAULTS_MAX && f->s->error[0] == '\0'; n++) {
        uint64_t now;

        if (!fault_plan_step(p, f->l, n, &step)) {
            break;
        }
        next += p->interval_ms;
        now = now_ms();
        next = next > now ? next : now; /* the last one took longer */
        if (!fault_sleep(f, (unsigned)(next - now))) {
            return;
        }
        inject(f, &step);
    }
    __atomic_store_n(&f->s->finished, true, __ATOMIC_SEQ_CST);
}

void fault_process(const struct fault_plan *p, const struct layout *l,
                   const struct targets *t, struct fault_shared *s,
                   pid_t parent)
{
    struct faults f = {.l = l,
                       .t = t,
                       .s = s,
                       .parent = parent,
                       .settle_ms = p->settle_ms};

    f.flotillad = find_flotillad();
    if (f.flotillad == NULL) {
        snprintf(s->error, sizeof s->error, "flotillad was not found");
    } else {
        run_steps(&f, p);
    }
    free(f.flotillad);
}
