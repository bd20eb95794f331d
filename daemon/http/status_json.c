/* The node's status as JSON; see status_json.h. What is wrong with it is found in
 * daemon/status/, metrics are in status_metrics.c.
 *
 * Each document is one json_pack: it takes the references it is given, and
 * yields NULL if any part of it is NULL, so memory that runs out anywhere
 * makes the whole NULL and leaks nothing. */
#include "daemon/http/status_json.h"

#include <inttypes.h>
#include <jansson.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "lib/base/error.h"
#include "daemon/base/events.h"
#include "daemon/base/samples.h"
#include "daemon/http/status_programs.h"
#include "daemon/status/writes.h"

/* ---- Values -------------------------------------------------------------- */

/* A string. What is not UTF-8 (a message cut in the middle of a character, a
 * path in another encoding) is shown with '?' rather than not at all. */
static json_t *text(const char *s)
{
    json_t *v = json_string(s != NULL ? s : "");
    char *copy;

    if (v != NULL) {
        return v;
    }
    copy = strdup(s);
    if (copy == NULL) {
        return NULL;
    }
    for (char *p = copy; *p != '\0'; p++) {
        *p = (unsigned char)*p < 0x80 ? *p : '?';
    }
    v = json_string(copy);
    free(copy);
    return v;
}

static json_t *text_or_null(const char *s)
{
    return s[0] != '\0' ? text(s) : json_null();
}

/* Numbers that are below 2^53 in every world we can live to see; one that is
 * not is a bug elsewhere, and is shown as the greatest that fits. */
static json_t *number(uint64_t n)
{
    return json_integer(n <= INT64_MAX ? (json_int_t)n : INT64_MAX);
}

static json_t *txid_text(uint64_t txid)
{
    char s[24];

    snprintf(s, sizeof s, "%" PRIu64, txid);
    return json_string(s);
}

static json_t *checksum_text(uint64_t checksum)
{
    char s[24];

    snprintf(s, sizeof s, "%016" PRIx64, checksum);
    return json_string(s);
}

/* UTC milliseconds since the epoch as RFC 3339; 0 is "not yet": null. */
static json_t *time_text(int64_t ms)
{
    time_t seconds = (time_t)(ms / 1000);
    char date[32], s[48];
    struct tm tm;

    if (ms <= 0 || gmtime_r(&seconds, &tm) == NULL) {
        return json_null();
    }
    strftime(date, sizeof date, "%Y-%m-%dT%H:%M:%S", &tm);
    snprintf(s, sizeof s, "%s.%03dZ", date, (int)(ms % 1000));
    return json_string(s);
}

/* Append, unless something failed before; then array is NULL and stays so. */
static void append(json_t **array, json_t *value)
{
    if (*array == NULL) {
        json_decref(value);
    } else if (json_array_append_new(*array, value) != 0) {
        json_decref(*array);
        *array = NULL;
    }
}

static void set(json_t **object, const char *key, json_t *value)
{
    if (*object == NULL) {
        json_decref(value);
    } else if (json_object_set_new(*object, key, value) != 0) {
        json_decref(*object);
        *object = NULL;
    }
}

/* ---- Parts --------------------------------------------------------------- */

static json_t *copy_json(const struct db_copy *c)
{
    static const char *const kinds[] = {[COPY_UNHEARD] = "unknown",
                                        [COPY_GOOD] = "good",
                                        [COPY_CHANGED] = "changed",
                                        [COPY_USELESS] = "unreadable"};

    return json_pack("{s:I, s:s, s:o}", "node", (json_int_t)c->node, "state",
                     kinds[c->kind], "checksum",
                     c->kind == COPY_CHANGED ? checksum_text(c->checksum)
                                             : json_null());
}

/* What is known where a database has to be decided on; else null. */
static json_t *undecided_json(const struct db_status *d)
{
    json_t *copies = json_array();

    if (d->copies.n == 0) {
        json_decref(copies);
        return json_null();
    }
    for (unsigned i = 0; i < d->copies.n; i++) {
        append(&copies, copy_json(&d->copies.of[i]));
    }
    return json_pack("{s:o, s:o, s:o}", "copies", copies, "modified_at",
                     time_text(d->modified_ms), "lacks_transactions",
                     number(d->lacks));
}

