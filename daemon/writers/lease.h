/* A lease: this node has the cluster's write lock of a database, for all of its clients.
 *
 *   NONE --a turn waits--> ASKING --the leader grants it--> HELD --nobody is next--> NONE
 *                                                           |  ^
 *                     the replica is where the grant says   v  |   the fence is back
 *                                                        LENT --> RETURNING
 *
 * While it is LENT, clients have the fence under one grant number, and the lease owns the replica.
 * The grant is for one turn (turn.h) alone, or it is shared: then the clients hand the fence on
 * among themselves (ext/commit/group_commit.c), each writing behind the others' pending transactions.
 * Either way the lease commits what they write, by the rules of lib/replica/commit_rules.h.
 *
 * Turns are served in the order in which they came. The lease goes from one turn to the next
 * without the leader, for LEASE_MS at most. Once another node wants the lock, only those are
 * served that were waiting when it was granted.
 *
 * A follower that is far from the leader, and the only node that writes, renews its lease with each
 * commit, and keeps it for RENEWED_MS even without clients.
 *
 * A transaction that only reads, or fails, makes no proposal that would reveal stale data. So a turn is
 * served only if it came before any leader could give the lock to another node. Loop thread only. */
#ifndef FLOTILLA_LEASE_H
#define FLOTILLA_LEASE_H

#include <stdint.h>

#include "lib/format/entry.h"
#include "daemon/status/status.h"

struct db;
struct holder;
struct node;

/* ---- Events ---------------------------------------------------------------------------- */

/* A leader is ready, maybe another one; and at each tick. */
void leases_kick(struct node *n);

/* At each tick: a lease whose client works is renewed. */
void leases_renew(struct node *n);

/* Raft has returned: go on with what happened within it. */
void leases_go_on(struct node *n);

/* This process stood still: another leader may have given the lock to others. */
void leases_stood_still(struct node *n);

/* WANTED from the leader. Returns whether a client is writing under that grant. */
bool leases_wanted(struct node *n, uint64_t term, uint64_t number, bool is_probe);

/* HOLDER from the leader. Takes no step. */
void lease_hear_holder(struct db *db, const struct holder *h);

/* FRESH from the leader. */
void leases_hear_fresh(struct node *n, uint64_t request, uint64_t ms);

/* REVOKED from the leader. */
void leases_revoked(struct node *n, uint64_t term, uint64_t number);

/* The node drains: turns that wait are refused with FLO_SHUTDOWN; later the others lose the
 * fence. */
void leases_refuse_waiting(struct node *n);
void leases_take_back(struct node *n);

/* Readers keep db's WAL from being restarted: waiting turns are sent away with FLO_STALE, and
 * come back with a new snapshot. */
void lease_send_back(struct db *db);

/* The database goes away, or the node stops: no client is waited for any more. */
void lease_db_closed(struct db *db);

/* Raft has applied a record while the lease owns the replica. True: the lease is committing it,
 * and sees to the replica. */
bool lease_applied(struct db *db, const struct record *rec);

/* ---- Questions ------------------------------------------------------------------------- */

/* Is a lease held, or the fence away? */
bool leases_in_use(const struct node *n);

/* Has a lease the grant with this number of the leader's? */
bool leases_have(const struct node *n, uint64_t number);

/* Does a client of this node have its lock, or wait for it? */
bool lease_has_clients(const struct db *db);

/* Is it kept for a client that has given the fence back? For a first transaction, which waits for
 * its page 1? */
bool lease_is_reserved(const struct db *db);
bool lease_awaits_init(const struct db *db);

/* No client of this node has been told of a later commit. */
uint64_t lease_newest_txid(const struct db *db);

/* The client that has the lock, and the one that keeps the fence without it; or 0. */
uint32_t lease_writer_pid(const struct db *db);
uint32_t lease_stuck_pid(const struct db *db);

/* The client whose commit is held until its outcome is known, and for how long so far; or 0. */
uint32_t lease_held_pid(const struct db *db, uint64_t *ms);

/* The turns that wait, less the one that stands for them in this node's own queue as the leader. */
uint32_t lease_waiters(const struct db *db);

void leases_status(const struct node *n, struct buffer_status *s);

/* One that has the lock, if there is any; else one that is stuck. */
struct blocker leases_blocker(const struct node *n);

#endif
