/* What the parts of failover share:
 *
 *   failover.c          the replica, the lock, the end, reading
 *   failover_commit.c   the commit */
#ifndef FLOTILLA_EXT_FAILOVER_IMPL_H
#define FLOTILLA_EXT_FAILOVER_IMPL_H

#include <sys/types.h>

#include "lib/format/entry.h"
#include "lib/replica/replica.h"
#include "ext/guest/leader_link.h"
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
    struct commit commit;
    struct replica_pending pending; /* as they were found in the WAL */
    struct txn_builder txn;         /* from collect on */
    struct parcel parcel;           /* its pages, if they are many */
    bool committed;                 /* a held transaction is, and SQLite publishes it */
    bool is_locked_out;             /* the last attempt at a joint commit's part has found its lock taken */
    bool interrupted; /* while it waited for the lock, by sqlite3_interrupt() */
    int64_t came_us;  /* when this guest began to wait for the files; 0: not waiting */
    int64_t wal_at;   /* the last attempt to begin the WAL anew */
    bool wal_bounced; /* the writer was sent to take a fresh snapshot for it */
};

/* NULL: out of memory. */
struct failover *failover_of(struct replicated *r);

/* Waits for the files a moment, until the deadline at most. has_fence: by r->fence, and what was
 * written under it stays. */
int failover_open(struct replicated *r, struct failover *s, bool has_fence, int64_t deadline);
int failover_open_beside(struct replicated *r, struct failover *s);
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

/* One attempt to commit s->txn under the grant. Its outcome; FLO_BUSY: it was not taken. */
int failover_propose_once(struct failover *s, int64_t deadline);

/* What was collected is over. */
void failover_drop_records(struct failover *s);

/* Open the replica in turn with other guests. FLO_BUSY: somebody else has it. */
int failover_open_free(struct replicated *r, struct failover *s, int64_t deadline);

#endif
