/* A source's worker (worker.h) as the daemon sees it. Its handles outlive the source until it is reaped
 * or abandoned. */
#include <stdio.h>
#include <unistd.h>

#include "core/error.h"
#include "daemon/base/descriptors.h"
#include "daemon/base/node.h"
#include "daemon/changes/source.h"
#include "daemon/changes/worker.h"
#include "daemon/db/upkeep.h"
#include "daemon/history/history.h"

#define READ_BYTES (64u << 10)
#define DISK_SHARE 10 /* as for SQL over HTTP */

struct changes_process
{
    struct changes_source *source; /* NULL: it was stopped */
    uv_process_t process;
    uv_pipe_t pipe;
    unsigned n_handles;
    uint64_t told_round;
    struct buf in;
};

static void on_closed(uv_handle_t *handle)
{
    struct changes_process *p = handle->data;

    if (--p->n_handles == 0) {
        buf_close(&p->in);
        free(p);
    }
}

/* The pipe may still have frames, so only its end counts. */
static void on_reaped(uv_process_t *process, int64_t code, int signal)
{
    (void)code;
    (void)signal;
    uv_close((uv_handle_t *)process, on_closed);
}

void changes_process_stop(struct changes_source *s)
{
    struct changes_process *p = s->process;

    if (p == NULL) {
        return;
    }
    s->process = NULL;
    p->source = NULL;
    if (!uv_is_closing((uv_handle_t *)&p->process)) {
        uv_process_kill(&p->process, SIGKILL);
    }
    uv_close((uv_handle_t *)&p->pipe, on_closed);
}

static void abandon(uv_handle_t *handle, void *data)
{
    (void)data;
    if (handle->type == UV_PROCESS && ((uv_process_t *)handle)->exit_cb == on_reaped && uv_is_active(handle)) {
        uv_close(handle, on_closed);
    }
}

void changes_process_abandon_all(uv_loop_t *loop)
{
    uv_walk(loop, abandon, NULL);
}

static void on_alloc(uv_handle_t *handle, size_t hint, uv_buf_t *out)
{
    struct changes_process *p = handle->data;

    (void)hint;
    *out = uv_buf_init(NULL, 0); /* on_read would get UV_ENOBUFS */
    if (buf_reserve(&p->in, READ_BYTES) == FLO_OK) {
        *out = uv_buf_init((char *)p->in.data + p->in.len, READ_BYTES);
    }
}

static void on_read(uv_stream_t *stream, ssize_t n, const uv_buf_t *bytes)
{
    struct changes_process *p = stream->data;
    struct cursor frames;

    (void)bytes;
    if (n < 0) {
        source_give_up(p->source, FLO_IO,
                       n == UV_ENOBUFS ? flo_strerror(FLO_NOMEM)
                                       : "the process " CHANGES_WORKER_NAME " was killed or has crashed: try again");
        return;
    }
    p->in.len += (size_t)n;
    frames = cursor_of(p->in.data, p->in.len);
    if (source_take(p->source, &frames)) {
        buf_consume(&p->in, p->in.len - frames.n);
        if (!backlog_wants_more(&p->source->backlog)) {
            uv_read_stop(stream);
        }
    }
}

/* A local socket takes so few bytes whole or not at all. Returns libuv's code. */
static int tell(struct changes_process *p, void *bytes, unsigned n)
{
    uv_buf_t b = uv_buf_init(bytes, n);
    int rc = uv_try_write((uv_stream_t *)&p->pipe, &b, 1);

    return rc < 0 ? rc : 0;
}

static int spawn(struct changes_process *p, struct node *n)
{
    char name[] = CHANGES_WORKER_NAME, flag[] = CHANGES_WORKER_FLAG, parent[16];
    char *args[] = {name, flag, n->settings.dir, parent, NULL};
    uv_stdio_container_t stdio[] = {
        [STDERR_FILENO] = {.flags = UV_INHERIT_FD, .data.fd = STDERR_FILENO},
        [CHANGES_WORKER_FD] = {.flags = UV_CREATE_PIPE | UV_READABLE_PIPE | UV_WRITABLE_PIPE,
                               .data.stream = (uv_stream_t *)&p->pipe}};
    const uv_process_options_t options = {.file = "/proc/self/exe",
                                          .args = args,
                                          .stdio = stdio,
                                          .stdio_count = CHANGES_WORKER_FD + 1,
                                          .exit_cb = on_reaped};

    snprintf(parent, sizeof parent, "%d", (int)getpid());
    return uv_spawn(n->loop, &p->process, &options);
}

/* Returns libuv's code. */
static int start(struct changes_source *s)
{
    struct changes_order order = {s->query, s->backlog.end, upkeep_spare_bytes(s->node->upkeep) / DISK_SHARE};
    struct changes_process *p;
    int rc;

    if (descriptors_are_low(CHANGES_WORKER_NAME)) {
        return UV_EMFILE;
    }
    s->process = p = malloc(sizeof *p);
    if (p == NULL) {
        return UV_ENOMEM;
    }
    *p = (struct changes_process){.source = s, .n_handles = 2, .process.data = p, .pipe.data = p};
    buf_init(&p->in, CHANGES_FRAME_HEADER + CHANGES_FRAME_MAX + READ_BYTES);
    uv_pipe_init(s->node->loop, &p->pipe, 0);
    rc = spawn(p, s->node);
    if (rc != 0) {
        uv_close((uv_handle_t *)&p->process, on_closed);
        return rc;
    }
    return tell(p, &order, sizeof order);
}

void changes_process_step(struct changes_source *s)
{
    int rc = s->process == NULL ? start(s) : 0;
    struct changes_process *p = s->process;
    char why[MOMENT_WHY_BYTES];

    if (rc != 0) {
        source_give_up(s, fail_with(why, FLO_IO, "cannot start " CHANGES_WORKER_NAME ": %s", uv_strerror(rc)), why);
        return;
    }
    if (!backlog_wants_more(&s->backlog)) {
        return;
    }
    /* A full socket is tried again, and a broken one shows when it is read. */
    if (p->told_round != s->round && s->node->history->n_done >= s->round &&
        tell(p, &s->newest_txid, sizeof s->newest_txid) == 0) {
        p->told_round = s->round;
    }
    if (!uv_is_active((uv_handle_t *)&p->pipe)) {
        uv_read_start((uv_stream_t *)&p->pipe, on_alloc, on_read);
    }
}
