/* GET /_db/NAME/changes: a consumer (daemon/changes/consumers.h) as the body of a reply.
 *
 *   - the request is suspended until its place is confirmed, so that a bad cursor gets a status
 *   - MHD asks for more when the socket has taken the rest; the request is suspended while there is none
 *   - a later error is a last event. The connection is then cut, so that no client takes it for the end
 *
 * An EventSource gives up for good at any status but 200. So it gets passing errors as events, too.
 *
 * POST /_db/NAME/follow is such a stream of pages (lib/wire/follow.h). It begins at the present, which is within every
 * token's reach. Silence proves nothing to a follower, so the node keeps asking a majority what is committed. */
#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/history/io.h"
#include "lib/history/track.h"
#include "lib/wire/follow.h"
#include "daemon/base/node.h"
#include "daemon/changes/consumers.h"
#include "lib/worker/event_ends.h"
#include "lib/worker/unknown_tables.h"
#include "daemon/db/db.h"
#include "daemon/history/history.h"
#include "daemon/http/access.h"
#include "daemon/http/reset.h"
#include "daemon/http/status_json.h"
#include "daemon/members/read_index.h"

#define BLOCK_BYTES (32u << 10)
#define HEARTBEAT_MS 10000
#define JUDGE_MS 1000

enum { FOLLOWER_HEARTBEAT_MS = 500, PROOF_MS = 250, PROOF_LOOK_MS = 50, PROOF_LATE_MS = 5000, STUCK_MS = 20000 };

static const struct http_refusal refusals[] = {
    {FLO_IDENTITY, MHD_HTTP_FORBIDDEN, "access_ended"},
    {FLO_BEFORE_TOKEN, MHD_HTTP_FORBIDDEN, "before_token"},
    {FLO_INVALID, MHD_HTTP_NOT_FOUND, "not_found"},
    {FLO_UNKNOWN, MHD_HTTP_NOT_FOUND, "no_history"},
    {FLO_MISMATCH, MHD_HTTP_GONE, "gone"},
    {FLO_NOTFOUND, MHD_HTTP_GONE, "gone"},
    {FLO_CORRUPT, MHD_HTTP_INTERNAL_SERVER_ERROR, "history_damaged"},
    {FLO_BUSY, MHD_HTTP_SERVICE_UNAVAILABLE, "not_yet"},
    {FLO_LOST, MHD_HTTP_SERVICE_UNAVAILABLE, "not_yet"},
    {FLO_BUFFER_FULL, MHD_HTTP_SERVICE_UNAVAILABLE, "overloaded"},
    {FLO_NOLEADER, MHD_HTTP_SERVICE_UNAVAILABLE, "no_leader"},
    {FLO_FULL, MHD_HTTP_SERVICE_UNAVAILABLE, "disk_full"},
    {FLO_DESYNCED, MHD_HTTP_SERVICE_UNAVAILABLE, "disk_hangs"},
    {FLO_SHUTDOWN, MHD_HTTP_SERVICE_UNAVAILABLE, "shutting_down"},
    {-1, MHD_HTTP_INTERNAL_SERVER_ERROR, "internal"},
};

struct stream
{
    struct consumer consumer;
    struct buf frames, text;
    size_t n_sent;       /* of the text */
    int rc;              /* the error that the text ends with */
    bool begins_now;     /* so its first event is only a cursor */
    bool confirms_end;   /* its last event has the txid `to`, even if the filter passes nothing of that */
    bool owes_unknown_tables;
    uint64_t shown_txid; /* of the client's cursor */
    uint64_t sent_at, judged_at; /* uv_now() */

    /* A follower's next proof is for the uv_now() asked_at. It waits for log_index, and then for the txid before goal. */
    uint64_t began_at, asked_at, log_index, goal;
    uint64_t reached; /* the txid after its last commit; 0: none yet */
    uint64_t heard_at; /* from its worker */
    struct log_place entry; /* the last that it was told */
    bool is_greeted;
};

static const struct http_refusal *refusal_of(int rc)
{
    const struct http_refusal *r = refusals;

    while (r->rc != rc && r->rc != -1) {
        r++;
    }
    return r;
}

