/* A slot, and which interface gets its requests; see slot.h. */
#include "workers/sql/slot.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

#include "workers/sql/engine.h"
#include "workers/sql/hrana.h"
#include "workers/sql/limits.h"
#include "workers/sql/past.h"
#include "workers/sql/query.h"

#define BODY_MAX (SQL_FRAME_MAX - 4096) /* the rest of the frame is for the answer's other fields */

void sql_slot_init(struct sql_slot *k, const char *path, uint32_t node, uint8_t slot,
                   const atomic_bool *stopping)
{
    *k = (struct sql_slot){.path = path, .node = node, .slot = slot, .stopping = stopping};
    pthread_mutex_init(&k->lock, NULL);
    buf_init(&k->body, BODY_MAX);
}

void sql_slot_close(struct sql_slot *k)
{
    sql_end_stream(k);
    sql_disconnect(k);
    buf_close(&k->body);
    pthread_mutex_destroy(&k->lock);
}

void sql_slot_interrupt(struct sql_slot *k)
{
    pthread_mutex_lock(&k->lock);
    if (k->db != NULL) {
        sqlite3_interrupt(k->db);
    }
    pthread_mutex_unlock(&k->lock);
}

void sql_slot_run(struct sql_slot *k, const struct sql_request *r, struct sql_answer *a)
{
    assert(r->continues == k->stream.is_kept);
    memset(a, 0, sizeof *a);
    a->slot = k->slot;
    k->run = (struct sql_run){.r = r, .deadline = uptime_ms() + r->timeout_ms, .closes = true};
    k->body.len = 0;
    if (!r->continues) {
        k->author = (struct author){};
    }
    snprintf(k->author.by, sizeof k->author.by, "%.*s", AUTHOR_BY_BYTES - 1, r->caller);
    author_served = &k->author;
    if (r->op < SQL_QUERY) {
        k->run_table(k, a);
    } else {
        k->run.may_share = !r->continues;
        sql_limits_set(&r->limits);
        (r->op == SQL_QUERY ? sql_query : hrana_run)(k, a);
        sql_limits_end_parsed();
        sql_past_check(k, a);
    }
    k->stream.is_kept = a->keep_ms != 0;
    if (!k->stream.is_kept) {
        sql_end_stream(k);
    }
    a->body = (struct wire_blob){k->body.data, (uint32_t)k->body.len};
}
