/* What a commit is: its states, its legal moves, and what each answer means.
 *
 * A commit is one transaction, or a batch of them that is committed whole or not at all. Its
 * frames are in the WAL behind the last commit, where no reader looks.
 *
 *            begin            collected           sent
 *     IDLE --------> WRITTEN -----------> READY --------> PROPOSED
 *       ^               |                  |  ^--------------'|  not taken, or no answer
 *       |               v                  v                  v
 *       '---- end ---- DECIDED <-----------+------------------'
 *
 *   WRITTEN    the driver reads the pages, and brings a parcel of them to a majority
 *   READY      the driver sends the records to a leader, as soon as there is one
 *   PROPOSED   a leader has been sent all of them
 *   DECIDED    the driver publishes the frames if outcome is FLO_OK, and else makes sure that
 *              nobody finds them. Only then does it tell the applications
 *
 * The table of moves and the table of answers are at the top of commit_rules.c.
 *
 * IN DOUBT. Once a proposal has gone unanswered, a leader may have it, and "not committed" would
 * be a guess. Two things end the doubt: a leader's verdict, and the transaction's place in the log.
 * A new grant of the write lock does not, because a dead daemon's proposal can arrive after it.
 * Whatever else ends a commit in doubt makes it FLO_UNKNOWN.
 *
 * TWO PROCEDURES. SQLite lets a VFS refuse a commit at two moments, so a client asks in one of
 * two ways. The rules are the same for both.
 *
 *                  held (WIRE_COMMIT)                pending (WIRE_PENDING)
 *   SQLite waits   in the write of the commit frame  in SQLITE_FCNTL_COMMIT_PHASETWO
 *   frame header   is held back in memory            has the commit id in place of the salt
 *   the fence      stays with the client             goes to the next client, who writes behind it
 *   published by   the client's SQLite               the driver, a batch at a time
 *
 * No I/O and no clock: the drivers have those. They are the daemon (daemon/writers/commit.c and
 * daemon/members/proposal.c) and a client without its daemon (ext/guest/failover_commit.c). A client
 * follows its own transaction by the same rules, with its daemon in the leader's place
 * (ext/commit/commit.c). */
#ifndef FLOTILLA_COMMIT_RULES_H
#define FLOTILLA_COMMIT_RULES_H

#include <stdint.h>

#define COMMIT_BATCH_MAX 64

enum commit_state { COMMIT_IDLE, COMMIT_WRITTEN, COMMIT_READY, COMMIT_PROPOSED, COMMIT_DECIDED };

/* Consecutive transactions, each known by its txid and its commit id. */
struct commit_batch
{
    uint64_t txid; /* of the first */
    unsigned n;
    uint64_t ids[COMMIT_BATCH_MAX];
};

/* What makes a commit one part of a joint commit: the fields of WIRE_PART. Zeroed, it stands alone. */
struct commit_part
{
    uint64_t joint;
    uint32_t n_parts, wait_ms;
};

/* Zeroed: IDLE. Drivers read it, and change it only through the functions below. */
struct commit
{
    enum commit_state state;
    struct commit_batch batch; /* empty until it is known, and for what is no transaction */
    unsigned n_seen;           /* of these, so many were seen in the log */
    bool in_doubt;
    int outcome; /* DECIDED: FLO_OK, FLO_UNKNOWN, or why it is certainly not committed */
};

/* The frames are in the WAL. */
void commit_begin(struct commit *c);

/* The same, but a daemon that is gone may have proposed this batch, or its beginning. */
void commit_resume(struct commit *c, const struct commit_batch *batch);

/* The records of this batch are built, or could not be (rc). FLO_DUPLICATE: the client has
 * published it already. Not after a part of the batch was seen in the log. */
void commit_collected(struct commit *c, const struct commit_batch *batch, int rc);

/* The last record is on its way to a leader. */
void commit_sent(struct commit *c);

/* The leader's answer to it; FLO_UNKNOWN also if none came. */
void commit_answered(struct commit *c, int rc);

/* The log has this transaction of the same database. To be called in the log's order. If only the
 * beginning of the batch turns out committed, the batch is cut to that. */
void commit_saw(struct commit *c, uint64_t txid, uint64_t commit_id);

/* A client without its daemon has the write lock anew, with the database at txid. It has seen the
 * log up to there. */
void commit_locked(struct commit *c, uint64_t txid);

/* The outcome that another driver of the same commit has found, which must hold for all attempts so
 * far. FLO_UNKNOWN decides nothing, and leaves the commit in doubt. */
void commit_learned(struct commit *c, int outcome);

/* For a part of a joint commit: the outcome of the whole, which replaces a doubt of its own. */
void commit_follow(struct commit *c, int outcome);

/* The driver stops trying, for this reason. No effect once it is DECIDED. */
void commit_give_up(struct commit *c, int why);

void commit_end(struct commit *c);

/* 0: the batch is empty. */
uint64_t commit_last_txid(const struct commit *c);

bool commit_has(const struct commit *c, uint64_t txid, uint64_t commit_id);

/* Of a commit that failed: the outcome of a transaction in the batch, or written behind it and
 * never sent. */
int commit_outcome_of(const struct commit *c, uint64_t txid);

#endif