static bool is_sse(const struct stream *s)
{
    return (s->consumer.query.form & FORM_SSE) != 0;
}

/* ---- The body ------------------------------------------------------------------------------ */

static int put_text(struct stream *s, const char *text)
{
    return buf_append(&s->text, text, strlen(text));
}

static int put_cursor(struct stream *s, const struct changes_place *place, const char *members)
{
    s->shown_txid = place->at.position.txid;
    return event_without_changes(&s->text, &s->consumer.query, place, members);
}

/* A filter may pass nothing for days, and the client's cursor must not expire meanwhile. */
static int put_heartbeat(struct stream *s)
{
    const struct changes_place *place = &s->consumer.place;

    if (place->kind == PLACE_AFTER && place->at.position.txid > s->shown_txid) {
        return put_cursor(s, place, "");
    }
    return put_text(s, is_sse(s) ? ":\n" : " ");
}

/* Without memory for it, or in the middle of a line, the cut alone tells. */
static void put_error(struct stream *s)
{
    json_t *v = status_error_json(refusal_of(s->rc)->code, s->consumer.why, NULL);
    char *line = v != NULL && s->consumer.place.n_bytes == 0 ? json_dumps(v, JSON_COMPACT) : NULL;

    s->text.len = 0;
    if (line != NULL && put_text(s, is_sse(s) ? "event: error\ndata: " : "") == FLO_OK && put_text(s, line) == FLO_OK) {
        (void)put_text(s, is_sse(s) ? "\n\n" : "\n");
    }
    free(line);
    json_decref(v);
}

/* What a filter would otherwise hide: that a name matches nothing, and that the end was reached. */
static int put_filter_events(struct stream *s)
{
    const struct consumer *c = &s->consumer;
    const struct unknown_tables *unknown = s->owes_unknown_tables ? consumer_unknown_tables(c) : NULL;
    int rc = FLO_OK;

    if (unknown != NULL) {
        char *member = unknown_tables_member(unknown);

        s->owes_unknown_tables = false;
        rc = member != NULL ? put_cursor(s, &c->place, member) : FLO_NOMEM;
        free(member);
    } else if (s->confirms_end && consumer_is_done(c) && s->shown_txid < c->to) {
        rc = put_cursor(s, &c->place, "");
    }
    return rc;
}

/* It precedes a follower's commits. */
static int put_entry(struct stream *s)
{
    const struct consumer *c = &s->consumer;
    const struct db_row *row = catalog_find(c->node->catalog, c->query.db);
    struct log_place e = row != NULL ? db_last_entry(c->node, row) : s->entry;
    char line[64];

    s->heard_at = uv_now(c->node->loop);
    if (e.index <= s->entry.index || e.term == 0) {
        return FLO_OK;
    }
    s->entry = e;
    snprintf(line, sizeof line, "entry %" PRIu64 " %" PRIu64 "\n", e.index, e.term);
    return put_text(s, line);
}

static int put_frames(struct stream *s)
{
    struct cursor c = cursor_of(s->frames.data, s->frames.len);
    struct changes_frame f;
    int rc = s->is_greeted && c.n > 0 ? put_entry(s) : FLO_OK;

    while (rc == FLO_OK && changes_frame_next(&c, &f) == FLO_OK) {
        if (s->begins_now) {
            s->begins_now = false;
            rc = put_cursor(s, &f.place, "");
        } else if (f.bytes.len > 0) {
            s->shown_txid = f.place.at.position.txid;
            s->reached = f.place.kind == PLACE_AFTER ? s->shown_txid + 1 : s->reached;
            rc = buf_append(&s->text, f.bytes.data, f.bytes.len);
        }
    }
    s->frames.len = 0;
    if (rc == FLO_OK) {
        rc = put_filter_events(s);
    }
    return rc == FLO_OK ? rc : fail_with(s->consumer.why, rc, "%s", flo_strerror(rc));
}

