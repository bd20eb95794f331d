/* See child.h. */
#include "daemon/base/child.h"

#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <sys/prctl.h>
#include <unistd.h>

#include "daemon/base/owner.h"

static void die_with(pid_t parent)
{
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    if (getppid() != parent) {
        _exit(0); /* it died before the line above */
    }
}

void child_leave_parent(const char *name, pid_t parent, int last_fd)
{
    static const int ignored[] = {SIGINT, SIGTERM, SIGHUP, SIGPIPE};

    for (size_t i = 0; i < sizeof ignored / sizeof *ignored; i++) {
        signal(ignored[i], SIG_IGN);
    }
    prctl(PR_SET_NAME, name);
    die_with(parent);
    closefrom(last_fd + 1);
}

void child_follow_owner(const char *dir)
{
    pid_t parent = getppid();

    owner_follow(dir);
    die_with(parent); /* the kernel forgets that request when the user changes */
}

void child_die_first(void)
{
    int fd = open("/proc/self/oom_score_adj", O_WRONLY | O_CLOEXEC);

    if (fd >= 0) {
        dprintf(fd, "1000");
        close(fd);
    }
}
