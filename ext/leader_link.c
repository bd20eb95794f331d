/* What is asked over a guest link; see leader_link.h.
 *
 *  - a request has a number, which its answer repeats. ENTRYs have none: they
 *    belong to the one request that is under way, because one without an
 *    answer takes its link along
 *
 * Failure modes: what does not fit ends the link. A proposal is unknown only
 * from when its last byte was taken by the kernel until its answer. */
#include "ext/leader_link_impl.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "core/error.h"
#include "core/pages.h"
#include "core/position.h"

#define SLICE_MS 100       /* how often interrupted() is asked */
#define ANSWER_SLACK_MS 20 /* the leader's "not in time" is on its way */
#define OUTCOME_MS 20
#define CLAIM_PAUSE_MS 5
#define HASHES_CHUNK (64u << 10)
#define PIECE_BYTES (512u << 10)

/* ---- Requests ------------------------------------------------------------ */

static int send_request(struct leader_link *g, struct wire_msg *m)
{
    int rc;

    m->request = ++g->last_request;
    rc = frames_send(&g->frames, m);
    return rc == FLO_OK ? FLO_OK : leader_link_fail_frames(g, rc);
}

void leader_link_release(struct leader_link *g, const struct leader_grant *grant)
{
    struct wire_msg m = {.type = MSG_PEER_RELEASE};

    m.peer_release.term = grant->term;
    m.peer_release.grant = grant->grant;
    if (frames_usable(&g->frames)) {
        frames_send(&g->frames, &m);
    }
}

/* Where the ENTRYs of a request go. */
struct entries
{
    link_entry_cb *cb;
    void *arg;
    int rc; /* of the first that failed */
};

/* The answer to a request; what else comes is no news. FLO_TIMEOUT leaves the
 * link open. */
static int receive(struct leader_link *g, uint64_t request, struct wire_msg *m,
                   struct entries *e, int64_t deadline)
{
    for (;;) {
        int rc = frames_next(&g->frames, m, deadline);

        if (rc != FLO_OK) {
            return leader_link_fail_frames(g, rc);
        }
        if (m->type == MSG_ENTRY && e != NULL) {
            if (e->rc == FLO_OK) {
                e->rc = e->cb(e->arg, m->entry.record);
            }
        } else if (m->type != MSG_REVOKED && m->type != MSG_ENTRY) {
            if (m->request == request) {
                return FLO_OK;
            }
            leader_link_disconnect(g); /* one at a time: nothing else can come */
            return leader_link_fail(g, FLO_PROTOCOL,
                              "an answer that nobody asked for",
                              wire_name(m->type));
        }
    }
}

/* A RESULT that is no success: its code, and what it means for the link. */
static int refused(struct leader_link *g, const struct wire_msg *m)
{
    int rc = m->type == MSG_RESULT ? (int)m->result.code : FLO_PROTOCOL;

    if (m->type != MSG_RESULT || m->result.code == FLO_OK) {
        leader_link_disconnect(g);
        return leader_link_fail(g, FLO_PROTOCOL, "an answer of another kind",
                          wire_name(m->type));
    }
    if (rc == FLO_NOTLEADER) {
        leader_link_disconnect(g);
        leader_link_note_leader(g, m);
    }
    return leader_link_fail(g, rc, flo_strerror(rc), m->result.text);
}

/* Send and wait; no answer in time ends the link. */
static int call(struct leader_link *g, struct wire_msg *m, struct wire_msg *answer,
                struct entries *e, int64_t deadline)
{
    int64_t least = frames_now() + GUEST_GRACE_MS;
    int rc = send_request(g, m);

    if (rc == FLO_OK) {
        rc = receive(g, m->request, answer, e,
                     deadline > least ? deadline : least);
    }
    if (rc == FLO_TIMEOUT) {
        leader_link_disconnect(g);
    }
    return rc;
}

/* ---- The write lock ------------------------------------------------------ */

bool leader_link_is_interrupted(const struct leader_link *g)
{
    return g->interrupted != NULL && g->interrupted(g->interrupted_arg);
}

/* receive() in slices, so that interrupted() ends it. */
static int receive_patiently(struct leader_link *g, uint64_t request,
                             struct wire_msg *m, struct entries *e,
                             int64_t deadline, bool *interrupted)
{
    for (;;) {
        int64_t until = frames_now() + SLICE_MS;
        int rc;

        if (g->interrupted == NULL || until > deadline) {
            until = deadline;
        }
        rc = receive(g, request, m, e, until);
        if (rc != FLO_TIMEOUT || until == deadline) {
            return rc;
        }
        *interrupted = leader_link_is_interrupted(g);
        if (*interrupted) {
            return FLO_TIMEOUT;
        }
    }
}

