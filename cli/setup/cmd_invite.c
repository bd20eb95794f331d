/* flotilla invite: make an invitation from a node's files, or revoke one. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "cli/base/authority.h"
#include "cli/base/copied.h"
#include "cli/base/login.h"
#include "cli/base/own_node.h"
#include "cli/trust/record.h"
#include "cli/trust/revoke.h"
#include "cli/setup/setup.h"
#include "cli/base/trusted.h"
#include "lib/base/error.h"
#include "lib/trust/pem.h"

#define DAY_S 86400
#define MINUTES_MAX (30 * 24 * 60)

static const char usage[] =
    "usage: flotilla invite [--machines N] [--minutes N] [--dir D] [-o table|json]\n"
    "       flotilla invite --revoke INVITATION [--dir D | --nodes HOST:PORT,…]\n"
    "                       [--timeout S] [-o table|json]\n"
    "\n"
    "Print an invitation for 'flotilla join'. Run it on any node, as root or as the\n"
    "owner of the node's directory. Keep the invitation secret: a machine that\n"
    "joins with it gets all data and the cluster's keys, also as a standby.\n"
    "\n"
    "  --machines N    how many machines it admits (default 1)\n"
    "  --minutes N     how long it is valid (default 60; at most 43200, or 30 days)\n"
    "  --revoke I      make all nodes refuse it. I is the invitation, its name, a\n"
    "                  file that contains it, or - for stdin\n"
    "  --dir D         the node's directory (default /var/lib/flotilla)\n"
    "  --nodes LIST    for --revoke: nodes to ask; one is enough\n"
    "  --timeout S     for --revoke: seconds to wait for all nodes (default 10)\n"
    "  -o, --output F  table (default): the invitation alone; or json\n";

static int read_authority(const char *dir, char **text)
{
    char *path = format("%s/" AUTHORITY_FILE, dir);
    int error = access(path, R_OK) == 0 ? 0 : errno, rc = CLI_USAGE;

    if (error == EACCES) {
        complain("only root and the owner of %s may invite: use sudo", dir);
    } else if (!own_node_is(dir)) {
        complain("%s is not a node's directory: run this on a node, with --dir if it was set up with that", dir);
    } else if (error != 0) {
        complain("%s: %s. A cluster that was set up by hand takes invitations after 'flotilla cert install "
                 AUTHORITY_FILE "' on its nodes; see security.md", path, strerror(error));
    } else if (copied_refuse(dir)) {
        rc = CLI_REFUSED;
    } else {
        rc = read_private(path, NULL, text);
    }
    free(path);
    return rc;
}

/* One member that answers is enough, so those that do not fit are left out. */
static int list_members(const char *dir, char list[INVITATION_ADDRESSES_MAX + 1])
{
    struct targets t = {0};
    int rc = own_node_targets(&t, dir);
    size_t at = 0;

    for (unsigned k = 0; k < t.n && at + 1 + strlen(t.http[k]) <= INVITATION_ADDRESSES_MAX; k++) {
        at += (size_t)snprintf(list + at, INVITATION_ADDRESSES_MAX + 1 - at, "%s%s", k > 0 ? "," : "", t.http[k]);
    }
    targets_close(&t);
    return rc;
}

static int record(const char *dir, const char *authority, unsigned machines, const struct invitation *i, const char *text)
{
    char *file = format("%s/" AUTHORITY_FILE, dir);
    struct secrets s;
    enum recorded result;

    (void)pem_secrets(authority, &s); /* the invitation was made with them */
    result = record_in_cluster(&(struct args){.dir = dir},
                               &(struct to_record){i->name, text, file, s.bytes[0], (uint32_t)(i->end / DAY_S), machines});
    if (result == RECORDED_NEVER) {
        complain("warning: until all members are upgraded, this invitation admits any number of machines");
    }
    free(file);
    return result == RECORDED_REFUSED ? CLI_REFUSED : CLI_OK;
}

