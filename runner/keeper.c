/* The process that the user has started; see run.h. */
#include "runner/keeper.h"

#include <dirent.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

#include "cli/cli.h"
#include "core/process_state.h"

static void signal_once(int signal)
{
    DIR *all = opendir("/proc");

    for (struct dirent *e; all != NULL && (e = readdir(all)) != NULL;) {
        pid_t pid = (pid_t)strtol(e->d_name, NULL, 10), above = pid;

        while (above > 0 && (above = process_parent(above)) != getpid()) {
        }
        if (above > 0) {
            kill(pid, signal);
        }
    }
    if (all != NULL) {
        closedir(all);
    }
}

/* Orphans become children of this process, so it has descendants for as long as it has children. */
void signal_descendants(int signal)
{
    pid_t ended = 0;

    signal_once(signal);
    while (signal == SIGKILL && (ended = waitpid(-1, NULL, WNOHANG)) >= 0) {
        if (ended == 0) {
            sleep_ms(5);
            signal_once(signal);
        }
    }
}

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
    int fd = memfd_create("flotilla-run", MFD_CLOEXEC);
    sigset_t set = awaited();

    *k = (struct keeper){.run = run, .pid = getpid(), .page = MAP_FAILED};
    if (fd >= 0 && ftruncate(fd, sizeof *k->page) == 0) {
        k->page = mmap(NULL, sizeof *k->page, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    }
    if (k->page == MAP_FAILED || prctl(PR_SET_CHILD_SUBREAPER, 1) != 0) {
        complain("cannot supervise a program: %s", strerror(errno));
        return false;
    }
    if (run->node_dir != NULL) {
        char *path = format("/proc/%d/fd/%d", (int)k->pid, fd);

        setenv(RUN_VARIABLE, path, 1);
        free(path);
    }
    signal(SIGCHLD, SIG_DFL);
    sigprocmask(SIG_BLOCK, &set, &k->program_mask);
    return true;
}

bool keeper_start(struct keeper *k)
{
    k->page->has_ended = false;
    k->supervisor = fork();
    if (k->supervisor == 0) {
        supervise(k);
    }
    if (k->supervisor < 0) {
        complain("cannot start a process: %s", strerror(errno));
    }
    return k->supervisor > 0;
}

/* What the terminal sends, the program has got itself; but a hangup goes to a session's leader. */
static bool is_for_program(const siginfo_t *s)
{
    return s->si_signo != SIGCHLD && s->si_code != SI_TIMER &&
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
        signal_descendants(SIGKILL);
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

    if (!keeper_init(&k, run) || !keeper_start(&k)) {
        return CANNOT_RUN;
    }
    while (!k.page->has_ended && k.supervisor > 0) {
        keeper_wait(&k, 60000);
    }
    return keeper_end(&k);
}