/* A follower's lines that are not the worker's. The call that admits it gives no frames, so its greeting comes first. */
static int put_proof(struct stream *s, uint64_t now)
{
    struct consumer *c = &s->consumer;
    const struct db_row *row = catalog_find(c->node->catalog, c->query.db);
    char line[DB_NAME_MAX + 64] = "";

    c->wake_at = now + PROOF_LOOK_MS;
    if (c->state == CONSUMER_CATCHING_UP || row == NULL || history_life(row) != c->query.life) {
        return FLO_OK; /* the worker reports a drop */
    }
    if (s->goal == 0 && read_index_is_applied(c->node->read_index, s->asked_at, &s->log_index)) {
        s->goal = history_txid(row) + 1;
    }
    if (!s->is_greeted && s->entry.index != 0 && !db_log_has(c->node, s->entry)) {
        return fail_with(c->why, FLO_MISMATCH, "the copy has transactions that the cluster has lost, or is from another cluster");
    }
    if (!s->is_greeted) {
        snprintf(line, sizeof line, "database %" PRIu64 " %" PRIu64 " %s\n", c->query.life,
                 row->created_exact ? row->created_term : 0, c->query.db);
        s->is_greeted = true;
    } else if (s->goal != 0 && s->reached >= s->goal) {
        snprintf(line, sizeof line, "proof %" PRIu64 "\n", s->asked_at - s->began_at);
        s->asked_at = now > s->asked_at + PROOF_MS ? now : s->asked_at + PROOF_MS;
        s->goal = s->log_index = 0;
    } else if (s->goal == 0 && s->text.len == 0 && now > s->asked_at + PROOF_LATE_MS) {
        return fail_with(c->why, FLO_NOLEADER, "this node is behind or cut off from a majority");
    } else if (s->goal != 0 && s->reached != 0 && now > s->asked_at + STUCK_MS && now > s->heard_at + STUCK_MS) {
        return fail_with(c->why, FLO_BUSY, "this node has read nothing from its history for 20 s: ask another node");
    }
    return put_text(s, line);
}

/* Replace the text, which was sent, with the next one, if there is any yet. */
static void refill(struct http_request *req)
{
    struct stream *s = req->task;
    struct consumer *c = &s->consumer;
    uint64_t now = uv_now(req->node->loop);
    int rc = FLO_OK;

    s->text.len = s->n_sent = 0;
    if (req->is_over_share) {
        rc = fail_with(c->why, FLO_BUFFER_FULL, HTTP_TEXT_OVER_SHARE);
    } else if (now - s->judged_at >= JUDGE_MS || access_was_revoked(req)) {
        s->judged_at = now;
        if (!http_is_still_allowed(req)) {
            rc = fail_with(c->why, FLO_IDENTITY, "the caller may no longer read this database: ask again to see why");
        }
    }
    while (rc == FLO_OK && s->text.len == 0 && !consumer_is_done(c)) {
        rc = consumer_read(c, &s->frames, BLOCK_BYTES);
        if (rc == FLO_OK) {
            rc = put_frames(s);
        }
    }
    if (c->copy != NULL && (rc == FLO_OK || rc == FLO_STALE)) {
        int proved = put_proof(s, now);

        rc = proved != FLO_OK ? proved : rc;
    }
    if (rc != FLO_OK && rc != FLO_STALE) {
        s->rc = rc;
        put_error(s);
    } else if (rc == FLO_STALE && (c->state == CONSUMER_READING || s->is_greeted) && c->place.n_bytes == 0 &&
               now - s->sent_at >= (s->is_greeted ? FOLLOWER_HEARTBEAT_MS : HEARTBEAT_MS)) {
        s->rc = put_heartbeat(s);
    }
}

static ssize_t on_read(void *data, uint64_t offset, char *out, size_t n)
{
    struct http_request *req = data;
    struct stream *s = req->task;

    (void)offset;
    if (s->n_sent == s->text.len && s->rc == FLO_OK && !consumer_is_done(&s->consumer)) {
        refill(req);
    }
    n = s->text.len - s->n_sent < n ? s->text.len - s->n_sent : n;
    if (req->left || (n == 0 && s->rc != FLO_OK)) {
        return reset_cut_body(req);
    }
    if (n == 0 && consumer_is_done(&s->consumer)) {
        return reset_finish_body(req);
    }
    if (n == 0) {
        http_suspend(req);
        return 0;
    }
    memcpy(out, s->text.data + s->n_sent, n);
    s->n_sent += n;
    s->sent_at = uv_now(req->node->loop);
    http_progress(req);
    return (ssize_t)n;
}

