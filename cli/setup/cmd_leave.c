/* flotilla leave: the opposite of join.
 *
 *   1. move this node's singletons, and have the leader remove it; the last node skips that
 *   2. stop the daemon for good
 *   3. make plain files of the databases (daemon/leave.h), which marks the directory as left
 *   4. delete the keys, and set the log, the history and the settings aside
 *
 * Each step does only what is missing, so the command can be repeated. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/backup/import.h"
#include "cli/base/leader.h"
#include "cli/base/login.h"
#include "cli/base/own_node.h"
#include "cli/base/process.h"
#include "cli/setup/setup.h"
#include "cli/base/targets.h"
#include "cli/base/trusted.h"
#include "lib/base/db_name.h"
#include "lib/directory/home_record.h"
#include "lib/base/moment.h"
#include "lib/format/parcel.h"
#include "lib/directory/read_page.h"
#include "lib/format/setting_lines.h"
#include "lib/trust/bundle.h"
#include "lib/trust/issue.h"

#define TIMEOUT_S 3600
#define ELECTION_MS 10000
#define KEPT_FOLDER "raft.left"

static const char usage[] =
    "usage: flotilla leave [--dir D] [--yes] [--force] [--timeout S]\n"
    "\n"
    "Take this machine out of its cluster: move its programs and leadership, remove\n"
    "the member, stop the service, and delete the node's keys. The databases stay as\n"
    "plain SQLite files, so first stop the applications that should not write to\n"
    "those. The last node can leave too. After an interruption, repeat it.\n"
    "\n"
    "  --dir D      the node's directory (default /var/lib/flotilla)\n"
    "  --yes        do not ask\n"
    "  --force      leave even if a program cannot move, or the cluster cannot\n"
    "               remove this member\n"
    "  --timeout S  seconds to wait for each step (default 3600)\n";

/* ---- The cluster --------------------------------------------------------------------------- */

static int ask_leader(const struct args *nodes, json_t **status)
{
    json_t *sync = NULL;
    char *http = NULL;
    int rc = leader_find(nodes, &http, &sync);

    if (rc == CLI_OK) {
        rc = get_document(http, "/status", status);
    }
    if (rc == CLI_OK && !json_flag(*status, "is_leader")) {
        complain("leadership has just moved");
        json_decref(*status);
        *status = NULL;
        rc = CLI_REFUSED;
    }
    json_decref(sync);
    free(http);
    return rc;
}

static int await_leader(const struct args *nodes, json_t **status)
{
    uint64_t until = now_ms() + ELECTION_MS;

    cli_quiet = true;
    while (ask_leader(nodes, status) == CLI_REFUSED && now_ms() < until) {
        sleep_ms(SETUP_POLL_MS);
    }
    cli_quiet = false;
    return *status != NULL ? CLI_OK : ask_leader(nodes, status); /* prints the reason */
}

/* A member that is behind may not know this node yet, so it takes half of them. */
static bool is_shut_out(const struct targets *t)
{
    struct fetch f[MEMBERS_MAX];
    unsigned n = 0;

    targets_ask(t, "/status", f);
    for (unsigned i = 0; i < t->n; i++) {
        n += login_is_shut_out(f[i].json);
    }
    targets_forget(t, f);
    return 2 * n >= t->n;
}

/* The identity is compared, because another machine may have replaced this one under the same number. */
static int leave_members(const struct setup *s, const struct targets *t, bool force, bool *is_last)
{
    char list[MEMBERS_MAX * (ADDRESS_MAX + 2)] = "";
    const struct args nodes = {.nodes = list, .timeout = s->args->timeout};
    json_t *status = NULL;
    int rc;

    for (unsigned i = 0; i < t->n; i++) {
        snprintf(list + strlen(list), sizeof list - strlen(list), "%s,", t->http[i]);
    }
    rc = is_shut_out(t) ? CLI_OK : await_leader(&nodes, &status);
    if (rc != CLI_OK) {
        complain("leaving needs a majority of the members, which may include this node");
    } else if (status == NULL || !import_is_member(status, s->dir)) {
        complain("this node is no longer a member");
    } else if (json_array_size(json_at(status, "members")) == 1) {
        *is_last = true; /* the peers file was behind */
    } else if (json_number(status, "writes.voters", 0) == 1 && json_number(status, "node_id", 0) == s->identity.node) {
        complain("this is the last voter: let the other nodes leave first, or give one a vote with 'flotilla member promote'");
        rc = CLI_REFUSED;
    } else {
        rc = cmd_program_vacate(&nodes, status, s->identity.node, stdout);
        if (rc == CLI_OK || force) {
            rc = cmd_member_remove(&nodes, s->identity.node);
        }
    }
    json_decref(status);
    return rc;
}

static bool is_alone(const struct setup *s)
{
    struct targets t = {0};
    bool yes = own_node_targets(&t, s->dir) == CLI_OK && t.n == 1 && t.id[0] == s->identity.node;

    targets_close(&t);
    return yes;
}

static bool is_wanted(const struct setup *s, const struct args *a)
{
    if (!a->yes) {
        say(stderr, "Node %u leaves the cluster %s%s. Its keys are deleted.\nThe databases in %s become plain SQLite "
                    "files.\nStop the applications here first: what they write afterwards is neither replicated nor archived.\n",
            s->identity.node, s->identity.cluster, is_alone(s) ? ", which ends with it" : "", s->dir);
    }
    return confirm(a, "Leave?");
}

