/* Linearizability of registers, one for each key.
 *
 * Kind "register", with "key" (a string or integer) and "f":
 *
 *   "write"  "value"                 any JSON value but an object or array
 *   "read"   "value": what was read  null is the value before any write
 *   "cas"    "expected", "value", and "swapped": false if it found something
 *            else (true when left out)
 *
 * Method: J. Wing and C. Gong, "Testing and Verifying Concurrent Objects",
 * JPDC 17 (1993), as improved by G. Lowe, "Testing for linearizability", CCPE
 * 29 (2017), section 3: a search for an order in which each operation takes effect
 * between its beginning and its end. Beginnings and ends stand in a list by
 * time. The search takes the first operation of the list that fits the value
 * and lifts it out; at an end whose operation was not taken, it goes back. A
 * configuration (set of operations taken, value) that was tried before is not
 * tried again. Keys are independent (Herlihy and Wing: linearizability is
 * local), so each is searched by itself.
 *
 * Unknown outcomes: such an operation has no end, so the search may take it at
 * any time, or never. One whose value nobody can have noticed is left out
 * first: it could only get in the way.
 *
 * Local and fresh reads are not searched for; each must return a value that some write before its end may have
 * written, or null. For a fresh read, no other write lies wholly between that one and the read.
 *
 * An explanation is made smaller: reads, and writes whose value no other
 * operation saw (a cas, too), are left out as long as the rest is still
 * impossible. That is sound: an order of all would be an order of the rest.
 *
 * Limits: the search is exponential at worst, so steps and the memory for
 * configurations are bounded; beyond them the verdict is undecided. */
#include <stdlib.h>
#include <string.h>

#include <xxhash.h>

#include "lib/base/error.h"
#include "cli/checker/check.h"
#include "lib/base/mem.h"

#define STEPS_MAX 20000000u        /* per key */
#define CACHE_MAX (256u << 20)     /* bytes of configurations, per key */
#define SHRINK_STEPS_MAX 50000000u /* of all searches that make it smaller */
#define SHRINK_OPS_MAX 2000u
#define NOTHING 0u                 /* the value null */

enum function { READ, WRITE, CAS };
static const char *const functions[] = {"read", "write", "cas", NULL};

struct reg_op
{
    const struct operation *op;
    uint32_t key;
    enum function f;
    bool swapped;
    uint32_t expected, value; /* interned */
};

/* Strings, and values as JSON, to small numbers. */
struct intern
{
    json_t *map;
};

static uint32_t intern(struct intern *in, const json_t *j)
{
    char *text = must(json_dumps(j, JSON_ENCODE_ANY | JSON_COMPACT));
    json_t *known = json_object_get(in->map, text);
    uint32_t i = known != NULL ? (uint32_t)json_integer_value(known)
                               : (uint32_t)json_object_size(in->map) + 1;

    if (known == NULL) {
        json_object_set_new(in->map, text, must(json_integer(i)));
    }
    free(text);
    return i;
}

/* NULL: of a read that has no answer. */
static uint32_t intern_value(struct intern *in, const json_t *j)
{
    return j == NULL || json_is_null(j) ? NOTHING : intern(in, j);
}

/* ---- Configurations that were tried ------------------------------------- */

/* An open hash table of (bits, value), stored one after the other. */
struct cache
{
    size_t words;    /* of the set, and one for the value */
    uint64_t *items; /* item i: items[i * words …] */
    size_t n, cap;
    uint32_t *slots; /* item + 1; 0: free */
    size_t n_slots;  /* a power of two */
};

static void cache_place(struct cache *c, size_t item)
{
    size_t bytes = c->words * sizeof *c->items;
    size_t i = XXH3_64bits(c->items + item * c->words, bytes);

    while (c->slots[i & (c->n_slots - 1)] != 0) {
        i++;
    }
    c->slots[i & (c->n_slots - 1)] = (uint32_t)item + 1;
}

static void cache_enlarge(struct cache *c)
{
    free(c->slots);
    c->n_slots = c->n_slots > 0 ? 2 * c->n_slots : 256;
    c->slots = mem_zero(c->n_slots, sizeof *c->slots);
    for (size_t i = 0; i < c->n; i++) {
        cache_place(c, i);
    }
}

static size_t cache_bytes(const struct cache *c)
{
    return c->cap * c->words * sizeof *c->items +
           c->n_slots * sizeof *c->slots;
}

