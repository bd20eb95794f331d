/* See archiver.h. The lines that the two say to each other are listed in archive/main.c. */
#include "daemon/history/archiver.h"

#include <inttypes.h>
#include <libgen.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "core/clock.h"
#include "core/error.h"
#include "core/plain_text.h"
#include "daemon/base/log.h"
#include "daemon/base/node.h"
#include "daemon/history/history.h"

#define NAME "flotilla-archiver"
#define RESTART_MS 2000
#define LAST_WORDS_MS 2000
#define UNREAD_MAX (16u << 20) /* then it hangs */

static struct node *node_of(const struct archiver *a)
{
    return a->history->node;
}

static void set_error(struct archiver *a, const char *text)
{
    if (text[0] != '\0' && a->error[0] == '\0') {
        log_error("archive_failing", "reason=%s hint=%s", log_quote(text),
                  log_quote("writes go on, and what is missing is sent once the archive takes it"));
    } else if (text[0] == '\0' && a->error[0] != '\0') {
        log_info("archive_ok", "archive=%s", log_quote(node_of(a)->settings.archive));
    }
    snprintf(a->error, sizeof a->error, "%.*s", (int)sizeof a->error - 1, text);
    plain_text(a->error, '?');
}

static void end(struct archiver *a)
{
    if (a->n_handles > 0 && !a->has_ended) {
        uv_process_kill(&a->process, SIGKILL);
    }
}

/* ---- What it says -------------------------------------------------------------------------- */

static void take_line(struct archiver *a, char *line)
{
    char *rest = line + strcspn(line, " ");

    if (*rest != '\0') {
        *rest++ = '\0';
    }
    if (strcmp(line, "sent") == 0) {
        int64_t time_us = strtoll(rest, NULL, 10);

        a->sent_us = time_us;
        a->behind_us = time_us >= a->changed_us ? 0
                       : time_us > a->behind_us ? time_us
                                                : a->behind_us;
    } else if (strcmp(line, "error") == 0) {
        set_error(a, rest);
    } else if (strcmp(line, "damaged") == 0 && db_name_valid(rest)) {
        history_distrust(a->history, rest);
    } else if (strcmp(line, "note") == 0) {
        log_warn("archive_begins_anew", "reason=%s", log_quote(rest));
    }
}

static void on_alloc(uv_handle_t *handle, size_t hint, uv_buf_t *out)
{
    struct archiver *a = handle->data;

    (void)hint;
    *out = uv_buf_init(a->in + a->n_in, (unsigned)(sizeof a->in - a->n_in));
}

static void on_read(uv_stream_t *stream, ssize_t n, const uv_buf_t *bytes)
{
    struct archiver *a = stream->data;
    char *newline;

    (void)bytes;
    if (n < 0) {
        uv_read_stop(stream);
        end(a);
        return;
    }
    a->n_in += (size_t)n;
    while (!a->is_killed && (newline = memchr(a->in, '\n', a->n_in)) != NULL) {
        *newline = '\0';
        take_line(a, a->in);
        a->n_in -= (size_t)(newline + 1 - a->in);
        memmove(a->in, newline + 1, a->n_in);
    }
}

/* ---- What it is told ----------------------------------------------------------------------- */

struct output
{
    uv_write_t req;
    struct buf lines;
};

/* If it cannot be written, the process has ended, and the next one looks at all tracks. */
static void on_written(uv_write_t *req, int status)
{
    struct output *o = (struct output *)req;

    (void)status;
    buf_close(&o->lines);
    free(o);
}

static bool listens(const struct archiver *a)
{
    return a->n_handles > 0 && !a->has_ended && !a->is_killed;
}

/* Takes the lines. */
static void send_lines(struct archiver *a, struct buf *lines, const char *last)
{
    struct output *o = malloc(sizeof *o);
    uv_buf_t bytes;

    if (o == NULL || buf_append(lines, last, strlen(last)) != FLO_OK ||
        uv_stream_get_write_queue_size((uv_stream_t *)&a->pipe) > UNREAD_MAX) {
        free(o);
        buf_close(lines);
        end(a);
        return;
    }
    o->lines = *lines;
    buf_init(lines, lines->max);
    bytes = uv_buf_init((char *)o->lines.data, (unsigned)o->lines.len);
    if (uv_write(&o->req, (uv_stream_t *)&a->pipe, &bytes, 1, on_written) != 0) {
        on_written(&o->req, 0);
        end(a);
    }
}

void archiver_tell(struct archiver *a, struct buf *changed, int64_t time_us)
{
    char mark[32];

    if (!listens(a)) {
        return;
    }
    if (changed->len > 0) {
        a->changed_us = time_us;
        a->behind_us = a->behind_us != 0 ? a->behind_us : time_us;
    }
    snprintf(mark, sizeof mark, "/%" PRId64 "\n", time_us);
    send_lines(a, changed, mark);
}

bool archiver_is_behind(const struct archiver *a)
{
    return listens(a) && a->behind_us != 0;
}

/* ---- Its life ------------------------------------------------------------------------------ */

static void on_closed(uv_handle_t *handle)
{
    struct archiver *a = handle->data;

    if (--a->n_handles == 0) {
        node_of(a)->n_workers--;
    }
}

static void close_handles(struct archiver *a)
{
    a->has_ended = true;
    uv_close((uv_handle_t *)&a->process, on_closed);
    uv_close((uv_handle_t *)&a->pipe, on_closed);
    uv_close((uv_handle_t *)&a->timer, on_closed);
}

