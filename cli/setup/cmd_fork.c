/* flotilla fork: make a copy of a node's directory a cluster of its own.
 *
 * The daemon's part (daemon/fork.h) marks the directory first, and the mark goes last. In between, neither a
 * daemon nor a guest uses it, so an interrupted fork cannot reach the original. */
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <fts.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/base/copied.h"
#include "cli/base/own_node.h"
#include "cli/base/process.h"
#include "cli/setup/setup.h"
#include "lib/base/db_name.h"
#include "lib/directory/db_place.h"
#include "lib/base/error.h"
#include "lib/directory/home_record.h"
#include "lib/trust/bundle.h"
#include "lib/trust/issue.h"

#define TIMEOUT_S 3600 /* every database is read */

static const char usage[] =
    "usage: flotilla fork [--dir COPY] [--address HOST[:PORT]] [--listen HOST]\n"
    "                     [--force] [--timeout S] [-o table|json]\n"
    "\n"
    "Make a copy of a node's directory a cluster of its own, and start it. It keeps\n"
    "the databases. It gets a new identity and new keys, and has no peers, history\n"
    "or archive. The original is not contacted. After an interruption, repeat it.\n"
    "\n"
    "  --dir COPY      the copy. Without it: the stopped service of a cloned machine\n"
    "  --address A     where the new node is reached, as for 'flotilla init'. The\n"
    "                  default with --dir is a free port of 127.0.0.1\n"
    "  --listen HOST   behind NAT: the local address to bind to, such as 0.0.0.0\n"
    "  --force         also if it cannot be told from the original, like a clone of\n"
    "                  a whole disk. A true member would be lost to its cluster\n"
    "  --timeout S     seconds to wait until the node is ready (default 3600)\n"
    "  -o, --output F  table (default) or json\n";

/* True for a link to the log or a replica, and for one that leads into another node's directory. */
static bool leads_to_original(const char *dir, const FTSENT *link)
{
    char *target = realpath(link->fts_path, NULL), *position = format("%s-pos", link->fts_path);
    char *inside = format("%s/.", target != NULL ? target : dir);
    bool is_own = strncmp(inside, dir, strlen(dir)) == 0 && inside[strlen(dir)] == '/';
    bool yes = !is_own && (db_below_node(inside) != NULL || access(position, F_OK) == 0 ||
                           (link->fts_level == 1 && strcmp(link->fts_name, "raft") == 0));

    free(inside);
    free(position);
    free(target);
    return yes;
}

/* True, after a complaint, if a write to the copy could reach the original's files. */
static bool shares_files(const struct setup *s)
{
    char *roots[] = {format("%s", s->dir), NULL};
    FTS *walk = must(fts_open(roots, FTS_PHYSICAL | FTS_COMFOLLOW | FTS_NOCHDIR, NULL));
    const FTSENT *e;
    bool shares = false;

    while (!shares && (e = fts_read(walk)) != NULL) {
        shares = (e->fts_info == FTS_SL && leads_to_original(s->dir, e)) ||
                 (e->fts_info == FTS_F && strcmp(e->fts_name, "flotilla.lock") == 0 && e->fts_statp->st_nlink > 1);
        if (shares) {
            complain("%s links to the original's files: make a full copy with 'cp -aL'", e->fts_path);
        }
    }
    fts_close(walk);
    free(roots[0]);
    return shares;
}

/* Commands that are given the directory above would take the fork for a sign that it is the original. */
static bool is_in_local_cluster(const struct setup *s)
{
    return faccessat(s->lock, "../cluster.json", F_OK, 0) == 0 && fnmatch("*/node[0-9]", s->dir, 0) == 0;
}

static int check_copy(const struct setup *s)
{
    if (!s->identity.joined) {
        complain("%s has no node's data: give a copy of one node's whole directory with --dir", s->dir);
        return CLI_USAGE;
    }
    if (shares_files(s)) {
        return CLI_REFUSED;
    }
    if (is_in_local_cluster(s)) {
        complain("%s is part of a local cluster's directory: copy it out of there, and fork that copy", s->dir);
    } else if (copied_may_have_daemon(s->dir)) {
        complain("a daemon runs in %s: %s", s->dir,
                 home_record_read(s->dir) == HOME_FORKING ? "an earlier fork is still at work; repeat this when it has ended"
                 : home_is_copy(s->dir)                   ? "stop it first"
                                                          : "this is the original, a finished fork, or a clone that must be stopped first");
    } else if (!home_is_copy(s->dir) && !s->args->force) {
        complain("%s may be node %u itself, or a finished fork; nothing was changed. Clones of a whole disk and copies from older "
                 "releases look the same: if it is one, add --force", s->dir, s->identity.node);
    } else {
        return CLI_OK;
    }
    return CLI_REFUSED;
}

/* The original's nodes may be stopped for now, and need their ports again. */
static int choose_address(struct setup *s)
{
    struct targets t = {0};
    char *taken = format("%s", "");
    int rc;

    if (own_node_is(s->dir)) {
        (void)own_node_targets(&t, s->dir);
    }
    for (unsigned i = 0; i < t.n; i++) {
        char *longer = format("%s,%s", taken, t.http[i]);

        free(taken);
        taken = longer;
    }
    rc = address_choose(s, NULL, taken);
    targets_close(&t);
    free(taken);
    return rc;
}

/* Changes no file. */
static int plan(struct setup *s)
{
    char why[BUNDLE_WHY_BYTES];
    int rc = settings_read_for_fork(s);

    s->settings = (struct node_settings){.id = 1, .join = true};
    memcpy(s->settings.cluster, s->identity.cluster, sizeof s->settings.cluster);
    s->identity = (struct identity_file){0};
    rc = rc != CLI_OK ? rc : choose_address(s);
    snprintf(s->settings.members, sizeof s->settings.members, "1=%s", s->settings.address);
    if (rc == CLI_OK && issue_authority(s->settings.cluster, &s->authority, why) != FLO_OK) {
        complain("cannot make the cluster's authority: %s", why);
        rc = CLI_REFUSED;
    }
    return rc;
}

static int run(struct setup *s)
{
    static const char *const ties[] = {BUNDLE_FILE "*", AUTHORITY_FILE "*", GUEST_KEY_FILE "*", PEERS_FILE "*", NULL};
    const char *const fork_data[] = {s->flotillad, FORK_DATA_FLAG, s->dir, NULL};
    int rc = check_copy(s);

    rc = rc != CLI_OK ? rc : plan(s);
    if (rc == CLI_OK && !process_run(fork_data, s->deadline)) {
        rc = CLI_REFUSED;
    }
    rc = rc != CLI_OK ? rc : setup_remove(s, ties);
    rc = rc != CLI_OK ? rc : setup_write(s);
    rc = rc != CLI_OK ? rc : setup_remove(s, (const char *const[]){HOME_RECORD_FILE, NULL});
    rc = rc != CLI_OK ? rc : setup_apply(s);
    rc = rc != CLI_OK ? rc : setup_wait_ready(s);
    if (rc == CLI_OK) {
        setup_report(s, NULL);
    }
    return rc;
}

int cmd_fork(int argc, char **argv)
{
    struct setup s;
    struct args a;
    int rc = args_parse(&a, argc, argv, SETUP_ARGS | ARG_FORCE, "fork", usage);

    if (rc != -1) {
        return rc;
    }
    if (a.address == NULL && a.dir != NULL) {
        a.address = "127.0.0.1";
    }
    rc = setup_lock(&s, &a, "fork", TIMEOUT_S);
    if (rc == CLI_OK) {
        rc = run(&s);
    }
    setup_close(&s);
    return rc;
}
