/* See watchdog.h. */
#include "workers/watchdog.h"

#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <unistd.h>

#include "lib/base/process_state.h"
#include "lib/worker/log.h"

/* How much of a look counts as silence, in ms. One that is ready to run may be waiting for a
 * processor since long: only what it ran counts. All else it could have used. */
static int silence(pid_t daemon, int look_ms, struct process_times *before)
{
    struct process_times now = process_times(daemon);
    char state = process_state(daemon);
    int ran = (int)((now.ran_ns - before->ran_ns) / 1000000);
    int waited = (int)((now.waited_ns - before->waited_ns) / 1000000);

    *before = now;
    if (state == 'R' && now.ran_ns != 0) {
        return ran < look_ms ? ran : look_ms;
    }
    return waited < look_ms ? look_ms - waited : 0;
}

/* False: the daemon has ended. One that waits for a disk cannot be killed, and goes
 * on when that answers: it gets the whole limit again then, to say so. */
static bool hangs(pid_t daemon, int limit_ms)
{
    struct pollfd in = {.fd = STDIN_FILENO, .events = POLLIN};
    int wait_ms = -1; /* it has to start first */
    int silent_ms = 0;
    unsigned disk_looks = 0;
    struct process_times times = {0};
    char bytes[64];

    while (silent_ms < limit_ms / WATCHDOG_LOOKS * WATCHDOG_LOOKS) {
        int n = poll(&in, 1, wait_ms);
        if (n == 0) {
            silent_ms += silence(daemon, wait_ms, &times);
            if (process_state(daemon) == 'D') {
                silent_ms = 0;
                if (++disk_looks == WATCHDOG_LOOKS) {
                    log_error("daemon_waits_for_disk", "pid=%d ms=%d hint=%s", (int)daemon, limit_ms,
                              log_quote("the daemon is blocked until the disk "
                                        "responds; see dmesg"));
                }
            }
        } else if (n > 0 && read(STDIN_FILENO, bytes, sizeof bytes) == 0) {
            return false;
        } else if (n > 0) {
            silent_ms = 0;
            disk_looks = 0;
            wait_ms = limit_ms / WATCHDOG_LOOKS;
            times = process_times(daemon);
        }
    }
    return true;
}

int watchdog_main(int argc, char **argv)
{
    pid_t daemon;

    if (argc != 5) {
        fputs(WORKER_PROGRAM ": " WATCHDOG_FLAG " is for internal use only\n", stderr);
        return 2;
    }
    /* The daemon finishes what it has, and says when it has ended. */
    signal(SIGTERM, SIG_IGN);
    signal(SIGINT, SIG_IGN);
    signal(SIGHUP, SIG_IGN);
    prctl(PR_SET_NAME, WATCHDOG_NAME);
    closefrom(STDERR_FILENO + 1); /* a replacement starts when the daemon has files open */
    daemon = atoi(argv[2]);
    log_init((unsigned)atoi(argv[3]), LOG_INFO);
    if (hangs(daemon, atoi(argv[4])) && getppid() == daemon) {
        log_error("daemon_hangs", "pid=%d still_ms=%s hint=%s", (int)daemon, argv[4],
                  log_quote("killing the daemon so that clients can write without "
                            "it; start it again"));
        kill(daemon, SIGKILL);
    }
    return 0;
}
