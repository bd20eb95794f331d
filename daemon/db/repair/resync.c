/* Resync: the target's side; see resync.h.
 *
 *  - resync_tick finds a DESYNCED database with nothing under way and a source
 *  - the replica takes its fence back if it is away, and is hashed anew, for what
 *    the position file says may be wrong; the hashes are copied (its worker)
 *  - RESYNC_BEGIN and RESYNC_HASHES go out, no more at once than the link takes
 *  - each PAGES is one job of the worker, and then answered with PAGES_ACK
 *  - RESYNC_END: the commit, a job too; db_moved() makes the database GOOD
 *
 * Failure modes: the source refuses (RESULT) or is lost (the request's callback
 * says so), does not move for RESYNC_STALL_MS, or sends what cannot be right;
 * the disk is full; the pages do not give the checksum that the source said.
 * All of them go through end(): an open request is cancelled, what was written is taken back, the
 * database is DESYNCED and tried again after RESYNC_RETRY_MS. A failure that will most likely be the
 * same then, of a disk for example, doubles that pause each time: each attempt costs the
 * source a read of the database and a line in its log.
 *
 * The worker runs jobs strictly in order, so end() posts its abort behind what
 * is still queued, and only when that is done the object is freed. Fields that
 * jobs use are marked; the loop looks at them only in their done callbacks. */
#include "daemon/db/repair/resync.h"

#include <assert.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/wire/pages.h"
#include "lib/worker/log.h"
#include "daemon/base/module.h"
#include "daemon/db/db.h"
#include "daemon/db/repair/resync_internal.h"
#include "daemon/db/upkeep.h"
#include "daemon/members/peers.h"

/* No more hashes are queued while the link has this much to send: RESYNC_STALL_MS counts from when
 * the last one is queued. */
#define HASHES_QUEUED_MAX (32u << 10)

enum target_state {
    TARGET_HASHING,
    TARGET_ASKING,    /* hashes are being sent */
    TARGET_RECEIVING, /* all were sent */
    TARGET_COMMITTING,
    TARGET_ENDING
};

struct resync
{
    struct node *node;
    struct db *db;
    enum target_state state;
    uint32_t source;
    struct peer_request request;
    struct job job;  /* hashing, then the commit */
    struct job last; /* the abort */
    unsigned n_jobs; /* PAGES that the worker has not done yet */
    uint32_t n_sent; /* hashes */
    uint32_t reached_pgno;
    uint64_t progress_at;
    int rc;

    /* Written by the hashing job. */
    uint64_t *hashes; /* owned; freed when they were sent */
    uint32_t n_hashes, page_size;
    bool pristine; /* there is nothing here */

    /* The worker's. */
    bool begun;
    int apply_rc; /* first failure; later jobs do nothing */
    uint32_t new_page_size, last_pgno;

    /* RESYNC_END */
    struct position end;
    uint32_t end_pages, end_page_size;
    int commit_rc;

    struct resync_record rec;
};

/* One PAGES message on its way to the replica. */
struct pages_job
{
    struct job job;
    struct resync *rs;
    uint32_t page_size, n_images, last_pgno;
    int rc;
    size_t n;
    uint8_t bytes[];
};

static uint64_t now(const struct node *n)
{
    return uv_now(n->loop);
}

/* ---- The end ---------------------------------------------------------------------- */

static const char *hint_for(int rc)
{
    switch (rc) {
        case FLO_FULL:
            return "free some disk space on this node; the resync is retried automatically";
        case FLO_NOLEADER:
            return "lost the source node; trying another";
        case FLO_CORRUPT:
        case FLO_MISMATCH:
            return "the source sent wrong pages: check its disk; retrying";
        default:
            return "retrying automatically, possibly from another node";
    }
}

static void log_failure(const struct resync *rs)
{
    unsigned failures = rs->db->resync.failures;

    log_event(resync_is_event(failures) ? LOG_WARN : LOG_DEBUG, "resync_failed",
              "db=%s source=%u reason=%s failures=%u hint=%s", log_db(rs->rec.db), rs->source,
              log_quote(flo_strerror(rs->rc)), failures, log_quote(hint_for(rs->rc)));
}

static struct resync *detach(struct resync *rs)
{
    assert(rs->n_jobs == 0);
    rs->db->resync.target = NULL;
    db_done(rs->db, DB_FOR_RESYNC);
    free(rs->hashes);
    rs->hashes = NULL;
    return rs;
}

