/* The queue, the rounds and the roll call; see history.h. */
#include "daemon/history/history.h"

#include <stdio.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "lib/base/clock.h"
#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/base/module.h"
#include "daemon/db/db.h"
#include "daemon/db/upkeep.h"
#include "lib/history/era.h"

#define ROUND_MS 1000
#define ROUND_BYTES (2u << 20) /* with so much in the queue, a round begins at once */
#define QUEUE_MAX (96u << 20)
#define ROLL_CALL_ROWS 512 /* in a round */
#define HOUR_US (3600 * SECOND_US)
#define DAY_US (24 * HOUR_US)
#define SAVE_US (30 * SECOND_US) /* of the memo */
#define ASK_AGAIN_MS 60000
#define SYNC_MS 10000 /* for a recorder that is busy; then a long log is the greater risk */
#define NICE 10

enum item_kind { ITEM_ENTRY, ITEM_CLOCK, ITEM_CALL, ITEM_SHOW, ITEM_CALLED, ITEM_DISTRUST, ITEM_PURGE };

/* In the queue. An entry or a name with its NUL follows. */
struct item
{
    enum item_kind kind;
    uint32_t n;
    struct log_entry entry;
    struct position position;
    uint32_t serial;
};

static bool is_wanted(const struct settings *s)
{
    return s->history_s != 0 || s->archive[0] != '\0';
}

/* ---- The policy ---------------------------------------------------------------------------- */

static struct history_wish wish_of(const struct history *h)
{
    const struct settings *s = &h->node->settings;
    struct history_wish w = {s->history_s * SECOND_US, DAY_US, s->history_bytes,
                             2 * s->min_free_bytes};

    /* An archive is sent from the history, also after a failure of some length. */
    if (s->archive[0] != '\0') {
        w.window_us = w.window_us > HOUR_US ? w.window_us : HOUR_US;
        w.copy_every_us = s->archive_keep_s * SECOND_US < DAY_US ? s->archive_keep_s * SECOND_US
                                                                 : DAY_US;
    }
    w.copy_every_us = w.window_us < w.copy_every_us ? w.window_us : w.copy_every_us;
    return h->is_on ? w : (struct history_wish){0};
}

/* The history gives way to everything else: the less room the disk has, the less it may take. On the
 * recorder's thread, so that the free space and the history's size are of the same moment. */
static void set_policy(struct recorder *r, struct round *round)
{
    const struct history_wish *w = &round->wish;
    struct statvfs v;
    uint64_t space;

    round->room_bytes = statvfs(r->dir, &v) == 0
                            ? (uint64_t)v.f_bavail * v.f_frsize + recorder_bytes(r)
                            : UINT64_MAX;
    space = w->window_us != 0 && round->room_bytes > w->reserve_bytes
                ? round->room_bytes - w->reserve_bytes
                : 0;
    r->policy = (struct recorder_policy){w->window_us, w->copy_every_us, space / 2, space / 4 * 3};
    if (w->bytes != 0) {
        r->policy.share_bytes = w->bytes < space / 8 * 7 ? w->bytes : space / 8 * 7;
        r->policy.most_bytes = r->policy.share_bytes;
    }
}

/* ---- The queue ----------------------------------------------------------------------------- */

static void put(struct history *h, struct item item, const void *bytes, size_t n)
{
    item.n = (uint32_t)n;
    if (buf_reserve(&h->queue, sizeof item + n) == FLO_OK) {
        (void)buf_append(&h->queue, &item, sizeof item);
        (void)buf_append(&h->queue, bytes, n);
        return;
    }
    if (!h->is_behind) {
        log_warn("history_behind", "hint=%s",
                 log_quote(
                     "the history could not keep up with the writes, and now has a "
                     "gap; the disk may be too slow"));
    }
    h->is_behind = true;
    history_roll_call(h);
}

/* ---- The clock ----------------------------------------------------------------------------- */