/* False if it was in the cache already. */
static bool cache_add(struct cache *c, const uint64_t *taken, uint32_t value)
{
    size_t bytes = c->words * sizeof *c->items, i;
    uint64_t *item;

    c->items = mem_grow(c->items, c->n, &c->cap, bytes);
    if (2 * c->n >= c->n_slots) {
        cache_enlarge(c);
    }
    item = c->items + c->n * c->words;
    memcpy(item, taken, bytes - sizeof *item);
    item[c->words - 1] = value;
    i = XXH3_64bits(item, bytes);
    for (; c->slots[i & (c->n_slots - 1)] != 0; i++) {
        uint32_t other = c->slots[i & (c->n_slots - 1)] - 1;

        if (memcmp(c->items + other * c->words, item, bytes) == 0) {
            return false;
        }
    }
    c->slots[i & (c->n_slots - 1)] = (uint32_t)++c->n;
    return true;
}

/* ---- The search --------------------------------------------------------- */

struct event
{
    struct event *prev, *next; /* in the list; a lifted one keeps its own */
    struct event *end;         /* of a beginning; NULL: never ends */
    uint32_t op;
    int64_t at;
    bool begins;
};

struct search
{
    const struct reg_op *ops;
    uint32_t n, n_must; /* n_must: those that have an end */
    struct event *events, head;
    uint64_t *taken; /* a bit per operation */
    struct taken
    {
        struct event *event;
        uint32_t before; /* the value before it */
    } *stack;
    uint32_t depth, must_taken;
    struct cache cache;
    uint64_t steps; /* left */
};

enum answer { POSSIBLE, IMPOSSIBLE, TOO_HARD };

/* What begins when another ends overlaps it. */
static int by_time(const void *x, const void *y)
{
    const struct event *p = x, *q = y;

    if (p->at != q->at) {
        return p->at < q->at ? -1 : 1;
    }
    if (p->begins != q->begins) {
        return p->begins ? -1 : 1;
    }
    return (p->op > q->op) - (p->op < q->op);
}

static void search_init(struct search *s, const struct reg_op *ops, uint32_t n,
                        uint64_t steps)
{
    struct event **begin = mem_zero(n, sizeof *begin), *last = &s->head;
    size_t n_events = 0;

    *s = (struct search){.ops = ops, .n = n, .steps = steps};
    s->events = mem_zero(2 * (size_t)n, sizeof *s->events);
    s->taken = mem_zero(n / 64 + 1, sizeof *s->taken);
    s->stack = mem_zero(n, sizeof *s->stack);
    s->cache.words = n / 64 + 2;
    for (uint32_t i = 0; i < n; i++) {
        s->events[n_events++] = (struct event){
            .op = i, .at = ops[i].op->start_ns, .begins = true};
        if (ops[i].op->end_ns != HISTORY_NEVER) {
            s->events[n_events++] =
                (struct event){.op = i, .at = ops[i].op->end_ns};
            s->n_must++;
        }
    }
    if (n_events > 0) {
        qsort(s->events, n_events, sizeof *s->events, by_time);
    }
    for (size_t i = 0; i < n_events; i++) {
        struct event *e = &s->events[i];

        last->next = e;
        e->prev = last;
        last = e;
        if (e->begins) {
            begin[e->op] = e;
        } else {
            begin[e->op]->end = e;
        }
    }
    free(begin);
}

static void search_close(struct search *s)
{
    free(s->events);
    free(s->taken);
    free(s->stack);
    free(s->cache.items);
    free(s->cache.slots);
}

static void unlink_event(struct event *e)
{
    e->prev->next = e->next;
    if (e->next != NULL) {
        e->next->prev = e->prev;
    }
}

static void relink_event(struct event *e)
{
    e->prev->next = e;
    if (e->next != NULL) {
        e->next->prev = e;
    }
}

/* The value after an operation; false if it cannot happen at this value. A cas
 * of unknown outcome may also have found something else: that is the same as
 * never. */
static bool apply(const struct reg_op *o, uint32_t value, uint32_t *after)
{
    bool matches = value == o->expected;

    switch (o->f) {
    case READ:
        *after = value;
        return value == o->value;
    case WRITE:
        *after = o->value;
        return true;
    default:
        *after = o->swapped ? o->value : value;
        return matches == o->swapped;
    }
}

static void take(struct search *s, struct event *e, uint32_t before)
{
    s->stack[s->depth++] = (struct taken){e, before};
    s->must_taken += e->end != NULL;
    unlink_event(e);
    if (e->end != NULL) {
        unlink_event(e->end);
    }
}

/* The event after which to go on; the value is what it was. */
static struct event *go_back(struct search *s, uint32_t *value)
{
    struct taken t = s->stack[--s->depth];
    struct event *e = t.event;

