/* See consumers.h. */
#include "daemon/changes/consumers.h"

#include <assert.h>
#include <inttypes.h>

#include "lib/base/error.h"
#include "daemon/base/module.h"
#include "daemon/base/subprocess.h"
#include "daemon/changes/source.h"
#include "daemon/db/catch_up.h"
#include "daemon/db/db.h"
#include "daemon/db/read_lease.h"
#include "daemon/history/history.h"
#include "daemon/members/read_index.h"
#include "lib/history/reach.h"

#define WAKE_MS 1000
#define RETRY_MS 100
#define LINGER_MS 2000       /* a source without consumers stays for the next request */
#define LINGER_PULL_MS 30000 /* or for the rest of a pull */
#define STALLED_MS 2000      /* a source whose consumers do not read gives way */
#define CROWDED_MS 10000
#define START_MS 5 /* between two workers, because starting one holds up the loop */
#define LEADERLESS_MS 5000
#define BEHIND_MS 10000 /* to catch up with a leader; a pull begins anew only later */

/* News is fetched at once after a pause, and else in batches: each batch wakes a thread, a process, and
 * every consumer of the database. */
#define BATCH_MS 3
#define CONSUMERS_PER_MS 4

/* ---- Admission ----------------------------------------------------------------------------- */

static bool has_caught_up(struct consumer *c)
{
    return read_index_is_applied(c->node->read_index, c->since, &c->log_index);
}

static int check_place(struct consumer *c, const struct db_row *row)
{
    uint64_t life = c->place.life != LIFE_UNKNOWN ? c->place.life : c->query.life;
    uint64_t txid = c->place.at.position.txid;

    if (row == NULL && life == LIFE_UNKNOWN) {
        return fail_with(c->why, FLO_INVALID, "there is no such database");
    }
    if (row == NULL) {
        return fail_with(c->why, FLO_MISMATCH, "there is no such database any more");
    }
    if (life != LIFE_UNKNOWN && !life_may_equal(life, history_life(row))) {
        return fail_with(c->why, FLO_MISMATCH, "that cursor is from another database, such as an earlier one of "
                                               "this name: begin again with a snapshot");
    }
    if (txid != CHANGES_TO_NOW && txid > history_txid(row)) {
        return fail_with(c->why, FLO_MISMATCH, "this database has no transaction %" PRIu64 ": its last one is %" PRIu64,
                         txid, history_txid(row));
    }
    return FLO_OK;
}

static int fail_without_leader(struct consumer *c)
{
    return fail_with(c->why, FLO_NOLEADER,
                     "this node is behind or cut off from a majority, so it may lack changes: ask another node");
}

/* This node may be behind the consumer. So "now", and every refusal, wait until it has caught up. */
static int admit(struct consumer *c)
{
    const struct db_row *row = catalog_find(c->node->catalog, c->query.db);
    uint64_t *from = &c->place.at.position.txid, newest = row != NULL ? history_txid(row) : 0;
    bool ends_now = c->to == CHANGES_TO_NOW || (c->is_pull && c->to > newest);
    int rc = check_place(c, row);

    if (!c->node->replayed || ((rc != FLO_OK || ends_now || *from == CHANGES_TO_NOW) && !has_caught_up(c))) {
        uint64_t patience_ms = c->node->view.ready ? BEHIND_MS : CATCH_UP_CONFIRM_MS;

        return uv_now(c->node->loop) - c->since < patience_ms ? FLO_STALE : fail_without_leader(c);
    }
    if (rc != FLO_OK) {
        return rc;
    }
    assert(row != NULL);
    if (c->query.history_from > raft_last_applied(&c->node->raft)) {
        return fail_with(c->why, FLO_BUSY, REACH_UNKNOWN);
    }
    if (*from == CHANGES_TO_NOW) {
        *from = newest;
        c->query.history_from = 0; /* the present is within every reach */
    }
    c->query.life = history_life(row);
    c->to = ends_now ? newest : c->to;
    c->state = CONSUMER_SEEKING;
    return FLO_OK;
}

/* ---- Sources ------------------------------------------------------------------------------- */

