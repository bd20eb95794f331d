/* What the leader does for the cluster: queue the write lock, take proposals
 * to raft, confirm read indexes.
 *
 * Every node has this service; it answers FLO_NOTLEADER unless the node leads
 * and is ready, i.e. a barrier of its own term was applied, so that it has
 * applied everything its log may hold (raft dissertation, section 6.4 and 3.6).
 * Requests come from members, this node included. Loop thread only. */
#ifndef FLOTILLA_LEADER_H
#define FLOTILLA_LEADER_H

#include <stdint.h>

#include "lib/wire/wire.h"
#include "daemon/base/holder.h"
#include "daemon/db/lockq.h"
#include "daemon/leader/mandate.h"
#include "daemon/leader/prefer.h"
#include "daemon/leader/reach.h"
#include "daemon/leader/readers.h"
#include "daemon/members/peers.h"
#include "daemon/raft/raft_guard.h"

struct node;
struct db;

/* Linearizable reads, and the question whether this node leads; leader_read.c. */
struct reads
{
    struct read_round *rounds; /* owned; under way, the newest first */
    unsigned n_rounds;
    struct read_req *waiting;   /* owned; for the next round */
    struct read_req *confirmed; /* owned; these wait for their index, and guests for room */
    size_t room; /* bytes that guests may be sent until the next tick */
};

struct leader
{
    struct node *node;
    uint64_t barrier_term; /* the term a barrier was submitted in */
    bool barrier_pending;
    uint64_t ready_term; /* 0: not ready */
    uint64_t ready_index;
    uint64_t takeover_until;         /* at least, unless all members follow; 0: it is over */
    struct deferred_offer *deferred; /* owned; until then */
    struct mandate mandate;
    unsigned majority; /* as last seen, on any node */
    bool paused; /* for databases that wake up meanwhile */
    bool doubting; /* this process stood still: another may lead by now */
    struct raft_barrier barrier;
    struct reads reads;
    struct readers readers;
    struct reach reach;
    struct prefer prefer;
    uint64_t next_grant;
    unsigned inflight; /* entries in raft's hands */
    unsigned creating; /* of these, CREATEs and DROPs */
    struct relay *relays; /* leader_parcel.c */
    struct kept_part *parts; /* owned; leader_joint.c */
};

int leader_init(struct node *n);

/* raft's state may have changed. */
void leader_changed(struct leader *l);

/* Does this node lead, is it ready, and does it mean to stay? */
bool leader_serves(const struct leader *l);

/* PEER_LOCK, CANCEL, a proposal, PEER_RELEASE, READ_INDEX, NEED from member `from`; or,
 * with GUEST_READ instead of READ_INDEX, from a guest link (client_links.h), to which
 * all that it lacks is sent before the answer, or FLO_STALE. */
void leader_handle(struct leader *l, uint32_t from, const struct wire_msg *m);

/* From this node's own lease: a batch that follows the proposal under way, whose last transaction has
 * that commit id. There is no answer: the lease proposes it again in its turn. Unless FLO_OK is
 * returned, it was not taken. */
int leader_propose_behind(struct db *db, uint64_t grant, uint64_t commit_id, const struct buf *records,
                          enum wire_keep keep);

/* The records of the one proposal under way, if it is a follower's that this node's clients may write behind
 * (daemon/writers/ride.c); else NULL. */
const struct buf *leader_foreign_group(const struct db *db);

/* PARCEL from a guest. */
void leader_take_parcel(struct leader *l, uint32_t from, const struct wire_msg *m);

/* A member has reported, which may end the takeover. */
void leader_heard(struct leader *l);

/* A member's link, or a guest's, is gone. */
void leader_drop_node(struct leader *l, uint32_t id);

/* From node_look_for_stall: another may lead by now. ran_ms: of that time this thread had a
 * processor. */
void leader_stood_still(struct leader *l, uint64_t still_ms, uint64_t ran_ms);

/* Prepare a database's queue; and end it. */
void leader_db_init(struct leader *l, struct db *db);
void leader_db_close(struct db *db);

/* HOLDER. False: it is not from the node that this leader has granted the lock to. */
bool leader_hear_holder(struct leader *l, struct db *db, uint32_t from, const struct holder *h);

#endif
