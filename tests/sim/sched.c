/* Virtual time: a heap of events, coroutines, and the seed's numbers.
 *
 * Order: by time, then by age; what makes it vary with the seed are the delays,
 * all of which are drawn. An event of a dead proc is dropped, one of a stopped
 * proc waits until it goes on. Nothing else moves time, but a sleep on a
 * daemon's loop, which has nobody to yield to: the whole world waits then. */
#include <link.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <ucontext.h>
#include <unistd.h>

#include "tests/sim/sim.h"

#define STACK_BYTES (1u << 20)

struct sim sim;

struct event
{
    uint64_t at, seq, number;
    uint64_t suspended_us; /* of its machine, as far as `at` allows for that */
    struct proc *proc;
    void (*fn)(void *, uint64_t);
    void *arg;
};

static struct event *heap;
static size_t heap_n, heap_cap;
static uint64_t next_seq, next_proc;

/* ---- Numbers: splitmix64 ------------------------------------------------------- */

static uint64_t scramble(uint64_t z)
{
    z = (z ^ (z >> 30)) * 0xbf58476d1ce4e5b9u;
    z = (z ^ (z >> 27)) * 0x94d049bb133111ebu;
    return z ^ (z >> 31);
}

uint64_t rnd(void)
{
    static uint64_t state;
    static bool seeded;

    if (!seeded) {
        seeded = true;
        state = scramble(sim.seed + 1);
    }
    state += 0x9e3779b97f4a7c15u;
    return scramble(state);
}

uint64_t rnd_below(uint64_t n)
{
    return n == 0 ? 0 : rnd() % n;
}

uint64_t rnd_between(uint64_t low, uint64_t high)
{
    return low + rnd_below(high - low + 1);
}

bool chance(unsigned per_thousand)
{
    return rnd_below(1000) < per_thousand;
}

uint64_t mix(uint64_t hash, uint64_t value)
{
    return scramble(hash + 0x9e3779b97f4a7c15u + scramble(value));
}

/* ---- What happened --------------------------------------------------------------- */

void note(const char *fmt, ...)
{
    char text[400];
    va_list ap;

    va_start(ap, fmt);
    vsnprintf(text, sizeof text, fmt, ap);
    va_end(ap);
    for (const char *p = text; *p != '\0'; p++) {
        sim.hash = (sim.hash ^ (uint8_t)*p) * 0x100000001b3u;
    }
    if (sim.trace) {
        fprintf(stderr, "%10.6f %s\n", (double)sim.now / 1e6, text);
    }
    script_hear(text);
}

void broken(const char *fmt, ...)
{
    va_list ap;

    fprintf(stderr, "sim: seed %llu: at %.6f s: ",
            (unsigned long long)sim.seed, (double)sim.now / 1e6);
    va_start(ap, fmt);
    vfprintf(stderr, fmt, ap);
    va_end(ap);
    fprintf(stderr, "%s\n", sick.story);
    fflush(NULL);
    raise(SIGKILL); /* nothing of the daemon's runs any more */
    abort();
}

/* ---- Suspension and drift -------------------------------------------------------- */

/* The simulation's own processes run on one that is never suspended. */
static const struct sim_node *machine_of(const struct proc *p)
{
    static const struct sim_node outside;

    return p != NULL && p->node >= 0 ? &nodes[p->node] : &outside;
}

void machine_suspend(int node, uint64_t us, bool is_frozen)
{
    struct sim_node *n = &nodes[node];

    if (n->wakes_at <= sim.now) {
        note("node %d is suspended for %llu ms", node + 1, (unsigned long long)us / 1000);
        count(machine_suspended);
        n->wakes_at = sim.now + us;
        n->suspended_us += us;
        n->frozen_us += is_frozen ? us : 0;
    }
}

static uint64_t awake_us(const struct sim_node *n)
{
    return (sim.now > n->wakes_at ? sim.now : n->wakes_at) - n->suspended_us;
}

void machine_drift(int node, int per_thousand)
{
    nodes[node].drift = per_thousand;
    nodes[node].drifts_since = awake_us(&nodes[node]);
}

