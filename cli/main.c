/* The flotilla command: starts clusters on this machine for a try, and asks
 * any cluster how it is.
 *
 * main only finds the command; each one is a file, cmd_*.c. Results go to
 * stdout, everything else to stderr; exit codes are in cli.h. It talks to nodes
 * over HTTP (fetch.h) and needs no privilege but that of starting processes. */
#include <string.h>

#include <curl/curl.h>
#include <sodium.h>

#include "cli/base/cli.h"
#include "cli/base/own_sqlite.h"
#include "lib/directory/required.h"
#include "lib/trust/invitation.h"
#include "version.h"

static const struct cli_command cluster_commands[] = {
    {"start", "start a cluster on this machine", cmd_cluster_start},
    {"stop", "stop it and keep its data", cmd_cluster_stop},
    {"run", "run a program, such as tests, beside a throw-away node", cmd_cluster_run},
    {"status", "the same as 'flotilla status'", cmd_status},
    {"sync-status", "the same as 'flotilla sync-status'", cmd_sync_status},
    {"resync", "the same as 'flotilla resync'", cmd_resync},
    {NULL, NULL, NULL},
};

static int cmd_cluster(int argc, char **argv);

static const struct cli_command commands[] = {
    {"init", "make this machine the first node of a new cluster", cmd_init},
    {"join", "make this machine a node of the cluster that invited it", cmd_join},
    {"leave", "take this machine out of its cluster, and keep plain SQLite files", cmd_leave},
    {"config", "show or change the settings of the whole cluster", cmd_config},
    {"invite", "print an invitation for 'flotilla join', or revoke one", cmd_invite},
    {"fork", "make a copy of a node's directory a cluster of its own", cmd_fork},
    {"cluster", "start and stop a whole cluster on this machine",
     cmd_cluster},
    {"status", "every node on one line", cmd_status},
    {"sync-status", "how far each follower is, as the leader sees it",
     cmd_sync_status},
    {"resync", "send a follower the pages in which it differs", cmd_resync},
    {"verify", "check that all replicas are identical, or a test's history",
     cmd_verify},
    {"watch", "the cluster live: roles, lag, throughput, events", cmd_watch},
    {"top", "why writes are slow: who has the lock, and who waits", cmd_top},
    {"member", "list, add, remove or replace the cluster's members",
     cmd_member},
    {"transfer", "let another node lead", cmd_transfer},
    {"drain", "take a node out of service, and put it back", cmd_drain},
    {"backup", "copy a database into an SQLite file, or all into a folder", cmd_backup},
    {"import", "make an SQLite file a replicated database", cmd_import},
    {"sql", "read and write a database: a prompt, or one statement", cmd_sql},
    {"run", "run a program that uses SQLite on the cluster, unchanged", cmd_run},
    {"program", "manage the programs that run on one node at a time", cmd_program},
    {"history", "list the moments that can be restored; check an archive", cmd_history},
    {"changes", "show or follow the rows that transactions change", cmd_changes},
    {"follow", "keep a read-only copy of a database outside the cluster", cmd_follow},
    {"undo", "take back transactions, and keep later writes", cmd_undo},
    {"restore", "take a database back to a moment, an archive or a file", cmd_restore},
    {"cert", "certificates and keys for the nodes: encryption", cmd_cert},
    {"token", "make or revoke a token for the nodes' HTTP port", cmd_token},
    {"create", "make an empty database", cmd_create},
    {"drop", "remove databases from the whole cluster", cmd_drop},
    {"purge", "erase a database's past from all nodes and the archive", cmd_purge},
    {"flood", "load: many rows at once, on the leader's node", cmd_flood},
    {"burst", "load: rows in bursts, with pauses", cmd_burst},
    {"mixed", "load: create, read, update, delete", cmd_mixed},
    {"storm", "load: all kinds, on all nodes; --chaos adds faults", cmd_storm},
    {"chaos", "run a schedule of faults under load, and judge it", cmd_chaos},
    {NULL, NULL, NULL},
};

static void usage(FILE *f, const char *prefix, const struct cli_command *list)
{
    fprintf(f, "usage: flotilla %sCOMMAND [OPTION]…\n\n", prefix);
    for (; list->name != NULL; list++) {
        fprintf(f, "  %-12s %s\n", list->name, list->summary);
    }
    fprintf(f, "\n'flotilla %sCOMMAND --help' tells more. "
               "Exit codes: 0 ok, 1 refused or unhealthy,\n"
               "2 usage, 3 cannot reach, 4 timed out.\n",
            prefix);
}

static int dispatch(int argc, char **argv, const char *prefix,
                    const struct cli_command *list)
{
    const char *word = argc > 1 ? argv[1] : NULL;

    if (word == NULL) {
        usage(stderr, prefix, list);
        return CLI_USAGE;
    }
    if (strcmp(word, "--help") == 0 || strcmp(word, "-h") == 0 ||
        strcmp(word, "help") == 0) {
        usage(stdout, prefix, list);
        return CLI_OK;
    }
    for (; list->name != NULL; list++) {
        if (strcmp(word, list->name) == 0) {
            if (list->run != cmd_run && list->run != cmd_cluster && list->run != cmd_cluster_run) {
                unsetenv(REQUIRED_VARIABLE); /* it is for users' programs: import and backup need plain files */
            }
            return list->run(argc - 1, argv + 1);
        }
    }
    complain("unknown %s %s; see '%s %s--help'",
             word[0] == '-' ? "option" : "command", word, cli_program, prefix);
    return CLI_USAGE;
}

static int cmd_cluster(int argc, char **argv)
{
    return dispatch(argc, argv, "cluster ", cluster_commands);
}

/* ps shows the arguments to all users, including an invitation or a token in a URL. The command goes
 * on with a copy; the kernel's is overwritten. */
static void hide_passwords(char **argument)
{
    char *shown = *argument, *at = shown;

    if (strncmp(shown, INVITATION_PREFIX, strlen(INVITATION_PREFIX)) == 0) {
        *argument = format("%s", shown);
        memset(shown, 'x', strlen(shown));
    }
    while ((at = strstr(at, "://")) != NULL) {
        size_t n = strcspn(at += 3, "@/, ");

        if (at[n] == '@') {
            *argument = *argument == shown ? format("%s", shown) : *argument;
            memset(at, 'x', n);
        }
    }
}

int main(int argc, char **argv)
{
    int rc;

    for (int i = 1; i < argc; i++) {
        hide_passwords(&argv[i]);
    }
    own_sqlite_argv = argv;
    if (argc > 0 && argv[0][0] != '\0') {
        cli_program = argv[0];
    }
    if (argc > 1 && strcmp(argv[1], "--version") == 0) {
        printf("flotilla %s\n", VERSION_WITH_COMMIT);
        return CLI_OK;
    }
    if (sodium_init() < 0) {
        complain("libsodium does not start");
        return CLI_REFUSED;
    }
    curl_global_init(CURL_GLOBAL_DEFAULT);
    rc = dispatch(argc, argv, "", commands);
    curl_global_cleanup();
    /* A result that could not be written is not a result. */
    if (fflush(stdout) != 0 || ferror(stdout)) {
        complain("cannot write to stdout");
        return rc != CLI_OK ? rc : CLI_REFUSED;
    }
    return rc;
}
