/* flotilla member …, and flotilla transfer: who belongs to the cluster, and who
 * leads it.
 *
 *   1. find the leader
 *   2. POST /_raft/members/VERB; when the node to be removed or demoted is the
 *      leader itself, let it hand leadership over first, and begin again
 *   3. poll /_raft/members and tell each new step, until it has ended
 *
 * When leadership moves on the way, the same order is given to the next leader:
 * it does what is left (daemon/leader/membership.h). */
#include <stdlib.h>
#include <string.h>

#include "cli/base/copied.h"
#include "cli/base/leader.h"
#include "cli/base/login.h"
#include "cli/base/targets.h"
#include "cli/status/warnings.h"

#define POLL_MS 200
#define TIMEOUT_S 660 /* the daemon's own limit is 600 */
#define ELECTION_MS 30000
#define TRANSFER_AGAIN_MS 1000

static const char usage[] =
    "usage: flotilla member list\n"
    "       flotilla member add NUMBER=HOST:PORT [--standby] [--force]\n"
    "       flotilla member promote NUMBER\n"
    "       flotilla member demote NUMBER [--force]\n"
    "       flotilla member remove NUMBER [--force]\n"
    "       flotilla member replace NUMBER[=HOST:PORT] [--standby] [--force]\n"
    "       flotilla member address NUMBER=HOST:PORT [--force]\n"
    "                [--dir D | --nodes HOST:PORT,…] [--timeout S]\n"
    "                [-o table|json]\n"
    "\n"
    "  list      all members, as the leader sees them\n"
    "  add       a node that was started with --join: it gets all data, then a\n"
    "            vote (with --standby: no vote)\n"
    "  promote   give a node that stands by its vote\n"
    "  demote    take a node's vote; it goes on replicating\n"
    "  remove    move a node's programs, and take it out of the cluster; stop it\n"
    "            afterwards. This also cancels an 'add' that is under way\n"
    "  replace   accept a node with an empty directory under a lost node's number,\n"
    "            at the old address or a new one; start it first\n"
    "  address   its address for peers has changed; start it there first\n"
    "\n"
    "An address is tried first: if that node does not answer there within 5 s,\n"
    "nothing is changed. 'flotilla join' sets up a machine and adds it in one step.\n"
    "\n"
    "  --force          demote, remove: also if the voters that are left have no\n"
    "                   majority. Else: wait up to 10 minutes for a node that does\n"
    "                   not run yet, and take an address that looks wrong\n"
    "  --timeout S      seconds to wait for the end (default 660)\n"
    "  -o, --output F   table (default) or json\n"
    "\n"
    "Exit code 0 when done, 1 if refused or failed, 3 if no node answers, 4 if\n"
    "the outcome is unknown: then look at 'flotilla member list'.\n";

static const char transfer_usage[] =
    "usage: flotilla transfer [--node NUMBER]\n"
    "                [--dir D | --nodes HOST:PORT,…] [--timeout S]\n"
    "                [-o table|json]\n"
    "\n"
    "Let the leader hand leadership to another voter: the most up-to-date one,\n"
    "or the one with that number. Waits until it leads. If the setting\n"
    "prefer-leader names other nodes, leadership returns to them soon.\n";

/* ---- Showing ------------------------------------------------------------------- */

static void show_table(json_t *doc)
{
    static const char *const headers[] = {"ID",     "ADDRESS",   "ROLE", "LEADER",
                                          "HEALTH", "CONNECTED", "LAG"};
    json_t *list = json_at(doc, "members");
    struct table t;

    table_init(&t, 7, headers);
    for (size_t i = 0; i < json_array_size(list); i++) {
        json_t *m = json_array_get(list, i);
        const char *health = json_flag(m, "lame_duck")
                                 ? "lame duck"
                                 : json_text(m, "health", "unknown");
        bool up = json_flag(m, "connected");

        table_cell(&t, COLOUR_NONE, "%lld", json_number(m, "id", 0));
        table_cell(&t, COLOUR_NONE, "%s", json_text(m, "address", "?"));
        table_cell(&t, COLOUR_NONE, "%s", json_text(m, "role", "?"));
        table_cell(&t, COLOUR_NONE, "%s", json_flag(m, "leader") ? "*" : "");
        table_cell(&t,
                   strcmp(health, "healthy") == 0 ? COLOUR_GOOD : COLOUR_WARN,
                   "%s", health);
        table_cell(&t, up ? COLOUR_GOOD : COLOUR_BAD, "%s", up ? "yes" : "no");
        table_cell(&t, COLOUR_NONE, "%lld", json_number(m, "lag", 0));
    }
    table_print(&t, stdout);
    table_close(&t);
}

