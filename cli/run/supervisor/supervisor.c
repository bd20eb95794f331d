/* The program's parent; see run.h. A filter is a thread's own, and is inherited. So the main
 * thread starts the threads that serve calls, then installs the filter, and then forks. */
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

#include "cli/base/process.h"
#include "lib/base/sigbus.h"
#include "cli/run/supervisor/advice.h"
#include "cli/run/descendants.h"
#include "cli/run/supervisor/handlers.h"
#include "cli/run/keeper.h"
#include "cli/run/supervisor/local_note.h"
#include "cli/run/supervisor/permit_server.h"
#include "cli/run/supervisor/session.h"
#include "cli/run/supervisor/tether.h"

#define WAKE_AGAIN_MS 50

static timer_t alarm_clock;
static const char *command;

static int64_t serve(struct call *c)
{
    int64_t answer;

    handlers_check(c);
    answer = paths_serve(c, command);
    if (answer != GO_ON || filter_is_about_name(c->n.data.nr)) {
        return answer;
    }
    return filter_has((int)c->n.data.args[0]) ? files_serve(c) : GO_ON;
}

static bool begin_to_serve(const struct keeper *k)
{
    const struct run *run = k->run;
    char error[512], first[16];
    bool restarts;
    int listener;

    command = run->command;
    if (run->is_quiet) {
        advice_be_quiet();
    }
    if (!load_extension(error, sizeof error)) {
        complain("%s", error);
        return false;
    }
    if (!calls_init(serve) || !sessions_init(run->shows)) {
        complain("cannot start a thread");
        return false;
    }
    listener = filter_install(&restarts);
    if (listener < 0) {
        return false;
    }
    snprintf(first, sizeof first, "%d", filter_first);
    setenv(RUN_FILTER_VARIABLE, first, 1);
    if (!restarts) {
        handlers_init(!run->is_quiet);
    }
    calls_listen(listener);
    close(k->sockets[0]);
    return tether_keeper(k->sockets[1]);
}

[[noreturn]] static void become_program(const struct keeper *k, pid_t parent)
{
    int status;

    prctl(PR_SET_PDEATHSIG, SIGKILL);
    sigprocmask(SIG_SETMASK, &k->program_mask, NULL);
    if (k->run->name != NULL && run_now() >= k->page->stop_at) { /* the machine has stood still */
        k->page->is_stopped = true;
        _exit(CANNOT_RUN);
    }
    if (getppid() == parent) {
        execvp(k->run->argv[0], k->run->argv);
    }
    status = errno == ENOENT ? NOT_FOUND : CANNOT_RUN;
    complain("%s: %s", k->run->argv[0], strerror(errno));
    _exit(status);
}

/* Whoever reads the program's output is not to wait for the end of this process. */
static void let_go_of(int fd)
{
    int nothing = open("/dev/null", O_WRONLY | O_CLOEXEC);

    dup2(nothing, fd);
    close(nothing);
}

static void report(const struct keeper *k, int status)
{
    sessions_advise();
    local_note_finish(k->run->name != NULL ? k->page->permit.until - run_now() : INT64_MAX);
    k->page->status = status;
    k->page->has_ended = true;
    kill(k->pid, SIGCHLD);
    let_go_of(STDERR_FILENO);
}

/* ---- A lease's deadlines ------------------------------------------------------------------- */

static void wake_from(int64_t at)
{
    struct itimerspec t = {{0, WAKE_AGAIN_MS * 1000000L}, {at / 1000, at % 1000 * 1000000}};

    timer_settime(alarm_clock, TIMER_ABSTIME, &t, NULL);
}

/* The alarm is SIGCONT, which wakes this process even if it was stopped. It is set before the program
 * exists, and goes off before each deadline, so the keeper can postpone these without a word. */
