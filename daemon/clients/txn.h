/* A write transaction of a client of this node, from LOCK to RELEASE.
 *
 *   IDLE --LOCK--> QUEUED --PEER_GRANT--> CATCHUP --replica is there--> HELD
 *   QUEUED, CATCHUP --timeout, CANCEL, refused--> IDLE
 *   CATCHUP --the replica does not move--> QUEUED
 *   HELD --COMMIT--> COLLECT --> PROPOSED --committed--> PUBLISH
 *   COLLECT, PROPOSED --refused, or the outcome is unknown--> HELD
 *   COLLECT --its client had it committed without this node--> HELD
 *   HELD --RELEASE with linger--> LINGER --LOCK--> HELD
 *   HELD, LINGER, PUBLISH --RELEASE, timer, client gone--> TAKEBACK, or if raft
 *                                                          committed it SETTLE
 *   TAKEBACK --raft committed it meanwhile--> SETTLE
 *   TAKEBACK, SETTLE --the fence is ours--> IDLE
 *
 * The first one of a database keeps the leader's grant while page 1 is committed:
 *
 *   HELD --INIT--> TAKEBACK --> IDLE --LOCK--> QUEUED --at once--> CATCHUP
 *
 * One that shares the lock with others (group.h):
 *
 *   IDLE --SHARE--> QUEUED --the group has the lock--> IDLE
 *   IDLE --LEFT--> LEFT --decided--> IDLE
 *
 * From HELD to the end of TAKEBACK/SETTLE the transaction is db->writer, and
 * nothing else writes to the replica. The client's death changes nothing but
 * who is told: what raft committed is settled by the daemon. Loop thread. */
#ifndef FLOTILLA_TXN_H
#define FLOTILLA_TXN_H

#include <stdbool.h>
#include <stdint.h>
#include <uv.h>

#include "core/txn_builder.h"
#include "daemon/clients/activity.h"
#include "daemon/clients/waiting.h"
#include "daemon/db/db.h"
#include "daemon/members/proposal.h"

enum txn_state {
    TXN_IDLE,
    TXN_QUEUED,
    TXN_CATCHUP,
    TXN_HELD,
    TXN_LINGER,
    TXN_COLLECT,
    TXN_PROPOSED,
    TXN_PUBLISH,
    TXN_TAKEBACK,
    TXN_SETTLE,
    TXN_LEFT
};

/* Does the client work that has the lock? See txn_renew.c. */
struct txn_watch
{
    struct activity client;
    uint64_t grant; /* it is watched under this one; 0: under none yet */
    uint64_t since; /* uv_now() */
    bool spoke;     /* it has sent something, whatever it is */
    bool worked;    /* in the last part of its time */
    bool told;      /* that it takes long; logged */
};

struct txn;

/* What a COMMIT needs more than a client that waits. */
struct txn_pages
{
    struct txn_builder builder;
    struct parcel parcel;  /* what is too large for raft's log; the worker's */
    bool filling;          /* the worker does that */
    struct replication *spread; /* it is on its way to the others */
    void (*on_spread)(struct txn *t, int rc);
};

struct txn
{
    struct node *node;
    struct db *db;
    enum txn_state state;
    bool orphan;    /* the client is gone; freed when IDLE */
    bool revoked;   /* the leader took the lock back */
    bool stale;     /* the process stood still since it was granted: good for what
                       the client has begun, for nothing new */
    bool cancelled; /* CANCEL or deadline while the fence is being given */
    bool released;  /* RELEASE before the answer to COMMIT */
    bool stuck;     /* the client keeps the fence; logged */
    uint32_t pid;   /* the client's, for status */
    uint32_t said_pid; /* as it knows itself */
    struct txn_watch watch;
    uint64_t since; /* uv_now() when TAKEBACK began */

