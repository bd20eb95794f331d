/* See checker.h. */
#include "cli/run/checker.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include "cli/base/cli.h"
#include "cli/run/descendants.h"

#define POLL_MS 20
#define FIRST_PAUSE_MS 250 /* until the first pass, because the program's users are waiting */

struct outcome
{
    char failure[96]; /* continues "its check "; "": it has passed */
    char said[200];   /* the beginning of its stderr */
};

static bool is_needed(const struct keeper *k)
{
    return getppid() == k->pid && !k->page->has_ended && !k->page->is_stopped;
}

[[noreturn]] static void become_check(const struct keeper *k, int errors)
{
    int nothing = open("/dev/null", O_RDWR | O_CLOEXEC);

    dup2(errors, STDERR_FILENO);
    dup2(nothing, STDIN_FILENO);
    dup2(nothing, STDOUT_FILENO);
    sigprocmask(SIG_SETMASK, &k->program_mask, NULL);
    execle("/bin/sh", "sh", "-c", k->run->check.command, (char *)NULL, k->run->check.environment);
    dprintf(STDERR_FILENO, "/bin/sh: %s", strerror(errno));
    _exit(CANNOT_RUN);
}

/* Text that does not fit is read too, or a full pipe would block the check. */
static void read_errors(int fd, int wait_ms, struct outcome *o)
{
    char text[4096];
    size_t at = strlen(o->said);
    ssize_t n = poll(&(struct pollfd){.fd = fd, .events = POLLIN}, 1, wait_ms) > 0 ? read(fd, text, sizeof text) : 0;

    for (ssize_t i = 0; i < n && at + 1 < sizeof o->said; i++) {
        o->said[at++] = text[i];
    }
}

static void await_check(const struct keeper *k, pid_t pid, int errors, struct outcome *o)
{
    int64_t deadline = run_now() + k->run->check.timeout_ms;
    int status = 0;

    while (waitpid(pid, &status, WNOHANG) != pid) {
        if (run_now() >= deadline || !is_needed(k)) {
            snprintf(o->failure, sizeof o->failure, "did not end within %u s (--check-timeout)",
                     k->run->check.timeout_ms / 1000);
            return;
        }
        read_errors(errors, POLL_MS, o);
    }
    read_errors(errors, 0, o);
    if (WIFSIGNALED(status)) {
        snprintf(o->failure, sizeof o->failure, "ended by signal %d", WTERMSIG(status));
    } else if (status != 0) {
        snprintf(o->failure, sizeof o->failure, "exited with code %d", WEXITSTATUS(status));
    }
}

static struct outcome check_once(const struct keeper *k)
{
    struct outcome o = {0};
    int errors[2];
    bool has_pipe = pipe2(errors, O_CLOEXEC) == 0;
    pid_t pid = has_pipe ? fork() : -1;

    if (pid == 0) {
        become_check(k, errors[1]);
    }
    if (pid < 0) {
        snprintf(o.failure, sizeof o.failure, "could not be started (%s)", strerror(errno));
    } else {
        await_check(k, pid, errors[0], &o);
    }
    if (has_pipe) {
        close(errors[0]);
        close(errors[1]);
    }
    descendants_kill();
    return o;
}

static void tell(const struct keeper *k, const struct outcome *o)
{
    int n = (int)strcspn(o->said, "\r\n");

    if (o->failure[0] == '\0') {
        complain("%s serves: its check passes", k->run->name);
    } else {
        complain("%s does not serve%s: its check %s%s%.*s", k->run->name, k->page->passed_at == 0 ? " yet" : "",
                 o->failure, n > 0 ? ": " : "", n, o->said);
    }
}

[[noreturn]] static void keep_checking(const struct keeper *k)
{
    struct outcome last = {.failure = "has not run"};

    prctl(PR_SET_CHILD_SUBREAPER, 1);
    for (sleep_ms(FIRST_PAUSE_MS); is_needed(k); sleep_ms(k->page->passed_at == 0 ? FIRST_PAUSE_MS : CHECK_PAUSE_MS)) {
        struct outcome o = check_once(k);

        if (!is_needed(k)) {
            break;
        }
        k->page->check_fails = o.failure[0] != '\0';
        if (!k->page->check_fails) {
            k->page->passed_at = run_now();
        }
        if (strcmp(o.failure, last.failure) != 0) {
            tell(k, &o);
        }
        last = o;
    }
    _exit(0);
}

void checker_start(const struct keeper *k)
{
    pid_t pid;

    k->page->passed_at = 0;
    pid = fork();
    if (pid == 0) {
        keep_checking(k);
    }
    if (pid < 0) {
        complain("cannot start a process for the check: %s", strerror(errno));
    }
}
