/* The flotillad processes that `cluster start` makes and `cluster stop` ends.
 *
 * A pid file may be stale, and its number taken by a stranger. So it is only
 * believed when that process runs flotillad (its executable, or a script that
 * $FLOTILLAD names) with --dir of that very node. Of another user's process, only
 * the name can be seen, and the pid file may be in a closed directory: then it is
 * looked for among all processes. */
#ifndef FLOTILLA_CLI_PROCESS_H
#define FLOTILLA_CLI_PROCESS_H

#include <sys/types.h>

#include "cli/base/layout.h"

/* Where flotillad is: $FLOTILLAD; beside this program as it was built or
 * installed; $PATH. A malloc'd absolute path, or NULL after a complaint. */
char *find_flotillad(void);

/* What .load takes: a malloc'd path without ".so"; "flotilla" if not found. */
char *find_extension(void);

/* Databases that this process opens from now on come through it. False: error says
 * why not. */
bool load_extension(char *error, size_t n);

/* The running process of node i, whoever started it, or 0. flotillad may be NULL. */
pid_t node_process(const struct layout *l, unsigned i, const char *flotillad);

/* An exiting process loses its command line, and so is no longer recognised, before it gives up its ports. */
bool process_is_exiting(pid_t pid);

/* Start node i in the background: its own session, stdin from /dev/null, output
 * appended to its log. Writes the pid file. Its pid; -1 after a complaint. */
pid_t node_spawn(const struct layout *l, unsigned i, const char *flotillad);

void node_forget(const struct layout *l, unsigned i); /* remove the pid file */

/* The same for any node's directory. daemon_process searches all processes, and needs no pid file. */
pid_t daemon_process(const char *dir, const char *flotillad);
pid_t daemon_spawn(const char *dir, char *const *args);

/* Copy the last lines of a daemon's log, after that offset, to stderr. */
void daemon_show_log(const char *dir, off_t from);

/* ---- For other processes than nodes (proxy.c) ------------------------------ */

/* A program in $PATH; malloc'd, or NULL. */
char *find_in_path(const char *name);

/* As node_spawn() does it. Closes log; if that is -1, somebody has complained already. */
pid_t process_start(char *const *args, int log, const char *pid_file);

/* Wait for a child. False: it had not ended by the deadline, and was killed. status may be NULL. */
bool process_wait(pid_t pid, uint64_t deadline, int *status);

/* Run a program to its end, with its output on stderr. True if its exit code is 0. */
bool process_run(const char *const *args, uint64_t deadline);

/* The pid in a file, or 0. */
pid_t pid_file_read(const char *path);

/* Is it this program (its executable has that name) in this directory? */
bool process_is(pid_t pid, const char *name, const char *cwd);

#endif
