/* `flotilla run`: a program that knows nothing of Flotilla writes to the cluster.
 *
 *     flotilla run            keeper.c: passes signals on, returns the program's status
 *       '- supervisor         supervisor.c: serves the calls that filter.c stops, for as long as
 *            '- the program       any process of the program lives
 *
 * When one of the first two is killed, the other kills the program. Processes that use databases
 * die with the supervisor in any case (tether.h). Each process takes one of two ways:
 *
 *   extension   it uses the shared libsqlite3, and preload.c loads flotilla.so into that
 *   seccomp     it has a SQLite of its own. The supervisor opens that SQLite's files (names.c),
 *               and carries its locks and writes (files.c) to the extension (ext/run/run.h)
 *
 * Either way, its deletes, renames and truncations apply to the cluster (file_op.h). */
#ifndef FLOTILLA_RUNNER_RUN_H
#define FLOTILLA_RUNNER_RUN_H

#define RUN_EXTENSION_VARIABLE "FLOTILLA_RUN_EXTENSION" /* what preload.c loads */
#define RUN_FILTER_VARIABLE "FLOTILLA_RUN_FILTER"       /* there is a supervisor already: its filter_first */
#define RUN_COMMAND_VARIABLE "FLOTILLA_RUN_COMMAND"     /* run.command */
#define RUN_AGENT_OPTION "--as-agent"

/* --check (checker.h). */
struct run_check
{
    const char *command; /* for the shell; NULL: there is no check */
    char **environment;  /* as `flotilla run` got it, because no supervisor serves the check */
    unsigned timeout_ms, start_timeout_ms;
};

struct run
{
    char **argv;
    const char *command;  /* the path of `flotilla`, to start agents */
    bool by_seccomp;      /* is that way open? The other one is set in the environment */
    bool shows, is_quiet; /* the way of each process; about what might go wrong later */
    const char *name;     /* of its lease (lib/format/program.h). NULL: it has none, nor the next two */
    const char *node_dir;
    unsigned grace_ms;
    struct run_check check;
};

/* Both end this process as the program has ended, or return an exit code. */
int run_program(const struct run *run);
int run_singleton(const struct run *run);

/* `flotilla run --as-agent NUMBERS FROM TO`: see agent.h. Returns the exit code. */
int run_agent(char *numbers, const char *from, const char *to);

#endif
