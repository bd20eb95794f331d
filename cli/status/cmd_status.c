/* flotilla status: every node on one line, each as it sees itself.
 *
 * INDEX and APPLIED count the entries of raft's log that are committed and
 * applied; LAG is how many a node has still to apply of what the most advanced
 * of the nodes asked knows to be committed ("trails leader by"). HEALTH is what
 * the node says: the leader judges all members, another node only itself. */
#include <stdlib.h>
#include <string.h>

#include "cli/base/databases.h"
#include "cli/base/fetch.h"
#include "cli/backup/history.h"
#include "cli/status/large_text.h"
#include "cli/base/login.h"
#include "cli/base/roster.h"
#include "cli/status/sickness.h"
#include "cli/base/status_databases.h"
#include "cli/status/status_local_files.h"
#include "cli/status/status_members.h"
#include "cli/status/status_programs.h"
#include "cli/status/status_schemas.h"
#include "cli/base/targets.h"
#include "cli/status/undecided.h"
#include "cli/status/warnings.h"

#define DATABASES_SHOWN 3
#define ERRORS_BYTES 1000 /* about */

static const char usage[] =
    "usage: flotilla status [--databases] [--dir D | --nodes HOST:PORT,… [--all]]\n"
    "                       [--timeout S] [-o table|json]\n"
    "\n"
    "Show the state of every node.\n"
    "\n"
    "  --databases      list all databases, too: size, last transaction, state\n"
    "  --all            with --nodes: ask the other members too\n"
    "  --timeout S      seconds to wait for answers (default 5)\n"
    "  -o, --output F   table (default) or json\n"
    "\n"
    "Exit code 0 if all nodes answer, are ready and report no error, no member is\n"
    "missing or sick, and no program is down; 1 if not; 3 if none answers.\n";

/* A list that grows: "a; b". */
static void add(char **list, const char *separator, char *item)
{
    char *longer = (*list)[0] != '\0'
                       ? format("%s%s%s", *list, separator, item)
                       : format("%s", item);

    free(*list);
    free(item);
    *list = longer;
}

static char *databases_text(json_t *doc)
{
    json_t *list = json_at(doc, "databases");
    char *text = must(strdup(""));
    size_t n = json_array_size(list);

    for (size_t i = 0; i < n && i < DATABASES_SHOWN; i++) {
        json_t *d = json_array_get(list, i);

        add(&text, ", ",
            format("%s %s", json_text(d, "name", "?"),
                   json_text(d, "txid", "?")));
    }
    n = n < DATABASES_SHOWN ? n : DATABASES_SHOWN;
    if (databases_total(doc) > n) {
        add(&text, ", ", format(n > 0 ? "%zu more" : "%zu unused", databases_total(doc) - n));
    }
    return text;
}

static void add_database_errors(char **text, json_t *doc)
{
    json_t *list = json_at(doc, "databases");

    for (size_t i = 0; i < json_array_size(list); i++) {
        json_t *d = json_array_get(list, i);
        long long pid = json_number(d, "stuck_pid", 0);

        if (strlen(*text) > ERRORS_BYTES) {
            add(text, "; ", format("and maybe more: see --databases"));
            break;
        }
        if (json_is_object(json_at(d, "undecided"))) {
            add(text, "; ",
                format("%s undecided", json_text(d, "name", "?")));
        } else if (strcmp(json_text(d, "health", ""), "desynced") == 0) {
            add(text, "; ",
                format("%s desynced (%s)", json_text(d, "name", "?"),
                       json_text(d, "state", "?")));
        } else if (json_flag(d, "sick") && json_is_string(json_at(d, "remedy")) && pid == 0) {
            add(text, "; ", format("%s: %s", json_text(d, "name", "?"), json_text(d, "remedy", "")));
        }
        if (pid != 0) {
            add(text, "; ",
                format("%s held by process %lld", json_text(d, "name", "?"),
                       pid));
        }
        if (json_is_object(json_at(d, "held_commit"))) {
            add(text, "; ",
                format("%s: process %lld has waited %lld s for the outcome of its COMMIT",
                       json_text(d, "name", "?"), json_number(d, "held_commit.pid", 0),
                       json_number(d, "held_commit.waited_ms", 0) / 1000));
        }
    }
}

