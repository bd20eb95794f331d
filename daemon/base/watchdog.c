/* The daemon's side of the pipe; see watchdog.h. */
#include "daemon/base/watchdog.h"

#include <errno.h>
#include <fcntl.h>
#include <spawn.h>
#include <stdio.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "lib/worker/start.h"

static int spawn(const char *program, int pipe_end, unsigned node, unsigned limit_ms)
{
    char name[] = WATCHDOG_NAME, flag[] = WATCHDOG_FLAG;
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
        rv = posix_spawn(&child, program, &files, NULL, argv, environ);
    }
    posix_spawn_file_actions_destroy(&files);
    return rv;
}

int watchdog_start(struct watchdog *w, const char *program, unsigned node, unsigned limit_ms)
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
    rv = spawn(program, ends[0], node, limit_ms);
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
    uv_timer_start(&w->timer, say, 0, limit_ms / WATCHDOG_LOOKS);
}

void watchdog_close(struct watchdog *w)
{
    if (w->fd >= 0) {
        uv_close((uv_handle_t *)&w->timer, NULL);
        close(w->fd);
        w->fd = -1;
    }
}
