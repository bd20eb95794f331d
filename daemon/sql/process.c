/* A worker as the daemon sees it: starting it, its stream, its end.
 *
 * It is this same program (/proc/self/exe, so also after an upgrade has
 * replaced the file), with one end of a socketpair as descriptor 3. Its two
 * handles live in a struct sql_process that is freed when both are closed; the
 * process's is closed only after it was reaped or abandoned. A stream that ends or
 * carries nonsense gets it killed: what follows is the same as if it had died. */
#include "daemon/sql/service_impl.h"

#include <assert.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "core/error.h"
#include "daemon/sql/worker.h"

#define READ_SIZE (64u << 10)

unsigned sql_backoff_ms = 100;

/* ---- Writing ------------------------------------------------------------- */

struct output
{
    uv_write_t req;
    struct sql_process *process;
    struct buf frames;
};

static void on_written(uv_write_t *req, int status)
{
    struct output *o = req->data;

    if (status != 0 && status != UV_ECANCELED) {
        sql_process_kill(o->process);
    }
    buf_close(&o->frames);
    free(o);
}

void sql_process_send(struct sql_process *p, struct buf *frames)
{
    uv_buf_t bytes = uv_buf_init((char *)frames->data, (unsigned)frames->len);
    int sent = uv_try_write((uv_stream_t *)&p->pipe, &bytes, 1);
    struct output *o;

    if (sent >= 0 && (size_t)sent == frames->len) {
        buf_close(frames);
        return;
    }
    o = malloc(sizeof *o);
    if (o == NULL) {
        buf_close(frames);
        sql_process_kill(p); /* or it would wait for the rest for ever */
        return;
    }
    *o = (struct output){.process = p, .frames = *frames};
    buf_init(frames, frames->max);
    o->req.data = o;
    bytes.base += sent > 0 ? sent : 0;
    bytes.len -= sent > 0 ? (size_t)sent : 0;
    if (uv_write(&o->req, (uv_stream_t *)&p->pipe, &bytes, 1, on_written) != 0) {
        buf_close(&o->frames);
        free(o);
        sql_process_kill(p);
    }
}

/* ---- Reading ------------------------------------------------------------- */

static void on_alloc(uv_handle_t *handle, size_t hint, uv_buf_t *out)
{
    struct sql_process *p = handle->data;

    (void)hint;
    if (buf_reserve(&p->in, READ_SIZE) != FLO_OK) {
        *out = uv_buf_init(NULL, 0); /* on_read gets UV_ENOBUFS */
        return;
    }
    *out = uv_buf_init((char *)p->in.data + p->in.len, READ_SIZE);
}

static void take_state(struct sql_process *p, const struct sql_frame *f)
{
    struct sql_service *service = p->service;

    p->ready = f->ready;
    memcpy(service->why, f->why, sizeof service->why);
    if (f->ready) {
        log_info("kv_ready", "db=%s", log_db(service->name));
        sql_worker_up(service);
    } else if (service->o.sql) {
        sql_process_kill(p);
        sql_refuse_queued(service, f->why);
    } else {
        log_warn("kv_waits", "db=%s reason=%s", log_db(service->name), log_quote(f->why));
    }
}

/* The statement is to blame, not the process, so the next one starts without a pause. */
static void end_stuck(struct sql_process *p)
{
    log_info("sql_worker_replaced", "pid=%d reason=%s", p->process.pid,
             log_quote("its statement could not be interrupted"));
    p->left = true;
    sql_process_kill(p);
}

static int take_frame(struct sql_process *p, const struct sql_frame *f)
{
    switch (f->type) {
        case SQL_ANSWER:
            if (f->answer.stuck) {
                end_stuck(p);
            }
            return sql_answered(p, &f->answer);
        case SQL_STATE:
            take_state(p, f);
            return FLO_OK;
        default:
            return FLO_PROTOCOL;
    }
}

bool sql_process_ready(const struct sql_process *p)
{
    return p != NULL && p->ready && !p->dying;
}

static int take_frames(struct sql_process *p)
{
    struct sql_frame f;
    size_t at = 0, n = 1;
    int rc = FLO_OK;

    while (rc == FLO_OK && n > 0) {
        rc = sql_decode(p->in.data + at, p->in.len - at, &f, &n);
        if (rc == FLO_OK && n > 0) {
            rc = take_frame(p, &f);
            at += n;
        }
    }
    buf_consume(&p->in, at);
    return rc;
}

static void on_read(uv_stream_t *stream, ssize_t n, const uv_buf_t *bytes)
{
    struct sql_process *p = stream->data;

    (void)bytes;
    if (n < 0) {
        sql_process_kill(p);
        return;
    }
    p->in.len += (size_t)n;
    if (!p->dying && take_frames(p) != FLO_OK) {
        log_error("kv_protocol", "pid=%d", p->process.pid);
        sql_process_kill(p);
    }
}

/* ---- The end ------------------------------------------------------------- */

static void on_closed(uv_handle_t *handle)
{
    struct sql_process *p = handle->data;

    if (--p->n_handles > 0) {
        return;
    }
    if (p->place != NULL) {
        *p->place = NULL;
    }
    buf_close(&p->in);
    free(p);
}

static void close_pipe(struct sql_process *p)
{
    if (!uv_is_closing((uv_handle_t *)&p->pipe)) {
        uv_close((uv_handle_t *)&p->pipe, on_closed);
    }
}

