/* See archive_probe.h. */
#include "daemon/history/archive_probe.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "core/plain_text.h"

#define ANSWER_MS 30000
#define INTERVALS 30 /* archive intervals between two probes, because each request costs money */
#define PAUSE_MIN_MS 10000
#define PAUSE_MAX_MS 3600000
#define RETRY_MS 5000

static void on_closed(uv_handle_t *handle)
{
    struct archive_probe *p = handle->data;

    p->n_handles--;
}

static void on_end(uv_process_t *process, int64_t code, int sig)
{
    struct archive_probe *p = process->data;

    (void)code, (void)sig;
    p->has_exited = true;
    uv_close((uv_handle_t *)process, on_closed);
}

static void stop(struct archive_probe *p)
{
    if (!p->is_running) {
        return;
    }
    p->is_running = false;
    uv_close((uv_handle_t *)&p->pipe, on_closed);
    if (!p->has_exited) {
        uv_process_kill(&p->process, SIGKILL);
    }
}

static void conclude(struct archive_probe *p, const char *error)
{
    uint64_t pause_ms = (uint64_t)p->node->settings.archive_interval_ms * INTERVALS;

    if (error[0] != '\0' && p->error[0] == '\0') {
        log_warn("archive_unwritable", "reason=%s hint=%s", log_quote(error),
                 log_quote("backups would stop if this node were elected"));
    }
    snprintf(p->error, sizeof p->error, "%s", error);
    plain_text(p->error, '?');
    pause_ms = pause_ms < PAUSE_MIN_MS ? PAUSE_MIN_MS : pause_ms;
    pause_ms = pause_ms > PAUSE_MAX_MS ? PAUSE_MAX_MS : pause_ms;
    p->due_at = uv_now(p->node->loop) + (error[0] != '\0' ? RETRY_MS : pause_ms);
    p->has_result = true;
    stop(p);
}

static void on_alloc(uv_handle_t *handle, size_t hint, uv_buf_t *out)
{
    struct archive_probe *p = handle->data;

    (void)hint;
    *out = uv_buf_init(p->answer + p->n_answer, (unsigned)(sizeof p->answer - 1 - p->n_answer));
}

static void on_read(uv_stream_t *stream, ssize_t n, const uv_buf_t *bytes)
{
    static const char word[] = "error ";
    struct archive_probe *p = stream->data;

    (void)bytes;
    if (n >= 0) {
        p->n_answer += (size_t)n;
        return;
    }
    p->answer[p->n_answer] = '\0';
    p->answer[strcspn(p->answer, "\n")] = '\0';
    conclude(p, strncmp(p->answer, word, strlen(word)) == 0 ? p->answer + strlen(word)
                                                            : "flotilla-archiver has ended without an answer");
}

static void start(struct archive_probe *p, char *program)
{
    struct node *n = p->node;
    char name[] = "flotilla-probe", cluster[24], node[24], parent[24], why[STATUS_ERROR_BYTES];
    char *args[] = {name, n->settings.dir, n->settings.archive, n->settings.archive_keys, node, cluster, parent, NULL};
    uv_stdio_container_t stdio[] = {
        {.flags = UV_CREATE_PIPE | UV_READABLE_PIPE | UV_WRITABLE_PIPE, .data.stream = (uv_stream_t *)&p->pipe},
        {.flags = UV_IGNORE},
        {.flags = UV_INHERIT_FD, .data.fd = STDERR_FILENO}};
    uv_process_options_t options = {.file = program, .args = args, .stdio = stdio, .stdio_count = 3, .exit_cb = on_end};
    int rv;

    snprintf(node, sizeof node, "%" PRIu32, n->settings.id);
    snprintf(cluster, sizeof cluster, "%" PRIu64, p->cluster);
    snprintf(parent, sizeof parent, "%d", (int)getpid());
    uv_pipe_init(n->loop, &p->pipe, 0);
    rv = uv_spawn(n->loop, &p->process, &options);
    p->process.data = p->pipe.data = p;
    p->n_handles = 2;
    p->n_answer = 0;
    p->is_running = true;
    p->has_exited = false;
    p->due_at = uv_now(n->loop) + ANSWER_MS;
    if (rv == 0) {
        uv_read_start((uv_stream_t *)&p->pipe, on_alloc, on_read);
        return;
    }
    on_end(&p->process, 0, 0);
    snprintf(why, sizeof why, "%.200s cannot be started: %s", program, uv_strerror(rv));
    conclude(p, why);
}

void archive_probe_tick(struct archive_probe *p, struct node *n, char *program, uint64_t cluster)
{
    /* Let a running probe finish: its file is named after the cluster, so no later probe would remove it. */
    if (p->cluster != cluster && !p->is_running) {
        archive_probe_reset(p);
        p->cluster = cluster;
    }
    p->node = n;
    if (uv_now(n->loop) < p->due_at) {
        return;
    }
    if (p->is_running) {
        conclude(p, "it does not answer");
    } else if (p->n_handles == 0) {
        start(p, program);
    }
}

void archive_probe_reset(struct archive_probe *p)
{
    stop(p);
    p->has_result = false;
    p->error[0] = '\0';
    p->due_at = 0;
}

void archive_probe_close(struct archive_probe *p)
{
    stop(p);
    if (p->n_handles > 0 && !p->has_exited) {
        on_end(&p->process, 0, 0);
    }
}
