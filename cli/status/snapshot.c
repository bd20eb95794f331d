/* Moments of a cluster; see snapshot.h. */
#include "cli/status/snapshot.h"

#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "cli/base/cli.h"
#include "cli/base/databases.h"
#include "cli/base/fetch.h"
#include "cli/status/status_programs.h"

void snapshot_inherit(struct snapshot *now, const struct snapshot *before)
{
    for (unsigned i = 0; i < now->n; i++) {
        struct snapshot_node *n = &now->node[i];

        if (n->status != NULL) {
            n->id = (unsigned)json_number(n->status, "node_id", n->id);
        } else if (before != NULL) {
            n->id = before->node[i].id != 0 ? before->node[i].id : n->id;
            n->status = json_incref(before->node[i].status);
        }
    }
}

void snapshot_close(struct snapshot *s)
{
    for (unsigned i = 0; i < s->n; i++) {
        json_decref(s->node[i].status);
    }
    *s = (struct snapshot){0};
}

/* ---- What it says -------------------------------------------------------- */

/* A deposed leader may still believe in itself: the newest term is right. */
unsigned snapshot_leader(const struct snapshot *s, long long *term)
{
    unsigned leader = 0;

    *term = 0;
    for (unsigned i = 0; i < s->n; i++) {
        const struct snapshot_node *n = &s->node[i];
        long long t = json_number(n->status, "term", 0);
        long long id = json_number(n->status, "leader.id", 0);

        if (n->reachable && (t > *term || (t == *term && leader == 0))) {
            *term = t;
            leader = (unsigned)id;
        }
    }
    return leader;
}

long long snapshot_lag(const struct snapshot *s, unsigned i)
{
    long long committed = 0, applied;

    for (unsigned k = 0; k < s->n; k++) {
        long long c = json_number(s->node[k].status, "commit_index", 0);

        committed = s->node[k].reachable && c > committed ? c : committed;
    }
    applied = json_number(s->node[i].status, "last_applied", 0);
    return applied < committed ? committed - applied : 0;
}

json_t *snapshot_database(const struct snapshot *s, unsigned i,
                          const char *name)
{
    return json_database(s->node[i].status, name);
}

uint64_t snapshot_txid(json_t *database)
{
    return strtoull(json_text(database, "txid", "0"), NULL, 10);
}

uint64_t snapshot_newest(const struct snapshot *s, const char *name)
{
    uint64_t newest = 0;

    for (unsigned i = 0; i < s->n; i++) {
        uint64_t txid = snapshot_txid(snapshot_database(s, i, name));

        newest = txid > newest ? txid : newest;
    }
    return newest;
}

json_t *snapshot_names(const struct snapshot *s)
{
    json_t *names = must(json_object());

    for (unsigned i = 0; i < s->n; i++) {
        json_t *list = json_at(s->node[i].status, "databases");

        for (size_t k = 0; k < json_array_size(list); k++) {
            const char *name =
                json_text(json_array_get(list, k), "name", NULL);

            if (name != NULL) {
                json_object_set_new(names, name, json_true());
            }
        }
    }
    return names;
}

/* Then a database that is not named may be there all the same. */
static bool leaves_out(const struct snapshot *s)
{
    for (unsigned i = 0; i < s->n; i++) {
        if (databases_are_left_out(s->node[i].status)) {
            return true;
        }
    }
    return false;
}

/* ---- Rates --------------------------------------------------------------- */

static const struct rates unknown = {-1, -1, -1, -1};

/* Reached at both moments, and the same process. */
static bool comparable(const struct snapshot *before,
                       const struct snapshot *now, unsigned i)
{
    const struct snapshot_node *a = &before->node[i], *b = &now->node[i];

    return a->reachable && b->reachable && now->at_ms > before->at_ms &&
           strcmp(json_text(a->status, "started_at", ""),
                  json_text(b->status, "started_at", "")) == 0;
}

static double seconds(const struct snapshot *before,
                      const struct snapshot *now)
{
    return (double)(now->at_ms - before->at_ms) / 1000;
}

static double grown(const struct snapshot *before, const struct snapshot *now,
                    unsigned i, const char *path)
{
    long long a = json_number(before->node[i].status, path, -1);
    long long b = json_number(now->node[i].status, path, -1);

    return a < 0 || b < a ? -1 : (double)(b - a);
}

