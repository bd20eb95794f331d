/* What raft's log had behind its manifest when the node started.
 *
 * Raft applies those entries only once a new leader has committed. But that may need a follower which
 * first needs pages from this node. So the node looks ahead: for the parcels that it must keep, and
 * for the position of a replica that has lost it with the power. Zeroed, it is empty. */
#ifndef FLOTILLA_LOG_TAIL_H
#define FLOTILLA_LOG_TAIL_H

#include "core/buf.h"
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
void log_tail_close(struct log_tail *t);

/* Among the entries that are not applied yet: the database's first transaction that ends with this
 * checksum, or 0; and whether one drops it. */
uint64_t log_tail_find(const struct db *db, uint64_t checksum);
bool log_tail_drops(const struct db *db);

#endif
