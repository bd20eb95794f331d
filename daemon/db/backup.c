/* Backups; see backup.h.
 *
 *  - catch up, if that is wanted. Without a majority, or on a node that stays behind, the
 *    backup is made all the same: it may be the last copy that can be had
 *  - begin: a view of the replica is opened by its worker, again at each tick
 *    while a commit is being settled
 *  - read: the batch is handed out; when it is used up, the next one is read in
 *    the background, and the caller woken
 *  - hashes: the same with one line for each page; what was read is paid for
 *    out of a credit that each tick adds to
 *  - the end, from either side: the view is closed in the background
 *
 * Failure modes: the replica is not good (any more), the database is dropped,
 * the node stops, a page cannot be read, or the caller reads slowly while the WAL gets
 * long: the caller is woken and told. A page that does not have its own hash has
 * rotted on this disk: the replica is desynced, too.
 *
 * All state changes happen in step(), and only while no job is under way. */
#include "daemon/db/backup.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/btree/wipe.h"
#include "lib/base/error.h"
#include "lib/base/moment.h"
#include "lib/replica/replica.h"
#include "lib/format/wal.h"
#include "lib/worker/log.h"
#include "daemon/base/module.h"
#include "daemon/db/catch_up.h"
#include "daemon/db/db.h"
#include "daemon/db/held_view.h"
#include "daemon/db/repair/resync.h"
#include "daemon/db/repair/scrub.h"
#include "daemon/db/upkeep.h"

#define HURRY_MS 20

#define PAGE_MAX 65536 /* SQLite's largest */

struct backup
{
    struct backup *next;
    struct node *node;
    struct db *db; /* NULL when it may be gone */
    char name[DB_NAME_MAX + 1];
    struct backup_want want;
    int rc;        /* why it ended early */
    bool released; /* by the caller */
    void (*wake)(void *data);
    void *data;
    uint64_t began_at; /* uv_now(): when it was asked for, or had caught up */
    struct catch_up catch_up;
    bool catching_up, current;

    struct held_view held;
    bool viewed;
    struct backup_info info;
    uint64_t handed_out; /* bytes */
    int64_t credit;      /* bytes of pages that may be hashed now, times 1000 */
    uint64_t credit_at;  /* uv_now(): when it was last brought up to date */
    bool starved;        /* the next batch waits for credit */

    /* The job's, while held.busy. */
    uint32_t n_read; /* pages */
    uint8_t *batch;  /* owned; bytes [at, len) are to be handed out */
    size_t at, len;
    uint8_t *image;  /* owned; a page to be hashed, while not in batch */
    uint32_t rotten; /* the first hashed page that is corrupt; its repair would end the stream, so it waits */
    bool rotten_in_wal;
    struct wipe *wipe; /* owned; nullptr unless it is wanted */
    char why[MOMENT_WHY_BYTES];
};

static void step(struct backup *b);

static uint64_t now(const struct backup *b)
{
    return uv_now(b->node->loop);
}

static uint64_t total(const struct backup *b)
{
    return b->info.bytes;
}

/* ---- The end ------------------------------------------------------------- */

static void log_end(const struct backup *b)
{
    if (b->want.for_history) {
        return;
    }
    if (b->want.hashes) {
        log_debug("hashes_ended", "db=%s txid=%llu bytes=%llu of=%llu", log_db(b->name),
                  (unsigned long long)b->info.position.txid,
                  (unsigned long long)b->handed_out,
                  (unsigned long long)total(b));
    } else if (b->viewed && b->handed_out == total(b)) {
        log_info("backup_served", "db=%s txid=%llu pages=%u bytes=%llu ms=%llu",
                 log_db(b->name), (unsigned long long)b->info.position.txid,
                 b->info.n_pages, (unsigned long long)b->handed_out,
                 (unsigned long long)(now(b) - b->began_at));
    } else {
        log_info("backup_ended_early", "db=%s bytes=%llu of=%llu reason=%s",
                 log_db(b->name), (unsigned long long)b->handed_out,
                 (unsigned long long)total(b),
                 log_quote(b->rc != FLO_OK ? flo_strerror(b->rc)
                                           : "the client stopped reading"));
    }
}