/* Of a client of this node; else null. */
static json_t *large_json(const struct large_status *l)
{
    return l->bytes == 0
               ? json_null()
               : json_pack("{s:o, s:o, s:o}", "bytes", number(l->bytes), "sent_bytes",
                           number(l->sent), "seconds_left",
                           l->ms_left < 0 ? json_null() : json_real((double)l->ms_left / 1000));
}

json_t *status_database_json(const struct db_status *d)
{
    json_t *v = json_pack(
        "{s:o, s:o, s:o, s:s, s:o, s:I, s:I, s:o, s:I, s:I, s:I, s:o, s:I, "
        "s:o, s:o, s:o, s:I, s:I}",
        "name", text(d->name), "txid", txid_text(d->position.txid), "checksum",
        checksum_text(d->position.checksum), "health",
        db_health_name(d->verdict.health), "state", text(d->verdict.state), "page_size",
        (json_int_t)d->page_size, "pages", (json_int_t)d->n_pages,
        "size_bytes", number((uint64_t)d->page_size * d->n_pages),
        "wal_frames", (json_int_t)d->wal_frames, "lock_waiters",
        (json_int_t)d->lock_waiters, "lock_holder",
        (json_int_t)d->lock_holder, "queued_bytes", number(d->queued_bytes),
        "stuck_pid", (json_int_t)d->stuck_pid, "scrub_last_at",
        time_text(d->scrub_last_ms), "scrub_round_pages",
        number(d->scrub_round_pages), "corrupt_pages",
        number(d->corrupt_pages), "lock_held_ms", (json_int_t)d->lock_held_ms,
        "lock_pid", (json_int_t)d->lock_pid);

    set(&v, "file", text(d->file));
    set(&v, "sick", json_boolean(condition_is_sick(d->verdict.condition)));
    set(&v, "remedy", d->verdict.remedy != NULL ? text(d->verdict.remedy) : json_null());
    set(&v, "open", json_boolean(!d->is_closed));
    set(&v, "unrepaired_page", d->unrepaired_page != 0 ? number(d->unrepaired_page) : json_null());
    set(&v, "undecided", undecided_json(d));
    set(&v, "large_transaction", large_json(&d->large));
    set(&v, "held_commit", d->held_pid == 0 ? json_null()
                                            : json_pack("{s:I, s:o}", "pid", (json_int_t)d->held_pid,
                                                        "waited_ms", number(d->held_ms)));
    return v;
}

static json_t *databases_json(const struct node_status *s)
{
    json_t *list = json_array();

    for (unsigned i = 0; i < s->n_databases; i++) {
        append(&list, status_database_json(&s->databases[i]));
    }
    return list;
}

static json_t *summary_json(const struct node_status *s)
{
    const struct db_summary *d = &s->summary;

    return json_pack("{s:o, s:o, s:o, s:o, s:o, s:o, s:o}", "total", number(d->total), "open",
                     number(d->open), "unchecked", number(d->unchecked), "sick",
                     number(d->sick + d->behind), "unguarded", number(d->unguarded), "size_bytes",
                     number(d->bytes), "listed", number(s->n_databases));
}

/* Made by other programs, or set aside; the cluster does not have them. */
static json_t *files_json(const struct node_status *s)
{
    json_t *list = json_array();

    for (unsigned i = 0; i < s->n_files; i++) {
        const struct file_status *f = &s->files[i];
        char state[256];

        snprintf(state, sizeof state, "%s%s", f->is_local ? "on this node only: " : "", f->state);
        append(&list, json_pack("{s:o, s:o, s:o}", "name", text(f->name), "state",
                                text(state), "size_bytes", number(f->bytes)));
    }
    return list;
}

static json_t *local_files_json(const struct local_files *files)
{
    json_t *list = json_array();

    for (unsigned i = 0; i < files->n; i++) {
        const struct local_entry *e = &files->entries[i];

        append(&list, json_pack("{s:o, s:o, s:o, s:b}", "name", text(e->name), "files", number(e->n_files),
                                "size_bytes", number(e->bytes), "partial", e->is_partial));
    }
    return json_pack("{s:o, s:o}", "entries", list, "omitted_files", number(files->omitted.n_files));
}

