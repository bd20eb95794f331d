/* The frames between the daemon and a worker; frames.h draws them.
 *
 * An encoder puts the length in when the rest is there, so a field that does
 * not fit leaves nothing behind. */
#include "lib/worker/frames.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

#include "lib/base/error.h"

#define FLAG_AGAIN 1u
#define FLAG_HAS_KEY 2u
#define FLAG_MAY_WRITE 4u
#define FLAG_CONTINUES 8u
#define FLAG_CONFINED 16u
#define FLAG_MIGRATES 32u
#define LEVEL_SHIFT 6

void sql_answer_error(struct sql_answer *a, unsigned status, const char *code,
                      const char *field, const char *message)
{
    a->status = (uint16_t)status;
    snprintf(a->code, sizeof a->code, "%s", code);
    snprintf(a->field, sizeof a->field, "%s", field);
    snprintf(a->message, sizeof a->message, "%s", message);
}

/* ---- Slots --------------------------------------------------------------- */

static const unsigned n_slots[2 * SQL_CLASSES] = {
    KV_LOCAL_SLOTS,  KV_LINEARIZABLE_SLOTS,  KV_WRITE_SLOTS,  0,
    SQL_LOCAL_SLOTS, SQL_LINEARIZABLE_SLOTS, SQL_WRITE_SLOTS, SQL_STREAM_SLOTS,
};

struct sql_range sql_slots_of(bool is_sql, enum sql_class c)
{
    struct sql_range r = {0, 0};

    for (unsigned i = 0; i <= (is_sql ? SQL_CLASSES + c : c); i++) {
        r = (struct sql_range){r.end, r.end + n_slots[i]};
    }
    return r;
}

enum sql_class sql_class_of_slot(unsigned slot)
{
    unsigned i = 0;

    assert(slot < SQL_SLOTS);
    while (slot >= n_slots[i]) {
        slot -= n_slots[i++];
    }
    return (enum sql_class)(i % SQL_CLASSES);
}

/* ---- Encoding ------------------------------------------------------------ */

static int begin(struct buf *out, enum sql_type type)
{
    int rc = buf_put_u32(out, 0);

    return rc != FLO_OK ? rc : buf_put_u8(out, (uint8_t)type);
}

static int end(struct buf *out, size_t at, int rc)
{
    size_t n = out->len - at;

    if (rc == FLO_OK && n - SQL_FRAME_HEADER > SQL_FRAME_MAX) {
        rc = FLO_TOOBIG;
    }
    if (rc != FLO_OK) {
        out->len = at;
        return rc;
    }
    store_u32(out->data + at, (uint32_t)(n - SQL_FRAME_HEADER));
    return FLO_OK;
}

#define PUT(call)         \
    if (rc == FLO_OK) {   \
        rc = call;        \
    }

int sql_encode_request(struct buf *out, const struct sql_request *r)
{
    size_t at = out->len;
    uint8_t flags = (uint8_t)((r->again ? FLAG_AGAIN : 0) |
                              (r->has_key ? FLAG_HAS_KEY : 0) |
                              (r->may_write ? FLAG_MAY_WRITE : 0) |
                              (unsigned)r->level << LEVEL_SHIFT |
                              (r->is_confined ? FLAG_CONFINED : 0) |
                              (r->migrates ? FLAG_MIGRATES : 0) |
                              (r->continues ? FLAG_CONTINUES : 0));
    int rc = begin(out, SQL_REQUEST);

    PUT(buf_put_u8(out, (uint8_t)r->op))
    PUT(buf_put_u8(out, r->slot))
    PUT(buf_put_u8(out, flags))
    PUT(buf_put_u32(out, r->limit))
    PUT(buf_put_u64(out, r->after))
    PUT(buf_put_u32(out, r->timeout_ms))
    PUT(buf_put_u64(out, r->write))
    PUT(buf_put_u32(out, r->limits.memory_mib))
    PUT(buf_put_u32(out, r->limits.length_mib))
    PUT(buf_put_u32(out, r->limits.temp_mib))
    PUT(buf_put_u32(out, r->limits.lock_ms))
    PUT(buf_put_u32(out, r->limits.nice))
    PUT(wire_put_str(out, r->id))
    PUT(wire_put_str(out, r->baton))
    PUT(wire_put_str(out, r->next_baton))
    PUT(wire_put_str(out, r->caller))
    PUT(wire_put_blob(out, r->key))
    PUT(wire_put_blob(out, r->body))
    return end(out, at, rc);
}

int sql_encode_answer(struct buf *out, const struct sql_answer *a)
{
    size_t at = out->len;
    int rc = begin(out, SQL_ANSWER);

    PUT(buf_put_u8(out, a->slot))
    PUT(buf_put_u16(out, a->status))
    PUT(buf_put_u8(out, a->stuck))
    PUT(buf_put_u8(out, a->move))
    PUT(buf_put_u32(out, a->keep_ms))
    PUT(wire_put_str(out, a->code))
    PUT(wire_put_str(out, a->field))
    PUT(wire_put_str(out, a->id))
    PUT(wire_put_str(out, a->message))
    PUT(wire_put_blob(out, a->body))
    return end(out, at, rc);
}

