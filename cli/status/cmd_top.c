/* flotilla top: why are writes slow? Each node knows its own clients (daemon/writers/top.h), so all are asked. */
#include <stdlib.h>
#include <string.h>

#include "cli/base/databases.h"
#include "cli/base/roster.h"
#include "cli/status/screen.h"
#include "lib/base/moment.h"

#define ASK_MS 2000
#define SCREEN_LINES_PER_ROW 8 /* of each list, so that all three parts fit */
#define LONGEST_ROWS 10
#define HOUR_S 3600

static const char usage[] =
    "usage: flotilla top [DB] [--dir D | --nodes HOST:PORT,…] [--interval S]\n"
    "                    [--count N] [-o table|json]\n"
    "\n"
    "Show why writes are slow: who has a write lock and who waits, who has had one\n"
    "longest in the last hour, and where a commit's time goes. It shows the databases\n"
    "that you may read, or only DB. Press q to quit. Without a terminal, print it once.\n"
    "\n"
    "  --interval S     seconds between two rounds, from 0.1 (default 1)\n"
    "  --count N        end after N rounds\n"
    "  -o, --output F   table (default), or json: one document per line\n"
    "\n"
    "Exit code 0; 1 if the nodes refuse; 3 if none answers.\n";

static const char *const steps[] = {"lock_ms", "statements_ms", "queue_ms", "replication_ms", "readers_ms"};
#define N_STEPS (sizeof steps / sizeof *steps)

/* ---- One report from all nodes --------------------------------------------------------- */

static double real_at(json_t *v, const char *path)
{
    return json_number_value(json_at(v, path));
}

static double total_ms(json_t *times)
{
    double ms = 0;

    for (size_t i = 0; i < N_STEPS; i++) {
        ms += real_at(times, steps[i]);
    }
    return ms;
}

/* Holders come before those who wait, however long. */
static double weight(json_t *row)
{
    return real_at(row, "ms") + (strcmp(json_text(row, "state", ""), "holds") == 0 ? 1e12 : 0) +
           total_ms(json_at(row, "hour")) * real_at(row, "hour.commits");
}

static void merge(json_t *report, json_t *answer, const char *name, size_t most)
{
    json_t *list = json_at(report, name), *row;
    size_t i;

    json_array_foreach (json_at(answer, name), i, row) {
        size_t at = json_array_size(list);

        while (at > 0 && weight(json_array_get(list, at - 1)) < weight(row)) {
            at--;
        }
        json_array_insert(list, at, row);
        json_array_remove(list, most);
    }
}

static bool has_answered(const struct fetch *f)
{
    return f->code == 200 && json_is_array(json_at(f->json, "now"));
}

static bool has_refused(const struct targets *t, const struct fetch *f, long long id)
{
    for (unsigned i = 0; i < t->n; i++) {
        if (t->id[i] == id && (f[i].code == 401 || f[i].code == 403)) {
            return true;
        }
    }
    return false;
}

/* What the report lacks: the members that have not answered, and the time before a node's start. */
static void add_gaps(json_t *gaps, const struct targets *t, const struct fetch *f)
{
    json_t *named = must(json_object()), *member;
    unsigned n = t->n;
    size_t k;

    for (unsigned i = 0; i < n; i++) {
        json_array_foreach (json_at(f[i].json, "members"), k, member) {
            long long id = json_integer_value(member);
            int at = targets_place(f, n, id);
            long long uptime_s = at >= 0 && has_answered(&f[at]) ? json_number(f[at].json, "uptime_s", 0) : -1;
            char *key = format("%lld", id);

            if (uptime_s < HOUR_S && json_object_get(named, key) == nullptr) {
                json_object_set(named, key, json_true());
                json_array_append_new(gaps, json_pack("{s:I, s:o, s:o*}", "node_id", id, "uptime_s",
                                                      uptime_s < 0 ? json_null() : json_integer(uptime_s), "refused",
                                                      has_refused(t, f, id) ? json_true() : nullptr));
            }
            free(key);
        }
    }
    json_decref(named);
}

/* nullptr: no node has answered. Two addresses may lead to one node. */
static json_t *report_of(const struct targets *t, const struct fetch *f)
{
    unsigned n = t->n;
    char time[MOMENT_TIME_BYTES];
    json_t *report = nullptr;

    for (unsigned i = 0; i < n; i++) {
        if (!has_answered(&f[i]) || targets_place(f, n, json_number(f[i].json, "node_id", 0)) != (int)i) {
            continue;
        }
        if (report == nullptr) {
            report = must(json_pack("{s:s, s:[], s:[], s:[], s:[]}", "time", moment_exact_time(wall_us(), time), "now",
                                    "longest", "commits", "incomplete"));
            add_gaps(json_at(report, "incomplete"), t, f);
        }
        merge(report, f[i].json, "now", SIZE_MAX);
        merge(report, f[i].json, "longest", LONGEST_ROWS);
        merge(report, f[i].json, "commits", SIZE_MAX);
    }
    return report;
}

