/* Starts the agent (agent.h) so that the program does not notice: no SIGCHLD, no child for wait(),
 * no fork handlers, and no copy of its memory.
 *
 * A child that was cloned without an exit signal is invisible, but exec() gives it one. So such a
 * child stands between the two, and passes the exit code on. Both children run in the caller's memory
 * with all signals blocked, and make nothing but system calls. */
#include <errno.h>
#include <pthread.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include "cli/run/file_op.h"
#include "cli/run/run.h"

#define STACK_BYTES 32768
#define VARIABLES_MAX 4096
#define NO_RESULT 255
#define NOT_STARTED 127 /* also from the dynamic loader */
#define ON_OWN_STACK __attribute__((no_sanitize("address")))

struct spawn
{
    alignas(16) char stacks[2][STACK_BYTES];
    const char *const *argv;
    char *envp[VARIABLES_MAX + 1];
};

ON_OWN_STACK static int exit_code_of(pid_t child)
{
    int status = 0;

    if (child < 0) {
        return NOT_STARTED;
    }
    return syscall(SYS_wait4, child, &status, __WALL, NULL) == child && WIFEXITED(status)
               ? WEXITSTATUS(status) : NO_RESULT;
}

ON_OWN_STACK static int become_agent(void *arg)
{
    const struct spawn *s = arg;

    syscall(SYS_execve, s->argv[0], s->argv, s->envp);
    return NOT_STARTED;
}

/* Copies of the program's descriptors would keep its sockets open. If it ignores SIGCHLD, the exit
 * code would be lost. Node.js marks stderr close-on-exec. */
ON_OWN_STACK static int stand_between(void *arg)
{
    static const struct sigaction by_default;
    struct spawn *s = arg;

    syscall(SYS_close_range, STDERR_FILENO + 1, ~0u, 0);
    syscall(SYS_fcntl, STDERR_FILENO, F_SETFD, 0);
    syscall(SYS_rt_sigaction, SIGCHLD, &by_default, NULL, _NSIG / 8);
    return exit_code_of(clone(become_agent, s->stacks[1] + STACK_BYTES, CLONE_VM | CLONE_VFORK, s));
}

int file_op_spawn(const struct file_op *op, const char *command)
{
    char numbers[64];
    const char *argv[] = {command, "run", RUN_AGENT_OPTION, numbers, op->from, op->to, NULL};
    struct spawn *s = mmap(NULL, sizeof *s, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    sigset_t all, before;
    int rc;

    if (s == MAP_FAILED) {
        return ENOMEM;
    }
    snprintf(numbers, sizeof numbers, "%d %d %d %lld", (int)op->verb, (int)op->pid, op->flags,
             (long long)op->length);
    s->argv = argv;
    for (size_t i = 0, n = 0; environ != NULL && environ[i] != NULL && n < VARIABLES_MAX; i++) {
        if (strncmp(environ[i], "LD_PRELOAD=", strlen("LD_PRELOAD=")) != 0) {
            s->envp[n++] = environ[i];
        }
    }
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    rc = exit_code_of(clone(stand_between, s->stacks[0] + STACK_BYTES, CLONE_VM | CLONE_VFORK, s));
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    munmap(s, sizeof *s);
    if (rc == NOT_STARTED || rc == NO_RESULT) {
        dprintf(STDERR_FILENO, "flotilla: %s, which deletes and renames databases for the program, "
                "%s\n", command,
                rc == NOT_STARTED ? "cannot be started: let the program's user and sandbox run it"
                                  : "was killed");
        return rc == NOT_STARTED || op->verb == FILE_READ || op->verb == FILE_LINK ? EIO : FILE_OP_IN_DOUBT;
    }
    return rc;
}
