/* GET /top and /_db/NAME/top: this node's part of `flotilla top`, for the databases that the caller may read. */
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/moment.h"
#include "daemon/base/tally.h"
#include "daemon/db/db.h"
#include "daemon/history/purge.h"
#include "daemon/http/http_routes.h"
#include "daemon/http/visible.h"
#include "daemon/sql/service.h"
#include "daemon/writers/top.h"

#define NOW_MAX 1000
#define RANKED_MAX 10 /* of the longest holds, and of the busiest databases */

struct report
{
    struct http_request *req;
    const char *only; /* a database; nullptr: all */
    int64_t now_us;
    json_t *list; /* that is being filled; nullptr: out of memory */
};

/* The heaviest of many things, first to last. */
struct ranking
{
    unsigned n;
    struct ranked
    {
        uint64_t weight;
        const void *thing;
    } of[RANKED_MAX];
};

static bool is_shown(const struct report *r, const char *db)
{
    return r->only != nullptr ? strcmp(db, r->only) == 0 : http_has_role(r->req, ROLE_READ, db);
}

/* The rights come last, because they may cost a look at the file. */
static void rank(struct ranking *k, const struct report *r, const char *db, struct ranked added)
{
    unsigned i;

    if ((k->n == RANKED_MAX && added.weight <= k->of[k->n - 1].weight) || !is_shown(r, db)) {
        return;
    }
    k->n += k->n < RANKED_MAX;
    for (i = k->n - 1; i > 0 && k->of[i - 1].weight < added.weight; i--) {
        k->of[i] = k->of[i - 1];
    }
    k->of[i] = added;
}

static void append(struct report *r, json_t *item)
{
    if (json_array_append_new(r->list, item) != 0) {
        json_decref(r->list);
        r->list = nullptr;
    }
}

static const char *unless_empty(const char *text)
{
    return text[0] != '\0' ? text : nullptr;
}

/* A worker that waits has left no note, so its caller is looked up here. */
static json_t *hold_json(const struct report *r, const char *db, const struct hold *h, const char *name, const char *value)
{
    const struct node *n = r->req->node;
    struct author a = h->note.author;
    char by[AUTHOR_TEXT_BYTES];

    for (enum role role = ROLE_WRITE; role <= ROLE_ADMIN && h->pid != 0 && h->node == n->settings.id; role++) {
        const char *caller = sql_caller(n->sql[role], h->pid);

        if (caller != nullptr) {
            snprintf(a.by, sizeof a.by, "%.*s", AUTHOR_BY_BYTES - 1, caller);
        }
    }
    author_clean(&a);
    return json_pack("{s:s, s:s, s:f, s:s, s:s*, s:s*}", "database", visible_label(r->req, db), name, value, "ms",
                     (double)h->us / 1000, "by", author_text(&a, h->node, by), "label", unless_empty(a.label),
                     "statement", unless_empty(h->note.statement));
}

static void add_current(void *data, const struct db *db, const struct hold *h)
{
    static const char *const words[] = {[DOING_HOLDS] = "holds", [DOING_COMMITS] = "commits", [DOING_WAITS] = "waits"};
    struct report *r = data;

    if ((json_array_size(r->list) < NOW_MAX || h->doing == DOING_HOLDS) && is_shown(r, db->name)) {
        append(r, hold_json(r, db->name, h, "state", words[h->doing]));
    }
}

static json_t *current_json(struct report *r)
{
    r->list = json_array();
    for (struct db *db = r->req->node->dbs; db != nullptr; db = db->next) {
        top_visit(db, add_current, r);
    }
    return r->list;
}

/* Labels and statements belong to the history, and end where that does for this caller. */
static bool is_in_reach(const struct report *r, const struct past_hold *p)
{
    const struct node *n = r->req->node;
    const struct db_row *row = catalog_find(n->catalog, p->db);
    struct purge_point purge;

    return r->now_us - (p->hold.since_us + p->hold.us) < TOP_HOUR_US && row != nullptr && row->created == p->created &&
           p->index >= r->req->history_from && p->index >= purge_find(n, p->db, &purge);
}

