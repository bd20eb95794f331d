/* Both sides of the pipe; see watchdog.h. */
#define _GNU_SOURCE
#include "daemon/base/watchdog.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <spawn.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "lib/base/process_state.h"
#include "lib/worker/log.h"

#define LOOKS 10 /* without a word, and the daemon hangs */

/* ---- The daemon's side ------------------------------------------------------------ */

static int spawn(int pipe_end, unsigned node, unsigned limit_ms)
{
    char name[] = "flotilla-watchdog", flag[] = WATCHDOG_FLAG;
    char pid[16], id[16], limit[16];
    char *argv[] = {name, flag, pid, id, limit, NULL};
    posix_spawn_file_actions_t files;
    pid_t child;
    int rv;

    snprintf(pid, sizeof pid, "%d", (int)getpid());
    snprintf(id, sizeof id, "%u", node);
    snprintf(limit, sizeof limit, "%u", limit_ms);
    rv = posix_spawn_file_actions_init(&files);
    if (rv != 0) {
        return rv;
    }
    rv = posix_spawn_file_actions_adddup2(&files, pipe_end, STDIN_FILENO);
    if (rv == 0) {
        rv = posix_spawn(&child, "/proc/self/exe", &files, NULL, argv, environ);
    }
    posix_spawn_file_actions_destroy(&files);
    return rv;
}

int watchdog_start(struct watchdog *w, unsigned node, unsigned limit_ms)
{
    int ends[2];
    int rv;

    w->fd = -1;
    if (limit_ms == 0) {
        return FLO_OK;
    }
    if (pipe2(ends, O_CLOEXEC | O_NONBLOCK) != 0) {
        return FLO_IO;
    }
    rv = spawn(ends[0], node, limit_ms);
    close(ends[0]);
    if (rv != 0) {
        close(ends[1]);
        return FLO_IO;
    }
    w->fd = ends[1];
    return FLO_OK;
}

static void say(uv_timer_t *timer)
{
    struct watchdog *w = timer->data;

    if (write(w->fd, "", 1) < 0 && errno == EPIPE) {
        log_warn("watchdog_gone", "hint=%s",
                 log_quote("the watchdog has exited; restart this daemon when convenient"));
        uv_timer_stop(timer);
    }
}

void watchdog_begin(struct watchdog *w, uv_loop_t *loop, unsigned limit_ms)
{
    if (w->fd < 0) {
        return;
    }
    uv_timer_init(loop, &w->timer);
    uv_unref((uv_handle_t *)&w->timer);
    w->timer.data = w;
    uv_timer_start(&w->timer, say, 0, limit_ms / LOOKS);
}

void watchdog_close(struct watchdog *w)
{
    if (w->fd >= 0) {
        uv_close((uv_handle_t *)&w->timer, NULL);
        close(w->fd);
        w->fd = -1;
    }
}

/* ---- The watchdog's side ---------------------------------------------------------- */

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

    while (silent_ms < limit_ms / LOOKS * LOOKS) {
        int n = poll(&in, 1, wait_ms);
        if (n == 0) {
            silent_ms += silence(daemon, wait_ms, &times);
            if (process_state(daemon) == 'D') {
                silent_ms = 0;
                if (++disk_looks == LOOKS) {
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
            wait_ms = limit_ms / LOOKS;
            times = process_times(daemon);
        }
    }
    return true;
}

int watchdog_main(int argc, char **argv)
{
    pid_t daemon;

    if (argc != 5) {
        fputs("flotillad: " WATCHDOG_FLAG " is for internal use only\n", stderr);
        return 2;
    }
    /* The daemon finishes what it has, and says when it has ended. */
    signal(SIGTERM, SIG_IGN);
    signal(SIGINT, SIG_IGN);
    signal(SIGHUP, SIG_IGN);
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