static void use_source(struct consumer *c, struct changes_source *s)
{
    if (c->source != NULL) {
        c->source->n_consumers--;
    }
    c->source = s;
    if (s != NULL) {
        s->n_consumers++;
        s->read_at = uv_now(c->node->loop);
        s->keep_until = s->read_at + LINGER_MS;
        c->n_news = s->n_news;
        c->since = 0;
    }
}

static void remove_source(struct consumers *all, struct changes_source **link)
{
    struct changes_source *s = *link;

    for (struct consumer *c = all->list; c != NULL; c = c->next) {
        if (c->source == s) {
            use_source(c, NULL);
        }
    }
    *link = s->next;
    source_free(s);
}

static struct share share_of(const struct consumers *all, struct claim claim)
{
    struct share share = {.claim = claim};

    for (const struct changes_source *s = all->sources; s != NULL; s = s->next) {
        share_count(&share, &s->claim, 1);
    }
    return share;
}

/* A source that is not read gives way, but not to a claim that holds more than its own does. */
static bool gives_way(const struct changes_source *s, const struct share *to)
{
    struct share own;

    if (uv_now(s->node->loop) - s->read_at < (s->n_consumers > 0 ? STALLED_MS : RETRY_MS)) {
        return false;
    }
    own = share_of(s->node->consumers, s->claim);
    return share_held(&own) >= share_held(to);
}

static bool make_room(const struct consumer *c)
{
    struct consumers *all = c->node->consumers;
    struct changes_source **link = &all->sources;
    struct share share = share_of(all, c->claim);
    unsigned total = c->is_admin ? SOURCES_MAX : SOURCES_MAX - SOURCES_FOR_ADMINS;

    while (*link != NULL && !share_allows(&share, 1, total)) {
        if (gives_way(*link, &share)) {
            remove_source(all, link);
            share = share_of(all, c->claim);
        } else {
            link = &(*link)->next;
        }
    }
    return share_allows(&share, 1, total);
}

/* Returns FLO_STALE unless it fails. */
static int add_source(struct consumer *c)
{
    struct consumers *all = c->node->consumers;
    struct changes_source **link = &all->sources;
    uint64_t now = uv_now(c->node->loop);

    use_source(c, NULL);
    if (c->copy != nullptr && c->copy->len == 0) {
        return fail_with(c->why, FLO_BUFFER_FULL, "this stream has stalled, and others have taken its place");
    }
    c->since = c->since != 0 ? c->since : now;
    if (now - all->started_at < START_MS) {
        return FLO_STALE;
    }
    if (!make_room(c)) {
        return now - c->since < CROWDED_MS
                   ? FLO_STALE
                   : fail_with(c->why, FLO_BUFFER_FULL, "this caller or database has its share of this node's different "
                                                        "streams of changes: end some, or ask another node");
    }
    while (*link != NULL) {
        link = &(*link)->next;
    }
    *link = source_new(c->node, &c->query, &c->place);
    if (*link == NULL) {
        return fail_with(c->why, FLO_NOMEM, "%s", flo_strerror(FLO_NOMEM));
    }
    (*link)->claim = c->claim;
    if (c->copy != nullptr) {
        (*link)->copy = *c->copy;
        *c->copy = (struct buf){.max = c->copy->max};
    }
    all->started_at = now;
    use_source(c, *link);
    return FLO_STALE;
}

/* ---- Reading ------------------------------------------------------------------------------- */

/* The consumer has the bytes of the first frame already. */
static int copy_frames(struct consumer *c, struct cursor frames, struct buf *out, size_t enough)
{
    struct changes_frame f;
    size_t before = out->len;
    int rc = changes_frame_next(&frames, &f);

    assert(rc == FLO_OK);
    if (c->state == CONSUMER_SEEKING) {
        c->state = CONSUMER_READING;
        c->place = f.place;
        f.bytes.len = 0;
        rc = changes_frame_put(out, &f);
    }
    while (rc == FLO_OK && out->len < enough && !consumer_is_done(c) && changes_frame_next(&frames, &f) == FLO_OK) {
        c->place = f.place;
        rc = changes_frame_put(out, &f);
    }
    backlog_was_read(&c->source->backlog, frames.n);
    if (rc != FLO_OK) {
        return fail_with(c->why, rc, "%s", flo_strerror(rc));
    }
    return out->len > before ? FLO_OK : FLO_STALE;
}

