/* flotilla join: make this machine a node of the cluster that invited it.
 *
 *   1. exchange the invitation for the authority (introduce.c)
 *   2. POST /_raft/join: the leader names this node's number and the members, and waits for it
 *   3. write them down, and start the daemon
 *   4. follow the leader's order to its end
 *
 * Steps 2 to 4 repeat until the leader answers that nothing is left to do. That covers elections,
 * interruptions, and other machines that join at the same time. */
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "cli/base/leader.h"
#include "cli/setup/setup.h"
#include "cli/status/warnings.h"
#include "lib/base/error.h"
#include "lib/trust/issue.h"

#define TIMEOUT_S 3600
#define ELECTION_MS 30000
#define RETRY_MS 300
#define AGAIN (-1)

static const char usage[] =
    "usage: flotilla join INVITATION [--replace NUMBER] [--standby]\n"
    "                     [--address HOST[:PORT]] [--listen HOST] [--dir D]\n"
    "                     [--timeout S] [-o table|json]\n"
    "\n"
    "Make this machine a node of a cluster. It is set up as by 'flotilla init', gets\n"
    "all data, and then its vote. It is safe to repeat, also after an interruption.\n"
    "\n"
    "  INVITATION      flo1_… from 'flotilla init' or 'flotilla invite', a file that\n"
    "                  contains it, or - for stdin\n"
    "  --replace N     take the place of node N, whose machine or directory is lost\n"
    "  --standby       replicate without a vote. It still gets all the cluster's keys\n" SETUP_USAGE
    "  --timeout S     seconds to wait until the node is ready (default 3600)\n";

struct join
{
    struct setup setup;
    struct invitation invitation;
    char text[INVITATION_BYTES];
    char *leader; /* its HTTP address; owned */
};

/* ---- The leader -------------------------------------------------------------------------- */

/* The invitation's members may be gone by now, so those that the leader last named are asked, too. */
static int look_for_leader(struct join *j)
{
    char *own = address_own_http(&j->setup), *known = address_http_list(j->setup.settings.members);
    const char *const lists[] = {j->leader, j->setup.identity.joined ? own : NULL, known, j->invitation.addresses};
    char *found = NULL;
    int rc = CLI_UNREACHABLE;

    for (size_t i = 0; i < sizeof lists / sizeof lists[0] && rc != CLI_OK; i++) {
        json_t *sync = NULL;

        if (lists[i] != NULL && lists[i][0] != '\0') {
            rc = leader_find(&(struct args){.nodes = lists[i]}, &found, &sync);
        }
        json_decref(sync);
    }
    free(j->leader);
    j->leader = found;
    free(own);
    free(known);
    return rc;
}

static int await_leader(struct join *j)
{
    uint64_t until = now_ms() + ELECTION_MS;
    int rc;

    cli_quiet = true;
    while ((rc = look_for_leader(j)) != CLI_OK && now_ms() < until && now_ms() < j->setup.deadline) {
        setup_progress("looking for the leader");
        sleep_ms(RETRY_MS);
    }
    cli_quiet = false;
    return rc == CLI_OK ? rc : look_for_leader(j); /* says why */
}

static void ask_to_join(const struct join *j, struct fetch *f)
{
    const struct setup *s = &j->setup;
    char *address = url_encode(s->settings.address), *replace = format("&replace=%u", s->args->replace);
    char *path = format("/_raft/join?address=%s&identity=%" PRIx64 "&joined=%d&standby=%d%s", address,
                        s->identity.identity, s->identity.joined, s->args->standby,
                        s->args->replace != 0 ? replace : "");

    fetch_init(f, j->leader, path);
    f->post = f->verbatim = true;
    fetch_all(f, 1);
    free(address);
    free(replace);
    free(path);
}

static int judge_order(const struct setup *s, json_t *change)
{
    const char *error = json_text(change, "error", NULL), *text = json_text(change, "text", "");

    if (error == NULL || strcmp(error, flo_strerror(FLO_NOTLEADER)) == 0 ||
        strcmp(error, flo_strerror(FLO_TIMEOUT)) == 0) {
        return AGAIN;
    }
    if (strcmp(error, flo_strerror(FLO_NOTFOUND)) == 0) {
        complain("the leader cannot reach this machine: %s. Open %s in the firewall or give another --address "
                 "(behind NAT, with --listen), and repeat this command", text, s->settings.address);
    } else {
        complain("the leader has not added this node: %s", text);
    }
    return CLI_REFUSED;
}

/* AGAIN unless the order has failed. */
static int follow_order(struct join *j)
{
    struct setup *s = &j->setup;
    int rc = CLI_OK;

    while (rc == CLI_OK) {
        struct fetch f;

        sleep_to_poll(SETUP_POLL_MS);
        fetch_init(&f, j->leader, "/_raft/members");
        fetch_all(&f, 1);
        if (json_number(f.json, "change.id", 0) != s->settings.id || now_ms() > s->deadline ||
            strcmp(json_text(f.json, "change.address", ""), s->settings.address) != 0) {
            rc = AGAIN;
        } else if (json_flag(f.json, "change.running")) {
            setup_progress(json_text(f.json, "change.step", ""));
            rc = service_check(s);
        } else {
            rc = judge_order(s, json_at(f.json, "change"));
        }
        fetch_close(&f);
    }
    return rc;
}

