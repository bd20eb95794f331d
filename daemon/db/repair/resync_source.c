/* The source's side of a resync; see resync.h.
 *
 *  - RESYNC_BEGIN makes a source; RESYNC_HASHES fill its table of what the
 *    target has
 *  - when the table is full, a view of the replica is opened (its worker)
 *  - one batch after the other is built in the background: pages whose hashes
 *    differ, compressed, at most RESYNC_CHUNK_BYTES, and fewer on a thin link
 *  - each batch is one PAGES message; up to RESYNC_WINDOW of them may be without
 *    an answer
 *  - after the last one RESYNC_END, and the view is closed (background)
 *
 * Failure modes: the replica is not good (any more), a page cannot be read, the
 * target breaks the protocol, does not move for RESYNC_STALL_MS, or is slow while the
 * WAL, which the view keeps, gets long (VIEW_RATE_MIN; its link could not carry what is
 * written either): it is told by RESULT. The target cancels, or its link is lost: nobody is told.
 * A page that does not have its own hash has rotted on this disk: this replica is
 * desynced, too, rather than to hand it on.
 *
 * All state changes happen in step(), and only while no job is under way. */
#include <assert.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/wire/pages.h"
#include "lib/format/wal.h"
#include "lib/worker/log.h"
#include "daemon/base/node.h"
#include "daemon/db/db.h"
#include "daemon/db/held_view.h"
#include "daemon/db/repair/resync.h"
#include "daemon/db/repair/resync_internal.h"
#include "daemon/members/peers.h"

#define OPEN_RETRY_MS 10000
#define SERVED_AGAIN_MS 600000

enum source_state {
    SOURCE_HASHES,  /* collecting the target's */
    SOURCE_OPENING, /* the view; again at each tick while that is busy */
    SOURCE_SENDING,
    SOURCE_ENDING
};

struct source
{
    struct source *next;
    struct node *node;
    struct db *db;
    uint32_t target;
    uint64_t request;
    enum source_state state;

    uint32_t page_size, n_hashes; /* the target's */
    uint32_t n_got;
    uint64_t *hashes; /* owned */

    struct held_view held;
    uint64_t opened_at; /* uv_now() */

    /* The job's, while held.busy. */
    uint32_t at; /* pages up to here were looked at */
    struct buf batch;
    size_t batch_bytes; /* it ends with the page that exceeds this */
    uint32_t batch_images;
    uint8_t *image, *packed; /* owned */

    unsigned n_sent, n_acked; /* PAGES messages */
    struct
    {
        uint64_t at;
        size_t bytes, in_flight;
    } sent[RESYNC_WINDOW]; /* a ring of those not yet acknowledged */
    size_t in_flight; /* their bytes */
    struct resync_pace pace;
    uint64_t progress_at;
    struct resync_record rec;
};

/* Of all nodes of this process (the daemon has one, tests more). */
static struct source *sources;

static void step(struct source *s);

static uint64_t now(const struct source *s)
{
    return uv_now(s->node->loop);
}

/* ---- Messages ------------------------------------------------------------------ */

static void refuse(struct node *n, uint32_t to, uint64_t request, int rc,
                   const char *text)
{
    struct wire_msg m = {.type = MSG_RESULT, .request = request};

    m.result.code = (uint32_t)rc;
    snprintf(m.result.text, sizeof m.result.text, "%s", text);
    peers_send(n->peers, to, &m);
}

static int send_batch(struct source *s)
{
    struct wire_msg m = {.type = MSG_PAGES, .request = s->request};

    m.pages.page_size = s->held.view.page_size;
    m.pages.n_images = s->batch_images;
    m.pages.pages = (struct wire_blob){.data = s->batch.data,
                                       .len = (uint32_t)s->batch.len};
    s->sent[s->n_sent % RESYNC_WINDOW].at = now(s);
    s->sent[s->n_sent % RESYNC_WINDOW].bytes = s->batch.len;
    s->in_flight += s->batch.len;
    s->sent[s->n_sent % RESYNC_WINDOW].in_flight = s->in_flight;
    s->n_sent++;
    s->rec.pages_sent += s->batch_images;
    s->rec.bytes_sent += s->batch.len;
    s->node->resync_stats.pages_sent += s->batch_images;
    s->node->resync_stats.bytes_sent += s->batch.len;
    return peers_send(s->node->peers, s->target, &m);
}