static struct resync *target_of_last(struct job *job)
{
    return (struct resync *)((char *)job - offsetof(struct resync, last));
}

static void abort_run(struct job *job)
{
    struct resync *rs = target_of_last(job);

    if (rs->begun) {
        replica_replace_abort(&rs->db->replica);
        rs->begun = false;
    }
}

static void back_to_desynced(struct db *db, uint64_t pause_ms)
{
    if (db->state == DB_IS_RESYNCING) {
        db_enter(db, DB_IS_DESYNCED);
    }
    db->resync.after = now(db->node) + pause_ms;
}

static void abort_done(struct job *job)
{
    struct resync *rs = detach(target_of_last(job));
    struct node *n = rs->node;

    rs->db->resync.failures++;
    rs->db->lack.is_intact &= rs->db->replica.state == REPLICA_GOOD || rs->db->replica.state == REPLICA_PRISTINE;
    back_to_desynced(rs->db, resync_pause_after(rs->rc, rs->db->resync.failures));
    resync_record_finish(n, &rs->rec, rs->rc);
    log_failure(rs);
    free(rs);
    node_changed(n);
}

/* Until the request is cancelled, the source keeps its view open and its WAL cannot start over. */
static void cancel_request(struct resync *rs)
{
    struct wire_msg m = {.type = MSG_CANCEL, .cancel.cancelled = rs->request.number};

    peers_forget(rs->node->peers, &rs->request);
    if (m.cancel.cancelled != 0) {
        peers_send(rs->node->peers, rs->source, &m); /* a lost link cancels the request too */
    }
}

/* Give up. Safe at any moment, more than once; rs lives on until abort_done. */
static void end(struct resync *rs, int rc)
{
    assert(rc != FLO_OK);
    if (rs->state == TARGET_ENDING) {
        return;
    }
    rs->state = TARGET_ENDING;
    rs->rc = rc;
    cancel_request(rs);
    rs->last.run = abort_run;
    rs->last.done = abort_done;
    worker_post(&rs->db->worker, &rs->last);
}

/* ---- The commit --------------------------------------------------------------------- */

static struct resync *target_of(struct job *job)
{
    return (struct resync *)((char *)job - offsetof(struct resync, job));
}

static int begin(struct resync *rs, uint32_t page_size)
{
    int rc = FLO_OK;

    if (!rs->begun) {
        rc = replica_replace_begin(&rs->db->replica, page_size);
        rs->begun = rc == FLO_OK;
        rs->new_page_size = page_size;
    }
    return rc == FLO_OK && rs->new_page_size != page_size ? FLO_PROTOCOL : rc;
}

static int commit(struct resync *rs)
{
    int rc = rs->apply_rc;

    if (rc == FLO_OK) {
        /* Without any page, too: the position may be all that differs. */
        rc = begin(rs, rs->end_page_size);
    }
    if (rc == FLO_OK) {
        rc = replica_replace_commit(&rs->db->replica, rs->end_pages, rs->end);
    }
    if (rc == FLO_OK) {
        rs->begun = false;
    }
    return rc;
}

static void commit_run(struct job *job)
{
    struct resync *rs = target_of(job);

    rs->commit_rc = commit(rs);
}

static void finish(struct resync *rs)
{
    struct db *db = rs->db;

    resync_record_finish(rs->node, &rs->rec, FLO_OK);
    log_info("resync_finished",
             "db=%s source=%u txid=%llu compared=%llu pages=%llu bytes=%llu "
             "ms=%lld",
             log_db(db->name), rs->source, (unsigned long long)rs->end.txid,
             (unsigned long long)rs->rec.pages_compared,
             (unsigned long long)rs->rec.pages_sent,
             (unsigned long long)rs->rec.bytes_sent,
             (long long)(rs->rec.finished_ms - rs->rec.started_ms));
    free(detach(rs));
    db->resync.failures = 0;
    db_moved(db);
    /* Only if the replica did not become good; and one that is DESYNCED again
     * already, because entries were dropped meanwhile, waits, too. */
    back_to_desynced(db, RESYNC_RETRY_MS);
}

