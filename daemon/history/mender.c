/* See mender.h. */
#include "daemon/history/mender.h"

#include <stdio.h>

#include "lib/base/error.h"
#include "daemon/base/node.h"
#include "daemon/history/history.h"

#define PIECE_MIN (16u << 10)
#define PIECE_MAX (1u << 20)
#define QUICK_MS 200 /* pieces grow while they take less, so that they clog no link for long */
#define ANSWER_MS 15000
#define SILENT_MS 60000

#define EXCERPT_OF(w) \
    (struct excerpt){{.serial = (w).serial, .kind = (w).kind, .time_us = (int64_t)(w).time_us, .number = (w).number}, \
                     (w).at, (w).end}
#define EXCERPT_FIELDS(x) \
    (x).file.serial, (uint8_t)(x).file.kind, (uint64_t)(x).file.time_us, (x).file.number, (x).at, (x).end

static void ask(struct mender *m);

/* ---- Jobs for the recorder ----------------------------------------------------------------- */

static struct mender *mender_of(struct job *job)
{
    return (struct mender *)((char *)job - offsetof(struct mender, job));
}

static void run(struct job *job)
{
    struct mender *m = mender_of(job);
    struct recorder *r = &m->history->recorder;

    if (m->task == JOB_BEGIN) {
        m->step = recorder_begin_mend(r, m->query.db);
    } else if (m->task == JOB_NOTHING) {
        m->step = recorder_mend_without(r, m->absence);
    } else if (m->task == JOB_DROPS) {
        bool is_sound = recorder_take_drops(r, cursor_of(m->piece.data, m->piece.len), m->query.index, m->query.db);

        m->step = is_sound && m->piece.len > 0 ? MEND_MORE : MEND_REFUSED;
        return;
    } else {
        m->step = recorder_mend_with(r, &m->excerpt, m->task == JOB_FIRST_PIECE,
                                     (struct wire_blob){m->piece.data, (uint32_t)m->piece.len});
    }
    m->query = r->mend.query;
}

static void ask_next_member(struct mender *m, enum absence why)
{
    if (m->query.kind == TRACK_DROP) {
        m->unlisted &= ~(1u << m->peer);
        m->state = MENDER_IDLE;
        history_hurry(m->history);
        return;
    }
    m->absence = why > m->absence ? why : m->absence;
    m->peer++;
    m->n_asked++;
    m->excerpt = (struct excerpt){0};
    m->since = uv_now(m->history->node->loop);
    ask(m);
}

static void done(struct job *job)
{
    struct mender *m = mender_of(job);

    m->excerpt.at += m->task != JOB_DROPS ? m->piece.len : 0;
    m->since = uv_now(m->history->node->loop);
    buf_close(&m->piece);
    if (m->step == MEND_OVER || m->history->is_closing) {
        m->state = MENDER_IDLE;
    } else if (m->step == MEND_REFUSED) {
        ask_next_member(m, ABSENT_LOST);
    } else {
        if (m->step == MEND_ASK) { /* the member that has served last is asked first */
            m->excerpt = (struct excerpt){0};
            m->n_asked = 0;
            m->absence = ABSENT_UNASKED;
        }
        ask(m);
    }
    if (m->step != MEND_MORE) { /* a round keeps the history within its size, and names the next gap */
        history_hurry(m->history);
    }
}

static void post(struct mender *m, unsigned task)
{
    m->state = MENDER_WORKING;
    m->task = task;
    m->job = (struct job){.run = run, .done = done};
    worker_post(&m->history->worker, &m->job);
}

/* ---- Asking -------------------------------------------------------------------------------- */

