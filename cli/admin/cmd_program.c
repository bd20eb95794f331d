/* flotilla program: list, move, stop, start and forget the programs that run on one node at a time.
 *
 *   1. find the leader, and read its /status
 *   2. POST /_raft/programs/VERB
 *   3. read the leader's /status until it shows the outcome
 *
 * Only the leader's memory has the order, so each new leader is given it again. A repeated move
 * names the node that the first leader chose: otherwise the program could move twice. */
#include <stdlib.h>
#include <string.h>

#include "cli/base/leader.h"
#include "cli/base/login.h"
#include "cli/status/status_programs.h"
#include "cli/base/targets.h"
#include "lib/format/program.h"

#define ELECTION_MS 5000
#define POLL_MS 100
#define TIMEOUT_S 60
#define SETTLE_MS 1000  /* a program that cannot start is also "running" for a moment */
#define REFUSAL_MS 3000 /* a new leader may refuse until the runners have found it */
#define GO_ON (-1)      /* instead of an exit code */

static const char usage[] =
    "usage: flotilla program list\n"
    "       flotilla program move NAME [--to NUMBER]\n"
    "       flotilla program stop NAME\n"
    "       flotilla program start NAME\n"
    "       flotilla program forget NAME\n"
    "                [--dir D | --nodes HOST:PORT,…] [--timeout S]\n"
    "                [-o table|json]\n"
    "\n"
    "Manage the programs of 'flotilla run --singleton' and '--where-leads'.\n"
    "\n"
    "  list      where each program runs, and which nodes stand by\n"
    "  move      stop a program and start it on a node that stands by. Waits until\n"
    "            it has run there for a second, after passing its --check\n"
    "  stop      stop a program, and keep it stopped on all nodes. Waits until it\n"
    "            has ended\n"
    "  start     let a stopped program start again. Waits as move does\n"
    "  forget    remove a program from the list, once its runners have been stopped\n"
    "\n"
    "  --to NUMBER      move: to that node (default: the leader chooses)\n"
    "  --timeout S      seconds to wait (default 60 plus the program's grace, and\n"
    "                   up to an hour more while its check is awaited; list: 5)\n"
    "  -o, --output F   table (default) or json\n"
    "\n"
    "Exit code 0 when done, 1 if refused or failed, 3 if no node answers, 4 if\n"
    "the outcome is unknown: then look at 'flotilla program list'.\n";

struct order
{
    const struct args *args;
    const char *verb, *name;
    unsigned to; /* 0: not chosen yet, or the order is no move */
    int (*judge)(struct order *o);
    FILE *out; /* for the outcome in words */

    /* The last look at the leader. */
    char *http;
    json_t *status;
    json_t *program; /* borrowed from status; NULL: it is not listed */

    /* When the order was last accepted. */
    long long term; /* 0: never */
    long long lease;
    uint64_t refused_since_ms; /* 0: it has not been refused since */

    /* What a move has seen. */
    bool failure_is_old; /* the target's mark "failed" dates from before the order */
    long long running_lease;
    long long served_ms_at_first; /* under that lease */

    /* What a stop or start has seen. */
    bool is_in_log;
    uint64_t had_runner_ms; /* when the program last had one */
};

/* ---- Listing --------------------------------------------------------------------------------- */

static int show_list(const struct targets *t, const struct fetch *f, bool json)
{
    json_t *programs = programs_among(f, t->n);

    if (programs == NULL) {
        return targets_complain(t, f) == 0 ? CLI_UNREACHABLE : CLI_REFUSED;
    }
    if (json) {
        print_json(must(json_pack("{s:O}", "programs", programs)));
    } else {
        programs_show_table(programs);
    }
    return CLI_OK;
}

static int list(const struct args *a)
{
    struct fetch f[MEMBERS_MAX];
    struct targets t;
    int rc = targets_obey_timeout(a, "program");

    if (rc != CLI_OK) {
        return rc;
    }
    login_only_monitors();
    rc = targets_find(&t, a);
    if (rc == CLI_OK) {
        targets_ask(&t, "/status", f);
        rc = show_list(&t, f, a->json);
        targets_forget(&t, f);
    }
    targets_close(&t);
    return rc;
}

