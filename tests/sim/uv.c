/* The functions of libuv that the daemon calls, over virtual time; libuv itself
 * is linked only because libraft's shared object wants it.
 *
 * A handle's own fields are unused but for type, loop, data and one pointer of
 * ours. Timers and close callbacks are events of the loop's proc; a prepare
 * handle runs after each event, as it does before a real loop waits. */
#include <assert.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "daemon/http/http.h"
#include "daemon/http/relay.h"
#include "tests/sim/sim.h"

/* Never freed: events on the way name it. */
struct timer
{
    uv_timer_t *handle;
    uint64_t number; /* of the current start; 0: stopped */
    uint64_t repeat_ms;
    uv_timer_cb cb;
};

struct write
{
    struct write *next;
    uv_write_t *req;
    uv_write_cb cb;
    uv_buf_t left;
};

/* Never freed either. */
struct stream
{
    uv_stream_t *handle;
    struct end *end;
    struct write *writes; /* the oldest first */
    bool writing;         /* an event is under way */
    uv_alloc_cb alloc;
    uv_read_cb read;
    struct end *incoming[64]; /* of a listener: to be accepted */
    unsigned n_incoming;
    uv_connection_cb connection;
    bool eof_told, delivering;
};

static uint64_t last_number;

static struct proc *proc_of(const uv_loop_t *loop)
{
    return loop->data;
}

static void *impl(const void *handle)
{
    return ((const uv_handle_t *)handle)->u.reserved[0];
}

static void make(void *handle, uv_loop_t *loop, uv_handle_type type, size_t n)
{
    uv_handle_t *h = handle;

    h->loop = loop;
    h->type = type;
    h->flags = 0;
    h->u.reserved[0] = calloc(1, n);
}

/* ---- Time -------------------------------------------------------------------------- */

void uv_update_time(uv_loop_t *loop)
{
    (void)loop;
}

uint64_t uv_now(const uv_loop_t *loop)
{
    return machine_clock_us(proc_of(loop), CLOCK_MONOTONIC) / 1000;
}

uint64_t uv_hrtime(void)
{
    return machine_clock_us(sim.cur, CLOCK_MONOTONIC) * 1000;
}

int uv_timer_init(uv_loop_t *loop, uv_timer_t *t)
{
    make(t, loop, UV_TIMER, sizeof(struct timer));
    ((struct timer *)impl(t))->handle = t;
    return 0;
}

static void fire(void *arg, uint64_t number)
{
    struct timer *t = arg;

    if (t->number != number) {
        return; /* stopped, started anew or closed since */
    }
    if (t->repeat_ms > 0) {
        at(sim.cur, machine_span_us(sim.cur, t->repeat_ms * 1000) + rnd_below(200), fire, t, number);
    } else {
        t->number = 0;
    }
    t->cb(t->handle);
}

int uv_timer_start(uv_timer_t *handle, uv_timer_cb cb, uint64_t ms,
                   uint64_t repeat_ms)
{
    struct timer *t = impl(handle);

    t->number = ++last_number;
    t->cb = cb;
    t->repeat_ms = repeat_ms;
    at(proc_of(handle->loop), machine_span_us(proc_of(handle->loop), ms * 1000) + rnd_below(200), fire, t, t->number);
    return 0;
}

int uv_timer_stop(uv_timer_t *handle)
{
    struct timer *t = impl(handle);

    t->number = 0;
    return 0;
}

/* ---- Prepare, signals ----------------------------------------------------------------- */

int uv_prepare_init(uv_loop_t *loop, uv_prepare_t *p)
{
    make(p, loop, UV_PREPARE, 8);
    return 0;
}

int uv_prepare_start(uv_prepare_t *p, uv_prepare_cb cb)
{
    p->prepare_cb = cb;
    proc_of(p->loop)->prepare = p;
    return 0;
}

int uv_prepare_stop(uv_prepare_t *p)
{
    proc_of(p->loop)->prepare = NULL;
    return 0;
}

void uv_after_event(struct proc *p)
{
    if (p->prepare != NULL) {
        p->prepare->prepare_cb(p->prepare);
    }
}

void uv_unref(uv_handle_t *h)
{
    (void)h;
}

