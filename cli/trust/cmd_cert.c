/* flotilla cert …: certificates and keys for the nodes of a cluster.
 *
 * Whoever has the file of authorities signs for the cluster. It never has to be on a node's
 * machine; what a node needs is one file, flotilla.pem in its directory (lib/trust/bundle.h). */
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/base/authority.h"
#include "cli/trust/cert_install.h"
#include "cli/base/fetch.h"
#include "cli/base/own_node.h"
#include "cli/base/targets.h"
#include "lib/base/error.h"
#include "lib/directory/nodefile.h"
#include "lib/trust/bundle.h"
#include "lib/trust/issue.h"

#define REQUIRE_MS 10000
#define RECONNECT_MS 3000
#define POLL_MS 50

static const char usage[] =
    "usage: flotilla cert node NUMBER=HOST[,HOST]… [--cluster NAME] [--days N]\n"
    "                [--authority FILE]\n"
    "       flotilla cert install FILE --dir DIR [--force]\n"
    "       flotilla cert show FILE\n"
    "       flotilla cert require [--dir DIR | --nodes HOST:PORT,…]\n"
    "       flotilla cert rotate [--dir DIR] [--step] [--yes]\n"
    "       flotilla cert rotate --authority FILE\n"
    "\n"
    "A node with a certificate encrypts its connections, and admits only members of\n"
    "its cluster and callers with a token. 'flotilla init' and 'join' set this up.\n"
    "By hand, it takes two commands for each machine:\n"
    "\n"
    "  node      write a node's certificate, nodeN.pem, beside the cluster's\n"
    "            authority. The first call creates the authority. HOST: the names\n"
    "            and addresses by which the machine is reached\n"
    "  install   on that machine: put the certificate into the node's directory. A\n"
    "            running node loads it within seconds. If FILE is the authority,\n"
    "            the node keeps it, renews its own certificate, and can invite\n"
    "\n"
    "  require   make a cluster that ran without certificates require encryption\n"
    "            and tokens. Until then it stays open. New clusters need not do this\n"
    "  show      print a certificate's node, expiry and fingerprint\n"
    "  rotate    replace the authority and the cluster's secret on all nodes, which\n"
    "            ends all tokens. Run it on a node; if it is interrupted, repeat it.\n"
    "            With --authority, or beside ./authority.pem: only change that file,\n"
    "            in three steps; says what to do after each\n"
    "\n"
    "  --authority FILE  default: ./authority.pem. Anyone who has this file can admit\n"
    "                    nodes and make tokens: protect it, and keep a copy\n"
    "  --cluster NAME    the nodes' --cluster (default flotilla), for a new authority\n"
    "  --force           install an authority on a node that has missed a rotation\n"
    "  --days N          how long the certificate is valid (default 800)\n"
    "  --step            rotate: stop after one of the three steps, so that clients\n"
    "                    over HTTP can change over without a failure\n"
    "  --yes             rotate: do not ask on a terminal\n"
    "  --dir DIR         install, rotate: the node's directory; require: a cluster\n"
    "                    that 'flotilla cluster start' made (default ./run)\n"
    "  --nodes LIST      HTTP addresses of all its nodes\n";

/* See trusted.h. */
static const char *authority_option(const struct args *a)
{
    return a->authority != NULL ? NULL : "--authority";
}

/* ---- node ------------------------------------------------------------------------------- */

struct order
{
    struct issue_node what;
    char *list; /* owned: what names points into */
    const char *names[16];
};

/* "2=db2.example.org,10.0.0.2" */
static int parse_node(struct order *o, const char *word)
{
    const char *equals = strchr(word, '=');
    char *number = equals != NULL ? format("%.*s", (int)(equals - word), word) : format("?");
    unsigned id = 0;
    bool good = parse_number(number, 1, 65535, &id) && equals[1] != '\0';
    char *at = NULL;

    free(number);
    if (!good) {
        complain("cert node: give NUMBER=HOST, as 2=db2.example.org,10.0.0.2");
        return CLI_USAGE;
    }
    o->list = must(strdup(equals + 1));
    for (char *name = strtok_r(o->list, ", ", &at); name != NULL;
         name = strtok_r(NULL, ", ", &at)) {
        if (o->what.n_names == sizeof o->names / sizeof o->names[0]) {
            complain("cert node: at most %zu names", o->what.n_names);
            return CLI_USAGE;
        }
        o->names[o->what.n_names++] = name;
    }
    o->what.node = id;
    o->what.names = o->names;
    return CLI_OK;
}

