/* flotilla resync: order a follower to fetch the pages in which it differs
 * from the leader, and watch until it has. (--from is another matter: undecided.h.)
 *
 *   1. find the leader; note the newest resync that the follower tells
 *   2. POST /_raft/force-resync; if that node no longer leads, ask the one that
 *      it names, once
 *   3. poll its /_raft/resync_stats: newer records with it as the target are
 *      ours, one per database; done when there are as many as databases and
 *      none runs, or when nothing new was seen for a while after some have
 *      ended (one may have failed, or its database have been dropped meanwhile)
 *
 * The follower may take the pages from another node than the leader, so it is
 * asked itself. If its HTTP is not found, the leader is asked: it knows only of
 * what it sends.
 *
 * A node keeps the last 16 records: with more databases than that, the early
 * ones are not listed, and its status tells how many are left. If the node that
 * is asked ends on the way, the outcome is not known here, and the exit code
 * says so. */
#include <stdlib.h>
#include <string.h>

#include "cli/base/databases.h"
#include "cli/base/leader.h"
#include "cli/base/login.h"
#include "cli/base/progress.h"
#include "cli/status/undecided.h"

#define POLL_MS 200
#define QUIET_MS 3000  /* nothing new: no further database will come */
#define BEGIN_MS 10000 /* within which the first one must have begun */
#define SILENT_MS 120000
#define BACK_OFF_MS 5000
#define TIMEOUT_S 3600
#define RECORDS_MAX 16 /* that a node keeps */

static const char usage[] =
    "usage: flotilla resync --target ADDRESS-OR-NUMBER [--leader HOST:PORT]\n"
    "                       [--dir D | --nodes HOST:PORT,…] [--timeout S]\n"
    "                       [-o table|json]\n"
    "       flotilla resync --from NUMBER DATABASE [--dir D | --nodes HOST:PORT,…]\n"
    "                       [--timeout S] [-o table|json]\n"
    "\n"
    "Send a follower the pages in which it differs from the leader. Or, where\n"
    "'flotilla status' says that the copies of a database were changed while the\n"
    "nodes were down: choose the right copy. The others are set aside.\n"
    "\n"
    "  --target T       the follower: its address for peers, or its number\n"
    "  --node N         the same, by its number\n"
    "  --from N         the number of the node whose copy of DATABASE is right\n"
    "  --leader A       the leader's HTTP address; detected if not given\n"
    "  --timeout S      seconds to wait for it to finish (default 3600)\n"
    "  -o, --output F   table (default) or json\n"
    "\n"
    "Exit code 0 if all databases were resynced, 1 if refused or failed, 3 if\n"
    "no node answers, 4 if the wait timed out.\n";

struct resync
{
    const char *target;
    char *http;   /* the leader's */
    char *asked;  /* whose records are read: the follower's, or the leader's */
    json_t *sync; /* the leader's sync-status before */
    long long id; /* the follower's number, from the answer */
    size_t n_expected;
    long long n_left; /* of more than RECORDS_MAX: those that the follower has still to do */
    char *since;     /* records begun later are ours */
    json_t *records; /* ours, newest first; owned */
};

static const char stats_path[] = "/_raft/resync_stats";

/* ---- Whom to ask --------------------------------------------------------- */

/* As the leader knows it; NULL: it does not. */
static json_t *find_follower(const struct resync *r)
{
    json_t *list = json_at(r->sync, "followers");
    unsigned id = 0;

    (void)parse_number(r->target, 1, 65535, &id);
    for (size_t i = 0; i < json_array_size(list); i++) {
        json_t *m = json_array_get(list, i);

        if (json_number(m, "id", 0) == id ||
            strcmp(json_text(m, "address", ""), r->target) == 0) {
            return m;
        }
    }
    return NULL;
}

static bool is_node(const char *http, long long id)
{
    json_t *doc = NULL;
    bool yes;

    cli_quiet = true;
    yes = get_document(http, "/status", &doc) == CLI_OK &&
          json_number(doc, "node_id", 0) == id;
    cli_quiet = false;
    json_decref(doc);
    return yes;
}

/* The follower's HTTP is one port above its address for peers, unless it was
 * told otherwise; malloc'd. The leader's if it is not there. */
static char *whom_to_ask(const struct resync *r)
{
    json_t *m = find_follower(r);
    const char *address = json_text(m, "address", "");
    const char *colon = strrchr(address, ':');
    unsigned port;
    char *guess, *http;

    if (colon == NULL || !parse_number(colon + 1, 1, 65534, &port)) {
        return format("%s", r->http);
    }
    guess = format("%.*s:%u", (int)(colon - address), address, port + 1);
    http = login_follow(r->http, guess);
    free(guess);
    if (http == NULL || !is_node(http, json_number(m, "id", 0))) {
        free(http);
        http = format("%s", r->http);
    }
    return http;
}