static void commit_done(struct job *job)
{
    struct resync *rs = target_of(job);

    if (rs->state == TARGET_ENDING) {
        return; /* the database is being closed */
    }
    if (rs->commit_rc != FLO_OK) {
        end(rs, rs->commit_rc);
        return;
    }
    finish(rs);
}

static void post_commit(struct resync *rs)
{
    rs->state = TARGET_COMMITTING;
    rs->job.run = commit_run;
    rs->job.done = commit_done;
    worker_post(&rs->db->worker, &rs->job);
}

/* The cluster's database has nothing in it. So has this replica then; a file that
 * somebody put there is set aside by the commit. */
static void received_empty(struct resync *rs)
{
    rs->end_page_size = rs->page_size != 0 ? rs->page_size : 4096;
    if (rs->rec.pages_sent > 0 || rs->end.checksum != 0) {
        end(rs, FLO_PROTOCOL);
    } else if (rs->pristine) {
        finish(rs);
    } else {
        post_commit(rs);
    }
}

static void received_end(struct resync *rs, const struct wire_msg *m)
{
    rs->end = (struct position){m->resync_end.txid, m->resync_end.checksum};
    rs->end_pages = m->resync_end.n_pages;
    rs->end_page_size = m->resync_end.page_size;
    rs->rec.pages_compared = m->resync_end.compared;
    if (rs->state != TARGET_RECEIVING) {
        end(rs, FLO_PROTOCOL);
    } else if (rs->end.txid == 0 && rs->end_pages == 0) {
        received_empty(rs);
    } else if (rs->end.txid == 0 || rs->end_pages == 0 ||
               rs->end_pages > REPLICA_PAGES_MAX ||
               !page_size_valid(rs->end_page_size)) {
        end(rs, FLO_PROTOCOL);
    } else {
        post_commit(rs);
    }
}

/* ---- Pages ------------------------------------------------------------------------- */

static int apply_pages(struct pages_job *j, uint8_t *image)
{
    struct resync *rs = j->rs;
    struct cursor c = cursor_of(j->bytes, j->n);
    int rc = begin(rs, j->page_size);

    for (uint32_t i = 0; i < j->n_images && rc == FLO_OK; i++) {
        rc = pages_next(&c, j->page_size, &rs->last_pgno, image);
        if (rc == FLO_OK && rs->last_pgno > REPLICA_PAGES_MAX) {
            rc = FLO_PROTOCOL;
        }
        if (rc == FLO_OK) {
            rc = replica_replace_page(&rs->db->replica, rs->last_pgno, image);
        }
    }
    return rc == FLO_OK && c.n != 0 ? FLO_PROTOCOL : rc;
}

static void pages_run(struct job *job)
{
    struct pages_job *j = (struct pages_job *)job;
    struct resync *rs = j->rs;
    uint8_t *image;

    if (rs->apply_rc == FLO_OK) {
        image = malloc(j->page_size);
        rs->apply_rc = image != NULL ? apply_pages(j, image) : FLO_NOMEM;
        free(image);
    }
    j->rc = rs->apply_rc;
    j->last_pgno = rs->last_pgno;
}

static void acknowledge(struct resync *rs, uint64_t number, uint32_t n_images)
{
    struct wire_msg m = {.type = MSG_PAGES_ACK, .request = number};

    m.pages_ack.n_images = n_images;
    peers_send(rs->node->peers, rs->source, &m); /* lost: the link is, too */
}

static void pages_done(struct job *job)
{
    struct pages_job *j = (struct pages_job *)job;
    struct resync *rs = j->rs;

    rs->n_jobs--;
    rs->reached_pgno = j->last_pgno;
    if (j->rc == FLO_OK && !upkeep_has_room(rs->node->upkeep)) {
        j->rc = FLO_FULL; /* while a checkpoint still finds room */
    }
    if (rs->state == TARGET_RECEIVING && j->rc != FLO_OK) {
        end(rs, j->rc);
    } else if (rs->state == TARGET_RECEIVING) {
        rs->progress_at = now(rs->node);
        acknowledge(rs, rs->request.number, j->n_images);
    }
    free(j);
}

static int check_pages(const struct resync *rs, const struct wire_msg *m)
{
    uint32_t len = m->pages.pages.len;

    if (rs->state != TARGET_RECEIVING || m->pages.n_images == 0 ||
        !page_size_valid(m->pages.page_size) || len > RESYNC_CHUNK_BYTES ||
        m->pages.n_images > len / PAGES_HEADER) {
        return FLO_PROTOCOL;
    }
    /* More than the window is a source that would fill our memory. */
    return rs->n_jobs < RESYNC_WINDOW ? FLO_OK : FLO_PROTOCOL;
}

