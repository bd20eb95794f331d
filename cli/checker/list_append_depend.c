/* Who must come before whom: the graph. */
#include "cli/checker/list_append_impl.h"

#include <stdlib.h>

#include "lib/base/mem.h"

/* The transaction that made version i of a key, or NONE. */
static uint32_t writer_of(const struct la *a, const struct key *k, uint32_t i)
{
    return i >= k->n_versions || k->version[i] == NONE
               ? NONE
               : a->appends[k->version[i]].txn;
}

static void depend(struct la *a, uint32_t from, uint32_t to, uint32_t type,
                   uint32_t key)
{
    if (from != NONE && to != NONE) {
        graph_add(&a->g, from, to, type, key);
    }
}

static bool never_read(const struct la *a, const struct append *p)
{
    return p->version == NONE && a->txns[p->txn].committed;
}

/* Has the transaction itself appended to the key what nobody read? Its own
 * operations are few; the key's appends may be many. */
static bool in_gap(const struct la *a, uint32_t txn, uint32_t key)
{
    const json_t *mops = json_object_get(a->txns[txn].op->fields, "txn");

    for (size_t i = 0; i < json_array_size(mops); i++) {
        const json_t *mop = json_array_get(mops, i);
        const json_t *value = json_array_get(mop, 2);
        uint32_t w = json_is_integer(value)
                         ? la_find_append(a, key, json_integer_value(value))
                         : NONE;

        if (w != NONE && a->appends[w].txn == txn &&
            never_read(a, &a->appends[w])) {
            return true;
        }
    }
    return false;
}

/* from precedes all that was appended to the key and never read. Through the
 * gap it would precede itself if it is among them: then edge by edge. */
static void precede_gap(struct la *a, uint32_t from, uint32_t type,
                        uint32_t key)
{
    const struct key *k = &a->keys[key];

    if (!in_gap(a, from, key)) {
        depend(a, from, (uint32_t)(a->n_txns + key), type, key);
        return;
    }
    for (size_t i = k->first; i < k->end; i++) {
        if (never_read(a, &a->appends[i])) {
            depend(a, from, a->appends[i].txn, type, key);
        }
    }
}

static void depend_by_key(struct la *a, uint32_t key)
{
    const struct key *k = &a->keys[key];
    uint32_t last = NONE;

    for (uint32_t i = 0; i < k->n_versions; i++) {
        uint32_t w = writer_of(a, k, i);

        depend(a, last, w, WW, key);
        last = w != NONE ? w : last;
    }
    if (last != NONE) {
        precede_gap(a, last, WW, key);
    }
    for (size_t i = k->first; i < k->end; i++) {
        if (never_read(a, &a->appends[i])) {
            depend(a, (uint32_t)(a->n_txns + key), a->appends[i].txn, WW, key);
        }
    }
}

/* Of the transactions that read the longest list and also append to the key
 * what nobody reads, two are enough: they are a lost update already, and each
 * costs as many edges as there are such appends. */
struct updates
{
    unsigned n;
    uint32_t last; /* the last of them */
};

static bool enough(struct updates *u, uint32_t txn)
{
    if (u->n > 0 && u->last == txn) {
        return true; /* it has read the list twice */
    }
    u->last = txn;
    return u->n++ >= 2;
}

static void depend_by_reads(struct la *a)
{
    struct updates *updates = mem_zero(a->n_keys, sizeof *updates);

    for (size_t i = 0; i < a->n_reads; i++) {
        const struct list_read *r = &a->reads[i];
        const struct key *k = &a->keys[r->key];

        if (!r->fits) {
            continue;
        }
        if (r->n > 0) {
            depend(a, writer_of(a, k, r->n - 1), r->txn, WR, r->key);
        }
        if (r->n < k->n_versions) {
            depend(a, r->txn, writer_of(a, k, r->n), RW, r->key);
        } else if (!in_gap(a, r->txn, r->key) ||
                   !enough(&updates[r->key], r->txn)) {
            precede_gap(a, r->txn, RW, r->key);
        }
    }
    free(updates);
}