static void destroy(struct backup *b)
{
    struct backup **link = &b->node->backups;

    log_end(b);
    while (*link != b) {
        link = &(*link)->next;
    }
    *link = b->next;
    free(b->wipe);
    free(b->image);
    free(b->batch);
    free(b);
}

static void wake(struct backup *b)
{
    if (!b->released) {
        b->wake(b->data);
    }
}

/* May destroy b, like step(), unless the caller still has it. */
static void fail(struct backup *b, int rc)
{
    if (b->rc == FLO_OK) {
        b->rc = rc;
        wake(b);
    }
    step(b);
}

void backup_end(struct backup *b)
{
    assert(!b->released);
    b->released = true;
    step(b);
}

static struct backup *backup_of(struct held_view *h)
{
    return (struct backup *)((char *)h - offsetof(struct backup, held));
}

/* ---- The view ------------------------------------------------------------ */

static void begin_reading(struct backup *b)
{
    const struct replica_view *view = &b->held.view;
    uint32_t line = b->want.hashes ? BACKUP_HASH_LINE : view->page_size;

    if (b->want.exact && view->position.txid != b->want.txid) {
        fail(b, FLO_MISMATCH);
        return;
    }
    b->viewed = true;
    b->info = (struct backup_info){.position = view->position,
                                   .page_size = view->page_size,
                                   .n_pages = view->n_pages,
                                   .mode = b->held.mode,
                                   .bytes = (uint64_t)view->n_pages * line,
                                   .current = b->current};
    wake(b);
    step(b);
}

static int read_for_wipe(void *held, uint32_t pgno, uint8_t *image)
{
    return held_view_page(held, pgno, image);
}

static int survey(struct held_view *h)
{
    struct backup *b = backup_of(h);
    int rc;

    if (b->wipe == nullptr) {
        b->wipe = wipe_new((struct page_source){read_for_wipe, h, h->view.page_size, h->view.n_pages},
                           h->db->node->settings.dir, b->why);
    }
    rc = b->wipe != nullptr ? wipe_survey(b->wipe) : FLO_NOMEM;
    return rc == FLO_CORRUPT && h->rotten == 0 ? FLO_PROTOCOL : rc;
}

static void surveyed(struct held_view *h)
{
    struct backup *b = backup_of(h);

    b->began_at = now(b);
    if (h->rc == FLO_OK) {
        begin_reading(b);
    } else if (h->rc == FLO_STALE && b->rc == FLO_OK && !b->released) {
        held_view_work(h, survey, surveyed);
    } else {
        fail(b, h->rc);
    }
}

static void opened(struct held_view *h)
{
    struct backup *b = backup_of(h);

    if (h->rc == FLO_OK && b->want.wiped) {
        held_view_work(h, survey, surveyed);
        return;
    }
    if (h->rc == FLO_OK) {
        begin_reading(b);
        return;
    }
    if (h->rc == FLO_BUSY && b->rc == FLO_OK && !b->released &&
        now(b) - b->began_at < BACKUP_OPEN_MS) {
        return; /* a commit is being settled: backup_tick tries again */
    }
    b->db = NULL;
    fail(b, h->rc);
}

/* What it waits for mostly takes a millisecond, and the next of many small backups waits for it. */
static void hurry(const struct backup *b)
{
    if (!b->viewed && !b->held.busy && now(b) - b->catch_up.since < HURRY_MS) {
        node_tick_soon(b->node);
    }
}

static void open_view(struct backup *b)
{
    held_view_open(&b->held, b->db, UINT32_MAX, opened);
}

