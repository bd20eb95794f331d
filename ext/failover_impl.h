/* What the parts of standing in share:
 *
 *   failover.c          the replica, the lock, the end, reading
 *   failover_commit.c   the commit
 *   failover_pending.c     of what several clients have left */
#ifndef FLOTILLA_EXT_FAILOVER_IMPL_H
#define FLOTILLA_EXT_FAILOVER_IMPL_H

#include <sys/types.h>

#include "core/entry.h"
#include "core/replica.h"
#include "ext/leader_link.h"
#include "ext/internal.h"

#define FAILOVER_AGAIN_MS 10 /* between two leaders, or two looks at the files */

struct failover
{
    struct leader_link link;
    pid_t pid; /* a forked child has nothing of this */
    bool looked, possible; /* is there another node to go to? */
    struct replica replica;
    bool open;
    struct leader_grant grant;
    bool granted;
    struct txn_builder txn; /* from collect on */
    struct parcel parcel;   /* its pages, if they are many */
    bool committed;
    bool interrupted; /* while it waited for the lock, by sqlite3_interrupt() */
    struct replica_pending left[REPLICA_PENDING_MAX]; /* failover_pending.c */
    unsigned n_left, n_committed; /* of them */
    bool overtaken;               /* somebody else has written instead */
    int64_t wal_at;   /* the last attempt to begin the WAL anew */
    bool wal_bounced; /* the writer was sent to take a fresh snapshot for it */
};

/* How core/replica.h opens it. */
enum failover_open { OPEN_ALONE, OPEN_AWAY, OPEN_BESIDE };

/* NULL: out of memory. */
struct failover *failover_of(struct replicated *r);

/* Waits for the files a moment, until the deadline at most. */
int failover_open(struct replicated *r, struct failover *s, enum failover_open how,
                 int64_t deadline);
void failover_close(struct failover *s);

/* A record of this database; anything else is FLO_PROTOCOL. */
int failover_decode(const struct failover *s, struct wire_blob bytes,
                   struct record *rec);

/* The leader's lock, with its entries going to on_entry. */
int failover_ask_lock(struct failover *s, const char *db, uint64_t txid,
                     int64_t deadline, link_entry_cb *on_entry);
void failover_give_lock_back(struct failover *s);

/* The lock that a daemon or a leader gave that is gone. Once: later there is
 * nothing to claim any more. */
int failover_claim(struct replicated *r, struct failover *s, uint64_t txid, int64_t deadline);

/* Before the pages of a transaction are collected: where many of them go. How many bytes may
 * they have? */
uint64_t failover_offer_parcel(const struct replicated *r, struct failover *s);

/* To the leader, under the grant. */
int failover_propose(struct failover *s, int64_t deadline);

/* What was collected is over. */
void failover_drop_records(struct failover *s);

/* Asking again would change nothing. */
bool failover_is_final(int rc);

/* Before the next attempt, maybe at another leader. False: time is up. */
bool failover_again(struct failover *s, int64_t deadline);

/* Count it, and keep the reason; returns rc. */
int failover_finish(struct replicated *r, struct failover *s, int rc);

#endif
