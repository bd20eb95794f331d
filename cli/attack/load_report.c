/* What a run has to tell, as text or as JSON. Latencies are those of operations
 * that were done, waiting and trying again included.
 *
 * A time without a write begins as soon as a write is under way after the last
 * successful one, whatever its outcome. It ends with the next success, or with
 * the run's last write. So pauses of bursts do not count, unless they follow a
 * failure. */
#include <inttypes.h>
#include <jansson.h>
#include <stdlib.h>
#include <string.h>

#include "cli/attack/load.h"
#include "cli/base/fetch.h"

#define CODES_MAX 8

/* ---- Counting ------------------------------------------------------------ */

static uint64_t n_records(const struct load *d)
{
    uint64_t n = 0;

    for (unsigned i = 0; i < d->plan->clients; i++) {
        n += d->shared->result[i].n;
    }
    return n;
}

static int compare_doubles(const void *x, const void *y)
{
    double a = *(const double *)x, b = *(const double *)y;

    return (a > b) - (a < b);
}

static double quantile(const double *sorted, size_t n, double q)
{
    size_t i = (size_t)(q * (double)n);

    return n == 0 ? 0 : sorted[i < n ? i : n - 1];
}

static void count_one(struct load_numbers *n, const struct load_record *r,
                      double *ms, size_t *n_ms)
{
    bool ended = r->end_ns != 0;

    n->total++;
    n->retries += r->retries > 0;
    n->resolved += r->resolved;
    if (!ended || r->outcome == OUTCOME_UNKNOWN) {
        n->unknown++;
    } else if (r->outcome == OUTCOME_FAILED) {
        n->failed++;
    } else {
        n->ok++;
        ms[(*n_ms)++] = (double)(r->end_ns - r->start_ns) / 1e6;
    }
}

void load_count(const struct load *d, int verb, struct load_numbers *n)
{
    double *ms = must(malloc((n_records(d) + 1) * sizeof *ms));
    size_t n_ms = 0;

    *n = (struct load_numbers){0};
    for (unsigned i = 0; i < d->plan->clients; i++) {
        for (uint64_t k = 0; k < d->shared->result[i].n; k++) {
            const struct load_record *r = &d->shared->result[i].records[k];

            if (verb < 0 || r->verb == verb) {
                count_one(n, r, ms, &n_ms);
            }
        }
    }
    if (n_ms > 0) {
        qsort(ms, n_ms, sizeof *ms, compare_doubles);
    }
    n->p50_ms = quantile(ms, n_ms, 0.50);
    n->p95_ms = quantile(ms, n_ms, 0.95);
    n->p99_ms = quantile(ms, n_ms, 0.99);
    n->max_ms = quantile(ms, n_ms, 1);
    free(ms);
}

struct span
{
    int64_t start_ns, end_ns;
    bool done;
};

static int by_end(const void *x, const void *y)
{
    const struct span *a = x, *b = y;

    return (a->end_ns > b->end_ns) - (a->end_ns < b->end_ns);
}

/* Writes that have ended, by their end. Malloc'd. */
static struct span *writes_of(const struct load *d, size_t *n)
{
    struct span *list = must(malloc((n_records(d) + 1) * sizeof *list));

    *n = 0;
    for (unsigned i = 0; i < d->plan->clients; i++) {
        for (uint64_t k = 0; k < d->shared->result[i].n; k++) {
            const struct load_record *r = &d->shared->result[i].records[k];

            if (r->verb != LOAD_READ && r->end_ns != 0) {
                list[(*n)++] = (struct span){r->start_ns, r->end_ns,
                                             r->outcome == OUTCOME_OK};
            }
        }
    }
    if (*n > 0) {
        qsort(list, *n, sizeof *list, by_end);
    }
    return list;
}

/* From the back, so that the earliest beginning of what ends later is known. */
static double longest_gap_ms(const struct load *d)
{
    size_t n;
    struct span *w = writes_of(d, &n);
    int64_t earliest = INT64_MAX, until = 0, longest = 0;

    for (size_t i = n; i-- > 0;) {
        int64_t before = i > 0 ? w[i - 1].end_ns : d->begin_ns, from;

        until = w[i].done || i == n - 1 ? w[i].end_ns : until;
        earliest = w[i].start_ns < earliest ? w[i].start_ns : earliest;
        from = earliest > before ? earliest : before;
        longest = until - from > longest ? until - from : longest;
    }
    free(w);
    return (double)longest / 1e6;
}

/* From the first operation's beginning to the last one's end. */
static double seconds_of(const struct load *d)
{
    int64_t last = d->begin_ns + 1;

    for (unsigned i = 0; i < d->plan->clients; i++) {
        for (uint64_t k = 0; k < d->shared->result[i].n; k++) {
            int64_t end = d->shared->result[i].records[k].end_ns;

            last = end > last ? end : last;
        }
    }
    return (double)(last - d->begin_ns) / 1e9;
}

/* Which errors were met, with the number of operations. */
struct codes
{
    int32_t code[CODES_MAX];
    uint64_t n[CODES_MAX];
};

