/* A client that stands in for its node's daemon: while that is away, the process
 * that wants to write does what the daemon would do, for one transaction at a
 * time and with the daemon's own code (lib/replica/replica.h), and commits through the
 * cluster's leader (ext/guest/leader_link.h).
 *
 *   the daemon                          the client stands in
 *   ---------------------------------   ------------------------------------
 *   has fence and WRITE lock            takes them: failover_lock
 *   asks the leader for the lock        asks the leader for the lock
 *   applies the ENTRYs before it        applies the ENTRYs before it
 *   gives the fence to the client       gives the fence to itself
 *         … SQLite writes frames …            … SQLite writes frames …
 *   collects and proposes               collects and proposes: failover_commit
 *         … SQLite publishes …                … SQLite publishes …
 *   takes the fence back, settles       the same, and lets go: failover_end
 *
 * So whoever comes next, the daemon or another client, finds the files as after
 * any transaction. Two clients of a directory exclude each other by fence and
 * WRITE lock, and keep a daemon that comes back waiting no longer than for one
 * transaction.
 *
 * What began with the daemon ends without it: a client that holds the lock when
 * the connection breaks takes over at its COMMIT (failover_commit), with the
 * same commit id, which no leader commits twice. If the daemon hangs instead, with
 * the files in its hands, the client does what it can without them, once the
 * cluster has another leader: it reads its own frames and commits (failover_commit_beside).
 * The daemon finds that out when it wakes.
 *
 * Thread rule: under the mutex of the replicated file, as the client. All
 * functions return enum flo_error. */
#ifndef FLOTILLA_EXT_FAILOVER_H
#define FLOTILLA_EXT_FAILOVER_H

#include <stdint.h>

#include "lib/wire/wire.h"

/* How long a guest waits for the fence and the WRITE lock before it checks for its daemon again. */
#define FAILOVER_FILES_MS 50

struct replicated;
struct failover;

/* Is there anybody else to go to? Reads the directory's member list. */
bool failover_possible(struct replicated *r);

/* The same for a connection that need not write. */
bool failover_has_members(struct replicated *r);

/* Did the leader refuse the last lock because this node's daemon has the files? Either that daemon has just
 * returned, or these are copies. */
bool failover_was_denied(const struct replicated *r);

/* If the leader refused the last lock because someone held it, its words about who. Otherwise NULL. */
const char *failover_holder(const struct replicated *r);

/* A write has waited in vain, and ends with this SQLite code. Returns that, or in a copy of a node's directory
 * SQLITE_READONLY, with an explanation. */
int failover_refuse_copy(struct replicated *r, int rc);

/* Have the write lock, with the replica at the position of the grant and the
 * fence given to number *grant. FLO_BUSY: the files are somebody else's now, or
 * the lock was not had by the deadline, or sqlite3_interrupt() was called
 * (*interrupted). Others: as leader_link_lock. */
int failover_lock(struct replicated *r, int64_t deadline, uint64_t *grant,
                  uint64_t *txid, bool *interrupted);

/* As INIT, for a first transaction whose daemon has gone: the replica has a page 1 afterwards.
 * The lock is not kept. */
int failover_init(struct replicated *r, uint32_t page_size, int64_t deadline);

/* The daemon gave the lock: it is back, if it was away. */
void failover_not_needed(struct replicated *r);

/* Commit what r->txn has asked for, whose lock failover_lock gave or a daemon that is gone. Returns
 * the outcome: FLO_UNKNOWN also while the files are somebody else's; then it may be called
 * again. */
int failover_commit(struct replicated *r, int64_t deadline);

/* For a part of a joint commit, failover_commit makes one attempt. True: it is to be called again. */
bool failover_is_committing(const struct replicated *r);

/* Has somebody else such a part's lock? The other parts then give theirs back, until their next attempt. */
bool failover_is_locked_out(const struct replicated *r);
void failover_give_way(struct replicated *r);

/* The outcome of that joint commit. */
void failover_learn(struct replicated *r, int outcome);

/* Has a leader said that all members read joint entries? */
bool failover_joins(const struct replicated *r);

/* The daemon has been told to commit a held transaction, and does not answer: has the cluster a
 * leader elsewhere that knows the outcome, or gives us the lock which the daemon has lost? Then
 * commit through that one. FLO_OK: committed; FLO_LOST: certainly not. FLO_UNKNOWN: the daemon's
 * answer counts, and this may be tried again. */
int failover_commit_beside(struct replicated *r, int64_t deadline);

/* The transaction is over, and r->fence unlocked. Nothing if not standing in. */
void failover_end(struct replicated *r);

/* Bring the replica to txid; 0: to all that is committed now, confirmed by a
 * majority. FLO_BUSY before the deadline: the daemon is back, and to be asked. */
int failover_read(struct replicated *r, uint64_t txid, int64_t deadline);

/* Ask the leader with this SEEN, once. */
int failover_seen(struct replicated *r, struct wire_msg *m, int64_t deadline);

/* Was it committed? FLO_OK, FLO_NOTFOUND: certainly not, FLO_UNKNOWN. text: as a daemon's would be. */
int failover_outcome(struct replicated *r, uint64_t txid, uint64_t commit_id,
                     int64_t deadline, wire_str text);

/* Does this thread open a database for itself? Its connections get nothing of
 * what the extension gives to applications. */
bool failover_inside(void);

/* At xClose. */
void failover_free(struct replicated *r);

#endif
