/* A client's turn to write: its requests, and the answers that it waits for.
 *
 * The work is done by the lease of the database (lease.h). A turn has no state beyond its place
 * there: in the queue, among the holders of the fence, or nowhere. So a client may end at any
 * moment, and all that changes is that nobody is told. Loop thread only. */
#ifndef FLOTILLA_TURN_H
#define FLOTILLA_TURN_H

#include <stdint.h>

#include "lib/wire/wire.h"
#include "daemon/base/holder.h"
#include "daemon/writers/gather.h"

struct db;
struct lease;
struct node;

/* Zeroed, with node, the pids, data and the callbacks set: it is nowhere. */
struct turn
{
    struct node *node;
    uint32_t pid;      /* the client's, for status */
    uint32_t said_pid; /* as it knows itself */
    uint32_t seen_pid; /* 0: it is in another pid namespace, and pid is what it says */
    uint32_t uid;
    char program[HOLDER_NAME_BYTES];
    bool spoke;        /* it has sent something, whatever it is */
    bool is_seen; /* during on_commit: no other node has readers to wait for */
    bool is_patient;   /* it cannot be told that an outcome is unknown (WIRE_RUN) */

    struct lease *lease; /* NULL: it is nowhere */
    struct turn **list;  /* the lease's queue or holders; NULL: the lease is reserved for it */
    struct turn *next;

    /* LOCK or SHARE */
    uint64_t ticket;          /* its place in the order of arrival */
    uint64_t since, deadline; /* node_clock() */
    uint64_t newest_txid;     /* that was known to be committed when it came */
    uint64_t excused_until;   /* node_clock(): a refusal before then is due to the node's upkeep */
    uint64_t wasted_ms;       /* the lease's, when it asked */
    uint32_t timeout_ms;
    bool if_free;             /* its timeout is 0 */
    bool fresh;               /* it may be answered FLO_STALE */
    bool guesses;             /* WIRE_GUESS */
    bool shares;
    bool rides, is_careful; /* see WIRE_RIDES and WIRE_CAREFUL */
    bool resumes;    /* a first transaction that has had the lock before its INIT */
    bool is_awaited; /* it was told of a shared grant, and has not written yet */
    uint64_t grant;  /* the last one that it was given */
    struct holder waited_for; /* longest */
    bool is_noted;            /* its refusal is among the events */

    /* COMMIT or PENDING */
    uint64_t txid;       /* whose outcome it waits for; 0: none */
    uint32_t last_frame; /* 0: it has only read what others wrote */
    bool was_blocked;    /* its transaction has waited for pending ones in a statement */
    uint64_t asked_at;   /* uv_hrtime() */
    struct gather_client pace;

    void *data;
    void (*on_lock)(struct turn *t, struct wire_msg *answer); /* GRANT, or RESULT */
    void (*on_commit)(struct turn *t, int rc, uint64_t txid);
};

/* LOCK or SHARE: on_lock follows, maybe at once. */
void turn_lock(struct turn *t, struct db *db, const struct wire_msg *m);

/* COMMIT: on_commit follows, maybe at once. */
void turn_commit(struct turn *t, const struct wire_msg *m);

/* The same for PENDING. False: the transaction is under a grant that no lease of this process sees to,
 * so its client must commit it as a guest. */
bool turn_pending(struct turn *t, struct db *db, const struct wire_msg *m);

/* The client no longer wants the lock; or a large transaction, which is answered with FLO_BUSY
 * unless it is proposed already. */
void turn_cancel_lock(struct turn *t);
void turn_cancel_commit(struct turn *t);

/* REFUSED. True: the holder is known, and text names it. */
bool turn_gave_up(struct turn *t, struct db *db, bool polls, wire_str text);

/* RELEASE. For linger_ms the lease is reserved for this client. */
void turn_release(struct turn *t, uint64_t grant, unsigned linger_ms);

/* INIT: if t has the lock of db, which has no pages, the fence comes back, and the lease is
 * reserved for t until its next LOCK or RELEASE. */
void turn_keep_for_init(struct turn *t, const struct db *db);

/* The leader's number of a lock that is kept in that way; or 0. */
uint64_t turn_kept_for_init(const struct turn *t);

/* The database whose lock t has alone, and the leader's number for that lock; or NULL. */
struct db *turn_locked_alone(const struct turn *t, uint64_t *grant);

/* The client is gone. What it has asked to commit goes on. */
void turn_end(struct turn *t);

/* Would its client notice if the session ended now? */
bool turn_is_busy(const struct turn *t);

/* Does its client go on waiting only while it gets signs of life? So does a guess, a writer behind one, and a
 * writer that wants a free lock behind the daemon's own work. */
bool turn_is_prolonged(const struct turn *t);

/* Is its transaction still being read, or brought to the others as a parcel? */
bool turn_is_collecting(const struct turn *t);

#endif