/* Returns the time. The thread may stall between reading the two clocks, so a step is read twice. */
static int64_t read_clock(struct history *h)
{
    int64_t now_us = wall_us(), up_us = uptime_us();

    if (is_step(now_us - up_us - h->boot_us)) {
        now_us = wall_us();
        up_us = uptime_us();
    }
    if (is_step(now_us - up_us - h->boot_us)) {
        if (h->boot_us != 0) {
            log_warn("clock_jumped", "seconds=%lld hint=%s",
                     (long long)((now_us - up_us - h->boot_us) / SECOND_US),
                     log_quote("for moments near the jump, give a transaction "
                               "number instead of a time"));
        }
        h->boot_us = now_us - up_us;
        h->saved_us = 0;
        put(h, (struct item){.kind = ITEM_CLOCK, .entry.time_us = h->boot_us}, "", 1);
    }
    aging_advance(&h->memo.history, up_us - h->aged_us, now_us, wish_of(h).window_us);
    aging_advance(&h->memo.archive, up_us - h->aged_us, now_us,
                  h->node->settings.archive_keep_s * SECOND_US);
    h->aged_us = up_us;
    return now_us;
}

void history_save_memo(struct history *h)
{
    h->saved_us = 0;
    history_hurry(h);
}

/* ---- A round ------------------------------------------------------------------------------- */

static struct history *history_of(struct job *job)
{
    return (struct history *)((char *)job - offsetof(struct history, round.job));
}

static void take_item(struct recorder *r, const struct item *item, const uint8_t *bytes)
{
    switch (item->kind) {
        case ITEM_ENTRY:
            recorder_entry(r, &item->entry, bytes, item->n);
            break;
        case ITEM_CLOCK:
            recorder_set_clock(r, item->entry.time_us);
            break;
        case ITEM_CALL:
            recorder_begin_roll_call(r);
            break;
        case ITEM_SHOW:
            recorder_show(r, (const char *)bytes, item->entry.life, item->position, item->entry.index);
            break;
        case ITEM_CALLED:
            recorder_end_roll_call(r);
            break;
        case ITEM_DISTRUST:
            recorder_distrust(r, (const char *)bytes, item->serial);
            break;
        case ITEM_PURGE:
            recorder_set_purge(r, (const char *)bytes, (struct purge_point){item->entry.life, item->position.txid});
            break;
    }
}

static void take_items(struct recorder *r, const struct buf *items)
{
    struct item item;

    for (size_t at = 0; at < items->len; at += sizeof item + item.n) {
        memcpy(&item, items->data + at, sizeof item);
        take_item(r, &item, items->data + at + sizeof item);
    }
}

static void round_run(struct job *job)
{
    struct history *h = history_of(job);
    struct recorder *r = &h->recorder;
    struct round *round = &h->round;

    if (r->now_us == 0) { /* the first time; of this thread only */
        setpriority(PRIO_PROCESS, 0, getpriority(PRIO_PROCESS, 0) + NICE);
    }
    r->now_us = wall_us();
    r->uptime_us = uptime_us();
    r->doubt_us = r->now_us - round->memo.history.now_us;
    r->is_returning = round->is_returning;
    set_policy(r, round);
    round->lost_tracks = recorder_look(r);
    if (round->saves_memo || round->lost_tracks) {
        round->saves_memo = memo_write(&round->memo, r->dir) != FLO_OK;
    }
    take_items(r, &round->items);
    recorder_purge(r, &round->purged);
    round->lost_tracks |= !recorder_flush(r, round->lists_changes ? &round->changed : NULL);
    if (round->syncs) {
        recorder_sync(r);
    }
    if (round->asks_again) {
        recorder_ask_again(r);
    }
    set_policy(r, round); /* it may have come to know more tracks */
    recorder_tidy(r, &round->plan, &round->status);
}

static void log_changes(const struct history_status *was, const struct history_status *is)
{
    if (is->error[0] != '\0' && was->error[0] == '\0') {
        log_warn("history_failing", "reason=%s hint=%s", log_quote(is->error),
                 log_quote("the history has a gap; recording resumes when the disk "
                           "accepts writes again"));
    }
    if (is->n_too_large > 0 && was->n_too_large == 0) {
        log_warn("history_too_large", "db=%s hint=%s", log_quote(is->too_large),
                 log_quote("this database has no history, and is not archived: free some disk "
                           "space, or raise history-bytes"));
    }
    if (is->n_shortened > 0 && was->n_shortened == 0) {
        log_warn("history_shortened", "db=%s hint=%s", log_quote(is->shortened),
                 log_quote("the history is shorter than configured: free some disk space, or raise "
                           "history-bytes"));
    }
    if (is->n_missing > 0 && was->n_missing == 0) {
        log_warn("history_missing", "db=%s hint=%s", log_quote(is->missing), log_quote(HISTORY_MISSING_REMEDY));
    }
    if (is->n_without == 0 && (was->n_too_large > 0 || was->error[0] != '\0')) {
        log_info("history_ok", "bytes=%llu", (unsigned long long)is->bytes);
    }
}

