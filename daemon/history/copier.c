/* See copier.h. */
#include "daemon/history/copier.h"

#include <stdio.h>
#include <stdlib.h>

#include "lib/base/clock.h"
#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/base/node.h"
#include "daemon/db/db.h"
#include "daemon/history/history.h"

#define WAIT_MS 5000 /* for the replica to open, and to reach the txid */
#define HURRY_MS 20

static void step(struct copier *c);

void copier_init(struct copier *c, struct history *h)
{
    *c = (struct copier){.history = h};
}

static void end_backup(struct copier *c)
{
    if (c->backup != NULL) {
        backup_end(c->backup);
        c->backup = NULL;
    }
}

static void finish(struct copier *c)
{
    end_backup(c);
    free(c->pages);
    c->pages = NULL;
    c->state = COPIER_IDLE;
}

/* ---- Jobs for the recorder ----------------------------------------------------------------- */

static struct copier *copier_of(struct job *job)
{
    return (struct copier *)((char *)job - offsetof(struct copier, job));
}

static void run(struct job *job)
{
    struct copier *c = copier_of(job);
    struct recorder *r = &c->history->recorder;

    r->now_us = wall_us();
    r->uptime_us = uptime_us();
    c->rc = FLO_BUSY;
    if (c->state == COPIER_BEGINNING) {
        c->rc = recorder_begin_copy(r, c->db, &c->txid);
    } else if (c->state == COPIER_GIVING_UP) {
        recorder_put_off_copy(r, c->db);
    } else {
        c->rc = c->n_read > c->n
                    ? FLO_OK
                    : recorder_copy_head(r, c->moment, c->info.page_size, c->info.n_pages);
        c->rc = c->rc == FLO_OK ? recorder_copy_pages(r, c->pages, c->n) : c->rc;
    }
}

static void done(struct job *job)
{
    struct copier *c = copier_of(job);
    struct history *h = c->history;

    c->is_working = false;
    if (c->rc != FLO_OK || h->is_closing) {
        finish(c);
    } else if (c->state == COPIER_BEGINNING) {
        c->state = COPIER_CATCHING_UP;
        step(c);
    } else if (c->n_read < c->info.bytes) {
        step(c);
    } else {
        log_debug("history_copied", "db=%s txid=%llu pages=%u ms=%llu", log_db(c->db),
                  (unsigned long long)c->info.position.txid, c->info.n_pages,
                  (unsigned long long)(uv_now(h->node->loop) - c->began_at));
        finish(c);
        history_hurry(h); /* which one is next? */
    }
}

static void post(struct copier *c, enum copier_state state)
{
    c->state = state;
    c->is_working = true;
    c->job = (struct job){.run = run, .done = done};
    worker_post(&c->history->worker, &c->job);
}

static void give_up(struct copier *c)
{
    end_backup(c);
    post(c, COPIER_GIVING_UP);
}

/* ---- The way forward ----------------------------------------------------------------------- */

/* The backup must not be ended from within its own call. */
static void wake(void *data)
{
    struct copier *c = data;
    struct backup_info info;

    if (backup_info(c->backup, &info) == FLO_OK && info.bytes > 0) {
        step(c);
    }
}

static void wait_for_replica(struct copier *c)
{
    struct node *n = c->history->node;
    const struct db_row *row = catalog_find(n->catalog, c->db);
    const struct db *db = row != NULL && row->files != ROW_BEHIND ? db_find(n, c->db) : NULL;
    uint64_t waited = uv_now(n->loop) - c->began_at;
    bool is_good = db != NULL && db->state == DB_IS_GOOD;

    if (is_good && c->state == COPIER_OPENING) {
        post(c, COPIER_BEGINNING);
    } else if (is_good && db->applied.txid >= c->txid) {
        c->state = COPIER_VIEWING;
        if (backup_begin(n, c->db, (struct backup_want){.for_history = true}, wake, c,
                         &c->backup) != FLO_OK) {
            give_up(c);
        }
    } else if (waited > WAIT_MS || !(is_good || (db != NULL && db_is_waking(db)))) {
        give_up(c);
    } else if (waited < HURRY_MS) {
        node_tick_soon(n);
    }
}

static void read_on(struct copier *c)
{
    int rc = backup_info(c->backup, &c->info);
    ssize_t got = rc == FLO_OK && c->info.bytes > 0 ? backup_read(c->backup, c->pages, BACKUP_BATCH)
                  : rc == FLO_STALE                 ? 0
                                                    : -1;

    if (got < 0) {
        give_up(c);
    } else if (got > 0) {
        c->moment = (struct moment){c->info.position, c->history->log_us};
        c->n = (size_t)got;
        c->n_read += c->n;
        post(c, COPIER_READING);
    }
}

static void step(struct copier *c)
{
    if (c->state == COPIER_IDLE || c->is_working) {
        return;
    }
    if (c->history->node->lame_duck) {
        give_up(c);
    } else if (c->backup == NULL) {
        wait_for_replica(c);
    } else {
        read_on(c);
    }
}

void copier_tick(struct copier *c)
{
    step(c);
}

void copier_begin(struct copier *c, const char *db)
{
    struct node *n = c->history->node;

    if (c->state != COPIER_IDLE || !n->replayed || n->lame_duck || !c->history->is_on) {
        return;
    }
    c->pages = malloc(BACKUP_BATCH);
    if (c->pages != NULL) {
        snprintf(c->db, sizeof c->db, "%s", db);
        c->state = COPIER_OPENING;
        c->began_at = uv_now(n->loop);
        c->n_read = 0;
        step(c);
    }
}

void copier_stop(struct copier *c)
{
    end_backup(c);
    if (!c->is_working) {
        finish(c);
    }
}