int sql_encode_state(struct buf *out, bool ready, const char *why)
{
    size_t at = out->len;
    int rc = begin(out, SQL_STATE);

    PUT(buf_put_u8(out, ready))
    PUT(wire_put_str(out, why))
    return end(out, at, rc);
}

int sql_encode_stop(struct buf *out)
{
    size_t at = out->len;

    return end(out, at, begin(out, SQL_STOP));
}

int sql_encode_cancel(struct buf *out, uint8_t slot)
{
    size_t at = out->len;
    int rc = begin(out, SQL_CANCEL);

    PUT(buf_put_u8(out, slot))
    return end(out, at, rc);
}

/* ---- Decoding ------------------------------------------------------------ */

static bool get_request(struct cursor *c, struct sql_request *r)
{
    uint8_t op = cursor_u8(c), flags;

    r->op = (enum sql_op)op;
    r->slot = cursor_u8(c);
    flags = cursor_u8(c);
    r->again = (flags & FLAG_AGAIN) != 0;
    r->has_key = (flags & FLAG_HAS_KEY) != 0;
    r->may_write = (flags & FLAG_MAY_WRITE) != 0;
    r->level = (enum read_level)(flags >> LEVEL_SHIFT);
    r->is_confined = (flags & FLAG_CONFINED) != 0;
    r->migrates = (flags & FLAG_MIGRATES) != 0;
    r->continues = (flags & FLAG_CONTINUES) != 0;
    r->limit = cursor_u32(c);
    r->after = cursor_u64(c);
    r->timeout_ms = cursor_u32(c);
    r->write = cursor_u64(c);
    r->limits.memory_mib = cursor_u32(c);
    r->limits.length_mib = cursor_u32(c);
    r->limits.temp_mib = cursor_u32(c);
    r->limits.lock_ms = cursor_u32(c);
    r->limits.nice = cursor_u32(c);
    wire_get_str(c, r->id);
    wire_get_str(c, r->baton);
    wire_get_str(c, r->next_baton);
    wire_get_str(c, r->caller);
    r->key = wire_get_blob(c);
    r->body = wire_get_blob(c);
    return op >= KV_LIST && op <= SQL_CURSOR && r->slot < SQL_SLOTS;
}

static bool get_answer(struct cursor *c, struct sql_answer *a)
{
    uint8_t stuck;

    a->slot = cursor_u8(c);
    a->status = cursor_u16(c);
    stuck = cursor_u8(c);
    a->stuck = stuck != 0;
    a->move = cursor_u8(c);
    a->keep_ms = cursor_u32(c);
    wire_get_str(c, a->code);
    wire_get_str(c, a->field);
    wire_get_str(c, a->id);
    wire_get_str(c, a->message);
    a->body = wire_get_blob(c);
    return a->slot < SQL_SLOTS && a->status >= 200 && a->status <= 599 && stuck <= 1 &&
           a->move < SQL_CLASSES;
}

static bool get_state(struct cursor *c, struct sql_frame *f)
{
    uint8_t ready = cursor_u8(c);

    f->ready = ready != 0;
    wire_get_str(c, f->why);
    return ready <= 1;
}

static bool get_fields(struct cursor *c, uint8_t type, struct sql_frame *f)
{
    f->type = (enum sql_type)type;
    switch (type) {
        case SQL_REQUEST:
            return get_request(c, &f->request);
        case SQL_ANSWER:
            return get_answer(c, &f->answer);
        case SQL_STATE:
            return get_state(c, f);
        case SQL_STOP:
            return true;
        case SQL_CANCEL:
            f->slot = cursor_u8(c);
            return f->slot < SQL_SLOTS;
        default:
            return false;
    }
}

int sql_decode(const uint8_t *p, size_t n, struct sql_frame *f,
               size_t *consumed)
{
    struct cursor c;
    uint32_t len;

    if (n < SQL_FRAME_HEADER) {
        *consumed = 0;
        return FLO_OK;
    }
    len = load_u32(p);
    if (len == 0 || len > SQL_FRAME_MAX) {
        return FLO_PROTOCOL;
    }
    if (n - SQL_FRAME_HEADER < len) {
        *consumed = 0;
        return FLO_OK;
    }
    c = cursor_of(p + SQL_FRAME_HEADER, len);
    if (!get_fields(&c, cursor_u8(&c), f) || c.bad || c.n != 0) {
        return FLO_PROTOCOL;
    }
    *consumed = SQL_FRAME_HEADER + len;
    return FLO_OK;
}
