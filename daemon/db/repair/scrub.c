/* Scrubbing; see scrub.h.
 *
 *  - scrub_tick picks the GOOD database whose round is due longest, if the rate
 *    allows and the background worker has nothing else to do
 *  - a view of its next pages is opened (its worker: short, a piece of the page
 *    hashes is copied)
 *  - they are read, database file and WAL as a reader would, and compared; then
 *    the view is closed (background: SCRUB_BATCH_BYTES or SCRUB_BATCH_MS)
 *  - after the last page the round is over; the next one is due an interval
 *    later
 *
 * A round is no snapshot: each batch sees the newest transaction and its hashes.
 * Pages beyond the end of a database that grew belong to the same round.
 *
 * The rate is paid afterwards: each batch takes from the credit, which grows
 * with time, up to a tenth of a second's worth. A checkpoint, an fsync for
 * raft's snapshot or a resync of the same database goes first, because nothing
 * is started while it has any other reader; and of those that come while
 * a view is open, all but a short batch is in front of nobody. An open view
 * keeps the WAL from being started over; so a view whose turn in the background
 * would come after a checkpoint of its own database is closed unread.
 *
 * Failure modes: a page differs: scrub_page_corrupt. So does one that cannot be
 * read (EIO): the resync writes it anew. Page 1 may be so corrupt that SQLite
 * does not open the database: then the view fails. A commit that is being
 * settled, or no memory: tried again at a later tick. The view fails for another
 * reason: one line, and the round is given up. The hash itself may have rotted,
 * in the position file: that looks the same here, and the resync, which hashes
 * all pages first, then sends none.
 *
 * Limits: what is in the kernel's page cache is read from there, as readers do,
 * not from the disk. Where each round stands is forgotten when the node stops. */
#include "daemon/db/repair/scrub.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <uv.h>
#include <xxhash.h>

#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/base/module.h"
#include "daemon/db/db.h"
#include "daemon/db/repair/db_damage.h"
#include "daemon/db/repair/resync.h"
#include "daemon/members/peers.h"

#define HOLD_BACK_MS 1000 /* until the other nodes' reports have arrived */

static void start(struct scrub *s);

static uint64_t now(const struct scrub *s)
{
    return uv_now(s->node->loop);
}

/* ---- What was found ---------------------------------------------------------- */

/* If all nodes found a corrupt page at once and gave up their replicas, none could repair another.
 * So the lowest number holds back, unless a client is waiting to write. */
static bool holds_back(const struct db *db)
{
    const struct peers *peers = db->node->peers;

    for (unsigned i = 0; i < peers->n; i++) {
        if (peers->list[i].link != NULL && peers->list[i].id < db->node->settings.id) {
            return false;
        }
    }
    return db->use.owner != DB_FOR_WRITER && uv_now(db->node->loop) < db->scrub.found.repair_at;
}

static void repair(struct db *db)
{
    db->scrub.unrepaired = !resync_has_source(db) || holds_back(db);
    if (!db->scrub.unrepaired) {
        db_desync(db, "page corrupt on disk");
    }
}

void scrub_page_corrupt(struct db *db, uint32_t pgno, bool in_wal)
{
    bool alone = !resync_has_source(db);
    char file[DB_NAME_MAX + 8];

    if (db->files.overwritten || replica_is_touched(&db->replica)) {
        return; /* it is not the disk's fault: db_overwritten.c */
    }
    if (db->scrub.found.page == 0 && !alone) {
        db->scrub.found.repair_at = uv_now(db->node->loop) + HOLD_BACK_MS;
    } else if (db->scrub.found.page == pgno && !alone) {
        repair(db); /* found again while this node held back */
        return;
    }
    db->scrub.found.page = pgno;
    db->scrub.found.is_in_file |= !in_wal;
    db->scrub.corrupt++;
    db->node->counters.corrupt_pages++;
    db_mark_damage(db);
    snprintf(file, sizeof file, "%s%s%s", db_label(db->name), db_ending(db->name),
             in_wal ? "-wal" : "");
    log_error("page_corrupt", "db=%s page=%u file=%s hint=%s", log_db(db->name), pgno, log_quote(file),
              log_quote(alone ? "check the disk. No other node can repair this copy now; if none "
                                "will return, restore a backup"
                              : "this node's copy is repaired from another "
                                "node; check its disk"));
    repair(db);
}