/* True if the command would create an authority for the cluster whose authority this machine has. */
static bool would_duplicate_authority(const struct args *a)
{
    return a->authority == NULL && a->cluster == NULL && access(AUTHORITY_FILE, F_OK) != 0 &&
           access(INSTALLED_AUTHORITY, F_OK) == 0;
}

static int make_node(const struct args *a, struct order *o)
{
    const char *authority = a->authority != NULL ? a->authority : AUTHORITY_FILE;
    char *text = NULL, *bundle = NULL, *path, why[BUNDLE_WHY_BYTES];
    const char *slash = strrchr(authority, '/');
    const char *cluster = a->cluster != NULL ? a->cluster : "flotilla";
    char named[64] = "?";
    bool made = false;
    int rc = authority_get(authority, authority_option(a), cluster, &text, &made);

    if (rc != CLI_OK) {
        return rc;
    }
    if (!made && a->cluster != NULL &&
        (issue_cluster(text, named) != FLO_OK || strcmp(named, cluster) != 0)) {
        complain("%s is the authority of cluster %s; for a new cluster, choose another file with "
                 "--authority", authority, named);
        issue_forget(text);
        return CLI_USAGE;
    }
    if (made) {
        say(stdout, "%s: a new authority for cluster %s. Make the certificates of all its nodes with\n"
            "this file, and keep it: whoever has it can let anybody in\n", authority, cluster);
        complain("warning: created a NEW authority, which no existing cluster accepts. To add a node to one, "
                 "delete the new files, and name that cluster's " AUTHORITY_FILE " with --authority");
    }
    if (issue_bundle(text, &o->what, &bundle, why) != FLO_OK) {
        complain("%s: %s", authority, why);
        issue_forget(text);
        return CLI_USAGE;
    }
    path = format("%.*snode%u.pem", slash != NULL ? (int)(slash + 1 - authority) : 0, authority,
                  o->what.node);
    rc = write_private(path, bundle);
    if (rc == CLI_OK) {
        say(stdout, "%s: copy it to node %u's machine, and there run\n"
            "  flotilla cert install node%u.pem --dir DIRECTORY\n",
            path, o->what.node, o->what.node);
    }
    free(path);
    issue_forget(text);
    issue_forget(bundle);
    return rc;
}

static int run_node(const struct args *a)
{
    struct order o = {.what = {.days = a->days}};
    int rc = parse_node(&o, a->words[0]);

    if (rc == CLI_OK && a->cluster != NULL && !cluster_name_valid(a->cluster)) {
        complain("cert node: --cluster: " CLUSTER_NAME_RULE);
        rc = CLI_USAGE;
    }
    if (rc == CLI_OK && would_duplicate_authority(a)) {
        complain("this machine's cluster has an authority already: add --authority " INSTALLED_AUTHORITY
                 ", or for a new cluster --authority " AUTHORITY_FILE);
        rc = CLI_USAGE;
    }
    if (rc == CLI_OK) {
        rc = make_node(a, &o);
    }
    free(o.list);
    return rc;
}

/* ---- require ------------------------------------------------------------------------------------ */

/* A node refuses if it would lose another by it. One that has just got its certificate is
 * connected to anew within a moment. */
static int order(const char *http, uint64_t deadline)
{
    bool again = true;
    int rc = CLI_OK;

    while (again) {
        struct fetch f;

        fetch_init(&f, http, "/_raft/require-encryption");
        f.post = true;
        fetch_all(&f, 1);
        again = strcmp(json_text(f.json, "error.code", ""), "not_all_encrypt") == 0 &&
                now_ms() < deadline;
        if (f.code != 202 && !again) {
            complain("%s: %s", http,
                     f.code == 0 ? f.error : json_text(f.json, "error.message", "refused"));
            rc = f.code == 0 ? CLI_UNREACHABLE : CLI_REFUSED;
        }
        fetch_close(&f);
        sleep_ms(again ? POLL_MS : 0);
    }
    return rc;
}

