/* A worker as the daemon sees it: starting it, its stream, its end.
 *
 * It is this same program (/proc/self/exe, so also after an upgrade has
 * replaced the file), with one end of a socketpair as descriptor 3. Its two
 * handles live in a struct kv_process that is freed when both are closed; the
 * process's is closed only after it was reaped. A stream that ends or carries
 * nonsense gets it killed: what follows is the same as if it had died. */
#include "daemon/kv/kv_impl.h"

#include <assert.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "core/error.h"
#include "daemon/kv/kv_worker.h"

#define READ_SIZE (64u << 10)

unsigned kv_backoff_ms = 100;

/* ---- Writing ------------------------------------------------------------- */

struct output
{
    uv_write_t req;
    struct kv_process *process;
    struct buf frames;
};

static void on_written(uv_write_t *req, int status)
{
    struct output *o = req->data;

    if (status != 0 && status != UV_ECANCELED) {
        kv_process_kill(o->process);
    }
    buf_close(&o->frames);
    free(o);
}

void kv_process_send(struct kv_process *p, struct buf *frames)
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
        kv_process_kill(p); /* or it would wait for the rest for ever */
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
        kv_process_kill(p);
    }
}

/* ---- Reading ------------------------------------------------------------- */

static void on_alloc(uv_handle_t *handle, size_t hint, uv_buf_t *out)
{
    struct kv_process *p = handle->data;

    (void)hint;
    if (buf_reserve(&p->in, READ_SIZE) != FLO_OK) {
        *out = uv_buf_init(NULL, 0); /* on_read gets UV_ENOBUFS */
        return;
    }
    *out = uv_buf_init((char *)p->in.data + p->in.len, READ_SIZE);
}

static void take_state(struct kv_process *p, const struct kv_frame *f)
{
    struct kv *kv = p->kv;

    p->ready = f->ready;
    memcpy(kv->why, f->why, sizeof kv->why);
    if (f->ready) {
        log_info("kv_ready", "db=%s", log_db(kv->name));
        kv_worker_up(kv);
    } else {
        log_warn("kv_waits", "db=%s reason=%s", log_db(kv->name), log_quote(f->why));
    }
}

/* The statement is to blame, not the process, so the next one starts without a pause. */
static void end_stuck(struct kv_process *p)
{
    log_info("sql_worker_replaced", "pid=%d reason=%s", p->process.pid,
             log_quote("its statement could not be interrupted"));
    p->left = true;
    kv_process_kill(p);
}

static int take_frame(struct kv_process *p, const struct kv_frame *f)
{
    switch (f->type) {
        case KV_ANSWER:
            if (f->answer.stuck) {
                end_stuck(p);
            }
            return kv_answered(p, &f->answer);
        case KV_STATE:
            take_state(p, f);
            return FLO_OK;
        default:
            return FLO_PROTOCOL;
    }
}

bool kv_process_ready(const struct kv_process *p)
{
    return p != NULL && p->ready && !p->dying;
}