static int send_end(struct source *s)
{
    struct wire_msg m = {.type = MSG_RESYNC_END, .request = s->request};

    m.resync_end.txid = s->held.view.position.txid;
    m.resync_end.checksum = s->held.view.position.checksum;
    m.resync_end.n_pages = s->held.view.n_pages;
    m.resync_end.page_size = s->held.view.page_size;
    m.resync_end.compared = s->rec.pages_compared;
    m.resync_end.sent_pages = s->rec.pages_sent;
    m.resync_end.sent_bytes = s->rec.bytes_sent;
    return peers_send(s->node->peers, s->target, &m);
}

/* ---- The end --------------------------------------------------------------------- */

/* A target that cannot use what it gets comes again and again, and says why in its own log. */
static bool is_event(const struct source *s)
{
    struct db *db = s->db;
    bool again = db->resync.served_to == s->target && now(s) - db->resync.served_at < SERVED_AGAIN_MS;

    db->resync.served = again ? db->resync.served + 1 : 1;
    db->resync.served_to = s->target;
    db->resync.served_at = now(s);
    return resync_is_event(db->resync.served);
}

static void log_end(const struct source *s, int rc)
{
    bool event = is_event(s);

    if (rc == FLO_OK) {
        log_event(event ? LOG_INFO : LOG_DEBUG, "resync_served",
                  "db=%s target=%u compared=%llu pages=%llu bytes=%llu",
                  log_db(s->rec.db), s->target,
                  (unsigned long long)s->rec.pages_compared,
                  (unsigned long long)s->rec.pages_sent,
                  (unsigned long long)s->rec.bytes_sent);
        return;
    }
    log_event(event ? LOG_WARN : LOG_DEBUG, "resync_not_served", "db=%s target=%u reason=%s hint=%s",
              log_db(s->rec.db), s->target, log_quote(flo_strerror(rc)),
              log_quote("the target retries automatically"));
}

/* Nothing more for the target. May destroy s, like step(). */
static void end(struct source *s, int rc, const char *text)
{
    if (s->state != SOURCE_ENDING) {
        s->state = SOURCE_ENDING;
        s->db->scrub.found.has_failed_as_source |= rc == FLO_CORRUPT;
        if (rc != FLO_OK && rc != FLO_NOLEADER && rc != FLO_CANCELLED) {
            refuse(s->node, s->target, s->request, rc, text);
        }
        resync_record_finish(s->node, &s->rec, rc);
        log_end(s, rc);
    }
    step(s);
}

static void destroy(struct source *s)
{
    struct source **link = &sources;

    while (*link != s) {
        link = &(*link)->next;
    }
    *link = s->next;
    free(s->hashes);
    free(s->image);
    free(s->packed);
    buf_close(&s->batch);
    free(s);
}

static struct source *source_of(struct held_view *h)
{
    return (struct source *)((char *)h - offsetof(struct source, held));
}

/* ---- The view ----------------------------------------------------------------------- */

static void opened(struct held_view *h)
{
    struct source *s = source_of(h);

    if (h->rc != FLO_OK) {
        if (h->rc == FLO_BUSY && s->state == SOURCE_OPENING &&
            now(s) - s->progress_at < OPEN_RETRY_MS) {
            return; /* a commit is being settled: source_tick tries again */
        }
        end(s, h->rc, "the source's replica cannot be read now");
        return;
    }
    s->progress_at = s->opened_at = now(s);
    if (s->state == SOURCE_OPENING) {
        s->state = SOURCE_SENDING;
    }
    step(s);
}

static void open_view(struct source *s)
{
    s->state = SOURCE_OPENING;
    if (!db_is_waking(s->db)) { /* else source_tick does */
        held_view_open(&s->held, s->db, UINT32_MAX, opened);
    }
}

static void closed(struct held_view *h)
{
    step(source_of(h));
}

/* ---- Batches, in the background ----------------------------------------------------- */

static bool target_has(const struct source *s, uint32_t pgno)
{
    if (pgno == wal_lock_page(s->held.view.page_size)) {
        return true; /* has no content */
    }
    return s->page_size == s->held.view.page_size && pgno <= s->n_hashes &&
           s->hashes[pgno - 1] == s->held.view.hashes[pgno - 1];
}

static int prepare(struct source *s)
{
    s->batch.len = 0;
    s->batch_images = 0;
    if (s->image != NULL) {
        return FLO_OK;
    }
    buf_init(&s->batch, RESYNC_CHUNK_BYTES);
    s->packed = malloc(pages_scratch(s->held.view.page_size));
    s->image = malloc(s->held.view.page_size);
    return s->packed != NULL && s->image != NULL ? FLO_OK : FLO_NOMEM;
}

static int add_page(struct source *s, uint32_t pgno)
{
    int rc = held_view_page(&s->held, pgno, s->image);

    if (rc != FLO_OK) {
        return rc;
    }
    s->batch_images++;
    return pages_put(&s->batch, pgno, s->image, s->held.view.page_size, s->packed);
}

