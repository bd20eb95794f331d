/* Is this node's log of the same history as the cluster's? It is not when the nodes came back from
 * copies of different moments, and those that lead now have the older ones: then this one may have
 * compacted entries that they never had, and raft cannot bring the two together. The log is set
 * aside, and the leader sends its own. What becomes of the databases: daemon/db/db_entry.c. */
#ifndef FLOTILLA_LOG_DIVERGENCE_H
#define FLOTILLA_LOG_DIVERGENCE_H

#include <stdbool.h>
#include <stdint.h>

struct node;

struct log_divergence
{
    struct node *node;
    bool contradicted;      /* a leader has shown other entries than are committed here */
    uint64_t applied, term; /* this node had applied that, when ... */
    uint64_t since;         /* ... the leader had less; uv_now(); 0: it had not */
};

void log_divergence_init(struct log_divergence *h, struct node *n);

/* The guard has found that: raft_guard_history.c. */
void log_divergence_contradicted(struct log_divergence *h);

/* Ends the process, and starts it again, if it is not. */
void log_divergence_tick(struct log_divergence *h);

#endif
