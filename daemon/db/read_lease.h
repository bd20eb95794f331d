/* This node's read lease. While it lasts, no COMMIT returns anywhere before this node has *reached* it, so its
 * clients read their files without asking anybody (lib/directory/read_page.h). daemon/leader/readers.h is the other side.
 *
 *     holder   ASK_LEASE at t ---------------- 9/10 of ms -----------------> the lease ends
 *     leader        READ_LEASE: index, ms ----------------- ms ------------------> it waits no longer
 *
 * An entry is reached once it is published in the replica, or its database's slot is closed. A slot is opened by a
 * reader that has had to ask. It is closed for a large transaction, and for a replica that is slow or sick: then
 * that database's readers wait, and no writer does.
 *
 * A grant, even a renewal, counts only once its index is reached. So whatever fails, every commit is seen by all
 * reads after WIRE_SEEN_MS.
 *
 * Loop thread only. */
#ifndef FLOTILLA_READ_LEASE_H
#define FLOTILLA_READ_LEASE_H

#include "lib/format/entry.h"
#include "lib/directory/read_page.h"
#include "daemon/members/peers.h"

#define READ_LEASE_AWAITED 128

/* A transaction that a database with a slot has yet to publish. */
struct awaited_txn
{
    char db[DB_NAME_MAX + 1];
    _Atomic uint64_t *slot;
    uint64_t serial; /* the slot's value, but for READ_SLOT_OPEN */
    uint64_t txid, index, since;
    bool opens;
};

struct read_lease
{
    struct node *node;
    struct read_page *page; /* owned, as is fd; NULL: readers have to ask */
    int fd;
    bool is_wanted;
    uint64_t read_at, asked_at, until; /* node_clock() */
    uint64_t term;
    struct peer_request ask;
    uint64_t granted_index, granted_until; /* a grant whose index is not reached yet; or 0 */
    uint64_t told;                         /* the index that the leader has heard to be reached */
    uint16_t serial;
    struct awaited_txn awaited[READ_LEASE_AWAITED]; /* a ring, in the log's order */
    unsigned first, n_awaited;
};

/* Before the loop waits. */
void read_lease_step(struct read_lease *l);

/* The view may have changed. Call it before the members are told. */
void read_lease_follow(struct read_lease *l);

/* A client wants a fresh read. True: every COMMIT that has returned is applied from Raft's log here. */
bool read_lease_want(struct read_lease *l);

/* A reader has had to ask for this database, and its replica has caught up. */
void read_lease_open(struct read_lease *l, const char *db);

/* The record is being applied from the log. */
void read_lease_applies(struct read_lease *l, const struct record *rec);

/* This replica's files may not be what they were. NULL: those of any. */
void read_lease_shut(struct read_lease *l, const char *db);

#endif