static void hear_purged(struct history *h, struct buf *lines)
{
    for (size_t at = 0; at < lines->len;) {
        char *line = (char *)lines->data + at, *end = memchr(line, '\n', lines->len - at);

        *end = '\0';
        purges_hear(&h->purges, line + strlen("!"), NULL);
        at += strlen(line) + 1;
    }
    buf_close(lines);
}

static void step(struct history *h);

static void round_done(struct job *job)
{
    struct history *h = history_of(job);
    struct round *round = &h->round;

    h->n_done++;
    h->node->holds_parcels = h->has_parcel;
    h->is_behind = h->is_behind && h->queue.len > 0;
    h->due_us = round->plan.due_us;
    round->status.n_shortened = round->knows_purges ? round->status.n_shortened : 0;
    if (h->is_on) {
        log_changes(&h->status, &round->status);
    }
    h->status = round->status;
    h->written_index = round->index;
    h->is_returning &= !round->knows_gaps || round->status.n_filling > 0;
    if (round->lost_tracks) {
        history_roll_call(h);
    }
    if (round->saves_memo) {
        h->saved_us = 0;
    }
    if (round->syncs && !h->wants_sync) {
        h->node->history_awaited_until = 0;
        node_tick_soon(h->node);
    }
    archiver_tell(&h->archiver, round);
    round->queued_us = 0;
    buf_close(&round->items);
    buf_close(&round->changed);
    hear_purged(h, &round->purged);
    if (round->plan.copy[0] != '\0' && !h->is_closing) {
        copier_begin(&h->copier, round->plan.copy);
    }
    if (!h->is_closing) {
        mender_begin(&h->mender, round->plan.mend);
    }
    moments_tick(&h->moments);
    step(h);
}

static bool knows_gaps(const struct history *h)
{
    return h->node->replayed && !(h->has_skipped && (h->needs_roll_call || h->is_calling || h->mender.unlisted != 0));
}

static bool asks_again(const struct history *h)
{
    return h->status.n_missing > 0 && h->mender.state == MENDER_IDLE && uv_now(h->node->loop) >= h->ask_at;
}

static void begin_round(struct history *h)
{
    struct round *round = &h->round;

    read_clock(h);
    round->job = (struct job){.run = round_run, .done = round_done};
    round->items = h->queue;
    round->wish = wish_of(h);
    round->began_us = h->aged_us;
    round->queued_us = h->queued_us;
    round->saves_memo = h->saved_us == 0 || h->aged_us - h->saved_us >= SAVE_US ||
                        memo_is_set_back(&h->memo, &round->memo);
    round->memo = h->memo;
    h->saved_us = round->saves_memo ? h->aged_us : h->saved_us;
    h->queued_us = 0;
    round->lists_changes = h->node->settings.archive[0] != '\0';
    round->index = h->node->replayed ? raft_last_applied(&h->node->raft) : 0;
    round->is_returning = h->is_returning;
    round->knows_gaps = knows_gaps(h);
    round->knows_purges = h->purges.has_read;
    round->syncs = h->wants_sync;
    round->asks_again = asks_again(h);
    h->ask_at = round->asks_again ? uv_now(h->node->loop) + ASK_AGAIN_MS : h->ask_at;
    buf_init(&round->changed, SIZE_MAX);
    buf_init(&round->purged, SIZE_MAX);
    buf_init(&h->queue, QUEUE_MAX);
    h->has_parcel = h->is_urgent = h->wants_flush = h->wants_sync = false;
    h->flushed_bytes = 0;
    h->round_at = uv_now(h->node->loop);
    h->n_begun++;
    worker_post(&h->worker, &round->job);
}

/* ---- A round that only writes -------------------------------------------------------------- */