/* ---- The order ----------------------------------------------------------- */

/* The newest record's beginning. RFC 3339 in UTC compares as text. */
static int note_newest(struct resync *r)
{
    json_t *doc = NULL;
    int rc = get_document(r->asked, stats_path, &doc);
    json_t *last = json_at(doc, "last");

    if (rc != CLI_OK) {
        return rc;
    }
    free(r->since);
    r->since = must(strdup(""));
    for (size_t i = 0; i < json_array_size(last); i++) {
        const char *at =
            json_text(json_array_get(last, i), "started_at", "");

        if (strcmp(at, r->since) > 0) {
            free(r->since);
            r->since = must(strdup(at));
        }
    }
    json_decref(doc);
    return CLI_OK;
}

static void post(const struct resync *r, struct fetch *f)
{
    char *target = url_encode(r->target);
    char *path = format("/_raft/force-resync?target=%s", target);

    fetch_init(f, r->http, path);
    f->post = true;
    fetch_all(f, 1);
    free(path);
    free(target);
}

/* What the answer to the order means. *next: another node to ask, malloc'd. */
static int judge_answer(struct resync *r, const struct fetch *f, char **next)
{
    const char *http = json_text(f->json, "error.leader.http", NULL);

    if (f->code == 202) {
        r->id = json_number(f->json, "target.id", 0);
        return CLI_OK;
    }
    if (f->code == 0) {
        complain("%s: %s", r->http, f->error);
        return f->timed_out ? CLI_TIMEOUT : CLI_UNREACHABLE;
    }
    if (f->code == 409 && http != NULL && strcmp(http, r->http) != 0 &&
        strcmp(json_text(f->json, "error.code", ""), "not_leader") == 0) {
        *next = login_follow(r->http, http);
    }
    complain("%s refused (HTTP %ld): %s", r->http, f->code,
             json_text(f->json, "error.message", "no reason given"));
    return CLI_REFUSED;
}

static int order_once(struct resync *r, char **next)
{
    struct fetch f;
    int rc;

    free(r->asked);
    r->asked = whom_to_ask(r);
    rc = note_newest(r);
    if (rc != CLI_OK) {
        return rc;
    }
    post(r, &f);
    rc = judge_answer(r, &f, next);
    fetch_close(&f);
    return rc;
}

static int order(struct resync *r)
{
    char *next = NULL;
    int rc = order_once(r, &next);

    if (next != NULL) {
        fprintf(stderr, "asking %s, which leads now\n", next);
        free(r->http);
        r->http = next;
        next = NULL;
        rc = order_once(r, &next);
        free(next);
    }
    return rc;
}

/* ---- Watching ------------------------------------------------------------ */

static bool is_ours(const struct resync *r, json_t *record)
{
    return json_number(record, "target", -1) == r->id &&
           strcmp(json_text(record, "started_at", ""), r->since) > 0;
}

static size_t count(json_t *records, const char *result)
{
    size_t n = 0;

    for (size_t i = 0; i < json_array_size(records); i++) {
        n += strcmp(json_text(json_array_get(records, i), "result", ""),
                    result) == 0;
    }
    return n;
}

/* Once for each database, as soon as its end is seen. */
static void tell_progress(const struct resync *r, size_t n_told)
{
    size_t n = json_array_size(r->records);

    for (size_t i = n_told; i < n; i++) {
        json_t *x = json_array_get(r->records, n - 1 - i);

        fprintf(stderr, "%s: %s, node %lld to node %lld\n",
                json_text(x, "database", "?"), json_text(x, "reason", "?"),
                json_number(x, "source", 0), json_number(x, "target", 0));
    }
}

static uint64_t database_size(const struct resync *r, const char *name)
{
    return (uint64_t)json_number(json_database(r->sync, name), "size_bytes", 0);
}

/* The records of this order that a node has, newest first. Returns as get_document does. */
static int ask_records(const struct resync *r, const char *http, json_t **records)
{
    json_t *doc = NULL, *ours, *last;
    int rc = get_document(http, stats_path, &doc);

    if (rc != CLI_OK) {
        return rc;
    }
    ours = must(json_array());
    last = json_at(doc, "last");
    for (size_t i = 0; i < json_array_size(last); i++) {
        if (is_ours(r, json_array_get(last, i))) {
            json_array_append(ours, json_array_get(last, i));
        }
    }
    json_decref(doc);
    *records = ours;
    return CLI_OK;
}

/* In between: what was compared of all databases, on a terminal. Until its end
 * only the source knows that: the leader, as a rule. */
