/* flotilla history: which moments there are to go back to. The nodes are asked over HTTP; an
 * archive is read directly (history_archive.c). */
#include <stdlib.h>
#include <string.h>

#include "cli/base/at.h"
#include "cli/base/databases.h"
#include "cli/backup/history.h"
#include "cli/base/targets.h"
#include "lib/base/clock.h"
#include "lib/base/moment.h"

#define ASK_S 30
#define COUNT_MAX 1000

static const char usage[] =
    "usage: flotilla history [DB [--at MOMENT] [--count N] [--table NAME]]\n"
    "                        [--dir D | --nodes …]\n"
    "       flotilla history [DB] [--from URL] [--verify] [--archive-keys FILE]\n"
    "                        [--identity FILE] [--cluster ID]\n"
    "       each with [--timeout S] [-o table|json]\n"
    "\n"
    "Show how far back you can go, on each node or in an archive. With DB, its last\n"
    "transactions are listed, too; without, administrators also see the dropped\n"
    "databases. To read or restore a moment:\n"
    "\n"
    "  flotilla sql app --at '10 minutes ago' 'SELECT * FROM note'\n"
    "  flotilla restore app --at 5120\n"
    "\n"
    "  --at MOMENT        list the transactions around it: 5120 (a transaction),\n"
    "                     '10 minutes ago', or '2026-12-22 09:41:07' (UTC)\n"
    "  --count N          how many to list (default 20, at most 1000)\n"
    "  --table NAME       only those that changed this table, with their numbers of\n"
    "                     rows, for 'flotilla changes' and 'undo'; up to 16 times\n"
    "  --from URL         look at this archive; that needs no cluster\n"
    "  --verify           read every file of the archive, and build every moment.\n"
    "                     Without --from it is the one that the nodes send to\n"
    "  --cluster ID       with --from or --verify: only this cluster's databases\n"
    "  --identity FILE    age's private keys, to verify an encrypted archive\n"
    "  --archive-keys F   the keys for S3; else the node's archive_keys, or\n"
    "                     AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY\n"
    "  -o, --output F     table (default) or json\n"
    "\n"
    "Exit code 0; 1 if a history, a file or a key is missing, or a file is damaged;\n"
    "3 if no node answers, or the archive does not; 4 if --table ran out of time.\n";

static bool has_text(json_t *v, const char *path)
{
    return json_is_string(json_at(v, path));
}

/* Of a time as the nodes write it; 0: there is none. */
static int64_t time_at(json_t *v, const char *path)
{
    struct moment_wanted w;

    return moment_parse(json_text(v, path, ""), INT64_MAX / 2, &w) == NULL ? w.time_us : 0;
}

static const char *time_text(int64_t time_us, char out[MOMENT_TIME_BYTES])
{
    return time_us != 0 ? moment_time(time_us, out) : "";
}

static void bytes_cell(struct table *t, long long bytes)
{
    char *text = format_bytes((uint64_t)bytes);

    table_cell(t, COLOUR_NONE, "%s", text);
    free(text);
}

/* ---- All databases ------------------------------------------------------------------------- */

/* The status that says most about the archive: the sender's, else one with an error, else any that
 * has the setting. NULL: there is no archive. */
static json_t *archive_witness(const struct fetch *f, unsigned n)
{
    json_t *best = NULL;

    for (unsigned i = 0; i < n; i++) {
        if (has_text(f[i].json, "archive.url") &&
            (best == NULL || json_flag(f[i].json, "archive.sender") ||
             (!json_flag(best, "archive.sender") && has_text(f[i].json, "archive.error")))) {
            best = f[i].json;
        }
    }
    return best;
}