/* ---- Talking to the leader ------------------------------------------------------------------- */

/* Searching for the leader asks all nodes, and waits for those that hang. So the last leader is
 * asked for as long as it leads. */
static int look(struct order *o)
{
    json_t *sync = NULL;
    int rc = CLI_OK;

    if (!json_flag(o->status, "is_leader")) {
        free(o->http);
        o->http = NULL;
        rc = leader_find(o->args, &o->http, &sync);
        json_decref(sync);
    }
    json_decref(o->status);
    o->status = NULL;
    if (rc == CLI_OK) {
        rc = get_document(o->http, "/status", &o->status);
    }
    o->program = programs_find(json_at(o->status, "programs"), o->name);
    return rc;
}

/* Nodes name a dead leader until they have elected another. */
static int await_leader(struct order *o, uint64_t deadline)
{
    uint64_t until = now_ms() + ELECTION_MS;
    int rc;

    cli_quiet = true;
    while ((rc = look(o)) != CLI_OK && rc != CLI_USAGE && now_ms() < until && now_ms() < deadline) {
        sleep_ms(POLL_MS);
    }
    cli_quiet = false;
    return rc == CLI_OK ? rc : look(o); /* prints the reason */
}

static bool target_has_failed(const struct order *o)
{
    json_t *failed = json_at(o->program, "failed");

    for (size_t i = 0; i < json_array_size(failed); i++) {
        if (json_integer_value(json_array_get(failed, i)) == o->to) {
            return true;
        }
    }
    return false;
}

static int judge_refusal(struct order *o, const struct fetch *f)
{
    const char *code = json_text(f->json, "error.code", "");

    if (strcmp(code, "not_leader") == 0 || strcmp(code, "change_running") == 0) {
        return GO_ON;
    }
    if (f->code == 0 && (f->unsent || o->to != 0 || o->term != 0)) {
        return GO_ON;
    }
    if (f->code == 0) {
        complain("%s: %s; the order may have arrived: see '%s program list'", f->base, f->error, cli_program);
        return CLI_TIMEOUT;
    }
    if (o->refused_since_ms == 0) {
        o->refused_since_ms = now_ms();
    }
    return o->term != 0 && now_ms() - o->refused_since_ms < REFUSAL_MS ? GO_ON : leader_judge(f);
}

static void warn_of_side_effects(const struct order *o)
{
    if (strcmp(o->verb, "forget") == 0 && json_flag(o->program, "stop_ordered")) {
        complain("the stop of %s is forgotten too: a runner that starts or returns will run it", o->name);
    }
}

static int give(struct order *o)
{
    char *path = o->to != 0 ? format("/_raft/programs/%s?name=%s&to=%u", o->verb, o->name, o->to)
                            : format("/_raft/programs/%s?name=%s", o->verb, o->name);
    struct fetch f;
    int rc = GO_ON;

    fetch_init(&f, o->http, path);
    f.post = true;
    fetch_all(&f, 1);
    if (f.code == 202) {
        o->to = (unsigned)json_number(f.json, "to", 0);
        if (o->term == 0 && o->to != 0 && o->to != json_number(o->program, "node", 0)) {
            say(stderr, "moving %s to node %u\n", o->name, o->to);
            o->failure_is_old = target_has_failed(o);
        }
        if (o->term == 0) {
            warn_of_side_effects(o);
        }
        o->term = json_number(o->status, "term", 0);
        o->lease = json_number(o->program, "lease", 0);
        o->refused_since_ms = 0;
    } else {
        rc = judge_refusal(o, &f);
    }
    fetch_close(&f);
    free(path);
    return rc;
}

/* ---- Outcomes -------------------------------------------------------------------------------- */

static const char *summary(const struct order *o)
{
    return json_text(o->program, "summary", "is not listed");
}

static bool is_in_state(json_t *program, const char *state)
{
    return strcmp(json_text(program, "state", ""), state) == 0;
}

/* True once the program has run for another SETTLE_MS under one lease, on whichever node. The time is that of
 * its runner's reports: the state outlasts a dead runner, and a restart can fall between two looks. */
