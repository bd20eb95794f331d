/* What may come into raft's log. A node counts for an index only if its own disk can rebuild every
 * database up to there, and it never gives that up. tests/model/ checks these rules.
 *
 *   a transaction or a change of    comes in if no database lacks pages (db_lack.h), and its own parcel
 *   members, not yet committed      is on the disk. That holds for the leader, too
 *   the same, once it is committed  comes in: this node's answer decides nothing any more
 *   a manifest                      is committed too. But first the log that it replaces is applied and synced
 *   any other entry                 comes in, because it needs no pages
 *
 * So a node that lacks pages keeps its other databases current, and can rebuild whatever may
 * still need its answer. It votes and may be elected like any other.
 *
 * While an entry waits, the follower tells the leader what it needs (daemon/leader/leader_need.c). The
 * leader sends the parcel, or waives pages that nobody has. */
#ifndef FLOTILLA_GATE_H
#define FLOTILLA_GATE_H

#include "lib/format/entry.h"
#include "daemon/members/peers.h"
#include "daemon/raft/raft_guard.h"

struct gate
{
    struct node *node;
    uint64_t counted_index; /* the last entry that came in before it was committed */
    uint64_t bare_index;    /* the last committed record that came in without its parcel */
    uint64_t waived_parcels[WIRE_PARTS_MAX]; /* the commit ids of the last parcels that the leader has waived */
    unsigned n_waived;
    uint64_t stalled_since; /* uv_now(); see node.is_stalled */

    struct wire_msg need, asked; /* for the entry that waits; type 0: no entry waits */
    struct peer_request ask;
    uint64_t ask_at; /* uv_now() */
};

/* On a follower. False: ask again later. True: the caller must store the entry. */
bool gate_admits_entry(struct gate *g, const struct raft_arrival *a);

/* The same for a manifest. shared: the last index of this node's log that the manifest includes. */
bool gate_admits_manifest(struct gate *g, uint64_t index, uint64_t shared);

/* On the leader: may it append this transaction's record, or a change of members? */
bool gate_admits_own(const struct node *n, const struct record *rec);
bool gate_admits_change(const struct node *n);

/* The leader has just appended that record. */
void gate_appended(struct node *n, const struct record *rec);

/* Bring node.lack up to date, and tell the members if it has changed. */
void gate_report(struct node *n);

#endif