static void show_archive(const struct fetch *f, unsigned n)
{
    json_t *status = archive_witness(f, n), *archive = json_at(status, "archive");
    json_t *notes = json_at(archive, "notes");
    long long behind_ms = json_number(archive, "behind_ms", 0);
    bool is_sender = json_flag(archive, "sender");
    char span[MOMENT_TIME_BYTES];

    if (status == NULL) {
        return;
    }
    say(stdout, "Archive: %s, ", json_text(archive, "url", "?"));
    if (behind_ms >= 1000) {
        printf("%s behind%s", moment_span(behind_ms * 1000, span), is_sender ? "" : ", and");
    } else if (!is_sender) {
        printf("but");
    } else if (has_text(archive, "error")) {
        printf("failing");
    } else if (json_flag(archive, "ahead")) {
        printf("has commits that the cluster lost");
    } else {
        printf(has_text(archive, "complete_until") ? "up to date" : "not complete yet");
    }
    if (is_sender) {
        printf(" (node %lld uploads)\n", json_number(status, "node_id", 0));
    } else {
        printf(" no reachable node is uploading to it; only the leader does that\n");
    }
    if (has_text(archive, "error")) {
        say(stdout, "  %s\n", json_text(archive, "error", "?"));
    }
    for (size_t i = 0; i < json_array_size(notes); i++) {
        const char *note = json_string_value(json_array_get(notes, i));

        say(stdout, "  %s\n", note != NULL ? note : "?");
    }
}

/* Begins a line about n databases, of which the node names one. */
static void say_whose(json_t *status, const char *name_path, long long n)
{
    say(stdout, "Warning: node %lld's history of %s", json_number(status, "node_id", 0),
        json_text(status, name_path, "a database"));
    if (n > 1) {
        printf(" and %lld more", n - 1);
    }
}

static void show_warnings(const struct fetch *f, unsigned n)
{
    char text[MOMENT_TIME_BYTES];

    for (unsigned i = 0; i < n; i++) {
        json_t *h = json_at(f[i].json, "history");
        long long n_gaps = json_number(h, "databases_with_gaps", 0);
        long long n_short = json_number(h, "databases_shortened", 0);
        int64_t since_us = time_at(h, "since");

        if (n_gaps > 0) {
            say_whose(f[i].json, "history.with_gap", n_gaps);
            printf(" has a gap%s%s: see '%s history DB'\n", since_us != 0 ? " before " : "",
                   time_text(since_us, text), cli_program);
        }
        if (n_short > 0) {
            say_whose(f[i].json, "history.shortened", n_short);
            printf(" is shorter than the configured %s: free some disk space, or raise "
                   "history-bytes\n", moment_span(json_number(h, "window_ms", 0) * 1000, text));
        }
    }
}

void history_summarise(const struct fetch *f, unsigned n)
{
    char time[MOMENT_TIME_BYTES], span[MOMENT_TIME_BYTES];
    json_t *best = NULL;

    for (unsigned i = 0; i < n; i++) {
        json_t *h = json_at(f[i].json, "history");
        long long lacks = json_number(h, "databases_without", 0) -
                          json_number(best, "databases_without", 0);

        if (time_at(h, "since") != 0 &&
            (best == NULL || lacks < 0 ||
             (lacks == 0 && time_at(h, "since") < time_at(best, "since")))) {
            best = h;
        }
    }
    if (best != NULL) {
        printf("\nHistory: back to %s (%s)", moment_time(time_at(best, "since"), time),
               moment_span(wall_us() - time_at(best, "since"), span));
        printf(json_number(best, "databases_without", 0) > 0
                   ? ", but not for all databases: see '%s history'\n"
                   : "\n",
               cli_program);
    }
    show_warnings(f, n);
    show_archive(f, n);
}

static char *note_of(json_t *history)
{
    long long without = json_number(history, "databases_without", 0);

    if (!json_is_object(history)) {
        return format("keeps no history");
    }
    if (has_text(history, "too_large")) {
        return format("no room for %s: free some disk space, or raise history-bytes",
                      json_text(history, "too_large", "?"));
    }
    if (has_text(history, "error")) {
        return format("%s", json_text(history, "error", "?"));
    }
    return without > 0 ? format("%lld databases are waiting for their first copy", without)
                       : format("%s", "");
}

