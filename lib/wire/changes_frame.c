/* The format is drawn in changes_frame.h. */
#include "lib/wire/changes_frame.h"

#include <assert.h>

#include "lib/base/error.h"

void changes_place_store(uint8_t out[CHANGES_PLACE_BYTES], const struct changes_place *p)
{
    store_u64(out, p->kind);
    store_u64(out + 8, p->life);
    store_u64(out + 16, p->at.position.txid);
    store_u64(out + 24, p->at.position.checksum);
    store_u64(out + 32, (uint64_t)p->at.time_us);
    store_u64(out + 40, p->n_changes);
    store_u64(out + 48, p->n_bytes);
}

struct changes_place changes_place_load(struct cursor *c)
{
    uint64_t kind = cursor_u64(c);
    struct changes_place p = {.kind = (enum changes_place_kind)kind};

    p.life = cursor_u64(c);
    p.at.position.txid = cursor_u64(c);
    p.at.position.checksum = cursor_u64(c);
    p.at.time_us = (int64_t)cursor_u64(c);
    p.n_changes = cursor_u64(c);
    p.n_bytes = cursor_u64(c);
    if (kind > PLACE_IN_SNAPSHOT || p.at.position.txid > INT64_MAX ||
        (kind == PLACE_AFTER && (p.n_changes != 0 || p.n_bytes != 0)) ||
        (kind == PLACE_IN_TRANSACTION && p.at.position.txid == 0)) {
        c->bad = true;
    }
    return p;
}

int changes_frame_put(struct buf *out, const struct changes_frame *f)
{
    uint8_t header[CHANGES_FRAME_HEADER];
    int rc = buf_reserve(out, sizeof header + f->bytes.len);

    assert(f->bytes.len <= CHANGES_FRAME_MAX);
    if (rc != FLO_OK) {
        return rc;
    }
    store_u32(header, f->bytes.len);
    store_u32(header + 4, (uint32_t)f->code);
    changes_place_store(header + 8, &f->place);
    (void)buf_append(out, header, sizeof header);
    return buf_append(out, f->bytes.data, f->bytes.len);
}

int changes_frame_next(struct cursor *c, struct changes_frame *f)
{
    struct cursor rest = *c;

    if (rest.n < CHANGES_FRAME_HEADER) {
        return FLO_NOTFOUND;
    }
    f->bytes.len = cursor_u32(&rest);
    f->code = (int)cursor_u32(&rest);
    f->place = changes_place_load(&rest);
    if (rest.bad || f->bytes.len > CHANGES_FRAME_MAX) {
        return FLO_PROTOCOL;
    }
    if (rest.n < f->bytes.len) {
        return FLO_NOTFOUND;
    }
    f->bytes.data = cursor_bytes(&rest, f->bytes.len);
    *c = rest;
    return FLO_OK;
}