static json_t *longest_json(struct report *r)
{
    const struct buf *past = &r->req->node->top->past;
    const struct past_hold *all = (const void *)past->data;
    struct ranking k = {};
    char time[MOMENT_TIME_BYTES];

    for (size_t i = 0; i < past->len / sizeof *all; i++) {
        if (is_in_reach(r, &all[i])) {
            rank(&k, r, all[i].db, (struct ranked){(uint64_t)all[i].hold.us, &all[i]});
        }
    }
    r->list = json_array();
    for (unsigned i = 0; i < k.n; i++) {
        const struct past_hold *p = k.of[i].thing;

        append(r, hold_json(r, p->db, &p->hold, "time", moment_exact_time(p->at_us, time)));
    }
    return r->list;
}

static json_t *times_json(const struct report *r, const struct db_row *row, enum period period)
{
    struct times t = tally_sum(row->tally, period, r->now_us);
    double per_ms = 1000.0 * (double)(t.n_commits > 0 ? t.n_commits : 1);

    return json_pack("{s:I, s:f, s:f, s:f, s:f, s:f}", "commits", (json_int_t)t.n_commits,
                     "lock_ms", (double)t.us[STEP_LOCK] / per_ms,
                     "statements_ms", (double)t.us[STEP_STATEMENTS] / per_ms,
                     "queue_ms", (double)t.us[STEP_QUEUE] / per_ms,
                     "replication_ms", (double)t.us[STEP_REPLICATION] / per_ms,
                     "readers_ms", (double)t.us[STEP_READERS] / per_ms);
}

static json_t *busiest_json(struct report *r)
{
    const struct node *n = r->req->node;
    struct ranking k = {};

    for (size_t i = 0; i < n->catalog->rows.n; i++) {
        const struct db_row *row = catalog_at(n->catalog, i);
        struct times t = row->tally != nullptr ? tally_sum(row->tally, PERIOD_HOUR, r->now_us) : (struct times){};

        if (t.n_commits > 0) {
            rank(&k, r, row->name, (struct ranked){times_total(&t), row});
        }
    }
    r->list = json_array();
    for (unsigned i = 0; i < k.n; i++) {
        const struct db_row *row = k.of[i].thing;

        append(r, json_pack("{s:s, s:I, s:o, s:o}", "database", visible_label(r->req, row->name), "node_id",
                            (json_int_t)n->settings.id, "minute", times_json(r, row, PERIOD_MINUTE), "hour",
                            times_json(r, row, PERIOD_HOUR)));
    }
    return r->list;
}

static json_t *members_json(struct report *r)
{
    const struct node *n = r->req->node;

    r->list = json_array();
    for (unsigned i = 0; n->raft_started && !n->raft_closed && i < n->raft.configuration.n; i++) {
        append(r, json_integer((json_int_t)n->raft.configuration.servers[i].id));
    }
    return r->list;
}

enum MHD_Result http_top(struct http_request *req, const char *, const char *name, const char *)
{
    const struct node *n = req->node;
    struct report r = {.req = req, .only = name[0] != '\0' ? name : nullptr, .now_us = uptime_us()};
    json_t *now, *longest, *busiest;

    if (r.only != nullptr && visible_find(req, name) == nullptr) {
        return n->replayed ? http_reply_error(req->c, MHD_HTTP_NOT_FOUND, "not_found", "this node knows no such database", nullptr)
                           : http_reply_error(req->c, MHD_HTTP_SERVICE_UNAVAILABLE, "starting", HTTP_TEXT_STARTING, nullptr);
    }
    now = current_json(&r);
    longest = longest_json(&r);
    busiest = busiest_json(&r);
    return http_reply_json(req->c, MHD_HTTP_OK,
                           json_pack("{s:I, s:I, s:o, s:o, s:o, s:o}", "node_id", (json_int_t)n->settings.id, "uptime_s",
                                     (json_int_t)((uv_now(n->loop) - n->started_at) / 1000), "members", members_json(&r),
                                     "now", now, "longest", longest, "commits", busiest),
                           nullptr);
}
