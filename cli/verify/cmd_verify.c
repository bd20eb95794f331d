/* flotilla verify: do all nodes hold the same data, was a recorded history
 * possible, are these files equal?
 *
 * The nodes are verify_nodes.c's business, the judging of histories cli/checker/'s;
 * here it is asked and told. What was found in files is a list of verdicts: one
 * per checker, one for the databases. A further source of verdicts adds itself
 * to the list in verify_files(). */
#include <jansson.h>
#include <stdlib.h>
#include <string.h>

#include "cli/base/fetch.h"
#include "cli/base/files.h"
#include "cli/base/login.h"
#include "cli/base/own_sqlite.h"
#include "cli/verify/verdicts.h"
#include "cli/verify/verify_integrity.h"
#include "cli/verify/verify_nodes.h"
#include "lib/base/error.h"
#include "cli/checker/check.h"

#define PARTS_MAX 64u /* files in one list */

static const char usage[] =
    "usage: flotilla verify [--dir D | --nodes HOST:PORT,…] [--database DB]\n"
    "                       [--pages] [--integrity] [--timeout S]\n"
    "                       [--history FILE,…] [--checker NAME]\n"
    "                       [--db FILE,FILE,…] [-o table|json]\n"
    "\n"
    "Check that all nodes hold the same data, that the history recorded by a\n"
    "test's clients is consistent, or that database files are intact and equal.\n"
    "\n"
    "The nodes are asked unless only files are named.\n"
    "\n"
    "  --database DB    this one only\n"
    "  --pages          compare every stored page, not only the positions\n"
    "  --integrity      also run SQLite's integrity_check on every node's replica.\n"
    "                   Each is copied to $TMPDIR (default /var/tmp) for that\n"
    "  --timeout S      seconds to wait for the nodes to be at the same\n"
    "                   position, for each database (default 30)\n"
    "  --history LIST   files, one JSON object per line; they are merged\n"
    "  --checker NAME   replay, list-append, register, bank, set, counter, or\n"
    "                   all (default): all that apply to the history\n"
    "  --db LIST        databases that must be equal, page by page\n"
    "  -o, --output F   table (default) or json\n"
    "\n"
    "Exit code 0 if all is identical and valid, 1 if something differs, is damaged\n"
    "or violated, 2 for a file that is malformed, 3 if a node does not answer, 4 if\n"
    "it cannot be decided or checked, or the nodes were not at one position in time.\n";

/* "a,b" in place. How many, or 0 if there are too many or one is empty. */
static unsigned split(char *list, const char **parts)
{
    unsigned n = 0;
    char *part;

    while ((part = strsep(&list, ",")) != NULL) {
        if (n == PARTS_MAX || part[0] == '\0') {
            return 0;
        }
        parts[n++] = part;
    }
    return n;
}

static int bad_list(const char *option)
{
    complain("verify: %s takes 1 to %u file names, separated by commas",
             option, PARTS_MAX);
    return CLI_USAGE;
}

/* ---- History ------------------------------------------------------------ */

static int load(const char *list, struct history *h)
{
    const char *files[PARTS_MAX];
    char *copy = must(strdup(list));
    unsigned n = split(copy, files);
    int rc = FLO_OK;

    if (n == 0) {
        free(copy);
        return bad_list("--history");
    }
    for (unsigned i = 0; i < n && rc == FLO_OK; i++) {
        rc = history_read_file(h, files[i]);
    }
    if (rc == FLO_OK) {
        rc = history_finish(h);
    }
    if (rc != FLO_OK) {
        complain("verify: %s", h->error);
    }
    free(copy);
    return rc == FLO_OK ? CLI_OK : CLI_USAGE;
}

static bool has_kind(const struct history *h, const char *kind)
{
    for (size_t i = 0; i < h->n; i++) {
        if (strcmp(h->ops[i].kind, kind) == 0) {
            return true;
        }
    }
    return false;
}

/* An operation that no checker knows would pass as judged. */
static int check_kinds(const struct history *h)
{
    for (size_t i = 0; i < h->n; i++) {
        const struct operation *op = &h->ops[i];
        const struct checker *c = checkers;

        while (c->name != NULL && strcmp(c->kind, op->kind) != 0) {
            c++;
        }
        if (c->name == NULL) {
            complain("verify: %s:%u: no checker handles operations of kind \"%.100s\"",
                     h->files[op->file], op->line, op->kind);
            return CLI_USAGE;
        }
    }
    return CLI_OK;
}

static int run_checkers(const struct history *h, const char *name,
                        struct verdicts *all)
{
    bool every = strcmp(name, "all") == 0, known = every;
    unsigned before = all->n;