    uint64_t deadline; /* of LOCK; uv_now() */
    bool try_only;     /* LOCK with timeout 0 */
    bool in_use;       /* it was refused with WIRE_IN_USE */
    bool fresh;        /* may be answered FLO_STALE */
    bool shares;       /* the lock of its database's group */
    bool is_awaited;   /* it was told of the group's grant, and has not written yet */
    /* When it is LEFT: */
    struct txn *next_left;
    uint32_t last_frame; /* 0: it has written nothing */
    uint64_t txid;
    bool asked;        /* ask is under way */
    struct peer_request ask;
    uint64_t leader_term, leader_grant;
    uint32_t leader_id;
    const struct db *kept; /* whose grant it keeps for its next LOCK; or NULL */
    struct position base; /* where the grant says the database is */
    struct db_waiter wait;     /* while CATCHUP */
    uint64_t moved_at; /* uv_now(); the replica's last move, while CATCHUP */
    struct waiting_place place; /* while QUEUED */
    uv_timer_t *timer; /* malloc'd; closed with the txn */

    uint64_t grant; /* this node's number, in the fence */
    uint64_t commit_id;
    struct txn_pages *pages; /* owned; from COMMIT on */
    bool built;
    struct proposal proposal;
    bool committed;
    bool open; /* the outcome of COMMIT was reported as unknown */
    uint64_t committed_at; /* uv_hrtime at COMMIT */

    struct txn *prev, *next; /* node's list */
    void *data;              /* the session */
    /* Told to the session, unless orphan. rc FLO_OK: the lock is granted. */
    void (*on_lock)(struct txn *t, int rc, const char *text);
    void (*on_commit)(struct txn *t, int rc, uint64_t txid);
    /* A group's own: the replica is the daemon's again. Else NULL. */
    void (*on_end)(struct txn *t);
};

int txn_init(struct txn *t, struct node *n);

/* The client is gone, or the session closes: t goes on by itself until it is
 * IDLE and then calls free(t) (it must be malloc'd alone). */
void txn_abandon(struct txn *t);

/* FLO_OK: on_lock follows (maybe at once). FLO_BUSY: not IDLE or LINGER. */
int txn_lock(struct txn *t, struct db *db, unsigned timeout_ms, bool fresh, bool shares);
void txn_cancel(struct txn *t);
int txn_commit(struct txn *t, uint64_t grant, uint64_t commit_id,
               uint32_t last_frame, uint32_t n_pages, const uint8_t header[24]);
void txn_release(struct txn *t, uint64_t grant, unsigned linger_ms);
/* The client does not want a large COMMIT or LEFT any more: it is answered with FLO_BUSY,
 * if it is not proposed yet. */
void txn_interrupt(struct txn *t);

/* Can a lock outlast the commit of page 1? Not under a leader of the first release. */
bool txns_lock_new(const struct node *n);

/* INIT: if t holds the lock of db, which has no pages, the replica comes back to the daemon, and
 * the leader's grant is kept until t's next LOCK, RELEASE or end. */
void txn_keep_for_init(struct txn *t, const struct db *db);
bool txns_keep(const struct db *db);

/* Those that wait ask the leader, in the order in which they came: one is ready
 * (maybe another one), or a link came up. */
void txns_kick(struct node *n);

/* Those that have the lock: whose client works keeps it. */
void txns_renew(struct node *n);

/* A lame duck: those that have no lock yet are refused with FLO_SHUTDOWN; and
 * those that have it too long lose it. */
void txns_refuse_waiting(struct node *n);
void txns_take_back(struct node *n);

/* This process stood still: another leader may have given the lock to others. */
void txns_stood_still(struct node *n);

/* Is one beyond QUEUED, and not over? */
bool txns_writing(const struct node *n);

/* Has a transaction this lock of the leader's? */
bool txns_have_grant(const struct node *n, uint64_t grant);

/* Is a client writing under it? Not if its transaction is proposed: the lock is free soon then. */
bool txns_use_grant(const struct node *n, uint64_t grant);

/* REVOKED from the leader. */
void txns_revoked(struct node *n, uint64_t term, uint64_t grant);

/* Readers keep db's WAL from being restarted: send the waiting writers of this
 * node away, who come back with a new snapshot. */
void txns_bounce(struct db *db);

/* The database goes away, or the node stops: end what can be ended now, do not
 * wait for clients any more. */
void txns_db_closed(struct db *db);

/* raft applied a record of this node's: true when it is t's own. */
bool txn_is_own(const struct txn *t, const struct record *rec);
void txn_applied(struct txn *t, const struct record *rec);

#endif
