/* The two processes above the program; see run.h. */
#ifndef FLOTILLA_RUNNER_KEEPER_H
#define FLOTILLA_RUNNER_KEEPER_H

#include <signal.h>

#include "ext/run.h"
#include "runner/run.h"

#define PASS_ON SIGRTMIN /* to the supervisor; its value is a signal for the program */
#define CANNOT_RUN 126   /* as the shell says */

/* Memory of both, and of extensions that look at the permit. */
struct keeper_page
{
    struct run_permit permit; /* first */
    _Atomic bool has_ended;   /* the program, with */
    _Atomic int status;
};

struct keeper
{
    const struct run *run;
    pid_t pid, supervisor; /* 0: there is none */
    sigset_t program_mask;
    struct keeper_page *page;
    int stop_signal; /* SIGTERM or SIGINT has come */
};

/* False after a complaint. */
bool keeper_init(struct keeper *k, const struct run *run);
bool keeper_start(struct keeper *k);

/* Wait up to ms for a signal, or for the end of the program or of the supervisor. */
void keeper_wait(struct keeper *k, int ms);

/* End this process as the program has ended; or return an exit code. */
int keeper_end(const struct keeper *k);

/* To all processes below this one. With SIGKILL it returns when they are gone. */
void signal_descendants(int signal);

/* In the keeper's child. */
_Noreturn void supervise(const struct keeper *k);

#endif
