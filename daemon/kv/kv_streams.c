/* Streams as the daemon sees them; kv.h says how they behave.
 *
 * A stream is the state of one worker's connection. So it is noted with the process, and ended by
 * ending that: nothing of it can outlive the process, or be left behind in it. */
#include "daemon/kv/kv_impl.h"

#include <sodium.h>
#include <stdio.h>
#include <string.h>

#define SECRET_BYTES 16

/* ---- Batons ---------------------------------------------------------------------------------- */

void kv_stream_offer(struct kv_process *p, struct kv_request *r)
{
    uint8_t secret[SECRET_BYTES];
    char digits[2 * SECRET_BYTES + 1];

    randombytes_buf(secret, sizeof secret);
    sodium_bin2hex(digits, sizeof digits, secret, sizeof secret);
    snprintf(p->stream.baton, sizeof p->stream.baton, "%u.%s", p->kv->o.node, digits);
    memcpy(p->stream.db, r->id, sizeof p->stream.db);
    memcpy(r->next_baton, p->stream.baton, sizeof p->stream.baton);
    r->limits.temp_mib = (r->limits.temp_mib + 3) / 4; /* there are four times as many slots */
}

static bool same_baton(const char *ours, const char *shown)
{
    size_t n = strlen(ours);

    return n == strlen(shown) && sodium_memcmp(ours, shown, n) == 0;
}

int kv_stream_find(const struct kv *kv, const struct kv_request *r)
{
    for (unsigned i = kv_first_slot(KV_STREAM); i < KV_SLOTS; i++) {
        const struct kv_process *p = kv->workers[i];

        if (kv_process_ready(p) && p->stream.expires_at != 0 &&
            same_baton(p->stream.baton, r->baton) && strcmp(p->stream.db, r->id) == 0) {
            return (int)i;
        }
    }
    return -1;
}

void kv_stream_take(struct kv_process *p)
{
    struct kv *kv = p->kv;

    p->stream.expires_at = 0;
    memcpy(kv->used[kv->n_used++ % KV_USED_BATONS], p->stream.baton, KV_BATON_BYTES);
}

bool kv_baton_was_used(const struct kv *kv, const char *baton)
{
    for (unsigned i = 0; i < KV_USED_BATONS; i++) {
        if (strcmp(kv->used[i], baton) == 0) {
            return true;
        }
    }
    return false;
}

/* ---- Their time ------------------------------------------------------------------------------ */

void kv_stream_answered(struct kv_process *p, uint32_t keep_ms, bool has_client)
{
    uint64_t now = uv_now(p->kv->loop);

    if (keep_ms == 0) {
        p->stream = (struct kv_kept){0};
    } else if (!has_client) {
        kv_process_leave(p);
    } else {
        p->stream.began_at = p->stream.began_at != 0 ? p->stream.began_at : now;
        p->stream.expires_at = now + keep_ms;
    }
}

void kv_streams_expire(struct kv *kv, uint64_t now)
{
    for (unsigned i = kv_first_slot(KV_STREAM); i < KV_SLOTS; i++) {
        struct kv_process *p = kv->workers[i];

        if (kv_process_ready(p) && p->stream.expires_at != 0 &&
            (now >= p->stream.expires_at || (kv->draining && now >= kv->drain_until))) {
            log_debug("sql_stream_expired", "db=%s pid=%d", log_db(p->stream.db), p->process.pid);
            kv_process_leave(p);
        }
    }
}

bool kv_streams_any(const struct kv *kv)
{
    for (unsigned i = kv_first_slot(KV_STREAM); i < KV_SLOTS; i++) {
        if (kv_process_ready(kv->workers[i]) && kv->workers[i]->stream.began_at != 0) {
            return true;
        }
    }
    return false;
}

uint64_t kv_job_age(const struct kv_job *job)
{
    const struct kv *kv = job->kv;
    uint64_t now = uv_now(kv->loop);
    int slot = job->request.continues ? job->request.slot : kv_stream_find(kv, &job->request);
    const struct kv_process *p = slot >= 0 ? kv->workers[slot] : NULL;

    if (p != NULL && p->stream.began_at != 0) {
        return now - p->stream.began_at;
    }
    return job->pending ? now - (job->deadline - job->timeout_ms) : 0;
}