/* A suspension is counted at the true rate. */
uint64_t machine_clock_us(const struct proc *p, clockid_t clock)
{
    const struct sim_node *n = machine_of(p);
    uint64_t gained_us = (uint64_t)((int64_t)(awake_us(n) - n->drifts_since) * n->drift / 1000);

    if (clock == CLOCK_BOOTTIME && n->frozen_us == 0) {
        return sim.now + gained_us;
    }
    return awake_us(n) + gained_us + (clock == CLOCK_BOOTTIME ? n->suspended_us - n->frozen_us : 0);
}

uint64_t machine_span_us(const struct proc *p, uint64_t us)
{
    int drift = machine_of(p)->drift;

    return drift == 0 ? us : us * 1000 / (uint64_t)(1000 + drift) + 2; /* never too short for the rounding */
}

/* ---- Events ------------------------------------------------------------------------ */

static bool before(const struct event *a, const struct event *b)
{
    return a->at != b->at ? a->at < b->at : a->seq < b->seq;
}

static void swap(size_t a, size_t b)
{
    struct event e = heap[a];

    heap[a] = heap[b];
    heap[b] = e;
}

static void push(const struct event *e)
{
    size_t i = heap_n++;

    if (heap_n > heap_cap) {
        heap_cap = heap_cap == 0 ? 1024 : heap_cap * 2;
        heap = realloc(heap, heap_cap * sizeof *heap);
    }
    heap[i] = *e;
    while (i > 0 && before(&heap[i], &heap[(i - 1) / 2])) {
        swap(i, (i - 1) / 2);
        i = (i - 1) / 2;
    }
}

static struct event pop(void)
{
    struct event top = heap[0];
    size_t i = 0;

    heap[0] = heap[--heap_n];
    for (;;) {
        size_t least = i, left = 2 * i + 1;
        for (size_t c = left; c < left + 2 && c < heap_n; c++) {
            if (before(&heap[c], &heap[least])) {
                least = c;
            }
        }
        if (least == i) {
            return top;
        }
        swap(i, least);
        i = least;
    }
}

void at(struct proc *p, uint64_t delay_us, void (*fn)(void *, uint64_t),
        void *arg, uint64_t number)
{
    struct event e = {.at = sim.now + delay_us,
                      .seq = ++next_seq,
                      .number = number,
                      .suspended_us = machine_of(p)->suspended_us,
                      .proc = p,
                      .fn = fn,
                      .arg = arg};
    push(&e);
}

struct proc *proc_new(int node, bool daemon)
{
    struct proc *p = calloc(1, sizeof *p);

    p->node = node;
    p->daemon = daemon;
    p->alive = true;
    p->number = ++next_proc;
    p->loop.data = p;
    return p;
}

static void dispatch(struct event *e)
{
    struct proc *p = e->proc;
    const struct sim_node *machine = machine_of(p);

    if (!p->alive) {
        return;
    }
    if (e->suspended_us < machine->suspended_us || machine->wakes_at > sim.now) { /* timers do not count that time */
        e->at += machine->suspended_us - e->suspended_us;
        e->at = e->at >= machine->wakes_at ? e->at : machine->wakes_at;
        e->suspended_us = machine->suspended_us;
        push(e);
        return;
    }
    if (p->stopped_until > sim.now) {
        e->at = p->stopped_until + rnd_below(300); /* timers or sockets first */
        push(e);
        return;
    }
    sim.cur = p;
    sim.events++;
    sim.hash = mix(sim.hash, e->at ^ (p->number << 48));
    e->fn(e->arg, e->number);
    if (p->daemon && p->alive) {
        sim.cur = p;
        uv_after_event(p);
        check_node(p->node);
    }
    if (p->alive && p->fuse > 0 && --p->fuse == 0) {
        plan_burnt(p);
    }
}

bool run_one(uint64_t until)
{
    bool is_due = heap_n > 0 && heap[0].at <= until;
    struct event e = is_due ? pop() : (struct event){.at = until};

    if (e.at > sim.now) {
        sim.now = e.at;
    }
    if (is_due) {
        dispatch(&e);
    }
    return is_due;
}