static void flush_run(struct job *job)
{
    struct history *h = history_of(job);

    h->recorder.now_us = wall_us();
    h->recorder.uptime_us = uptime_us();
    take_items(&h->recorder, &h->round.items);
    recorder_write(&h->recorder);
}

static void flush_done(struct job *job)
{
    struct history *h = history_of(job);

    h->n_done++;
    buf_close(&h->round.items);
    step(h);
}

static void begin_flush(struct history *h)
{
    h->round.job = (struct job){.run = flush_run, .done = flush_done};
    h->round.items = h->queue;
    h->flushed_bytes += h->queue.len;
    buf_init(&h->queue, QUEUE_MAX);
    h->wants_flush = false;
    h->n_begun++;
    worker_post(&h->worker, &h->round.job);
}

uint64_t history_flush(struct history *h)
{
    uint64_t round = h->n_begun + 1;

    h->wants_flush = true;
    h->is_urgent |= h->n_begun == 0; /* the recorder has no policy yet */
    step(h);
    return round;
}

uint64_t history_txid(const struct db_row *row)
{
    return row->db != NULL ? row->db->fsm.txid : row->fsm.txid;
}

/* ---- The roll call ------------------------------------------------------------------------- */

/* Entries show a gap only in databases that are written to. The positions of all are compared once
 * the node knows them, and again whenever it may have missed something. */
static void call_some(struct history *h)
{
    struct node *n = h->node;
    struct item item = {.kind = ITEM_SHOW, .entry.index = raft_last_applied(&n->raft)};
    struct db_row *row;

    if (h->needs_roll_call) {
        h->needs_roll_call = false;
        h->is_calling = true;
        h->called = (struct catalog_walk){.is_over = !h->is_on};
        put(h, (struct item){.kind = ITEM_CALL}, "", 1);
    }
    h->called.looks = ROLL_CALL_ROWS;
    while (!h->called.is_over && (row = catalog_next(n->catalog, &h->called)) != NULL) {
        db_update_row(row);
        item.position = row->fsm;
        item.entry.life = history_life(row);
        put(h, item, row->name, strlen(row->name) + 1);
    }
    if (h->called.is_over && !h->needs_roll_call) {
        h->is_calling = false;
        h->mender.unlisted = UINT32_MAX;
        put(h, (struct item){.kind = ITEM_CALLED}, "", 1);
    }
    h->is_urgent = true;
}

void history_roll_call(struct history *h)
{
    purges_retell(&h->purges);
    h->needs_roll_call = h->is_running;
    h->has_skipped |= h->node != NULL && h->node->raft_started;
    h->log_us = wall_us();
}

/* ---- When ---------------------------------------------------------------------------------- */

static void closed(struct worker *w)
{
    struct history *h = w->data;

    recorder_close(&h->recorder);
    buf_close(&h->queue);
    archiver_close(&h->archiver);
    h->node->n_workers--;
}

static bool has_other_limits(const struct history *h)
{
    struct history_wish w = wish_of(h);
    uint64_t was = h->round.room_bytes, is = h->node->upkeep->free_bytes + h->status.bytes;

    return memcmp(&w, &h->round.wish, sizeof w) != 0 || is < was / 32 * 31 || was < is / 32 * 31;
}

static bool is_due(const struct history *h)
{
    const struct settings *s = &h->node->settings;
    uint64_t waited_ms = uv_now(h->node->loop) - h->round_at;
    size_t bytes = h->queue.len + h->flushed_bytes;
    bool has_waited = waited_ms >= ROUND_MS ||
                      (s->archive[0] != '\0' && waited_ms >= s->archive_interval_ms / 2);

    return h->is_urgent || bytes >= ROUND_BYTES || asks_again(h) ||
           (h->is_returning && knows_gaps(h) && !h->round.knows_gaps) ||
           (has_waited && (bytes > 0 || archiver_is_behind(&h->archiver) ||
                           uptime_us() >= h->due_us || has_other_limits(h)));
}

static void step(struct history *h)
{
    if (!h->is_running || h->n_begun != h->n_done) {
        return;
    }
    if (h->is_closing && h->queue.len + h->flushed_bytes == 0) {
        h->is_running = false;
        worker_close(&h->worker, closed);
    } else if (h->is_closing || is_due(h)) {
        begin_round(h);
    } else if (h->wants_flush) {
        begin_flush(h);
    }
}