static void show_nodes(const struct fetch *f, unsigned n)
{
    static const char *const headers[] = {"NODE", "BACK TO",  "KEPT FOR",
                                          "SIZE", "MAY TAKE", "NOTES"};
    char text[MOMENT_TIME_BYTES];
    struct table t;

    table_init(&t, sizeof headers / sizeof *headers, headers);
    for (unsigned i = 0; i < n; i++) {
        json_t *h = json_at(f[i].json, "history");
        char *note = note_of(h);

        if (f[i].code == 200) {
            table_cell(&t, COLOUR_NONE, "%lld", json_number(f[i].json, "node_id", 0));
            table_cell(&t, COLOUR_NONE, "%s", time_text(time_at(h, "since"), text));
            table_cell(&t, COLOUR_NONE, "%s",
                       moment_span(json_number(h, "window_ms", 0) * 1000, text));
            bytes_cell(&t, json_number(h, "size_bytes", 0));
            bytes_cell(&t, json_number(h, "share_bytes", 0));
            table_cell(&t, COLOUR_WARN, "%s", note);
        }
        free(note);
    }
    table_print(&t, stdout);
    table_close(&t);
    show_warnings(f, n);
    show_archive(f, n);
}

static json_t *nodes_json(const struct fetch *f, unsigned n)
{
    json_t *nodes = must(json_array());

    for (unsigned i = 0; i < n; i++) {
        if (f[i].code == 200) {
            json_array_append_new(nodes, must(json_pack("{s:O?, s:O?, s:O?}", "node_id",
                                                        json_at(f[i].json, "node_id"), "history",
                                                        json_at(f[i].json, "history"), "archive",
                                                        json_at(f[i].json, "archive"))));
        }
    }
    return must(json_pack("{s:o}", "nodes", nodes));
}

static void show_all(const struct fetch *f, unsigned n, const struct args *a)
{
    json_t *dropped = history_dropped(f, n, a);

    if (a->json) {
        json_t *all = nodes_json(f, n);

        json_object_update(all, dropped);
        print_json(all);
    } else {
        show_nodes(f, n);
        history_show_dropped(dropped);
    }
    json_decref(dropped);
}

static int verify_own_archive(const struct fetch *f, unsigned n, const struct args *a)
{
    for (unsigned i = 0; i < n; i++) {
        if (has_text(f[i].json, "archive.url")) {
            return history_of_archive(json_text(f[i].json, "archive.url", ""), a);
        }
    }
    complain("the nodes have no archive: name one with --from URL");
    return CLI_USAGE;
}

static int ask_status(const struct targets *t, const struct args *a)
{
    struct fetch f[MEMBERS_MAX];
    int rc;

    targets_ask(t, "/status", f);
    rc = targets_complain(t, f) == 0 ? CLI_UNREACHABLE
         : targets_refuse(t, f)      ? CLI_REFUSED
                                     : CLI_OK;
    if (rc == CLI_OK && a->verify) {
        rc = verify_own_archive(f, t->n, a);
    } else if (rc == CLI_OK) {
        show_all(f, t->n, a);
    }
    targets_forget(t, f);
    return rc;
}

/* ---- One database -------------------------------------------------------------------------- */

/* Why a stretch ends. next may be NULL. */
static void ending_cell(struct table *t, json_t *stretch, json_t *next)
{
    unsigned long long last = strtoull(json_text(stretch, "to.txid", "0"), NULL, 10);
    unsigned long long resumes = strtoull(json_text(next, "from.txid", "0"), NULL, 10);
    int64_t dropped_us = time_at(stretch, "dropped_at");
    char time[MOMENT_TIME_BYTES];

    if (dropped_us != 0) {
        table_cell(t, COLOUR_WARN, "dropped at %s", moment_time(dropped_us, time));
    } else if (next == NULL) {
        table_cell(t, COLOUR_NONE, "%s", "");
    } else if (resumes > last + 2) {
        table_cell(t, COLOUR_WARN, "a gap follows: %llu to %llu are missing", last + 1, resumes - 1);
    } else if (resumes == last + 2) {
        table_cell(t, COLOUR_WARN, "a gap follows: %llu is missing", last + 1);
    } else if (resumes < last) { /* the txids start over, so the node has missed a drop */
        table_cell(t, COLOUR_WARN, "a gap follows: any after %llu are missing", last);
    } else {
        table_cell(t, COLOUR_WARN, "a gap follows");
    }
}

