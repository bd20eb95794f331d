/* flotilla run: its options, and the program's environment. run.h has the rest. */
#include <errno.h>
#include <getopt.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <unistd.h>

#include "cli/backup/import.h"
#include "cli/base/own_node.h"
#include "cli/base/process.h"
#include "lib/base/sibling.h"
#include "lib/directory/required.h"
#include "ext/run/run.h"
#include "cli/run/run.h"

#define CHECK_BYTES_MAX 4096
#define CHECK_TIMEOUT_MS 10000
#define START_TIMEOUT_MS 300000

static const char usage[] =
    "usage: flotilla run [OPTION]… -- PROGRAM [ARGUMENT]…\n"
    "\n"
    "Run a program that uses SQLite, unchanged. The databases that it opens in a\n"
    "node's directory are replicated, as with the extension.\n"
    "\n"
    "  --how            show which method each process uses\n"
    "  --how=WAY        use only this method: extension (for programs with the\n"
    "                   shared libsqlite3) or seccomp (for all)\n"
    "  --singleton NAME run it on one node at a time. Start the same on every node\n"
    "                   that may take over; see also 'flotilla program'\n"
    "  --where-leads    likewise, but only while this machine's node leads\n"
    "  --grace S        with either: seconds from SIGTERM to SIGKILL (default 2)\n"
    "  --dir D          with either: the node's directory, or a cluster's\n"
    "  --node N         with either: which node of a cluster on this machine\n"
    "  --check COMMAND  with --singleton: a shell command that exits with 0 while\n"
    "                   the program serves. It runs every second\n"
    "  --check-timeout S  seconds that one check may take (default 10). The program\n"
    "                   is restarted if none passes for three times as long\n"
    "  --start-timeout S  seconds until the check must first pass (default 300)\n"
    "  --quiet          do not warn of what might go wrong later\n"
    "\n"
    "The exit code is the program's; 126 if it cannot be run, 127 if not found.\n"
    "A singleton that fails otherwise is started again, here or on another node.\n";

/* How status calls a program under --where-leads. */
static const char *name_after_command(const char *path)
{
    static char name[PROGRAM_NAME_MAX + 1];
    const char *file = basename(path);
    size_t n = strspn(file, PROGRAM_NAME_LETTERS), most = sizeof name - sizeof PROGRAM_OF_LEADER;

    snprintf(name, sizeof name, "%.*s" PROGRAM_OF_LEADER, (int)(n < most ? n : most), file);
    return program_name_valid(name) ? name : "program" PROGRAM_OF_LEADER;
}

/* False after a complaint. */
static bool parse_seconds(const char *option, unsigned most_ms, unsigned *ms)
{
    unsigned seconds;

    if (!parse_number(optarg, 1, most_ms / 1000, &seconds)) {
        complain("run: %s takes whole seconds, from 1 to %u", option, most_ms / 1000);
        return false;
    }
    *ms = 1000 * seconds;
    return true;
}

static char **first_environment(void)
{
    char **copy;
    size_t n = 0;

    while (environ[n] != NULL) {
        n++;
    }
    copy = must(calloc(n + 1, sizeof *copy));
    return memcpy(copy, environ, n * sizeof *copy);
}

/* Fills in what the options have left open. False after a complaint. */
static bool complete_check(struct run_check *c, bool is_singleton)
{
    if (c->command == NULL && c->timeout_ms == 0 && c->start_timeout_ms == 0) {
        return true;
    }
    if (c->command == NULL) {
        complain("run: --check-timeout and --start-timeout go with --check");
    } else if (!is_singleton) {
        complain("run: --check goes with --singleton");
    } else if (c->command[strspn(c->command, " \t\n")] == '\0' || c->command[0] == '-' ||
               strlen(c->command) > CHECK_BYTES_MAX) {
        complain("run: --check takes a shell command of at most %d bytes, in quotes", CHECK_BYTES_MAX);
    } else {
        c->timeout_ms = c->timeout_ms != 0 ? c->timeout_ms : CHECK_TIMEOUT_MS;
        c->start_timeout_ms = c->start_timeout_ms != 0 ? c->start_timeout_ms : START_TIMEOUT_MS;
        c->environment = first_environment();
        return true;
    }
    return false;
}

