/* What the parts of a node's parcels share:
 *
 *   parcels.c        receives and deletes parcels
 *   parcels_named.c  the entries of raft's log that name parcels */
#ifndef FLOTILLA_PARCELS_IMPL_H
#define FLOTILLA_PARCELS_IMPL_H

#include "daemon/db/db.h"
#include "daemon/db/parcels/parcels.h"

#define SILENT_MS 10000 /* without a piece, its sender is taken for gone */
#define AGAIN_MS 1000   /* after a refusal */

struct kept_parcel
{
    struct kept_parcel *next;
    struct parcels *of;
    char db[DB_NAME_MAX + 1];
    uint64_t txid, commit_id;
    uint64_t bytes;      /* of all; 0: not known (yet), or it was there at the start */
    bool coming;         /* somebody sends it */
    uint32_t sender;
    bool is_own;         /* this node has made it */
    bool is_synced;      /* the whole file is on the disk */
    struct log_place named; /* the entry that names the parcel; it may have left the log */
    bool is_awaited;     /* that entry was stored without the parcel */
    struct parcel file;  /* while it is COMING; the worker's, as is: */
    bool is_whole;
    uint64_t has;        /* of it, on this node */
    uint64_t heard_at, needed_at; /* uv_now() */
    unsigned n_jobs;
    bool unwanted;       /* deleted as soon as no job runs */
    bool deleting;
    struct db *synced_db; /* while its replica is being synced */
    struct job job;
    int rc;
    struct peer_request ask;
    bool asking;
    uint64_t again_at; /* uv_now() */
};

static inline uint64_t now(const struct parcels *p)
{
    return uv_now(p->node->loop);
}

/* NULL if the parcel is not kept here. */
struct kept_parcel *parcels_find(const struct parcels *p, const char *db, uint64_t commit_id);

/* NULL if memory runs out. */
struct kept_parcel *parcels_find_or_add(struct parcels *p, const char *db, uint64_t txid, uint64_t commit_id);

void kept_set_synced(struct kept_parcel *k, uint64_t bytes);
bool kept_is_coming(const struct kept_parcel *k);
bool kept_is_named(const struct kept_parcel *k);

/* Does the database have a committed record that was stored without this parcel? */
bool kept_is_awaited_by(const struct kept_parcel *k, const struct db *db);

#endif
