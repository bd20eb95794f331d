/* What is asked over a guest link; see leader_link.h.
 *
 *  - a request has a number, which its answer repeats. ENTRYs have none: they
 *    belong to the one request that is under way, because one without an
 *    answer takes its link along
 *
 * Failure modes: what does not fit ends the link. A proposal is unknown only
 * from when its last byte was taken by the kernel until its answer. */
#include "ext/guest/leader_link_impl.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "lib/wire/client.h"
#include "lib/base/error.h"
#include "lib/wire/pages.h"
#include "lib/base/position.h"

#define SLICE_MS 100       /* how often interrupted() is asked */
#define ANSWER_SLACK_MS 20 /* the leader's "not in time" is on its way */
#define OUTCOME_MS 20
#define CLAIM_PAUSE_MS 5
#define HASHES_CHUNK (64u << 10)
#define PIECE_BYTES (512u << 10)

/* ---- Requests ------------------------------------------------------------ */

static int tell_life(struct leader_link *g)
{
    struct wire_msg m = {.type = MSG_LIFE, .life.index = g->life};

    if (g->life == 0 || g->has_told_life) {
        return FLO_OK;
    }
    g->has_told_life = true;
    snprintf(m.life.db, sizeof m.life.db, "%s", g->database);
    return frames_send(&g->frames, &m);
}

/* For those who will wait behind this process. */
static int introduce(struct leader_link *g)
{
    struct wire_msg m = {.type = MSG_HOLDER, .holder = {.pid = (uint32_t)getpid(), .uid = geteuid()}};

    client_program_name(m.holder.program, sizeof m.holder.program);
    g->is_introduced = true;
    return frames_send(&g->frames, &m);
}

