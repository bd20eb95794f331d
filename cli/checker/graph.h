/* A directed graph of transactions with typed edges, and the cycles in it.
 *
 *   vertices   0 … n-1
 *   edges      (from, to, type: one bit, label: the caller's)
 *   mask       the types that a search may use
 *
 * First all edges are added, then the graph is indexed, then it is searched. */
#ifndef FLOTILLA_HISTORY_GRAPH_H
#define FLOTILLA_HISTORY_GRAPH_H

#include <stddef.h>
#include <stdint.h>

struct edge
{
    uint32_t from, to;
    uint32_t type;
    uint32_t label;
};

struct graph
{
    uint32_t n;
    struct edge *edges; /* by from, after graph_index() */
    size_t n_edges, cap;
    size_t *first; /* edges of v: first[v] … first[v + 1] - 1 */
};

/* A way through the graph: edge i + 1 starts where edge i ends. */
struct path
{
    struct edge *edges;
    size_t n, cap;
};

void graph_init(struct graph *g, uint32_t n);
void graph_close(struct graph *g);
void graph_add(struct graph *g, uint32_t from, uint32_t to, uint32_t type,
               uint32_t label); /* an edge to itself is ignored */
void graph_index(struct graph *g);

/* component[v] for each vertex: equal if and only if each can be reached from
 * the other (Tarjan 1972). Returns how many there are. */
uint32_t graph_components(const struct graph *g, uint32_t mask,
                          uint32_t *component);

/* A shortest way from one vertex to another, over at least one edge, that stays
 * in the component of from. Takes the edges it looks at off *budget, and gives
 * up at 0. The path is replaced if and only if one is found. */
bool graph_shortest(const struct graph *g, uint32_t mask,
                    const uint32_t *component, uint32_t from, uint32_t to,
                    uint64_t *budget, struct path *path);

void path_close(struct path *p);

#endif