static void show(json_t *doc, bool as_json)
{
    if (as_json) {
        json_dumpf(doc, stdout, JSON_DUMP_FLAGS);
        putchar('\n');
    } else {
        show_table(doc);
    }
}

/* ---- Asking the leader ----------------------------------------------------------- */

static int find_leader(const struct args *a, char **http)
{
    json_t *sync = NULL;
    int rc;

    free(*http);
    *http = NULL;
    rc = leader_find(a, http, &sync);
    json_decref(sync);
    return rc;
}

/* During an election there is none for a moment; and the one that is killed may
 * be named by the others for as long. */
static int await_leader(const struct args *a, char **http)
{
    uint64_t deadline = now_ms() + ELECTION_MS;
    bool met = *http != NULL;
    int rc;

    cli_quiet = true;
    rc = find_leader(a, http);
    while ((rc == CLI_REFUSED || (met && rc != CLI_OK)) &&
           now_ms() < deadline) {
        sleep_ms(POLL_MS);
        rc = find_leader(a, http);
    }
    cli_quiet = false;
    return rc == CLI_OK ? rc : find_leader(a, http); /* says why */
}

/* CLI_OK: begun. Otherwise *code is what the leader calls the reason. */
static int post(const char *http, const char *path, char **code)
{
    struct fetch f;
    int rc = CLI_REFUSED;

    fetch_init(&f, http, path);
    f.post = true;
    fetch_all(&f, 1);
    free(*code);
    *code = must(strdup(json_text(f.json, "error.code", "")));
    if (f.code == 202) {
        rc = CLI_OK;
    } else if (f.code == 0) {
        complain("%s: %s", http, f.error);
        rc = f.timed_out ? CLI_TIMEOUT : CLI_UNREACHABLE;
    } else if (strcmp(*code, "is_leader") != 0 &&
               strcmp(*code, "not_leader") != 0) {
        complain("%s refused (HTTP %ld): %s", http, f.code,
                 json_text(f.json, "error.message", "no reason given"));
    }
    fetch_close(&f);
    return rc;
}

/* ---- Leadership ------------------------------------------------------------------- */

/* The number of the leader, which is at *http; 0: nobody leads now. */
static long long who_leads(const struct args *a, char **http)
{
    json_t *doc = NULL;
    long long leader = 0;

    if (find_leader(a, http) == CLI_OK &&
        get_document(*http, "/_raft/members", &doc) == CLI_OK &&
        json_flag(doc, "is_leader")) {
        leader = json_number(doc, "node_id", 0);
    }
    json_decref(doc);
    return leader;
}

static void say_not_moved(long long leader)
{
    if (leader != 0) {
        complain("leadership was not handed over in time: node %lld leads; see '%s member list'",
                 leader, cli_program);
    } else {
        complain("leadership was not handed over in time, and no node leads now; see '%s status'",
                 cli_program);
    }
}

/* Until a node leads that is not `not`, or that is `wanted` (0: any): *leader, at
 * *http. Raft gives up when the next leader does not catch up within an election timeout, and tells
 * nobody: so whoever leads is given the order again. */
static int await_other_leader(const struct args *a, const char *order,
                              long long not, long long wanted,
                              uint64_t deadline, char **http, long long *leader)
{
    uint64_t again_at = now_ms() + TRANSFER_AGAIN_MS;
    char *code = NULL;
    bool moved = false;

    cli_quiet = true;
    while (!moved && now_ms() < deadline) {
        *leader = who_leads(a, http);
        moved = *leader != 0 && (wanted != 0 ? *leader == wanted : *leader != not);
        if (!moved && *leader != 0 && now_ms() >= again_at) {
            post(*http, order, &code);
            again_at = now_ms() + TRANSFER_AGAIN_MS;
        }
        sleep_ms(moved ? 0 : POLL_MS);
    }
    cli_quiet = false;
    free(code);
    if (!moved) {
        say_not_moved(*leader);
    }
    return moved ? CLI_OK : CLI_TIMEOUT;
}

