/* See source.h. */
#include "daemon/changes/source.h"

#include <stdio.h>

#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/base/node.h"
#include "daemon/history/history.h"

#define REMOTE_MS 5000 /* then this node's history is tried again */
#define PAUSE_MS 1000
#define PATIENCE_MS 20000 /* for a history that is not ready; less than an HTTP client waits for a byte */
#define PAGES_MS 100      /* between a follower's transactions: a busy page is sent once, and the recorder rests */
#define STUCK_MS 3600000  /* a summary of the largest transaction fits */

static uint64_t now_of(const struct changes_source *s)
{
    return uv_now(s->node->loop);
}

static void enter(struct changes_source *s, unsigned state)
{
    changes_process_stop(s);
    peers_forget(s->node->peers, &s->request);
    s->state = state;
    s->unknown.n_bytes = 0;
    s->state_at = now_of(s);
    s->peer = s->n_answered = s->n_absent = 0;
    s->n_news += state == SOURCE_FAILED;
}

static void flush_history(struct changes_source *s, uint64_t txid)
{
    s->newest_txid = txid;
    s->flushed_at = now_of(s);
    s->round = history_flush(s->node->history);
}

static uint64_t txid_in_log(const struct changes_source *s)
{
    const struct db_row *row = catalog_find(s->node->catalog, s->query.db);

    return row != NULL && life_may_equal(history_life(row), s->query.life) ? history_txid(row) : CHANGES_ENDLESS;
}

struct changes_source *source_new(struct node *n, const struct changes_query *q, const struct changes_place *from)
{
    struct changes_source *s = malloc(sizeof *s);

    if (s != NULL) {
        *s = (struct changes_source){.node = n, .query = *q, .progress_at = uv_now(n->loop)};
        backlog_init(&s->backlog, from);
        flush_history(s, txid_in_log(s));
    }
    return s;
}

void source_free(struct changes_source *s)
{
    enter(s, SOURCE_FAILED);
    backlog_close(&s->backlog);
    buf_close(&s->copy);
    free(s);
}

bool source_look_at_log(struct changes_source *s)
{
    uint64_t txid = txid_in_log(s);
    bool is_due = s->query.form != FORM_PAGES || now_of(s) - s->flushed_at >= PAGES_MS;

    if (is_due && txid != s->newest_txid && s->node->history->n_done >= s->round) {
        flush_history(s, txid);
    }
    return txid == s->newest_txid;
}

/* ---- Frames and failures ------------------------------------------------------------------- */

/* No other member would answer differently. */
static bool is_final(int rc)
{
    return rc == FLO_MISMATCH || rc == FLO_BEFORE_TOKEN;
}

/* The first reason stands, unless it says "gone for good" and another member knows better. */
static void keep_reason(struct changes_source *s, int rc, const char *why)
{
    if (s->rc != FLO_OK && !is_final(rc) && (s->rc != FLO_NOTFOUND || rc == FLO_NOTFOUND)) {
        return;
    }
    if (s->state == SOURCE_REMOTE) {
        s->rc = fail_with(s->why, rc, "node %u answers: %s", s->request.to, why);
    } else {
        s->rc = fail_with(s->why, rc, "%s", why);
    }
}

void source_give_up(struct changes_source *s, int rc, const char *why)
{
    keep_reason(s, rc, why);
    if (s->state == SOURCE_LOCAL && rc != FLO_NOTFOUND && !is_final(rc) && rc != FLO_BUSY) {
        log_warn("changes_failed", "db=%s reason=%s", log_db(s->query.db), log_quote(why));
    }
    if (is_final(rc) || s->query.is_for_member || s->query.form == FORM_PAGES) {
        enter(s, SOURCE_FAILED);
    } else if (s->state == SOURCE_LOCAL) {
        enter(s, SOURCE_REMOTE);
    } else {
        s->n_answered++;
        s->peer++;
    }
}

static void give_up_as_told(struct changes_source *s, int rc, struct wire_blob text)
{
    char why[MOMENT_WHY_BYTES];

    snprintf(why, sizeof why, "%.*s", (int)text.len, (const char *)text.data);
    source_give_up(s, rc, why);
}

bool source_take(struct changes_source *s, struct cursor *frames)
{
    struct changes_frame f;
    int rc;

    while ((rc = changes_frame_next(frames, &f)) == FLO_OK) {
        bool moves = f.bytes.len > 0 || f.place.at.position.txid != s->backlog.end.at.position.txid;

        if (f.code == UNKNOWN_TABLES_CODE) {
            unknown_tables_take(&s->unknown, f.bytes);
            continue;
        }
        if (f.code != FLO_OK) {
            give_up_as_told(s, f.code, f.bytes);
            return false;
        }
        if ((moves || s->backlog.frames.len == 0) && (rc = backlog_add(&s->backlog, &f)) != FLO_OK) {
            break;
        }
        if (moves) {
            s->rc = FLO_OK;
            s->progress_at = now_of(s);
        }
        s->n_news++;
    }
    if (rc != FLO_NOTFOUND) {
        source_give_up(s, rc, flo_strerror(rc));
    }
    return rc == FLO_NOTFOUND;
}

