/* See subprocess.h. */
#include "daemon/base/subprocess.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "lib/base/error.h"

#define READ_BYTES (64u << 10)
#define ARGUMENTS_MAX 16

/* ---- The stream ---------------------------------------------------------- */

static void on_alloc(uv_handle_t *handle, size_t hint, uv_buf_t *out)
{
    struct buf *in = &((struct subprocess *)handle->data)->in;
    size_t room = in->max - in->len < READ_BYTES ? in->max - in->len : READ_BYTES;

    (void)hint;
    *out = uv_buf_init(NULL, 0); /* on_read would get UV_ENOBUFS */
    if (buf_reserve(in, room) == FLO_OK) {
        *out = uv_buf_init((char *)in->data + in->len, (unsigned)room);
    }
}

static void on_read(uv_stream_t *stream, ssize_t n, const uv_buf_t *bytes)
{
    struct subprocess *p = stream->data;

    (void)bytes;
    if (n < 0) {
        uv_read_stop(stream);
        p->kind->on_broken(p->data, (int)n);
        return;
    }
    p->in.len += (size_t)n;
    if (p->kind->on_input != NULL) {
        p->kind->on_input(p->data);
    }
}

void subprocess_read(struct subprocess *p, bool is_wanted)
{
    if (is_wanted) {
        uv_read_start((uv_stream_t *)&p->pipe, on_alloc, on_read); /* does nothing if it is being read */
    } else {
        uv_read_stop((uv_stream_t *)&p->pipe);
    }
}

/* libuv calls this while it closes the socket, too, when the owner may be gone. */
static void on_written(uv_write_t *req, int status)
{
    struct subprocess *p = req->handle->data;

    if (status != 0 && !uv_is_closing((uv_handle_t *)&p->pipe)) {
        p->kind->on_broken(p->data, status);
    }
    free(req->data);
    free(req);
}

void subprocess_send(struct subprocess *p, struct buf *bytes)
{
    uv_buf_t rest = uv_buf_init((char *)bytes->data, (unsigned)bytes->len);
    int sent = uv_try_write((uv_stream_t *)&p->pipe, &rest, 1), rv;
    uv_write_t *req;

    if (sent > 0) {
        rest = uv_buf_init(rest.base + sent, (unsigned)rest.len - (unsigned)sent);
    }
    if (rest.len == 0) {
        buf_close(bytes);
        return;
    }
    req = malloc(sizeof *req);
    rv = req != NULL ? uv_write(req, (uv_stream_t *)&p->pipe, &rest, 1, on_written) : UV_ENOMEM;
    if (rv != 0) {
        free(req);
        buf_close(bytes);
        p->kind->on_broken(p->data, rv);
        return;
    }
    req->data = buf_detach(bytes);
}

/* ---- The end ------------------------------------------------------------- */

static void on_closed(uv_handle_t *handle)
{
    struct subprocess *p = handle->data;

    if (--p->n_handles == 0) {
        buf_close(&p->in);
        free(p);
    }
}

void subprocess_hang_up(struct subprocess *p)
{
    if (!uv_is_closing((uv_handle_t *)&p->pipe)) {
        uv_close((uv_handle_t *)&p->pipe, on_closed);
    }
}

void subprocess_kill(struct subprocess *p)
{
    if (!p->has_ended) {
        uv_process_kill(&p->process, SIGKILL);
    }
}

void subprocess_close(struct subprocess *p)
{
    subprocess_kill(p);
    subprocess_hang_up(p);
    uv_close((uv_handle_t *)&p->process, on_closed);
}

void subprocess_release(struct subprocess *p)
{
    p->is_released = true;
    subprocess_kill(p);
    subprocess_hang_up(p);
    if (p->has_ended) {
        subprocess_close(p);
    }
}

static void on_reaped(uv_process_t *process, int64_t code, int signal)
{
    struct subprocess *p = process->data;

    p->has_ended = true;
    if (p->is_released) {
        subprocess_close(p);
    } else if (p->kind->on_end != NULL) {
        p->kind->on_end(p->data, (int)code, signal);
    }
}

static void close_if_released(uv_handle_t *handle, void *unused)
{
    (void)unused;
    if (handle->type == UV_PROCESS && uv_is_active(handle) && ((struct subprocess *)handle->data)->is_released) {
        subprocess_close(handle->data);
    }
}

void subprocess_close_released(uv_loop_t *loop)
{
    uv_walk(loop, close_if_released, NULL);
}

/* ---- The start ----------------------------------------------------------- */

int subprocess_start(struct subprocess **out, uv_loop_t *loop, const struct subprocess_kind *kind,
                     const char *program, const char *const *args, void *data)
{
    char parent[16], *argv[ARGUMENTS_MAX] = {NULL};
    uv_stdio_container_t stdio[4] = {[STDERR_FILENO] = {.flags = UV_INHERIT_FD, .data.fd = STDERR_FILENO}};
    const uv_process_options_t options = {
        .file = program, .args = argv, .stdio = stdio, .stdio_count = 4, .exit_cb = on_reaped};
    struct subprocess *p = malloc(sizeof *p);
    size_t n = 0;
    int rv;

    assert(kind->fd == STDIN_FILENO || kind->fd == 3);
    if (p == NULL) {
        return UV_ENOMEM;
    }
    for (; args[n] != NULL; n++) {
        assert(n + 2 < ARGUMENTS_MAX);
        argv[n] = (char *)args[n];
    }
    snprintf(parent, sizeof parent, "%d", (int)getpid());
    argv[n] = parent;
    *p = (struct subprocess){.kind = kind, .data = data, .n_handles = 2, .process.data = p, .pipe.data = p};
    buf_init(&p->in, kind->input_max);
    uv_pipe_init(loop, &p->pipe, 0);
    stdio[kind->fd].flags = UV_CREATE_PIPE | UV_READABLE_PIPE | UV_WRITABLE_PIPE;
    stdio[kind->fd].data.stream = (uv_stream_t *)&p->pipe;
    rv = uv_spawn(loop, &p->process, &options);
    if (rv != 0) {
        p->has_ended = true; /* there is no process to kill */
        subprocess_close(p);
        return rv;
    }
    subprocess_read(p, true);
    *out = p;
    return 0;
}
