/* See input.h. */
#include "cli/run/input.h"

#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/inotify.h>
#include <sys/ioctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include "cli/base/cli.h"

#define INPUTS_MAX 16 /* further ones are not watched */
#define BY_NUMBER "/dev/fd/"

static struct input
{
    int fd;
    mode_t type;
    int unread_at_first;
    int reads; /* inotify, because a pipe may be filled later, or again; or -1 */
} inputs[INPUTS_MAX];
static unsigned n_inputs;
static int failure; /* the wait status of the last run that read an input and did not finish; or 0 */

static int unread(int fd)
{
    int n;

    return ioctl(fd, FIONREAD, &n) == 0 ? n : 0;
}

/* A file that is opened by its name is read from its beginning each time. */
static void watch(int fd)
{
    struct input *in = &inputs[n_inputs];
    struct stat st;

    if (n_inputs == INPUTS_MAX || fstat(fd, &st) != 0 || (fcntl(fd, F_GETFL) & O_ACCMODE) == O_WRONLY ||
        (fd != STDIN_FILENO && !S_ISFIFO(st.st_mode))) {
        return;
    }
    *in = (struct input){.fd = fd, .type = st.st_mode, .unread_at_first = unread(fd), .reads = -1};
    n_inputs++;
    if (S_ISFIFO(in->type)) {
        char *path = format("/proc/self/fd/%d", fd);

        in->reads = inotify_init1(IN_CLOEXEC);
        (void)inotify_add_watch(in->reads, path, IN_ACCESS | IN_ONESHOT);
        free(path);
    }
}

void input_watch(char *const *argv)
{
    static bool has_begun;

    if (has_begun) {
        return;
    }
    has_begun = true;
    for (; *argv != NULL; argv++) {
        const char *name = strstr(*argv, BY_NUMBER);
        unsigned fd;

        if (name != NULL && parse_number(name + strlen(BY_NUMBER), STDERR_FILENO + 1, INT_MAX, &fd)) {
            watch((int)fd);
        }
    }
    watch(STDIN_FILENO);
}

/* Returns an input that the program has read, or NULL. Stdin comes last, because only it may be a console. */
static const struct input *first_read(void)
{
    for (const struct input *in = inputs; in < inputs + n_inputs; in++) {
        if (!S_ISCHR(in->type) && (unread(in->fd) < in->unread_at_first || unread(in->reads) > 0)) {
            return in;
        }
    }
    return NULL;
}

static bool is_script(const struct input *in)
{
    struct pollfd end = {.fd = in->fd, .events = POLLRDHUP};

    return in->fd != STDIN_FILENO || S_ISREG(in->type) || poll(&end, 1, 0) > 0 || unread(in->fd) >= PIPE_BUF;
}

bool input_ends_runner(struct keeper *k, bool was_stopped)
{
    bool has_given_up = !was_stopped && k->page->has_ended && WIFEXITED(k->page->status) && k->page->status != 0;
    const struct input *in = first_read();

    if (k->stop_signal != 0 || in == NULL) {
        return false;
    }
    if (was_stopped || !k->page->has_ended) {
        failure = W_EXITCODE(CLI_REFUSED, 0);
    } else if (k->page->status != 0) {
        failure = k->page->status;
    }
    if (failure == 0 || !(has_given_up || is_script(in))) {
        return false;
    }
    complain("%s %s after it had read from %s, which cannot be read again, so this runner ends. To have "
             "a script started again, name its file in the command", k->run->argv[0],
             was_stopped ? "was stopped" : "failed", in->fd == STDIN_FILENO ? "stdin" : "a pipe in its arguments");
    k->page->status = failure;
    k->page->has_ended = true;
    return true;
}
