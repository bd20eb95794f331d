/* What raft's log had behind its manifest when the node started.
 *
 * Raft applies those entries only once a new leader has committed. But that may need a follower which
 * first needs pages from this node. So the node looks ahead: for the parcels that it must keep, and
 * for the position of a replica that has lost it with the power. A zeroed log_tail is empty. */
#ifndef FLOTILLA_LOG_TAIL_H
#define FLOTILLA_LOG_TAIL_H

#include "lib/base/buf.h"
#include "daemon/journal/journal.h"

struct db;
struct node;

struct log_tail
{
    struct buf records; /* owned */
};

/* Before raft_start. FLO_NOMEM. */
int log_tail_read(struct node *n, const struct journal_content *log);

/* Once the log is replayed. Idempotent. */
void log_tail_close(struct node *n);

/* The txid of the database's first unapplied transaction that ends with this checksum, or 0. */
uint64_t log_tail_find(const struct db *db, uint64_t checksum);

/* Does an unapplied entry drop the database? */
bool log_tail_drops(const struct db *db);

#endif