void sql_process_leave(struct sql_process *p)
{
    p->dying = true;
    p->left = true;
    close_pipe(p);
}

void sql_process_kill(struct sql_process *p)
{
    p->dying = true;
    if (!p->ended) {
        uv_process_kill(&p->process, SIGKILL);
    }
}

/* When the next one may start. */
static uint64_t back_off(struct sql_service *service, uint64_t lived_ms)
{
    uint64_t ms = sql_backoff_ms;

    service->failures = lived_ms >= SQL_STABLE_MS ? 1 : service->failures + 1;
    for (unsigned i = 1; i < service->failures && ms < SQL_BACKOFF_MAX_MS; i++) {
        ms *= 2;
    }
    ms = ms < SQL_BACKOFF_MAX_MS ? ms : SQL_BACKOFF_MAX_MS;
    service->restart_at = uv_now(service->loop) + ms;
    return ms;
}

static void on_exit_cb(uv_process_t *process, int64_t code, int sig)
{
    struct sql_process *p = process->data;
    struct sql_service *service = p->service;
    uint64_t ms;

    p->dying = p->ended = true;
    if (!service->closing && !p->left) {
        ms = back_off(service, uv_now(service->loop) - p->started_at);
        service->restarts++;
        log_warn("kv_worker_ended", "pid=%d code=%d signal=%d restart_in_ms=%d",
                 process->pid, (int)code, sig, (int)ms);
    }
    close_pipe(p);
    uv_close((uv_handle_t *)&p->process, on_closed);
    sql_stream_ended(p);
    sql_worker_down(p);
}

void sql_process_abandon(struct sql_process *p)
{
    if (!p->ended) {
        sql_process_kill(p);
        on_exit_cb(&p->process, 0, SIGKILL);
    }
}

/* ---- The start ----------------------------------------------------------- */

static int spawn(struct sql_process *p)
{
    struct sql_service *service = p->service;
    char node[16], level[16], parent[16];
    char name[] = SQL_WORKER_NAME, flag[] = SQL_WORKER_FLAG;
    char *args[] = {name, flag, service->path, node, level, parent, NULL};
    uv_stdio_container_t stdio[] = {
        {.flags = UV_IGNORE},
        {.flags = UV_IGNORE},
        {.flags = UV_INHERIT_FD, .data.fd = STDERR_FILENO},
        {.flags = UV_CREATE_PIPE | UV_READABLE_PIPE | UV_WRITABLE_PIPE,
         .data.stream = (uv_stream_t *)&p->pipe}};
    uv_process_options_t options = {.file = service->program,
                                    .args = args,
                                    .stdio = stdio,
                                    .stdio_count = 4,
                                    .exit_cb = on_exit_cb};

    snprintf(node, sizeof node, "%u", service->o.node);
    snprintf(level, sizeof level, "%d", (int)service->o.log_level);
    snprintf(parent, sizeof parent, "%d", (int)getpid());
    return uv_spawn(service->loop, &p->process, &options);
}

static struct sql_process *process_new(struct sql_service *service)
{
    struct sql_process *p = calloc(1, sizeof *p);

    if (p != NULL) {
        p->service = service;
        p->started_at = p->worked_at = uv_now(service->loop);
        p->n_handles = 2;
        p->process.data = p;
        buf_init(&p->in, SQL_FRAME_MAX + SQL_FRAME_HEADER + READ_SIZE);
        uv_pipe_init(service->loop, &p->pipe, 0);
        p->pipe.data = p;
    }
    return p;
}

void sql_process_start(struct sql_service *service, unsigned slot)
{
    struct sql_process *p;
    int rc;

    assert(*sql_worker_of(service, slot) == NULL);
    if (uv_now(service->loop) < service->restart_at) {
        return;
    }
    p = process_new(service);
    rc = p != NULL ? spawn(p) : UV_ENOMEM;
    if (rc != 0) {
        log_error("kv_worker_not_started", "error=%s restart_in_ms=%d",
                  log_quote(uv_strerror(rc)), (int)back_off(service, 0));
        if (p != NULL) {
            uv_close((uv_handle_t *)&p->process, on_closed);
            close_pipe(p);
        }
        return;
    }
    p->place = sql_worker_of(service, slot);
    *p->place = p;
    service->why[0] = '\0';
    log_info("kv_worker_started", "db=%s pid=%d", log_db(service->name), p->process.pid);
    uv_read_start((uv_stream_t *)&p->pipe, on_alloc, on_read);
}

/* ---- All of a service ---------------------------------------------------- */

bool sql_process_any(const struct sql_service *service)
{
    for (unsigned i = 0; i < SQL_SLOTS; i++) {
        if (service->workers[i] != NULL) {
            return true;
        }
    }
    return false;
}

void sql_process_each(struct sql_service *service, void (*what)(struct sql_process *p))
{
    for (unsigned i = 0; i < SQL_SLOTS; i++) {
        if (service->workers[i] != NULL) {
            what(service->workers[i]);
        }
    }
}

bool sql_has_worker(const struct sql_service *service, uint32_t pid)
{
    for (unsigned i = 0; service != NULL && i < SQL_SLOTS; i++) {
        if (service->workers[i] != NULL && (uint32_t)service->workers[i]->process.pid == pid) {
            return true;
        }
    }
    return false;
}