/* 204 tells an EventSource that has reached `to` not to connect again. */
static enum MHD_Result reply(struct http_request *req)
{
    const struct stream *s = req->task;
    bool is_over = is_sse(s) && consumer_is_done(&s->consumer) && s->text.len == 0;
    struct MHD_Response *r = is_over ? MHD_create_response_from_buffer(0, NULL, MHD_RESPMEM_PERSISTENT)
                                     : MHD_create_response_from_callback(MHD_SIZE_UNKNOWN, BLOCK_BYTES, on_read, req, NULL);
    char to[24];

    if (r == NULL) {
        return MHD_NO;
    }
    MHD_add_response_header(r, MHD_HTTP_HEADER_CONTENT_TYPE, is_sse(s) ? "text/event-stream" : "application/x-ndjson");
    MHD_add_response_header(r, MHD_HTTP_HEADER_CACHE_CONTROL, "no-store");
    MHD_add_response_header(r, "X-Content-Type-Options", "nosniff");
    MHD_add_response_header(r, "X-Accel-Buffering", "no"); /* nginx would hold events back */
    if (s->consumer.to < CHANGES_TO_NOW) {
        snprintf(to, sizeof to, "%" PRIu64, s->consumer.to);
        MHD_add_response_header(r, "X-Flotilla-To", to);
    }
    if (!is_over) {
        reset_arm(req);
    }
    return http_send(req->c, is_over ? MHD_HTTP_NO_CONTENT : MHD_HTTP_OK, r);
}

/* ---- The request --------------------------------------------------------------------------- */

struct arguments
{
    struct consumer consumer;
    const char *from, *to;
    bool snapshot, summary;
    const char *name, *problem; /* of the one that is wrong */
};

static const char *read_flag(const char *value, bool *flag)
{
    *flag = value == NULL || value[0] == '\0' || strcmp(value, "true") == 0 || strcmp(value, "1") == 0;
    return *flag || strcmp(value, "false") == 0 || strcmp(value, "0") == 0 ? NULL : "give true or false, or no value";
}

static enum MHD_Result on_argument(void *data, enum MHD_ValueKind kind, const char *name, const char *value)
{
    struct arguments *a = data;

    (void)kind;
    a->name = name;
    if (strcmp(name, "from") == 0) {
        a->from = value;
    } else if (strcmp(name, "to") == 0) {
        a->to = value;
    } else if (strcmp(name, "snapshot") == 0) {
        a->problem = read_flag(value, &a->snapshot);
    } else if (strcmp(name, "summary") == 0) {
        a->problem = read_flag(value, &a->summary);
    } else if (strcmp(name, "table") == 0 && !query_add_table(&a->consumer.query, value)) {
        a->problem = QUERY_TOO_MANY_TABLES;
    }
    return a->problem == NULL ? MHD_YES : MHD_NO;
}

static void read_arguments(struct MHD_Connection *connection, struct arguments *a)
{
    const char *accept = MHD_lookup_connection_value(connection, MHD_HEADER_KIND, "Accept");
    const char *last_id = MHD_lookup_connection_value(connection, MHD_HEADER_KIND, "Last-Event-ID");
    bool resumes = last_id != NULL && last_id[0] != '\0';
    struct changes_place to = {.at.position.txid = CHANGES_ENDLESS};
    struct consumer *c = &a->consumer;

    MHD_get_connection_values(connection, MHD_GET_ARGUMENT_KIND, on_argument, a);
    c->query.form = accept != NULL && strcasestr(accept, "text/event-stream") != NULL ? FORM_SSE : FORM_LINES;
    c->query.form |= a->summary ? FORM_SUMMARY : 0;
    if (a->problem == NULL) {
        a->name = resumes ? "Last-Event-ID" : "from";
        a->problem = query_parse_place(&c->query, resumes ? last_id : a->from, &c->place);
    }
    if (a->problem != NULL) {
        return;
    }
    a->name = "to";
    if (a->to != NULL && (query_parse_place(&c->query, a->to, &to) != NULL || to.life != LIFE_UNKNOWN)) {
        a->problem = "give a transaction's number, or 'now'";
    } else if (c->place.life == LIFE_UNKNOWN && to.at.position.txid < c->place.at.position.txid) {
        a->problem = "it needs a 'from' that is not after it";
    }
    c->to = to.at.position.txid;
    if (a->snapshot && c->place.life == LIFE_UNKNOWN) {
        c->place.kind = PLACE_IN_SNAPSHOT;
    }
}