static int build_batch(struct held_view *h)
{
    struct source *s = source_of(h);
    size_t room = PAGES_HEADER + h->view.page_size;
    int rc = prepare(s);

    while (rc == FLO_OK && s->at < h->view.n_pages && s->batch.len <= s->batch_bytes &&
           s->batch.len + room <= RESYNC_CHUNK_BYTES) {
        if (!target_has(s, s->at + 1)) {
            rc = add_page(s, s->at + 1);
        }
        s->at++;
    }
    return rc;
}

static void batch_built(struct held_view *h)
{
    struct source *s = source_of(h);
    int rc = h->rc;

    s->progress_at = now(s);
    s->node->resync_stats.pages_compared += s->at - s->rec.pages_compared;
    s->rec.pages_compared = s->at;
    if (rc == FLO_OK && s->state == SOURCE_SENDING && s->batch_images > 0) {
        rc = send_batch(s);
    }
    resync_record_update(s->node, &s->rec);
    if (rc != FLO_OK) {
        end(s, rc, "the source could not read its replica");
    } else {
        step(s);
    }
}

/* ---- The way forward ------------------------------------------------------------------ */

static void step_sending(struct source *s)
{
    if (s->at == s->held.view.n_pages) {
        end(s, send_end(s), "");
    } else if (s->n_sent - s->n_acked < RESYNC_WINDOW && s->in_flight <= s->pace.flight_bytes) {
        s->batch_bytes = s->pace.flight_bytes / RESYNC_WINDOW;
        held_view_work(&s->held, build_batch, batch_built);
    }
}

/* May destroy s. */
static void step(struct source *s)
{
    if (s->held.busy) {
        return;
    }
    switch (s->state) {
        case SOURCE_HASHES:
            if (s->n_got == s->n_hashes) {
                open_view(s);
            }
            break;
        case SOURCE_OPENING:
            break; /* source_tick */
        case SOURCE_SENDING:
            step_sending(s);
            break;
        case SOURCE_ENDING:
            if (s->held.open) {
                held_view_close(&s->held, closed);
            } else {
                destroy(s);
            }
            break;
    }
}

/* ---- What the target says ---------------------------------------------------------------- */

static unsigned count(const struct node *n)
{
    unsigned k = 0;

    for (const struct source *s = sources; s != NULL; s = s->next) {
        k += s->node == n ? 1 : 0;
    }
    return k;
}

static int check_begin(const struct node *n, const struct db *db,
                       const struct wire_msg *m)
{
    uint32_t n_pages = m->resync_begin.n_pages;

    if (n->closing || !n->background_running) {
        return FLO_SHUTDOWN;
    }
    if (db == NULL || !life_allows(m->of, db_life(db))) {
        return FLO_NOTFOUND;
    }
    if (db->state != DB_IS_GOOD && !db_is_waking(db)) {
        return FLO_DESYNCED;
    }
    if (n_pages > REPLICA_PAGES_MAX) {
        return FLO_TOOBIG;
    }
    if (n_pages > 0 && !page_size_valid(m->resync_begin.page_size)) {
        return FLO_PROTOCOL;
    }
    return count(n) < RESYNC_SOURCES_MAX ? FLO_OK : FLO_BUSY;
}

static struct source *source_new(struct node *n, struct db *db, uint32_t from,
                                 const struct wire_msg *m)
{
    struct source *s = calloc(1, sizeof *s);

    if (s == NULL) {
        return NULL;
    }
    s->node = n;
    s->db = db;
    s->target = from;
    s->request = m->request;
    s->pace = RESYNC_PACE_FIRST;
    s->page_size = m->resync_begin.page_size;
    s->n_hashes = m->resync_begin.n_pages;
    s->progress_at = now(s);
    if (s->n_hashes > 0) {
        s->hashes = malloc((size_t)s->n_hashes * sizeof *s->hashes);
        if (s->hashes == NULL) {
            free(s);
            return NULL;
        }
    }
    s->rec.source = n->settings.id;
    s->rec.target = from;
    snprintf(s->rec.db, sizeof s->rec.db, "%s", db->name);
    snprintf(s->rec.reason, sizeof s->rec.reason, "asked by the target");
    s->next = sources;
    sources = s;
    return s;
}

static struct source *find(const struct node *n, uint32_t from,
                           uint64_t request)
{
    struct source *s = sources;

    while (s != NULL && (s->node != n || s->target != from ||
                         s->request != request || s->state == SOURCE_ENDING)) {
        s = s->next;
    }
    return s;
}

