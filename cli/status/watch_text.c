/* What flotilla watch shows; see watch_text.h. */
#include "cli/status/watch_text.h"

#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "cli/base/cli.h"
#include "cli/status/large_text.h"
#include "cli/base/fetch.h"
#include "cli/status/status_programs.h"
#include "lib/base/plain_text.h"

/* ---- Events -------------------------------------------------------------- */

static void add_line(struct watch_log *log, char *line)
{
    if (log->n == WATCH_EVENTS_MAX) {
        free(log->line[0]);
        memmove(log->line, log->line + 1, (log->n - 1) * sizeof *log->line);
        log->n--;
    }
    log->line[log->n++] = line;
}

void watch_log_add(struct watch_log *log, int64_t wall_ms, json_t *events)
{
    char *time = watch_time(wall_ms);

    for (size_t i = 0; i < json_array_size(events); i++) {
        char *line =
            format("%.8s %s", time + strcspn(time, "T") + 1,
                   json_string_value(json_array_get(events, i)));

        plain_text(line, '?');
        add_line(log, line);
    }
    free(time);
}

void watch_log_close(struct watch_log *log)
{
    for (unsigned i = 0; i < log->n; i++) {
        free(log->line[i]);
    }
    log->n = 0;
}

char *watch_time(int64_t wall_ms)
{
    time_t s = (time_t)(wall_ms / 1000);
    char text[32] = "?";
    struct tm tm;

    if (gmtime_r(&s, &tm) != NULL) {
        strftime(text, sizeof text, "%Y-%m-%dT%H:%M:%SZ", &tm);
    }
    return format("%s", text);
}

/* ---- Values -------------------------------------------------------------- */

/* "412", "7.5", "-"; malloc'd. */
static char *rate_text(double v)
{
    return v < 0 ? format("-") : format(v < 10 && v > 0 ? "%.1f" : "%.0f", v);
}

static char *bytes_text(double v)
{
    return v < 0 ? format("-") : format_bytes((uint64_t)v);
}

static char *ms_text(double v)
{
    return v < 0 ? format("-") : format(v < 10 ? "%.1f ms" : "%.0f ms", v);
}

static unsigned count_reachable(const struct snapshot *s)
{
    unsigned n = 0;

    for (unsigned i = 0; i < s->n; i++) {
        n += s->node[i].reachable;
    }
    return n;
}

/* The cause of a sickness that it reports of itself; or NULL. */
static const char *sickness_of(const struct snapshot_node *n)
{
    json_t *problems = n->reachable ? json_at(n->status, "problems") : NULL;

    for (size_t i = 0; i < json_array_size(problems); i++) {
        json_t *p = json_array_get(problems, i);

        if (json_equal(json_array_get(json_at(p, "nodes"), 0), json_at(n->status, "node_id"))) {
            return json_text(p, "cause", NULL);
        }
    }
    return NULL;
}

/* What is wrong with a node, in some words; malloc'd. */
static char *state_text(const struct snapshot_node *n)
{
    const char *why = json_text(n->status, "ready_reason", "");

    if (!n->reachable) {
        return format("lost: %s", n->error);
    }
    if (!json_flag(n->status, "ready")) {
        return format("%s", why[0] != '\0' ? why : "not ready");
    }
    if (sickness_of(n) != NULL) {
        return format("%s", sickness_of(n));
    }
    return format(json_flag(n->status, "disk_low") ? "disk low" : "ok");
}

/* ---- The screen ---------------------------------------------------------- */

static void write_head(FILE *f, const struct snapshot *before,
                       const struct snapshot *now)
{
    struct rates r = rates_of_all(before, now);
    char *commits = rate_text(r.commits), *bytes = bytes_text(r.bytes);
    char *p50 = ms_text(r.p50_ms), *p99 = ms_text(r.p99_ms);
    char *time = watch_time(now->wall_ms);
    long long term;
    unsigned leader = snapshot_leader(now, &term);

    fprintf(f, "%s   ", time);
    if (leader != 0) {
        fprintf(f, "leader: node %u, term %lld", leader, term);
    } else {
        fprintf(f, "no leader, term %lld", term);
    }
    fprintf(f, "   reached: %u of %u   q quits\n", count_reachable(now), now->n);
    fprintf(f, "%s commits/s   %s/s   p50 %s   p99 %s\n\n", commits, bytes, p50,
            p99);
    free(commits);
    free(bytes);
    free(p50);
    free(p99);
    free(time);
}