/* An order to some would leave the others open. */
static int check_all_named(const struct targets *t)
{
    struct fetch f[MEMBERS_MAX];
    int rc = CLI_OK;

    targets_ask(t, "/status", f);
    for (unsigned i = 0; i < t->n; i++) {
        json_t *members = json_at(f[i].json, "members");

        for (size_t k = 0; rc == CLI_OK && k < json_array_size(members); k++) {
            long long id = json_number(json_array_get(members, k), "id", 0);

            if (targets_place(f, t->n, id) < 0) {
                complain("cert require: node %lld is a member, too, and does not answer, or is missing "
                         "in --nodes", id);
                rc = CLI_REFUSED;
            }
        }
    }
    if (rc != CLI_OK) {
        targets_complain(t, f);
    }
    targets_forget(t, f);
    return rc;
}

static bool all_require(const struct targets *t)
{
    struct fetch f[MEMBERS_MAX];
    bool all = true;

    targets_ask(t, "/status", f);
    for (unsigned i = 0; i < t->n; i++) {
        all = all && json_flag(f[i].json, "encryption.required");
    }
    targets_forget(t, f);
    return all;
}

static int run_require(const struct args *a)
{
    uint64_t deadline = now_ms() + REQUIRE_MS;
    struct targets t;
    int rc = targets_find(&t, a);

    if (rc == CLI_OK) {
        rc = check_all_named(&t);
    }
    for (unsigned i = 0; rc == CLI_OK && i < t.n; i++) {
        rc = order(t.http[i], now_ms() + RECONNECT_MS);
    }
    while (rc == CLI_OK && !all_require(&t)) {
        if (now_ms() > deadline) {
            complain("not all nodes require encryption yet; see '%s status'", cli_program);
            rc = CLI_TIMEOUT;
        }
        sleep_ms(POLL_MS);
    }
    if (rc == CLI_UNREACHABLE) {
        targets_blame_source(&t);
    }
    if (rc == CLI_OK) {
        puts("all nodes now require encryption");
    }
    targets_close(&t);
    return rc;
}

/* ---- rotate ------------------------------------------------------------------------------------ */

static int run_rotate(const struct args *a)
{
    bool of_cluster = a->dir != NULL || a->step || a->yes;

    if (a->authority != NULL && of_cluster) {
        complain("cert rotate: --authority changes only that file, and takes no other option");
        return CLI_USAGE;
    }
    /* In a node's directory, rotate the whole cluster only on a terminal: scripts expect just the file to change. */
    if (a->authority == NULL && a->dir == NULL && own_node_is(".") && (of_cluster || isatty(STDIN_FILENO))) {
        return cert_rotate(&(struct args){.dir = ".", .step = a->step, .yes = a->yes});
    }
    if (of_cluster || (a->authority == NULL && access(AUTHORITY_FILE, F_OK) != 0)) {
        return cert_rotate(a);
    }
    return authority_rotate(a->authority != NULL ? a->authority : AUTHORITY_FILE,
                            authority_option(a));
}

/* ---- The command --------------------------------------------------------------------------------- */

static const struct
{
    const char *name;
    uint64_t takes;
    int (*run)(const struct args *a);
} verbs[] = {
    {"node", ARG_ONE_WORD | ARG_CLUSTER | ARG_AUTHORITY | ARG_DAYS, run_node},
    {"install", ARG_ONE_WORD | ARG_DIR | ARG_FORCE, cert_install},
    {"show", ARG_ONE_WORD, cert_show},
    {"require", ARG_WHERE, run_require},
    {"rotate", ARG_AUTHORITY | ARG_DIR | ARG_STEP | ARG_YES, run_rotate},
};

int cmd_cert(int argc, char **argv)
{
    struct args a;

    for (size_t i = 0; argc > 1 && i < sizeof verbs / sizeof verbs[0]; i++) {
        if (strcmp(argv[1], verbs[i].name) == 0) {
            int rc = args_parse(&a, argc - 1, argv + 1, verbs[i].takes, "cert", usage);

            return rc != -1 ? rc : verbs[i].run(&a);
        }
    }
    if (argc > 1 && (strcmp(argv[1], "--help") == 0 || strcmp(argv[1], "-h") == 0)) {
        fputs(usage, stdout);
        return CLI_OK;
    }
    complain("cert: say node, install, require, show or rotate; see '%s cert --help'", cli_program);
    return CLI_USAGE;
}