static void show_stretches(json_t *answers)
{
    static const char *const headers[] = {"NODE", "FROM", "AT", "TO", "AT", "NOTES"};
    char time[MOMENT_TIME_BYTES];
    struct table t;

    table_init(&t, sizeof headers / sizeof *headers, headers);
    for (size_t i = 0; i < json_array_size(answers); i++) {
        json_t *answer = json_array_get(answers, i), *stretches = json_at(answer, "stretches");

        for (size_t k = 0; k < json_array_size(stretches); k++) {
            json_t *s = json_array_get(stretches, k);

            table_cell(&t, COLOUR_NONE, "%lld", json_number(answer, "node_id", 0));
            table_cell(&t, COLOUR_NONE, "%s", json_text(s, "from.txid", "?"));
            table_cell(&t, COLOUR_NONE, "%s", time_text(time_at(s, "from.time"), time));
            table_cell(&t, COLOUR_NONE, "%s", json_text(s, "to.txid", "?"));
            table_cell(&t, COLOUR_NONE, "%s", time_text(time_at(s, "to.time"), time));
            ending_cell(&t, s, json_array_get(stretches, k + 1));
        }
    }
    table_print(&t, stdout);
    table_close(&t);
}

static void show_transactions(json_t *answer)
{
    static const char *const headers[] = {"TRANSACTION", "AT", "ON NODE", "PAGES WRITTEN",
                                          "PAGES AFTER", "BY", "LABEL"};
    json_t *list = json_at(answer, "transactions");
    char time[MOMENT_TIME_BYTES];
    struct table t;

    table_init(&t, sizeof headers / sizeof *headers, headers);
    for (size_t i = 0; i < json_array_size(list); i++) {
        json_t *c = json_array_get(list, i);
        const char *first = json_text(c, "first_txid", "?"), *last = json_text(c, "txid", "?");
        bool is_one = strcmp(first, last) == 0,
             is_it = strcmp(last, json_text(answer, "at.txid", "")) == 0;

        table_cell(&t, is_it ? COLOUR_GOOD : COLOUR_NONE, "%s%s%s%s", is_one ? "" : first,
                   is_one ? "" : "-", last, is_it ? " <" : "");
        table_cell(&t, COLOUR_NONE, "%s", time_text(time_at(c, "time"), time));
        table_cell(&t, COLOUR_NONE, "%lld", json_number(c, "node_id", 0));
        if (json_is_integer(json_at(c, "pages_written"))) {
            table_cell(&t, COLOUR_NONE, "%lld", json_number(c, "pages_written", 0));
        } else {
            table_cell(&t, COLOUR_NONE, "many (%lld MiB)", json_number(c, "record_bytes", 0) >> 20);
        }
        table_cell(&t, COLOUR_NONE, "%lld", json_number(c, "pages", 0));
        table_cell(&t, COLOUR_NONE, "%s", json_text(c, "by", ""));
        table_cell(&t, COLOUR_NONE, "%s", json_text(c, "label", ""));
    }
    if (json_array_size(list) > 0) {
        putchar('\n');
        table_print(&t, stdout);
    }
    table_close(&t);
}

/* Nodes that refuse for the same reason are named once.
 * A user of the group has no token for the other nodes, so their refusals are left out if one node has answered. */
static json_t *collect_answers(const struct targets *t, const struct fetch *f)
{
    json_t *answers = must(json_array());
    const char *said = "";
    bool has_answer = false;

    for (unsigned i = 0; i < t->n; i++) {
        has_answer |= f[i].code == 200;
    }
    for (unsigned i = 0; i < t->n; i++) {
        bool lacks_token = strcmp(json_text(f[i].json, "error.code", ""), "token_needed") == 0;
        const char *why = f[i].code == 0 ? f[i].error
                                         : json_text(f[i].json, "error.message", "no reason given");

        if (f[i].code == 200 && f[i].json != NULL) {
            json_array_append(answers, f[i].json);
        } else if (strcmp(why, said) != 0 && !(has_answer && lacks_token)) {
            complain("%s: %s", t->http[i], why);
            said = why;
        }
    }
    return answers;
}

