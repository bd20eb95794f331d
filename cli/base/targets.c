/* Which nodes a command is about, and what they say. */
#include "cli/base/targets.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/base/copied.h"
#include "cli/base/layout.h"
#include "cli/base/login.h"
#include "cli/base/own_node.h"
#include "cli/base/roster.h"
#include "lib/wire/address.h"

static const char help[] =
    "\n"
    "Which cluster:\n"
    "  --dir D          the directory of 'flotilla cluster start', or of one node\n"
    "  --nodes LIST     HTTP addresses of its nodes: HOST:PORT,…\n"
    "The default is the first that exists: FLOTILLA_NODES, the configuration file in\n"
    "FLOTILLA_CONFIG, this directory, ./run, /etc/flotilla/flotillad.conf. ";

/* ---- Those that the user names ------------------------------------------- */

/* Separated by commas; blanks do not matter. whose: "--nodes". */
static int targets_of_list(struct targets *t, const char *list, const char *whose)
{
    char *copy = must(strdup(list)), *rest = copy, *item;
    int rc = CLI_OK;

    while (rc == CLI_OK && (item = strsep(&rest, ", \t\n")) != NULL) {
        if (item[0] != '\0' && t->n == MEMBERS_MAX) {
            complain("%s: give at most %d addresses", whose, MEMBERS_MAX);
            rc = CLI_USAGE;
        } else if (item[0] != '\0') {
            t->http[t->n++] = format("%s", item);
        }
    }
    free(copy);
    if (t->n == 0) {
        complain("%s: give HOST:PORT of each node's HTTP, separated by commas", whose);
        rc = CLI_USAGE;
    }
    return rc;
}

/* A cluster's directory, or a node's own; -1: neither. */
static int targets_of_dir(struct targets *t, const char *dir, const char *option)
{
    struct layout l = {.nodes = 0};
    int rc = own_node_is_closed(dir) ? CLI_USAGE : layout_read(&l, dir, option);

    if (rc == -1 && own_node_is(dir)) {
        rc = own_node_trusted(dir, option) ? own_node_targets(t, dir) : CLI_USAGE;
        own_node_use_settings(t, dir);
    }
    if (rc == CLI_OK) {
        t->home = format("%s", dir);
        t->option = option;
    }
    for (unsigned i = 1; rc == CLI_OK && i <= l.nodes; i++) {
        t->id[t->n] = i;
        t->http[t->n++] = layout_http(&l, i);
    }
    return rc;
}

/* ---- Those that nobody names --------------------------------------------- */

static int targets_of_config(struct targets *t, const char *file)
{
    t->source = format("%s", file);
    return own_node_configured(t, file, &t->home);
}

/* -1: there is none. */
static int targets_of_place(struct targets *t)
{
    const char *const dirs[] = {".", LAYOUT_DIR};
    int rc = -1;

    if (access(".", X_OK) != 0) { /* as after `sudo -u app` in another user's home */
        return -1;
    }
    for (unsigned i = 0; i < 2 && rc == -1; i++) {
        rc = layout_is_for_databases(dirs[i]) && !layout_has_node(dirs[i]) ? -1 : targets_of_dir(t, dirs[i], "--dir");
        if (rc != -1) {
            t->source = format("%s", i == 0 ? "this directory" : dirs[i]);
        }
    }
    return rc;
}

/* ./run is only looked at here: if it cannot be used, it has no nodes. */
static void targets_of_run(struct targets *run)
{
    bool was_quiet = cli_quiet;

    cli_quiet = true;
    (void)targets_of_dir(run, LAYOUT_DIR, "--dir");
    cli_quiet = was_quiet;
}

/* Is one of them at that loopback address, under whatever name? */
static bool include(const struct targets *t, const char *loopback)
{
    for (unsigned i = 0; i < t->n; i++) {
        const char *port = strrchr(t->http[i], ':');

        if (address_is_loopback(t->http[i]) && port != NULL &&
            strcmp(port, strrchr(loopback, ':')) == 0) {
            return true;
        }
    }
    return false;
}

/* Addresses alone name no directory, unless they are those of the cluster in ./run. */
static void find_home(struct targets *t)
{
    struct targets run = {0};

    targets_of_run(&run);
    for (unsigned i = 0; t->home == NULL && i < run.n; i++) {
        if (include(t, run.http[i])) {
            t->home = format("%s", run.home);
            t->option = run.option;
        }
    }
    targets_close(&run);
}

/* A user who has just started a cluster here may mean that one. */
static void mention_other(const struct targets *t)
{
    struct targets run = {0};

    targets_of_run(&run);
    if (run.n > 0 && !include(t, run.http[0])) {
        complain("these are the nodes of %s; for the cluster in " LAYOUT_DIR
                 " add --dir " LAYOUT_DIR, t->source);
    }
    targets_close(&run);
}

/* NULL: there is none. */
static const char *list_of_environment(void)
{
    const char *list = getenv("FLOTILLA_NODES");

    return list != NULL && list[0] != '\0' ? list : NULL;
}

bool targets_are_given(void)
{
    return list_of_environment() != NULL || own_node_config() != NULL;
}

/* What somebody set for this, then what is here, then what this machine runs: a test cluster in
 * ./run is never mistaken for the one in service. */
