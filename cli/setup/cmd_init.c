/* flotilla init: found a cluster of one node, which others then join. */
#include <stdlib.h>
#include <string.h>

#include "cli/setup/setup.h"
#include "cli/cluster/start.h"
#include "lib/base/error.h"
#include "lib/trust/bundle.h"
#include "lib/trust/issue.h"

#define TIMEOUT_S 60

static const char usage[] =
    "usage: flotilla init [--address HOST[:PORT]] [--listen HOST] [--dir D]\n"
    "                     [--cluster NAME] [--timeout S] [-o table|json]\n"
    "\n"
    "Make this machine the first node of a new cluster, and print the command that\n"
    "adds two others. Run it as root: it creates the user flotilla, the directory\n"
    "/var/lib/flotilla, the certificates, /etc/flotilla/flotillad.conf and the\n"
    "service. It is safe to repeat, also after an interruption.\n"
    "\n" SETUP_USAGE
    "  --cluster NAME  the cluster's name (default flotilla)\n"
    "  --timeout S     seconds to wait until the node is ready (default 60)\n";

static int choose_authority(struct setup *s)
{
    const char *name = s->args->cluster != NULL ? s->args->cluster : start_cluster_name();
    char why[BUNDLE_WHY_BYTES];

    if (!cluster_name_valid(name)) {
        complain("init: " CLUSTER_NAME_RULE);
        return CLI_USAGE;
    }
    if (s->authority == NULL && issue_authority(name, &s->authority, why) != FLO_OK) {
        complain("cannot make the cluster's authority: %s", why);
        return CLI_REFUSED;
    }
    if (issue_cluster(s->authority, s->settings.cluster) != FLO_OK) {
        complain("%s/" AUTHORITY_FILE " is damaged: copy it from another node", s->dir);
        return CLI_USAGE;
    }
    if (s->args->cluster != NULL && strcmp(name, s->settings.cluster) != 0) {
        complain("%s belongs to the cluster %s already: leave out --cluster", s->dir, s->settings.cluster);
        return CLI_USAGE;
    }
    return CLI_OK;
}

/* With `join`, a daemon whose directory is lost waits to be replaced, and founds no second cluster. */
static int found(struct setup *s)
{
    int rc;

    if (!s->identity.joined) {
        s->settings.id = 1;
        snprintf(s->settings.members, sizeof s->settings.members, "1=%s", s->settings.address);
    }
    rc = setup_apply(s);
    s->settings.join = true;
    return rc == CLI_OK ? settings_write(s) : rc;
}

static int run(struct setup *s)
{
    char text[INVITATION_BYTES];
    struct invitation i;
    int rc;

    if (s->stored.join && !s->identity.joined) {
        complain("%s is for node %u of an existing cluster, but %s has no data. If that cluster runs, use "
                 "'flotilla join', with --replace %u if this node was a member. To begin a new cluster, move "
                 "that file and the directory aside", s->settings_file, s->stored.id, s->dir, s->stored.id);
        return CLI_USAGE;
    }
    if (s->identity.joined) {
        say(stderr, "%s is node %u of a cluster already, and stays so\n", s->dir, s->identity.node);
    }
    rc = choose_authority(s);
    if (rc == CLI_OK) {
        rc = address_choose(s, NULL, NULL);
    }
    if (rc == CLI_OK) {
        rc = found(s);
    }
    if (rc == CLI_OK) {
        rc = setup_wait_ready(s);
    }
    if (rc == CLI_OK) {
        rc = invite(s->dir, INVITATION_MINUTES, INIT_MACHINES, &i, text);
    }
    if (rc == CLI_OK) {
        setup_report(s, text);
    }
    return rc;
}

int cmd_init(int argc, char **argv)
{
    struct setup s;
    struct args a;
    int rc = args_parse(&a, argc, argv, SETUP_ARGS | ARG_CLUSTER, "init", usage);

    if (rc != -1) {
        return rc;
    }
    rc = setup_open(&s, &a, "init", TIMEOUT_S);
    if (rc == CLI_OK) {
        rc = run(&s);
    }
    setup_close(&s);
    return rc;
}