int invite(const char *dir, unsigned minutes, unsigned machines, struct invitation *i, char text[INVITATION_BYTES])
{
    char *authority = NULL;
    int rc = read_authority(dir, &authority);

    *i = (struct invitation){.end = time(NULL) + 60LL * minutes};
    if (rc == CLI_OK && issue_rotation_step(authority) != 0) {
        complain("no machine can join while the authority is being replaced: finish 'flotilla cert rotate' first");
        rc = CLI_REFUSED;
    }
    if (rc == CLI_OK) {
        rc = list_members(dir, i->addresses);
    }
    if (rc == CLI_OK && invitation_make(i, authority, text) != FLO_OK) {
        complain("cannot make an invitation: %s/" AUTHORITY_FILE " is damaged, or one of these addresses has "
                 "unusual characters: %s", dir, i->addresses);
        rc = CLI_USAGE;
    }
    if (rc == CLI_OK) {
        rc = record(dir, authority, machines, i, text);
    }
    issue_forget(authority);
    return rc;
}

static int print_new(const struct args *a, unsigned machines)
{
    char text[INVITATION_BYTES], end[32];
    unsigned minutes = INVITATION_MINUTES;
    struct invitation i;
    struct tm at;
    int rc;

    if (a->nodes != NULL || a->timeout != NULL) {
        complain("invite: run this on a node; --nodes and --timeout go with --revoke");
        return CLI_USAGE;
    }
    if (a->minutes != NULL && !parse_number(a->minutes, 1, MINUTES_MAX, &minutes)) {
        complain("invite: --minutes takes a number from 1 to %d", MINUTES_MAX);
        return CLI_USAGE;
    }
    rc = invite(a->dir != NULL ? a->dir : INSTALLED_DIR, minutes, machines, &i, text);
    if (rc != CLI_OK) {
        return rc;
    }
    strftime(end, sizeof end, "%Y-%m-%dT%H:%M:%SZ", gmtime_r(&(time_t){(time_t)i.end}, &at));
    if (a->json) {
        print_json(must(json_pack("{s:s, s:s, s:s}", "invitation", text, "name", i.name, "expires", end)));
    } else {
        say(stderr, "Invitation %s admits %u machine%s until %s. Give it to 'flotilla join' there:\n", i.name, machines,
            machines == 1 ? "" : "s", end);
        puts(text);
    }
    return CLI_OK;
}

static bool is_name(const char *word)
{
    size_t n = strlen(INVITATION_NAME_PREFIX);

    return strncmp(word, INVITATION_NAME_PREFIX, n) == 0 && strspn(word + n, "0123456789abcdef") == 8 &&
           word[n + 8] == '\0';
}

/* Nodes take any name, so only the command can notice that it is talking to the wrong cluster. */
static int check_cluster(const struct args *a, const struct invitation *i)
{
    struct targets t;
    int rc = targets_find(&t, a);

    if (rc == CLI_OK && login_authorities() != NULL) {
        char *pinned = invitation_pinned(i, login_authorities());

        if (pinned == NULL) {
            complain("nothing was revoked: the invitation is for another cluster, or predates 'cert rotate'");
            rc = CLI_REFUSED;
        }
        free(pinned);
    }
    targets_close(&t);
    return rc;
}

static int revoke_invitation(const struct args *a)
{
    char text[INVITATION_BYTES];
    struct invitation i;
    int rc;

    if (is_name(a->revoke)) {
        return revoke_tokens(a, a->revoke, NULL, NULL);
    }
    rc = introduce_read(a->revoke, &i, text);
    if (rc == CLI_OK) {
        rc = check_cluster(a, &i);
    }
    return rc == CLI_OK ? revoke_tokens(a, i.name, NULL, NULL) : rc;
}

int cmd_invite(int argc, char **argv)
{
    struct args a;
    unsigned machines = 1;
    const struct arg_option own[] = {{"machines", ARG_MINUTES, .number = &machines, .min = 1, .max = MEMBERS_MAX}, {}};
    int rc = args_parse_with(&a, own, argc, argv, ARG_MINUTES | ARG_REVOKE | ARG_DIR | ARG_NODES | ARG_TIMEOUT | ARG_OUTPUT,
                             "invite", usage);

    if (rc != -1) {
        return rc;
    }
    return a.revoke != NULL ? revoke_invitation(&a) : print_new(&a, machines);
}
