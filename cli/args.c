/* The options of all commands, in one table: an option means the same thing
 * wherever it is taken. */
#include <assert.h>
#include <ctype.h>
#include <errno.h>
#include <getopt.h>
#include <stdlib.h>
#include <string.h>

#include "cli/targets.h"

static const struct
{
    const char *name;
    int has_arg;
    uint64_t bit;
} all_options[] = {
    {"dir", required_argument, ARG_DIR},
    {"nodes", required_argument, ARG_NODES},
    {"output", required_argument, ARG_OUTPUT},
    {"target", required_argument, ARG_TARGET},
    {"leader", required_argument, ARG_LEADER},
    {"base-port", required_argument, ARG_BASE_PORT},
    {"force", no_argument, ARG_FORCE},
    {"timeout", required_argument, ARG_TIMEOUT},
    {"history", required_argument, ARG_HISTORY},
    {"checker", required_argument, ARG_CHECKER},
    {"db", required_argument, ARG_DB},
    {"standby", no_argument, ARG_STANDBY},
    {"node", required_argument, ARG_NODE},
    {"no-check", no_argument, ARG_NO_CHECK},
    {"socket", required_argument, ARG_SOCKET},
    {"database", required_argument, ARG_DATABASE},
    {"database", required_argument, ARG_SCOPE},
    {"pages", no_argument, ARG_PAGES},
    {"integrity", no_argument, ARG_INTEGRITY},
    {"match", no_argument, ARG_MATCH},
    {"interval", required_argument, ARG_INTERVAL},
    {"count", required_argument, ARG_COUNT},
    {"proxied", no_argument, ARG_PROXIED},
    {"off", no_argument, ARG_OFF},
    {"yes", no_argument, ARG_YES},
    {"from", required_argument, ARG_FROM},
    {"authority", required_argument, ARG_AUTHORITY},
    {"cluster", required_argument, ARG_CLUSTER},
    {"days", required_argument, ARG_DAYS},
    {"databases", no_argument, ARG_DATABASES},
    {"all", no_argument, ARG_ALL},
    {"at", required_argument, ARG_AT},
    {"as", required_argument, ARG_AS},
    {"from", required_argument, ARG_ARCHIVE},
    {"archive-keys", required_argument, ARG_ARCHIVE_KEYS},
    {"verify", no_argument, ARG_VERIFY},
    {"folder", required_argument, ARG_FOLDER},
    {"to", required_argument, ARG_TO},
    {"address", required_argument, ARG_ADDRESS},
    {"listen", required_argument, ARG_LISTEN},
    {"replace", required_argument, ARG_REPLACE},
    {"minutes", required_argument, ARG_MINUTES},
    {"revoke", required_argument, ARG_REVOKE},
    {"table", required_argument, ARG_TABLE},
    {"from", required_argument, ARG_AFTER},
    {"allow-orphans", no_argument, ARG_ORPHANS},
    {"merge", no_argument, ARG_MERGE},
    {"skip-conflicts", no_argument, ARG_SKIP},
    {"follow", no_argument, ARG_FOLLOW},
    {"snapshot", no_argument, ARG_SNAPSHOT},
    {"step", no_argument, ARG_STEP},
    {"sql", no_argument, ARG_SQL},
};
#define N_OPTIONS (sizeof all_options / sizeof all_options[0])
#define FIRST_OPTION 256 /* what getopt returns for the first; above all letters */

bool parse_number(const char *s, unsigned min, unsigned max, unsigned *v)
{
    char *end;
    unsigned long n;

    if (!isdigit((unsigned char)s[0])) {
        return false;
    }
    errno = 0;
    n = strtoul(s, &end, 10);
    if (errno != 0 || *end != '\0' || n < min || n > max) {
        return false;
    }
    *v = (unsigned)n;
    return true;
}

/* Only what the command takes is known to getopt, abbreviations included. */
static void select_options(struct option *out, uint64_t allowed)
{
    for (size_t i = 0; i < N_OPTIONS; i++) {
        if ((all_options[i].bit & allowed) != 0) {
            *out++ = (struct option){all_options[i].name, all_options[i].has_arg, NULL,
                                     FIRST_OPTION + (int)i};
        }
    }
    *out++ = (struct option){"help", no_argument, NULL, 'h'};
    *out = (struct option){NULL, 0, NULL, 0};
}

static bool set_output(struct args *a, const char *value, bool any_form)
{
    a->json = strcmp(value, "json") == 0;
    a->form = value;
    return a->json || any_form || strcmp(value, "table") == 0;
}