/* ---- Other members ------------------------------------------------------------------------- */

static void on_answer(struct peer_request *r, const struct wire_msg *m, int rc)
{
    struct changes_source *s = r->data;

    if (rc == FLO_OK && m->type == MSG_CHANGES_ARE && m->changes_are.code == FLO_OK) {
        struct cursor frames = cursor_of(m->changes_are.bytes.data, m->changes_are.bytes.len);

        source_take(s, &frames);
    } else if (s->rc == FLO_OK) { /* it has served until now, and what follows may be here */
        enter(s, SOURCE_LOCAL);
    } else if (rc == FLO_OK && m->type == MSG_CHANGES_ARE) {
        give_up_as_told(s, (int)m->changes_are.code, m->changes_are.bytes);
    } else {
        s->n_absent++;
        s->peer++;
    }
}

static void ask(struct changes_source *s, uint32_t id)
{
    struct wire_msg m = {.type = MSG_CHANGES};
    uint8_t place[CHANGES_PLACE_BYTES + sizeof(uint64_t)];

    changes_place_store(place, &s->backlog.end);
    store_u64(place + CHANGES_PLACE_BYTES, s->query.history_from); /* acb853cb ignores it, and records no tokens */
    snprintf(m.changes.db, sizeof m.changes.db, "%s", s->query.db);
    m.changes.life = s->query.life;
    m.changes.form = (uint8_t)s->query.form;
    m.changes.tables = (struct wire_blob){(const uint8_t *)s->query.tables, s->query.tables_bytes};
    m.changes.place = (struct wire_blob){place, sizeof place};
    m.changes.to = s->newest_txid;
    s->request = (struct peer_request){.data = s, .cb = on_answer};
    peers_request(s->node->peers, &s->request, id, &m);
}

/* All members were asked. "Gone" makes a consumer start over, so it needs the word of a majority. */
static void conclude(struct changes_source *s)
{
    if (s->rc == FLO_OK || (s->rc == FLO_BUSY && now_of(s) - s->progress_at < PATIENCE_MS)) {
        enter(s, SOURCE_PAUSED);
        return;
    }
    if (s->rc == FLO_NOTFOUND && s->n_absent > s->n_answered) {
        s->rc = add_reason(s->why, FLO_LOST, "; the other nodes are down: try again later");
    } else if (s->rc == FLO_NOTFOUND) {
        add_reason(s->why, s->rc, ", nor has any other node that is up: it has expired or lies in a gap, and "
                                  "'flotilla history DB' shows which transactions are kept");
        purge_explain(s->node, s->query.db, s->why);
    }
    enter(s, SOURCE_FAILED);
}

static void ask_next_member(struct changes_source *s)
{
    for (const struct peers *all = s->node->peers; s->peer < all->n; s->peer++) {
        const struct peer *p = &all->list[s->peer];

        if (!p->gone && p->link != NULL) {
            ask(s, p->id);
            return;
        }
        s->n_absent += !p->gone;
    }
    conclude(s);
}

/* ---- Going on ------------------------------------------------------------------------------ */

static bool owes_frames(const struct changes_source *s)
{
    const struct backlog *b = &s->backlog;

    return s->state != SOURCE_FAILED && backlog_wants_more(b) &&
           (b->frames.len == 0 || !changes_place_is_past(&b->end, s->newest_txid));
}

/* Not inside a transaction, whose beginning a new worker would have to pass over. */
static bool should_try_here(const struct changes_source *s)
{
    uint64_t waited_ms = now_of(s) - s->state_at;

    if (s->state == SOURCE_PAUSED) {
        return waited_ms >= PAUSE_MS;
    }
    return s->state == SOURCE_REMOTE && waited_ms >= REMOTE_MS && s->request.number == 0 && s->rc == FLO_OK &&
           s->backlog.end.kind == PLACE_AFTER;
}

void source_step(struct changes_source *s)
{
    if (!owes_frames(s)) {
        s->progress_at = now_of(s);
    } else if (now_of(s) - s->progress_at >= STUCK_MS) {
        s->rc = fail_with(s->why, FLO_TIMEOUT, "no change could be read for an hour: ask another node");
        enter(s, SOURCE_FAILED);
    }
    if (should_try_here(s)) {
        s->rc = FLO_OK;
        enter(s, SOURCE_LOCAL);
    }
    if (s->state == SOURCE_LOCAL) {
        changes_process_step(s);
    }
    if (s->state == SOURCE_REMOTE && s->request.number == 0 && owes_frames(s)) {
        ask_next_member(s);
    }
}