static int send_request(struct leader_link *g, struct wire_msg *m)
{
    int rc = tell_life(g);

    if (rc == FLO_OK && m->type == MSG_PEER_LOCK && !g->is_introduced) {
        rc = introduce(g);
    }
    m->request = ++g->last_request;
    if (rc == FLO_OK) {
        rc = frames_send(&g->frames, m);
    }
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

/* A request under way. */
struct call
{
    link_entry_cb *on_entry; /* NULL: ENTRYs are ignored */
    void *arg;
    int entry_rc;     /* of the first that failed */
    bool heeds;       /* interrupted() ends the wait, */
    bool interrupted; /* and has */
    uint64_t n_received; /* the link's count at heard_at */
    int64_t heard_at;
    struct wire_msg answer;
};

bool leader_link_is_interrupted(const struct leader_link *g)
{
    return g->interrupted != NULL && g->interrupted(g->interrupted_arg);
}

static bool is_silent(const struct leader_link *g, struct call *c)
{
    if (c->heard_at == 0 || c->n_received != g->frames.n_received) {
        c->n_received = g->frames.n_received;
        c->heard_at = uptime_ms();
    }
    return uptime_ms() - c->heard_at >= GUEST_SILENCE_MS;
}

/* Waits for the answer to the last request, and ignores other messages. FLO_TIMEOUT leaves the
 * link open. */
static int receive(struct leader_link *g, struct call *c, int64_t deadline)
{
    struct wire_msg *m = &c->answer;
    int64_t look_at = uptime_ms() + SLICE_MS;

    for (;;) {
        bool looks = look_at < deadline;
        int rc = frames_next(&g->frames, m, looks ? look_at : deadline);

        if (rc == FLO_TIMEOUT && looks) {
            if (c->heeds && !c->interrupted && leader_link_is_interrupted(g)) {
                c->interrupted = true;
                return leader_link_fail_frames(g, rc);
            }
            if (is_silent(g, c)) {
                leader_link_disconnect(g);
                return leader_link_fail(g, FLO_IO, "the leader stopped answering", "");
            }
            look_at = uptime_ms() + SLICE_MS;
        } else if (rc != FLO_OK) {
            return leader_link_fail_frames(g, rc);
        } else if (m->type == MSG_ENTRY && c->on_entry != NULL && c->entry_rc == FLO_OK) {
            c->entry_rc = c->on_entry(c->arg, m->entry.record);
        } else if (m->type == MSG_ALL_JOIN) {
            g->joins = true;
        } else if (m->type != MSG_REVOKED && m->type != MSG_ENTRY && m->type != MSG_ALIVE) {
            break;
        }
    }
    if (m->request != g->last_request) {
        leader_link_disconnect(g); /* one at a time: nothing else can come */
        return leader_link_fail(g, FLO_PROTOCOL, "unexpected answer",
                                wire_name(m->type));
    }
    return FLO_OK;
}

/* A RESULT that is no success: its code, and what it means for the link. */
static int refused(struct leader_link *g, const struct wire_msg *m)
{
    int rc = m->type == MSG_RESULT ? (int)m->result.code : FLO_PROTOCOL;

    if (m->type != MSG_RESULT || m->result.code == FLO_OK) {
        leader_link_disconnect(g);
        return leader_link_fail(g, FLO_PROTOCOL, "wrong type of answer",
                                wire_name(m->type));
    }
    g->is_excused = rc == FLO_BUSY && m->result.txid == WIRE_UPKEEP;
    g->is_of_copy = rc == FLO_BUSY && m->result.txid == WIRE_OF_COPY;
    if (rc == FLO_NOTLEADER) {
        leader_link_disconnect(g);
        leader_link_note_leader(g, m);
    }
    return leader_link_fail(g, rc, flo_strerror(rc), m->result.text);
}

static bool is_result(const struct call *c, int code)
{
    return c->answer.type == MSG_RESULT && c->answer.result.code == (uint32_t)code;
}

/* An answer that needs no waiting has time to come, also after the deadline. */
static int64_t with_grace(int64_t deadline)
{
    return deadline > uptime_ms() + GUEST_GRACE_MS ? deadline : uptime_ms() + GUEST_GRACE_MS;
}

/* Send and wait; no answer in time ends the link. */
static int call(struct leader_link *g, struct wire_msg *m, struct call *c, int64_t deadline)
{
    int rc = send_request(g, m);

    rc = rc == FLO_OK ? receive(g, c, with_grace(deadline)) : rc;
    if (rc == FLO_TIMEOUT) {
        leader_link_disconnect(g);
    }
    return rc;
}

/* No longer wait for the last request. Its answer, or FLO_TIMEOUT and no link. */
static int cancel(struct leader_link *g, struct call *c, int64_t deadline)
{
    struct wire_msg m = {.type = MSG_CANCEL};
    int rc;

    m.cancel.cancelled = g->last_request;
    c->heeds = false;
    rc = frames_send(&g->frames, &m);
    rc = rc == FLO_OK ? receive(g, c, deadline) : leader_link_fail_frames(g, rc);
    if (rc == FLO_TIMEOUT) {
        leader_link_disconnect(g);
    }
    return rc;
}

int leader_link_report(struct leader_link *g, struct wire_msg *report, struct wire_msg *order, int64_t deadline)
{
    struct call c = {0};
    int rc = call(g, report, &c, deadline);

    if (rc != FLO_OK) {
        return rc;
    }
    *order = c.answer;
    return order->type == MSG_ORDER ? FLO_OK : refused(g, order);
}

/* ---- The write lock ------------------------------------------------------ */

/* PEER_LOCK to the grant, or why not. */
static int lock(struct leader_link *g, struct wire_msg *m, int64_t deadline,
                link_entry_cb *on_entry, void *arg, struct leader_grant *grant)
{
    struct call c = {.on_entry = on_entry, .arg = arg, .heeds = true};
    struct leader_grant got;
    int rc = send_request(g, m);

    /* The leader enforces the timeout. An early CANCEL would end its wait for an idle lease. */
    if (rc == FLO_OK) {
        rc = receive(g, &c, with_grace(deadline + ANSWER_SLACK_MS));
    }
    rc = rc == FLO_TIMEOUT ? cancel(g, &c, uptime_ms() + g->grace_ms) : rc;
    if (rc != FLO_OK || c.answer.type != MSG_PEER_GRANT) {
        g->refused_at = rc == FLO_OK && c.answer.type == MSG_RESULT ? c.answer.result.txid : 0;
        return rc != FLO_OK ? rc : refused(g, &c.answer);
    }
    got = (struct leader_grant){.term = c.answer.peer_grant.term,
                                .grant = c.answer.peer_grant.grant,
                                .txid = c.answer.peer_grant.txid,
                                .checksum = c.answer.peer_grant.checksum};
    if (c.entry_rc != FLO_OK || c.interrupted) {
        leader_link_release(g, &got);
        return c.entry_rc != FLO_OK
                   ? leader_link_fail(g, c.entry_rc,
                                      "a record could not be applied", m->peer_lock.db)
                   : leader_link_fail(g, FLO_BUSY, "interrupted", m->peer_lock.db);
    }
    g->is_of_copy = false;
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
        if (rc != FLO_BUSY || uptime_ms() >= again_until) {
            return rc == FLO_STALE ? FLO_LOST : rc;
        }
        sleep_ms(CLAIM_PAUSE_MS);
    }
}

