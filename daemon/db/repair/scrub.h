/* Scrubbing: every page of every replica is read again now and then and compared
 * with its page hash, slowly, so that what a disk changed by itself is found and
 * repaired (resync.h) before a reader or a failure of another node finds it. */
#ifndef FLOTILLA_SCRUB_H
#define FLOTILLA_SCRUB_H

#include <stddef.h>
#include <stdint.h>

#include "lib/replica/replica.h"
#include "daemon/base/worker.h"

struct node;
struct db;

/* One batch: a view is held no longer than this takes. */
#define SCRUB_BATCH_BYTES (1u << 20)
#define SCRUB_BATCH_MS 100
/* The first check begins within this after the start, or the interval. */
#define SCRUB_FIRST_MS 3600000

/* What is wrong with a replica until it is repaired; all zero if nothing is. */
struct corruption
{
    uint32_t page;             /* the latest that was found corrupt */
    bool is_in_file;           /* a corrupt page is in the database file, not in the WAL */
    uint32_t bad_source;       /* the last node that could not read a page for this one's resync */
    bool has_failed_as_source; /* this node could not read one for another's */
    bool is_unreadable;        /* SQLite could not open the files */
    bool is_inherited;         /* the files were marked as damaged when they were opened */
    uint64_t repair_at;        /* uv_now(): the replica stays in use at least until then */
};

/* What is known of one database; a part of struct db. */
struct scrub_db
{
    uint64_t due_at; /* uv_now(): its next round begins, or goes on */
    uint32_t done;   /* pages up to here were checked in this round */
    uint64_t round_pages;
    uint64_t pages, corrupt; /* since the node started */
    int64_t last_ms;         /* end of the last round, UTC; 0: none yet */
    bool unrepaired; /* a page is corrupt, and nobody had a good copy */
    struct corruption found;
};

/* The node's; one batch of one database at a time. */
struct scrub
{
    struct node *node;
    int64_t credit;     /* bytes that may be read now, times 1000 */
    uint64_t credit_at; /* uv_now(): when it was last brought up to date */

    struct db *db; /* whose batch is under way, or NULL; as a reader */
    struct job job;

    /* The job's, while db is not NULL. */
    int rc;
    struct replica_view view;
    uint32_t first, at, n_pages; /* pages [first, at) were checked */
    uint64_t bytes;
    uint32_t corrupt; /* 0: none */
    bool corrupt_in_wal;
    uint8_t *image; /* owned; image_bytes long */
    size_t image_bytes;
};

int scrub_init(struct node *n);

/* A database became known: its first round is due some time later. */
void scrub_db_init(struct scrub_db *d, const struct node *n, const char *name);

/* Go on, if the rate allows. Starts nothing while the node stops. */
void scrub_tick(struct node *n);

/* Free what it owns; after the workers were closed. */
void scrub_close(struct node *n);

/* A page of a replica is not what was written: say so, count it, and have it
 * repaired by resync, as soon as there is a good copy elsewhere. Until then this one
 * stays in use: it may be the last one, and others may be repaired from it. */
void scrub_page_corrupt(struct db *db, uint32_t pgno, bool in_wal);

/* On the replica's worker, after a view has failed to open with *rc: is page 1 the cause? *rc becomes
 * FLO_BUSY if that cannot be told now. */
bool scrub_blames_page_1(struct replica *r, int *rc, bool *in_wal);

/* The replica has new content, or the corrupt page has been read intact. */
void scrub_forget(struct scrub_db *d);

#endif