/* ---- As text --------------------------------------------------------------------------- */

static void time_cell(struct table *t, double ms)
{
    if (ms >= 1000) {
        table_cell(t, COLOUR_WARN, "%.1f s", ms / 1000);
    } else {
        table_cell(t, COLOUR_NONE, "%.*f ms", ms >= 100 ? 0 : ms >= 10 ? 1 : 2, ms);
    }
}

static void end_table(FILE *f, struct table *t, bool is_empty)
{
    if (is_empty) {
        fputs("none\n", f);
    } else {
        table_write(t, f, use_colour(stdout));
    }
    table_close(t);
}

/* A statement gets a line of its own, where no long label pushes it off the screen. */
static void show_holds(FILE *f, json_t *list, const char *first, size_t most)
{
    enum { CLOCK_AT = sizeof "2026-12-22" };
    char *text = nullptr, *rest;
    size_t n;
    FILE *lines = must(open_memstream(&text, &n));
    struct table t;

    table_init(&t, 5, (const char *[]){first, "DATABASE", "FOR", "BY", "LABEL"});
    for (size_t i = 0; i < json_array_size(list) && i < most; i++) {
        json_t *h = json_array_get(list, i);
        const char *time = json_text(h, "time", "");

        table_cell(&t, COLOUR_NONE, "%.8s", strlen(time) > CLOCK_AT ? time + CLOCK_AT : json_text(h, "state", ""));
        table_cell(&t, COLOUR_NONE, "%s", json_text(h, "database", ""));
        time_cell(&t, real_at(h, "ms"));
        table_cell(&t, COLOUR_NONE, "%s", json_text(h, "by", ""));
        table_cell(&t, COLOUR_NONE, "%s", json_text(h, "label", ""));
    }
    end_table(lines, &t, json_array_size(list) == 0);
    rest = must(fclose(lines) == 0 ? text : nullptr);
    for (size_t i = 0; *rest != '\0'; i++) {
        const char *statement = i > 0 ? json_text(json_array_get(list, i - 1), "statement", nullptr) : nullptr;

        fprintf(f, "%s\n", strsep(&rest, "\n"));
        if (statement != nullptr) {
            say(f, "    %s\n", statement);
        }
    }
    if (json_array_size(list) > most) {
        fprintf(f, "and %zu more\n", json_array_size(list) - most);
    }
    free(text);
}

static void show_commits(FILE *f, json_t *list)
{
    static const char *const periods[] = {"minute", "hour"};
    struct table t;
    json_t *row;
    size_t i;

    table_init(&t, 4 + N_STEPS,
               (const char *[]){"DATABASE", "NODE", "LAST", "COMMITS", "LOCK", "STATEMENTS", "QUEUE", "REPLICATION", "READERS"});
    json_array_foreach (list, i, row) {
        for (size_t p = json_number(row, "minute.commits", 0) == 0; p < sizeof periods / sizeof *periods; p++) {
            json_t *times = json_at(row, periods[p]);

            table_cell(&t, COLOUR_NONE, "%s", json_text(row, "database", ""));
            table_cell(&t, COLOUR_NONE, "%lld", json_number(row, "node_id", 0));
            table_cell(&t, COLOUR_NONE, "%s", periods[p]);
            table_cell(&t, COLOUR_NONE, "%lld", json_number(times, "commits", 0));
            for (size_t k = 0; k < N_STEPS; k++) {
                table_cell(&t, COLOUR_NONE, "%.2f", real_at(times, steps[k]));
            }
        }
    }
    end_table(f, &t, json_array_size(list) == 0);
}

