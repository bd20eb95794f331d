/* flotilla history DB --table NAME: the last transactions that changed a table.
 *
 * The stream only runs forwards, so the search goes back in growing windows. Each window lies within a
 * stretch of one node's history, and that node is asked first. */
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "cli/changes/consumer.h"
#include "cli/changes/show.h"
#include "cli/base/databases.h"
#include "cli/backup/history.h"

#define WINDOW_MIN 64
#define WINDOW_MAX 65536

/* The transactions after `from`, up to `to`. */
struct span
{
    uint64_t from, to;
    unsigned node;
};

struct search
{
    struct consumer consumer;
    struct span *stretches; /* of all nodes */
    size_t n_stretches;
    json_t *found;       /* summaries, in the order of their txids */
    unsigned wanted;     /* how many */
    struct span covered; /* what has been searched */
    uint64_t deadline;
    unsigned n_windows, n_unknown[ARG_TABLES_MAX]; /* searched, and those in which each table did not exist */
};

/* Takes the stretches of the last database that had the name. True if the answer's moment is in one. */
static bool add_stretches(struct search *s, json_t *answer, unsigned node)
{
    json_t *list = json_at(answer, "stretches");
    uint64_t next = UINT64_MAX;

    for (size_t i = json_array_size(list); i-- > 0;) {
        json_t *stretch = json_array_get(list, i);
        struct span span = {txid_at(stretch, "from.txid"), txid_at(stretch, "to.txid"), node};

        if (span.to > next || (next != UINT64_MAX && json_is_string(json_at(stretch, "dropped_at")))) {
            return strcmp(json_text(answer, "at.time", ""), json_text(stretch, "to.time", "")) > 0;
        }
        s->stretches = must(realloc(s->stretches, (s->n_stretches + 1) * sizeof span));
        s->stretches[s->n_stretches++] = span;
        next = span.from;
    }
    return json_is_object(json_at(answer, "at"));
}

static void count_unknown(struct search *s, json_t *names)
{
    for (size_t i = 0; i < json_array_size(names); i++) {
        const char *name = json_string_value(json_array_get(names, i));

        for (unsigned k = 0; name != NULL && k < s->consumer.n_tables; k++) {
            s->n_unknown[k] += strcmp(name, s->consumer.tables[k]) == 0;
        }
    }
}

/* Inserts the event in its place, and drops the oldest one if there are too many. */
static int keep_newest(void *data, json_t *event, const char *line)
{
    struct search *s = data;
    uint64_t txid = txid_at(event, "txid");
    size_t at = json_array_size(s->found);

    (void)line;
    count_unknown(s, json_at(event, "unknown_tables"));
    while (at > 0 && txid_at(json_array_get(s->found, at - 1), "txid") >= txid) {
        at--;
    }
    /* A group of an older release can be in two windows. */
    if (json_array_size(json_at(event, "tables")) > 0 &&
        txid_at(json_array_get(s->found, at), "txid") != txid) {
        json_array_insert(s->found, at, event);
    }
    if (json_array_size(s->found) > s->wanted) {
        json_array_remove(s->found, 0);
    }
    return CONSUMER_GO_ON;
}

static int keep_oldest(void *data, json_t *event, const char *line)
{
    struct search *s = data;

    keep_newest(s, event, line);
    return json_array_size(s->found) < s->wanted ? CONSUMER_GO_ON : CLI_OK;
}

/* The nearest transactions beyond those covered, at most `size`. Its `to` is 0 if there are none. */
static struct span next_window(const struct search *s, bool forwards, uint64_t size)
{
    struct span best = {UINT64_MAX, 0, 0};

    for (size_t i = 0; i < s->n_stretches; i++) {
        struct span w = s->stretches[i];

        if (forwards) {
            w.from = MAX(w.from, s->covered.to);
            w.to = MIN(w.to, w.from + size);
        } else {
            w.to = MIN(w.to, s->covered.from);
            w.from = MAX(w.from, w.to - MIN(w.to, size));
        }
        if (w.from < w.to && (forwards ? w.from < best.from : w.to > best.to)) {
            best = w;
        }
    }
    return best;
}

/* The nodes that were named lack these transactions, but they can get them from other members. */
static void search_gap(struct search *s, uint64_t from, uint64_t to)
{
    int rc;

    consumer_set_range(&s->consumer, from, to);
    cli_quiet = true;
    rc = consumer_read(&s->consumer);
    cli_quiet = false;
    if (rc != CLI_OK) {
        complain("some of transactions %" PRIu64 " to %" PRIu64 " are missing from the history", from + 1, to);
    }
}

/* A node's own history may end before it. */
static uint64_t newest_txid(const struct search *s)
{
    struct consumer once = {.nodes = s->consumer.nodes, .db = s->consumer.db};
    uint64_t txid = 0;

    if (consumer_ask_newest(&once, &txid) == CLI_UNREACHABLE) {
        complain("the newest transactions may be missing");
    }
    for (size_t i = 0; i < s->n_stretches; i++) {
        txid = MAX(txid, s->stretches[i].to);
    }
    return txid;
}