static void received_pages(struct resync *rs, const struct wire_msg *m)
{
    uint32_t len = m->pages.pages.len;
    int rc = check_pages(rs, m);
    struct pages_job *j = rc == FLO_OK ? malloc(sizeof *j + len) : NULL;

    if (j == NULL) {
        end(rs, rc != FLO_OK ? rc : FLO_NOMEM);
        return;
    }
    *j = (struct pages_job){.rs = rs,
                            .page_size = m->pages.page_size,
                            .n_images = m->pages.n_images,
                            .n = len};
    memcpy(j->bytes, m->pages.pages.data, len);
    j->job.run = pages_run;
    j->job.done = pages_done;
    rs->n_jobs++;
    upkeep_wrote(rs->node->upkeep,
                 (size_t)j->n_images * j->page_size);
    rs->progress_at = now(rs->node);
    rs->rec.pages_sent += m->pages.n_images;
    rs->rec.bytes_sent += len;
    resync_record_update(rs->node, &rs->rec);
    worker_post(&rs->db->worker, &j->job);
}

/* ---- Asking -------------------------------------------------------------------------- */

static void answered(struct peer_request *r, const struct wire_msg *answer,
                     int rc)
{
    struct resync *rs = r->data;

    if (answer == NULL) {
        end(rs, rc);
    } else if (answer->type == MSG_RESYNC_END) {
        received_end(rs, answer);
    } else if (answer->type == MSG_RESULT && answer->result.code != FLO_OK) {
        if (answer->result.code == FLO_CORRUPT) {
            rs->db->scrub.found.bad_source = rs->source;
        }
        end(rs, (int)answer->result.code);
    } else {
        end(rs, FLO_PROTOCOL);
    }
}

static int send_chunk(struct resync *rs)
{
    uint32_t left = rs->n_hashes - rs->n_sent;
    uint32_t k = left < RESYNC_HASHES_CHUNK ? left : RESYNC_HASHES_CHUNK;
    struct wire_msg m = {.type = MSG_RESYNC_HASHES,
                         .request = rs->request.number};
    uint8_t *bytes = malloc((size_t)k * 8);
    int rc;

    if (bytes == NULL) {
        return FLO_NOMEM;
    }
    for (uint32_t i = 0; i < k; i++) {
        store_u64(bytes + (size_t)i * 8, rs->hashes[rs->n_sent + i]);
    }
    m.resync_hashes.first = rs->n_sent;
    m.resync_hashes.last = k == left;
    m.resync_hashes.hashes = (struct wire_blob){.data = bytes, .len = k * 8};
    rc = peers_send(rs->node->peers, rs->source, &m);
    free(bytes);
    rs->n_sent += k;
    return rc;
}

/* Send hashes until the link has enough; resync_tick goes on. */
static void send_hashes(struct resync *rs)
{
    while (rs->state == TARGET_ASKING && rs->n_sent < rs->n_hashes) {
        const struct peer *peer = peers_find(rs->node->peers, rs->source);
        int rc;
        if (peer == NULL || peer->link == NULL) {
            end(rs, FLO_NOLEADER);
            return;
        }
        if (peer->link->out_bytes + channel_unsent(peer->link->channel) > HASHES_QUEUED_MAX) {
            return;
        }
        rc = send_chunk(rs);
        if (rc != FLO_OK) {
            end(rs, rc);
            return;
        }
        rs->progress_at = now(rs->node);
    }
    if (rs->state == TARGET_ASKING) {
        rs->state = TARGET_RECEIVING;
        free(rs->hashes);
        rs->hashes = NULL;
    }
}

static void ask(struct resync *rs)
{
    struct wire_msg m = {.type = MSG_RESYNC_BEGIN, .of = db_life(rs->db)};

    snprintf(m.resync_begin.db, sizeof m.resync_begin.db, "%s", rs->db->name);
    m.resync_begin.page_size = rs->page_size;
    m.resync_begin.n_pages = rs->n_hashes;
    rs->state = TARGET_ASKING;
    rs->progress_at = now(rs->node);
    rs->request.data = rs;
    rs->request.cb = answered;
    peers_request(rs->node->peers, &rs->request, rs->source, &m);
    send_hashes(rs); /* does nothing if that failed at once */
}