static void show_report(FILE *f, json_t *report, size_t most)
{
    json_t *gap;
    size_t i;

    json_array_foreach (json_at(report, "incomplete"), i, gap) {
        if (json_is_true(json_at(gap, "refused"))) {
            fprintf(f, "Node %lld does not show you its clients: use sudo, or a token.\n", json_number(gap, "node_id", 0));
        } else if (json_is_null(json_at(gap, "uptime_s"))) {
            fprintf(f, "Node %lld has not answered, so its clients may be missing.\n", json_number(gap, "node_id", 0));
        }
    }
    fputs("Writers now:\n", f);
    show_holds(f, json_at(report, "now"), "STATE", most);
    fputs("\nLongest with the lock in the last hour", f);
    json_array_foreach (json_at(report, "incomplete"), i, gap) {
        if (json_is_integer(json_at(gap, "uptime_s"))) {
            fprintf(f, "; node %lld: %lld min", json_number(gap, "node_id", 0), json_number(gap, "uptime_s", 0) / 60);
        }
    }
    fputs(":\n", f);
    show_holds(f, json_at(report, "longest"), "AT (UTC)", most);
    fputs("\nWhere a commit's time goes, in ms:\n", f);
    show_commits(f, json_at(report, "commits"));
}

static void show(const struct screen *s, json_t *report, bool as_json)
{
    char *text = nullptr;
    size_t n;
    FILE *f = s->is_on ? must(open_memstream(&text, &n)) : stdout;

    if (report == nullptr) {
        fputs("No node answers.\n", f);
    } else if (as_json) {
        json_dumpf(report, f, JSON_COMPACT | JSON_REAL_PRECISION(9) | json_ascii());
        fputc('\n', f);
    } else {
        show_report(f, report, s->is_on ? (size_t)screen_size().ws_row / SCREEN_LINES_PER_ROW + 1 : SIZE_MAX);
    }
    if (s->is_on) {
        screen_show(must(fclose(f) == 0 ? text : nullptr));
        free(text);
    }
    fflush(stdout);
}

/* ---- Rounds ---------------------------------------------------------------------------- */

static int explain(const struct targets *t, const struct fetch *f)
{
    for (unsigned i = 0; i < t->n; i++) {
        if (f[i].code != 0) {
            complain("%s: %s", t->http[i], json_text(f[i].json, "error.message", "it does not answer like a node"));
            return CLI_REFUSED;
        }
    }
    (void)targets_complain(t, f);
    return CLI_UNREACHABLE;
}

/* A screen that has once had an answer outlasts an outage. */
static int one_round(const struct screen *s, const struct targets *t, const char *path, bool as_json, bool is_first)
{
    struct fetch f[MEMBERS_MAX];
    json_t *report;
    int rc = CLI_OK;

    for (unsigned i = 0; i < t->n; i++) {
        fetch_init(&f[i], t->http[i], path);
    }
    if (fetch_all_unless(f, t->n, ASK_MS, s->input)) {
        report = report_of(t, f);
        if (report != nullptr || (s->is_on && !is_first)) {
            show(s, report, as_json);
        } else {
            screen_give_back();
            rc = explain(t, f);
        }
        json_decref(report);
    }
    targets_forget(t, f);
    return rc;
}

static int run(struct screen *s, struct targets *t, const struct args *a)
{
    char *path = a->words[0] != nullptr ? database_route(a->words[0], "/top") : format("/top");
    unsigned count = s->count != 0 || s->is_on ? s->count : 1;
    struct fetch f[MEMBERS_MAX];
    int rc;

    for (unsigned i = 0; i < t->n; i++) {
        fetch_init(&f[i], t->http[i], "/status");
    }
    (void)fetch_all_unless(f, t->is_exact ? 0 : t->n, ASK_MS, -1);
    roster_complete(t, f, ASK_MS);
    targets_forget(t, f);
    rc = s->is_on ? screen_take(s) : CLI_OK;
    for (unsigned i = 0; rc == CLI_OK && (count == 0 || i < count) && !ferror(stdout); i++) {
        if (i > 0 && screen_wait(s, s->interval_ms) == INPUT_QUIT) {
            break;
        }
        rc = one_round(s, t, path, a->json, i == 0);
    }
    screen_give_back();
    free(path);
    return rc;
}

int cmd_top(int argc, char **argv)
{
    struct screen s;
    struct targets t;
    struct args a;
    int rc = args_parse(&a, argc, argv, ARG_WHERE | ARG_MAY_WORD | ARG_INTERVAL | ARG_COUNT | ARG_OUTPUT, "top", usage);

    if (rc != -1) {
        return rc;
    }
    rc = a.words[0] == nullptr || databases_check_text("top", a.words[0]) ? screen_options(&s, &a, "top") : CLI_USAGE;
    rc = rc == CLI_OK ? targets_find(&t, &a) : rc;
    if (rc == CLI_OK) {
        rc = run(&s, &t, &a);
        targets_close(&t);
    }
    return rc;
}