/* No longer wait for the lock. Its answer, or FLO_TIMEOUT and no link. */
static int cancel_lock(struct leader_link *g, uint64_t request, struct wire_msg *m,
                       struct entries *e)
{
    struct wire_msg cancel = {.type = MSG_CANCEL};
    int rc;

    cancel.cancel.cancelled = request;
    rc = frames_send(&g->frames, &cancel);
    if (rc != FLO_OK) {
        return leader_link_fail_frames(g, rc);
    }
    rc = receive(g, request, m, e, frames_now() + g->grace_ms);
    if (rc == FLO_TIMEOUT) {
        leader_link_disconnect(g);
    }
    return rc;
}

/* PEER_LOCK to its answer, whatever that is. */
static int ask_lock(struct leader_link *g, struct wire_msg *m,
                    struct wire_msg *answer, struct entries *e,
                    int64_t deadline, bool *interrupted)
{
    int64_t least = frames_now() + GUEST_GRACE_MS;
    int rc = send_request(g, m);

    deadline += ANSWER_SLACK_MS;
    if (m->peer_lock.timeout_ms == 0 && deadline < least) {
        deadline = least;
    }
    if (rc == FLO_OK) {
        rc = receive_patiently(g, m->request, answer, e, deadline,
                               interrupted);
    }
    return rc == FLO_TIMEOUT ? cancel_lock(g, m->request, answer, e) : rc;
}

/* To the grant, or why not. */
static int lock(struct leader_link *g, struct wire_msg *m, int64_t deadline,
                link_entry_cb *on_entry, void *arg, struct leader_grant *grant)
{
    const char *db = m->peer_lock.db;
    struct entries e = {.cb = on_entry, .arg = arg};
    bool interrupted = false;
    struct wire_msg answer;
    struct leader_grant got;
    int rc = ask_lock(g, m, &answer, &e, deadline, &interrupted);

    if (rc != FLO_OK) {
        return rc;
    }
    if (answer.type != MSG_PEER_GRANT) {
        return refused(g, &answer);
    }
    got = (struct leader_grant){.term = answer.peer_grant.term,
                               .grant = answer.peer_grant.grant,
                               .txid = answer.peer_grant.txid,
                               .checksum = answer.peer_grant.checksum};
    if (e.rc != FLO_OK || interrupted) {
        leader_link_release(g, &got);
        return e.rc != FLO_OK
                   ? leader_link_fail(g, e.rc, "a record was not taken", db)
                   : leader_link_fail(g, FLO_BUSY, "interrupted", db);
    }
    *grant = got;
    return FLO_OK;
}

int leader_link_lock(struct leader_link *g, const char *db, uint32_t timeout_ms,
               uint64_t txid, int64_t deadline, link_entry_cb *on_entry,
               void *arg, struct leader_grant *grant)
{
    struct wire_msg m = {.type = MSG_PEER_LOCK};

    snprintf(m.peer_lock.db, sizeof m.peer_lock.db, "%s", db);
    m.peer_lock.timeout_ms = timeout_ms;
    m.peer_lock.txid = txid;
    return lock(g, &m, deadline, on_entry, arg, grant);
}

/* The database has moved. */
static int refuse_entry(void *arg, struct wire_blob record)
{
    (void)arg;
    (void)record;
    return FLO_LOST;
}

int leader_link_claim(struct leader_link *g, const char *db, uint64_t held, uint64_t txid,
                int64_t again_until, int64_t deadline,
                struct leader_grant *grant)
{
    for (;;) {
        struct wire_msg m = {.type = MSG_PEER_LOCK};
        int rc;

        snprintf(m.peer_lock.db, sizeof m.peer_lock.db, "%s", db);
        m.peer_lock.txid = txid;
        m.peer_lock.held = held;
        rc = lock(g, &m, deadline, refuse_entry, NULL, grant);
        if (rc != FLO_BUSY || frames_now() >= again_until) {
            return rc == FLO_STALE ? FLO_LOST : rc;
        }
        frames_sleep(CLAIM_PAUSE_MS);
    }
}

/* ---- Parcels ----------------------------------------------------------------- */