/* CLI_OK: *leader leads now, at *http. */
static int transfer(const struct args *a, unsigned to, unsigned timeout_s,
                    char **http, long long *leader)
{
    uint64_t deadline = now_ms() + (uint64_t)timeout_s * 1000;
    char *path = to != 0 ? format("/_raft/transfer?to=%u", to)
                         : format("/_raft/transfer");
    char *code = NULL;
    json_t *doc = NULL;
    long long before = 0;
    int rc = get_document(*http, "/_raft/members", &doc);

    if (rc == CLI_OK) {
        before = json_number(doc, "leader.id", 0);
        rc = post(*http, path, &code);
        if (rc == CLI_REFUSED && strcmp(code, "not_leader") == 0) {
            complain("leadership moved just now; try again");
        }
    }
    if (rc == CLI_OK) {
        rc = await_other_leader(a, path, before, to, deadline, http, leader);
    }
    json_decref(doc);
    free(code);
    free(path);
    return rc;
}

int cmd_transfer(int argc, char **argv)
{
    struct args a;
    unsigned to = 0, timeout_s = 30;
    long long leader = 0;
    char *http = NULL;
    int rc = args_parse(&a, argc, argv,
                        ARG_TARGET | ARG_NODE | ARG_WHERE | ARG_LEADER | ARG_TIMEOUT |
                            ARG_OUTPUT,
                        "transfer", transfer_usage);

    if (rc != -1) {
        return rc;
    }
    if (a.target != NULL && !parse_number(a.target, 1, 65535, &to)) {
        complain("transfer: --target takes a node's number");
        return CLI_USAGE;
    }
    to = to != 0 ? to : a.node;
    if (args_timeout(&a, "transfer", &timeout_s) != CLI_OK) {
        return CLI_USAGE;
    }
    rc = find_leader(&a, &http);
    if (rc == CLI_OK) {
        rc = transfer(&a, to, timeout_s, &http, &leader);
    }
    if (rc == CLI_OK && a.json) {
        say(stdout, "{\"leader\": \"%s\", \"node_id\": %lld}\n", http, leader);
    } else if (rc == CLI_OK) {
        say(stdout, "node %lld at %s leads\n", leader, http);
    }
    free(http);
    return rc;
}

/* ---- Orders ------------------------------------------------------------------------ */

struct order
{
    const char *verb;
    unsigned id;
    const char *address; /* in the argument; NULL: none */
    char *path;
    bool is_quiet;
};

/* "host:port"; the leader looks closer. */
static bool is_address(const char *s)
{
    const char *colon = strrchr(s, ':');
    unsigned port;

    return colon != NULL && colon != s &&
           parse_number(colon + 1, 1, 65535, &port);
}

/* "4" or "4=host:port". */
static int parse_member(struct order *o, const char *word)
{
    const char *equals = strchr(word, '=');
    char *number = equals != NULL ? format("%.*s", (int)(equals - word), word)
                                  : format("%s", word);
    bool wants_address =
        strcmp(o->verb, "add") == 0 || strcmp(o->verb, "address") == 0;
    bool good = parse_number(number, 1, 65535, &o->id) &&
                ((equals != NULL) == wants_address || strcmp(o->verb, "replace") == 0) &&
                (equals == NULL || is_address(equals + 1));

    free(number);
    o->address = equals != NULL ? equals + 1 : NULL;
    if (!good) {
        complain("member %s: give %s; see '%s member --help'", o->verb,
                 wants_address ? "NUMBER=HOST:PORT" : "the node's number",
                 cli_program);
    }
    return good ? CLI_OK : CLI_USAGE;
}

static char *path_of(const struct order *o, const struct args *a)
{
    char *address = url_encode(o->address != NULL ? o->address : "");
    char *path = format("/_raft/members/%s?id=%u&address=%s%s%s", o->verb,
                        o->id, address, a->standby ? "&standby=1" : "",
                        a->force ? "&force=1" : "");

    free(address);
    return path;
}