static int by_process(const void *x, const void *y)
{
    const struct operation *p = (*(const struct txn *const *)x)->op;
    const struct operation *q = (*(const struct txn *const *)y)->op;

    if (p->process != q->process) {
        return p->process < q->process ? -1 : 1;
    }
    if (p->node != q->node) {
        return p->node < q->node ? -1 : 1;
    }
    return (p->number > q->number) - (p->number < q->number);
}

static void depend_by_process(struct la *a)
{
    struct txn **order = mem_zero(a->n_txns, sizeof *order);
    const struct txn *last = NULL;

    for (size_t i = 0; i < a->n_txns; i++) {
        order[i] = &a->txns[i];
    }
    qsort(order, a->n_txns, sizeof *order, by_process);
    for (size_t i = 0; i < a->n_txns; i++) {
        const struct txn *t = order[i];

        if (!t->committed) {
            continue;
        }
        if (last != NULL && last->op->process == t->op->process &&
            last->op->node == t->op->node &&
            (t->op->node != 0 || !(last->local || t->local))) {
            depend(a, (uint32_t)(last - a->txns), (uint32_t)(t - a->txns),
                   PROCESS, 0);
        }
        /* An unknown one may take effect after all that its process does. */
        last = t->op->outcome == OUTCOME_OK ? t : last;
    }
    free(order);
}

static int by_end(const void *x, const void *y)
{
    const struct txn *p = *(const struct txn *const *)x;
    const struct txn *q = *(const struct txn *const *)y;

    return (p->op->end_ns > q->op->end_ns) - (p->op->end_ns < q->op->end_ns);
}

/* A sweep over beginnings and ends. The frontier holds what has ended and
 * precedes nothing else that has ended; a transaction that begins comes after
 * each of them, and when it ends it replaces those. So it never has more than
 * as many as ran at once. Fresh reads have a sweep of their own, in which only writes end. */
static void depend_by_time(struct la *a, bool of_fresh)
{
    struct txn **ends = mem_zero(a->n_txns, sizeof *ends);
    uint32_t *frontier = mem_zero(a->n_txns, sizeof *frontier);
    size_t n_ends = 0, n_frontier = 0, e = 0;

    for (size_t i = 0; i < a->n_txns; i++) {
        if (a->txns[i].op->outcome == OUTCOME_OK && (!of_fresh || a->txns[i].appends)) {
            ends[n_ends++] = &a->txns[i];
        }
    }
    if (n_ends > 0) {
        qsort(ends, n_ends, sizeof *ends, by_end);
    }
    for (size_t i = 0; i < a->n_txns; i++) { /* they are sorted by start */
        const struct txn *t = &a->txns[i];

        for (; e < n_ends && ends[e]->op->end_ns < t->op->start_ns; e++) {
            size_t kept = 0;

            /* A local read came after nothing, so replaces nothing. */
            for (size_t j = 0; !ends[e]->local && j < n_frontier; j++) {
                if (a->txns[frontier[j]].op->end_ns >=
                    ends[e]->op->start_ns) {
                    frontier[kept++] = frontier[j];
                }
            }
            n_frontier = ends[e]->local ? n_frontier : kept;
            frontier[n_frontier++] = (uint32_t)(ends[e] - a->txns);
        }
        for (size_t j = 0; t->committed && (of_fresh ? t->op->fresh : !t->local) && j < n_frontier; j++) {
            depend(a, frontier[j], (uint32_t)i, REALTIME, 0);
        }
    }
    free(ends);
    free(frontier);
}

void la_make_graph(struct la *a)
{
    graph_init(&a->g, (uint32_t)(a->n_txns + a->n_keys));
    for (uint32_t i = 0; i < a->n_keys; i++) {
        depend_by_key(a, i);
    }
    depend_by_reads(a);
    depend_by_process(a);
    depend_by_time(a, false);
    depend_by_time(a, true);
    graph_index(&a->g);
}