static void closed(struct held_view *h)
{
    struct backup *b = backup_of(h);

    if (b->rotten != 0 && b->db->state == DB_IS_GOOD) {
        scrub_page_corrupt(b->db, b->rotten, b->rotten_in_wal);
    }
    b->db = NULL;
    step(b);
}

/* ---- Batches, in the background ------------------------------------------ */

static int read_page(struct backup *b, uint32_t pgno, uint8_t *image)
{
    int rc = b->wipe != nullptr ? wipe_read(b->wipe, pgno, image) : held_view_page(&b->held, pgno, image);

    if (rc == FLO_OK && pgno == 1 && !b->want.for_history) {
        image[18] = image[19] = 1; /* rollback mode: opens read-only, too */
    }
    return rc;
}

/* What is wrong with a page is what is asked for: not an error. */
static int hash_page(struct backup *b, uint32_t pgno, uint8_t *line)
{
    uint32_t page_size = b->held.view.page_size;
    int rc = replica_view_read(&b->held.view, pgno, b->image);
    char text[BACKUP_HASH_LINE + 1];
    uint64_t hash = 0;

    if (rc == FLO_NOMEM) {
        return rc;
    }
    if (b->rotten == 0 && (rc != FLO_OK || replica_view_check(&b->held.view, pgno, b->image) != FLO_OK)) {
        b->rotten = pgno;
        b->rotten_in_wal = replica_view_in_wal(&b->held.view, pgno);
    }
    if (pgno != wal_lock_page(page_size)) {
        hash = page_hash(pgno, b->image, page_size);
    }
    snprintf(text, sizeof text, "%016llx\n", (unsigned long long)hash);
    if (rc != FLO_OK) {
        memset(text, '-', BACKUP_HASH_LINE - 1);
    }
    memcpy(line, text, BACKUP_HASH_LINE);
    return FLO_OK;
}

static int hash_batch(struct held_view *h)
{
    struct backup *b = backup_of(h);
    uint32_t n = BACKUP_HASH_BATCH / h->view.page_size;
    int rc = FLO_OK;

    b->at = b->len = 0;
    while (rc == FLO_OK && b->n_read < h->view.n_pages && n-- > 0) {
        rc = hash_page(b, b->n_read + 1, b->batch + b->len);
        b->n_read++;
        b->len += BACKUP_HASH_LINE;
    }
    return rc;
}

static int read_batch(struct held_view *h)
{
    struct backup *b = backup_of(h);
    uint32_t page_size = h->view.page_size;
    int rc = FLO_OK;

    b->at = b->len = 0;
    while (rc == FLO_OK && b->n_read < h->view.n_pages &&
           b->len + page_size <= BACKUP_BATCH) {
        rc = read_page(b, b->n_read + 1, b->batch + b->len);
        b->n_read++;
        b->len += page_size;
    }
    return rc;
}

static void filled(struct held_view *h)
{
    struct backup *b = backup_of(h);

    if (h->rc != FLO_OK) {
        b->len = 0;
        fail(b, h->rc);
    } else {
        wake(b);
        step(b);
    }
}

/* ---- The way forward ----------------------------------------------------- */

/* May destroy b. */
static void step(struct backup *b)
{
    bool over = b->rc != FLO_OK || b->released;

    if (b->held.busy || !over) {
        return;
    }
    if (b->held.open) {
        held_view_close(&b->held, closed);
    } else if (b->released) {
        destroy(b);
    } else {
        b->db = NULL;
    }
}

/* Paid afterwards, in full: a little too much at the very end. */
static void fill(struct backup *b)
{
    if (b->want.hashes) {
        b->credit -= (int64_t)BACKUP_HASH_BATCH * 1000;
        held_view_work(&b->held, hash_batch, filled);
    } else {
        held_view_work(&b->held, read_batch, filled);
    }
}

