/* The process that the user has started; see run.h. */
#include "cli/run/keeper.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "cli/base/cli.h"
#include "cli/run/checker.h"
#include "cli/run/descendants.h"
#include "cli/run/input.h"

/* All but those of job control, which stop this process together with the program. */
static sigset_t awaited(void)
{
    sigset_t set;

    sigfillset(&set);
    sigdelset(&set, SIGTSTP);
    sigdelset(&set, SIGTTIN);
    sigdelset(&set, SIGTTOU);
    return set;
}

bool keeper_init(struct keeper *k, const struct run *run)
{
    int fd = memfd_create("flotilla-run", MFD_CLOEXEC | MFD_ALLOW_SEALING);
    sigset_t set = awaited();

    *k = (struct keeper){.run = run, .pid = getpid(), .page = MAP_FAILED, .page_fd = fd};
    if (fd >= 0 && ftruncate(fd, sizeof *k->page) == 0 &&
        fcntl(fd, F_ADD_SEALS, F_SEAL_SHRINK | F_SEAL_GROW | F_SEAL_SEAL) == 0) {
        k->page = mmap(NULL, sizeof *k->page, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    }
    if (k->page == MAP_FAILED || prctl(PR_SET_CHILD_SUBREAPER, 1) != 0 ||
        socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, k->sockets) != 0) {
        complain("cannot supervise a program: %s", strerror(errno));
        return false;
    }
    if (run->name != NULL) {
        char *path = format("/proc/%d/fd/%d", (int)k->pid, fd);

        setenv(RUN_VARIABLE, path, 1);
        free(path);
    }
    signal(SIGCHLD, SIG_DFL);
    sigprocmask(SIG_BLOCK, &set, &k->program_mask);
    return true;
}

void keeper_start(struct keeper *k)
{
    struct stat dir;

    if (k->run->name != NULL && stat(k->run->node_dir, &dir) == 0) {
        k->page->permit.device = dir.st_dev;
        k->page->permit.inode = dir.st_ino;
    }
    if (k->run->name != NULL) {
        input_watch(k->run->argv);
    }
    k->page->has_ended = false;
    k->page->is_stopped = false;
    k->started_at = run_now();
    k->supervisor = fork();
    if (k->supervisor == 0) {
        supervise(k);
    }
    if (k->supervisor < 0) {
        complain("cannot start a process: %s", strerror(errno));
        k->supervisor = 0;
        k->page->status = W_EXITCODE(CANNOT_RUN, 0);
        k->page->has_ended = true;
    } else if (k->run->check.command != NULL) {
        checker_start(k);
    }
}

void keeper_set_deadlines(struct keeper *k, int64_t stop_at, int64_t kill_at)
{
    bool is_sooner = stop_at < k->page->stop_at || kill_at < k->page->permit.until;

    k->page->permit.until = kill_at;
    k->page->stop_at = stop_at;
    if (is_sooner && k->supervisor > 0) {
        kill(k->supervisor, SIGCONT);
    }
}

void keeper_kill(struct keeper *k)
{
    descendants_kill();
    (void)recv(k->sockets[0], &(char){0}, 1, MSG_DONTWAIT); /* closes the listener */
    if (k->supervisor > 0 && !k->page->has_ended) {
        k->page->status = SIGKILL;
        k->page->has_ended = true;
    }
    k->supervisor = 0;
}

/* What the terminal sends, the program has got itself; but a hangup goes to a session's leader. */
static bool is_for_program(const siginfo_t *s)
{
    return s->si_signo != SIGCHLD &&
           (s->si_code != SI_KERNEL || (s->si_signo == SIGHUP && getsid(0) == getpid()));
}

void keeper_wait(struct keeper *k, int ms)
{
    struct timespec most = {ms / 1000, ms % 1000 * 1000000L};
    sigset_t set = awaited();
    siginfo_t s;

    if (sigtimedwait(&set, &s, &most) > 0) {
        k->stop_signal = s.si_signo == SIGTERM || s.si_signo == SIGINT ? s.si_signo
                                                                       : k->stop_signal;
        if (k->supervisor > 0 && is_for_program(&s)) {
            sigqueue(k->supervisor, PASS_ON, (union sigval){.sival_int = s.si_signo});
        }
    }
    for (pid_t ended; (ended = waitpid(-1, NULL, WNOHANG)) > 0;) {
        k->supervisor = ended == k->supervisor ? 0 : k->supervisor;
    }
}

int keeper_end(const struct keeper *k)
{
    int status = k->page->status;
    sigset_t set;

    if (!k->page->has_ended) {
        descendants_kill();
        complain("the supervisor of %s was killed, and the program with it", k->run->argv[0]);
        return CLI_REFUSED;
    }
    if (WIFEXITED(status)) {
        return WEXITSTATUS(status);
    }
    setrlimit(RLIMIT_CORE, &(struct rlimit){0, 0}); /* it would replace the program's */
    signal(WTERMSIG(status), SIG_DFL);
    sigemptyset(&set);
    sigaddset(&set, WTERMSIG(status));
    sigprocmask(SIG_UNBLOCK, &set, NULL);
    raise(WTERMSIG(status));
    return 128 + WTERMSIG(status); /* a container's first process outlives that */
}

int run_program(const struct run *run)
{
    struct keeper k;

    if (!keeper_init(&k, run)) {
        return CANNOT_RUN;
    }
    keeper_start(&k);
    while (!k.page->has_ended && k.supervisor > 0) {
        keeper_wait(&k, 60000);
    }
    return keeper_end(&k);
}