/* ---- Hashing -------------------------------------------------------------------------- */

/* Whatever went wrong before: the fence may have stayed away, and what a client has
 * published may not have been settled. It must not be written over: readers have it. */
static int take_over(struct replica *r)
{
    int rc = replica_take_fence(r);

    if (rc == FLO_OK) {
        rc = replica_check_foreign(r);
    }
    return rc == FLO_MISMATCH ? FLO_OK : rc;
}

static void hash_run(struct job *job)
{
    struct resync *rs = target_of(job);
    struct replica *r = &rs->db->replica;
    const uint64_t *hashes;

    rs->apply_rc = take_over(r);
    if (rs->apply_rc != FLO_OK) {
        return;
    }
    rs->pristine = r->state == REPLICA_PRISTINE;
    rs->page_size = r->page_size;
    if (rs->pristine || r->state == REPLICA_BROKEN ||
        replica_rehash_to_repair(r) != FLO_OK || r->state == REPLICA_BROKEN) {
        return; /* without hashes all pages are sent */
    }
    hashes = replica_hashes(r);
    if (hashes == NULL || r->n_pages == 0 || r->n_pages > REPLICA_PAGES_MAX) {
        return;
    }
    rs->hashes = malloc((size_t)r->n_pages * sizeof *hashes);
    if (rs->hashes != NULL) {
        memcpy(rs->hashes, hashes, (size_t)r->n_pages * sizeof *hashes);
        rs->n_hashes = r->n_pages;
    }
}

static void hash_done(struct job *job)
{
    struct resync *rs = target_of(job);

    if (rs->state == TARGET_HASHING && rs->apply_rc != FLO_OK) {
        end(rs, rs->apply_rc);
    } else if (rs->state == TARGET_HASHING) {
        ask(rs);
    }
}

/* ---- Starting --------------------------------------------------------------------------- */

static void start(struct db *db, uint32_t source)
{
    struct resync *rs = calloc(1, sizeof *rs);

    if (rs == NULL) {
        db_done(db, DB_FOR_RESYNC);
        db->resync.after = now(db->node) + RESYNC_RETRY_MS;
        return;
    }
    rs->node = db->node;
    rs->db = db;
    rs->source = source;
    rs->rec.source = source;
    rs->rec.target = db->node->settings.id;
    snprintf(rs->rec.db, sizeof rs->rec.db, "%s", db->name);
    snprintf(rs->rec.reason, sizeof rs->rec.reason, "%.63s", db->why);
    db->resync.target = rs;
    /* It is set aside, too. */
    db->replica.has_lost_commits = db_is_overruled(db) || strcmp(db->why, DB_AHEAD) == 0 || db->entry.strayed ||
                                   db_has_strayed(db);
    db->replica.foreign |= db->replica.has_lost_commits || db->files.copied;
    db->files.copied = false;
    db_enter(db, DB_IS_RESYNCING);
    resync_record_start(db->node, &rs->rec);
    log_event(db->resync.failures == 0 ? LOG_INFO : LOG_DEBUG, "resync_started",
              "db=%s source=%u txid=%llu why=%s", log_db(db->name), source,
              (unsigned long long)db->applied.txid, log_quote(db->why));
    rs->job.run = hash_run;
    rs->job.done = hash_done;
    worker_post(&db->worker, &rs->job);
}

static bool startable(const struct db *db)
{
    return db_may_claim(db, DB_FOR_RESYNC) && upkeep_has_room(db->node->upkeep) &&
           now(db->node) >= db->resync.after;
}

static unsigned count_targets(const struct node *n)
{
    unsigned k = 0;

    for (const struct db *db = n->dbs; db != NULL; db = db->next) {
        k += db->resync.target != NULL ? 1 : 0;
    }
    return k;
}

/* Only what waits for the source can stall; our own work may take long. */
static bool stalled(const struct resync *rs)
{
    return (rs->state == TARGET_ASKING || rs->state == TARGET_RECEIVING) &&
           rs->n_jobs == 0 &&
           now(rs->node) - rs->progress_at >= RESYNC_STALL_MS;
}