void history_hurry(struct history *h)
{
    h->is_urgent = h->is_running;
    step(h);
}

void history_sync(struct history *h)
{
    if (h->is_on && h->is_running) {
        h->node->history_awaited_until = uv_now(h->node->loop) + SYNC_MS;
        h->wants_sync = true;
    }
    history_hurry(h);
}

void history_entry(struct history *h, const struct entry_facts *facts, const void *entry, size_t n)
{
    struct log_entry e = {facts->index, facts->life, entry_time_us(entry, n), 0, false};
    int64_t now_us;

    if (!h->is_on || !h->is_running || e.life == LIFE_UNKNOWN) {
        return;
    }
    now_us = read_clock(h);
    h->log_us = e.time_us = e.time_us != 0 ? e.time_us : now_us;
    e.ahead_us = e.time_us - now_us;
    e.is_replayed = !h->node->replayed;
    if (e.index > h->memo.index || !e.is_replayed) {
        h->memo.index = e.index;
        aging_hold(&h->memo.history, e.time_us);
        aging_hold(&h->memo.archive, e.time_us);
    }
    h->queued_us = h->queued_us != 0 ? h->queued_us : h->aged_us;
    put(h, (struct item){.kind = ITEM_ENTRY, .entry = e}, entry, n);
    if (facts->has_parcel) {
        h->node->holds_parcels = h->has_parcel = h->is_urgent = true;
    }
    if (h->is_urgent || h->queue.len >= ROUND_BYTES) {
        step(h);
    }
}

static void tell_member(const struct history *h, const struct peer *p)
{
    if (p->version >= WIRE_EXCERPT_VERSION) { /* without a link, it is told on the next */
        (void)peers_send(h->node->peers, p->id, &(struct wire_msg){.type = MSG_HISTORY, .history = {h->is_partial}});
    }
}

/* A member has connected. It may have what no other had. */
static void history_greet(struct node *n, uint32_t id)
{
    struct history *h = n->history;

    archiver_greet(&h->archiver, id);
    tell_member(h, peers_find(n->peers, id));
    h->ask_at = 0;
    h->mender.unlisted = UINT32_MAX;
    h->is_urgent = h->is_running;
    memset(h->mender.silent_until, 0, sizeof h->mender.silent_until);
}

void history_distrust(struct history *h, const char *db, uint32_t serial)
{
    if (h->is_running) {
        put(h, (struct item){.kind = ITEM_DISTRUST, .serial = serial}, db, strlen(db) + 1);
    }
}

bool history_purge(struct history *h, const char *db, struct purge_point point)
{
    if (h->is_running) {
        put(h, (struct item){.kind = ITEM_PURGE, .entry.life = point.life, .position.txid = point.txid}, db,
            strlen(db) + 1);
        h->is_urgent = true;
    }
    return h->is_running;
}

/* Is something under way that the next tick will bring on? */
static bool history_is_busy(const struct node *n)
{
    const struct history *h = n->history;

    return h->is_calling || h->copier.state != COPIER_IDLE || h->moments.requests != NULL ||
           h->mender.state != MENDER_IDLE;
}

/* ---- Its life ------------------------------------------------------------------------------ */

/* A node that keeps no history has the thread only to remove what it kept before, and for the memo. */
static int start_worker(struct history *h)
{
    struct node *n = h->node;

    if (worker_start(&h->worker, n->loop, "history") != FLO_OK) {
        return FLO_NOMEM;
    }
    h->worker.data = h;
    h->is_running = h->needs_roll_call = true;
    n->n_workers++;
    return FLO_OK;
}

/* Before raft is started, so that the replayed entries are seen. */
static int history_start(struct node *n)
{
    struct history *h = n->history;
    char path[TRACK_PATH_BYTES];

    *h = (struct history){.node = n,
                          .is_on = is_wanted(&n->settings),
                          .is_returning = is_wanted(&n->settings),
                          .mender.history = h,
                          .recorder.dir = n->settings.dir};
    buf_init(&h->queue, QUEUE_MAX);
    memo_read(&h->memo, n->settings.dir, n->identity);
    h->aged_us = uptime_us();
    h->log_us = wall_us();
    copier_init(&h->copier, h);
    moments_init(&h->moments, h);
    archiver_init(&h->archiver, h);
    purges_init(&h->purges, n);
    snprintf(path, sizeof path, "%s/" TRACKS_DIRECTORY, n->settings.dir);
    bool is_needed = h->is_on || access(path, F_OK) == 0;
    return !is_needed || start_worker(h) == FLO_OK ? FLO_OK : node_fail_thread(n, "history thread");
}