static bool set_alarm(const struct keeper *k)
{
    struct sigevent wake = {.sigev_notify = SIGEV_SIGNAL, .sigev_signo = SIGCONT};

    if (timer_create(CLOCK_BOOTTIME, &wake, &alarm_clock) != 0) {
        complain("cannot make a timer: %s", strerror(errno));
        return false;
    }
    wake_from(k->page->stop_at);
    return true;
}

static void keep_deadlines(struct keeper_page *page)
{
    int64_t now = run_now(), stop_at = page->stop_at, kill_at = page->permit.until;

    if (now >= kill_at) {
        page->is_stopped = true;
        descendants_signal(SIGKILL);
        wake_from(now + WAKE_AGAIN_MS);
        return;
    }
    if (now >= stop_at && !page->is_stopped) {
        page->is_stopped = true;
        descendants_signal(SIGTERM);
    }
    wake_from(page->is_stopped || kill_at < stop_at ? kill_at : stop_at);
}

/* ---- Watching ------------------------------------------------------------------------------ */

/* A singleton is killed after its grace, so a server behind a shell script must hear of that, too. */
static void pass_on(const struct keeper *k, pid_t program, int signal)
{
    if (signal == SIGTERM && k->run->name != NULL && !program_follows_leader(k->run->name)) {
        k->page->is_stopped = true;
        descendants_signal(signal);
    } else {
        kill(program, signal);
    }
}

/* The keeper's death comes as SIGCONT, too. Once the program has ended, so does the keeper, unless it
 * has a lease. */
static void watch(struct keeper *k, pid_t program)
{
    sigset_t set;
    siginfo_t s;
    pid_t ended = 0;
    int status;

    sigemptyset(&set);
    sigaddset(&set, SIGCHLD);
    sigaddset(&set, SIGCONT);
    sigaddset(&set, PASS_ON);
    while (ended >= 0) {
        if (getppid() != k->pid && (program != 0 || k->run->name != NULL)) {
            descendants_kill();
            if (k->on_orphaned != NULL) {
                k->on_orphaned(k);
            }
            return;
        }
        if (k->run->name != NULL) {
            keep_deadlines(k->page);
        }
        if (sigwaitinfo(&set, &s) == PASS_ON && s.si_pid == k->pid && program != 0) {
            pass_on(k, program, s.si_value.sival_int);
        }
        handlers_attach();
        while ((ended = waitpid(-1, &status, WNOHANG)) > 0) {
            if (WIFSTOPPED(status)) {
                handlers_resume(ended, status);
                kill(getpid(), SIGCHLD); /* the next one after a look at the deadlines */
                break;
            }
            if (ended == program) {
                program = 0;
                report(k, status);
            }
        }
    }
}

void supervise(struct keeper *k)
{
    pid_t self = getpid(), program;
    struct rlimit files;
    bool is_ready;
    sigset_t all;

    sigfillset(&all);
    sigdelset(&all, SIGBUS);
    sigbus_survive();
    sigprocmask(SIG_SETMASK, &all, NULL);
    prctl(PR_SET_CHILD_SUBREAPER, 1);
    prctl(PR_SET_PDEATHSIG, SIGCONT);
    if (k->run->name != NULL) {
        permit_server_start(k->page_fd);
    }
    local_note_start(k->run);
    is_ready = (k->run->name == NULL || set_alarm(k)) && (!k->run->by_seccomp || begin_to_serve(k));
    program = is_ready ? fork() : -2;
    if (program == 0) {
        become_program(k, self);
    }
    if (program == -1) {
        complain("cannot start a process: %s", strerror(errno));
    }
    getrlimit(RLIMIT_NOFILE, &files); /* each session takes some */
    setrlimit(RLIMIT_NOFILE, &(struct rlimit){files.rlim_max, files.rlim_max});
    let_go_of(STDIN_FILENO);
    let_go_of(STDOUT_FILENO);
    if (program > 0) {
        watch(k, program);
    } else {
        report(k, W_EXITCODE(CANNOT_RUN, 0));
    }
    _exit(0);
}