static void on_end(uv_process_t *process, int64_t code, int sig)
{
    struct archiver *a = process->data;
    char text[80];

    if (!a->is_killed && !a->history->is_closing && (a->error[0] == '\0' || sig != 0)) {
        snprintf(text, sizeof text, NAME " has ended, by %s %d", sig != 0 ? "signal" : "exit code",
                 sig != 0 ? sig : (int)code);
        set_error(a, text);
    }
    a->start_at = a->is_killed ? 0 : uv_now(node_of(a)->loop) + RESTART_MS;
    close_handles(a);
}

static void start(struct archiver *a)
{
    struct node *n = node_of(a);
    struct settings *s = &n->settings;
    char name[] = NAME, keep[16], min_free[24], parent[16], text[STATUS_ERROR_BYTES];
    char *args[] = {name, s->dir, s->archive, s->archive_keys, keep, min_free, parent, NULL};
    uv_stdio_container_t stdio[] = {{.flags = UV_CREATE_PIPE | UV_READABLE_PIPE | UV_WRITABLE_PIPE,
                                     .data.stream = (uv_stream_t *)&a->pipe},
                                    {.flags = UV_IGNORE},
                                    {.flags = UV_INHERIT_FD, .data.fd = STDERR_FILENO}};
    uv_process_options_t options = {
        .file = a->program, .args = args, .stdio = stdio, .stdio_count = 3, .exit_cb = on_end};
    int rv;

    snprintf(keep, sizeof keep, "%" PRIu32, s->archive_keep_s);
    snprintf(min_free, sizeof min_free, "%" PRIu64, s->min_free_bytes);
    snprintf(parent, sizeof parent, "%d", (int)getpid());
    uv_pipe_init(n->loop, &a->pipe, 0);
    uv_timer_init(n->loop, &a->timer);
    rv = uv_spawn(n->loop, &a->process, &options);
    a->process.data = a->pipe.data = a->timer.data = a;
    a->term = n->raft.current_term;
    a->n_handles = 3;
    a->n_in = 0;
    a->has_ended = a->is_killed = false;
    a->changed_us = wall_us();
    a->behind_us = a->behind_us != 0 ? a->behind_us : a->changed_us;
    n->n_workers++;
    if (rv != 0) {
        snprintf(text, sizeof text, "%.200s cannot be started: %s", a->program, uv_strerror(rv));
        set_error(a, text);
        a->start_at = uv_now(n->loop) + RESTART_MS;
        close_handles(a);
        return;
    }
    uv_read_start((uv_stream_t *)&a->pipe, on_alloc, on_read);
    history_hurry(a->history);
}

static bool is_in_charge(const struct archiver *a)
{
    const struct node *n = node_of(a);

    return n->settings.archive[0] != '\0' && n->view.id == n->settings.id;
}

void archiver_tick(struct archiver *a)
{
    struct node *n = node_of(a);

    if (is_in_charge(a) && n->view.ready && a->n_handles == 0 && uv_now(n->loop) >= a->start_at) {
        start(a);
    }
    /* Without any leader it goes on: what it has is committed, and may be all that is left. In a
     * later term, another node may have sent something meanwhile. */
    if (n->view.id != 0 && !a->is_killed &&
        (!is_in_charge(a) || (a->n_handles > 0 && a->term != n->raft.current_term))) {
        end(a);
        a->is_killed = true;
        a->behind_us = a->sent_us = 0;
        a->error[0] = '\0';
    }
}

static void on_time_up(uv_timer_t *timer)
{
    end(timer->data);
}

void archiver_close(struct archiver *a)
{
    struct buf lines;

    if (listens(a)) {
        buf_init(&lines, 16);
        uv_timer_start(&a->timer, on_time_up, a->error[0] == '\0' ? LAST_WORDS_MS : 0, 0);
        send_lines(a, &lines, "/end\n");
    }
}

/* Beside this program as it was built or moved; else where it was installed. */
void archiver_init(struct archiver *a, struct history *h)
{
    static const char *const places[] = {"../archive", "../libexec/flotilla"};
    char self[PATH_MAX / 2] = "";
    const char *folder;

    *a = (struct archiver){.history = h};
    if (node_of(a)->settings.archive[0] == '\0') {
        return;
    }
    folder = readlink("/proc/self/exe", self, sizeof self - 1) > 0 ? dirname(self) : NULL;
    for (size_t i = 0; folder != NULL && i < sizeof places / sizeof *places; i++) {
        snprintf(a->program, sizeof a->program, "%s/%s/" NAME, folder, places[i]);
        if (access(a->program, X_OK) == 0) {
            return;
        }
    }
    snprintf(a->program, sizeof a->program, "%s/" NAME, FLOTILLA_LIBEXECDIR);
}

int64_t archiver_age_us(int64_t since_us)
{
    int64_t age_us = wall_us() - since_us;

    return age_us > 0 ? age_us : 1;
}

void archiver_status(const struct archiver *a, struct archive_status *s)
{
    const struct settings *settings = &node_of(a)->settings;

    *s = (struct archive_status){.url = settings->archive[0] != '\0' ? settings->archive : NULL,
                                 .keep_us = settings->archive_keep_s * SECOND_US,
                                 .is_sender = is_in_charge(a) || listens(a),
                                 .sent_us = a->sent_us};
    s->behind_us = a->behind_us != 0 ? archiver_age_us(a->behind_us) : 0;
    memcpy(s->error, a->error, sizeof s->error);
}
