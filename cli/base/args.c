/* The options of all commands, in one table: an option means the same thing
 * wherever it is taken. */
#include <assert.h>
#include <ctype.h>
#include <errno.h>
#include <getopt.h>
#include <stdlib.h>
#include <string.h>

#include "cli/base/targets.h"

#define OPTIONS_MAX 32 /* of one command */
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
struct taken
{
    struct arg_option rows[OPTIONS_MAX];
    struct option options[OPTIONS_MAX + 1];
    int n;
};

static void take_rows(struct taken *t, const struct arg_option *rows, uint64_t allowed)
{
    for (const struct arg_option *o = rows; o != NULL && o->name != NULL; o++) {
        if ((o->bit & allowed) != 0) {
            int has_arg = o->text != NULL || o->number != NULL ? required_argument : no_argument;

            assert(t->n + 1 < OPTIONS_MAX);
            t->rows[t->n] = *o;
            t->options[t->n] = (struct option){o->name, has_arg, NULL, o->bit == ARG_OUTPUT ? 'o' : FIRST_OPTION + t->n};
            t->n++;
        }
    }
}

static void take_common_rows(struct taken *t, struct args *a, uint64_t allowed)
{
    const struct arg_option rows[] = {
        {"dir", ARG_DIR, .text = &a->dir},
        {"nodes", ARG_NODES, .text = &a->nodes},
        {"output", ARG_OUTPUT, .text = &a->form}, /* see set_output */
        {"target", ARG_TARGET, .text = &a->target},
        {"leader", ARG_LEADER, .text = &a->leader},
        {"base-port", ARG_BASE_PORT, .text = &a->base_port},
        {"force", ARG_FORCE, .flag = &a->force},
        {"timeout", ARG_TIMEOUT, .text = &a->timeout},
        {"history", ARG_HISTORY, .text = &a->history},
        {"checker", ARG_CHECKER, .text = &a->checker},
        {"db", ARG_DB, .text = &a->db},
        {"standby", ARG_STANDBY, .flag = &a->standby},
        {"node", ARG_NODE, .number = &a->node, .min = 1, .max = UINT32_MAX},
        {"no-check", ARG_NO_CHECK, .flag = &a->no_check},
        {"socket", ARG_SOCKET, .text = &a->socket},
        {"database", ARG_DATABASE, .text = &a->database},
        {"database", ARG_SCOPE, .text = a->scope, .n = &a->n_scope, .max = ARG_SCOPE_MAX},
        {"pages", ARG_PAGES, .flag = &a->pages},
        {"integrity", ARG_INTEGRITY, .flag = &a->integrity},
        {"match", ARG_MATCH, .flag = &a->match},
        {"interval", ARG_INTERVAL, .text = &a->interval},
        {"count", ARG_COUNT, .text = &a->count},
        {"proxied", ARG_PROXIED, .flag = &a->proxied},
        {"off", ARG_OFF, .flag = &a->off},
        {"yes", ARG_YES, .flag = &a->yes},
        {"from", ARG_FROM, .number = &a->from, .min = 1, .max = UINT32_MAX},
        {"authority", ARG_AUTHORITY, .text = &a->authority},
        {"cluster", ARG_CLUSTER, .text = &a->cluster},
        {"days", ARG_DAYS, .number = &a->days, .min = 1, .max = 36500},
        {"databases", ARG_DATABASES, .flag = &a->databases},
        {"all", ARG_ALL, .flag = &a->all},
        {"at", ARG_AT, .text = &a->at},
        {"as", ARG_AS, .text = &a->as},
        {"from", ARG_ARCHIVE, .text = &a->archive},
        {"archive-keys", ARG_ARCHIVE_KEYS, .text = &a->archive_keys},
        {"identity", ARG_ARCHIVE_KEYS, .text = a->identities, .n = &a->n_identities, .max = ARG_IDENTITIES_MAX},
        {"verify", ARG_VERIFY, .flag = &a->verify},
        {"folder", ARG_FOLDER, .text = &a->folder},
        {"to", ARG_TO, .text = &a->to},
        {"address", ARG_ADDRESS, .text = &a->address},
        {"listen", ARG_LISTEN, .text = &a->listen},
        {"replace", ARG_REPLACE, .number = &a->replace, .min = 1, .max = 65535},
        {"minutes", ARG_MINUTES, .text = &a->minutes},
        {"revoke", ARG_REVOKE, .text = &a->revoke},
        {"table", ARG_TABLE, .text = a->tables, .n = &a->n_tables, .max = ARG_TABLES_MAX},
        {"from", ARG_AFTER, .text = &a->after},
        {"allow-orphans", ARG_ORPHANS, .flag = &a->allow_orphans},
        {"trust-ids", ARG_ORPHANS, .flag = &a->trust_ids},
        {"merge", ARG_MERGE, .flag = &a->merge},
        {"skip-conflicts", ARG_SKIP, .flag = &a->skip_conflicts},
        {"follow", ARG_FOLLOW, .flag = &a->follow},
        {"snapshot", ARG_SNAPSHOT, .flag = &a->snapshot},
        {"step", ARG_STEP, .flag = &a->step},
        {"local", ARG_LOCAL, .flag = &a->local},
        {"sql", ARG_SQL, .flag = &a->sql},
        {}};

    take_rows(t, rows, allowed);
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

int args_wrong(const char *command, const char *what, const char *which)
{
    complain("%s: %s%s; see '%s %s --help'", command, what, which, cli_program,
             command);
    return CLI_USAGE;
}

/* -1 to go on. */
static int set_value(const struct arg_option *o, const char *command, const char *value)
{
    if (o->flag != NULL) {
        *o->flag = true;
    }
    if (o->number != NULL && !parse_number(value, o->min, o->max, o->number)) {
        complain("%s: --%s takes a number from %u to %u, not '%s'", command, o->name, o->min, o->max, value);
        return CLI_USAGE;
    }
    if (o->text == NULL) {
        return -1;
    }
    if (value[0] == '\0') {
        complain("%s: bad value in --%s: it is empty; see '%s %s --help'", command, o->name, cli_program, command);
        return CLI_USAGE;
    }
    if (o->n == NULL) {
        *o->text = value;
    } else if (++*o->n <= o->max) {
        o->text[*o->n - 1] = value;
    }
    return -1;
}

/* -1 to go on. */
static int set_output(struct args *a, const char *command, const char *value, bool any_form)
{
    a->json = strcmp(value, "json") == 0;
    a->form = value;
    return a->json || any_form || strcmp(value, "table") == 0 ? -1 : args_wrong(command, "bad value in --output: ", value);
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
            return args_wrong(command, "an argument is missing", "");
        }
        a->words[i] = argv[optind++];
    }
    if (optind < argc) {
        return args_wrong(command, "unexpected argument ", argv[optind]);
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

int args_parse_with(struct args *a, const struct arg_option *own, int argc, char **argv, uint64_t allowed,
                    const char *command, const char *usage)
{
    const char *shorts = (allowed & ARG_OUTPUT) != 0 ? ":ho:" : ":h";
    struct taken t = {.n = 0};
    int c, rc = -1;

    *a = (struct args){0};
    take_common_rows(&t, a, allowed);
    take_rows(&t, own, allowed);
    t.options[t.n] = (struct option){"help", no_argument, NULL, 'h'};
    opterr = 0;
    optind = 0;
    while (rc == -1 && (c = getopt_long(argc, argv, shorts, t.options, NULL)) != -1) {
        if (c == 'h') {
            show_help(usage, allowed);
            return CLI_OK;
        }
        if (c == '?') {
            return args_wrong(command, "unknown option ", culprit(argv));
        }
        if (c == ':') {
            return args_wrong(command, "a value is missing after ", culprit(argv));
        }
        if (c == 'o') {
            rc = set_output(a, command, optarg, (allowed & ARG_FORM) != 0);
            continue;
        }
        rc = set_value(&t.rows[c - FIRST_OPTION], command, optarg);
        if (rc == -1 && t.rows[c - FIRST_OPTION].bit == ARG_NODES) {
            take_list(a, argc, argv);
        }
    }
    if (rc == -1 && a->n_tables > ARG_TABLES_MAX) {
        return args_wrong(command, "too many tables", "");
    }
    return rc == -1 ? take_words(a, argc, argv, allowed, command) : rc;
}

int args_parse(struct args *a, int argc, char **argv, uint64_t allowed,
               const char *command, const char *usage)
{
    return args_parse_with(a, NULL, argc, argv, allowed, command, usage);
}

int args_timeout(const struct args *a, const char *command, unsigned *s)
{
    if (a->timeout != NULL && !parse_number(a->timeout, 1, 86400, s)) {
        complain("%s: --timeout takes seconds, from 1 to 86400", command);
        return CLI_USAGE;
    }
    return CLI_OK;
}