static int ask_database(const struct targets *t, const struct args *a, unsigned count,
                        unsigned timeout_s)
{
    char *at = url_encode(a->at != NULL ? a->at : "");
    char *query = format("/history?count=%u%s%s", count, a->at != NULL ? "&at=" : "", at);
    char *route = database_route(a->words[0], query);
    struct fetch f[MEMBERS_MAX];
    json_t *answers, *fullest = NULL;
    int rc = CLI_UNREACHABLE;

    targets_ask(t, route, f);
    answers = collect_answers(t, f);
    for (unsigned i = 0; i < t->n; i++) {
        rc = f[i].code == 200 ? CLI_OK : f[i].code != 0 && rc != CLI_OK ? CLI_REFUSED : rc;
        if (json_array_size(json_at(f[i].json, "transactions")) >
            json_array_size(json_at(fullest, "transactions"))) {
            fullest = f[i].json;
        }
    }
    if (rc == CLI_OK && a->n_tables > 0) {
        rc = history_of_tables(t, f, a, count, timeout_s);
    } else if (rc == CLI_OK && a->json) {
        print_json(must(json_pack("{s:O}", "nodes", answers)));
    } else if (rc == CLI_OK) {
        show_stretches(answers);
        show_transactions(fullest);
        fflush(stdout);
        fputs("To see how many rows they changed in a table, add --table NAME.\n", stderr);
    }
    json_decref(answers);
    targets_forget(t, f);
    free(route);
    free(query);
    free(at);
    return rc;
}

/* ---- The command --------------------------------------------------------------------------- */

static int check_options(struct args *a, unsigned *count)
{
    const char *wrong;

    if (a->count != NULL && !parse_number(a->count, 1, COUNT_MAX, count)) {
        wrong = "--count must be a number from 1 to 1000";
    } else if ((a->at != NULL || a->count != NULL || a->n_tables > 0) &&
               (a->words[0] == NULL || a->archive != NULL || a->verify)) {
        wrong = "--table, --at and --count are for one database in the nodes' history";
    } else if (a->cluster != NULL && a->archive == NULL && !a->verify) {
        wrong = "--cluster needs --from or --verify";
    } else if (a->words[1] != NULL) {
        wrong = "name one database";
    } else {
        wrong = at_resolve(a);
    }
    if (wrong != NULL) {
        complain("history: %s", wrong);
    }
    return wrong == NULL && (a->words[0] == NULL || databases_check_text("history", a->words[0]))
               ? CLI_OK
               : CLI_USAGE;
}

int cmd_history(int argc, char **argv)
{
    unsigned count = 20, timeout_s = ASK_S;
    struct targets t = {0};
    struct args a;
    int rc = args_parse(&a, argc, argv,
                        ARG_MAY_WORD | ARG_DATABASE | ARG_AT | ARG_COUNT | ARG_ARCHIVE | ARG_CLUSTER |
                            ARG_ARCHIVE_KEYS | ARG_VERIFY | ARG_TABLE | ARG_WHERE | ARG_TIMEOUT |
                            ARG_OUTPUT,
                        "history", usage);

    if (rc != -1) {
        return rc;
    }
    args_place_database(&a, 0);
    rc = check_options(&a, &count);
    rc = rc == CLI_OK ? args_timeout(&a, "history", &timeout_s) : rc;
    if (rc != CLI_OK || a.archive != NULL) {
        return rc != CLI_OK ? rc : history_of_archive(a.archive, &a);
    }
    fetch_give_up_after(timeout_s);
    rc = targets_find(&t, &a);
    if (rc == CLI_OK) {
        rc = a.words[0] != NULL && !a.verify ? ask_database(&t, &a, count, timeout_s)
                                             : ask_status(&t, &a);
    }
    targets_close(&t);
    return rc;
}