/* ---- Parcels ----------------------------------------------------------------- */

/* The answer to the last one comes when all of them are on the leader's disk. */
static int send_piece(struct leader_link *g, struct wire_msg *m, int64_t deadline, uint64_t *at)
{
    struct call c = {.heeds = true};
    int rc = call(g, m, &c, deadline);

    if (c.interrupted || (rc == FLO_OK && leader_link_is_interrupted(g))) {
        return leader_link_fail(g, FLO_BUSY, "interrupted", "");
    }
    if (rc != FLO_OK || !(is_result(&c, FLO_OK) || is_result(&c, FLO_STALE))) {
        return rc != FLO_OK ? rc : refused(g, &c.answer);
    }
    *at = c.answer.result.txid; /* it may have some of it, or have lost it */
    return uptime_ms() < deadline ? FLO_OK : FLO_TIMEOUT;
}

int leader_link_send_parcel(struct leader_link *g, const struct record *name, int fd,
                            int64_t deadline)
{
    struct wire_msg m = {.type = MSG_PARCEL};
    uint8_t *piece = malloc(PIECE_BYTES);
    int rc = piece == NULL ? FLO_NOMEM : FLO_OK;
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
                   : leader_link_fail(g, FLO_IO, "the transaction's pages cannot be read", "");
    }
    free(piece);
    return rc;
}

/* ---- Proposals ----------------------------------------------------------- */

/* The records of one transaction, each in a message of its own. */
static int send_fragments(struct leader_link *g, const struct leader_grant *grant,
                          const struct buf *records, size_t n)
{
    struct wire_msg m = {.type = MSG_PROPOSE};
    int rc = FLO_OK;

    m.propose.term = grant->term;
    m.propose.grant = grant->grant;
    for (size_t i = 0; i < n && rc == FLO_OK; i++) {
        m.propose.last = i + 1 == n;
        m.propose.record = (struct wire_blob){records[i].data, (uint32_t)records[i].len};
        rc = send_request(g, &m);
    }
    return rc;
}

static int send_batch(struct leader_link *g, const struct leader_grant *grant,
                      const struct buf *records, size_t n)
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
    m.propose_all.keep = grant->goes_on ? WIRE_KEEP : WIRE_KEEP_NOT;
    m.propose_all.records = (struct wire_blob){all.data, (uint32_t)all.len};
    rc = rc == FLO_OK ? send_request(g, &m) : rc;
    buf_close(&all);
    return rc;
}

/* A large one may be cancelled until the leader has brought its pages to a majority. */
static int await_verdict(struct leader_link *g, int send_rc, int64_t deadline, uint64_t *txid)
{
    struct call c = {.heeds = true};
    int rc;

    if (send_rc != FLO_OK) {
        leader_link_disconnect(g); /* no half transaction stays on the link */
        return FLO_LOST;
    }
    rc = receive(g, &c, deadline);
    rc = c.interrupted ? cancel(g, &c, deadline) : rc;
    if (rc != FLO_OK) {
        leader_link_disconnect(g);
        return FLO_UNKNOWN;
    }
    if (is_result(&c, FLO_OK)) {
        *txid = c.answer.result.txid;
        g->seen_txid = strcmp(c.answer.result.text, WIRE_IS_SEEN) == 0 ? *txid : 0;
        return FLO_OK;
    }
    rc = refused(g, &c.answer);
    return rc == FLO_PROTOCOL ? FLO_UNKNOWN : rc;
}