int uv_signal_init(uv_loop_t *loop, uv_signal_t *s)
{
    make(s, loop, UV_SIGNAL, 8);
    return 0;
}

int uv_signal_start(uv_signal_t *s, uv_signal_cb cb, int signum)
{
    (void)s;
    (void)cb;
    (void)signum;
    return 0;
}

/* ---- libuv's threads, and the kernel's -------------------------------------------------- */

static void after_work(void *arg, uint64_t number)
{
    uv_work_t *w = arg;

    (void)number;
    w->after_work_cb(w, 0);
}

static void work(void *arg)
{
    uv_work_t *w = arg;

    w->work_cb(w);
    at(proc_of(w->loop), 10, after_work, w, 0);
}

int uv_queue_work(uv_loop_t *loop, uv_work_t *w, uv_work_cb cb, uv_after_work_cb after)
{
    w->loop = loop;
    w->work_cb = cb;
    w->after_work_cb = after;
    coro_start(proc_of(loop), rnd_below(1000), work, w);
    return 0;
}

/* The files are in memory, which O_DIRECT is not for. */
void aio_start(struct aio *a, uv_loop_t *loop, void (*done)(struct aio *a, int error))
{
    (void)a;
    (void)loop;
    (void)done;
}

bool aio_write(struct aio *a, int fd, const void *data, size_t n, uint64_t at_byte)
{
    (void)a;
    (void)fd;
    (void)data;
    (void)n;
    (void)at_byte;
    return false;
}

void aio_close(struct aio *a, void (*cb)(struct aio *a))
{
    cb(a);
}

/* ---- Closing ---------------------------------------------------------------------------- */

struct closing
{
    uv_handle_t *handle;
    uv_close_cb cb;
};

/* Writes that are still waiting end first. */
static void closed(void *arg, uint64_t number)
{
    struct closing *c = arg;

    (void)number;
    if (c->handle->type == UV_NAMED_PIPE || c->handle->type == UV_TCP) {
        struct stream *s = impl(c->handle);
        while (s->writes != NULL) {
            struct write *w = s->writes;
            s->writes = w->next;
            w->cb(w->req, UV_ECANCELED);
            free(w);
        }
    }
    if (c->cb != NULL) {
        c->cb(c->handle);
    }
    free(c);
}

static void close_stream(struct stream *s)
{
    s->read = NULL;
    s->connection = NULL;
    if (s->end != NULL) {
        end_on_data(s->end, NULL, NULL);
        end_close(s->end);
        s->end = NULL;
    }
}

void uv_close(uv_handle_t *h, uv_close_cb cb)
{
    struct proc *p = proc_of(h->loop);
    struct closing *c = calloc(1, sizeof *c);

    if (h->type == UV_TIMER) {
        ((struct timer *)impl(h))->number = 0;
    } else if (h->type == UV_PREPARE) {
        p->prepare = NULL;
    } else if (h->type == UV_NAMED_PIPE || h->type == UV_TCP) {
        close_stream(impl(h));
    }
    c->handle = h;
    c->cb = cb;
    at(p, 1, closed, c, 0);
}

/* ---- Streams ------------------------------------------------------------------------------ */

static void readable(void *arg)
{
    uv_stream_t *handle = arg;
    struct stream *s = impl(handle);
    uv_buf_t b;

    if (s->delivering) {
        return;
    }
    s->delivering = true;
    while (s->read != NULL && s->end != NULL && end_readable(s->end) > 0) {
        s->alloc((uv_handle_t *)handle, 65536, &b);
        b.len = end_receive(s->end, b.base, b.len);
        s->read(handle, (ssize_t)b.len, &b);
    }
    if (s->read != NULL && s->end != NULL && end_finished(s->end) &&
        !s->eof_told) {
        s->eof_told = true;
        b = uv_buf_init(NULL, 0);
        s->read(handle, UV_EOF, &b);
    }
    s->delivering = false;
}

int uv_pipe_init(uv_loop_t *loop, uv_pipe_t *p, int ipc)
{
    (void)ipc;
    make(p, loop, UV_NAMED_PIPE, sizeof(struct stream));
    return 0;
}