/* Malloc'd; "" when nothing is wrong. */
static char *errors_text(const struct fetch *f)
{
    char *text = must(strdup(""));
    const char *why = json_text(f->json, "ready_reason", "");

    if (f->code == 0) {
        add(&text, "; ", format("%s%s", f->lacks_rights ? "" : "cannot reach: ", f->error));
        return text;
    }
    if (f->code != 200 || !json_is_object(f->json)) {
        add(&text, "; ", format("answered with HTTP %ld: %s", f->code,
                                json_text(f->json, "error.message", "no reason given")));
        return text;
    }
    if (!json_flag(f->json, "live")) {
        add(&text, "; ", format("raft failed: restart it"));
    }
    if (json_at(f->json, "leader.id") == NULL) {
        add(&text, "; ", format("no leader"));
    }
    if (!json_flag(f->json, "ready") && why[0] != '\0' &&
        !undecided_any(f->json)) { /* told below, at length */
        add(&text, "; ", format("%s", why));
    }
    if (json_flag(f->json, "disk_low")) {
        add(&text, "; ", format("disk low"));
    }
    if (json_flag(f->json, "log_full")) {
        add(&text, "; ", format("its log cannot be compacted"));
    }
    if (json_is_string(json_at(f->json, "archive.problem"))) {
        add(&text, "; ", format("archive %s", json_text(f->json, "archive.problem", "?")));
    }
    add_database_errors(&text, f->json);
    return text;
}

static bool usable(const struct fetch *f)
{
    return f->code == 200 && json_is_object(f->json);
}

static long long lag_of(const struct fetch *f, long long committed)
{
    long long applied = json_number(f->json, "last_applied", 0);

    return applied < committed ? committed - applied : 0;
}

/* The member that sent this status; NULL if that node is not a member yet. */
static json_t *own_member(json_t *doc)
{
    json_t *list = json_at(doc, "members");

    for (size_t i = 0; i < json_array_size(list); i++) {
        json_t *m = json_array_get(list, i);

        if (json_flag(m, "self")) {
            return m;
        }
    }
    return NULL;
}

static const char *role_of(json_t *doc)
{
    return strcmp(json_text(own_member(doc), "role", ""), "stand-by") == 0 ? "standby" : json_text(doc, "raft_state", "?");
}

/* All but the last cell of a node that gave no document. */
static void add_unknown(struct table *t, const struct fetch *f, unsigned id)
{
    if (id != 0) {
        table_cell(t, COLOUR_NONE, "%u", id);
    } else {
        table_cell(t, COLOUR_NONE, "?");
    }
    table_cell(t, COLOUR_NONE, "%s", f->base);
    for (unsigned i = 2; i < 8; i++) {
        table_cell(t, COLOUR_NONE, "%s", "");
    }
    table_cell(t, COLOUR_BAD, f->lacks_rights ? "?" : "no");
    table_cell(t, COLOUR_BAD, "unknown");
}

static void add_row(struct table *t, const struct fetch *f, unsigned id, long long committed)
{
    char *databases = databases_text(f->json);
    char *errors = errors_text(f);
    const char *health = json_text(f->json, "status", "?");
    bool ready = json_flag(f->json, "ready");

    if (!usable(f)) {
        add_unknown(t, f, id);
    } else {
        long long lag = lag_of(f, committed);

        table_cell(t, COLOUR_NONE, "%lld", json_number(f->json, "node_id", 0));
        table_cell(t, COLOUR_NONE, "%s", json_text(own_member(f->json), "address", "?"));
        table_cell(t, COLOUR_NONE, "%s", role_of(f->json));
        table_cell(t, COLOUR_NONE, "%lld", json_number(f->json, "term", 0));
        table_cell(t, COLOUR_NONE, "%lld",
                   json_number(f->json, "commit_index", 0));
        table_cell(t, COLOUR_NONE, "%lld",
                   json_number(f->json, "last_applied", 0));
        table_cell(t, COLOUR_NONE, "%lld", lag);
        table_cell(t, COLOUR_NONE, "%s", databases);
        table_cell(t, ready ? COLOUR_GOOD : COLOUR_BAD, ready ? "yes" : "no");
        table_cell(t,
                   strcmp(health, "healthy") == 0 ? COLOUR_GOOD : COLOUR_WARN,
                   "%s", health);
    }
    table_cell(t, errors[0] != '\0' ? COLOUR_BAD : COLOUR_NONE, "%s", errors);
    free(databases);
    free(errors);
}

