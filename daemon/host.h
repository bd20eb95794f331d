/* A node with all its parts: everything that one flotillad hosts.
 *
 *   sessions (clients) ──> txn ──> proposal ──> peers ──> leader ──> raft
 *   raft ──> fsm ──> db ──> replica (its worker)            └─ lockq
 *   guests ──> leader, resync: clients that stand in for their own node
 *   peers ──> resync <──> db;  upkeep: checkpoints, durability, disk space;
 *   scrub: every page against its hash
 *   raft ──> fsm ──> history ──> the archiver's process: every moment, and off the cluster
 *   http ──> kv ──> its worker process ──> sessions: the key-value API
 *   raft ──> fsm ──> members ──> transport, peers;  membership: changes of them
 *
 * base/node.h has how the parts see each other. */
#ifndef FLOTILLA_HOST_H
#define FLOTILLA_HOST_H

#include "daemon/base/node.h"

extern const struct node_hooks host_hooks;

/* Start a node from modules_new_node(). After an error, node.errmsg has one line, and the process has to end. */
int host_start(struct node *n, uv_loop_t *loop, const struct settings *s);

/* Leave: drain (drain.h), then close; the loop then runs out of handles. The
 * second call stops at once. */
void node_stop(struct node *n);

/* Close from the outside inwards, without waiting for anybody. */
void node_close(struct node *n);

/* For host_raft.c: the loop is about to wait, so an idle node looks whether it still is; Raft has ticked. */
void host_look_for_work(struct node *n);
void host_raft_ticked(void *node);

#endif
