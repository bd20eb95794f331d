/* Cycles in the graph, and their names. */
#include "cli/checker/list_append_impl.h"

#include <stdlib.h>

#include "lib/base/mem.h"

#define SEARCH_MAX 50000000u /* edges looked at for short cycles */
#define STARTS_MAX 400u      /* vertices of a component tried as a start */

static const char *name_of(const struct la *a, const struct path *p)
{
    static const char *const names[4][3] = {
        {"G0", "G0-process", "G0-realtime"},
        {"G1c", "G1c-process", "G1c-realtime"},
        {"G-single", "G-single-process", "G-single-realtime"},
        {"G2", "G2-process", "G2-realtime"}};
    uint32_t types = 0, n_rw = 0, n_txns = 0;
    bool one_key = true;

    for (size_t i = 0; i < p->n; i++) {
        types |= p->edges[i].type;
        n_rw += p->edges[i].type == RW;
        n_txns += p->edges[i].from < a->n_txns;
        one_key &= p->edges[i].label == p->edges[0].label;
    }
    if (n_txns == 2 && one_key && n_rw > 0 &&
        (types & (uint32_t) ~(WW | RW)) == 0) {
        return "lost update";
    }
    return names[n_rw > 1            ? 3
                 : n_rw == 1         ? 2
                 : (types & WR) != 0 ? 1
                                     : 0]
                [(types & REALTIME) != 0  ? 2
                 : (types & PROCESS) != 0 ? 1
                                          : 0];
}

static void explain_edge(const struct la *a, FILE *f, const struct edge *e,
                         size_t from, size_t to)
{
    const char *key = a->keys[e->label].name;

    switch (e->type) {
    case WW:
        fprintf(f, "\n  T%zu < T%zu: T%zu appended to %s before T%zu did", from,
                to, from, key, to);
        return;
    case WR:
        fprintf(f, "\n  T%zu < T%zu: T%zu read what T%zu appended to %s", from,
                to, to, from, key);
        return;
    case RW:
        fprintf(f, "\n  T%zu < T%zu: T%zu did not see what T%zu appended to %s",
                from, to, from, to, key);
        return;
    case PROCESS:
        fprintf(f, "\n  T%zu < T%zu: one process on one node did T%zu first",
                from, to, from);
        return;
    default:
        fprintf(f, "\n  T%zu < T%zu: T%zu had ended before T%zu began", from,
                to, from, to);
    }
}

/* An edge into a gap and the edge out of it are one dependency. */
static void explain_cycle(struct la *a, const struct path *p)
{
    char *text = NULL;
    size_t n, txn = 0, start = 0, n_txns = 0;
    FILE *f = must(open_memstream(&text, &n));

    while (p->edges[start].from >= a->n_txns) {
        start++;
    }
    fputs("each of these must come before the next, and the last before the "
          "first:",
          f);
    for (size_t i = 0; i < p->n; i++) {
        const struct edge *e = &p->edges[(start + i) % p->n];

        if (e->from < a->n_txns) {
            char *who = history_describe(a->h, a->txns[e->from].op);

            fprintf(f, "\n  T%zu = %s", ++n_txns, who);
            free(who);
        }
    }
    for (size_t i = 0; i < p->n; i++) {
        const struct edge *e = &p->edges[(start + i) % p->n];

        if (e->from < a->n_txns) {
            txn++;
            explain_edge(a, f, e, txn, txn == n_txns ? 1 : txn + 1);
        }
    }
    fclose(f);
    verdict_add(a->v, name_of(a, p), must(text));
}

/* The types that a cycle may use, weakest anomaly first. */
static const struct level
{
    uint32_t mask;
    bool one_rw; /* and exactly one rw */
} levels[] = {
    {WW, false},
    {WW | WR, false},
    {WW | WR, true},
    {WW | WR | RW, false},
    {WW | WR | PROCESS, false},
    {WW | WR | PROCESS, true},
    {WW | WR | RW | PROCESS, false},
    {WW | WR | PROCESS | REALTIME, false},
    {WW | WR | PROCESS | REALTIME, true},
    {WW | WR | RW | PROCESS | REALTIME, false},
};