/* -1: go on; else the exit code. */
static int parse(int argc, char **argv, struct run *run, struct args *a, const char **way)
{
    static const struct option options[] = {
        {"how", optional_argument, NULL, 'w'},  {"where-leads", no_argument, NULL, 'l'},
        {"grace", required_argument, NULL, 'g'}, {"dir", required_argument, NULL, 'd'},
        {"node", required_argument, NULL, 'n'},  {"quiet", no_argument, NULL, 'q'},
        {"help", no_argument, NULL, 'h'},        {"singleton", required_argument, NULL, 's'},
        {"check", required_argument, NULL, 'c'}, {"check-timeout", required_argument, NULL, 't'},
        {"start-timeout", required_argument, NULL, 'b'}, {0}};
    bool needs_node = false, follows_leader = false;

    opterr = 0;
    for (int o; (o = getopt_long(argc, argv, "+h", options, NULL)) != -1;) {
        if (o == 'h') {
            fputs(usage, stdout);
            return CLI_OK;
        }
        if ((o == 'g' && !parse_seconds("--grace", PROGRAM_GRACE_MAX_MS, &run->grace_ms)) ||
            (o == 't' && !parse_seconds("--check-timeout", PROGRAM_START_MAX_MS, &run->check.timeout_ms)) ||
            (o == 'b' && !parse_seconds("--start-timeout", PROGRAM_START_MAX_MS, &run->check.start_timeout_ms))) {
            return CLI_USAGE;
        }
        if (o == '?' || (o == 'n' && !parse_number(optarg, 1, UINT32_MAX, &a->node))) {
            complain("run: cannot use %s; see '%s run --help'", argv[optind - 1], cli_program);
            return CLI_USAGE;
        }
        if (o == 'w' && optarg == NULL && optind + 1 < argc && argv[optind][0] != '-' &&
            argv[optind + 1][0] == '-') { /* --how WAY -- PROGRAM */
            optarg = argv[optind++];
        }
        *way = o == 'w' ? optarg : *way;
        a->dir = o == 'd' ? optarg : a->dir;
        run->shows = run->shows || o == 'w';
        run->is_quiet = run->is_quiet || o == 'q';
        run->name = o == 's' ? optarg : run->name;
        run->check.command = o == 'c' ? optarg : run->check.command;
        follows_leader = follows_leader || o == 'l';
        needs_node = needs_node || o == 'g' || o == 'd' || o == 'n';
    }
    run->argv = argv + optind;
    if (*way != NULL && strcmp(*way, "extension") != 0 && strcmp(*way, "seccomp") != 0) {
        complain("run: --how must be extension or seccomp, not %s", *way);
    } else if (run->name != NULL && follows_leader) {
        complain("run: give --singleton or --where-leads, not both");
    } else if (run->name != NULL && (!program_name_valid(run->name) || program_follows_leader(run->name))) {
        complain("run: --singleton needs a name of " PROGRAM_NAME_RULE);
    } else if (needs_node && run->name == NULL && !follows_leader) {
        complain("run: --dir, --node and --grace go with --singleton or --where-leads; a program finds its "
                 "databases by itself");
    } else if (optind == argc) {
        complain("run: no program given; see '%s run --help'", cli_program);
    } else if (complete_check(&run->check, run->name != NULL)) {
        run->name = follows_leader ? name_after_command(run->argv[0]) : run->name;
        return -1;
    }
    return CLI_USAGE;
}

static bool set_environment(bool by_extension)
{
    static const char *const folders[] = {"../cli/run", "../libexec/flotilla", NULL};
    char preload[PATH_MAX], *extension = find_extension(), *list = getenv("LD_PRELOAD");
    bool is_good = sibling_find("flotilla-run.so", folders, R_OK, preload) && strpbrk(preload, " :") == NULL;

    if (is_good) {
        list = list != NULL ? format("%s:%s", list, preload) : format("%s", preload);
        setenv("LD_PRELOAD", list, 1);
        setenv(RUN_VARIABLE, "", 0);
        by_extension ? setenv(RUN_EXTENSION_VARIABLE, extension, 1)
                     : unsetenv(RUN_EXTENSION_VARIABLE);
        free(list);
    } else {
        complain("libexec/flotilla/flotilla-run.so is missing, or has a blank or a colon in its "
                 "path: install Flotilla again");
    }
    free(extension);
    return is_good;
}

static int run_as_asked(int argc, char **argv, struct run *run)
{
    bool is_supervised = getenv(RUN_FILTER_VARIABLE) != NULL && prctl(PR_GET_SECCOMP) > 0;
    static char command[PATH_MAX];
    struct args a = {0};
    const char *way = NULL;
    static char *dir;
    int rc = parse(argc, argv, run, &a, &way);

    if (rc != -1) {
        return rc;
    }
    if (a.dir != NULL && access(a.dir, X_OK) != 0 && errno == EACCES) {
        complain("run: %s: %s; add this user to that directory's group", a.dir, strerror(errno));
        return CLI_USAGE;
    }
    if (run->name != NULL) { /* a node's own directory will do while its daemon is away */
        bool is_named = a.dir != NULL && a.node == 0 && own_node_is(a.dir);

        rc = is_named ? CLI_OK : import_find_node(&a, &dir);
        run->node_dir = is_named ? a.dir : dir;
    }
    if (rc > CLI_OK || !set_environment(way == NULL || strcmp(way, "extension") == 0)) {
        return rc > CLI_OK ? rc : CLI_REFUSED;
    }
    if (realpath("/proc/self/exe", command) == NULL) {
        complain("run: /proc/self/exe: %s; mount /proc", strerror(errno));
        return CLI_REFUSED;
    }
    run->by_seccomp = !is_supervised && (way == NULL || strcmp(way, "seccomp") == 0);
    run->command = command;
    setenv(RUN_COMMAND_VARIABLE, command, 1);
    if (run->by_seccomp) {
        setenv(RUN_FILTER_VARIABLE, "", 1);
    } else if (way != NULL && !is_supervised) {
        unsetenv(RUN_FILTER_VARIABLE);
        complain("only processes with the shared libsqlite3 can write, and they do so by the extension");
    }
    return run->name != NULL ? run_singleton(run) : run_program(run);
}

int cmd_run(int argc, char **argv)
{
    struct run run = {.grace_ms = 2000};
    int rc;

    if (argc == 5 && strcmp(argv[1], RUN_AGENT_OPTION) == 0) {
        unsetenv(REQUIRED_VARIABLE); /* it moves plain files into the cluster */
        return run_agent(argv[2], argv[3], argv[4]);
    }
    rc = run_as_asked(argc, argv, &run);
    free(run.check.environment);
    return rc;
}