/* What only a node that was reached tells. Left to right by importance: the
 * right end is cut off on a narrow terminal. */
#define NODE_COLUMNS 15
#define STATE_COLUMN 7

static void add_rates(struct table *t, struct rates r)
{
    char *text[4] = {rate_text(r.commits), bytes_text(r.bytes),
                     ms_text(r.p50_ms), ms_text(r.p99_ms)};

    for (unsigned k = 0; k < 4; k++) {
        table_cell(t, COLOUR_NONE, "%s", text[k]);
        free(text[k]);
    }
}

static void add_counts(struct table *t, const struct snapshot_node *n)
{
    json_t *s = n->status;
    char *space = format_bytes((uint64_t)json_number(s, "free_bytes", 0));

    table_cell(t, COLOUR_NONE, "%lld", json_number(s, "term", 0));
    table_cell(t, COLOUR_NONE, "%lld", json_number(s, "last_applied", 0));
    table_cell(t, COLOUR_NONE, "%lld", json_number(s, "clients", 0));
    table_cell(t, COLOUR_NONE, "%lld",
               json_number(s, "counters.checkpoints", 0));
    table_cell(t, COLOUR_NONE, "%lld", json_number(s, "resync.running", 0));
    table_cell(t, COLOUR_NONE, "%s", space);
    free(space);
}

static void fill_up(struct table *t, unsigned column)
{
    while (t->n_cells % NODE_COLUMNS != column) {
        table_cell(t, COLOUR_NONE, "%s", "");
    }
}

static void add_node(struct table *t, const struct snapshot *before,
                     const struct snapshot *now, unsigned i)
{
    const struct snapshot_node *n = &now->node[i];
    char *state = state_text(n);
    bool good = strcmp(state, "ok") == 0;

    if (n->id != 0) {
        table_cell(t, COLOUR_NONE, "%u", n->id);
    } else {
        table_cell(t, COLOUR_NONE, "?");
    }
    if (n->reachable) {
        table_cell(t, COLOUR_NONE, "%s", json_text(n->status, "raft_state",
                                                   "?"));
        table_cell(t, COLOUR_NONE, "%lld", snapshot_lag(now, i));
        add_rates(t, rates_of_node(before, now, i));
    }
    fill_up(t, STATE_COLUMN);
    table_cell(t, good ? COLOUR_GOOD : COLOUR_BAD, "%s", state);
    if (n->reachable) {
        add_counts(t, n);
    }
    fill_up(t, NODE_COLUMNS - 1);
    table_cell(t, COLOUR_NONE, "%s", n->http);
    free(state);
}

static void write_nodes(FILE *f, const struct snapshot *before,
                        const struct snapshot *now, bool coloured)
{
    static const char *const headers[NODE_COLUMNS] = {
        "NODE", "ROLE",  "LAG",     "COMMITS/S", "BYTES/S",
        "P50",  "P99",   "STATE",   "TERM",      "APPLIED",
        "CLIENTS", "CHECKPOINTS", "RESYNCS", "FREE", "HTTP"};
    struct table t;

    table_init(&t, NODE_COLUMNS, headers);
    for (unsigned i = 0; i < now->n; i++) {
        add_node(&t, before, now, i);
    }
    table_write(&t, f, coloured);
    table_close(&t);
}

/* How far one node is with a database: the transactions that it is behind. */
static void add_place(struct table *t, const struct snapshot *now, unsigned i,
                      const char *name)
{
    json_t *d = snapshot_database(now, i, name);
    uint64_t behind = snapshot_newest(now, name) - snapshot_txid(d);
    const char *health = json_text(d, "health", "?");

    if (!now->node[i].reachable || d == NULL) {
        table_cell(t, COLOUR_WARN, "%s", "");
    } else if (strcmp(health, "healthy") != 0 &&
               strcmp(health, "lagging") != 0) {
        table_cell(t, COLOUR_BAD, "%s", json_text(d, "state", health));
    } else {
        table_cell(t, behind > 0 ? COLOUR_WARN : COLOUR_NONE, "%s%llu",
                   behind > 0 ? "-" : "", (unsigned long long)behind);
    }
}

