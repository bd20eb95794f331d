/* A slot, and which interface gets its requests; see kv_sql.h. */
#include "daemon/kv/kv_sql.h"

#include <assert.h>
#include <string.h>

#include "daemon/kv/hrana.h"
#include "daemon/kv/kv_limits.h"
#include "daemon/kv/kv_query.h"
#include "daemon/kv/kv_table.h"

#define BODY_MAX (KV_FRAME_MAX - 4096) /* the rest of the frame is for the answer's other fields */

void kv_sql_init(struct kv_sql *k, const char *path, uint32_t node, uint8_t slot,
                 const atomic_bool *stopping)
{
    *k = (struct kv_sql){.path = path, .node = node, .slot = slot, .stopping = stopping};
    pthread_mutex_init(&k->lock, NULL);
    buf_init(&k->body, BODY_MAX);
}

void kv_sql_close(struct kv_sql *k)
{
    kv_end_stream(k);
    kv_disconnect(k);
    buf_close(&k->body);
    pthread_mutex_destroy(&k->lock);
}

void kv_sql_interrupt(struct kv_sql *k)
{
    pthread_mutex_lock(&k->lock);
    if (k->db != NULL) {
        sqlite3_interrupt(k->db);
    }
    pthread_mutex_unlock(&k->lock);
}

void kv_sql_run(struct kv_sql *k, const struct kv_request *r, struct kv_answer *a)
{
    assert(r->continues == k->stream.is_kept);
    memset(a, 0, sizeof *a);
    a->slot = k->slot;
    k->run = (struct kv_run){.r = r, .deadline = kv_now() + r->timeout_ms, .closes = true};
    k->body.len = 0;
    if (r->op < KV_SQL) {
        kv_table_run(k, a);
    } else {
        k->run.may_share = !r->continues;
        kv_limits_set(&r->limits);
        (r->op == KV_SQL ? kv_query : hrana_run)(k, a);
    }
    k->stream.is_kept = a->keep_ms != 0;
    if (!k->stream.is_kept) {
        kv_end_stream(k);
    }
    a->body = (struct wire_blob){k->body.data, (uint32_t)k->body.len};
}