static void tell_compared(const struct resync *r, struct progress *p)
{
    json_t *list = json_at(r->sync, "databases"), *records = NULL;
    uint64_t done = 0, total = 0;

    if (!p->shown) {
        return;
    }
    cli_quiet = true;
    (void)ask_records(r, r->http, &records);
    cli_quiet = false;
    for (size_t i = 0; i < json_array_size(list); i++) {
        total += (uint64_t)json_number(json_array_get(list, i), "size_bytes",
                                       0);
    }
    for (size_t i = 0; i < json_array_size(records); i++) {
        json_t *x = json_array_get(records, i);
        json_t *d = json_database(r->sync, json_text(x, "database", ""));

        done += (uint64_t)json_number(x, "pages_compared", 0) *
                (uint64_t)json_number(d, "page_size", 0);
    }
    json_decref(records);
    progress_tell(p, done < total ? done : total, total);
}

static int poll_once(struct resync *r)
{
    json_t *records = NULL, *status = NULL;
    int rc = ask_records(r, r->asked, &records);

    if (rc != CLI_OK) {
        return rc;
    }
    json_decref(r->records);
    r->records = records;
    if (r->n_expected > RECORDS_MAX && get_document(r->asked, "/status", &status) == CLI_OK) {
        r->n_left = json_number(status, "database_summary.unchecked", 0) +
                    json_number(status, "database_summary.sick", 0);
    }
    json_decref(status);
    return CLI_OK;
}

/* A node answers late while the resync fills its link, and each request takes bandwidth from it. */
static int poll_patiently(struct resync *r, uint64_t end)
{
    uint64_t since = now_ms();
    int rc = poll_once(r);

    while (rc == CLI_TIMEOUT && now_ms() + BACK_OFF_MS < end && now_ms() - since < SILENT_MS) {
        fprintf(stderr, "asking again: the resync may be filling that node's link\n");
        sleep_ms(BACK_OFF_MS);
        rc = poll_once(r);
    }
    return rc;
}

static size_t expected(const struct resync *r)
{
    return r->n_expected < RECORDS_MAX ? r->n_expected : RECORDS_MAX;
}

/* A failed one is tried again by the follower, so it gets the same while. */
static bool is_over(const struct resync *r, uint64_t quiet_ms)
{
    size_t n = json_array_size(r->records);

    if (n == 0 || count(r->records, "running") > 0) {
        return false;
    }
    return quiet_ms > QUIET_MS ||
           (n >= expected(r) && r->n_left == 0 && count(r->records, "failed") == 0);
}

/* CLI_OK at the end; CLI_TIMEOUT after a complaint. */
static int watch(struct resync *r, unsigned timeout_s)
{
    uint64_t begin = now_ms(), changed = begin, end = begin + (uint64_t)timeout_s * 1000;
    struct progress p;
    size_t n_seen = 0;

    progress_begin(&p, "comparing with the leader");
    while (now_ms() < end) {
        long long n_left = r->n_left;
        size_t n;

        if (poll_patiently(r, end) != CLI_OK) {
            progress_end(&p);
            return CLI_TIMEOUT; /* the resync was ordered, and its outcome is unknown */
        }
        n = json_array_size(r->records);
        if (n > n_seen || n_left != r->n_left || count(r->records, "running") > 0) {
            changed = now_ms();
        }
        if (n > n_seen) {
            progress_end(&p);
        }
        tell_progress(r, n_seen);
        tell_compared(r, &p);
        n_seen = n > n_seen ? n : n_seen;
        if (is_over(r, now_ms() - changed)) {
            progress_end(&p);
            return CLI_OK;
        }
        if (n_seen == 0 && now_ms() - begin > BEGIN_MS) {
            break;
        }
        sleep_ms(POLL_MS);
    }
    progress_end(&p);
    complain("the resync was requested, but %s after %u s; see '%s sync-status'",
             n_seen == 0 ? "has not begun" : "is still running",
             (unsigned)((now_ms() - begin) / 1000), cli_program);
    return CLI_TIMEOUT;
}

/* ---- The result ---------------------------------------------------------- */

