/* A view of a replica that somebody reads over many steps: a backup, or the source of a
 * resync. The database's worker opens it; it is read and closed in the background, one
 * job at a time. It is a reader (db_owner.h) from before it is opened until after it is
 * closed, so the database cannot go away meanwhile.
 *
 * Loop thread, except held_view_page. Zeros are one that is not open. */
#ifndef FLOTILLA_HELD_VIEW_H
#define FLOTILLA_HELD_VIEW_H

#include <stdint.h>

#include "lib/replica/replica.h"
#include "daemon/base/worker.h"

struct db;

struct held_view
{
    struct replica_view view;
    unsigned mode; /* the database file's permission bits then; 0: not known */
    bool open;
    bool busy; /* a job is under way: begin no other */
    int rc;    /* of the last job */

    /* Its own. */
    struct db *db;
    struct job job;
    int (*work)(struct held_view *h);
    void (*done)(struct held_view *h);
    uint32_t n_hashes;
    uint32_t rotten; /* page that failed its hash */
    bool rotten_in_wal;
};

/* With the hashes of the first so many pages. In done, rc is FLO_BUSY while a commit is
 * being settled: try again later. */
void held_view_open(struct held_view *h, struct db *db, uint32_t n_hashes,
                    void (*done)(struct held_view *h));

/* work runs in the background and gives rc; done may free h, whose view must be closed
 * first. */
void held_view_work(struct held_view *h, int (*work)(struct held_view *h),
                    void (*done)(struct held_view *h));

/* In work: read a page whose hash the view has. FLO_CORRUPT if it cannot be read, or has another
 * hash: it has rotted on this disk, and is repaired from elsewhere after done. */
int held_view_page(struct held_view *h, uint32_t pgno, uint8_t *image);

void held_view_close(struct held_view *h, void (*done)(struct held_view *h));

#endif