static void count_codes(const struct load *d, struct codes *c)
{
    *c = (struct codes){{0}, {0}};
    for (unsigned i = 0; i < d->plan->clients; i++) {
        for (uint64_t k = 0; k < d->shared->result[i].n; k++) {
            int32_t error = d->shared->result[i].records[k].error;
            unsigned at = 0;

            while (at < CODES_MAX && c->code[at] != error && c->n[at] > 0) {
                at++;
            }
            if (error != 0 && at < CODES_MAX) {
                c->code[at] = error;
                c->n[at]++;
            }
        }
    }
}

static const char *first_error(const struct load *d)
{
    for (unsigned i = 0; i < d->plan->clients; i++) {
        if (d->shared->result[i].error[0] != '\0') {
            return d->shared->result[i].error;
        }
    }
    return NULL;
}

/* ---- JSON ---------------------------------------------------------------- */

static json_t *numbers_json(const struct load_numbers *n)
{
    return must(json_pack(
        "{s:I,s:I,s:I,s:I,s:I,s:I,s:{s:f,s:f,s:f,s:f}}", "total",
        (json_int_t)n->total, "ok", (json_int_t)n->ok, "failed",
        (json_int_t)n->failed, "unknown", (json_int_t)n->unknown, "retried",
        (json_int_t)n->retries, "resolved", (json_int_t)n->resolved,
        "latency_ms", "p50", n->p50_ms, "p95", n->p95_ms, "p99", n->p99_ms,
        "max", n->max_ms));
}

static json_t *by_operation_json(const struct load *d)
{
    json_t *all = must(json_object());

    for (int i = 0; i < LOAD_VERBS; i++) {
        struct load_numbers n;

        load_count(d, i, &n);
        if (n.total > 0) {
            json_object_set_new(all, load_verbs[i], numbers_json(&n));
        }
    }
    return all;
}

static json_t *faults_json(const struct load *d)
{
    json_t *list = must(json_array());

    for (unsigned i = 0; i < d->shared->faults.n; i++) {
        const struct fault_event *e = &d->shared->faults.events[i];
        char *target = fault_target(e->step.target);

        json_array_append_new(
            list,
            must(json_pack(
                "{s:s,s:s,s:I,s:I,s:b,s:b,s:f,s:f,s:s}", "kind",
                fault_names[e->step.kind], "target", target, "for_ms",
                (json_int_t)e->step.for_ms, "node", (json_int_t)e->node, "led",
                e->led, "fired", e->fired, "at_s",
                (double)(e->start_ns - d->begin_ns) / 1e9, "seconds",
                (double)(e->end_ns - e->start_ns) / 1e9, "note", e->note)));
        free(target);
    }
    return list;
}

static json_t *errors_json(const struct load *d)
{
    json_t *list = must(json_array());
    struct codes c;

    count_codes(d, &c);
    for (unsigned i = 0; i < CODES_MAX && c.n[i] > 0; i++) {
        json_array_append_new(list, must(json_pack("{s:i,s:I}", "code",
                                                   c.code[i], "operations",
                                                   (json_int_t)c.n[i])));
    }
    return list;
}

static json_t *rows_json(const struct load *d)
{
    json_t *list = must(json_array());

    for (unsigned i = 0; i < d->l.nodes; i++) {
        json_array_append_new(list, i + 1 == d->shared->faults.lost
                                        ? json_null()
                                        : must(json_integer((json_int_t)d->n_rows[i])));
    }
    return list;
}

static void show_json(const struct load *d, const struct load_numbers *n)
{
    double seconds = seconds_of(d);
    char *seed = format("%" PRIu64, d->plan->seed);
    json_t *all = must(json_pack(
        "{s:s,s:s,s:s,s:I,s:i,s:f,s:o,s:f,s:f,s:o,s:o,s:o,s:o,s:o}", "command",
        d->plan->command, "seed", seed, "database", d->db, "run",
        (json_int_t)d->shared->run, "clients", (int)d->plan->clients,
        "seconds", seconds, "operations", numbers_json(n), "per_second",
        (double)n->ok / seconds, "longest_without_write_ms", longest_gap_ms(d),
        "by_operation", by_operation_json(d), "errors", errors_json(d),
        "faults", faults_json(d), "rows", rows_json(d), "verdicts",
        verdicts_json(&d->verdicts)));

    json_dumpf(all, stdout, JSON_DUMP_FLAGS);
    putchar('\n');
    json_decref(all);
    free(seed);
}

/* ---- Text ---------------------------------------------------------------- */

static void number_row(struct table *t, const char *name,
                       const struct load_numbers *n)
{
    table_cell(t, COLOUR_NONE, "%s", name);
    table_cell(t, COLOUR_NONE, "%" PRIu64, n->ok);
    table_cell(t, n->failed > 0 ? COLOUR_BAD : COLOUR_NONE, "%" PRIu64,
               n->failed);
    table_cell(t, n->unknown > 0 ? COLOUR_WARN : COLOUR_NONE, "%" PRIu64,
               n->unknown);
    table_cell(t, COLOUR_NONE, "%.1f ms", n->p50_ms);
    table_cell(t, COLOUR_NONE, "%.1f ms", n->p95_ms);
    table_cell(t, COLOUR_NONE, "%.1f ms", n->p99_ms);
    table_cell(t, COLOUR_NONE, "%.1f ms", n->max_ms);
}

