/* See tether.h. */
#include "cli/run/supervisor/tether.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "cli/base/cli.h"

struct tether
{
    int anchor, trigger;
};

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static struct tether *tethers;
static size_t n_tethers;

static void close_tether(struct tether t)
{
    close(t.trigger);
    close(t.anchor);
}

/* Also closes the tethers of processes that are gone. Their owner is 0, even if the pid is in use again. */
static bool is_tethered(pid_t pid)
{
    for (size_t i = n_tethers; i-- > 0;) {
        pid_t owner = fcntl(tethers[i].trigger, F_GETOWN);

        if (owner == pid) {
            return true;
        }
        if (owner == 0) {
            close_tether(tethers[i]);
            tethers[i] = tethers[--n_tethers];
        }
    }
    return false;
}

static bool send_copies(int trigger)
{
    int copies[] = {trigger, calls_listener()};
    alignas(struct cmsghdr) char control[CMSG_SPACE(sizeof copies)] = {0};
    struct msghdr m = {.msg_iov = &(struct iovec){&(char){0}, 1}, .msg_iovlen = 1,
                       .msg_control = control, .msg_controllen = sizeof control};
    struct cmsghdr *header = CMSG_FIRSTHDR(&m);

    header->cmsg_len = CMSG_LEN(sizeof copies);
    header->cmsg_level = SOL_SOCKET;
    header->cmsg_type = SCM_RIGHTS;
    memcpy(CMSG_DATA(header), copies, sizeof copies);
    return sendmsg(trigger, &m, 0) == 1;
}

bool tether_keeper(int socket)
{
    if (!send_copies(socket)) {
        complain("cannot supervise a program: %s; check the limit on open files", strerror(errno));
        return false;
    }
    return true;
}

/* O_ASYNC comes last, once the call that still waits has proved that the pid was the caller's. */
static int add_tether(const struct call *c, pid_t pid)
{
    struct tether t;
    int pair[2];

    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, pair) != 0) {
        return -errno;
    }
    t = (struct tether){pair[0], pair[1]};
    if (!send_copies(t.trigger) || fcntl(t.trigger, F_SETSIG, SIGKILL) != 0 ||
        fcntl(t.trigger, F_SETOWN, pid) != 0 || !call_is_waiting(c) ||
        fcntl(t.trigger, F_SETFL, O_ASYNC) != 0) {
        int rc = -errno;

        close_tether(t);
        return rc;
    }
    tethers = must(reallocarray(tethers, n_tethers + 1, sizeof t));
    tethers[n_tethers++] = t;
    return 0;
}

int tether_caller(const struct call *c)
{
    pid_t pid = (pid_t)call_number(c, "status", "\nTgid:");
    int rc = -ESRCH;

    if (pid > 0) {
        pthread_mutex_lock(&mutex);
        rc = is_tethered(pid) ? 0 : add_tether(c, pid);
        pthread_mutex_unlock(&mutex);
    }
    if (rc != 0 && call_is_waiting(c)) {
        complain("process %u cannot use databases, because it cannot be made to end with its supervisor: "
                 "%s; check the hard limit on open files", c->n.pid, strerror(-rc));
    }
    return rc;
}