static bool set_value(struct args *a, uint64_t option, const char *value)
{
    switch (option) {
    case ARG_DIR:
        a->dir = value;
        return value[0] != '\0';
    case ARG_NODES:
        a->nodes = value;
        return value[0] != '\0';
    case ARG_TARGET:
        a->target = value;
        return value[0] != '\0';
    case ARG_LEADER:
        a->leader = value;
        return value[0] != '\0';
    case ARG_BASE_PORT:
        a->base_port = value;
        return true;
    case ARG_TIMEOUT:
        a->timeout = value;
        return true;
    case ARG_HISTORY:
        a->history = value;
        return value[0] != '\0';
    case ARG_CHECKER:
        a->checker = value;
        return value[0] != '\0';
    case ARG_DB:
        a->db = value;
        return value[0] != '\0';
    case ARG_STANDBY:
        a->standby = true;
        return true;
    case ARG_SOCKET:
        a->socket = value;
        return value[0] != '\0';
    case ARG_NODE:
        return parse_number(value, 1, UINT32_MAX, &a->node);
    case ARG_FROM:
        return parse_number(value, 1, UINT32_MAX, &a->from);
    case ARG_AUTHORITY:
        a->authority = value;
        return value[0] != '\0';
    case ARG_CLUSTER:
        a->cluster = value;
        return value[0] != '\0';
    case ARG_ADDRESS:
        a->address = value;
        return value[0] != '\0';
    case ARG_LISTEN:
        a->listen = value;
        return value[0] != '\0';
    case ARG_MINUTES:
        a->minutes = value;
        return value[0] != '\0';
    case ARG_REVOKE:
        a->revoke = value;
        return value[0] != '\0';
    case ARG_REPLACE:
        return parse_number(value, 1, 65535, &a->replace);
    case ARG_DAYS:
        return parse_number(value, 1, 36500, &a->days);
    case ARG_FORCE:
        a->force = true;
        return true;
    case ARG_NO_CHECK:
        a->no_check = true;
        return true;
    case ARG_DATABASE:
        a->database = value;
        return value[0] != '\0';
    case ARG_SCOPE:
        if (a->n_scope < ARG_SCOPE_MAX) {
            a->scope[a->n_scope] = value;
        }
        a->n_scope++;
        return true;
    case ARG_TABLE:
        a->tables[a->n_tables++] = value;
        return value[0] != '\0';
    case ARG_AFTER:
        a->after = value;
        return value[0] != '\0';
    case ARG_ORPHANS:
        a->allow_orphans = true;
        return true;
    case ARG_MERGE:
        a->merge = true;
        return true;
    case ARG_SKIP:
        a->skip_conflicts = true;
        return true;
    case ARG_FOLLOW:
        a->follow = true;
        return true;
    case ARG_SNAPSHOT:
        a->snapshot = true;
        return true;
    case ARG_STEP:
        a->step = true;
        return true;
    case ARG_SQL:
        a->sql = true;
        return true;
    case ARG_INTEGRITY:
        a->integrity = true;
        return true;
    case ARG_MATCH:
        a->match = true;
        return true;
    case ARG_PAGES:
        a->pages = true;
        return true;
    case ARG_INTERVAL:
        a->interval = value;
        return true;
    case ARG_COUNT:
        a->count = value;
        return true;
    case ARG_PROXIED:
        a->proxied = true;
        return true;
    case ARG_OFF:
        a->off = true;
        return true;
    case ARG_YES:
        a->yes = true;
        return true;
    case ARG_ALL:
        a->all = true;
        return true;
    case ARG_FOLDER:
        a->folder = value;
        return value[0] != '\0';
    case ARG_TO:
        a->to = value;
        return value[0] != '\0';
    case ARG_AT:
            a->at = value;
            return value[0] != '\0';
        case ARG_AS:
            a->as = value;
            return value[0] != '\0';
        case ARG_ARCHIVE:
            a->archive = value;
            return value[0] != '\0';
        case ARG_ARCHIVE_KEYS:
            a->archive_keys = value;
            return value[0] != '\0';
        case ARG_VERIFY:
            a->verify = true;
            return true;
        case ARG_DATABASES:
        a->databases = true;
        return true;
    }
    assert(!"an option that is not in the table");
    return false;
}