static json_t *sqlite_json(const struct sqlite_status *s)
{
    json_t *list = json_array();

    for (size_t i = 0; i < s->n_listed; i++) {
        append(&list, json_pack("{s:o, s:o}", "database", text(s->listed[i].name), "reason", text(s->listed[i].why)));
    }
    return json_pack("{s:s, s:o, s:o}", "version", s->version, "unreadable_count", number(s->n_unreadable),
                     "unreadable", list);
}

/* Another node's databases, of which only position and health are known. */
static json_t *positions_json(const struct member_status *m)
{
    json_t *map = json_object();

    for (unsigned i = 0; i < m->n_databases; i++) {
        const struct db_status *d = &m->databases[i];

        set(&map, d->name,
            json_pack("{s:o, s:o, s:s}", "txid", txid_text(d->position.txid),
                      "checksum", checksum_text(d->position.checksum),
                      "health", db_health_name(d->verdict.health)));
    }
    return map;
}

static json_t *latency_json(double ms)
{
    return ms >= 0 ? json_real(ms) : json_null();
}

static json_t *contact_json(uint64_t ms)
{
    return ms != UINT64_MAX ? number(ms) : json_null();
}

/* What sync-status tells of a follower. */
static json_t *follower_json(const struct member_status *m)
{
    return json_pack(
        "{s:I, s:o, s:s, s:o, s:b, s:o, s:o, s:o, s:o, s:o, s:I, s:I, s:o, "
        "s:o, s:b}",
        "id", (json_int_t)m->id, "address", text(m->address), "health",
        db_health_name(m->health), "role", text(m->role), "connected",
        m->connected, "last_replicated_index",
        number(m->last_replicated_index), "applied_index",
        number(m->applied_index), "lag", number(m->lag), "databases",
        positions_json(m), "last_latency_ms",
        latency_json(m->last_latency_ms), "pending_count",
        (json_int_t)m->pending_count, "consecutive_failures",
        (json_int_t)m->consecutive_failures, "last_contact_ms",
        contact_json(m->last_contact_ms), "free_bytes",
        number(m->free_bytes), "lame_duck", m->lame_duck);
}

static json_t *followers_json(const struct node_status *s)
{
    json_t *list = json_array();

    for (unsigned i = 0; i < s->n_members; i++) {
        if (s->members[i].id != s->leader_id) {
            append(&list, follower_json(&s->members[i]));
        }
    }
    return list;
}

static json_t *members_json(const struct node_status *s)
{
    json_t *list = json_array();

    for (unsigned i = 0; i < s->n_members; i++) {
        json_t *m = follower_json(&s->members[i]);

        set(&m, "http", text_or_null(s->members[i].http));
        set(&m, "version", text_or_null(s->members[i].version));
        set(&m, "last_seen_at", time_text(s->members[i].last_seen_ms));
        set(&m, "identity", checksum_text(s->members[i].identity));
        set(&m, "encrypted", json_boolean(s->members[i].encrypted));
        set(&m, "lacks_pages",
            s->members[i].reports_lack ? json_boolean(s->members[i].lack.n_databases > 0) : json_null());
        set(&m, "rolled_back", json_boolean(s->members[i].rollback != ROLLBACK_NONE));
        set(&m, "self", json_boolean(s->members[i].self));
        set(&m, "leader", json_boolean(s->members[i].leader));
        append(&list, m);
    }
    return list;
}

