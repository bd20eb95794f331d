/* The daemon's side of the pipe; see watchdog.h. */
#include "daemon/base/watchdog.h"

#include <errno.h>
#include <fcntl.h>
#include <spawn.h>
#include <stdio.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include "lib/worker/log.h"
#include "lib/worker/start.h"

#define AGAIN_MS 3000 /* between attempts to replace it */

static int spawn(struct watchdog *w, int pipe_end)
{
    char name[] = WATCHDOG_NAME, flag[] = WATCHDOG_FLAG;
    char pid[16], id[16], limit[16];
    char *argv[] = {name, flag, pid, id, limit, NULL};
    posix_spawn_file_actions_t files;
    int rv;

    snprintf(pid, sizeof pid, "%d", (int)getpid());
    snprintf(id, sizeof id, "%u", w->node);
    snprintf(limit, sizeof limit, "%u", w->limit_ms);
    rv = posix_spawn_file_actions_init(&files);
    if (rv != 0) {
        return rv;
    }
    rv = posix_spawn_file_actions_adddup2(&files, pipe_end, STDIN_FILENO);
    if (rv == 0) {
        rv = posix_spawn(&w->pid, w->program, &files, NULL, argv, environ);
    }
    posix_spawn_file_actions_destroy(&files);
    return rv;
}

/* If the process does not start, the pipe is broken, as if it had ended. */
static int start(struct watchdog *w)
{
    int ends[2];

    if (pipe2(ends, O_CLOEXEC | O_NONBLOCK) != 0) {
        return -errno;
    }
    int rv = spawn(w, ends[0]);
    close(ends[0]);
    if (w->fd >= 0) {
        close(w->fd);
    }
    w->fd = ends[1];
    return -rv;
}

int watchdog_start(struct watchdog *w, const char *program, unsigned node, unsigned limit_ms)
{
    *w = (struct watchdog){.fd = -1, .program = program, .node = node, .limit_ms = limit_ms};
    return limit_ms != 0 ? start(w) : 0;
}

static void say(uv_timer_t *timer)
{
    struct watchdog *w = timer->data;

    if (write(w->fd, "", 1) < 0 && errno == EPIPE && (w->pid == 0 || waitpid(w->pid, NULL, WNOHANG) != 0)) {
        w->pid = 0;
        int rv = start(w);
        log_warn("watchdog_gone", "restart=%s", log_quote(rv == 0 ? "done" : strerror(-rv)));
        uv_timer_start(timer, say, AGAIN_MS, w->limit_ms / WATCHDOG_LOOKS);
    }
}

void watchdog_begin(struct watchdog *w, uv_loop_t *loop)
{
    if (w->fd < 0) {
        return;
    }
    uv_timer_init(loop, &w->timer);
    uv_unref((uv_handle_t *)&w->timer);
    w->timer.data = w;
    uv_timer_start(&w->timer, say, 0, w->limit_ms / WATCHDOG_LOOKS);
}

void watchdog_close(struct watchdog *w)
{
    if (w->fd >= 0) {
        uv_close((uv_handle_t *)&w->timer, NULL);
        close(w->fd);
        w->fd = -1;
    }
}
