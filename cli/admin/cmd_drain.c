/* flotilla drain: take one node out of service, or put it back.
 *
 *   1. find the node: the one with that number, or the one at that address
 *   2. POST /_raft/lame-duck to it
 *   3. poll its /status and tell each phase, until it is drained (or back)
 *
 * The node goes on by itself if this command is ended (daemon/clients/drain.h). */
#include <stdlib.h>
#include <string.h>

#include "cli/base/leader.h"
#include "cli/base/targets.h"

#define POLL_MS 100
#define TIMEOUT_S 60
#define SETTLE_MS 1000

static const char usage[] =
    "usage: flotilla drain [--node N] [--dir D | --nodes HOST:PORT,…] [--off]\n"
    "                [--timeout S] [-o table|json]\n"
    "\n"
    "Take a node out of service before it is stopped, upgraded or replaced:\n"
    "it hands leadership over, finishes its transactions, and lets its\n"
    "clients go one by one. It remains a voter. Waits until that is done.\n"
    "\n"
    "  --node N       the node's number; not needed if --nodes names one\n"
    "  --off          put it back: its replicas are opened and catch up\n"
    "  --timeout S    seconds to wait for it to finish (default 60)\n"
    "  -o, --output F table (default) or json\n"
    "\n"
    "Exit code 0 when done, 1 if refused, 3 if the node does not answer, 4 if\n"
    "the wait timed out: the node carries on; see 'flotilla status'.\n";

/* The HTTP address of the node with that number; NULL after a complaint. */
static char *address_of(const struct args *a, const struct targets *t)
{
    struct fetch f[MEMBERS_MAX];
    char *found = NULL;

    targets_ask(t, "/status", f);
    for (unsigned i = 0; i < t->n; i++) {
        if (found == NULL && f[i].json != NULL &&
            (a->node == 0 || json_number(f[i].json, "node_id", 0) == a->node)) {
            found = format("%s", t->http[i]);
        }
    }
    if (found == NULL && targets_complain(t, f) > 0 && a->node != 0) {
        complain("no reachable node has the number %u", a->node);
    }
    targets_forget(t, f);
    return found;
}

static int order(const char *http, bool off)
{
    struct fetch f;
    int rc = CLI_OK;

    fetch_init(&f, http, off ? "/_raft/lame-duck?off" : "/_raft/lame-duck");
    f.post = true;
    fetch_all(&f, 1);
    if (f.code == 0) {
        complain("%s: %s", http, f.error);
        rc = f.timed_out ? CLI_TIMEOUT : CLI_UNREACHABLE;
    } else if (f.code != 202) {
        complain("%s refused (HTTP %ld): %s", http, f.code,
                 json_text(f.json, "error.message", "no reason given"));
        rc = CLI_REFUSED;
    }
    fetch_close(&f);
    return rc;
}

/* "off" when it is none. */
static const char *phase_of(json_t *status)
{
    return json_text(status, "lame_duck.phase", "off");
}

/* False: no answer; *status is NULL then. */
static bool ask(const char *http, json_t **status)
{
    bool answers;

    json_decref(*status);
    *status = NULL;
    cli_quiet = true;
    answers = get_document(http, "/status", status) == CLI_OK;
    cli_quiet = false;
    return answers;
}

static void tell(json_t *status, char **told)
{
    const char *phase = phase_of(status);

    if (strcmp(phase, *told) != 0) {
        fprintf(stderr, "node %lld: %s\n", json_number(status, "node_id", 0),
                phase);
        free(*told);
        *told = must(strdup(phase));
    }
}

/* A node that does not answer may do so later, unless it was to stop when it is
 * drained: then it is gone. */
static int await(const char *http, const char *wanted, unsigned timeout_s,
                 json_t **status)
{
    uint64_t deadline = now_ms() + (uint64_t)timeout_s * 1000;
    char *told = must(strdup("ordered"));
    bool answers = true, exits = false;

    while ((answers || !exits) && now_ms() < deadline) {
        answers = ask(http, status);
        if (answers) {
            tell(*status, &told);
            exits = json_flag(*status, "lame_duck.exits");
        }
        if (strcmp(told, wanted) == 0) {
            free(told);
            return CLI_OK;
        }
        sleep_ms(POLL_MS);
    }
    if (answers) {
        complain("%s has not finished yet (%s), and continues in the background", http, told);
    } else {
        complain("%s does not answer any more (%s); see '%s status'", http,
                 told, cli_program);
    }
    free(told);
    return CLI_TIMEOUT;
}

/* A drained node still votes, and another may be down, be sick or lack pages. If the margin is not
 * known, writes may be waiting for this very node. */
static bool is_needed(json_t *status)
{
    long long may_fail = json_number(status, "writes.may_fail", -1), voters = json_number(status, "writes.voters", 0);

    return voters > 2 ? may_fail <= 0 : voters == 2 && may_fail < 0;
}

/* Just after a handover, the node has not heard yet that the others follow the new leader. */
static void await_margin(const char *http, json_t **status)
{
    uint64_t deadline = now_ms() + SETTLE_MS;
    json_t *newer = NULL;

    while (is_needed(*status) && now_ms() < deadline && ask(http, &newer)) {
        json_decref(*status);
        *status = json_incref(newer);
        sleep_ms(POLL_MS);
    }
    json_decref(newer);
}

static void show(json_t *status, const char *http, bool as_json)
{
    long long id = json_number(status, "node_id", 0);

    if (as_json) {
        json_t *v = must(json_pack("{s:I, s:s, s:s, s:I}", "node_id",
                                   (json_int_t)id, "http", http, "phase",
                                   phase_of(status), "clients",
                                   (json_int_t)json_number(status, "clients",
                                                           0)));

        json_dumpf(v, stdout, JSON_DUMP_FLAGS);
        putchar('\n');
        json_decref(v);
    } else if (strcmp(phase_of(status), "off") == 0) {
        printf("node %lld is in service\n", id);
    } else if (is_needed(status)) {
        printf("node %lld is drained, but no more nodes may fail: see '%s status' before you stop it\n",
               id, cli_program);
    } else {
        printf("node %lld is drained: it can be stopped; '%s drain --node %lld "
               "--off' puts it back\n",
               id, cli_program, id);
    }
}

static int run(const struct args *a, unsigned timeout_s)
{
    json_t *status = NULL;
    struct targets t;
    char *http = NULL;
    int rc = targets_find(&t, a);

    if (rc == CLI_OK && a->node == 0 && t.n != 1) {
        complain("drain: name the node with --node N");
        rc = CLI_USAGE;
    }
    if (rc == CLI_OK) {
        http = address_of(a, &t);
        rc = http != NULL ? order(http, a->off) : CLI_UNREACHABLE;
    }
    if (rc == CLI_OK) {
        rc = await(http, a->off ? "off" : "drained", timeout_s, &status);
    }
    if (rc == CLI_OK && !a->off && !a->json) {
        await_margin(http, &status);
    }
    if (rc == CLI_OK) {
        show(status, http, a->json);
    }
    json_decref(status);
    free(http);
    targets_close(&t);
    return rc;
}

int cmd_drain(int argc, char **argv)
{
    unsigned timeout_s = TIMEOUT_S;
    struct args a;
    int rc = args_parse(&a, argc, argv,
                        ARG_NODE | ARG_WHERE | ARG_OFF |
                            ARG_TIMEOUT | ARG_OUTPUT,
                        "drain", usage);

    if (rc == -1) {
        rc = args_timeout(&a, "drain", &timeout_s);
        rc = rc != CLI_OK ? rc : run(&a, timeout_s);
    }
    return rc;
}