static json_t *resync_json(const struct resync_record *r)
{
    const char *result = r->finished_ms == 0 ? "running"
                         : r->rc == FLO_OK   ? "finished"
                                             : "failed";
    int64_t ms = r->finished_ms - r->started_ms;
    json_t *v = json_pack(
        "{s:o, s:o, s:I, s:I, s:o, s:o, s:o, s:o, s:o, s:s}", "database",
        text(r->db), "reason", text(r->reason), "source",
        (json_int_t)r->source, "target", (json_int_t)r->target, "started_at",
        time_text(r->started_ms), "finished_at", time_text(r->finished_ms),
        "pages_compared", number(r->pages_compared), "pages_sent",
        number(r->pages_sent), "bytes_sent", number(r->bytes_sent), "result",
        result);

    set(&v, "duration_ms",
        r->finished_ms == 0 ? json_null() : number(ms > 0 ? (uint64_t)ms : 0));
    set(&v, "error",
        r->rc == FLO_OK ? json_null() : json_string(flo_strerror(r->rc)));
    return v;
}

/* [[upper bound in ms, commits that took at most that], …]; the last bound is
 * null: all of them. */
static json_t *buckets_json(const struct node_counters *c)
{
    json_t *list = json_array();

    for (unsigned i = 0; i < COMMIT_BUCKETS; i++) {
        append(&list,
               json_pack("[o, o]",
                         isfinite(commit_bounds_ms[i])
                             ? json_real(commit_bounds_ms[i])
                             : json_null(),
                         number(c->commit_ms_bucket[i])));
    }
    return list;
}

static json_t *counters_json(const struct node_counters *c)
{
    return json_pack(
        "{s:o, s:o, s:o, s:o, s:o, s:o, s:o, s:o, s:o, s:o, s:o, s:f, s:o, s:o, s:o}",
        "txn_committed", number(c->txn_committed), "txn_rejected",
        number(c->txn_rejected), "txn_unknown", number(c->txn_unknown),
        "elections", number(c->elections), "leader_changes",
        number(c->leader_changes), "proposals_committed",
        number(c->proposals_committed), "proposals_failed",
        number(c->proposals_failed), "snapshots", number(c->snapshots),
        "checkpoints", number(c->checkpoints), "clients_accepted",
        number(c->clients_accepted), "protocol_errors",
        number(c->protocol_errors), "commit_seconds_sum",
        c->commit_seconds_sum, "commit_ms_buckets", buckets_json(c),
        "record_bytes", number(c->record_bytes), "late_commits", number(c->late_commits));
}

/* ---- Documents ----------------------------------------------------------- */

json_t *status_leader_json(const struct node_status *s)
{
    if (s->leader_id == 0) {
        return json_null();
    }
    return json_pack("{s:I, s:o, s:o}", "id", (json_int_t)s->leader_id,
                     "address", text(s->leader_address), "http",
                     s->leader_http[0] != '\0' ? text(s->leader_http)
                                               : json_null());
}

json_t *status_health_json(const struct node_status *s)
{
    json_t *followers = json_array();

    for (unsigned i = 0; i < s->n_members; i++) {
        const struct member_status *m = &s->members[i];

        if (m->id != s->leader_id) {
            append(&followers,
                   json_pack("{s:I, s:o, s:s}", "id", (json_int_t)m->id,
                             "address", text(m->address), "health",
                             db_health_name(m->health)));
        }
    }
    return json_pack("{s:s, s:I, s:b, s:o, s:o, s:o, s:o, s:o}", "status",
                     s->verdict.word, "node_id", (json_int_t)s->id,
                     "is_leader", s->is_leader, "term", number(s->term),
                     "commit_index", number(s->commit_index), "last_applied",
                     number(s->last_applied), "leader",
                     status_leader_json(s), "followers", followers);
}

/* null when it is none. */
static json_t *lame_duck_json(const struct lame_duck_status *d)
{
    if (!d->on) {
        return json_null();
    }
    return json_pack("{s:s, s:o, s:b, s:I}", "phase", d->phase, "since",
                     time_text(d->since_ms), "exits", d->exits,
                     "clients_leaving", (json_int_t)d->leaving);
}

static json_t *buffer_json(const struct buffer_status *b)
{
    return json_pack("{s:I, s:I, s:o, s:o}", "waiting", (json_int_t)b->waiting,
                     "size", (json_int_t)b->size, "waited_longest_ms",
                     number(b->longest_ms), "refused", number(b->refused));
}