/* Give the order; on the way the leader itself may have to step aside. */
static int give(const struct order *o, const struct args *a, char **http)
{
    char *code = NULL;
    int rc = await_leader(a, http);
    bool found = rc == CLI_OK;
    long long leader = 0;

    rc = !found ? rc : post(*http, o->path, &code);
    if (found && rc == CLI_UNREACHABLE) { /* gone between the two */
        rc = await_leader(a, http);
        rc = rc != CLI_OK ? rc : post(*http, o->path, &code);
    }
    if (rc == CLI_REFUSED && code != NULL && strcmp(code, "is_leader") == 0) {
        fprintf(stderr, "node %u leads: handing leadership over first\n",
                o->id);
        rc = transfer(a, 0, 30, http, &leader);
        rc = rc != CLI_OK ? rc : post(*http, o->path, &code);
    }
    if (rc == CLI_REFUSED && code != NULL && strcmp(code, "not_leader") == 0) {
        rc = await_leader(a, http);
        rc = rc != CLI_OK ? rc : post(*http, o->path, &code);
    }
    if (rc == CLI_REFUSED && code != NULL && (strcmp(code, "is_leader") == 0 || strcmp(code, "not_leader") == 0)) {
        complain("leadership has not settled, so the command was not carried out: repeat it");
    }
    free(code);
    return rc;
}

static void tell(const char *step, char **told)
{
    if (step[0] != '\0' && strcmp(step, *told) != 0) {
        fprintf(stderr, "%s\n", step);
        free(*told);
        *told = must(strdup(step));
    }
}

/* A later order about the same node takes the place of the first; and one that is done
 * may be followed by any other. */
static bool is_followed(const struct order *o, json_t *doc)
{
    const char *verb = json_text(doc, "change.verb", NULL);
    long long id = json_number(doc, "change.id", 0);

    if (!json_flag(doc, "is_leader") || verb == NULL ||
        (strcmp(verb, o->verb) == 0 && id == o->id)) {
        return false;
    }
    complain("the outcome is unknown, because another command followed: %s node %lld; see '%s member list'",
             verb, id, cli_program);
    return true;
}

/* The text of a refusal says it all. */
static void say_error(const char *error, const char *text)
{
    bool open = strcmp(error, "outcome unknown") == 0 || strcmp(error, "timed out") == 0;

    if (open || text[0] == '\0') {
        complain("%s: %s", error, text);
    } else {
        complain("%s", text);
    }
}

/* CLI_OK: it has ended well. CLI_TIMEOUT with *again: give the order once more,
 * leadership moved. */
static int judge(json_t *doc, bool *again)
{
    const char *error = json_text(doc, "change.error", NULL);

    *again = !json_flag(doc, "is_leader") || json_at(doc, "change.verb") == NULL
             || (error != NULL && strcmp(error, "not the leader") == 0);
    if (*again) {
        return CLI_TIMEOUT;
    }
    if (error == NULL) {
        return CLI_OK;
    }
    say_error(error, json_text(doc, "change.text", ""));
    return strcmp(error, "outcome unknown") == 0 ? CLI_TIMEOUT : CLI_REFUSED;
}

static int say_late(void)
{
    complain("the change has begun, but has not ended in time; see '%s member list'",
             cli_program);
    return CLI_TIMEOUT;
}

static int watch(const struct order *o, const char *http, uint64_t deadline, char **told,
                 bool *again, json_t **doc)
{
    *again = false;
    while (now_ms() < deadline) {
        json_decref(*doc);
        *doc = NULL;
        if (get_document(http, "/_raft/members", doc) != CLI_OK) {
            *again = true; /* it may have been killed: ask the next leader */
            return CLI_TIMEOUT;
        }
        /* The command runs on the machine that is being removed, or with its authority. */
        if (login_is_shut_out(*doc) && strcmp(o->verb, "remove") == 0) {
            return CLI_OK;
        }
        if (login_is_shut_out(*doc)) {
            complain("the old node is shut out, and with it this command: see 'flotilla member list' on a member");
            return CLI_TIMEOUT;
        }
        if (is_followed(o, *doc)) {
            return CLI_TIMEOUT;
        }
        if (!json_flag(*doc, "change.running")) {
            return judge(*doc, again);
        }
        tell(json_text(*doc, "change.step", ""), told);
        sleep_to_poll(POLL_MS);
    }
    return say_late();
}

static bool is_one_of(const char *verb, const char *a, const char *b)
{
    return strcmp(verb, a) == 0 || strcmp(verb, b) == 0;
}