void run_until(uint64_t until)
{
    while (run_one(until)) {
    }
}

/* ---- Coroutines ---------------------------------------------------------------------- */

/* The program's thread-local variables. The extension keeps in them what a thread is in the middle
 * of, so each coroutine has a copy of its own, which is in place while it runs. */
static struct
{
    uint8_t *live;
    const void *initial; /* of the first n_initial bytes; the others begin as 0 */
    size_t n, n_initial;
} locals;

/* The first object is the program itself. */
static int find_locals(struct dl_phdr_info *info, size_t size, void *arg)
{
    (void)size;
    (void)arg;
    for (int i = 0; i < info->dlpi_phnum; i++) {
        const ElfW(Phdr) *h = &info->dlpi_phdr[i];

        if (h->p_type == PT_TLS) {
            locals.live = info->dlpi_tls_data;
            locals.initial = (const void *)(info->dlpi_addr + h->p_vaddr);
            locals.n = h->p_memsz;
            locals.n_initial = h->p_filesz;
        }
    }
    return 1;
}

static uint8_t *locals_new(void)
{
    if (locals.live == NULL) {
        dl_iterate_phdr(find_locals, NULL);
    }
    if (locals.live == NULL) {
        broken("the thread-local variables cannot be found");
    }
    return memcpy(calloc(1, locals.n), locals.initial, locals.n_initial);
}

static void locals_exchange(uint8_t *other)
{
    for (size_t i = 0; i < locals.n; i++) {
        uint8_t byte = locals.live[i];

        locals.live[i] = other[i];
        other[i] = byte;
    }
}

struct coro
{
    uint8_t *locals; /* its own while it sleeps, the loop's while it runs */
    ucontext_t context;
    struct proc *proc;
    void (*fn)(void *);
    void *arg;
    uint64_t wait; /* number of the current sleep */
    bool woken, done, sleeping;
};

static ucontext_t main_context;
static struct coro *running;
static void *free_stacks; /* of coroutines that ended; linked in place */

struct coro *coro_current(void)
{
    return running;
}

static void trampoline(void)
{
    struct coro *c = running;

    c->fn(c->arg);
    c->done = true;
    swapcontext(&c->context, &main_context);
}

static void resume(void *arg, uint64_t number)
{
    struct coro *c = arg;
    struct coro *outer = running;

    if (c->done || number != c->wait) {
        return;
    }
    running = c;
    c->sleeping = false;
    locals_exchange(c->locals);
    swapcontext(&main_context, &c->context);
    locals_exchange(c->locals);
    running = outer;
    if (c->done) {
        *(void **)c->context.uc_stack.ss_sp = free_stacks;
        free_stacks = c->context.uc_stack.ss_sp;
    }
}

static void *stack_new(void)
{
    void *stack = free_stacks;

    if (stack != NULL) {
        free_stacks = *(void **)stack;
        return stack;
    }
    return mmap(NULL, STACK_BYTES, PROT_READ | PROT_WRITE,
                MAP_PRIVATE | MAP_ANONYMOUS | MAP_STACK, -1, 0);
}

struct coro *coro_start(struct proc *p, uint64_t delay_us, void (*fn)(void *),
                        void *arg)
{
    struct coro *c = calloc(1, sizeof *c);
    c->locals = locals_new();
    c->proc = p;
    c->fn = fn;
    c->arg = arg;
    getcontext(&c->context);
    c->context.uc_stack.ss_sp = stack_new();
    c->context.uc_stack.ss_size = STACK_BYTES;
    makecontext(&c->context, trampoline, 0);
    at(p, delay_us, resume, c, 0);
    return c;
}

bool coro_sleep(uint64_t us)
{
    struct coro *c = running;

    c->wait++;
    c->woken = false;
    c->sleeping = true;
    at(c->proc, us, resume, c, c->wait);
    swapcontext(&c->context, &main_context);
    return c->woken;
}

void coro_wake(struct coro *c)
{
    if (c->sleeping && !c->woken) {
        c->woken = true;
        c->wait++; /* the timeout is void */
        at(c->proc, 0, resume, c, c->wait);
    }
}