static json_t *encryption_json(const struct encryption_status *e)
{
    return json_pack("{s:b, s:b, s:b, s:o, s:o, s:b}", "certificate", e->certificate, "required",
                     e->required, "open_to_network", e->open, "expires_at",
                     time_text(e->expires_ms), "authority_expires_at", time_text(e->authority_expires_ms),
                     "rotating", e->is_rotating);
}

/* null before the first one, and on nodes that do not lead. */
static json_t *change_json(const struct member_change_status *c)
{
    if (!c->any) {
        return json_null();
    }
    return json_pack("{s:s, s:o, s:I, s:b, s:s, s:o, s:o}", "verb", c->verb, "address", text(c->address), "id",
                     (json_int_t)c->id, "running", c->running, "step", c->step,
                     "text", text(c->text), "error",
                     c->running || c->rc == FLO_OK
                         ? json_null()
                         : json_string(flo_strerror(c->rc)));
}

json_t *status_members_json(const struct node_status *s)
{
    return json_pack("{s:I, s:b, s:o, s:o, s:o, s:o}", "node_id",
                     (json_int_t)s->id, "is_leader", s->is_leader, "leader",
                     status_leader_json(s), "term", number(s->term), "members",
                     members_json(s), "change", change_json(&s->change));
}

json_t *status_resync_json(const struct node_status *s)
{
    const struct resync_stats *r = &s->resync;
    json_t *last = json_array();
    uint64_t done = r->finished + r->failed;

    for (unsigned i = 0; i < r->n_last; i++) {
        append(&last, resync_json(&r->last[i]));
    }
    return json_pack("{s:o, s:o, s:o, s:o, s:o, s:o, s:o, s:o}", "started",
                     number(r->started), "finished", number(r->finished),
                     "failed", number(r->failed), "running",
                     number(r->started > done ? r->started - done : 0),
                     "pages_compared", number(r->pages_compared), "pages_sent",
                     number(r->pages_sent), "bytes_sent",
                     number(r->bytes_sent), "last", last);
}

/* null without --kv. */
static json_t *kv_json(const struct kv_status *k)
{
    if (!k->enabled) {
        return json_null();
    }
    return json_pack("{s:o, s:b, s:o, s:I, s:o, s:o, s:o, s:o, s:o, s:I, s:I}",
                     "database", text(k->database), "ready", k->ready, "reason",
                     text(k->why), "pid", (json_int_t)k->pid, "restarts",
                     number(k->restarts), "served", number(k->served),
                     "refused", number(k->refused), "unknown",
                     number(k->unknown), "failed", number(k->failed), "queued",
                     (json_int_t)k->queued, "running", (json_int_t)k->running);
}

static json_t *history_json(const struct history_status *h)
{
    if (!h->is_on) {
        return json_null();
    }
    return json_pack("{s:o, s:o, s:o, s:o, s:o, s:o, s:o, s:o, s:o, s:o, s:o}",
                     "since", time_text((h->since_us + 999) / 1000),
                     "databases_with_gaps", number(h->n_with_gap), "with_gap", text_or_null(h->with_gap),
                     "databases_shortened", number(h->n_shortened), "shortened", text_or_null(h->shortened),
                     "window_ms", number((uint64_t)h->window_us / 1000), "size_bytes", number(h->bytes),
                     "share_bytes", number(h->share_bytes), "databases_without", number(h->n_without),
                     "too_large", text_or_null(h->too_large), "error", text_or_null(h->error));
}

static json_t *archive_json(const struct archive_status *a)
{
    uint64_t behind_ms = ((uint64_t)a->behind_us + 999) / 1000; /* 0 only if it lacks nothing */
    char problem[STATUS_PROBLEM_BYTES];
    json_t *notes;

    if (a->url == NULL) {
        return json_null();
    }
    notes = json_array();
    for (unsigned i = 0; i < a->n_notes; i++) {
        append(&notes, text(a->notes[i]));
    }
    return json_pack("{s:o, s:o, s:b, s:o, s:o, s:o, s:o, s:o, s:o, s:o, s:o, s:b, s:b}", "url", text(a->url), "keep_ms",
                     number((uint64_t)a->keep_us / 1000), "sender", a->is_sender, "behind_ms",
                     a->is_sender || behind_ms > 0 ? number(behind_ms) : json_null(), "complete_until",
                     time_text(a->sent_us / 1000), "error", text_or_null(a->error), "problem",
                     text_or_null(status_archive_problem(a, problem)), "interval_ms",
                     number((uint64_t)a->interval_us / 1000), "cluster",
                     a->cluster != 0 ? json_sprintf("%016" PRIx64, a->cluster) : json_null(),
                     "losses", number(a->n_losses), "notes", notes, "checked", a->is_checked, "ahead", a->is_ahead);
}