static void show_table(const struct resync *r)
{
    static const char *const headers[] = {"DATABASE", "RESULT", "COMPARED",
                                          "PAGES",    "SENT",   "SIZE",
                                          "TIME",     "ERROR"};
    struct table t;

    table_init(&t, 8, headers);
    for (size_t i = json_array_size(r->records); i-- > 0;) {
        json_t *x = json_array_get(r->records, i);
        const char *name = json_text(x, "database", "?");
        const char *result = json_text(x, "result", "?");
        char *sent = format_bytes((uint64_t)json_number(x, "bytes_sent", 0));
        char *size = json_database(r->sync, name) != NULL ? format_bytes(database_size(r, name))
                                                          : format("%s", "");

        table_cell(&t, COLOUR_NONE, "%s", name);
        table_cell(&t,
                   strcmp(result, "finished") == 0 ? COLOUR_GOOD : COLOUR_BAD,
                   "%s", result);
        table_cell(&t, COLOUR_NONE, "%lld",
                   json_number(x, "pages_compared", 0));
        table_cell(&t, COLOUR_NONE, "%lld", json_number(x, "pages_sent", 0));
        table_cell(&t, COLOUR_NONE, "%s", sent);
        table_cell(&t, COLOUR_NONE, "%s", size);
        table_cell(&t, COLOUR_NONE, "%lld ms",
                   json_number(x, "duration_ms", 0));
        table_cell(&t, COLOUR_NONE, "%s", json_text(x, "error", ""));
        free(sent);
        free(size);
    }
    table_print(&t, stdout);
    table_close(&t);
}

static void show(const struct resync *r, bool as_json)
{
    if (as_json) {
        json_dumpf(r->records, stdout, JSON_DUMP_FLAGS);
        putchar('\n');
    } else {
        show_table(r);
    }
}

static bool has_record(const struct resync *r, const char *name)
{
    for (size_t i = 0; i < json_array_size(r->records); i++) {
        if (strcmp(json_text(json_array_get(r->records, i), "database", ""), name) == 0) {
            return true;
        }
    }
    return false;
}

/* Each database needs a record, unless it was dropped meanwhile. A node keeps only RECORDS_MAX
 * records, so with more databases this cannot be checked. */
static int check_complete(const struct resync *r)
{
    json_t *list = json_at(r->sync, "databases"), *status = NULL;
    int rc = CLI_OK;

    if (r->n_expected > RECORDS_MAX) {
        return CLI_OK;
    }
    if (get_document(r->asked, "/status", &status) != CLI_OK) {
        return CLI_TIMEOUT;
    }
    for (size_t i = 0; i < json_array_size(list); i++) {
        const char *name = json_text(json_array_get(list, i), "name", "");

        if (!has_record(r, name) && json_database(status, name) != NULL) {
            complain("no resync of %s was seen: it may be waiting for a transaction to end, or no "
                     "other node has a good copy; see '%s status'", name, cli_program);
            rc = CLI_TIMEOUT;
        }
    }
    json_decref(status);
    return rc;
}

static int run(struct resync *r, const struct args *a, unsigned timeout_s)
{
    int rc = leader_find(a, &r->http, &r->sync);

    if (rc != CLI_OK) {
        return rc;
    }
    r->n_expected = databases_total(r->sync);
    rc = order(r);
    if (rc != CLI_OK) {
        return rc;
    }
    if (r->n_expected == 0) {
        fprintf(stderr, "there is no database yet\n");
        return CLI_OK;
    }
    rc = watch(r, timeout_s);
    if (r->records != NULL) {
        show(r, a->json);
    }
    if (rc == CLI_OK && r->n_left > 0) {
        complain("%lld databases are not done yet; the resync continues: see '%s status'",
                 r->n_left, cli_program);
        rc = CLI_TIMEOUT;
    } else if (rc == CLI_OK && count(r->records, "failed") > 0) {
        rc = CLI_REFUSED;
    }
    return rc == CLI_OK ? check_complete(r) : rc;
}

int cmd_resync(int argc, char **argv)
{
    struct resync r = {0};
    unsigned timeout_s = TIMEOUT_S;
    char number[16];
    struct args a;
    int rc = args_parse(&a, argc, argv,
                        ARG_TARGET | ARG_NODE | ARG_LEADER | ARG_WHERE |
                            ARG_OUTPUT | ARG_TIMEOUT | ARG_FROM | ARG_DATABASE |
                            ARG_MAY_WORD,
                        "resync", usage);

    if (rc != -1) {
        return rc;
    }
    args_place_database(&a, 0);
    if (a.node != 0 && a.target == NULL) {
        snprintf(number, sizeof number, "%u", a.node);
        a.target = number;
    }
    if ((a.from != 0) != (a.words[0] != NULL) ||
        (a.from != 0) == (a.target != NULL)) {
        complain("resync: name a follower with --target ADDRESS-OR-NUMBER, or the right copy of a "
                 "database with --from NUMBER DATABASE");
        return CLI_USAGE;
    }
    if (args_timeout(&a, "resync", &timeout_s) != CLI_OK) {
        return CLI_USAGE;
    }
    if (a.from != 0) {
        return undecided_decide(&a, timeout_s);
    }
    r.target = a.target;
    rc = run(&r, &a, timeout_s);
    json_decref(r.records);
    json_decref(r.sync);
    free(r.since);
    free(r.asked);
    free(r.http);
    return rc;
}