/* A worker checks the reach before its first frame. So a consumer needs a source of its own reach to begin with, and
 * no other's refusal must end it. */
static bool may_share(const struct consumer *c, const struct changes_source *s)
{
    bool is_admitted = c->query.history_from == 0 || c->state == CONSUMER_READING;

    return query_equal(&s->query, &c->query) && (c->query.form != FORM_PAGES || s == c->source) &&
           (s->query.history_from == c->query.history_from || (is_admitted && s->backlog.frames.len > 0));
}

/* A source's failure counts only for its own consumers at that very place. Others try for themselves. */
static int read_frames(struct consumer *c, struct buf *out, size_t enough)
{
    for (struct changes_source *s = c->node->consumers->sources; s != NULL; s = s->next) {
        bool has_failed = s->state == SOURCE_FAILED;
        enum backlog_verdict verdict;
        struct cursor frames;
        int rc = FLO_STALE;

        if (!may_share(c, s) || (has_failed && s != c->source)) {
            continue;
        }
        verdict = backlog_find(&s->backlog, &c->place, &frames);
        if (verdict == BACKLOG_LACKS || (verdict == BACKLOG_NEAR && s->state != SOURCE_LOCAL)) {
            continue;
        }
        use_source(c, s);
        if (verdict == BACKLOG_HAS) {
            rc = copy_frames(c, frames, out, enough);
        } else {
            backlog_was_read(&s->backlog, 0);
        }
        return rc == FLO_STALE && has_failed ? fail_with(c->why, s->rc, "%s", s->why) : rc;
    }
    return add_source(c);
}

/* Silence must mean that nothing has changed. */
static bool waits_in_vain(const struct consumer *c)
{
    const struct node *n = c->node;

    return !n->view.ready && uv_now(n->loop) - n->led_until >= LEADERLESS_MS && c->state == CONSUMER_READING &&
           c->source != NULL && changes_place_is_past(&c->place, c->source->newest_txid);
}

/* The history may be ahead of the replica. A consumer that reads what it was told of must then wait for it. */
static void hold_readers(const struct consumer *c)
{
    const struct db_row *row = catalog_find(c->node->catalog, c->query.db);

    if (row != NULL && row->db != NULL && row->db->applied.txid < c->place.at.position.txid) {
        read_lease_shut(c->node->read_lease, c->query.db);
    }
}

static int try_read(struct consumer *c, struct buf *out, size_t enough)
{
    int rc;

    if (!c->node->history->is_on || c->node->settings.history_s == 0) {
        return fail_with(c->why, c->query.is_for_member ? FLO_NOTFOUND : FLO_UNKNOWN,
                         "this node keeps no history: its 'history' setting is 0; ask another node");
    }
    if (c->node->closing) {
        return fail_with(c->why, FLO_SHUTDOWN, "this node is stopping: ask another one");
    }
    if (c->node->is_sick) {
        return fail_with(c->why, FLO_DESYNCED, "this node's disk does not answer: ask another node");
    }
    if (c->state == CONSUMER_CATCHING_UP && (rc = admit(c)) != FLO_OK) {
        return rc;
    }
    rc = read_frames(c, out, enough);
    if (rc == FLO_OK) {
        hold_readers(c);
    }
    return rc == FLO_STALE && waits_in_vain(c) ? fail_without_leader(c) : rc;
}

int consumer_read(struct consumer *c, struct buf *out, size_t enough)
{
    uint64_t now = uv_now(c->node->loop);
    int rc;

    assert(!consumer_is_done(c) && out->len < enough);
    rc = try_read(c, out, enough);
    if (rc != FLO_STALE) {
        c->wake_at = 0;
    } else if (c->source != NULL) {
        c->wake_at = now + WAKE_MS;
    } else {
        c->wake_at = now + 1 + (now - c->since) / 16; /* less often the longer it takes */
    }
    return rc;
}