/* The answer to the last one comes when all of them are on the leader's disk. */
static int send_piece(struct leader_link *g, struct wire_msg *m, int64_t deadline, uint64_t *at)
{
    int64_t least = frames_now() + GUEST_GRACE_MS;
    bool interrupted = false;
    struct wire_msg answer;
    int rc = send_request(g, m);

    rc = rc == FLO_OK ? receive_patiently(g, m->request, &answer, NULL,
                                          deadline > least ? deadline : least, &interrupted)
                      : rc;
    if (rc == FLO_TIMEOUT) {
        leader_link_disconnect(g);
    }
    if (rc != FLO_OK) {
        return interrupted ? leader_link_fail(g, FLO_BUSY, "interrupted", "") : rc;
    }
    if (answer.type != MSG_RESULT ||
        (answer.result.code != FLO_OK && answer.result.code != FLO_STALE)) {
        return refused(g, &answer);
    }
    *at = answer.result.txid; /* it may have some of it, or have lost it */
    return FLO_OK;
}

int leader_link_send_parcel(struct leader_link *g, const struct record *name, int fd, int64_t deadline)
{
    struct wire_msg m = {.type = MSG_PARCEL};
    uint8_t *piece = malloc(PIECE_BYTES);
    int rc = piece == NULL ? FLO_NOMEM : g->frames.version < 3 ? FLO_TOOBIG : FLO_OK;
    uint64_t at = 0;

    snprintf(m.parcel.db, sizeof m.parcel.db, "%s", name->db);
    m.parcel.txid = name->txid;
    m.parcel.commit_id = name->commit_id;
    m.parcel.bytes = name->parcel_bytes;
    while (rc == FLO_OK && at < name->parcel_bytes) {
        ssize_t n = pread(fd, piece, PIECE_BYTES, (off_t)at);

        m.parcel.at = at;
        m.parcel.piece = (struct wire_blob){.data = piece, .len = n > 0 ? (uint32_t)n : 0};
        rc = n > 0 ? send_piece(g, &m, deadline, &at)
                   : leader_link_fail(g, FLO_IO, "the transaction's pages cannot be read again", "");
        rc = rc == FLO_OK && frames_now() >= deadline ? FLO_TIMEOUT : rc;
        rc = rc == FLO_OK && leader_link_is_interrupted(g) ? leader_link_fail(g, FLO_BUSY, "interrupted", "") : rc;
    }
    free(piece);
    return rc;
}

/* ---- Proposals ----------------------------------------------------------- */

/* All that fails here fails before the last record was sent. */
static int send_records(struct leader_link *g, const struct leader_grant *grant,
                        const struct buf *records, size_t n, uint64_t *request)
{
    for (size_t i = 0; i < n; i++) {
        struct wire_msg m = {.type = MSG_PROPOSE};
        int rc;

        m.propose.term = grant->term;
        m.propose.grant = grant->grant;
        m.propose.last = i + 1 == n;
        m.propose.record = (struct wire_blob){
            .data = records[i].data, .len = (uint32_t)records[i].len};
        rc = send_request(g, &m);
        if (rc != FLO_OK) {
            leader_link_disconnect(g); /* no half transaction stays on the link */
            return FLO_LOST;
        }
        *request = m.request;
    }
    return FLO_OK;
}

/* The answer to the last record, which was sent. A large one may be cancelled until the leader
 * has brought its pages to a majority. */
static int receive_outcome(struct leader_link *g, uint64_t request, int64_t deadline, uint64_t *txid)
{
    struct wire_msg cancel = {.type = MSG_CANCEL}, answer;
    bool interrupted = false;
    int rc = receive_patiently(g, request, &answer, NULL, deadline, &interrupted);

    if (interrupted) {
        cancel.cancel.cancelled = request;
        (void)frames_send(&g->frames, &cancel); /* lost: so is the answer */
        rc = receive(g, request, &answer, NULL, deadline);
    }
    if (rc != FLO_OK) {
        leader_link_disconnect(g);
        return FLO_UNKNOWN;
    }
    if (answer.type == MSG_RESULT && answer.result.code == FLO_OK) {
        *txid = answer.result.txid;
        return FLO_OK;
    }
    rc = refused(g, &answer);
    return rc == FLO_PROTOCOL ? FLO_UNKNOWN : rc;
}

int leader_link_propose(struct leader_link *g, const struct leader_grant *grant,
                  const struct buf *records, size_t n, int64_t deadline,
                  uint64_t *txid)
{
    uint64_t request = 0;
    int rc = n > 0 ? send_records(g, grant, records, n, &request)
                   : leader_link_fail(g, FLO_INVALID, "no records", "");

    return rc == FLO_OK ? receive_outcome(g, request, deadline, txid) : rc;
}