static int take_frames(struct kv_process *p)
{
    struct kv_frame f;
    size_t at = 0, n = 1;
    int rc = FLO_OK;

    while (rc == FLO_OK && n > 0) {
        rc = kv_decode(p->in.data + at, p->in.len - at, &f, &n);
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
    struct kv_process *p = stream->data;

    (void)bytes;
    if (n < 0) {
        kv_process_kill(p);
        return;
    }
    p->in.len += (size_t)n;
    if (!p->dying && take_frames(p) != FLO_OK) {
        log_error("kv_protocol", "pid=%d", p->process.pid);
        kv_process_kill(p);
    }
}

/* ---- The end ------------------------------------------------------------- */

static void on_closed(uv_handle_t *handle)
{
    struct kv_process *p = handle->data;

    if (--p->n_handles > 0) {
        return;
    }
    if (p->place != NULL) {
        *p->place = NULL;
    }
    buf_close(&p->in);
    free(p);
}

static void close_pipe(struct kv_process *p)
{
    if (!uv_is_closing((uv_handle_t *)&p->pipe)) {
        uv_close((uv_handle_t *)&p->pipe, on_closed);
    }
}

void kv_process_leave(struct kv_process *p)
{
    p->dying = true;
    p->left = true;
    close_pipe(p);
}

void kv_process_kill(struct kv_process *p)
{
    p->dying = true;
    if (!p->ended) {
        uv_process_kill(&p->process, SIGKILL);
    }
}

/* When the next one may start. */
static uint64_t back_off(struct kv *kv, uint64_t lived_ms)
{
    uint64_t ms = kv_backoff_ms;

    kv->failures = lived_ms >= KV_STABLE_MS ? 1 : kv->failures + 1;
    for (unsigned i = 1; i < kv->failures && ms < KV_BACKOFF_MAX_MS; i++) {
        ms *= 2;
    }
    ms = ms < KV_BACKOFF_MAX_MS ? ms : KV_BACKOFF_MAX_MS;
    kv->restart_at = uv_now(kv->loop) + ms;
    return ms;
}

static void on_exit_cb(uv_process_t *process, int64_t code, int sig)
{
    struct kv_process *p = process->data;
    struct kv *kv = p->kv;
    uint64_t ms;

    p->dying = p->ended = true;
    if (!kv->closing && !p->left) {
        ms = back_off(kv, uv_now(kv->loop) - p->started_at);
        kv->restarts++;
        log_warn("kv_worker_ended", "pid=%d code=%d signal=%d restart_in_ms=%d",
                 process->pid, (int)code, sig, (int)ms);
    }
    close_pipe(p);
    uv_close((uv_handle_t *)&p->process, on_closed);
    kv_worker_down(p);
}

/* ---- The start ----------------------------------------------------------- */

static int spawn(struct kv_process *p)
{
    struct kv *kv = p->kv;
    char node[16], level[16], parent[16];
    char name[] = KV_WORKER_NAME, flag[] = KV_WORKER_FLAG;
    char *args[] = {name, flag, kv->path, node, level, parent, NULL};
    uv_stdio_container_t stdio[] = {
        {.flags = UV_IGNORE},
        {.flags = UV_IGNORE},
        {.flags = UV_INHERIT_FD, .data.fd = STDERR_FILENO},
        {.flags = UV_CREATE_PIPE | UV_READABLE_PIPE | UV_WRITABLE_PIPE,
         .data.stream = (uv_stream_t *)&p->pipe}};
    uv_process_options_t options = {.file = kv->program,
                                    .args = args,
                                    .stdio = stdio,
                                    .stdio_count = 4,
                                    .exit_cb = on_exit_cb};

    snprintf(node, sizeof node, "%u", kv->o.node);
    snprintf(level, sizeof level, "%d", (int)kv->o.log_level);
    snprintf(parent, sizeof parent, "%d", (int)getpid());
    return uv_spawn(kv->loop, &p->process, &options);
}

static struct kv_process *process_new(struct kv *kv)
{
    struct kv_process *p = calloc(1, sizeof *p);

    if (p != NULL) {
        p->kv = kv;
        p->started_at = p->worked_at = uv_now(kv->loop);
        p->n_handles = 2;
        p->process.data = p;
        buf_init(&p->in, KV_FRAME_MAX + KV_FRAME_HEADER + READ_SIZE);
        uv_pipe_init(kv->loop, &p->pipe, 0);
        p->pipe.data = p;
    }
    return p;
}

void kv_process_start(struct kv *kv, unsigned slot)
{
    struct kv_process *p;
    int rc;

    assert(*kv_worker_of(kv, slot) == NULL);
    if (uv_now(kv->loop) < kv->restart_at) {
        return;
    }
    p = process_new(kv);
    rc = p != NULL ? spawn(p) : UV_ENOMEM;
    if (rc != 0) {
        log_error("kv_worker_not_started", "error=%s restart_in_ms=%d",
                  log_quote(uv_strerror(rc)), (int)back_off(kv, 0));
        if (p != NULL) {
            uv_close((uv_handle_t *)&p->process, on_closed);
            close_pipe(p);
        }
        return;
    }
    p->place = kv_worker_of(kv, slot);
    *p->place = p;
    kv->why[0] = '\0';
    log_info("kv_worker_started", "db=%s pid=%d", log_db(kv->name), p->process.pid);
    uv_read_start((uv_stream_t *)&p->pipe, on_alloc, on_read);
}

/* ---- All of a service ---------------------------------------------------- */

bool kv_process_any(const struct kv *kv)
{
    for (unsigned i = 0; i < KV_SLOTS; i++) {
        if (kv->workers[i] != NULL) {
            return true;
        }
    }
    return false;
}

void kv_process_each(struct kv *kv, void (*what)(struct kv_process *p))
{
    for (unsigned i = 0; i < KV_SLOTS; i++) {
        if (kv->workers[i] != NULL) {
            what(kv->workers[i]);
        }
    }
}

bool kv_has_worker(const struct kv *kv, uint32_t pid)
{
    for (unsigned i = 0; kv != NULL && i < KV_SLOTS; i++) {
        if (kv->workers[i] != NULL && (uint32_t)kv->workers[i]->process.pid == pid) {
            return true;
        }
    }
    return false;
}
