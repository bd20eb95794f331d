/* A worker as the daemon sees it: starting it, its stream, its end.
 *
 * A stream that ends or carries nonsense gets it killed: what follows is the same as if it had died. */
#include "daemon/sql/service_impl.h"

#include <assert.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/worker/start.h"
#include "daemon/base/shortage.h"

unsigned sql_backoff_ms = 100;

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

/* Workers that fail together count as one failure. */
static void start_failed(struct sql_service *service, enum shortage shortage, const char *why)
{
    service->shortage = shortage;
    service->wants_start = true;
    snprintf(service->refusal, sizeof service->refusal, "%.230s; nothing was written", why);
    if (uv_now(service->loop) >= service->restart_at) {
        log_error("kv_worker_not_started", "error=%s restart_in_ms=%d", log_quote(why), (int)back_off(service, 0));
    }
}

/* ---- Reading ------------------------------------------------------------- */

static void take_state(struct sql_process *p, const struct sql_frame *f)
{
    struct sql_service *service = p->service;

    p->ready = f->ready;
    memcpy(service->why, f->why, sizeof service->why);
    service->failures = f->ready && service->shortage != SHORTAGE_NONE ? 0 : service->failures;
    service->shortage = SHORTAGE_NONE;
    if (f->ready) {
        log_info("kv_ready", "db=%s", log_db(service->name));
        sql_worker_up(service);
    } else if (service->o.sql) {
        p->left = true;
        sql_process_kill(p);
        start_failed(service, SHORTAGE_PROGRAM, f->why);
    } else {
        log_warn("kv_waits", "db=%s reason=%s", log_db(service->name), log_quote(f->why));
    }
}

/* The statement is to blame, not the process, so the next one starts without a pause. */
static void end_stuck(struct sql_process *p)
{
    log_info("sql_worker_replaced", "pid=%d reason=%s", p->child->process.pid,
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

static void on_input(void *data)
{
    struct sql_process *p = data;
    struct buf *in = &p->child->in;
    struct sql_frame f;
    size_t at = 0, n = 1;
    int rc = FLO_OK;

    if (p->dying) {
        return;
    }
    while (rc == FLO_OK && n > 0) {
        rc = sql_decode(in->data + at, in->len - at, &f, &n);
        if (rc == FLO_OK && n > 0) {
            rc = take_frame(p, &f);
            at += n;
        }
    }
    buf_consume(in, at);
    if (rc != FLO_OK) {
        log_error("kv_protocol", "pid=%d", p->child->process.pid);
        sql_process_kill(p);
    }
}

/* ---- The end ------------------------------------------------------------- */

static void on_broken(void *data, int status)
{
    (void)status;
    sql_process_kill(data);
}

void sql_process_leave(struct sql_process *p)
{
    p->dying = true;
    p->left = true;
    subprocess_hang_up(p->child);
}

void sql_process_kill(struct sql_process *p)
{
    p->dying = true;
    subprocess_kill(p->child);
}

static void on_end(void *data, int code, int sig)
{
    struct sql_process *p = data;
    struct sql_service *service = p->service;
    bool has_failed = !service->closing && !p->left;
    wire_str why;

    service->restarts += has_failed;
    service->wants_start |= has_failed && !p->ready;
    if (has_failed && !p->ready && service->failures > 0) { /* once may be an accident */
        start_failed(service, shortage_explain(why, sizeof why, WORKER_PROGRAM, 0, code, sig), why);
    } else if (has_failed) {
        log_warn("kv_worker_ended", "pid=%d code=%d signal=%d restart_in_ms=%d", p->child->process.pid, code, sig,
                 (int)back_off(service, uv_now(service->loop) - p->started_at));
    }
    p->dying = true;
    p->ready = false;
    sql_stream_ended(p);
    sql_worker_down(p);
    subprocess_close(p->child);
    *p->place = NULL;
    free(p);
}

void sql_process_abandon(struct sql_process *p)
{
    on_end(p, 0, SIGKILL);
}

/* ---- The start ----------------------------------------------------------- */

static int spawn(struct sql_process *p, struct sql_service *service)
{
    static const struct subprocess_kind kind = {SQL_WORKER_FD, SQL_FRAME_HEADER + SQL_FRAME_MAX, on_input,
                                                on_broken, on_end};
    char node[16], level[16];
    const char *args[] = {SQL_WORKER_NAME, SQL_WORKER_FLAG, service->path, node, level, NULL};

    snprintf(node, sizeof node, "%u", service->o.node);
    snprintf(level, sizeof level, "%d", (int)service->o.log_level);
    p->service = service;
    p->started_at = p->worked_at = uv_now(service->loop);
    return subprocess_start(&p->child, service->loop, &kind, service->program, args, p);
}

void sql_process_start(struct sql_service *service, unsigned slot)
{
    struct sql_process *p;
    wire_str why;
    int rc;

    assert(*sql_worker_of(service, slot) == NULL);
    if (uv_now(service->loop) < service->restart_at) {
        return;
    }
    p = calloc(1, sizeof *p);
    rc = p != NULL ? spawn(p, service) : UV_ENOMEM;
    if (rc != 0) {
        start_failed(service, shortage_explain(why, sizeof why, WORKER_PROGRAM, rc, 0, 0), why);
        free(p);
        return;
    }
    p->place = sql_worker_of(service, slot);
    *p->place = p;
    service->wants_start = false;
    service->why[0] = '\0';
    log_info("kv_worker_started", "db=%s pid=%d", log_db(service->name), p->child->process.pid);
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

static const struct sql_seat *seat_of(const struct sql_service *service, uint32_t pid)
{
    for (unsigned i = 0; service != NULL && i < SQL_SLOTS; i++) {
        if (service->workers[i] != NULL && (uint32_t)service->workers[i]->child->process.pid == pid) {
            return &service->slots[i];
        }
    }
    return nullptr;
}

bool sql_has_worker(const struct sql_service *service, uint32_t pid)
{
    return seat_of(service, pid) != nullptr;
}

uint64_t sql_history_from(const struct sql_service *service, uint32_t pid)
{
    const struct sql_seat *seat = seat_of(service, pid);

    if (seat == nullptr) {
        return 0;
    }
    return seat->job != nullptr ? seat->job->history_from : UINT64_MAX; /* an orphan may still write what it reads */
}

const char *sql_caller(const struct sql_service *service, uint32_t pid)
{
    const struct sql_seat *seat = seat_of(service, pid);

    return seat != nullptr && seat->job != nullptr ? seat->job->request.caller : nullptr;
}