void resync_tick(struct node *n)
{
    source_tick(n);
    for (struct db *db = n->dbs; db != NULL; db = db->next) {
        struct resync *rs = db->resync.target;
        if (rs != NULL) {
            peers_expect_congestion(n->peers, rs->source);
        }
        if (rs != NULL && stalled(rs)) {
            end(rs, FLO_TIMEOUT);
        } else if (rs != NULL && rs->state == TARGET_ASKING) {
            send_hashes(rs);
        } else if (startable(db) && !n->closing && !n->exits &&
                   count_targets(n) < RESYNC_TARGETS_MAX) {
            uint32_t source = resync_pick_source(db);
            if (source != 0 && db_claim(db, DB_FOR_RESYNC)) {
                start(db, source);
            }
        }
    }
}

/* ---- From outside -------------------------------------------------------------------------- */

static bool any_desynced(const struct node *n)
{
    for (const struct db *db = n->dbs; db != NULL; db = db->next) {
        if (db->state == DB_IS_DESYNCED || db->state == DB_IS_RESYNCING) {
            return true;
        }
    }
    return false;
}

void resync_force(struct node *n, const char *reason)
{
    struct catalog *c = n->catalog;
    bool repairs = any_desynced(n);

    for (size_t i = 0; !repairs && i < c->rows.n; i++) { /* the sweep comes to these */
        struct db_row *row = catalog_at(c, i);

        row->resync_ordered = row->db == NULL || db_is_waking(row->db);
        if (row->db == NULL && row->files == ROW_GOOD) {
            catalog_set_files(c, row, ROW_UNCHECKED);
        }
    }
    for (struct db *db = n->dbs; db != NULL; db = db->next) {
        if (db->state != DB_IS_OPENING && db->state != DB_IS_DROPPED &&
            db->state != DB_IS_RESYNCING && (!repairs || db->state == DB_IS_DESYNCED) &&
            resync_has_source(db)) {
            db_order_resync(db, reason);
            db->resync.after = 0;
            db->resync.failures = 0;
        }
    }
    resync_tick(n);
}

static struct resync *find(const struct node *n, uint32_t from,
                           uint64_t request)
{
    for (const struct db *db = n->dbs; db != NULL; db = db->next) {
        struct resync *rs = db->resync.target;
        if (rs != NULL && rs->source == from && request != 0 &&
            rs->request.number == request) {
            return rs;
        }
    }
    return NULL;
}

void resync_handle(struct node *n, uint32_t from, const struct wire_msg *m)
{
    struct resync *rs;

    switch (m->type) {
        case MSG_PAGES:
            rs = find(n, from, m->request);
            if (rs != NULL) { /* else it ended meanwhile */
                received_pages(rs, m);
            }
            break;
        case MSG_RESYNC_BEGIN:
        case MSG_RESYNC_HASHES:
        case MSG_PAGES_ACK:
        case MSG_CANCEL:
            source_handle(n, from, m);
            break;
        default:
            break;
    }
}

void resync_peer_down(struct node *n, uint32_t id)
{
    /* Targets hear of it through their request. */
    source_peer_down(n, id);
}

void resync_db_close(struct db *db)
{
    source_db_close(db);
    if (db->resync.target != NULL) {
        end(db->resync.target, FLO_SHUTDOWN);
    }
}

bool resync_progress(const struct db *db, struct large_status *out)
{
    if (db->resync.target != NULL) {
        *out = (struct large_status){.bytes = (uint64_t)db->fsm_pages * db->page_size,
                                     .sent = (uint64_t)db->resync.target->reached_pgno * db->page_size,
                                     .ms_left = -1};
    }
    return db->resync.target != NULL;
}

bool resync_idle(const struct node *n)
{
    return source_idle(n) && count_targets(n) == 0;
}

static void resync_order(struct node *n, uint32_t from,
                         const struct wire_msg *m)
{
    struct wire_msg answer = {.type = MSG_RESULT, .request = m->request};

    resync_force(n, m->resync_order.reason);
    peers_send(n->peers, from, &answer);
}

const struct module resync_module = {
    .tick = resync_tick, .peer_down = resync_peer_down, .hear[MSG_RESYNC_BEGIN] = resync_handle,
    .hear[MSG_RESYNC_HASHES] = resync_handle, .hear[MSG_PAGES] = resync_handle, .hear[MSG_PAGES_ACK] = resync_handle,
    .hear[MSG_RESYNC_ORDER] = resync_order};
