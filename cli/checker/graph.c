/* Components and shortest ways; see graph.h.
 *
 * Strongly connected components: R. Tarjan, Depth-first search and linear graph
 * algorithms, SIAM J. Comput. 1 (1972), with a stack of its own instead of
 * recursion, as histories are long. Shortest ways: breadth first. */
#include "cli/checker/graph.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/mem.h"

#define NONE UINT32_MAX

void graph_init(struct graph *g, uint32_t n)
{
    *g = (struct graph){.n = n};
}

void graph_close(struct graph *g)
{
    free(g->edges);
    free(g->first);
    *g = (struct graph){0};
}

void path_close(struct path *p)
{
    free(p->edges);
    *p = (struct path){0};
}

void graph_add(struct graph *g, uint32_t from, uint32_t to, uint32_t type,
               uint32_t label)
{
    assert(from < g->n && to < g->n && g->first == NULL);
    if (from == to) {
        return;
    }
    g->edges = mem_grow(g->edges, g->n_edges, &g->cap, sizeof *g->edges);
    g->edges[g->n_edges++] = (struct edge){from, to, type, label};
}

/* A counting sort: stable, so equal histories give equal explanations. */
void graph_index(struct graph *g)
{
    struct edge *sorted = mem_zero(g->n_edges, sizeof *sorted);
    size_t *next = mem_zero((size_t)g->n + 1, sizeof *next);

    g->first = mem_zero((size_t)g->n + 1, sizeof *g->first);
    for (size_t i = 0; i < g->n_edges; i++) {
        g->first[g->edges[i].from + 1]++;
    }
    for (uint32_t v = 0; v < g->n; v++) {
        g->first[v + 1] += g->first[v];
    }
    memcpy(next, g->first, ((size_t)g->n + 1) * sizeof *next);
    for (size_t i = 0; i < g->n_edges; i++) {
        sorted[next[g->edges[i].from]++] = g->edges[i];
    }
    free(next);
    free(g->edges);
    g->edges = sorted;
    g->cap = g->n_edges;
}

/* ---- Components --------------------------------------------------------- */

struct tarjan
{
    const struct graph *g;
    uint32_t mask;
    uint32_t *component; /* NONE until known */
    uint32_t *index;     /* when it was met; NONE: not yet */
    uint32_t *low;       /* the earliest met that it reaches */
    uint32_t *open;      /* met, of no component yet */
    uint32_t *way;       /* from the root to here */
    size_t *next;        /* the next edge to look at */
    uint32_t n_met, n_open, n_way, n_components;
};

static void enter(struct tarjan *t, uint32_t v)
{
    t->index[v] = t->low[v] = t->n_met++;
    t->next[v] = t->g->first[v];
    t->open[t->n_open++] = v;
    t->way[t->n_way++] = v;
}

static void lower(struct tarjan *t, uint32_t v, uint32_t low)
{
    t->low[v] = low < t->low[v] ? low : t->low[v];
}

/* All edges of v are done: v may be the root of a component. */
static void leave(struct tarjan *t, uint32_t v)
{
    uint32_t w;

    t->n_way--;
    if (t->n_way > 0) {
        lower(t, t->way[t->n_way - 1], t->low[v]);
    }
    if (t->low[v] != t->index[v]) {
        return;
    }
    do {
        w = t->open[--t->n_open];
        t->component[w] = t->n_components;
    } while (w != v);
    t->n_components++;
}

static void visit(struct tarjan *t, uint32_t root)
{
    enter(t, root);
    while (t->n_way > 0) {
        uint32_t v = t->way[t->n_way - 1];
        const struct edge *e = &t->g->edges[t->next[v]];

        if (t->next[v] == t->g->first[v + 1]) {
            leave(t, v);
            continue;
        }
        t->next[v]++;
        if ((e->type & t->mask) == 0) {
            continue;
        }
        if (t->index[e->to] == NONE) {
            enter(t, e->to);
        } else if (t->component[e->to] == NONE) {
            lower(t, v, t->index[e->to]);
        }
    }
}

uint32_t graph_components(const struct graph *g, uint32_t mask,
                          uint32_t *component)
{
    struct tarjan t = {.g = g, .mask = mask, .component = component};

    t.index = mem_zero(g->n, sizeof *t.index);
    t.low = mem_zero(g->n, sizeof *t.low);
    t.open = mem_zero(g->n, sizeof *t.open);
    t.way = mem_zero(g->n, sizeof *t.way);
    t.next = mem_zero(g->n, sizeof *t.next);
    memset(component, 0xff, g->n * sizeof *component);
    memset(t.index, 0xff, g->n * sizeof *t.index);
    for (uint32_t v = 0; v < g->n; v++) {
        if (t.index[v] == NONE) {
            visit(&t, v);
        }
    }
    free(t.index);
    free(t.low);
    free(t.open);
    free(t.way);
    free(t.next);
    return t.n_components;
}

/* ---- Shortest ways ------------------------------------------------------ */

/* came[v]: the edge by which the search reached v. */
static void take_path(const struct graph *g, const size_t *came, uint32_t from,
                      uint32_t to, struct path *path)
{
    uint32_t v = to;
    size_t n = 0;

    path->n = 0;
    do {
        path->edges = mem_grow(path->edges, path->n, &path->cap,
                               sizeof *path->edges);
        path->edges[path->n] = g->edges[came[v]];
        v = path->edges[path->n++].from;
    } while (v != from);
    for (n = 0; n < path->n / 2; n++) {
        struct edge e = path->edges[n];

        path->edges[n] = path->edges[path->n - 1 - n];
        path->edges[path->n - 1 - n] = e;
    }
}

bool graph_shortest(const struct graph *g, uint32_t mask,
                    const uint32_t *component, uint32_t from, uint32_t to,
                    uint64_t *budget, struct path *path)
{
    size_t *came = mem_zero(g->n, sizeof *came);
    uint32_t *queue = mem_zero((size_t)g->n + 1, sizeof *queue);
    size_t head = 0, tail = 0;
    bool found = false;

    memset(came, 0xff, g->n * sizeof *came);
    *budget -= *budget < g->n / 8 ? *budget : g->n / 8; /* the line above */
    queue[tail++] = from;
    while (head < tail && !found && *budget > 0) {
        uint32_t v = queue[head++];

        for (size_t i = g->first[v]; i < g->first[v + 1] && *budget > 0; i++) {
            const struct edge *e = &g->edges[i];

            --*budget;
            if ((e->type & mask) == 0 || came[e->to] != SIZE_MAX ||
                component[e->to] != component[from]) {
                continue;
            }
            came[e->to] = i;
            if (e->to == to) {
                take_path(g, came, from, to, path);
                found = true;
                break;
            }
            queue[tail++] = e->to;
        }
    }
    free(came);
    free(queue);
    return found;
}