static void show_table(const struct fetch *f, const struct targets *t,
                       long long committed)
{
    static const char *const headers[] = {
        "NODE", "ADDRESS",        "ROLE",  "TERM",   "INDEX", "APPLIED",
        "LAG",  "DATABASES/TXID", "READY", "HEALTH", "ERRORS"};
    struct table table;

    table_init(&table, 11, headers);
    for (unsigned i = 0; i < t->n; i++) {
        add_row(&table, &f[i], t->id[i], committed);
    }
    table_print(&table, stdout);
    table_close(&table);
}

/* Under the table, for they are no errors: what is on one node only. */
static void show_files(const struct fetch *f, unsigned n)
{
    for (unsigned i = 0; i < n; i++) {
        json_t *list = json_at(f[i].json, "files");

        for (size_t k = 0; k < json_array_size(list); k++) {
            json_t *file = json_array_get(list, k);

            printf("%snode %lld: %s  %s\n",
                   k == 0 ? "\nOnly on " : "        ",
                   json_number(f[i].json, "node_id", 0), json_text(file, "name", "?"),
                   json_text(file, "state", "?"));
        }
    }
}

/* The node that knows best whether writes work: the newest leader, or else one that has a leader. NULL: none says. */
static const struct fetch *best_informed(const struct fetch *f, unsigned n)
{
    const struct fetch *best = NULL;
    long long best_rank = -1;

    for (unsigned i = 0; i < n; i++) {
        long long rank = json_flag(f[i].json, "is_leader") ? 2 + json_number(f[i].json, "term", 0)
                                                           : json_at(f[i].json, "leader.id") != NULL;

        if (json_is_object(json_at(f[i].json, "writes")) && rank > best_rank) {
            best = &f[i];
            best_rank = rank;
        }
    }
    return best;
}

static void show_json(const struct fetch *f, const struct targets *t,
                      long long committed, json_t *missing, json_t *sick, bool healthy,
                      bool databases)
{
    json_t *nodes = must(json_array());
    json_t *doc, *programs = programs_among(f, t->n);
    const struct fetch *informed = best_informed(f, t->n);

    for (unsigned i = 0; i < t->n; i++) {
        char *errors = errors_text(&f[i]);
        bool ok = usable(&f[i]);

        json_array_append_new(
            nodes,
            must(json_pack("{s:s, s:b, s:o, s:o, s:O?}", "http", t->http[i],
                           "reachable", f[i].code != 0, "errors",
                           errors[0] != '\0' ? json_string(errors)
                                             : json_null(),
                           "lag",
                           ok ? json_integer(lag_of(&f[i], committed))
                              : json_null(),
                           "status", ok ? f[i].json : NULL)));
        free(errors);
    }
    doc = must(json_pack("{s:b, s:o, s:O, s:O}", "healthy", healthy, "nodes", nodes, "missing", missing,
                         "sick", sick));
    json_object_set_new(doc, "programs", programs != NULL ? json_incref(programs) : json_array());
    json_object_set(doc, "writes", informed != NULL ? json_at(informed->json, "writes") : json_null());
    if (databases) {
        json_object_set_new(doc, "databases", status_databases_json(f, t->n));
    }
    json_dumpf(doc, stdout, JSON_DUMP_FLAGS);
    putchar('\n');
    json_decref(doc);
}

/* All of the nodes' documents, judged together. */
static int judge(const struct fetch *f, unsigned n, long long *committed)
{
    unsigned n_reached = 0, n_well = 0;

    *committed = 0;
    for (unsigned i = 0; i < n; i++) {
        long long index = json_number(f[i].json, "commit_index", 0);

        n_reached += f[i].code != 0;
        n_well += json_flag(f[i].json, "well");
        *committed = index > *committed ? index : *committed;
    }
    return n_reached == 0 ? CLI_UNREACHABLE
           : n_well == n  ? CLI_OK
                          : CLI_REFUSED;
}