static void add_database(struct table *t, const struct snapshot *before,
                         const struct snapshot *now, const char *name)
{
    char *rate = rate_text(rate_of_database(before, now, name));
    long long size = 0, frames = 0;
    char *text;

    for (unsigned i = 0; i < now->n; i++) {
        json_t *d = snapshot_database(now, i, name);
        long long s = json_number(d, "size_bytes", 0);
        long long w = json_number(d, "wal_frames", 0);

        size = s > size ? s : size;
        frames = w > frames ? w : frames;
    }
    text = format_bytes((uint64_t)size);
    table_cell(t, COLOUR_NONE, "%s", name);
    table_cell(t, COLOUR_NONE, "%s", text);
    table_cell(t, COLOUR_NONE, "%lld", frames);
    table_cell(t, COLOUR_NONE, "%llu",
               (unsigned long long)snapshot_newest(now, name));
    table_cell(t, COLOUR_NONE, "%s", rate);
    for (unsigned i = 0; i < now->n; i++) {
        add_place(t, now, i, name);
    }
    free(text);
    free(rate);
}

static void write_databases(FILE *f, const struct snapshot *before,
                            const struct snapshot *now, bool coloured)
{
    const char *headers[5 + MEMBERS_MAX] = {"DATABASE", "SIZE", "WAL FRAMES",
                                            "TXID", "TX/S"};
    char *own[MEMBERS_MAX];
    json_t *names = snapshot_names(now);
    const char *name;
    json_t *unused;
    struct table t;

    for (unsigned i = 0; i < now->n; i++) {
        own[i] = now->node[i].id != 0 ? format("NODE %u", now->node[i].id)
                                      : format("NODE ?");
        headers[5 + i] = own[i];
    }
    table_init(&t, 5 + now->n, headers);
    json_object_foreach(names, name, unused)
    {
        add_database(&t, before, now, name);
    }
    if (json_object_size(names) > 0) {
        fputc('\n', f);
        table_write(&t, f, coloured);
    }
    table_close(&t);
    for (unsigned i = 0; i < now->n; i++) {
        free(own[i]);
    }
    json_decref(names);
}

/* Present members that this command does not ask. */
static void write_others(FILE *f, const struct snapshot *now)
{
    long long term;
    unsigned leader = snapshot_leader(now, &term);
    json_t *members = NULL;

    for (unsigned i = 0; i < now->n; i++) {
        if (now->node[i].reachable && now->node[i].id == leader) {
            members = json_at(now->node[i].status, "members");
        }
    }
    for (size_t k = 0; k < json_array_size(members); k++) {
        json_t *m = json_array_get(members, k);
        bool asked = false;

        for (unsigned i = 0; i < now->n; i++) {
            asked = asked || now->node[i].id == json_number(m, "id", 0);
        }
        if (!asked) {
            fprintf(f, "node %lld at %s, %s: not asked; the leader says %s\n",
                    json_number(m, "id", 0), json_text(m, "address", "?"),
                    json_text(m, "role", "?"), json_text(m, "health", "?"));
        }
    }
}

/* All lines, of any length. */
static char *whole_screen(const struct snapshot *before,
                          const struct snapshot *now, bool coloured)
{
    char *text = NULL;
    size_t n = 0;
    FILE *f = must(open_memstream(&text, &n));

    write_head(f, before, now);
    write_nodes(f, before, now, coloured);
    write_others(f, now);
    programs_write(f, snapshot_programs(now));
    write_databases(f, before, now, coloured);
    for (unsigned i = 0; i < now->n; i++) {
        if (now->node[i].reachable) {
            large_write(f, now->node[i].status);
        }
    }
    fclose(f);
    return must(text);
}

/* Bytes of an escape sequence "ESC [ … letter" at s, 0: there is none. */
static size_t escape_length(const char *s)
{
    size_t n = 2;

    if (s[0] != '\033' || s[1] != '[') {
        return 0;
    }
    while (s[n] != '\0' && (s[n] < '@' || s[n] > '~')) {
        n++;
    }
    return s[n] != '\0' ? n + 1 : n;
}