    for (const struct checker *c = checkers; c->name != NULL; c++) {
        struct verdict *v;

        if (every ? !has_kind(h, c->kind) : strcmp(name, c->name) != 0) {
            continue;
        }
        known = true;
        v = verdicts_new(all);
        if (c->check(h, v) != FLO_OK) {
            complain("verify: %s", v->note);
            return CLI_USAGE;
        }
    }
    if (!known) {
        complain("verify: there is no checker %s; see '%s verify --help'", name,
                 cli_program);
        return CLI_USAGE;
    }
    if (all->n == before) {
        struct verdict *v = verdicts_new(all);

        verdict_init(v, "all");
        verdict_undecided(v, "the history is empty");
    }
    return CLI_OK;
}

static int verify_history(const struct args *a, struct verdicts *all)
{
    struct history h;
    int rc;

    history_open(&h, HISTORY_OPS_MAX);
    rc = load(a->history, &h);
    if (rc == CLI_OK) {
        rc = check_kinds(&h);
    }
    if (rc == CLI_OK) {
        rc = run_checkers(&h, a->checker != NULL ? a->checker : "all", all);
    }
    history_close(&h);
    return rc;
}

static int verify_databases(const struct args *a, struct verdicts *all)
{
    const char *files[PARTS_MAX];
    char *copy = must(strdup(a->db));
    unsigned n = split(copy, files);
    int rc = n > 0 ? CLI_OK : bad_list("--db");

    for (unsigned i = 0; rc == CLI_OK && i < n; i++) {
        rc = file_check_beside(files[i]) ? CLI_OK : CLI_REFUSED;
    }
    if (rc == CLI_OK) {
        check_databases(files, n, verdicts_new(all));
    }
    free(copy);
    return rc;
}

/* ---- Results ------------------------------------------------------------ */

static void show_json(const struct verdicts *all, json_t *databases, json_t *replicas)
{
    json_t *doc = must(json_pack("{s:o}", "verdicts", verdicts_json(all)));

    if (databases != NULL) {
        json_object_set(doc, "databases", databases);
    }
    if (replicas != NULL) {
        json_object_set(doc, "integrity", replicas);
    }
    json_dumpf(doc, stdout, JSON_DUMP_FLAGS);
    putchar('\n');
    json_decref(doc);
}

static int verify_files(const struct args *a, struct verdicts *all)
{
    int rc = a->history != NULL ? verify_history(a, all) : CLI_OK;

    if (rc == CLI_OK && a->db != NULL) {
        rc = verify_databases(a, all);
    }
    return rc;
}

static bool wants_nodes(const struct args *a)
{
    return a->dir != NULL || a->socket != NULL || a->nodes != NULL || a->database != NULL ||
           a->pages || a->integrity || a->timeout != NULL ||
           (a->history == NULL && a->db == NULL);
}

static void show(const struct args *a, const struct verdicts *all,
                 json_t *databases, json_t *replicas)
{
    if (a->json) {
        show_json(all, databases, replicas);
        return;
    }
    if (databases != NULL) {
        verify_nodes_show(databases);
    }
    if (json_array_size(replicas) > 0) {
        putchar('\n');
        verify_integrity_show(replicas);
    }
    if (databases != NULL && all->n > 0) {
        putchar('\n');
    }
    if (all->n > 0) {
        verdicts_show(all);
    }
}

/* Files first: they need no waiting, and a mistake in them is told at once. */
static int run(const struct args *a, struct verdicts *all, json_t **databases, json_t **replicas)
{
    int rc = verify_files(a, all), nodes = CLI_OK;

    if (rc != CLI_OK) {
        return rc;
    }
    if (wants_nodes(a)) {
        nodes = verify_nodes(a, databases);
        if (nodes == CLI_USAGE) {
            return nodes;
        }
    }
    if (a->integrity) {
        rc = verify_integrity(a, replicas);
        if (rc == CLI_REFUSED || nodes == CLI_OK) {
            nodes = rc;
        }
    }
    if (all->n > 0 || *databases != NULL || *replicas != NULL) {
        show(a, all, *databases, *replicas);
    }
    rc = verdicts_exit_code(all);
    return nodes == CLI_REFUSED || rc == CLI_OK ? nodes : rc;
}

int cmd_verify(int argc, char **argv)
{
    struct verdicts all = {.n = 0};
    json_t *databases = NULL, *replicas = NULL;
    struct args a;
    int rc = args_parse(&a, argc, argv,
                        ARG_HISTORY | ARG_CHECKER | ARG_DB | ARG_OUTPUT |
                            ARG_WHERE | ARG_DATABASE | ARG_PAGES |
                            ARG_INTEGRITY | ARG_TIMEOUT,
                        "verify", usage);

    if (rc != -1) {
        return rc;
    }
    if ((a.integrity || a.db != NULL) && !own_sqlite_choose(&a)) {
        return CLI_USAGE;
    }
    if (a.history == NULL && a.checker != NULL) {
        complain("verify: --checker needs --history; see '%s verify --help'",
                 cli_program);
        return CLI_USAGE;
    }
    if (!a.pages && !a.integrity) {
        login_only_monitors();
    }
    rc = run(&a, &all, &databases, &replicas);
    verdicts_close(&all);
    json_decref(databases);
    json_decref(replicas);
    return rc;
}