const struct unknown_tables *consumer_unknown_tables(const struct consumer *c)
{
    const struct changes_source *s = c->source;

    if (s == NULL || s->unknown.n_bytes == 0 || c->state != CONSUMER_READING || c->place.kind != PLACE_AFTER) {
        return NULL;
    }
    return consumer_is_done(c) || changes_place_is_past(&c->place, s->newest_txid) ? &s->unknown : NULL;
}

void consumer_open(struct consumer *c, struct node *n)
{
    struct consumers *all = n->consumers;

    if (all->alarm.loop == NULL) {
        uv_timer_init(n->loop, &all->alarm);
    }
    c->node = n;
    c->since = uv_now(n->loop);
    c->next = all->list;
    all->list = c;
}

void consumer_close(struct consumer *c)
{
    struct consumers *all = c->node->consumers;
    struct consumer **link = &all->list;

    if (c->source != NULL && c->is_pull && c->place.kind != PLACE_AFTER) {
        c->source->keep_until = uv_now(c->node->loop) + LINGER_PULL_MS;
    }
    use_source(c, NULL);
    while (*link != c) {
        link = &(*link)->next;
    }
    *link = c->next;
}

/* ---- All of them --------------------------------------------------------------------------- */

static void look_at_log(struct node *n)
{
    struct consumers *all = n->consumers;
    bool is_known = true;
    unsigned n_woken = 0;

    if (all->log_index == raft_last_applied(&n->raft) || uv_now(n->loop) < all->look_at) {
        return;
    }
    for (struct changes_source *s = all->sources; s != NULL; s = s->next) {
        uint64_t before = s->newest_txid;

        is_known &= source_look_at_log(s);
        n_woken += s->newest_txid != before ? s->n_consumers : 0;
    }
    if (is_known) {
        all->log_index = raft_last_applied(&n->raft);
    }
    all->look_at = uv_now(n->loop) + BATCH_MS + n_woken / CONSUMERS_PER_MS;
}

/* The uv_now() at which it is to be woken. */
static uint64_t due_at(const struct consumer *c)
{
    if (c->wake_at == 0) {
        return UINT64_MAX;
    }
    return c->source != NULL && c->n_news != c->source->n_news ? 0 : c->wake_at;
}

static void on_alarm(uv_timer_t *alarm)
{
    (void)alarm;
}

static void set_alarm(struct node *n)
{
    struct consumers *all = n->consumers;
    uint64_t now = uv_now(n->loop);
    uint64_t at = all->log_index != raft_last_applied(&n->raft) ? all->look_at : now + WAKE_MS;

    for (const struct consumer *c = all->list; c != NULL; c = c->next) {
        at = due_at(c) < at ? due_at(c) : at;
    }
    uv_timer_start(&all->alarm, on_alarm, at > now ? at - now : 0, 0);
}

void consumers_step(struct node *n)
{
    struct consumers *all = n->consumers;

    if (n->closing || (all->list == NULL && all->sources == NULL)) {
        return;
    }
    for (struct consumer *c = all->list, *next; c != NULL; c = next) {
        next = c->next;
        if (due_at(c) <= uv_now(n->loop)) {
            c->wake_at = 0;
            c->wake(c->data);
        }
    }
    for (struct changes_source **link = &all->sources; *link != NULL;) {
        if ((*link)->n_consumers == 0 && uv_now(n->loop) >= (*link)->keep_until) {
            remove_source(all, link);
        } else {
            source_step(*link);
            link = &(*link)->next;
        }
    }
    look_at_log(n);
    set_alarm(n);
}

/* Ends the sources. Consumers are woken, and get FLO_SHUTDOWN. */
static void consumers_close(struct node *n)
{
    struct consumers *all = n->consumers;

    assert(n->closing);
    for (struct consumer *c = all->list, *next; c != NULL; c = next) {
        next = c->next;
        c->wake(c->data);
    }
    while (all->sources != NULL) {
        remove_source(all, &all->sources);
    }
    if (all->alarm.loop != NULL) { /* there has been a consumer */
        uv_close((uv_handle_t *)&all->alarm, NULL);
        subprocess_close_released(n->loop);
    }
}

const struct module consumers_module = {MODULE_STATE(consumers), .stop[STOP_WORK] = consumers_close};