/* Commits that took at most a bound, and how many so many. */
struct histogram
{
    unsigned n;
    double bound[SNAPSHOT_BUCKETS_MAX]; /* ascending; the last one INFINITY */
    double count[SNAPSHOT_BUCKETS_MAX]; /* cumulative */
};

static void add_histogram(struct histogram *h, const struct snapshot *before,
                          const struct snapshot *now, unsigned i)
{
    static const char path[] = "counters.commit_ms_buckets";
    json_t *a = json_at(before->node[i].status, path);
    json_t *b = json_at(now->node[i].status, path);
    size_t n = json_array_size(b);

    if (n == 0 || n > SNAPSHOT_BUCKETS_MAX || json_array_size(a) != n ||
        (h->n != 0 && h->n != n)) {
        return;
    }
    h->n = (unsigned)n;
    for (unsigned k = 0; k < n; k++) {
        json_t *was = json_array_get(a, k), *is = json_array_get(b, k);
        json_t *bound = json_array_get(is, 0);

        h->bound[k] =
            json_is_number(bound) ? json_number_value(bound) : INFINITY;
        h->count[k] += json_number_value(json_array_get(is, 1)) -
                       json_number_value(json_array_get(was, 1));
    }
}

/* As if the commits of a bucket were spread over it evenly; those beyond the
 * last finite bound are told as that bound. */
static double quantile(const struct histogram *h, double q)
{
    double rank = h->n > 0 ? q * h->count[h->n - 1] : 0;
    double below = 0, low = 0;

    if (rank <= 0) {
        return -1; /* there was none */
    }
    for (unsigned i = 0; i < h->n; i++) {
        if (h->count[i] >= rank) {
            return isinf(h->bound[i])
                       ? low
                       : low + (h->bound[i] - low) * (rank - below) /
                                   (h->count[i] - below);
        }
        below = h->count[i];
        low = h->bound[i];
    }
    return -1;
}

struct rates rates_of_node(const struct snapshot *before,
                           const struct snapshot *now, unsigned i)
{
    struct histogram h = {.n = 0};
    struct rates r = unknown;
    double commits, bytes;

    if (before == NULL || !comparable(before, now, i)) {
        return r;
    }
    commits = grown(before, now, i, "counters.txn_committed");
    bytes = grown(before, now, i, "counters.record_bytes");
    add_histogram(&h, before, now, i);
    r.commits = commits < 0 ? -1 : commits / seconds(before, now);
    r.bytes = bytes < 0 ? -1 : bytes / seconds(before, now);
    r.p50_ms = quantile(&h, 0.5);
    r.p99_ms = quantile(&h, 0.99);
    return r;
}

struct rates rates_of_all(const struct snapshot *before,
                          const struct snapshot *now)
{
    struct histogram h = {.n = 0};
    struct rates all = unknown;

    for (unsigned i = 0; before != NULL && i < now->n; i++) {
        struct rates r = rates_of_node(before, now, i);

        if (r.commits >= 0) {
            all.commits = (all.commits < 0 ? 0 : all.commits) + r.commits;
            all.bytes = r.bytes > all.bytes ? r.bytes : all.bytes;
            add_histogram(&h, before, now, i);
        }
    }
    all.p50_ms = quantile(&h, 0.5);
    all.p99_ms = quantile(&h, 0.99);
    return all;
}

double rate_of_database(const struct snapshot *before,
                        const struct snapshot *now, const char *name)
{
    uint64_t a = before != NULL ? snapshot_newest(before, name) : 0;
    uint64_t b = snapshot_newest(now, name);

    if (before == NULL || now->at_ms <= before->at_ms || b < a || (a == 0 && leaves_out(before))) {
        return -1;
    }
    return (double)(b - a) / seconds(before, now);
}

/* ---- Events -------------------------------------------------------------- */

static void tell(json_t *events, char *text)
{
    json_t *s = json_string(text);

    json_array_append_new(events, s != NULL ? s : json_string("?"));
    free(text);
}