static void earn(struct backup *b)
{
    uint64_t ms = now(b) - b->credit_at;

    b->credit_at = now(b);
    b->credit += (int64_t)BACKUP_HASH_RATE * (int64_t)(ms < 1000 ? ms : 1000);
    if (b->credit > (int64_t)BACKUP_HASH_RATE * 100) {
        b->credit = (int64_t)BACKUP_HASH_RATE * 100;
    }
    if (b->starved && b->credit >= 0) {
        b->starved = false;
        wake(b);
    }
}

ssize_t backup_read(struct backup *b, void *buf, size_t n)
{
    if (b->rc != FLO_OK) {
        return -1;
    }
    if (b->held.busy) {
        return 0;
    }
    assert(b->held.open && b->handed_out < total(b));
    if (b->at == b->len) {
        b->starved = b->want.hashes && b->credit < 0;
        if (!b->starved) {
            fill(b);
        }
        return 0;
    }
    n = n < b->len - b->at ? n : b->len - b->at;
    memcpy(buf, b->batch + b->at, n);
    b->at += n;
    b->handed_out += n;
    return (ssize_t)n;
}

int backup_info(const struct backup *b, struct backup_info *out)
{
    if (b->rc != FLO_OK) {
        return b->rc;
    }
    if (!b->viewed) {
        return FLO_STALE;
    }
    *out = b->info;
    return FLO_OK;
}

/* ---- Beginning ----------------------------------------------------------- */

static struct share count(const struct node *n, struct backup_want kind, bool released)
{
    struct share s = {.claim = kind.claim};

    for (const struct backup *b = n->backups; b != NULL; b = b->next) {
        if (b->want.hashes == kind.hashes && b->want.admin == kind.admin &&
            b->want.for_history == kind.for_history && b->released == released) {
            share_count(&s, &b->want.claim, 1);
        }
    }
    return s;
}

static bool must_yield(const struct db *db, struct backup_want want)
{
    return !want.admin && upkeep_wal_crowds_disk(db->node->upkeep, db);
}

static int check_begin(const struct node *n, const struct db *db,
                       struct backup_want want)
{
    struct share running = count(n, want, false);

    if (n->closing || !n->background_running) {
        return FLO_SHUTDOWN;
    }
    if (db == NULL) {
        return n->replayed ? FLO_NOTFOUND : FLO_NOLEADER;
    }
    if ((db->state != DB_IS_GOOD && !db_is_waking(db)) ||
        (db->scrub.unrepaired && resync_has_source(db))) { /* its repair is about to begin */
        return FLO_DESYNCED;
    }
    if (want.exact && db->applied.txid > want.txid) {
        return FLO_MISMATCH;
    }
    if (must_yield(db, want)) {
        return FLO_FULL;
    }
    return share_allows(&running, 1, BACKUPS_MAX) ? FLO_OK : FLO_BUSY;
}

static struct backup *backup_new(struct backup_want want)
{
    struct backup *b = calloc(1, sizeof *b);

    if (b == NULL) {
        return NULL;
    }
    b->want = want;
    b->batch = malloc(BACKUP_BATCH);
    b->image = want.hashes ? malloc(PAGE_MAX) : NULL;
    if (b->batch == NULL || (want.hashes && b->image == NULL)) {
        free(b->batch);
        free(b->image);
        free(b);
        return NULL;
    }
    return b;
}

/* Is the replica where the view is to be? */
static bool is_there(const struct backup *b)
{
    return !b->want.exact || b->db->applied.txid == b->want.txid;
}

/* Whose view is still being closed takes no place of BACKUPS_MAX: its client has all
 * of its answer, and may ask for the next at once. That one waits if there are many. */
static bool may_open(const struct backup *b)
{
    return is_there(b) && !db_is_waking(b->db) &&
           count(b->node, b->want, true).by_all < BACKUPS_CLOSING_MAX;
}

