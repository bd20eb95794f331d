/* Views that are read over many steps; see held_view.h. */
#include "daemon/db/held_view.h"

#include <assert.h>
#include <stddef.h>
#include <stdio.h>
#include <sys/stat.h>

#include "lib/base/error.h"
#include "daemon/base/node.h"
#include "daemon/db/db.h"
#include "daemon/db/repair/scrub.h"

static struct held_view *held_view_of(struct job *job)
{
    return (struct held_view *)((char *)job - offsetof(struct held_view, job));
}

static void run(struct job *job)
{
    struct held_view *h = held_view_of(job);

    h->rc = h->work(h);
}

static void post(struct held_view *h, struct worker *w,
                 int (*work)(struct held_view *h), void (*job_done)(struct job *job),
                 void (*done)(struct held_view *h))
{
    assert(!h->busy);
    h->busy = true;
    h->work = work;
    h->done = done;
    h->job.run = run;
    h->job.done = job_done;
    worker_post(w, &h->job);
}

static int open_work(struct held_view *h)
{
    const struct settings *settings = &h->db->node->settings;
    char path[DB_PATH_BYTES];
    struct stat s;
    int rc;

    if (h->db->replica.impl == NULL) {
        return FLO_DESYNCED; /* the job before this one has closed the files */
    }
    db_path(path, settings->dir, h->db->name, "");
    h->mode = stat(path, &s) == 0 ? s.st_mode & 0777 : 0;
    rc = replica_view_open_part(&h->db->replica, 1, h->n_hashes, &h->view);
    h->rotten = scrub_blames_page_1(&h->db->replica, &rc, &h->rotten_in_wal) ? 1 : 0;
    return h->rotten != 0 ? FLO_CORRUPT : rc;
}

static void opened(struct job *job)
{
    struct held_view *h = held_view_of(job);

    if (h->rotten != 0) {
        scrub_page_corrupt(h->db, h->rotten, h->rotten_in_wal);
    }
    h->busy = false;
    h->open = h->rc == FLO_OK;
    if (!h->open) {
        db_read_end(h->db, DB_READER_VIEW);
    }
    h->done(h);
}

void held_view_open(struct held_view *h, struct db *db, uint32_t n_hashes,
                    void (*done)(struct held_view *h))
{
    h->db = db;
    h->n_hashes = n_hashes;
    db_read_begin(db, DB_READER_VIEW);
    post(h, &db->worker, open_work, opened, done);
}

static void worked(struct job *job)
{
    struct held_view *h = held_view_of(job);
    struct db *db = h->db; /* stays: done cannot close the view at once */
    uint32_t rotten = h->rotten;
    bool in_wal = h->rotten_in_wal;

    h->busy = false;
    h->rotten = 0;
    h->done(h);
    if (rotten != 0) {
        scrub_page_corrupt(db, rotten, in_wal);
    }
}

void held_view_work(struct held_view *h, int (*work)(struct held_view *h),
                    void (*done)(struct held_view *h))
{
    post(h, &h->db->node->background, work, worked, done);
}

int held_view_page(struct held_view *h, uint32_t pgno, uint8_t *image)
{
    int rc = replica_view_read(&h->view, pgno, image);

    if (rc == FLO_IO || rc == FLO_CORRUPT ||
        (rc == FLO_OK && replica_view_check(&h->view, pgno, image) != FLO_OK)) {
        h->rotten = pgno;
        h->rotten_in_wal = replica_view_in_wal(&h->view, pgno);
        rc = FLO_CORRUPT;
    }
    return rc;
}

static int close_work(struct held_view *h)
{
    replica_view_close(&h->view);
    return FLO_OK;
}

static void closed(struct job *job)
{
    struct held_view *h = held_view_of(job);

    h->busy = false;
    h->open = false;
    db_read_end(h->db, DB_READER_VIEW);
    h->done(h);
}

void held_view_close(struct held_view *h, void (*done)(struct held_view *h))
{
    post(h, &h->db->node->background, close_work, closed, done);
}