static int send_all(struct leader_link *g, const struct leader_grant *grant, const struct buf *records,
                    size_t n, uint64_t *request)
{
    struct wire_msg m = {.type = MSG_PROPOSE_ALL};
    struct buf all;
    int rc = FLO_OK;

    buf_init(&all, WIRE_BODY_MAX);
    for (size_t i = 0; i < n && rc == FLO_OK; i++) {
        rc = buf_append(&all, records[i].data, records[i].len);
    }
    m.propose_all.term = grant->term;
    m.propose_all.grant = grant->grant;
    m.propose_all.records = (struct wire_blob){.data = all.data, .len = (uint32_t)all.len};
    rc = rc == FLO_OK ? send_request(g, &m) : rc;
    buf_close(&all);
    *request = m.request;
    return rc == FLO_IO ? FLO_LOST : rc; /* not sent whole, so not understood */
}

int leader_link_propose_all(struct leader_link *g, const struct leader_grant *grant,
                      const struct buf *records, size_t n, int64_t deadline, uint64_t *txid)
{
    uint64_t request = 0;
    int rc;

    if (n == 1) {
        return leader_link_propose(g, grant, records, n, deadline, txid);
    }
    rc = g->frames.version >= 2 ? send_all(g, grant, records, n, &request) : FLO_VERSION;
    return rc == FLO_OK ? receive_outcome(g, request, deadline, txid) : rc;
}

static int ask_outcome(struct leader_link *g, const char *db, uint64_t txid,
                       uint64_t commit_id, int64_t deadline)
{
    struct wire_msg m = {.type = MSG_OUTCOME}, answer;
    int rc;

    snprintf(m.outcome.db, sizeof m.outcome.db, "%s", db);
    m.outcome.txid = txid;
    m.outcome.commit_id = commit_id;
    rc = leader_link_connect(g, deadline);
    if (rc == FLO_OK) {
        rc = call(g, &m, &answer, NULL, deadline);
    }
    if (rc == FLO_OK && (answer.type != MSG_RESULT ||
                         answer.result.code != FLO_OK)) {
        rc = refused(g, &answer);
        return rc == FLO_NOTFOUND ? FLO_NOTFOUND : FLO_UNKNOWN;
    }
    return rc == FLO_OK ? FLO_OK : FLO_UNKNOWN;
}

int leader_link_outcome(struct leader_link *g, const char *db, uint64_t txid,
                  uint64_t commit_id, int64_t deadline)
{
    for (;;) {
        int rc = ask_outcome(g, db, txid, commit_id, deadline);
        int64_t left = deadline - frames_now();

        if (rc != FLO_UNKNOWN || left <= 0) {
            return rc;
        }
        frames_sleep(left < OUTCOME_MS ? (int)left : OUTCOME_MS);
    }
}

/* ---- Catching up --------------------------------------------------------- */

int leader_link_read(struct leader_link *g, const char *db, uint64_t txid, int64_t deadline,
               link_entry_cb *on_entry, void *arg, uint64_t *reached)
{
    struct wire_msg m = {.type = MSG_GUEST_READ}, answer;
    struct entries e = {.cb = on_entry, .arg = arg};
    int64_t left = deadline - frames_now();
    int rc;

    snprintf(m.guest_read.db, sizeof m.guest_read.db, "%s", db);
    m.guest_read.txid = txid;
    m.guest_read.timeout_ms =
        left < GUEST_GRACE_MS ? GUEST_GRACE_MS : (uint32_t)left;
    rc = call(g, &m, &answer, &e, deadline);
    if (rc != FLO_OK) {
        return rc;
    }
    if (answer.type == MSG_RESULT &&
        (answer.result.code == FLO_OK || answer.result.code == FLO_STALE)) {
        *reached = answer.result.txid;
    }
    if (answer.type != MSG_RESULT || answer.result.code != FLO_OK) {
        return refused(g, &answer);
    }
    if (e.rc != FLO_OK) {
        return leader_link_fail(g, e.rc, "a record was not taken", db);
    }
    return FLO_OK;
}