char *watch_clip(const char *line, unsigned width)
{
    char *out = must(malloc(strlen(line) + sizeof "\033[0m"));
    unsigned columns = 0;
    bool coloured = false;
    size_t n = 0;

    while (*line != '\0') {
        size_t k = escape_length(line);

        if (k == 0) {
            columns += ((unsigned char)*line & 0xc0) != 0x80;
            k = 1;
            if (columns > width) {
                break;
            }
        } else {
            coloured = true;
        }
        memcpy(out + n, line, k);
        n += k;
        line += k;
    }
    memcpy(out + n, coloured ? "\033[0m" : "", coloured ? 5 : 1);
    return out;
}

static void copy_line(FILE *f, const char *line, unsigned width)
{
    char *clipped = watch_clip(line, width);

    fprintf(f, "%s\n", clipped);
    free(clipped);
}

/* Copy up to max lines of text, clipped. How many. */
static unsigned copy_lines(FILE *f, char *text, unsigned width, unsigned max)
{
    unsigned n = 0;
    char *line;

    while (n < max && (line = strsep(&text, "\n")) != NULL) {
        if (text == NULL && line[0] == '\0') {
            break; /* behind the last '\n' */
        }
        copy_line(f, line, width);
        n++;
    }
    return n;
}

/* As many as there is room for, the newest at the bottom. */
static void copy_events(FILE *f, const struct watch_log *log, unsigned width,
                        unsigned room)
{
    unsigned n;

    if (log->n == 0 || room < 3) {
        return;
    }
    n = log->n < room - 2 ? log->n : room - 2;
    fputc('\n', f);
    copy_line(f, "EVENTS (UTC)", width);
    for (unsigned i = log->n - n; i < log->n; i++) {
        copy_line(f, log->line[i], width);
    }
}

char *watch_screen(const struct snapshot *before, const struct snapshot *now,
                   const struct watch_log *log, unsigned width,
                   unsigned height, bool coloured)
{
    char *whole = whole_screen(before, now, coloured);
    char *text = NULL;
    size_t n = 0;
    FILE *f = must(open_memstream(&text, &n));
    unsigned used = copy_lines(f, whole, width, height);

    copy_events(f, log, width, height - used);
    fclose(f);
    free(whole);
    return must(text);
}

/* ---- One line ------------------------------------------------------------ */

static void write_value(FILE *f, const char *key, double v)
{
    if (v >= 0) {
        fprintf(f, " %s=%.1f", key, v);
    }
}

/* A quoted value: nothing of it ends the line or the quotes. */
static void write_events(FILE *f, json_t *events)
{
    if (json_array_size(events) == 0) {
        return;
    }
    fputs(" events=\"", f);
    for (size_t i = 0; i < json_array_size(events); i++) {
        char *text = format("%s", json_string_value(json_array_get(events, i)));

        plain_text(text, '?');
        fputs(i > 0 ? "; " : "", f);
        for (const char *s = text; *s != '\0'; s++) {
            if (*s == '"' || *s == '\\') {
                fputc('\\', f);
            }
            fputc(*s, f);
        }
        free(text);
    }
    fputc('"', f);
}

char *watch_line(const struct snapshot *before, const struct snapshot *now,
                 json_t *events)
{
    struct rates r = rates_of_all(before, now);
    json_t *names = snapshot_names(now), *unused;
    char *time = watch_time(now->wall_ms);
    long long term, lag = 0;
    unsigned leader = snapshot_leader(now, &term);
    const char *name;
    char *text = NULL;
    size_t n = 0;
    FILE *f = must(open_memstream(&text, &n));

    for (unsigned i = 0; i < now->n; i++) {
        long long l = snapshot_lag(now, i);

        lag = now->node[i].reachable && l > lag ? l : lag;
    }
    fprintf(f, "ts=%s leader=%u term=%lld reached=%u/%u lag=%lld", time,
            leader, term, count_reachable(now), now->n, lag);
    write_value(f, "commits_per_s", r.commits);
    write_value(f, "bytes_per_s", r.bytes);
    write_value(f, "p50_ms", r.p50_ms);
    write_value(f, "p99_ms", r.p99_ms);
    json_object_foreach(names, name, unused)
    {
        fprintf(f, " txid.%s=%llu", name,
                (unsigned long long)snapshot_newest(now, name));
    }
    for (unsigned i = 0; i < now->n; i++) {
        if (sickness_of(&now->node[i]) != NULL) {
            fprintf(f, " sick.%u=%s", now->node[i].id, sickness_of(&now->node[i]));
        }
    }
    write_events(f, events);
    fclose(f);
    json_decref(names);
    free(time);
    return must(text);
}