static void history_tick(struct node *n)
{
    struct history *h = n->history;

    if (h->is_on != is_wanted(&n->settings) && (h->is_running || start_worker(h) == FLO_OK)) {
        h->is_on = !h->is_on;
        history_roll_call(h);
    }
    if (h->is_partial != (!h->is_on || h->status.n_too_large > 0)) {
        h->is_partial = !h->is_partial;
        for (unsigned i = 0; i < n->peers->n; i++) {
            tell_member(h, &n->peers->list[i]);
        }
    }
    if (!h->is_running && (h->memo.cluster == 0 || start_worker(h) != FLO_OK)) {
        purges_tick(&h->purges);
        return;
    }
    read_clock(h);
    if (n->replayed && h->n_begun == h->n_done && (h->needs_roll_call || h->is_calling)) {
        call_some(h);
    }
    copier_tick(&h->copier);
    mender_tick(&h->mender);
    moments_tick(&h->moments);
    archiver_tick(&h->archiver);
    purges_tick(&h->purges); /* a new archiver learns of them in its first round */
    step(h);
}

/* What is in the queue is still written, and the archiver may still send it. */
static void history_stop(struct node *n)
{
    struct history *h = n->history;

    h->is_closing = true;
    n->holds_parcels = false;
    copier_stop(&h->copier);
    mender_stop(&h->mender);
    moments_close(&h->moments);
    purges_close(&h->purges);
    step(h);
}

static void name_databases(char notice[STATUS_ERROR_BYTES], const char *first, uint64_t n)
{
    snprintf(notice, STATUS_ERROR_BYTES, n > 1 ? "%s and %llu more" : "%s", first, (unsigned long long)n - 1);
}

static void count_keepers(const struct history *h, struct node_status *s)
{
    const struct raft_configuration *c = &h->node->raft.configuration;
    unsigned n_voters = 0, n_keepers = 0;

    for (unsigned i = 0; h->node->raft_started && i < c->n; i++) {
        const struct peer *p = peers_find(h->node->peers, (uint32_t)c->servers[i].id);

        n_voters += c->servers[i].role == RAFT_VOTER;
        n_keepers += c->servers[i].role == RAFT_VOTER && !(p != NULL ? p->has_partial_history : h->is_partial);
    }
    s->history.is_in_minority = n_voters > 0 && n_keepers <= n_voters / 2;
    if (s->history.is_in_minority) {
        snprintf(s->notices[NOTICE_HISTORY_MINORITY], STATUS_ERROR_BYTES, "%u of %u", n_keepers, n_voters);
    }
}

void history_status(const struct history *h, struct node_status *s)
{
    if (h->is_on) {
        s->history = h->status;
        s->history.is_on = true;
        s->history.is_returning = h->is_returning;
        s->history.window_us = wish_of(h).window_us;
        count_keepers(h, s);
        name_databases(s->notices[NOTICE_HISTORY_FILLING], h->status.filling, h->status.n_filling);
        name_databases(s->notices[NOTICE_HISTORY_MISSING], h->status.missing, h->status.n_missing);
    }
    if (h->node != NULL) {
        archiver_status(&h->archiver, s);
    }
}

static void hear_archive(struct node *n, uint32_t from, const struct wire_msg *m)
{
    archiver_hear(&n->history->archiver, from, m);
}

static void hear_history(struct node *n, uint32_t from, const struct wire_msg *m)
{
    peers_find(n->peers, from)->has_partial_history = m->history.is_partial != 0;
}

const struct module history_module = {
    MODULE_STATE(history), .start[START_THREADS] = history_start, .stop[STOP_WORK] = history_stop,
    .tick = history_tick, .is_busy = history_is_busy, .greet_late = history_greet, .hear[MSG_ARCHIVE] = hear_archive,
    .hear[MSG_HISTORY] = hear_history, .hear[MSG_EXCERPT] = mender_serve};
