/* The two processes above the program; see run.h. */
#ifndef FLOTILLA_RUNNER_KEEPER_H
#define FLOTILLA_RUNNER_KEEPER_H

#include <signal.h>

#include "ext/run/run.h"
#include "cli/run/run.h"

#define PASS_ON SIGRTMIN /* to the supervisor; its value is a signal for the program */
#define CANNOT_RUN 126   /* as the shell says */
#define NOT_FOUND 127

/* Memory of both, and of extensions that look at the permit. */
struct keeper_page
{
    struct run_permit permit; /* first */
    _Atomic bool has_ended;   /* the program, with */
    _Atomic int status;
    _Atomic int64_t stop_at; /* see keeper_set_deadlines */
    _Atomic bool is_stopped; /* the supervisor has told all processes to end */
    _Atomic int64_t passed_at; /* when the check last passed; 0: not since the program's start */
    _Atomic bool check_fails;
};

struct keeper
{
    const struct run *run;
    pid_t pid, supervisor; /* 0: there is none */
    sigset_t program_mask;
    struct keeper_page *page;
    int page_fd;
    int sockets[2]; /* the first has an unread copy of the filter's listener (tether.h) */
    int stop_signal; /* SIGTERM or SIGINT has come */
    int64_t started_at; /* run_now() */
    void (*on_orphaned)(struct keeper *k); /* in the supervisor: the keeper and the program are gone */
};

/* False after a complaint. */
bool keeper_init(struct keeper *k, const struct run *run);

/* If that fails, the program has ended with CANNOT_RUN. */
void keeper_start(struct keeper *k);

/* For a program with a lease: when the supervisor sends SIGTERM to all its processes, and when SIGKILL. */
void keeper_set_deadlines(struct keeper *k, int64_t stop_at, int64_t kill_at);

/* Wait up to ms for a signal, or for the end of the program or of the supervisor. */
void keeper_wait(struct keeper *k, int ms);

/* End this process as the program has ended; or return an exit code. */
int keeper_end(const struct keeper *k);

/* Kills what is left of the program and the supervisor, and waits until they are gone. */
void keeper_kill(struct keeper *k);

/* In the keeper's child. */
[[noreturn]] void supervise(struct keeper *k);

#endif