static int search(struct search *s, bool forwards, unsigned wanted)
{
    s->wanted = wanted;
    s->consumer.on_event = forwards ? keep_oldest : keep_newest;
    for (uint64_t size = WINDOW_MIN; json_array_size(s->found) < wanted;
         size = MIN(4 * size, WINDOW_MAX)) {
        struct span w = next_window(s, forwards, size);
        uint64_t gap_from = MIN(w.to, s->covered.to), gap_to = MAX(w.from, s->covered.from);
        int rc;

        if (w.to == 0) {
            break;
        }
        if (now_ms() > s->deadline) {
            complain("only transactions %" PRIu64 " to %" PRIu64 " were searched in %u s: raise "
                     "--timeout, or use --at", s->covered.from + 1, s->covered.to, s->consumer.timeout_s);
            return CLI_TIMEOUT;
        }
        if (gap_from < gap_to) {
            w = (struct span){gap_from, gap_to, 0};
            search_gap(s, w.from, w.to);
        } else {
            s->consumer.node = w.node;
            consumer_set_range(&s->consumer, w.from, w.to);
            rc = consumer_read(&s->consumer);
            if (rc != CLI_OK) {
                return rc;
            }
            s->n_windows += !forwards || json_array_size(s->found) < wanted; /* if it was read to its end */
        }
        s->covered.from = MIN(s->covered.from, w.from);
        s->covered.to = MAX(s->covered.to, w.to);
    }
    return CLI_OK;
}

static void show_found(const struct search *s, const struct args *a, uint64_t marked)
{
    static const char *const headers[] = {"TRANSACTION", "AT (UTC)", "CHANGES", "BY"};
    char *db = shell_word(a->words[0]), *where = args_where(a);
    struct table t;
    json_t *event;
    size_t i;

    table_init(&t, sizeof headers / sizeof *headers, headers);
    json_array_foreach(s->found, i, event) {
        char *txids = format_txids(event), *time = format_event_time(event);
        char *summary = format_summary(json_at(event, "tables")), *author = format_author(event);
        bool is_it = txid_at(event, "txid") == marked;

        table_cell(&t, is_it ? COLOUR_GOOD : COLOUR_NONE, "%s%s", txids, is_it ? " <" : "");
        table_cell(&t, COLOUR_NONE, "%s", time);
        table_cell(&t, COLOUR_NONE, "%s", summary);
        table_cell(&t, COLOUR_NONE, "%s", author);
        free(author);
        free(txids);
        free(time);
        free(summary);
    }
    table_print(&t, stdout);
    table_close(&t);
    fflush(stdout);
    say(stderr, "\nTo see the rows: %s changes %s%s --to TXID\nTo undo them:    %s undo %s%s TXID\n",
        cli_program, db, where, cli_program, db, where);
    free(db);
    free(where);
}

int history_of_tables(const struct targets *t, const struct fetch *answers, const struct args *a,
                      unsigned count, unsigned timeout_s)
{
    struct search s = {.consumer = {.nodes = t, .db = a->words[0], .tables = a->tables, .n_tables = a->n_tables,
                                    .mode = "summary", .timeout_s = timeout_s, .data = &s},
                       .found = must(json_array()),
                       .deadline = now_ms() + 1000 * (uint64_t)timeout_s};
    uint64_t start = UINT64_MAX;
    int rc = CLI_REFUSED;

    for (unsigned i = 0; i < t->n; i++) {
        if (add_stretches(&s, answers[i].json, i) && a->at != NULL) {
            start = txid_at(answers[i].json, "at.txid");
        }
    }
    if (a->at == NULL) {
        start = newest_txid(&s);
    }
    s.covered.from = s.covered.to = start;
    if (start == UINT64_MAX) {
        complain("that moment is in an earlier database of this name, which --table cannot search");
    } else {
        rc = search(&s, true, count / 2);
    }
    if (rc == CLI_OK) {
        rc = search(&s, false, count);
    }
    for (unsigned i = 0; i < a->n_tables && s.n_windows > 0; i++) {
        if (s.n_unknown[i] >= s.n_windows) {
            show_unknown_table(a->tables[i]);
        }
    }
    if (a->json && (rc == CLI_OK || json_array_size(s.found) > 0)) {
        print_json(must(json_pack("{s:O}", "transactions", s.found)));
    } else if (json_array_size(s.found) > 0) {
        show_found(&s, a, a->at != NULL ? start : 0);
    } else if (rc == CLI_OK) {
        printf("No transaction after %" PRIu64 " has changed a table of that name.%s\n", s.covered.from,
               s.covered.from > 1 ? " The history has no earlier ones." : "");
    }
    json_decref(s.found);
    free(s.stretches);
    return rc;
}