static void add_command(void *list, const char *label, const char *command)
{
    append(list, json_pack("{s:o, s:o}", "label", text(label), "command", text(command)));
}

static json_t *commands_json(const struct node_status *s, const struct site *site,
                             const struct fix *fix)
{
    json_t *list = json_array();

    if (commands_each(s, site, fix, add_command, &list) != FLO_OK) {
        json_decref(list);
        return NULL;
    }
    return list;
}

struct problems
{
    const struct node_status *s;
    const struct site *site;
    json_t *list;
};

static json_t *problem_json(const struct problem *p)
{
    json_t *v = json_pack("{s:o, s:b, s:o, s:o}", "check", text(p->check), "serious", p->serious, "why",
                          text(p->why), "remedy", p->remedy != NULL ? text(p->remedy) : json_null());

    if (p->cause != NULL) {
        set(&v, "cause", text(p->cause));
        set(&v, "nodes", json_pack(p->peer != 0 ? "[i, i]" : "[i]", (int)p->node, (int)p->peer));
    }
    return v;
}

static void add_sickness(void *list, const struct problem *p)
{
    append(list, problem_json(p));
}

static void add_problem(void *data, const struct problem *p)
{
    struct problems *all = data;
    json_t *v = problem_json(p);

    set(&v, "commands", commands_json(all->s, all->site, &p->fix));
    append(&all->list, v);
}

static json_t *problems_json(const struct node_status *s, const struct site *site)
{
    struct problems all = {s, site, json_array()};

    status_each_problem(s, add_problem, &all);
    status_each_program_problem(s, add_problem, &all);
    return all.list;
}

static json_t *writes_json(const struct node_status *s)
{
    struct writes_verdict v;

    judge_writes(s, &v);
    return json_pack("{s:s, s:o, s:s, s:o, s:o, s:o, s:o, s:o}", "state", v.name, "may_fail",
                     v.may_fail >= 0 ? json_integer(v.may_fail) : json_null(), "headline", v.headline,
                     "margin", text_or_null(v.margin), "why", text(v.why), "voters", number(v.voters),
                     "voters_needed", number(v.needed), "voters_able", number(v.able));
}

json_t *status_sync_json(const struct node_status *s)
{
    json_t *v = json_pack(
        "{s:I, s:b, s:o, s:o, s:o, s:o, s:o}", "node_id", (json_int_t)s->id,
        "is_leader", s->is_leader, "leader", status_leader_json(s), "term",
        number(s->term), "commit_index", number(s->commit_index),
        "last_applied", number(s->last_applied), "databases",
        databases_json(s));
    json_t *sick = json_array();

    sickness_each(s, add_sickness, &sick);
    set(&v, "writes", writes_json(s));
    set(&v, "problems", sick);
    set(&v, "database_summary", summary_json(s));
    set(&v, "lame_duck", lame_duck_json(&s->lame_duck));
    /* Only the leader hears from all; what others know is old. */
    if (s->is_leader) {
        set(&v, "followers", followers_json(s));
    }
    return v;
}

