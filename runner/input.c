/* See input.h. */
#include "runner/input.h"

#include <limits.h>
#include <poll.h>
#include <sys/inotify.h>
#include <sys/ioctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include "cli/cli.h"

static mode_t type;
static int unread_at_first;
static int reads = -1; /* inotify, because a pipe may be filled later, or again */
static int failure;    /* the wait status of the last run that read stdin and did not finish; or 0 */

static int unread(int fd)
{
    int n;

    return ioctl(fd, FIONREAD, &n) == 0 ? n : 0;
}

void input_watch(void)
{
    struct stat st;

    if (type != 0 || fstat(STDIN_FILENO, &st) != 0) {
        return;
    }
    type = st.st_mode;
    unread_at_first = unread(STDIN_FILENO);
    if (S_ISFIFO(type)) {
        reads = inotify_init1(IN_CLOEXEC);
        (void)inotify_add_watch(reads, "/proc/self/fd/0", IN_ACCESS | IN_ONESHOT);
    }
}

static bool was_read(void)
{
    return !S_ISCHR(type) && (unread(STDIN_FILENO) < unread_at_first || unread(reads) > 0);
}

static bool is_script(void)
{
    struct pollfd end = {.fd = STDIN_FILENO, .events = POLLRDHUP};

    return S_ISREG(type) || poll(&end, 1, 0) > 0 || unread(STDIN_FILENO) >= PIPE_BUF;
}

bool input_ends_runner(struct keeper *k, bool was_stopped)
{
    bool has_given_up = !was_stopped && k->page->has_ended && WIFEXITED(k->page->status) && k->page->status != 0;

    if (k->stop_signal != 0 || !was_read()) {
        return false;
    }
    if (was_stopped || !k->page->has_ended) {
        failure = W_EXITCODE(CLI_REFUSED, 0);
    } else if (k->page->status != 0) {
        failure = k->page->status;
    }
    if (failure == 0 || !(has_given_up || is_script())) {
        return false;
    }
    complain("%s %s after it had read from stdin, which cannot be read again, so this runner ends. To have "
             "a script started again, name its file in the command", k->run->argv[0],
             was_stopped ? "was stopped" : "failed");
    k->page->status = failure;
    k->page->has_ended = true;
    return true;
}
