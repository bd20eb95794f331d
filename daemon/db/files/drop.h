/* Removing a database from the whole cluster: FLOTILLA DROP, in one order.
 *
 *   ASK     --leader ready--> LOCK      the write lock, first come, first served
 *   LOCK    --granted-------> PROPOSED  nobody writes: DROP goes into raft's log
 *   LOCK    --granted again-> AGAIN     if the leader does not check lives: this node does
 *   PROPOSED --committed----> INDEX     where in the log is that?
 *   INDEX   --answer--------> SPREAD    all nodes that are connected come there, and
 *                                       have removed the files: done
 *
 * An order removes one life (lib/base/life.h): that which the leader names in its first answer.
 *
 * A writer is waited for, DROP_WAIT_MS at most, as by PostgreSQL's DROP DATABASE;
 * then the order is refused and nothing was changed. Readers are not: they keep the
 * files that they have open until they look for them again.
 *
 * Whoever is told that it is done can make a database of that name on any node that is
 * there. Failure modes: leadership moves: the lock is asked for again, or the proposal
 * sent again (proposal.h); a node is away or slow: SPREAD ends after a while, and the
 * text says whose turn it is. On a full disk nobody gets the lock, and none is needed.
 * Loop thread only. */
#ifndef FLOTILLA_DROP_H
#define FLOTILLA_DROP_H

#include "lib/base/position.h"

#define DROP_WAIT_MS 5000
#define DROP_TEXT 400

struct node;
struct drop;

/* Begin; name is copied. done is called once, not before this returns, with what to
 * tell: FLO_OK; FLO_NOTFOUND; FLO_BUSY: somebody writes; FLO_INVALID; FLO_NOLEADER;
 * FLO_SHUTDOWN; FLO_UNKNOWN. NULL: out of memory. */
struct drop *drop_begin(struct node *n, const char *name, void *data,
                        void (*done)(void *data, int rc, const char *text));

/* Right after that: the caller has the write lock under this number, and the database is to be dropped
 * only at this position. Else done gets FLO_LOST. */
void drop_use_lock(struct drop *d, uint64_t grant, struct position at);

/* done is not called. What was proposed goes on. */
void drop_forget(struct drop *d);

#endif