static int targets_default(struct targets *t)
{
    const char *list = list_of_environment(), *installed = own_node_installed();
    int rc;

    if (!targets_are_given()) {
        rc = targets_of_place(t);
        return rc == -1 && installed != NULL ? targets_of_config(t, installed) : rc;
    }
    if (list != NULL) {
        t->source = format("FLOTILLA_NODES");
        rc = targets_of_list(t, list, "FLOTILLA_NODES");
    } else {
        rc = targets_of_config(t, own_node_config());
    }
    if (rc == CLI_OK) {
        mention_other(t);
    }
    return rc;
}

int targets_find(struct targets *t, const struct args *a)
{
    const char *dir = a->dir != NULL ? a->dir : a->socket;
    bool is_from_home;
    int rc;

    *t = (struct targets){0};
    if ((a->nodes != NULL && dir != NULL) || (a->dir != NULL && a->socket != NULL)) {
        complain("give --dir or --nodes, not both");
        return CLI_USAGE;
    }
    if (a->nodes != NULL) {
        rc = targets_of_list(t, a->nodes, "--nodes");
        t->is_exact = !a->all;
    } else {
        rc = dir != NULL ? targets_of_dir(t, dir, NULL) : targets_default(t);
    }
    if (rc == -1) {
        complain("no cluster in %s: say where with --dir DIR or --nodes "
                 "HOST:PORT,…, or make one with '%s cluster start', 'init' or 'join'",
                 dir != NULL ? dir : LAYOUT_DIR, cli_program);
        return CLI_USAGE;
    }
    is_from_home = t->home != NULL;
    if (rc == CLI_OK && !is_from_home) {
        find_home(t);
    }
    if (rc == CLI_OK) {
        rc = login_find(t->home, t->option);
    }
    if (rc == CLI_OK && is_from_home && copied_refuse_targets(t) && !login_is_for_monitor()) {
        rc = CLI_USAGE;
    }
    if (rc == CLI_OK && t->is_from_settings) {
        roster_replace(t);
    }
    return rc;
}

int targets_of_own_node(struct targets *t, const char *dir)
{
    if (dir != NULL || own_node_installed() == NULL) {
        return targets_find(t, &(struct args){.dir = dir != NULL ? dir : INSTALLED_DIR});
    }
    *t = (struct targets){0};
    return targets_of_config(t, own_node_installed()) != CLI_OK || login_find(t->home, NULL) != CLI_OK ||
                   copied_refuse_targets(t)
               ? CLI_USAGE
               : CLI_OK;
}

bool targets_have_default(void)
{
    struct targets t = {0};
    int rc;

    cli_quiet = true;
    rc = targets_default(&t);
    cli_quiet = false;
    targets_close(&t);
    return rc != -1;
}

void targets_help(void)
{
    struct targets t = {0};
    int rc;

    cli_quiet = true;
    rc = targets_default(&t);
    cli_quiet = false;
    fputs(help, stdout);
    if (rc == CLI_OK) {
        say(stdout, "Now that is %s:\n ", t.source);
        for (unsigned i = 0; i < t.n; i++) {
            say(stdout, " %s", t.http[i]);
        }
        putchar('\n');
    } else {
        puts(rc == -1 ? "None of these exists now." : "The first that exists cannot be used.");
    }
    targets_close(&t);
}

void targets_blame_source(const struct targets *t)
{
    if (t->source != NULL) {
        complain("these addresses are from %s; name others with --nodes or --dir", t->source);
    }
}

void targets_close(struct targets *t)
{
    for (unsigned i = 0; i < t->n; i++) {
        free(t->http[i]);
    }
    free(t->source);
    free(t->home);
    *t = (struct targets){0};
}

/* ---- What they say ------------------------------------------------------- */

int targets_obey_timeout(const struct args *a, const char *command)
{
    unsigned s = FETCH_TOTAL_MS / 1000;
    int rc = args_timeout(a, command, &s);

    fetch_give_up_after(s);
    return rc;
}

void targets_ask(const struct targets *t, const char *path, struct fetch *f)
{
    for (unsigned i = 0; i < t->n; i++) {
        fetch_init(&f[i], t->http[i], path);
    }
    fetch_all(f, t->n);
}

int targets_place(const struct fetch *f, unsigned n, long long id)
{
    for (unsigned i = 0; i < n; i++) {
        if (json_number(f[i].json, "node_id", 0) == id) {
            return (int)i;
        }
    }
    return -1;
}

/* No token, or not the port for HTTP. */
static bool refuses(const struct fetch *f)
{
    return f->code >= 400 && f->code < 500;
}

unsigned targets_complain(const struct targets *t, const struct fetch *f)
{
    unsigned n_reached = 0;

    for (unsigned i = 0; i < t->n; i++) {
        n_reached += f[i].code != 0;
        if (f[i].code == 0 || refuses(&f[i])) {
            complain("%s: %s", t->http[i],
                     f[i].code == 0 ? f[i].error
                                    : json_text(f[i].json, "error.message", "refused"));
        }
    }
    if (n_reached == 0) {
        targets_blame_source(t);
    }
    return n_reached;
}

bool targets_refuse(const struct targets *t, const struct fetch *f)
{
    unsigned n = 0;

    for (unsigned i = 0; i < t->n; i++) {
        n += f[i].code == 0 || refuses(&f[i]);
    }
    return n == t->n;
}

void targets_forget(const struct targets *t, struct fetch *f)
{
    for (unsigned i = 0; i < t->n; i++) {
        fetch_close(&f[i]);
    }
}