static void end_stream(void *task)
{
    struct stream *s = task;

    consumer_close(&s->consumer);
    buf_close(&s->frames);
    buf_close(&s->text);
    free(s);
}

static bool begin_stream(struct http_request *req, const struct consumer *c)
{
    struct stream *s = calloc(1, sizeof *s);

    if (s == NULL) {
        return false;
    }
    s->consumer = *c;
    s->shown_txid = c->place.at.position.txid;
    s->begins_now = c->place.kind == PLACE_AFTER && s->shown_txid == CHANGES_TO_NOW;
    s->confirms_end = MHD_lookup_connection_value(req->c, MHD_HEADER_KIND, "X-Flotilla-Confirm-End") != NULL;
    /* An EventSource would otherwise never get its 204. */
    s->owes_unknown_tables = MHD_lookup_connection_value(req->c, MHD_HEADER_KIND, "Last-Event-ID") == NULL;
    if (c->copy != NULL) {
        s->entry = (struct log_place){.index = load_u64(c->copy->data), .term = load_u64(c->copy->data + 8)};
    }
    s->sent_at = s->judged_at = s->began_at = s->asked_at = uv_now(req->node->loop);
    buf_init(&s->frames, BLOCK_BYTES + CHANGES_FRAME_HEADER + CHANGES_FRAME_MAX);
    buf_init(&s->text, 2 * s->frames.max);
    consumer_open(&s->consumer, req->node);
    req->task = s;
    req->end_task = end_stream;
    req->ends_with_client = true;
    return true;
}

enum MHD_Result http_changes(struct http_request *req, const char *path, const char *name, const char *method)
{
    const struct stream *s;

    (void)path;
    (void)method;
    if (req->task == NULL) {
        struct arguments a = {{.is_admin = req->role == ROLE_ADMIN, .wake = http_wake, .data = req}, .from = "now"};

        a.consumer.claim = req->claim;
        a.consumer.query.history_from = req->history_from;
        snprintf(a.consumer.query.db, sizeof a.consumer.query.db, "%s", name);
        read_arguments(req->c, &a);
        if (req->body.max > 0 && req->body.len < FOLLOW_HEAD_BYTES) {
            return http_kv_refuse(req, MHD_HTTP_BAD_REQUEST, "bad_request", NULL, "this route is for 'flotilla follow'");
        }
        if (req->body.max > 0) { /* LIFE_ANCIENT fits any life, but makes a missing database "gone" */
            a.consumer.query.life = req->body.len > FOLLOW_HEAD_BYTES ? LIFE_ANCIENT : LIFE_UNKNOWN;
            a.consumer.query.form = FORM_PAGES;
            a.consumer.place = (struct changes_place){.kind = PLACE_IN_SNAPSHOT, .at.position.txid = CHANGES_TO_NOW};
            a.consumer.to = CHANGES_ENDLESS;
            a.consumer.copy = &req->body;
        }
        if (a.problem != NULL) {
            return http_kv_refuse(req, MHD_HTTP_BAD_REQUEST, "bad_request", a.name, a.problem);
        }
        if (!begin_stream(req, &a.consumer)) {
            return MHD_NO;
        }
    }
    s = req->task;
    refill(req);
    if (s->rc != FLO_OK && (!is_sse(s) || refusal_of(s->rc)->http != MHD_HTTP_SERVICE_UNAVAILABLE)) {
        return http_reply_refusal(req->c, refusals, s->rc, s->consumer.why, NULL);
    }
    if (s->rc == FLO_OK && s->consumer.state != CONSUMER_READING && !s->is_greeted) {
        http_suspend(req);
        return MHD_YES;
    }
    return reply(req);
}