static bool has_settled(struct order *o)
{
    bool runs = is_in_state(o->program, "running");
    long long lease = runs ? json_number(o->program, "lease", 0) : 0;
    long long served_ms = json_number(o->program, "served_ms", 0);

    if (lease != o->running_lease || served_ms < o->served_ms_at_first) {
        o->running_lease = lease;
        o->served_ms_at_first = served_ms;
    }
    return runs && served_ms - o->served_ms_at_first >= SETTLE_MS;
}

static int report_success(const struct order *o)
{
    long long node = json_number(o->program, "node", 0);

    if (o->args->json) {
        print_json(json_incref(o->program));
    } else if (node != 0) {
        say(o->out, "%s runs on node %lld\n", o->name, node);
    } else {
        say(o->out, "%s %s\n", o->name, summary(o));
    }
    return CLI_OK;
}

static int complain_of_move(const struct order *o)
{
    complain("%s %s node %u: read the output of 'flotilla run' there. Now it %s", o->name,
             target_has_failed(o) ? "failed on" : "did not end up on", o->to, summary(o));
    return CLI_REFUSED;
}

static int judge_move(struct order *o)
{
    long long node = json_number(o->program, "node", 0);
    bool is_settled = has_settled(o);
    bool has_successor = json_array_size(json_at(o->program, "standby")) >
                         json_array_size(json_at(o->program, "failed"));

    if (node == o->to) {
        o->failure_is_old = false;
        return is_settled ? report_success(o) : GO_ON;
    }
    /* Repeating the order would now stop the program again, for nothing. Wait to see where it goes. */
    if (target_has_failed(o) && !o->failure_is_old) {
        return node != 0 || !has_successor ? complain_of_move(o) : GO_ON;
    }
    if (json_number(o->status, "term", 0) != o->term || o->program == NULL || json_flag(o->program, "stop_ordered")) {
        return give(o);
    }
    if (!is_settled) {
        return GO_ON;
    }
    /* If the program was never stopped, the leader has dropped the order, and its answer says why. */
    return o->running_lease == o->lease ? give(o) : complain_of_move(o);
}

/* A stop or start that has reached the log is not repeated, because that would undo a later order. */
static int give_unless_undone(struct order *o)
{
    if (!o->is_in_log) {
        return give(o);
    }
    complain("another command has undone the %s: %s %s", o->verb, o->name, summary(o));
    return CLI_REFUSED;
}

static int judge_stop(struct order *o)
{
    if (is_in_state(o->program, "unknown")) {
        return GO_ON;
    }
    if (!json_flag(o->program, "stop_ordered")) {
        return give_unless_undone(o);
    }
    o->is_in_log = true;
    return is_in_state(o->program, "stopped") ? report_success(o) : GO_ON;
}

static int judge_start(struct order *o)
{
    bool is_settled = has_settled(o);

    if (is_in_state(o->program, "unknown")) {
        return GO_ON;
    }
    if (o->program == NULL || json_flag(o->program, "stop_ordered")) {
        return give_unless_undone(o);
    }
    if (!o->is_in_log || !is_in_state(o->program, "nowhere") || json_array_size(json_at(o->program, "standby")) > 0) {
        o->had_runner_ms = now_ms();
    }
    o->is_in_log = true;
    if (json_flag(o->program, "keeps_ending") || now_ms() - o->had_runner_ms >= REFUSAL_MS) {
        complain("%s is allowed to run, and %s; %s", o->name, summary(o), json_text(o->program, "remedy", ""));
        return CLI_REFUSED;
    }
    return is_settled ? report_success(o) : GO_ON;
}

static int judge_forget(struct order *o)
{
    if (o->program != NULL) {
        return give(o);
    }
    if (o->args->json) {
        print_json(must(json_pack("{s:s, s:s}", "status", "forgotten", "name", o->name)));
    } else {
        say(stdout, "%s is no longer listed\n", o->name);
    }
    return CLI_OK;
}