static void leader_events(json_t *events, const struct snapshot *before,
                          const struct snapshot *now)
{
    long long was_term, term;
    unsigned was = snapshot_leader(before, &was_term);
    unsigned leader = snapshot_leader(now, &term);

    if (leader != was && leader == 0) {
        tell(events, format("no leader, term %lld", term));
    } else if (leader != was && was == 0) {
        tell(events, format("node %u leads, term %lld", leader, term));
    } else if (leader != was) {
        tell(events, format("node %u leads, term %lld; it was node %u", leader,
                            term, was));
    } else if (leader != 0 && term != was_term) {
        tell(events, format("node %u leads again, term %lld", leader, term));
    }
}

static void ready_events(json_t *events, unsigned id, json_t *was, json_t *is)
{
    const char *why = json_text(is, "ready_reason", "");
    bool duck = json_text(is, "lame_duck.phase", NULL) != NULL;

    if (!duck && json_flag(was, "ready") && !json_flag(is, "ready")) {
        tell(events, format("node %u is not ready: %s", id, why));
    } else if (!json_flag(was, "ready") && json_flag(is, "ready")) {
        tell(events, format("node %u is ready", id));
    }
    if (json_flag(is, "disk_low") && !json_flag(was, "disk_low")) {
        tell(events, format("node %u: disk low", id));
    }
}

/* A lame duck's phases, as it goes out of service and comes back. */
static void lame_duck_events(json_t *events, unsigned id, json_t *was,
                             json_t *is)
{
    const char *phase = json_text(is, "lame_duck.phase", "");
    const char *before = json_text(was, "lame_duck.phase", "");
    bool stops = json_flag(is, "lame_duck.exits");

    if (stops && !json_flag(was, "lame_duck.exits")) {
        tell(events, format("node %u is stopping", id));
    }
    if (strcmp(phase, before) == 0) {
        return;
    }
    if (phase[0] == '\0') {
        tell(events, format("node %u is no lame duck any more", id));
    } else {
        tell(events, format("node %u is a lame duck: %s", id, phase));
    }
}

static void node_events(json_t *events, const struct snapshot_node *was,
                        const struct snapshot_node *is)
{
    char *name = is->id != 0 ? format("node %u", is->id)
                             : format("%s", is->http);

    if (was->reachable && !is->reachable) {
        tell(events, format("%s lost: %s", name, is->error));
    } else if (!was->reachable && is->reachable) {
        tell(events, format("%s is back", name));
    }
    if (is->reachable && was->status != NULL) {
        if (strcmp(json_text(was->status, "started_at", ""),
                   json_text(is->status, "started_at", "")) != 0) {
            tell(events, format("%s was started again", name));
        }
        lame_duck_events(events, is->id, was->status, is->status);
        ready_events(events, is->id, was->status, is->status);
    }
    free(name);
}

static json_t *find_resync(json_t *status, json_t *record)
{
    json_t *list = json_at(status, "resync.last");

    for (size_t i = 0; i < json_array_size(list); i++) {
        json_t *r = json_array_get(list, i);

        if (json_equal(json_at(r, "database"), json_at(record, "database")) &&
            json_equal(json_at(r, "target"), json_at(record, "target")) &&
            json_equal(json_at(r, "started_at"),
                       json_at(record, "started_at"))) {
            return r;
        }
    }
    return NULL;
}

static void resync_event(json_t *events, json_t *was, json_t *r)
{
    const char *result = json_text(r, "result", "?");
    const char *name = json_text(r, "database", "?");
    long long target = json_number(r, "target", 0);
    char *sent;

    if (was == NULL) {
        tell(events, format("resync of %s on node %lld began: %s", name, target,
                            json_text(r, "reason", "?")));
    }
    if (strcmp(result, "running") == 0 ||
        (was != NULL && strcmp(result, json_text(was, "result", "")) == 0)) {
        return;
    }
    sent = format_bytes((uint64_t)json_number(r, "bytes_sent", 0));
    tell(events, format("resync of %s on node %lld %s: %lld pages, %s, %lld ms",
                        name, target, result, json_number(r, "pages_sent", 0),
                        sent, json_number(r, "duration_ms", 0)));
    free(sent);
}

/* Source and target keep the record; the target's is told. Newest first. */
static void resync_events(json_t *events, const struct snapshot_node *was,
                          const struct snapshot_node *is)
{
    json_t *list = json_at(is->status, "resync.last");

    for (size_t i = json_array_size(list); was->status != NULL && i-- > 0;) {
        json_t *r = json_array_get(list, i);

        if (json_number(r, "target", 0) == is->id) {
            resync_event(events, find_resync(was->status, r), r);
        }
    }
}