static int carry_out(const struct order *o, const struct args *a,
                     unsigned timeout_s)
{
    uint64_t deadline = now_ms() + (uint64_t)timeout_s * 1000;
    char *http = NULL, *told = must(strdup(""));
    json_t *doc = NULL;
    bool again = true;
    int rc = CLI_OK;

    while (again) {
        if (now_ms() >= deadline) { /* leadership moved, and it is too late */
            rc = say_late();
            break;
        }
        rc = give(o, a, &http);
        if (rc != CLI_OK) {
            break;
        }
        rc = watch(o, http, deadline, &told, &again, &doc);
    }
    if (rc == CLI_OK && !o->is_quiet && !login_is_shut_out(doc)) {
        show(doc, a->json);
    }
    if (rc == CLI_OK && !o->is_quiet && is_one_of(o->verb, "remove", "replace") && login_authorities() != NULL) {
        warn_of_kept_keys(o->id, http);
    }
    json_decref(doc);
    free(http);
    free(told);
    return rc;
}

int cmd_member_remove(const struct args *a, unsigned id)
{
    struct order o = {.verb = "remove", .id = id, .is_quiet = true};
    unsigned timeout_s = TIMEOUT_S;
    int rc = args_timeout(a, "member", &timeout_s);

    o.path = path_of(&o, a);
    if (rc == CLI_OK) {
        rc = carry_out(&o, a, timeout_s);
    }
    free(o.path);
    return rc;
}

/* A program that cannot move does not hold up the removal: --force, the only way past, would also
 * switch off the checks of the majority. */
static int move_programs(const struct args *a, unsigned id)
{
    char *http = NULL;
    json_t *status = NULL;
    int rc = await_leader(a, &http);

    if (rc == CLI_OK && get_document(http, "/status", &status) == CLI_OK &&
        cmd_program_vacate(a, status, id, stderr) != CLI_OK) {
        complain("the removal goes on, and stops the programs on node %u; see '%s program list'", id, cli_program);
    }
    json_decref(status);
    free(http);
    return rc;
}

static int list(const struct args *a)
{
    char *http = NULL;
    json_t *doc = NULL;
    int rc;

    login_only_monitors();
    rc = find_leader(a, &http);
    if (rc == CLI_OK) {
        rc = get_document(http, "/_raft/members", &doc);
    }
    if (rc == CLI_OK) {
        show(doc, a->json);
    }
    json_decref(doc);
    free(http);
    return rc;
}

static bool is_verb(const char *word)
{
    static const char *const verbs[] = {"add",     "promote", "demote", "remove",
                                        "replace", "address", NULL};

    for (const char *const *v = verbs; *v != NULL; v++) {
        if (strcmp(*v, word) == 0) {
            return true;
        }
    }
    return false;
}

/* What would have no effect is not taken. */
static unsigned options_of(const char *verb)
{
    unsigned all = ARG_WHERE | ARG_LEADER | ARG_OUTPUT | ARG_TIMEOUT;

    if (strcmp(verb, "list") == 0) {
        return all;
    }
    return all | ARG_ONE_WORD | (strcmp(verb, "promote") != 0 ? ARG_FORCE : 0) |
           (is_one_of(verb, "add", "replace") ? ARG_STANDBY : 0);
}

/* argv: "member", the verb, and what belongs to it. */
static int run(int argc, char **argv)
{
    struct order o = {.verb = argv[1]};
    bool lists = strcmp(o.verb, "list") == 0;
    unsigned timeout_s = TIMEOUT_S;
    struct args a;
    int rc = args_parse(&a, argc - 1, argv + 1, options_of(o.verb), "member",
                        usage);

    if (strcmp(o.verb, "address") == 0) {
        copied_expect_move();
    }
    if (rc != -1) {
        return rc;
    }
    if (lists) {
        return list(&a);
    }
    rc = parse_member(&o, a.words[0]);
    if (rc == CLI_OK) {
        rc = args_timeout(&a, "member", &timeout_s);
    }
    if (rc == CLI_OK && strcmp(o.verb, "remove") == 0) {
        rc = move_programs(&a, o.id);
    }
    if (rc == CLI_OK) {
        o.path = path_of(&o, &a);
        rc = carry_out(&o, &a, timeout_s);
        free(o.path);
    }
    return rc;
}

int cmd_member(int argc, char **argv)
{
    if (argc > 1 && (strcmp(argv[1], "--help") == 0 ||
                     strcmp(argv[1], "-h") == 0)) {
        fputs(usage, stdout);
        targets_help();
        return CLI_OK;
    }
    if (argc < 2 ||
        (strcmp(argv[1], "list") != 0 && !is_verb(argv[1]))) {
        complain("member: say list, add, promote, demote, remove, replace or "
                 "address; see '%s member --help'",
                 cli_program);
        return CLI_USAGE;
    }
    return run(argc, argv);
}