    if (e->end != NULL) {
        relink_event(e->end);
    }
    relink_event(e);
    s->must_taken -= e->end != NULL;
    s->taken[e->op / 64] &= ~(1ull << e->op % 64);
    *value = t.before;
    return e->next;
}

static enum answer search_run(struct search *s)
{
    struct event *e = s->head.next;
    uint32_t value = NOTHING;

    while (s->must_taken < s->n_must) {
        uint32_t after, bit = e->op % 64;

        if (s->steps == 0 || cache_bytes(&s->cache) > CACHE_MAX) {
            return TOO_HARD;
        }
        s->steps--;
        if (!e->begins) {
            if (s->depth == 0) {
                return IMPOSSIBLE;
            }
            e = go_back(s, &value);
            continue;
        }
        if (apply(&s->ops[e->op], value, &after)) {
            s->taken[e->op / 64] |= 1ull << bit;
            if (cache_add(&s->cache, s->taken, after)) {
                take(s, e, value);
                value = after;
                e = s->head.next;
                continue;
            }
            s->taken[e->op / 64] &= ~(1ull << bit);
        }
        e = e->next;
    }
    return POSSIBLE;
}

/* Takes what it used off *steps. */
static enum answer linearizable(const struct reg_op *ops, uint32_t n,
                                uint64_t *steps)
{
    struct search s;
    enum answer a;

    search_init(&s, ops, n, *steps);
    a = search_run(&s);
    *steps = s.steps;
    search_close(&s);
    return a;
}

/* ---- What can be left out ----------------------------------------------- */

/* Can an operation other than except have noticed that the register had this
 * value? A cas that did not swap notices any value but one. */
static bool noticed(const struct reg_op *ops, uint32_t n, uint32_t value,
                    uint32_t except)
{
    for (uint32_t i = 0; i < n; i++) {
        const struct reg_op *o = &ops[i];

        if (i != except &&
            ((o->f == READ && o->value == value) ||
             (o->f == CAS && (!o->swapped || o->expected == value)))) {
            return true;
        }
    }
    return false;
}

static uint32_t remove_op(struct reg_op *ops, uint32_t n, uint32_t i)
{
    memmove(ops + i, ops + i + 1, (n - i - 1) * sizeof *ops);
    return n - 1;
}

static uint32_t drop_unnoticed(struct reg_op *ops, uint32_t n)
{
    for (uint32_t i = n; i-- > 0;) {
        if (ops[i].op->outcome == OUTCOME_UNKNOWN &&
            !noticed(ops, n, ops[i].value, i)) {
            n = remove_op(ops, n, i);
        }
    }
    return n;
}

/* Leaves out what is not needed for it to be impossible. */
static uint32_t shrink(struct reg_op *ops, uint32_t n)
{
    uint64_t steps = SHRINK_STEPS_MAX;
    struct reg_op *fewer = mem_zero(n, sizeof *fewer);

    for (uint32_t i = n; i-- > 0 && n <= SHRINK_OPS_MAX;) {
        bool only_looks = ops[i].f == READ || !ops[i].swapped;

        if (!only_looks && noticed(ops, n, ops[i].value, i)) {
            continue;
        }
        memcpy(fewer, ops, n * sizeof *ops);
        if (linearizable(fewer, remove_op(fewer, n, i), &steps) ==
            IMPOSSIBLE) {
            n = remove_op(ops, n, i);
        }
    }
    free(fewer);
    return n;
}

/* ---- One key ------------------------------------------------------------ */

static void explain(const struct history *h, struct verdict *v,
                    const struct reg_op *ops, uint32_t n)
{
    char *text = NULL;
    size_t size;
    FILE *f = must(open_memstream(&text, &size));

    fprintf(f, "no order of these %u operations explains what they returned "
               "(the register is null at first):",
            n);
    for (uint32_t i = 0; i < n && i < 50; i++) {
        char *who = history_describe(h, ops[i].op);

        fprintf(f, "\n  %s", who);
        free(who);
    }
    if (n > 50) {
        fprintf(f, "\n  and %u more", n - 50);
    }
    fclose(f);
    verdict_add(v, "not linearizable", must(text));
}

static void check_local_read(const struct history *h, struct verdict *v,
                             const struct reg_op *ops, uint32_t n,
                             const struct reg_op *r)
{
    int64_t written = r->value == NOTHING ? -1 : INT64_MIN, overwritten = -1; /* the last end; the last start */

    for (const struct reg_op *w = ops; w < ops + n && w->op->start_ns <= r->op->end_ns; w++) {
        if (w->f != READ && w->swapped) {
            written = w->value == r->value && w->op->end_ns > written ? w->op->end_ns : written;
            overwritten = r->op->fresh && w->op->end_ns < r->op->start_ns ? w->op->start_ns : overwritten;
        }
    }
    if (written == INT64_MIN) {
        verdict_op(v, h, r->op, "garbage read", "no write explains what this read returned");
    } else if (written < overwritten) {
        verdict_op(v, h, r->op, "stale read", "this read missed a write that had ended before it began");
    }
}