static void database_events(json_t *events, const struct snapshot *before,
                            const struct snapshot *now)
{
    json_t *was = snapshot_names(before), *is = snapshot_names(now);
    const char *name;
    json_t *unused;

    json_object_foreach(is, name, unused)
    {
        if (json_object_get(was, name) == NULL && !leaves_out(before)) {
            tell(events, format("database %s was created", name));
        }
        for (unsigned i = 0; i < now->n; i++) {
            json_t *a = snapshot_database(before, i, name);
            json_t *b = snapshot_database(now, i, name);

            if (json_number(b, "corrupt_pages", 0) >
                json_number(a, "corrupt_pages", 0)) {
                tell(events, format("%s on node %u: a corrupt page was found",
                                    name, now->node[i].id));
            }
            if (strcmp(json_text(b, "health", ""), "desynced") == 0 &&
                strcmp(json_text(a, "health", ""), "desynced") != 0) {
                tell(events, format("%s on node %u is desynced", name,
                                    now->node[i].id));
            }
        }
    }
    json_decref(was);
    json_decref(is);
}

/* The leader's list of members; NULL if it is not among the nodes. */
static json_t *members_of(const struct snapshot *s)
{
    long long term;
    unsigned leader = snapshot_leader(s, &term);

    for (unsigned i = 0; i < s->n; i++) {
        if (s->node[i].reachable && s->node[i].id == leader) {
            return json_at(s->node[i].status, "members");
        }
    }
    return NULL;
}

static const char *role_in(json_t *members, long long id)
{
    for (size_t i = 0; i < json_array_size(members); i++) {
        json_t *m = json_array_get(members, i);

        if (json_number(m, "id", 0) == id) {
            return json_text(m, "role", "unknown");
        }
    }
    return NULL;
}

static void member_events(json_t *events, json_t *was, json_t *is)
{
    for (size_t i = 0; was != NULL && i < json_array_size(is); i++) {
        json_t *m = json_array_get(is, i);
        long long id = json_number(m, "id", 0);
        const char *role = json_text(m, "role", "unknown");
        const char *old = role_in(was, id);

        if (old == NULL) {
            tell(events, format("node %lld is a new member: %s", id, role));
        } else if (strcmp(old, role) != 0) {
            tell(events, format("node %lld is %s, and was %s", id, role, old));
        }
    }
    for (size_t i = 0; is != NULL && i < json_array_size(was); i++) {
        long long id = json_number(json_array_get(was, i), "id", 0);

        if (role_in(is, id) == NULL) {
            tell(events, format("node %lld is no member any more", id));
        }
    }
}

json_t *snapshot_programs(const struct snapshot *s)
{
    json_t *best = NULL;

    for (unsigned i = 0; i < s->n; i++) {
        if (s->node[i].reachable) {
            best = programs_better_source(best, s->node[i].status);
        }
    }
    return json_at(best, "programs");
}

static void program_events(json_t *events, json_t *was, json_t *is)
{
    for (size_t i = 0; was != NULL && i < json_array_size(is); i++) {
        json_t *p = json_array_get(is, i);
        const char *name = json_text(p, "name", "?"), *state = json_text(p, "state", "");
        json_t *old = programs_find(was, name);
        bool has_changed = strcmp(state, json_text(old, "state", "")) != 0 ||
                           json_number(p, "lease", 0) != json_number(old, "lease", 0);

        if (has_changed && strcmp(state, "unknown") != 0) {
            tell(events, format("program %s %s", name, json_text(p, "summary", "?")));
        }
    }
}

json_t *snapshot_events(const struct snapshot *before,
                        const struct snapshot *now)
{
    json_t *events = must(json_array());

    leader_events(events, before, now);
    for (unsigned i = 0; i < before->n; i++) { /* a node that was added since is not "back" */
        node_events(events, &before->node[i], &now->node[i]);
    }
    member_events(events, members_of(before), members_of(now));
    program_events(events, snapshot_programs(before), snapshot_programs(now));
    database_events(events, before, now);
    for (unsigned i = 0; i < now->n; i++) {
        resync_events(events, &before->node[i], &now->node[i]);
    }
    return events;
}