int backup_begin(struct node *n, const char *name, struct backup_want want,
                 void (*wake_cb)(void *data), void *data, struct backup **out)
{
    struct db *db = db_find(n, name);
    int rc = check_begin(n, db, want);
    struct backup *b;

    if (rc != FLO_OK) {
        return rc;
    }
    b = backup_new(want);
    if (b == NULL) {
        return FLO_NOMEM;
    }
    b->node = n;
    b->db = db;
    memcpy(b->name, db->name, sizeof b->name);
    b->wake = wake_cb;
    b->data = data;
    b->began_at = b->credit_at = now(b);
    b->next = n->backups;
    n->backups = b;
    b->catching_up = want.current;
    b->catch_up.since = now(b);
    if (!b->catching_up && may_open(b)) {
        open_view(b);
    }
    hurry(b);
    *out = b;
    return FLO_OK;
}

/* ---- What else moves or ends it ------------------------------------------ */

static bool is_opening(const struct backup *b)
{
    return b->rc == FLO_OK && !b->released && !b->held.busy && !b->viewed;
}

static bool still_catches_up(struct backup *b)
{
    if (b->catching_up) {
        enum catch_up_result result = catch_up_look(&b->catch_up, b->db);

        b->catching_up = result == CATCH_UP_WAITS;
        b->current = result == CATCH_UP_DONE;
        b->began_at = now(b);
    }
    return b->catching_up;
}

/* A view is opened when the time has come for it. */
static void look(struct backup *b)
{
    if (still_catches_up(b)) {
        return;
    }
    if (may_open(b)) {
        open_view(b);
    } else if (b->want.exact && b->db->applied.txid > b->want.txid) {
        fail(b, FLO_MISMATCH);
    } else if (now(b) - b->began_at > BACKUP_WAIT_MS) {
        fail(b, is_there(b) ? FLO_BUSY : FLO_TIMEOUT);
    }
}

void backup_moved(struct db *db)
{
    struct backup *next;

    for (struct backup *b = db->node->backups; b != NULL; b = next) {
        next = b->next;
        if (b->db == db && b->want.exact && is_opening(b) &&
            db->state == DB_IS_GOOD) {
            look(b);
        }
    }
}

uint64_t backup_next_stop(const struct db *db)
{
    uint64_t stop = UINT64_MAX;

    for (struct backup *b = db->node->backups; b != NULL; b = b->next) {
        if (b->db == db && b->want.exact && is_opening(b) &&
            b->want.txid > db->applied.txid && b->want.txid < stop) {
            stop = b->want.txid;
        }
    }
    return stop;
}

static bool too_slow(const struct backup *b)
{
    uint32_t line = b->want.hashes ? BACKUP_HASH_LINE : b->info.page_size;

    return b->viewed && b->info.n_pages > 0 &&
           db_view_too_slow(b->db, now(b) - b->began_at, b->handed_out / line);
}

void backup_tick(struct node *n)
{
    struct backup *next;

    for (struct backup *b = n->backups; b != NULL; b = next) {
        next = b->next;
        if (b->db == NULL || b->rc != FLO_OK || b->released) {
            continue; /* its end is under way */
        }
        db_touch(b->db);
        if (b->db->state != DB_IS_GOOD && !db_is_waking(b->db)) {
            fail(b, FLO_DESYNCED);
        } else if (must_yield(b->db, b->want)) {
            fail(b, FLO_FULL);
        } else if (is_opening(b)) {
            look(b);
            hurry(b);
        } else if (too_slow(b)) {
            fail(b, FLO_TIMEOUT);
        } else if (b->want.hashes && b->viewed) {
            earn(b);
        }
    }
}

void backup_db_close(struct db *db)
{
    struct backup *next;

    for (struct backup *b = db->node->backups; b != NULL; b = next) {
        next = b->next;
        if (b->db == db) {
            fail(b, FLO_SHUTDOWN);
        }
    }
}

const struct module backup_module = {.tick = backup_tick};
