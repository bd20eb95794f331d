/* What the parts of bringing a parcel to the others share:
 *
 *   parcel_replicate.c  who has it, and when that is enough
 *   parcel_send.c       its pieces, to one member */
#ifndef FLOTILLA_PARCEL_REPLICATE_IMPL_H
#define FLOTILLA_PARCEL_REPLICATE_IMPL_H

#include "lib/format/entry.h"
#include "daemon/base/worker.h"
#include "daemon/db/parcels/parcel_replicate.h"
#include "daemon/members/peers.h"

#define WINDOW_MAX 16 /* pieces under way to a member */

struct recipient;

/* One piece on its way. */
struct piece
{
    struct job job;
    struct peer_request ask;
    struct recipient *to;
    bool busy;
    unsigned run; /* of the recipient's */
    uint64_t at, sent_at; /* sent_at: uv_hrtime() */
    size_t n;
    uint8_t *bytes; /* owned; of one size for all */
    int rc;
};

struct recipient
{
    struct replication *spread;
    uint32_t id;
    uint64_t next; /* to be sent */
    uint64_t has;  /* as it said */
    uint64_t moved_at; /* uv_now(): it said so, or had nothing to answer */
    unsigned run;  /* it is sent in one go, or anew after a lost link */
    uint64_t again_at; /* uv_now(): not before; 0 */
    int rc;        /* why it will not have it */
    unsigned window;     /* so many pieces may be under way */
    uint64_t fastest_ns; /* answer */
    struct piece pieces[WINDOW_MAX];
};

struct replication
{
    struct replication *next; /* the node's list */
    struct node *node;
    char db[DB_NAME_MAX + 1];
    uint64_t txid, commit_id;
    uint64_t bytes; /* 0: not known yet */
    struct parcel *source; /* borrowed; NULL: all is written */
    int fd; /* owned */
    struct job sync_job;
    bool syncing, is_here; /* this node's own copy is on its disk */
    int rc;                /* of that */
    uint64_t begun_at, moved_at; /* uv_now() */
    struct recipient *to;  /* owned */
    unsigned n;
    bool over; /* freed when nothing is under way any more */
    void *data;
    void (*done)(void *data, int rc); /* NULL: it was called */
};

/* A member has all of it, or will not have it: is that the end? */
void replication_judge(struct replication *s);

/* Send what may be sent now. Called at each tick, too. */
void replication_send(struct recipient *r);

bool replication_is_sending(const struct recipient *r);
void replication_free_pieces(struct recipient *r);

#endif