int uv_pipe_bind(uv_pipe_t *p, const char *name)
{
    (void)mknod(name, S_IFREG | 0600, 0); /* the daemon checks that the name stays */
    net_listen(proc_of(p->loop), p);
    return 0;
}

int uv_listen(uv_stream_t *h, int backlog, uv_connection_cb cb)
{
    struct stream *s = impl(h);

    (void)backlog;
    s->connection = cb;
    return 0;
}

void uv_incoming(uv_pipe_t *listener, struct end *e)
{
    struct stream *s = impl(listener);

    if (s->connection == NULL || s->n_incoming == 64) {
        end_close(e);
        return;
    }
    s->incoming[s->n_incoming++] = e;
    s->connection((uv_stream_t *)listener, 0);
}

int uv_accept(uv_stream_t *listener, uv_stream_t *client)
{
    struct stream *l = impl(listener);
    struct stream *s = impl(client);

    assert(l->n_incoming > 0);
    s->end = l->incoming[--l->n_incoming];
    return 0;
}

uv_tcp_t *uv_stream_of(struct proc *p, struct end *e)
{
    uv_tcp_t *tcp = calloc(1, sizeof *tcp);

    make(tcp, &p->loop, UV_TCP, sizeof(struct stream));
    ((struct stream *)impl(tcp))->end = e;
    return tcp;
}

int uv_read_start(uv_stream_t *h, uv_alloc_cb alloc, uv_read_cb read)
{
    struct stream *s = impl(h);

    s->alloc = alloc;
    s->read = read;
    end_on_data(s->end, readable, h);
    return 0;
}

int uv_try_write(uv_stream_t *h, const uv_buf_t bufs[], unsigned n)
{
    struct stream *s = impl(h);
    size_t sent;

    (void)n;
    if (s->end == NULL || end_finished(s->end)) {
        return UV_EPIPE;
    }
    if (s->writes != NULL) {
        return UV_EAGAIN; /* they come first */
    }
    sent = end_send(s->end, bufs[0].base, bufs[0].len);
    return sent > 0 ? (int)sent : UV_EAGAIN;
}

static void write_on(void *arg, uint64_t number)
{
    struct stream *s = arg;
    struct write *w = s->writes;

    (void)number;
    s->writing = false;
    if (s->end == NULL || w == NULL) {
        return; /* closed */
    }
    if (!end_finished(s->end)) {
        size_t sent = end_send(s->end, w->left.base, w->left.len);
        w->left.base += sent;
        w->left.len -= sent;
    }
    if (end_finished(s->end) || w->left.len == 0) {
        s->writes = w->next;
        w->cb(w->req, w->left.len == 0 ? 0 : UV_EPIPE);
        free(w);
    }
    if (s->writes != NULL && s->end != NULL) {
        s->writing = true;
        at(proc_of(s->handle->loop), 500, write_on, s, 0);
    }
}

int uv_write(uv_write_t *req, uv_stream_t *h, const uv_buf_t bufs[],
             unsigned n, uv_write_cb cb)
{
    struct stream *s = impl(h);
    struct write *w = calloc(1, sizeof *w);
    struct write **last = &s->writes;

    (void)n;
    w->req = req;
    w->cb = cb;
    w->left = bufs[0];
    req->handle = h;
    while (*last != NULL) {
        last = &(*last)->next;
    }
    *last = w;
    if (!s->writing) {
        s->writing = true;
        s->handle = h;
        at(proc_of(h->loop), 100, write_on, s, 0);
    }
    return 0;
}

uv_buf_t uv_buf_init(char *base, unsigned len)
{
    return (uv_buf_t){.base = base, .len = len};
}

int uv_fileno(const uv_handle_t *h, uv_os_fd_t *fd)
{
    (void)h;
    (void)fd;
    return UV_EBADF;
}

const char *uv_strerror(int err)
{
    (void)err;
    return "simulated error";
}

int uv_resident_set_memory(size_t *rss)
{
    *rss = 0;
    return 0;
}

/* ---- HTTP, and the key-value API with it: left out ----------------------------------------- */

const struct module http_module = {}, relay_module = {};

void http_listen_in_directory(struct http *h)
{
    (void)h;
}