/* Steps 1 and 2. A machine can join the last node until that has stopped. */
static int leave_cluster(struct setup *s, bool force, uint64_t patience_ms)
{
    bool is_last = is_alone(s);
    struct targets t;
    int rc = targets_of_own_node(&t, s->is_service ? NULL : s->dir);

    if (rc == CLI_OK && !is_last) {
        rc = leave_members(s, &t, force, &is_last);
    }
    targets_close(&t);
    if (rc != CLI_OK && !force) {
        complain("this node keeps its keys and data. Remove the cause, and repeat this command. If the node was removed "
                 "already, or the cluster is gone, add --force");
        return rc;
    }
    if (rc != CLI_OK) {
        complain("warning: the cluster has not confirmed that this node is removed: see 'flotilla member list' there. "
                 "The databases here may lack its last transactions");
    }
    s->deadline = now_ms() + patience_ms;
    rc = service_end(s);
    if (rc == CLI_OK && is_last && !is_alone(s)) {
        complain("a machine has joined meanwhile: start this node again, and repeat this command");
        return CLI_REFUSED;
    }
    return rc;
}

/* ---- The directory ------------------------------------------------------------------------- */

static int move(const struct setup *s, const char *from, const char *to)
{
    if (renameat(s->lock, from, s->lock, to) != 0 && errno != ENOENT) {
        complain("%s cannot be moved to %s: %s", from, to, strerror(errno));
        return CLI_REFUSED;
    }
    return CLI_OK;
}

/* The log and the history may have the last copy of some rows. */
static int dismantle(const struct setup *s)
{
    static const char *const moves[][2] = {{"raft", KEPT_FOLDER},
                                           {HISTORY_DIRECTORY, KEPT_FOLDER "/" HISTORY_DIRECTORY},
                                           {PARCEL_DIRECTORY, KEPT_FOLDER "/" PARCEL_DIRECTORY},
                                           {SETTING_LINES_FILE, KEPT_FOLDER "/" SETTING_LINES_FILE},
                                           {SETTINGS_FILE, KEPT_FOLDER "/" SETTINGS_FILE}};
    static const char *const files[] = {BUNDLE_FILE "*", AUTHORITY_FILE "*", GUEST_KEY_FILE "*",       PEERS_FILE "*",
                                        TLS_ONLY_FILE,   NO_STRANGERS_FILE,  IDENTITY_FILE ".reserve", IDENTITY_FILE,
                                        "flotilla.sock", "flotilla.lock",    HTTP_SOCKET_FILE "*",     READ_PAGE_FILE,
                                        NULL};
    int rc = s->is_service ? move(s, SETTINGS_DIR "/" SETTINGS_FILE, SETTINGS_DIR "/" SETTINGS_FILE ".left") : CLI_OK;

    for (size_t i = 0; i < sizeof moves / sizeof *moves && rc == CLI_OK; i++) {
        rc = move(s, moves[i][0], moves[i][1]);
    }
    return rc == CLI_OK ? setup_remove(s, files) : rc;
}

static int run(struct setup *s, const struct args *a)
{
    const char *const leave_data[] = {s->flotillad, LEAVE_DATA_FLAG, s->dir, NULL};
    uint64_t patience_ms = s->deadline - now_ms();
    int rc = CLI_OK;

    if (home_record_read(s->dir) != HOME_LEFT) {
        rc = is_wanted(s, a) ? leave_cluster(s, a->force, patience_ms) : CLI_REFUSED;
    }
    if (rc != CLI_OK) {
        return rc;
    }
    rc = process_run(leave_data, now_ms() + patience_ms) ? dismantle(s) : CLI_REFUSED;
    if (rc != CLI_OK) {
        complain("this node has not finished leaving: remove the cause, and repeat this command");
        return rc;
    }
    say(stdout, "This machine has left the cluster, and its keys are deleted.\n"
                "The databases in %s are plain SQLite files: what is written to them is no longer replicated.\n"
                "The node's log and history are in " KEPT_FOLDER " there; the databases do not need them.\n", s->dir);
    return CLI_OK;
}

static bool is_the_service(const char *dir)
{
    struct stat named, installed;

    return access("/run/systemd/system", F_OK) == 0 && own_node_installed() != NULL && stat(dir, &named) == 0 &&
           stat(INSTALLED_DIR, &installed) == 0 && named.st_dev == installed.st_dev && named.st_ino == installed.st_ino;
}

int cmd_leave(int argc, char **argv)
{
    struct args a, place;
    struct setup s;
    const char *dir;
    int rc = args_parse(&a, argc, argv, ARG_DIR | ARG_YES | ARG_FORCE | ARG_TIMEOUT, "leave", usage);

    if (rc != -1) {
        return rc;
    }
    dir = a.dir != NULL ? a.dir : INSTALLED_DIR;
    if (own_node_is_closed(dir)) {
        return CLI_USAGE;
    }
    if (!own_node_is(dir) && home_record_read(dir) != HOME_LEFT) {
        complain("%s is not a node's directory: run this on the node, with --dir if it was set up with that", dir);
        return CLI_USAGE;
    }
    place = (struct args){.dir = is_the_service(dir) ? NULL : dir, .timeout = a.timeout};
    rc = setup_lock(&s, &place, "leave", TIMEOUT_S);
    if (rc == CLI_OK) {
        rc = run(&s, &a);
    }
    setup_close(&s);
    return rc;
}