/* A target that begins anew has given its last attempt up, even if its CANCEL was lost. */
static void end_older(const struct node *n, const struct db *db, uint32_t from)
{
    struct source *next;

    for (struct source *s = sources; s != NULL; s = next) {
        next = s->next;
        if (s->node == n && s->db == db && s->target == from) {
            end(s, FLO_CANCELLED, "");
        }
    }
}

static void handle_begin(struct node *n, uint32_t from,
                         const struct wire_msg *m)
{
    struct db *db = db_find(n, m->resync_begin.db);
    struct source *s = NULL;
    int rc;

    if (db != NULL) {
        end_older(n, db, from);
    }
    rc = check_begin(n, db, m);
    if (rc == FLO_OK) {
        s = source_new(n, db, from, m);
        rc = s != NULL ? FLO_OK : FLO_NOMEM;
    }
    if (rc != FLO_OK) {
        refuse(n, from, m->request, rc, "this node cannot be the source now");
        return;
    }
    resync_record_start(n, &s->rec);
    step(s);
}

static void handle_hashes(struct source *s, const struct wire_msg *m)
{
    const uint8_t *p = m->resync_hashes.hashes.data;
    uint32_t len = m->resync_hashes.hashes.len;
    uint32_t n = len / 8;

    if (s->state != SOURCE_HASHES || len % 8 != 0 || n == 0 ||
        m->resync_hashes.first != s->n_got || n > s->n_hashes - s->n_got ||
        (m->resync_hashes.last != 0) != (n == s->n_hashes - s->n_got)) {
        end(s, FLO_PROTOCOL, "RESYNC_HASHES out of order");
        return;
    }
    for (uint32_t i = 0; i < n; i++) {
        s->hashes[s->n_got + i] = load_u64(p + (size_t)i * 8);
    }
    s->n_got += n;
    s->progress_at = now(s);
    step(s);
}

static void handle_ack(struct source *s)
{
    unsigned oldest = s->n_acked % RESYNC_WINDOW;

    if (s->n_acked == s->n_sent) {
        end(s, FLO_PROTOCOL, "PAGES_ACK without PAGES");
        return;
    }
    s->n_acked++;
    s->in_flight -= s->sent[oldest].bytes;
    resync_pace_note(&s->pace, s->sent[oldest].in_flight, now(s) - s->sent[oldest].at);
    s->progress_at = now(s);
    step(s);
}

void source_handle(struct node *n, uint32_t from, const struct wire_msg *m)
{
    struct source *s;

    if (m->type == MSG_RESYNC_BEGIN) {
        handle_begin(n, from, m);
        return;
    }
    s = find(n, from, m->type == MSG_CANCEL ? m->cancel.cancelled : m->request);
    if (s == NULL) {
        return; /* ended meanwhile; the target was told */
    }
    if (m->type == MSG_RESYNC_HASHES) {
        handle_hashes(s, m);
    } else if (m->type == MSG_CANCEL) {
        end(s, FLO_CANCELLED, "");
    } else {
        assert(m->type == MSG_PAGES_ACK);
        handle_ack(s);
    }
}

/* ---- What else ends it ---------------------------------------------------------------------- */

void source_tick(struct node *n)
{
    struct source *next;

    for (struct source *s = sources; s != NULL; s = next) {
        next = s->next;
        if (s->node != n) {
            continue;
        }
        db_touch(s->db);
        peers_expect_congestion(n->peers, s->target);
        if (s->db->state != DB_IS_GOOD && !db_is_waking(s->db)) {
            end(s, FLO_DESYNCED, "the source's replica is no longer usable");
        } else if (!s->held.busy && now(s) - s->progress_at >= RESYNC_STALL_MS) {
            end(s, FLO_TIMEOUT, "the target made no progress");
        } else if (s->state == SOURCE_SENDING &&
                   db_view_too_slow(s->db, now(s) - s->opened_at,
                                    s->rec.pages_compared)) {
            end(s, FLO_TIMEOUT, "the target is too slow, and the WAL has grown too long");
        } else if (!s->held.busy && s->state == SOURCE_OPENING) {
            open_view(s);
        }
    }
}

void source_peer_down(struct node *n, uint32_t id)
{
    struct source *next;

    for (struct source *s = sources; s != NULL; s = next) {
        next = s->next;
        if (s->node == n && s->target == id) {
            end(s, FLO_NOLEADER, "");
        }
    }
}

void source_db_close(struct db *db)
{
    struct source *next;

    for (struct source *s = sources; s != NULL; s = next) {
        next = s->next;
        if (s->db == db) {
            end(s, FLO_NOTFOUND, "the database was closed");
        }
    }
}

bool source_idle(const struct node *n)
{
    return count(n) == 0;
}