/* What getopt has just stumbled over; a letter may be one of several. */
static const char *culprit(char **argv)
{
    static char letter[3] = "-?";
    const char *given = argv[optind - 1];

    if (optopt != 0 && strncmp(given, "--", 2) != 0) {
        letter[1] = (char)optopt;
        return letter;
    }
    return given;
}

static int wrong(const char *command, const char *what, const char *which)
{
    complain("%s: %s%s; see '%s %s --help'", command, what, which, cli_program,
             command);
    return CLI_USAGE;
}

/* getopt has moved what is no option to the end. */
static int take_words(struct args *a, int argc, char **argv, uint64_t allowed,
                      const char *command)
{
    int n = (allowed & ARG_TWO_WORDS) != 0   ? 2
            : (allowed & ARG_ONE_WORD) != 0 ? 1
                                            : 0;

    if ((a->database != NULL || a->all) && n > 0) {
        n--; /* args_place_database */
    }
    if ((allowed & ARG_MAY_WORD) != 0 && optind + n < argc) {
        n++;
    }
    if ((allowed & ARG_ANY_WORDS) != 0) {
        n = argc - optind < 2 ? argc - optind : 2;
    }
    for (int i = 0; i < n; i++) {
        if (optind == argc || argv[optind][0] == '\0') {
            return wrong(command, "an argument is missing", "");
        }
        a->words[i] = argv[optind++];
    }
    if (optind < argc) {
        return wrong(command, "unexpected argument ", argv[optind]);
    }
    return -1;
}

void args_place_database(struct args *a, unsigned at)
{
    if (a->database != NULL) {
        a->words[1] = at == 0 ? a->words[0] : a->database;
        a->words[0] = at == 0 ? a->database : a->words[0];
    }
}

/* One comma for each run of commas and blanks; malloc'd. */
static char *without_blanks(const char *list)
{
    char *copy = must(strdup(list)), *end = copy;

    for (; *list != '\0'; list++) {
        char c = isspace((unsigned char)*list) ? ',' : *list;

        if (c != ',' || end == copy || end[-1] != ',') {
            *end++ = c;
        }
    }
    *end = '\0';
    return copy;
}

/* "--nodes a:1, b:1" may come without quotes: then the other addresses are words of their own. */
static void take_list(struct args *a, int argc, char **argv)
{
    static char *list; /* it lives as long as the command */

    free(list);
    list = without_blanks(a->nodes);
    while (list[strlen(list) - 1] == ',' && optind < argc && argv[optind][0] != '-' &&
           strchr(argv[optind], ':') != NULL) {
        char *longer = format("%s%s", list, argv[optind++]);

        free(list);
        list = longer;
    }
    a->nodes = list;
}

static void show_help(const char *usage, uint64_t allowed)
{
    fputs(usage, stdout);
    if ((allowed & ARG_WHERE) == ARG_WHERE) {
        targets_help();
    }
}

int args_parse(struct args *a, int argc, char **argv, uint64_t allowed,
               const char *command, const char *usage)
{
    struct option options[N_OPTIONS + 2];
    const char *shorts = (allowed & ARG_OUTPUT) != 0 ? ":ho:" : ":h";
    int c;

    *a = (struct args){0};
    select_options(options, allowed);
    opterr = 0;
    optind = 0;
    while ((c = getopt_long(argc, argv, shorts, options, NULL)) != -1) {
        uint64_t option = c >= FIRST_OPTION ? all_options[c - FIRST_OPTION].bit : ARG_OUTPUT;

        if (c == 'h') {
            show_help(usage, allowed);
            return CLI_OK;
        }
        if (c == '?') {
            return wrong(command, "unknown option ", culprit(argv));
        }
        if (c == ':') {
            return wrong(command, "a value is missing after ", culprit(argv));
        }
        if (option == ARG_TABLE && a->n_tables == ARG_TABLES_MAX) {
            return wrong(command, "too many tables", "");
        }
        if (option == ARG_OUTPUT ? !set_output(a, optarg, (allowed & ARG_FORM) != 0)
                                 : !set_value(a, option, optarg)) {
            return wrong(command, "bad value in ", argv[optind - 1]);
        }
        if (option == ARG_NODES) {
            take_list(a, argc, argv);
        }
    }
    return take_words(a, argc, argv, allowed, command);
}

int args_timeout(const struct args *a, const char *command, unsigned *s)
{
    if (a->timeout != NULL && !parse_number(a->timeout, 1, 86400, s)) {
        complain("%s: --timeout takes seconds, from 1 to 86400", command);
        return CLI_USAGE;
    }
    return CLI_OK;
}