/* After a start the order is given again: it may have met the daemon of an earlier attempt. */
static int take_place(struct join *j, json_t *answer)
{
    struct setup *s = &j->setup;
    bool was_written;
    int rc;

    if (!s->identity.joined) {
        s->settings.id = (unsigned)json_number(answer, "node_id", 0);
        s->settings.join = true;
        snprintf(s->settings.members, sizeof s->settings.members, "%s", json_text(answer, "members", ""));
        free(s->cluster_settings);
        s->cluster_settings = format("%s", json_text(answer, "settings", ""));
    }
    was_written = s->identity.identity != 0 && setup_is_written(s);
    rc = setup_apply(s);
    if (rc != CLI_OK) {
        return rc;
    }
    return was_written ? follow_order(j) : AGAIN;
}

/* Steps 2 to 4. */
static int advance(struct join *j)
{
    const char *code, *message;
    struct fetch f;
    int rc = await_leader(j);

    if (rc == CLI_OK) {
        rc = setup_read_identity(&j->setup);
    }
    if (rc != CLI_OK) {
        return rc;
    }
    ask_to_join(j, &f);
    code = json_text(f.json, "error.code", "");
    message = json_text(f.json, "error.message", f.error);
    if (f.code == 202) {
        rc = take_place(j, f.json);
    } else if (f.code == 0 || strcmp(code, "not_leader") == 0 || strcmp(code, "change_running") == 0) {
        setup_progress(message);
        sleep_ms(RETRY_MS);
        rc = AGAIN;
    } else if (f.code != 200) {
        complain("the leader at %s refused: %s", j->leader, message);
        rc = CLI_REFUSED;
    }
    fetch_close(&f);
    return rc;
}

/* ---- The command ------------------------------------------------------------------------- */

static int check_directory(const struct join *j)
{
    const struct setup *s = &j->setup;
    char *pinned = s->authority != NULL ? invitation_pinned(&j->invitation, s->authority) : NULL;
    char *option = setup_dir_option(s);
    int rc = CLI_USAGE;

    if (s->authority != NULL && pinned == NULL) {
        complain("%s belongs to another cluster than the invitation, or the invitation predates 'cert rotate'; "
                 "nothing was changed. To leave that cluster, run 'flotilla leave%s' and move the directory aside",
                 s->dir, option);
    } else if (s->identity.joined && s->args->replace != 0 && s->args->replace != s->identity.node) {
        complain("this is node %u already: run 'flotilla join --replace %u' on the new machine", s->identity.node,
                 s->args->replace);
    } else {
        rc = CLI_OK;
    }
    free(pinned);
    free(option);
    return rc;
}

/* A node that has run before starts before it asks for the leader: the majority may need its vote. */
static int prepare(struct join *j)
{
    struct setup *s = &j->setup;
    int rc = check_directory(j);

    if (rc == CLI_OK && !s->identity.joined) {
        rc = introduce(s, &j->invitation, j->text, &j->leader);
    }
    if (rc == CLI_OK && issue_cluster(s->authority, s->settings.cluster) != FLO_OK) {
        complain(AUTHORITY_FILE " is damaged, here or on the inviting node: copy it from another node");
        rc = CLI_REFUSED;
    }
    if (rc == CLI_OK) {
        rc = address_choose(s, j->leader, j->invitation.addresses);
    }
    if (rc == CLI_OK && (s->identity.joined || (s->identity.identity != 0 && setup_is_written(s)))) {
        rc = setup_apply(s);
    }
    return rc;
}

static int run(struct join *j)
{
    int rc = prepare(j);

    if (rc != CLI_OK) {
        return rc;
    }
    while ((rc = advance(j)) == AGAIN) {
        if (now_ms() > j->setup.deadline) {
            complain("this node has not finished joining in time: repeat the command to continue");
            return CLI_TIMEOUT;
        }
    }
    /* The number may now go to another machine, which this daemon would then be taken for. */
    if (rc != CLI_OK && setup_read_identity(&j->setup) == CLI_OK && !j->setup.identity.joined) {
        (void)service_stop(&j->setup);
    }
    if (rc == CLI_OK) {
        rc = setup_wait_ready(&j->setup);
    }
    if (rc == CLI_OK) {
        setup_report(&j->setup, NULL);
    }
    if (rc == CLI_OK && j->setup.args->replace != 0) {
        warn_of_kept_keys(j->setup.args->replace, j->leader);
    }
    return rc;
}

int cmd_join(int argc, char **argv)
{
    struct join j = {0};
    struct args a;
    int rc = args_parse(&a, argc, argv, SETUP_ARGS | ARG_MAY_WORD | ARG_REPLACE | ARG_STANDBY, "join", usage);

    if (rc != -1) {
        return rc;
    }
    if (a.words[0] == NULL) {
        complain("join: give an invitation; 'flotilla invite' on any member prints one");
        return CLI_USAGE;
    }
    rc = introduce_read(a.words[0], &j.invitation, j.text);
    if (rc != CLI_OK) {
        return rc;
    }
    rc = setup_open(&j.setup, &a, "join", TIMEOUT_S);
    if (rc == CLI_OK) {
        rc = run(&j);
    }
    setup_close(&j.setup);
    free(j.leader);
    return rc;
}