json_t *status_node_json(const struct node_status *s, const struct site *site)
{
    json_t *v = json_pack(
        "{s:o, s:o, s:I, s:s, s:o, s:b, s:o, s:o, s:o, s:o, s:o}", "version",
        text(s->version), "cluster", text(s->cluster), "node_id",
        (json_int_t)s->id, "status", s->verdict.word, "raft_state",
        text(s->raft_state), "is_leader", s->is_leader, "leader",
        status_leader_json(s), "term", number(s->term), "commit_index",
        number(s->commit_index), "last_applied", number(s->last_applied),
        "last_index", number(s->last_index));

    set(&v, "writes", writes_json(s));
    set(&v, "format", json_integer(s->format));
    set(&v, "live", json_boolean(s->live));
    set(&v, "ready", json_boolean(s->verdict.is_ready));
    set(&v, "ready_reason", text(s->verdict.reason));
    set(&v, "well", json_boolean(s->verdict.is_well));
    set(&v, "started_at", time_text(s->started_ms));
    set(&v, "uptime_ms", number(s->uptime_ms));
    set(&v, "free_bytes", number(s->free_bytes));
    set(&v, "disk_low", json_boolean(s->disk_low));
    set(&v, "log_full", json_boolean(s->no_room && !s->disk_low));
    set(&v, "clients", json_integer(s->n_clients));
    set(&v, "members", members_json(s));
    set(&v, "databases", databases_json(s));
    set(&v, "database_summary", summary_json(s));
    set(&v, "files", files_json(s));
    set(&v, "local_files", local_files_json(&s->local_files));
    set(&v, "sqlite", sqlite_json(&s->sqlite));
    set(&v, "resync", status_resync_json(s));
    set(&v, "counters", counters_json(&s->counters));
    set(&v, "programs", status_programs_json(s));
    set(&v, "kv", kv_json(&s->kv));
    set(&v, "history", history_json(&s->history));
    set(&v, "archive", archive_json(&s->archive));
    set(&v, "lame_duck", lame_duck_json(&s->lame_duck));
    set(&v, "buffer", buffer_json(&s->buffer));
    set(&v, "preferred_leader", s->preferred == 0 ? json_null()
                                : json_pack("{s:i, s:s}", "id", (int)s->preferred, "why_not", s->why_not_preferred));
    set(&v, "pipeline", json_pack("{s:b, s:b}", "on", s->pipeline, "advised",
                                  s->is_contended && !s->pipeline));
    set(&v, "encryption", encryption_json(&s->encryption));
    set(&v, "problems", problems_json(s, site));
    set(&v, "commands_if_down", commands_json(s, site, &(struct fix){.kind = FIX_START}));
    return v;
}

json_t *status_events_json(const struct events *e)
{
    const struct node_event *last[EVENTS_MAX];
    unsigned n = events_list(e, last);
    json_t *list = json_array();

    for (unsigned i = 0; i < n; i++) {
        const struct node_event *x = last[i];

        append(&list, json_pack("{s:s, s:o, s:o, s:o, s:o, s:o, s:b}", "kind", event_kind_name(x->kind),
                                "text", text(x->text), "at", time_text(x->last_ms), "first_at",
                                time_text(x->first_ms), "count", number(x->count), "database",
                                text_or_null(x->database), "other_databases", x->other_databases));
    }
    return json_pack("{s:o}", "events", list);
}

/* Two decimals tell enough. */
static json_t *sample_json(float v)
{
    return isnan(v) ? json_null() : json_real((double)(int64_t)(v * 100 + 0.5F) / 100);
}

json_t *status_history_json(const struct samples *s, uint64_t after)
{
    json_t *commits = json_array(), *mean = json_array(), *slowest = json_array();
    json_t *leaders = json_array();

    for (uint64_t t = samples_after(s, after); t <= s->newest; t++) {
        const struct sample *x = &s->of[t % SAMPLES_MAX];

        append(&commits, sample_json(x->commits));
        append(&mean, sample_json(x->mean_ms));
        append(&slowest, sample_json(x->slowest_ms));
        append(&leaders, json_integer(x->leader));
    }
    return json_pack("{s:o, s:o, s:o, s:o, s:o}", "newest", number(s->newest),
                     "commits_per_second", commits, "latency_mean_ms", mean,
                     "latency_slowest_ms", slowest, "leader_id", leaders);
}

json_t *status_error_json(const char *code, const char *message,
                          const struct node_status *s)
{
    return json_pack("{s:{s:s, s:o, s:o}}", "error", "code", code, "message",
                     text(message), "leader",
                     s != NULL ? status_leader_json(s) : json_null());
}
