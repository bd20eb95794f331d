/* What the parts of a client's write transaction share:
 *
 *   txn.c            its life, and what happens to all of them
 *   txn_lock.c       getting the lock, keeping it under a new leader
 *   txn_renew.c      keeping it while the client works
 *   txn_commit.c     COMMIT
 *   txn_parcel.c     one that is too large for raft's log
 *   txn_takeback.c   the fence comes back */
#ifndef FLOTILLA_TXN_IMPL_H
#define FLOTILLA_TXN_IMPL_H

#include "daemon/base/node.h"
#include "daemon/clients/txn.h"

/* ---- txn.c -------------------------------------------------------------------- */

uint64_t txn_now(const struct txn *t); /* uv_now() */

/* The one place where the state changes; by the diagram in txn.h. */
void txn_enter(struct txn *t, enum txn_state next);

_Noreturn void txn_out_of_memory(void);

/* Back to IDLE; an orphan ends here. */
void txn_idle(struct txn *t);

/* Work on the replica, on its worker; done() is called on the loop, and frees
 * it. */
struct txn_job
{
    struct job job;
    struct txn *t;
    struct replica *replica;
    uint32_t last_frame, n_pages;
    uint8_t header[24];
    bool may_be_large; /* all members know parcels */
    bool settle;
    bool begins_wal; /* upkeep_begins_wal */
    int rc;
};

struct txn_job *txn_job_new(struct txn *t, void (*run)(struct job *),
                            void (*done)(struct job *));

/* Have the frames up to j->last_frame read: on the loop if they are few, and few pages are
 * cut off, else by the worker. */
void txn_collect(struct db *db, struct txn_job *j);

/* Why its pages do not go to the others. */
void txn_log_not_collected(const struct txn *t, int rc);

/* More than this is published by the worker, not on the loop. */
#define INLINE_BYTES (256u << 10)

/* Worker: before and after the pages are collected. Returns how much they may be. */
uint64_t txn_offer_parcel(struct txn_job *j);
void txn_close_parcel(struct txn_job *j);

/* Loop: before that job is posted. */
void txn_begin_filling(struct txn *t, struct txn_job *j);

/* What is in the parcel already can be sent. */
void txn_spread_early(struct txn *t);

/* The pages are collected, or could not be (rc). If there is a parcel, have a majority get it.
 * then may be called at once. */
void txn_spread(struct txn *t, const struct txn_builder *b, int rc,
                void (*then)(struct txn *t, int rc));

/* If `then` is still to be called, it is not any more. */
bool txn_end_spread(struct txn *t);

/* It will not be committed. */
void txn_drop_parcel(struct txn *t, const struct txn_builder *b);

/* What was built for COMMIT, if anything. */
void txn_drop_records(struct txn *t);

/* ---- txn_lock.c ----------------------------------------------------------------- */

/* For a group's own: it waits for its members, and is not counted itself. */
void txn_lock_for_group(struct txn *t, struct db *db, uint64_t deadline);

/* Ask the leader for the lock, if there is one, and the replica is good. */
void txn_ask(struct txn *t);

/* What is granted all the same is given back by peers.c. */
void txn_stop_asking(struct txn *t);

/* The lock is not had: QUEUED or CATCHUP without the fence. */
void txn_refuse(struct txn *t, int rc, const char *text);

void txn_tell_leader_released(struct txn *t);

/* Give back a grant that txn_keep_for_init has kept, if there is one. */
void txn_keep_no_more(struct txn *t);

/* CATCHUP: if the lock has been of no use here for a while, let others have it. */
void txn_give_way(struct txn *t);

/* The lock that the last leader gave, of the one that leads now. */
void txn_claim(struct txn *t);

/* It goes on: of the leader that gave the lock, more time for it. */
void txn_ask_for_more(struct txn *t);

/* ---- txn_commit.c ---------------------------------------------------------------- */

void txn_propose(struct txn *t);
void txn_answer_commit(struct txn *t, int rc, uint64_t txid);

/* For the statistics. */
void txn_count_commit(struct txn *t, int rc);

/* ---- txn_takeback.c -------------------------------------------------------------- */

void txn_takeback(struct txn *t);

/* The client keeps the fence: one line. */
void txn_say_stuck(struct txn *t);

#endif