static int send_hashes(struct leader_link *g, uint64_t request, uint32_t n_pages,
                       const uint64_t *hashes)
{
    struct wire_msg m = {.type = MSG_RESYNC_HASHES, .request = request};
    struct buf chunk;
    int rc = FLO_OK;

    buf_init(&chunk, HASHES_CHUNK * 8);
    for (uint32_t at = 0; at < n_pages && rc == FLO_OK;) {
        uint32_t n = n_pages - at < HASHES_CHUNK ? n_pages - at : HASHES_CHUNK;
        chunk.len = 0;
        for (uint32_t i = 0; i < n && rc == FLO_OK; i++) {
            rc = buf_put_u64(&chunk, hashes[at + i]);
        }
        m.resync_hashes.first = at;
        m.resync_hashes.last = at + n == n_pages;
        m.resync_hashes.hashes =
            (struct wire_blob){.data = chunk.data, .len = (uint32_t)chunk.len};
        rc = rc != FLO_OK ? rc : frames_send(&g->frames, &m);
        at += n;
    }
    buf_close(&chunk);
    return rc == FLO_OK || rc == FLO_NOMEM ? rc : leader_link_fail_frames(g, rc);
}

/* What has come of a resync. */
struct pages
{
    link_page_cb *cb;
    void *arg;
    uint32_t page_size, last_pgno;
    uint64_t count;
};

static int take_page(struct pages *p, struct cursor *c, uint8_t *image)
{
    int rc = pages_next(c, p->page_size, &p->last_pgno, image);

    p->count++;
    return rc == FLO_OK ? p->cb(p->arg, p->page_size, p->last_pgno, image) : rc;
}

static int take_pages(struct pages *p, const struct wire_msg *m)
{
    struct cursor c = cursor_of(m->pages.pages.data, m->pages.pages.len);
    uint8_t *image;
    int rc;

    if (!page_size_valid(m->pages.page_size) ||
        (p->page_size != 0 && p->page_size != m->pages.page_size)) {
        return FLO_PROTOCOL;
    }
    p->page_size = m->pages.page_size;
    image = malloc(p->page_size);
    rc = image != NULL ? FLO_OK : FLO_NOMEM;
    for (uint32_t i = 0; i < m->pages.n_images && rc == FLO_OK; i++) {
        rc = take_page(p, &c, image);
    }
    free(image);
    return rc == FLO_OK && c.n != 0 ? FLO_PROTOCOL : rc;
}

static int take_end(const struct pages *p, const struct wire_msg *m,
                    struct link_resync_end *end)
{
    if (m->resync_end.sent_pages != p->count ||
        p->last_pgno > m->resync_end.n_pages ||
        (p->page_size != 0 && p->page_size != m->resync_end.page_size)) {
        return FLO_PROTOCOL;
    }
    *end = (struct link_resync_end){.txid = m->resync_end.txid,
                              .checksum = m->resync_end.checksum,
                              .n_pages = m->resync_end.n_pages,
                              .page_size = m->resync_end.page_size};
    return FLO_OK;
}

/* Take what comes until the end of it; *done then. */
static int step_resync(struct leader_link *g, uint64_t request, struct pages *p,
                       int64_t deadline, bool *done, struct link_resync_end *end)
{
    struct wire_msg m, ack = {.type = MSG_PAGES_ACK, .request = request};
    int rc = receive(g, request, &m, NULL, deadline);

    if (rc != FLO_OK) {
        return rc;
    }
    switch (m.type) {
        case MSG_PAGES:
            rc = take_pages(p, &m);
            ack.pages_ack.n_images = m.pages.n_images;
            rc = rc != FLO_OK ? rc : frames_send(&g->frames, &ack);
            break;
        case MSG_RESYNC_END:
            rc = take_end(p, &m, end);
            *done = true;
            break;
        default:
            *done = true;
            return refused(g, &m);
    }
    if (rc != FLO_OK) {
        leader_link_fail(g, rc, "the resync failed", flo_strerror(rc));
    }
    return rc;
}

int leader_link_resync(struct leader_link *g, const char *db, uint32_t page_size,
                 uint32_t n_pages, const uint64_t *hashes, int64_t deadline,
                 link_page_cb *on_page, void *arg, struct link_resync_end *end)
{
    struct wire_msg m = {.type = MSG_RESYNC_BEGIN};
    struct pages p = {.cb = on_page, .arg = arg};
    bool done = false;
    int rc;

    snprintf(m.resync_begin.db, sizeof m.resync_begin.db, "%s", db);
    m.resync_begin.page_size = page_size;
    m.resync_begin.n_pages = n_pages;
    rc = send_request(g, &m);
    if (rc == FLO_OK) {
        rc = send_hashes(g, m.request, n_pages, hashes);
    }
    while (rc == FLO_OK && !done) {
        rc = step_resync(g, m.request, &p, deadline, &done, end);
    }
    if (!done || rc == FLO_PROTOCOL) {
        leader_link_disconnect(g); /* or more of it would come */
    }
    return rc;
}