/* ---- JSON ---------------------------------------------------------------- */

static json_t *value_json(double v)
{
    return must(v >= 0 ? json_real(v) : json_null());
}

static void set_rates(json_t *v, struct rates r)
{
    json_object_set_new(v, "commits_per_s", value_json(r.commits));
    json_object_set_new(v, "bytes_per_s", value_json(r.bytes));
    json_object_set_new(v, "p50_ms", value_json(r.p50_ms));
    json_object_set_new(v, "p99_ms", value_json(r.p99_ms));
}

static json_t *node_json(const struct snapshot *before,
                         const struct snapshot *now, unsigned i)
{
    const struct snapshot_node *n = &now->node[i];
    json_t *s = n->status;
    json_t *v = must(json_pack("{s:I, s:s, s:b, s:s?}", "id", (json_int_t)n->id,
                               "http", n->http, "reachable", n->reachable,
                               "error", n->reachable ? NULL : n->error));

    if (!n->reachable) {
        return v;
    }
    json_object_update_new(
        v, must(json_pack(
               "{s:s, s:I, s:I, s:I, s:b, s:s, s:I, s:I, s:I, s:I}", "role",
               json_text(s, "raft_state", "?"), "term",
               (json_int_t)json_number(s, "term", 0), "applied",
               (json_int_t)json_number(s, "last_applied", 0), "lag",
               (json_int_t)snapshot_lag(now, i), "ready",
               json_flag(s, "ready"), "ready_reason",
               json_text(s, "ready_reason", ""), "clients",
               (json_int_t)json_number(s, "clients", 0), "checkpoints",
               (json_int_t)json_number(s, "counters.checkpoints", 0),
               "resyncs_running",
               (json_int_t)json_number(s, "resync.running", 0), "free_bytes",
               (json_int_t)json_number(s, "free_bytes", 0))));
    set_rates(v, rates_of_node(before, now, i));
    return v;
}

static json_t *place_json(const struct snapshot *now, unsigned i,
                          const char *name)
{
    json_t *d = snapshot_database(now, i, name);
    uint64_t txid = snapshot_txid(d);

    return must(json_pack(
        "{s:I, s:s, s:s, s:I}", "id", (json_int_t)now->node[i].id, "txid",
        json_text(d, "txid", "0"), "health", json_text(d, "health", "unknown"),
        "behind", (json_int_t)(snapshot_newest(now, name) - txid)));
}

static json_t *database_json(const struct snapshot *before,
                             const struct snapshot *now, const char *name)
{
    json_t *nodes = must(json_array());
    char txid[24];

    for (unsigned i = 0; i < now->n; i++) {
        if (now->node[i].reachable &&
            snapshot_database(now, i, name) != NULL) {
            json_array_append_new(nodes, place_json(now, i, name));
        }
    }
    snprintf(txid, sizeof txid, "%llu",
             (unsigned long long)snapshot_newest(now, name));
    return must(json_pack("{s:s, s:s, s:o, s:o}", "name", name, "txid", txid,
                          "txns_per_s",
                          value_json(rate_of_database(before, now, name)),
                          "nodes", nodes));
}

json_t *watch_json(const struct snapshot *before, const struct snapshot *now,
                   json_t *events)
{
    json_t *nodes = must(json_array()), *databases = must(json_array());
    json_t *names = snapshot_names(now), *programs = snapshot_programs(now), *unused, *v;
    char *time = watch_time(now->wall_ms);
    long long term;
    unsigned leader = snapshot_leader(now, &term);
    const char *name;

    for (unsigned i = 0; i < now->n; i++) {
        json_array_append_new(nodes, node_json(before, now, i));
    }
    json_object_foreach(names, name, unused)
    {
        json_array_append_new(databases, database_json(before, now, name));
    }
    v = must(json_pack("{s:s, s:o, s:I, s:o, s:o, s:O}", "ts", time, "leader",
                       leader != 0 ? json_integer(leader) : json_null(),
                       "term", (json_int_t)term, "nodes", nodes, "databases",
                       databases, "events", events));
    json_object_set_new(v, "programs", programs != NULL ? json_incref(programs) : json_array());
    set_rates(v, rates_of_all(before, now));
    json_decref(names);
    free(time);
    return v;
}