static void on_answer(struct peer_request *r, const struct wire_msg *a, int rc)
{
    struct mender *m = r->data;
    bool is_first = m->excerpt.file.serial == 0;

    rc = rc != FLO_OK ? rc : a->type == MSG_EXCERPT_IS ? (int)a->excerpt_is.code : FLO_PROTOCOL;
    if (rc == FLO_BUSY) {
        m->state = MENDER_PAUSED;
        return;
    }
    buf_init(&m->piece, PIECE_MAX);
    if (rc != FLO_OK || buf_append(&m->piece, a->excerpt_is.piece.data, a->excerpt_is.piece.len) != FLO_OK) {
        ask_next_member(m, rc == FLO_VERSION ? ABSENT_UNASKED : absence_of(rc));
        return;
    }
    if (uv_now(m->history->node->loop) - m->sent_at > QUICK_MS) {
        m->piece_bytes /= 2;
    } else if (m->piece.len == m->piece_bytes && m->piece_bytes < PIECE_MAX) {
        m->piece_bytes *= 2;
    }
    m->excerpt = EXCERPT_OF(a->excerpt_is);
    post(m, m->query.kind == TRACK_DROP ? JOB_DROPS : is_first ? JOB_FIRST_PIECE : JOB_PIECE);
}

static void send_request(struct mender *m, uint32_t to)
{
    struct node *n = m->history->node;
    const struct excerpt_query *q = &m->query;
    uint64_t applied = raft_last_applied(&n->raft); /* after --recover, a track may name a later index */
    struct wire_msg request;

    m->piece_bytes = m->piece_bytes > PIECE_MIN ? m->piece_bytes : PIECE_MIN;
    request = (struct wire_msg){.type = MSG_EXCERPT,
                                .excerpt = {"", q->life, q->index < applied ? q->index : applied, (uint8_t)q->kind,
                                            q->from.txid, q->from.checksum, q->to_txid, q->commit_id, q->bytes,
                                            m->piece_bytes, EXCERPT_FIELDS(m->excerpt)}};
    snprintf(request.excerpt.db, sizeof request.excerpt.db, "%s", q->db);
    m->state = MENDER_ASKING;
    m->sent_at = uv_now(n->loop);
    m->request = (struct peer_request){.data = m, .cb = on_answer};
    peers_request(n->peers, &m->request, to, &request);
}

static void ask(struct mender *m)
{
    struct node *n = m->history->node;
    const struct peer *p;

    if (m->n_asked >= n->peers->n && m->query.kind != TRACK_DROP) {
        post(m, JOB_NOTHING);
        return;
    }
    m->peer %= n->peers->n;
    p = &n->peers->list[m->peer];
    if (p->gone || (p->link != NULL && p->version < WIRE_EXCERPT_VERSION)) {
        ask_next_member(m, ABSENT_UNASKED);
    } else if (p->link == NULL || uv_now(n->loop) < m->silent_until[m->peer]) {
        ask_next_member(m, ABSENT_FOR_NOW);
    } else {
        send_request(m, p->id);
    }
}

void mender_begin(struct mender *m, const char *db)
{
    struct node *n = m->history->node;

    if (m->state != MENDER_IDLE || !n->replayed) {
        return;
    }
    m->unlisted &= m->history->is_on ? (uint32_t)((1ull << n->peers->n) - 1) : 0;
    if (m->unlisted != 0) {
        m->query = (struct excerpt_query){.index = m->history->written_index, .kind = TRACK_DROP};
        m->excerpt = (struct excerpt){0};
        m->peer = (unsigned)__builtin_ctz(m->unlisted);
        m->since = uv_now(n->loop);
        ask(m);
    } else if (db[0] != '\0' && m->history->is_on) {
        snprintf(m->query.db, sizeof m->query.db, "%s", db);
        post(m, JOB_BEGIN);
    }
}

void mender_tick(struct mender *m)
{
    struct node *n = m->history->node;

    if ((m->state == MENDER_ASKING || m->state == MENDER_PAUSED) && uv_now(n->loop) - m->since > ANSWER_MS) {
        peers_forget(n->peers, &m->request);
        m->silent_until[m->peer] = uv_now(n->loop) + SILENT_MS;
        ask_next_member(m, ABSENT_FOR_NOW);
    } else if (m->state == MENDER_PAUSED) {
        ask(m);
    }
}

void mender_stop(struct mender *m)
{
    if (m->state == MENDER_ASKING || m->state == MENDER_PAUSED) {
        peers_forget(m->history->node->peers, &m->request);
        m->state = MENDER_IDLE;
    }
}