/* The table has room for some of them. */
static void show_databases(const struct fetch *f, unsigned n, bool all)
{
    size_t most = 0;

    for (unsigned i = 0; i < n; i++) {
        size_t has = databases_total(f[i].json);

        most = has > most ? has : most;
    }
    if (all) {
        status_databases_show(f, n);
    } else if (most > DATABASES_SHOWN) {
        printf("\nAll databases: %s status --databases\n", cli_program);
    }
}

static bool writes_work(const struct fetch *f)
{
    return strcmp(json_text(f->json, "writes.state", "work"), "work") == 0;
}

static void show_refusal(const struct fetch *f, const char *why)
{
    say(stdout, "Node %lld says: %s.%s%s\n", json_number(f->json, "node_id", 0), json_text(f->json, "writes.headline", ""),
        why[0] != '\0' ? " " : "", why);
}

/* The first lines of the page, and the nodes that see it differently. */
static void show_writes(const struct fetch *f, unsigned n)
{
    const struct fetch *best = best_informed(f, n);
    const char *margin = best != NULL ? json_text(best->json, "writes.margin", NULL) : NULL;

    if (best == NULL) {
        return;
    }
    putchar('\n');
    if (writes_work(best)) {
        say(stdout, "%s.%s", json_text(best->json, "writes.headline", ""), margin != NULL ? " " : "\n");
    } else {
        show_refusal(best, json_text(best->json, "writes.why", ""));
    }
    if (margin != NULL) {
        say(stdout, "%s.\n", margin);
    }
    for (unsigned i = 0; i < n; i++) {
        if (!writes_work(&f[i]) && !json_equal(json_at(f[i].json, "writes.state"), json_at(best->json, "writes.state"))) {
            show_refusal(&f[i], ""); /* its row has the cause */
        }
    }
}

static void show(const struct fetch *f, const struct targets *t, long long committed,
                 json_t *missing, json_t *sick, const struct args *a)
{
    show_table(f, t, committed);
    show_writes(f, t->n);
    status_members_show(t, f, missing);
    sickness_show(sick);
    programs_write(stdout, programs_among(f, t->n));
    show_databases(f, t->n, a->databases);
    show_files(f, t->n);
    status_local_files_show(f, t->n);
    status_schemas_show(f, t->n);
    undecided_show(f, t->n, a);
    for (unsigned i = 0; i < t->n; i++) {
        large_write(stdout, f[i].json);
    }
    history_summarise(f, t->n);
    warnings_show(f, t->n);
}

static int run(const struct args *a)
{
    struct fetch f[MEMBERS_MAX];
    struct targets t;
    long long committed;
    json_t *missing, *sick;
    int rc = targets_find(&t, a);

    if (rc == CLI_OK) {
        targets_ask(&t, "/status", f);
        roster_complete(&t, f, FETCH_CONNECT_MS);
        missing = status_members_missing(f, t.n);
        sick = must(json_array());
        for (unsigned i = 0; i < t.n; i++) {
            sickness_gather(sick, f[i].json);
        }
        rc = judge(f, t.n, &committed);
        if (rc == CLI_OK && json_object_size(missing) + json_array_size(sick) > 0) {
            rc = CLI_REFUSED;
        }
        if (rc == CLI_OK && programs_have_problem(programs_among(f, t.n))) {
            rc = CLI_REFUSED;
        }
        if (a->databases && !databases_complete(f, t.n)) {
            rc = CLI_REFUSED;
        }
        if (a->json) {
            show_json(f, &t, committed, missing, sick, rc == CLI_OK, a->databases);
        } else {
            show(f, &t, committed, missing, sick, a);
        }
        json_decref(missing);
        json_decref(sick);
        if (rc == CLI_UNREACHABLE) {
            targets_blame_source(&t);
        }
        targets_forget(&t, f);
    }
    targets_close(&t);
    return rc;
}

int cmd_status(int argc, char **argv)
{
    struct args a;
    int rc = args_parse(&a, argc, argv, ARG_WHERE | ARG_ALL | ARG_DATABASES | ARG_TIMEOUT | ARG_OUTPUT,
                        "status", usage);

    if (rc == -1) {
        login_only_monitors();
        rc = targets_obey_timeout(&a, "status");
        rc = rc != CLI_OK ? rc : run(&a);
    }
    return rc;
}