int leader_link_propose(struct leader_link *g, const struct leader_grant *grant,
                        const struct buf *records, size_t n, int64_t deadline, uint64_t *txid)
{
    struct record first;
    bool is_batch = (n > 1 || grant->goes_on) && record_decode(records[0].data, records[0].len, &first) == FLO_OK &&
                    first.n_fragments == 1;

    assert(n > 0);
    return await_verdict(g, (is_batch ? send_batch : send_fragments)(g, grant, records, n), deadline, txid);
}

int leader_link_propose_part(struct leader_link *g, const struct leader_grant *grant, const struct buf *record,
                             struct commit_part part, int64_t deadline)
{
    struct wire_msg m = {.type = MSG_PROPOSE_PART,
                         .propose_part = {.term = grant->term,
                                          .grant = grant->grant,
                                          .records = {record->data, (uint32_t)record->len},
                                          .joint = part.joint,
                                          .n_parts = part.n_parts,
                                          .wait_ms = part.wait_ms}};
    uint64_t txid;

    return await_verdict(g, send_request(g, &m), deadline, &txid);
}

int leader_link_ask(struct leader_link *g, struct wire_msg *m, int64_t deadline)
{
    struct call c = {0};
    int rc = call(g, m, &c, deadline);

    return rc != FLO_OK || is_result(&c, FLO_OK) ? rc : refused(g, &c.answer);
}

int leader_link_outcome(struct leader_link *g, const char *db, uint64_t txid, uint64_t commit_id,
                        int64_t deadline)
{
    struct wire_msg m = {.type = MSG_OUTCOME};

    snprintf(m.outcome.db, sizeof m.outcome.db, "%s", db);
    m.outcome.txid = txid;
    m.outcome.commit_id = commit_id;
    for (;;) {
        int64_t left;

        if (leader_link_connect(g, deadline) == FLO_OK) {
            int rc = leader_link_ask(g, &m, deadline);

            if (rc == FLO_OK || rc == FLO_NOTFOUND) {
                return rc;
            }
        }
        left = deadline - uptime_ms();
        if (left <= 0 || leader_link_is_interrupted(g)) {
            return FLO_UNKNOWN;
        }
        sleep_ms(left < OUTCOME_MS ? (int)left : OUTCOME_MS);
    }
}

/* ---- Catching up --------------------------------------------------------- */

int leader_link_read(struct leader_link *g, const char *db, uint64_t txid, int64_t deadline,
                     link_entry_cb *on_entry, void *arg, uint64_t *reached)
{
    struct wire_msg m = {.type = MSG_GUEST_READ};
    struct call c = {.on_entry = on_entry, .arg = arg};
    int64_t left = deadline - uptime_ms();
    int rc;

    snprintf(m.guest_read.db, sizeof m.guest_read.db, "%s", db);
    m.guest_read.txid = txid;
    m.guest_read.timeout_ms = left < GUEST_GRACE_MS ? GUEST_GRACE_MS : (uint32_t)left;
    rc = call(g, &m, &c, deadline);
    if (rc == FLO_OK && (is_result(&c, FLO_OK) || is_result(&c, FLO_STALE))) {
        *reached = c.answer.result.txid;
    }
    if (rc != FLO_OK || !is_result(&c, FLO_OK)) {
        return rc != FLO_OK ? rc : refused(g, &c.answer);
    }
    return c.entry_rc == FLO_OK ? FLO_OK
                                : leader_link_fail(g, c.entry_rc,
                                                   "a record could not be applied", db);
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
    struct wire_msg ack = {.type = MSG_PAGES_ACK, .request = request};
    struct call c = {0};
    const struct wire_msg *m = &c.answer;
    int rc = receive(g, &c, deadline);

    if (rc != FLO_OK) {
        return rc;
    }
    switch (m->type) {
        case MSG_PAGES:
            rc = take_pages(p, m);
            ack.pages_ack.n_images = m->pages.n_images;
            rc = rc != FLO_OK ? rc : frames_send(&g->frames, &ack);
            break;
        case MSG_RESYNC_END:
            rc = take_end(p, m, end);
            *done = true;
            break;
        default:
            *done = true;
            return refused(g, m);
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