void scrub_forget(struct scrub_db *d)
{
    d->unrepaired = false;
    d->found = (struct corruption){0};
}

bool scrub_blames_page_1(struct replica *r, int *rc, bool *in_wal)
{
    int checked = *rc == FLO_CORRUPT || *rc == FLO_IO ? replica_check_page(r, 1, in_wal) : FLO_OK;

    if (checked == FLO_BUSY) {
        *rc = FLO_BUSY;
    }
    return checked == FLO_CORRUPT || checked == FLO_IO;
}

static void round_over(struct scrub *s, struct scrub_db *d)
{
    log_debug("scrub_finished", "db=%s pages=%llu", log_db(s->db->name),
              (unsigned long long)d->round_pages);
    d->found.is_inherited = false; /* this round has found any damage that is left */
    d->last_ms = wall_ms();
    d->due_at = now(s) + s->node->settings.scrub_interval_ms;
    d->done = 0;
    d->round_pages = 0;
}

/* ---- One batch ----------------------------------------------------------------- */

static struct scrub *scrub_of(struct job *job)
{
    return (struct scrub *)((char *)job - offsetof(struct scrub, job));
}

static void post(struct scrub *s, struct worker *w, void (*run)(struct job *),
                 void (*done)(struct job *))
{
    s->job.run = run;
    s->job.done = done;
    worker_post(w, &s->job);
}

static void release(struct scrub *s)
{
    db_read_end(s->db, DB_READER_PAGE_CHECK);
    s->db = NULL;
}

static int prepare(struct scrub *s)
{
    if (s->image_bytes < s->view.page_size) {
        free(s->image);
        s->image = malloc(s->view.page_size);
        s->image_bytes = s->image != NULL ? s->view.page_size : 0;
    }
    return s->image != NULL ? FLO_OK : FLO_NOMEM;
}

/* Page s->at; what is wrong with it is not an error of the batch. */
static void check_page(struct scrub *s)
{
    int rc = replica_view_read(&s->view, s->at, s->image);

    if (rc == FLO_OK) {
        rc = replica_view_check(&s->view, s->at, s->image);
    }
    if (rc == FLO_NOMEM) {
        s->rc = rc;
        return;
    }
    if (rc != FLO_OK) {
        s->corrupt = s->at;
        s->corrupt_in_wal = replica_view_in_wal(&s->view, s->at);
    }
    s->at++;
    s->bytes += s->view.page_size;
}

static void read_run(struct job *job)
{
    struct scrub *s = scrub_of(job);
    uint64_t until = uv_hrtime() + SCRUB_BATCH_MS * 1000000ull;
    uint32_t end = s->first + s->view.n_hashes;

    s->n_pages = s->view.n_pages;
    if (s->view.n_hashes > 0) {
        s->rc = prepare(s);
    }
    while (s->rc == FLO_OK && s->corrupt == 0 && s->at < end) {
        check_page(s);
        if (uv_hrtime() >= until) {
            break;
        }
    }
    replica_view_close(&s->view);
}

static void judge(struct scrub *s)
{
    struct db *db = s->db;
    struct scrub_db *d = &db->scrub;
    uint32_t corrupt = s->corrupt;

    d->round_pages += s->at - s->first;
    d->pages += s->at - s->first;
    d->done = s->at - 1;
    if (d->done >= s->n_pages) {
        round_over(s, d);
    }
    if (corrupt != 0) {
        scrub_page_corrupt(db, corrupt, s->corrupt_in_wal);
    } else if (d->found.page >= s->first && d->found.page < s->at) {
        scrub_forget(d);
    }
}

static void read_done(struct job *job)
{
    struct scrub *s = scrub_of(job);

    s->credit -= (int64_t)s->bytes * 1000;
    if (s->rc == FLO_OK && s->db->state == DB_IS_GOOD) {
        judge(s);
    }
    release(s);
    start(s); /* at a high rate a tick is too long a pause */
}

static void close_run(struct job *job)
{
    replica_view_close(&scrub_of(job)->view);
}

static void close_done(struct job *job)
{
    release(scrub_of(job));
}

/* ---- The view -------------------------------------------------------------------- */

static void open_run(struct job *job)
{
    struct scrub *s = scrub_of(job);
    uint32_t page_size = s->db->replica.page_size;

    s->rc = replica_view_open_part(
        &s->db->replica, s->first,
        page_size != 0 ? SCRUB_BATCH_BYTES / page_size : 1, &s->view);
    s->corrupt = scrub_blames_page_1(&s->db->replica, &s->rc, &s->corrupt_in_wal) ? 1 : 0;
}

