/* Streams as the daemon sees them; service.h says how they behave.
 *
 * A stream is the state of one worker's connection. So it is noted with the process, and ended by
 * ending that: nothing of it can outlive the process, or be left behind in it. */
#include "daemon/sql/service_impl.h"

#include <sodium.h>
#include <stdio.h>
#include <string.h>

#define SECRET_BYTES 16
#define FIRST_SLOT (SQL_SLOTS - SQL_STREAM_SLOTS)

/* ---- Batons ---------------------------------------------------------------------------------- */

void sql_stream_offer(struct sql_process *p, struct sql_request *r)
{
    uint8_t secret[SECRET_BYTES];
    char digits[2 * SECRET_BYTES + 1];

    randombytes_buf(secret, sizeof secret);
    sodium_bin2hex(digits, sizeof digits, secret, sizeof secret);
    snprintf(p->stream.baton, sizeof p->stream.baton, "%u.%s", p->service->o.node, digits);
    memcpy(p->stream.db, r->id, sizeof p->stream.db);
    p->stream.is_confined = r->is_confined;
    memcpy(r->next_baton, p->stream.baton, sizeof p->stream.baton);
    r->limits.temp_mib = (r->limits.temp_mib + 3) / 4; /* there are four times as many slots */
}

static bool same_baton(const char *ours, const char *shown)
{
    size_t n = strlen(ours);

    return n == strlen(shown) && sodium_memcmp(ours, shown, n) == 0;
}

int sql_stream_find(const struct sql_service *service, const struct sql_request *r)
{
    for (unsigned i = FIRST_SLOT; i < SQL_SLOTS; i++) {
        const struct sql_process *p = service->workers[i];

        if (sql_process_ready(p) && p->stream.expires_at != 0 && p->stream.is_confined == r->is_confined &&
            same_baton(p->stream.baton, r->baton) && strcmp(p->stream.db, r->id) == 0) {
            return (int)i;
        }
    }
    return -1;
}

static void remember(struct sql_batons *batons, const char *baton)
{
    memcpy(batons->recent[batons->n++ % SQL_RECENT_BATONS], baton, SQL_BATON_BYTES);
}

static bool remembers(const struct sql_batons *batons, const char *baton)
{
    for (unsigned i = 0; i < SQL_RECENT_BATONS; i++) {
        if (strcmp(batons->recent[i], baton) == 0) {
            return true;
        }
    }
    return false;
}

void sql_stream_take(struct sql_process *p)
{
    p->stream.expires_at = 0;
    remember(&p->service->used, p->stream.baton);
}

void sql_stream_ended(struct sql_process *p)
{
    if (p->stream.expires_at != 0) {
        remember(&p->service->unused, p->stream.baton);
    }
}

/* True only if no request can have run with this baton. */
static bool is_unused(const struct sql_service *service, const char *baton)
{
    for (unsigned i = FIRST_SLOT; i < SQL_SLOTS; i++) {
        const struct sql_process *p = service->workers[i];

        if (p != NULL && p->stream.expires_at != 0 && same_baton(p->stream.baton, baton)) {
            return true;
        }
    }
    return sql_baton_node(baton) == 0 || remembers(&service->unused, baton);
}

void sql_stream_refuse(struct sql_job *job)
{
    const char *baton = job->request.baton;

    if (remembers(&job->service->used, baton)) {
        sql_job_refuse(job, 400, "baton_reused",
                       "this request was not run, because another has used its baton. That one "
                       SQL_TEXT_UNKNOWN);
    } else if (job->may_write && !is_unused(job->service, baton)) {
        sql_job_refuse(job, 504, "unknown_outcome",
                       "this stream's node has restarted or forgotten it. " SQL_TEXT_NOT_RUN);
    } else {
        sql_job_refuse(job, 400, "stream_expired",
                       "this stream has ended: it was idle or held the write lock for too long, or its "
                       "process has stopped. Its transaction was rolled back, and this request was not "
                       "run: begin again");
    }
}

/* ---- Their time ------------------------------------------------------------------------------ */

void sql_stream_answered(struct sql_process *p, uint32_t keep_ms, bool has_client)
{
    uint64_t now = uv_now(p->service->loop);

    if (keep_ms == 0) {
        p->stream = (struct sql_kept){0};
    } else if (!has_client) {
        sql_process_leave(p);
    } else {
        p->stream.began_at = p->stream.began_at != 0 ? p->stream.began_at : now;
        p->stream.expires_at = now + keep_ms;
    }
}

void sql_streams_expire(struct sql_service *service, uint64_t now)
{
    for (unsigned i = FIRST_SLOT; i < SQL_SLOTS; i++) {
        struct sql_process *p = service->workers[i];

        if (sql_process_ready(p) && p->stream.expires_at != 0 &&
            (now >= p->stream.expires_at || (service->draining && now >= service->drain_until))) {
            log_debug("sql_stream_expired", "db=%s pid=%d", log_db(p->stream.db), p->child->process.pid);
            sql_process_leave(p);
        }
    }
}

bool sql_streams_any(const struct sql_service *service)
{
    for (unsigned i = FIRST_SLOT; i < SQL_SLOTS; i++) {
        if (sql_process_ready(service->workers[i]) && service->workers[i]->stream.began_at != 0) {
            return true;
        }
    }
    return false;
}

uint64_t sql_job_age(const struct sql_job *job)
{
    const struct sql_service *service = job->service;
    uint64_t now = uv_now(service->loop);
    int slot = job->request.continues ? job->request.slot : sql_stream_find(service, &job->request);
    const struct sql_process *p = slot >= 0 ? service->workers[slot] : NULL;

    if (p != NULL && p->stream.began_at != 0) {
        return now - p->stream.began_at;
    }
    return job->pending ? now - (job->deadline - job->timeout_ms) : 0;
}