/* ---- Serving ------------------------------------------------------------------------------- */

struct serving
{
    struct job job; /* first */
    struct history *history;
    uint32_t member;
    uint64_t request;
    struct excerpt_query query;
    struct excerpt excerpt;
    int rc;
    uint32_t n;
    uint8_t piece[];
};

static void serve_run(struct job *job)
{
    struct serving *s = (struct serving *)job;
    const struct recorder *r = &s->history->recorder;
    struct excerpt *x = &s->excerpt;

    if (s->query.kind == TRACK_DROP) {
        struct buf list;

        buf_init(&list, s->n);
        s->rc = recorder_list_drops(r, s->query.db, &list, s->n / 3);
        s->n = (uint32_t)list.len;
        if (list.len > 0) {
            memcpy(s->piece, list.data, list.len);
        }
        buf_close(&list);
        return;
    }
    s->rc = x->file.serial == 0 ? excerpt_find(r->dir, &s->query, x) : FLO_OK;
    if (s->rc == FLO_NOTFOUND && s->query.kind == TRACK_PARCEL && r->n_parcels > 0) {
        s->rc = FLO_BUSY; /* it may be on its way here */
    }
    s->n = s->rc != FLO_OK ? 0 : x->end - x->at < s->n ? (uint32_t)(x->end - x->at) : s->n;
    s->rc = s->rc == FLO_OK ? excerpt_read(r->dir, s->query.db, x, s->piece, s->n) : s->rc;
}

static void serve_done(struct job *job)
{
    struct serving *s = (struct serving *)job;
    const struct wire_msg answer = {
        .type = MSG_EXCERPT_IS,
        .request = s->request,
        .excerpt_is = {(uint32_t)s->rc, EXCERPT_FIELDS(s->excerpt), {s->piece, s->rc == FLO_OK ? s->n : 0}}};

    (void)peers_send(s->history->node->peers, s->member, &answer); /* else its request has ended with the link */
    free(s);
}

static int check_request(struct history *h, const struct wire_msg *m)
{
    bool lists = m->excerpt.wanted == TRACK_DROP;

    if (!(lists || db_name_valid(m->excerpt.db)) || m->excerpt.most > PIECE_MAX || m->excerpt.kind > TRACK_PARCEL ||
        m->excerpt.at > m->excerpt.end) {
        return FLO_PROTOCOL;
    }
    if (!h->is_on || !h->is_running || h->is_closing) {
        return h->is_closing ? FLO_SHUTDOWN : FLO_VERSION;
    }
    if (h->written_index < m->excerpt.index || (lists && (h->needs_roll_call || h->is_calling))) {
        history_hurry(h);
        return FLO_BUSY;
    }
    return FLO_OK;
}

void mender_serve(struct node *n, uint32_t from, const struct wire_msg *m)
{
    struct history *h = n->history;
    int rc = check_request(h, m);
    struct serving *s = rc == FLO_OK ? malloc(sizeof *s + m->excerpt.most) : NULL;

    if (s == NULL) {
        (void)peers_send(n->peers, from,
                         &(struct wire_msg){.type = MSG_EXCERPT_IS,
                                            .request = m->request,
                                            .excerpt_is.code = (uint32_t)(rc != FLO_OK ? rc : FLO_NOMEM)});
        return;
    }
    *s = (struct serving){.job = {.run = serve_run, .done = serve_done},
                          .history = h,
                          .member = from,
                          .request = m->request,
                          .query = {"", m->excerpt.life, m->excerpt.index, m->excerpt.wanted,
                                    {m->excerpt.txid, m->excerpt.checksum}, m->excerpt.to_txid,
                                    m->excerpt.commit_id, m->excerpt.bytes},
                          .excerpt = EXCERPT_OF(m->excerpt),
                          .n = m->excerpt.most};
    snprintf(s->query.db, sizeof s->query.db, "%.*s", DB_NAME_MAX, m->excerpt.db);
    worker_post(&h->worker, &s->job);
}
