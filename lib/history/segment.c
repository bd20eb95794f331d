/* Segments; the format is drawn in segment.h. */
#include "lib/history/segment.h"

#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <unistd.h>
#include <xxhash.h>

#include "lib/base/error.h"

#define MAGIC 0x31484c46u /* "FLH1" */
#define SUMMED (SEGMENT_HEADER - 8)

int segment_decode_entry(const void *entry, size_t n, struct segment_frame *f)
{
    struct cursor c;
    const void *record;
    size_t len;
    int rc = entry_open(entry, n, &c);

    if (rc != FLO_OK) {
        return rc;
    }
    f->entry = (struct wire_blob){entry, (uint32_t)n};
    f->records = (struct wire_blob){c.p, (uint32_t)c.n};
    rc = entry_next(&c, &record, &len);
    rc = rc == FLO_OK ? record_decode(record, len, &f->first) : rc;
    if (rc != FLO_OK || c.n == 0) {
        f->last = f->first;
        return rc;
    }
    while (rc == FLO_OK && c.n > 0) {
        rc = entry_next(&c, &record, &len);
    }
    return rc == FLO_OK ? record_decode(record, len, &f->last) : rc;
}

/* ---- Writing ------------------------------------------------------------------------------- */

static uint64_t hash_frame(const uint8_t *header, const uint8_t *entry)
{
    uint8_t bytes[16 + ENTRY_HEADER];

    memcpy(bytes, header, 16);
    memcpy(bytes + 16, entry, ENTRY_HEADER);
    return XXH3_64bits(bytes, sizeof bytes);
}

int segment_put_header(struct buf *out, struct moment start, uint64_t index)
{
    uint8_t h[SEGMENT_HEADER];

    store_u64(h, MAGIC);
    store_u64(h + 8, start.position.txid);
    store_u64(h + 16, start.position.checksum);
    store_u64(h + 24, index);
    store_u64(h + 32, (uint64_t)start.time_us);
    store_u64(h + SUMMED, XXH3_64bits(h, SUMMED));
    return buf_append(out, h, sizeof h);
}

int segment_put_frame(struct buf *out, const struct segment_frame *f)
{
    uint8_t h[SEGMENT_FRAME_HEADER];
    int rc = buf_reserve(out, sizeof h + f->entry.len);

    store_u64(h, f->index);
    store_u64(h + 8, (uint64_t)f->time_us);
    store_u64(h + 16, hash_frame(h, f->entry.data));
    rc = rc == FLO_OK ? buf_append(out, h, sizeof h) : rc;
    return rc == FLO_OK ? buf_append(out, f->entry.data, f->entry.len) : rc;
}

/* ---- Reading ------------------------------------------------------------------------------- */

int segment_open(struct segment *s, const char *path)
{
    uint8_t h[SEGMENT_HEADER];
    int rc;

    input_init(&s->in, open(path, O_RDONLY | O_NOFOLLOW | O_CLOEXEC), SEGMENT_HEADER);
    if (s->in.fd < 0) {
        return errno == ENOENT ? FLO_NOTFOUND : FLO_IO;
    }
    rc = read_at(s->in.fd, h, sizeof h, 0);
    if (rc == FLO_OK && (load_u64(h) != MAGIC || load_u64(h + SUMMED) != XXH3_64bits(h, SUMMED))) {
        rc = FLO_CORRUPT;
    }
    if (rc != FLO_OK) {
        segment_close(s);
        return rc;
    }
    s->start = (struct moment){{load_u64(h + 8), load_u64(h + 16)}, (int64_t)load_u64(h + 32)};
    s->index = load_u64(h + 24);
    return FLO_OK;
}

void segment_close(struct segment *s)
{
    if (s->in.fd >= 0) {
        close(s->in.fd);
    }
    input_close(&s->in);
    s->in.fd = -1;
}

int segment_next(struct segment *s, struct segment_frame *f)
{
    const uint8_t *p;
    size_t n;
    int rc = input_look(&s->in, SEGMENT_FRAME_HEADER + ENTRY_HEADER, &p);

    if (rc != FLO_OK) {
        return rc;
    }
    n = load_u32(p + SEGMENT_FRAME_HEADER + 4);
    if (load_u64(p + 16) != hash_frame(p, p + SEGMENT_FRAME_HEADER) ||
        n > INPUT_LOOK_MAX - SEGMENT_FRAME_HEADER) {
        return FLO_CORRUPT;
    }
    rc = input_look(&s->in, SEGMENT_FRAME_HEADER + n, &p);
    if (rc != FLO_OK || segment_decode_entry(p + SEGMENT_FRAME_HEADER, n, f) != FLO_OK) {
        return rc != FLO_OK ? rc : FLO_CORRUPT;
    }
    f->index = load_u64(p);
    f->time_us = (int64_t)load_u64(p + 8);
    input_skip(&s->in, SEGMENT_FRAME_HEADER + n);
    return FLO_OK;
}

int segment_follow(struct segment *s, struct position *at, struct segment_frame *f)
{
    int rc;

    while ((rc = segment_next(s, f)) == FLO_OK && f->first.kind == RECORD_TRANSACTION) {
        if (f->first.txid != at->txid + 1 || f->first.before != at->checksum) {
            return FLO_CORRUPT;
        }
        if (record_is_last(&f->last)) {
            *at = (struct position){f->last.txid, f->last.after};
            return FLO_OK;
        }
    }
    return rc == FLO_OK ? FLO_NOTFOUND : rc;
}
