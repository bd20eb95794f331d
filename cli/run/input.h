/* A script on stdin, or in a pipe such as <(...), can be read only once. A program that was started again would
 * run the rest of it, or find nothing and exit with 0. So its runner ends with the failure instead.
 *
 * A program that reads none of these is not affected, nor is one on a terminal. A pipe on stdin that stays
 * open with little in it may be a server's console, so that program is started again if it was stopped or
 * killed. But if it then exits with 0 at the end of the pipe, the earlier failure counts. */
#ifndef FLOTILLA_RUNNER_INPUT_H
#define FLOTILLA_RUNNER_INPUT_H

#include "cli/run/keeper.h"

/* Before the program first starts. */
void input_watch(char *const *argv);

/* The program's processes are gone. True, after a complaint: this runner must end, and keeper_end() will
 * report a failure. */
bool input_ends_runner(struct keeper *k, bool was_stopped);

#endif
