/* The bytes of raft's journal; see journal_bytes.h. */
#include "daemon/journal/journal_bytes.h"

#include <string.h>
#include <xxhash.h>

#include "lib/base/error.h"

#define KIND_AT 8 /* what is hashed begins there */
#define NUMBER_AT 16
#define LENGTH_AT 24

static const char magic[8] = {'F', 'L', 'O', 'J', 'R', 'N', 'L', '1'};

/* ---- Reading ------------------------------------------------------------------------ */

bool journal_read_head(const void *file, size_t size, uint64_t *salt)
{
    const uint8_t *p = file;

    if (size < JOURNAL_HEAD || memcmp(p, magic, sizeof magic) != 0) {
        return false;
    }
    *salt = load_u64(p + 8);
    return true;
}

bool frame_read(const void *file, size_t size, size_t at, uint64_t salt,
                struct frame *out)
{
    const uint8_t *p = (const uint8_t *)file + at;
    size_t room = size - at;
    uint64_t len;

    if (room < FRAME_HEAD) {
        return false;
    }
    len = load_u64(p + LENGTH_AT);
    if (len > FRAME_BODY_MAX || len > room - FRAME_HEAD ||
        XXH3_64bits_withSeed(p + KIND_AT, FRAME_HEAD - KIND_AT + len, salt + at) !=
            load_u64(p)) {
        return false;
    }
    out->kind = load_u32(p + KIND_AT);
    out->number = load_u64(p + NUMBER_AT);
    out->body = cursor_of(p + FRAME_HEAD, len);
    out->end = at + FRAME_HEAD + (len + 7) / 8 * 8;
    out->end = out->end < size ? out->end : size;
    return true;
}

bool frame_is_behind(const void *file, size_t size, size_t at, uint64_t salt,
                     uint64_t number)
{
    const uint8_t *p = file;
    struct frame f;

    for (at += 8; at + FRAME_HEAD <= size; at += 8) {
        /* Hashing is for what looks like a frame. */
        if (load_u64(p + at + KIND_AT) - 1 < FRAME_SNAPSHOT &&
            load_u64(p + at + NUMBER_AT) > number &&
            frame_read(file, size, at, salt, &f)) {
            return true;
        }
    }
    return false;
}

void journal_get_snapshot(struct cursor *c, struct journal_snapshot *out)
{
    *out = (struct journal_snapshot){.index = cursor_u64(c)};
    if (out->index != 0) {
        out->term = cursor_u64(c);
        out->conf_index = cursor_u64(c);
        out->conf_len = cursor_u64(c);
        out->data_len = cursor_u64(c);
        out->conf = cursor_bytes(c, out->conf_len);
        out->data = cursor_bytes(c, out->data_len);
    }
}

/* ---- Writing ------------------------------------------------------------------------- */

void journal_put_head(uint8_t out[JOURNAL_HEAD], uint64_t salt)
{
    memcpy(out, magic, sizeof magic);
    store_u64(out + 8, salt);
}

int journal_put_snapshot(struct buf *out, const struct journal_snapshot *s)
{
    int rc = buf_put_u64(out, s->index);

    if (s->index == 0) {
        return rc;
    }
    rc = rc != FLO_OK ? rc : buf_put_u64(out, s->term);
    rc = rc != FLO_OK ? rc : buf_put_u64(out, s->conf_index);
    rc = rc != FLO_OK ? rc : buf_put_u64(out, s->conf_len);
    rc = rc != FLO_OK ? rc : buf_put_u64(out, s->data_len);
    rc = rc != FLO_OK ? rc : buf_append(out, s->conf, s->conf_len);
    return rc != FLO_OK ? rc : buf_append(out, s->data, s->data_len);
}

int frame_begin(struct buf *out, size_t *begin)
{
    static const uint8_t head[FRAME_HEAD];

    *begin = out->len;
    return buf_append(out, head, sizeof head);
}

int frame_end(struct buf *out, size_t begin, enum frame_kind kind, uint64_t number,
              uint64_t seed)
{
    size_t len = out->len - begin - FRAME_HEAD;
    int rc = buf_pad(out, 8);
    uint8_t *p = out->data + begin;

    if (rc == FLO_OK) {
        store_u64(p + KIND_AT, kind);
        store_u64(p + NUMBER_AT, number);
        store_u64(p + LENGTH_AT, len);
        store_u64(p, XXH3_64bits_withSeed(p + KIND_AT, FRAME_HEAD - KIND_AT + len, seed));
    }
    return rc;
}