/* A search over one level: for each component, the best cycle so far. */
struct hunt
{
    struct la *a;
    const struct level *level;
    uint32_t *component;
    struct path *best;
    uint32_t *tries; /* starts tried, per component */
    bool *explained; /* per vertex: in a cycle that was shown */
    uint64_t budget;
};

static void consider(struct hunt *q, uint32_t component, struct path *p,
                     const struct edge *closing)
{
    struct path *best = &q->best[component];

    if (closing != NULL) {
        p->edges = mem_grow(p->edges, p->n, &p->cap, sizeof *p->edges);
        p->edges[p->n++] = *closing;
    }
    if (best->n == 0 || p->n < best->n) {
        struct path old = *best;

        *best = *p;
        *p = old;
    }
}

/* Cycles with exactly one rw: a way back from its end by other edges. */
static void hunt_one_rw(struct hunt *q, struct path *p)
{
    const struct graph *g = &q->a->g;

    for (size_t i = 0; i < g->n_edges; i++) {
        const struct edge *e = &g->edges[i];
        uint32_t c = q->component[e->from];

        if (e->type == RW && c == q->component[e->to] &&
            q->tries[c]++ < STARTS_MAX &&
            graph_shortest(g, q->level->mask, q->component, e->to, e->from,
                           &q->budget, p)) {
            consider(q, c, p, e);
        }
    }
}

static void hunt_any(struct hunt *q, struct path *p, const uint32_t *size)
{
    const struct graph *g = &q->a->g;

    for (uint32_t v = 0; v < g->n; v++) {
        uint32_t c = q->component[v];

        if (size[c] > 1 && q->tries[c]++ < STARTS_MAX &&
            graph_shortest(g, q->level->mask, q->component, v, v, &q->budget,
                           p)) {
            consider(q, c, p, NULL);
        }
    }
}

/* A cycle of an earlier level is in the later ones, too: it is shown once. */
static void show_best(struct hunt *q, uint32_t n_components)
{
    for (uint32_t c = 0; c < n_components; c++) {
        struct path *p = &q->best[c];
        bool known = p->n == 0;

        for (size_t i = 0; i < p->n; i++) {
            known |= q->explained[p->edges[i].from];
        }
        if (!known) {
            explain_cycle(q->a, p);
        }
        for (size_t i = 0; i < p->n; i++) {
            q->explained[p->edges[i].from] = true;
        }
        path_close(p);
    }
}

static void hunt_level(struct hunt *q)
{
    const struct graph *g = &q->a->g;
    uint32_t mask = q->level->mask | (q->level->one_rw ? RW : 0);
    uint32_t n = graph_components(g, mask, q->component);
    uint32_t *size = mem_zero(n, sizeof *size);
    struct path p = {0};

    q->best = mem_zero(n, sizeof *q->best);
    q->tries = mem_zero(n, sizeof *q->tries);
    q->budget = SEARCH_MAX + g->n + g->n_edges; /* one is always found */
    for (uint32_t v = 0; v < g->n; v++) {
        size[q->component[v]]++;
    }
    if (q->level->one_rw) {
        hunt_one_rw(q, &p);
    } else {
        hunt_any(q, &p, size);
    }
    show_best(q, n);
    path_close(&p);
    free(q->best);
    free(q->tries);
    free(size);
}

void la_find_cycles(struct la *a)
{
    struct hunt q = {.a = a};

    q.component = mem_zero(a->g.n, sizeof *q.component);
    q.explained = mem_zero(a->g.n, sizeof *q.explained);
    for (size_t i = 0; i < sizeof levels / sizeof levels[0]; i++) {
        q.level = &levels[i];
        hunt_level(&q);
    }
    free(q.component);
    free(q.explained);
}