static void show_operations(const struct load *d, const struct load_numbers *n)
{
    static const char *const headers[] = {"OPERATION", "OK",  "FAILED",
                                          "UNKNOWN",   "P50", "P95",
                                          "P99",       "MAX"};
    struct load_numbers one;
    unsigned kinds = 0;
    struct table t;

    table_init(&t, 8, headers);
    for (int i = 0; i < LOAD_VERBS; i++) {
        load_count(d, i, &one);
        if (one.total > 0) {
            number_row(&t, load_verbs[i], &one);
            kinds++;
        }
    }
    if (kinds != 1) {
        number_row(&t, "all", n);
    }
    table_print(&t, stdout);
    table_close(&t);
}

static void show_faults(const struct load *d)
{
    unsigned n[FAULT_KINDS] = {0}, fired[FAULT_KINDS] = {0};
    const char *comma = "";

    for (unsigned i = 0; i < d->shared->faults.n; i++) {
        const struct fault_event *e = &d->shared->faults.events[i];

        n[e->step.kind]++;
        fired[e->step.kind] += e->fired;
    }
    fputs("faults injected: ", stdout);
    for (unsigned i = 0; i < FAULT_KINDS; i++) {
        if (n[i] > 0) {
            printf("%s%s %u", comma, fault_names[i], fired[i]);
            comma = ", ";
        }
        if (n[i] > fired[i]) {
            printf(" (and %u that did not fire)", n[i] - fired[i]);
        }
    }
    puts(comma[0] == '\0' ? "none" : "");
}

static void show_trouble(const struct load *d, const struct load_numbers *n)
{
    struct codes c;

    if (n->retries + n->resolved + n->failed + n->unknown == 0) {
        return;
    }
    count_codes(d, &c);
    printf("retried: %" PRIu64 ", unknown outcomes resolved later: %" PRIu64 "; errors:",
           n->retries, n->resolved);
    for (unsigned i = 0; i < CODES_MAX && c.n[i] > 0; i++) {
        char *code = c.code[i] == LOAD_NO_ANSWER ? format("no answer")
                                                 : format("%d", c.code[i]);

        printf("%s %s in %" PRIu64 " operations", i > 0 ? "," : "", code,
               c.n[i]);
        free(code);
    }
    putchar('\n');
    if (first_error(d) != NULL) {
        say(stdout, "the first error: %s\n", first_error(d));
    }
}

static void show_text(const struct load *d, const struct load_numbers *n)
{
    double seconds = seconds_of(d);

    show_operations(d, n);
    printf("\n%" PRIu64 " operations in %.1f s by %u clients: %.0f/s, %.*f%% "
           "succeeded\n"
           "longest time without a successful write: %.0f ms\n",
           n->total, seconds, d->plan->clients, (double)n->ok / seconds,
           n->ok == n->total ? 0 : 3,
           n->total > 0 ? 100.0 * (double)n->ok / (double)n->total : 0.0,
           longest_gap_ms(d));
    show_trouble(d, n);
    if (fault_wanted(&d->plan->faults)) {
        show_faults(d);
    }
    printf("rows of this run:");
    for (unsigned i = 0; i < d->n_judged; i++) {
        printf("%s node %u %" PRIu64, i > 0 ? "," : "", d->judged[i], d->n_rows[d->judged[i] - 1]);
    }
    puts("\n");
    verdicts_show(&d->verdicts);
}

/* All operations are kept, so a run has an end also if its plan has none. */
static void tell_full(const struct load *d)
{
    unsigned n = 0;

    for (unsigned i = 0; i < d->plan->clients; i++) {
        n += d->shared->result[i].full;
    }
    if (n > 0) {
        complain("%s: %u of %u clients ended early: a run has at most %u "
                 "operations; a lower --rate makes them last longer",
                 d->plan->command, n, d->plan->clients, LOAD_OPS_MAX);
    }
}

int load_report(const struct load *d)
{
    struct load_numbers n;

    load_count(d, -1, &n);
    if (d->plan->json) {
        show_json(d, &n);
    } else {
        show_text(d, &n);
    }
    tell_full(d);
    if (d->plan->history != NULL) {
        say(stderr, "history: %s; '%s verify --history %s' judges it "
                    "again\n",
            d->plan->history, cli_program, d->plan->history);
    }
    if (d->shared->faults.lost != 0) {
        fflush(stdout);
        say(stderr, "node %u stays down, with all its files. To bring it back: %s cluster start --dir %s\n",
            d->shared->faults.lost, cli_program, d->l.dir);
    }
    return verdicts_exit_code(&d->verdicts);
}