static int carry_out(struct order *o, unsigned timeout_s)
{
    int rc = await_leader(o, now_ms() + 1000ULL * timeout_s);
    uint64_t deadline = now_ms() + 1000ULL * timeout_s, spare_ms = 0;

    if (rc != CLI_OK) {
        return rc;
    }
    if (o->args->timeout == NULL) {
        deadline += (uint64_t)json_number(o->program, "grace_ms", 0);
        spare_ms = PROGRAM_START_MAX_MS;
    }
    for (;;) {
        uint64_t began = now_ms(), took_ms;

        if (json_flag(o->status, "is_leader")) {
            rc = o->term == 0 ? give(o) : o->judge(o);
            if (rc != GO_ON) {
                return rc;
            }
        }
        if (now_ms() >= deadline) {
            complain("timed out, and the order may still take effect: %s %s; see '%s program list'", o->name,
                     o->status != NULL ? summary(o) : "cannot be seen without a leader", cli_program);
            return CLI_TIMEOUT;
        }
        sleep_ms(POLL_MS);
        cli_quiet = true; /* an election is no failure */
        look(o);
        cli_quiet = false;
        took_ms = now_ms() - began;
        if (json_flag(o->program, "awaits_check") && took_ms <= spare_ms) { /* the runner limits a slow start */
            spare_ms -= took_ms;
            deadline += took_ms;
        }
    }
}

/* ---- The command line ------------------------------------------------------------------------ */

static int order(const struct args *a, const char *verb, int (*judge)(struct order *o), FILE *out)
{
    struct order o = {.args = a, .verb = verb, .name = a->words[0], .judge = judge, .out = out};
    unsigned timeout_s = TIMEOUT_S;
    int rc;

    if (!program_name_valid(o.name)) {
        complain("program: a name has " PROGRAM_NAME_RULE);
        return CLI_USAGE;
    }
    if (a->to != NULL && !parse_number(a->to, 1, 65535, &o.to)) {
        complain("program: --to takes a node's number");
        return CLI_USAGE;
    }
    rc = args_timeout(a, "program", &timeout_s);
    if (rc == CLI_OK) {
        rc = carry_out(&o, timeout_s);
    }
    json_decref(o.status);
    free(o.http);
    return rc;
}

int cmd_program_vacate(const struct args *a, json_t *status, unsigned id, FILE *out)
{
    struct args one = *a;
    json_t *program;
    int rc = CLI_OK;
    size_t i;

    one.json = false;
    json_array_foreach(json_at(status, "programs"), i, program)
    {
        bool ends_anyway = is_in_state(program, "silent") || json_flag(program, "stop_ordered");

        one.words[0] = json_text(program, "name", "");
        if (json_number(program, "node", 0) == id && !ends_anyway && !program_follows_leader(one.words[0]) &&
            order(&one, "move", judge_move, out) != CLI_OK) {
            complain("%s has not moved away from node %u", one.words[0], id);
            rc = CLI_REFUSED;
        }
    }
    return rc;
}

int cmd_program(int argc, char **argv)
{
    const uint64_t common = ARG_WHERE | ARG_TIMEOUT | ARG_OUTPUT;
    const char *verb = argc > 1 ? argv[1] : "";
    struct args a;
    int rc;

    if (strcmp(verb, "list") == 0) {
        rc = args_parse(&a, argc - 1, argv + 1, common, "program", usage);
        return rc != GO_ON ? rc : list(&a);
    }
    if (strcmp(verb, "move") == 0) {
        rc = args_parse(&a, argc - 1, argv + 1, common | ARG_ONE_WORD | ARG_TO, "program", usage);
        return rc != GO_ON ? rc : order(&a, verb, judge_move, stdout);
    }
    if (strcmp(verb, "stop") == 0 || strcmp(verb, "start") == 0) {
        rc = args_parse(&a, argc - 1, argv + 1, common | ARG_ONE_WORD, "program", usage);
        return rc != GO_ON ? rc : order(&a, verb, strcmp(verb, "stop") == 0 ? judge_stop : judge_start, stdout);
    }
    if (strcmp(verb, "forget") == 0) {
        rc = args_parse(&a, argc - 1, argv + 1, common | ARG_ONE_WORD, "program", usage);
        return rc != GO_ON ? rc : order(&a, verb, judge_forget, stdout);
    }
    if (strcmp(verb, "--help") == 0 || strcmp(verb, "-h") == 0) {
        return args_parse(&a, argc, argv, common, "program", usage);
    }
    complain("program: say list, move, stop, start or forget; see '%s program --help'", cli_program);
    return CLI_USAGE;
}