static void open_failed(struct scrub *s)
{
    struct db *db = s->db;

    if (s->rc == FLO_BUSY || s->rc == FLO_NOMEM || db->state != DB_IS_GOOD) {
        return; /* tried again */
    }
    db->scrub.done = 0;
    db->scrub.round_pages = 0;
    db->scrub.due_at = now(s) + s->node->settings.scrub_interval_ms;
    if (s->corrupt != 0) {
        scrub_page_corrupt(db, s->corrupt, s->corrupt_in_wal);
        return;
    }
    log_warn("scrub_failed", "db=%s reason=%s hint=%s", log_db(db->name),
             log_quote(flo_strerror(s->rc)),
             log_quote("the check failed, perhaps for lack of file descriptors; "
                       "retrying after scrub-interval"));
}

static void open_done(struct job *job)
{
    struct scrub *s = scrub_of(job);

    if (s->rc != FLO_OK) {
        open_failed(s);
        release(s);
    } else if (db_may_read(s->db, DB_READER_PAGE_CHECK) && !s->node->closing) {
        post(s, &s->node->background, read_run, read_done);
    } else {
        post(s, &s->db->worker, close_run, close_done);
    }
}

/* ---- Whose turn it is -------------------------------------------------------------- */

static void earn(struct scrub *s)
{
    int64_t rate = (int64_t)s->node->settings.scrub_rate_bytes;
    uint64_t ms = now(s) - s->credit_at;

    s->credit_at = now(s);
    s->credit += rate * (int64_t)(ms < 1000 ? ms : 1000);
    if (s->credit > rate * 100) {
        s->credit = rate * 100;
    }
}

/* All other readers go first. */
static bool startable(const struct scrub *s, const struct db *db)
{
    return db_may_read(db, DB_READER_PAGE_CHECK) && db->use.n_readers == 0 &&
           now(s) >= db->scrub.due_at;
}

/* The one that is due longest, which one that was begun always is. */
static struct db *pick(const struct scrub *s)
{
    struct db *best = NULL;

    for (struct db *db = s->node->dbs; db != NULL; db = db->next) {
        if (startable(s, db) &&
            (best == NULL || db->scrub.due_at < best->scrub.due_at)) {
            best = db;
        }
    }
    return best;
}

static void start(struct scrub *s)
{
    struct node *n = s->node;
    struct db *db;

    if (s->db != NULL || s->credit < 0 || n->closing || n->lame_duck ||
        !worker_idle(&n->background)) {
        return;
    }
    db = pick(s);
    if (db == NULL) {
        return;
    }
    s->db = db;
    db_read_begin(db, DB_READER_PAGE_CHECK);
    s->first = s->at = db->scrub.done + 1;
    s->bytes = 0;
    s->corrupt = 0;
    post(s, &db->worker, open_run, open_done);
}

void scrub_tick(struct node *n)
{
    struct scrub *s = n->scrub;

    for (struct db *db = n->dbs; db != NULL; db = db->next) {
        if (db->scrub.unrepaired) {
            repair(db);
        }
    }
    if (n->settings.scrub_rate_bytes != 0) {
        earn(s);
        start(s);
    }
}

/* ---- Beginning and end ---------------------------------------------------------------- */

int scrub_init(struct node *n)
{
    *n->scrub = (struct scrub){.node = n, .credit_at = uv_now(n->loop)};
    return FLO_OK;
}

/* Between half of the time and all of it: nodes and databases that start
 * together do not read together. */
void scrub_db_init(struct scrub_db *d, const struct node *n, const char *name)
{
    uint64_t dice = XXH3_64bits_withSeed(name, strlen(name), n->identity);
    uint64_t most = n->settings.scrub_interval_ms < SCRUB_FIRST_MS ? n->settings.scrub_interval_ms
                                                                   : SCRUB_FIRST_MS;

    d->due_at = uv_now(n->loop) + most / 2 + dice % (most - most / 2 + 1);
}

void scrub_close(struct node *n)
{
    struct scrub *s = n->scrub;

    assert(s->db == NULL);
    free(s->image);
    s->image = NULL;
}

const struct module scrub_module = {
    MODULE_STATE(scrub), .start[START_STATE] = scrub_init, .stop[STOP_LAST] = scrub_close, .tick = scrub_tick};
