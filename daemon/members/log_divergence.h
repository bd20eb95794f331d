/* Is this node's log of the same history as the cluster's? It is not when the nodes came back from
 * copies of different moments, and those that lead now have the older ones: then this one may have
 * compacted entries that they never had, and raft cannot bring the two together. The log is set
 * aside, and the leader sends its own. What becomes of the databases: daemon/db/db_entry.c.
 *
 * Raft forgets its commit index in a restart, and would take such entries for a dead leader's proposals. So
 * the index is noted each second (daemon/base/disk_probe.h).
 *
 * A leader that has forgotten the terms of this node's time cannot tell it from one that was merely away.
 * Then the log is not set aside, because a node without one cannot vote. But raft/unproven has the index up to
 * which no entry counts as the cluster's: a decimal number and a newline. */
#ifndef FLOTILLA_LOG_DIVERGENCE_H
#define FLOTILLA_LOG_DIVERGENCE_H

#include <stdint.h>

struct lineage;
struct node;

struct log_divergence
{
    struct node *node;
    bool contradicted;      /* a leader has shown other entries than are committed here */
    uint64_t applied, term; /* this node had applied that, when ... */
    uint64_t since;         /* ... the leader had less; uv_now(); 0: it had not */
};

/* May a manifest with these terms replace the log? If not, it is to wait. */
bool log_divergence_admits(struct log_divergence *h, const struct lineage *leaders);

/* The index of raft/unproven, or 0. It reads the file. */
uint64_t log_divergence_unproven(const struct node *n);

/* The guard has found that: raft_guard_history.c. */
void log_divergence_contradicted(struct log_divergence *h);

#endif