/* ops: of one key, by time. */
static void check_key(const struct history *h, struct verdict *v,
                      struct reg_op *ops, uint32_t n)
{
    uint64_t steps = STEPS_MAX;
    uint32_t n_kept = 0;
    struct reg_op *kept = mem_zero(n, sizeof *kept);
    enum answer a;

    for (uint32_t i = 0; i < n; i++) {
        if (ops[i].op->local && ops[i].f == READ) {
            check_local_read(h, v, ops, n, &ops[i]);
        } else {
            kept[n_kept++] = ops[i];
        }
    }
    n_kept = drop_unnoticed(kept, n_kept);
    a = linearizable(kept, n_kept, &steps);
    if (a == TOO_HARD) {
        char *who = history_describe(h, kept[0].op);

        verdict_undecided(v, "the search over the %u operations on the key of "
                             "%s took too long; use more keys or fewer "
                             "operations with unknown outcome",
                          n_kept, who);
        free(who);
    } else if (a == IMPOSSIBLE) {
        n_kept = shrink(kept, n_kept);
        explain(h, v, kept, n_kept);
    }
    free(kept);
}

/* ---- Input -------------------------------------------------------------- */

static int parse(const struct history *h, struct verdict *v,
                 const struct operation *op, struct intern *in,
                 struct reg_op *o)
{
    json_t *key = json_object_get(op->fields, "key");
    json_t *value = json_object_get(op->fields, "value");
    json_t *expected = json_object_get(op->fields, "expected");
    json_t *swapped = json_object_get(op->fields, "swapped");
    int f = operation_function(op, functions);

    if (f < 0 || key == NULL) {
        return verdict_malformed(v, h, op,
                                 "a register operation needs \"key\" and "
                                 "\"f\": read, write or cas");
    }
    if ((value == NULL && !(f == READ && op->outcome != OUTCOME_OK)) ||
        (f == CAS && expected == NULL)) {
        return verdict_malformed(v, h, op,
                                 "\"value\"%s is missing",
                                 f == CAS ? " or \"expected\"" : "");
    }
    *o = (struct reg_op){.op = op,
                         .key = intern(in, key),
                         .f = (enum function)f,
                         .swapped = !(f == CAS && json_is_false(swapped) &&
                                      op->outcome == OUTCOME_OK),
                         .value = intern_value(in, value)};
    if (f == CAS) {
        o->expected = intern_value(in, expected);
    }
    return FLO_OK;
}

static int by_key(const void *x, const void *y)
{
    const struct reg_op *p = x, *q = y;

    if (p->key != q->key) {
        return p->key < q->key ? -1 : 1;
    }
    return (p->op > q->op) - (p->op < q->op); /* by time */
}

static int parse_all(const struct history *h, struct verdict *v,
                     struct reg_op *ops, size_t *n)
{
    struct intern in = {.map = must(json_object())};
    int rc = FLO_OK;

    for (size_t i = 0; i < h->n && rc == FLO_OK; i++) {
        const struct operation *op = &h->ops[i];

        if (!operation_is(op, "register")) {
            continue;
        }
        rc = parse(h, v, op, &in, &ops[*n]);
        v->n_judged++;
        /* What took no effect, and reads of unknown result, tell nothing. */
        *n += op->outcome == OUTCOME_OK ||
              (op->outcome == OUTCOME_UNKNOWN && ops[*n].f != READ);
    }
    json_decref(in.map);
    return rc;
}

int check_register(const struct history *h, struct verdict *v)
{
    struct reg_op *ops = mem_zero(h->n, sizeof *ops);
    size_t n = 0, n_observers = 0;
    int rc;

    verdict_init(v, "register");
    rc = parse_all(h, v, ops, &n);
    if (rc == FLO_OK && n > 0) {
        qsort(ops, n, sizeof *ops, by_key);
    }
    for (size_t i = 0, end; rc == FLO_OK && i < n; i = end) {
        for (end = i; end < n && ops[end].key == ops[i].key; end++) {
            n_observers += ops[end].f != WRITE;
        }
        check_key(h, v, ops + i, (uint32_t)(end - i));
    }
    if (rc == FLO_OK && n_observers == 0) {
        verdict_undecided(v, "no register was read");
    }
    free(ops);
    return rc;
}
