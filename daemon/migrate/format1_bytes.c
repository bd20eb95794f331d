/* The bytes of data format 1; see format1.h. */
#include <string.h>

#include "lib/base/error.h"
#include "daemon/journal/configuration.h"
#include "daemon/migrate/format1_impl.h"

#define SEGMENT_HEAD 8
#define BATCH_HEAD 16 /* two checksums and the count */
#define ENTRIES_MAX (1u << 20)
#define CONFIGURATION_MAX (1u << 20)

/* Polynomial 04c11db7, the highest bit first, from 0. */
uint32_t format1_crc(const uint8_t *p, size_t n)
{
    static uint32_t table[256];
    uint32_t sum = 0;

    for (uint32_t i = 0; table[255] == 0 && i < 256; i++) {
        uint32_t c = i << 24;
        for (int bit = 0; bit < 8; bit++) {
            c = c << 1 ^ (c >> 31 ? 0x04c11db7 : 0);
        }
        table[i] = c;
    }
    for (size_t i = 0; i < n; i++) {
        sum = sum << 8 ^ table[sum >> 24 ^ p[i]];
    }
    return sum;
}

/* ---- Segments -------------------------------------------------------------------------- */

struct batch
{
    uint64_t n;
    struct cursor heads; /* of the entries */
    const uint8_t *data;
    size_t data_len, end;
};

static bool read_batch(const uint8_t *file, size_t size, size_t at, struct batch *out)
{
    struct cursor c = cursor_of(file + at, size - at);
    uint32_t head_crc = cursor_u32(&c);
    uint32_t data_crc = cursor_u32(&c);
    const uint8_t *head = c.p;

    *out = (struct batch){.n = cursor_u64(&c)};
    if (c.bad || out->n == 0 || out->n > ENTRIES_MAX || out->n * 16 > c.n ||
        format1_crc(head, 8 + out->n * 16) != head_crc) {
        return false;
    }
    out->heads = cursor_of(cursor_bytes(&c, out->n * 16), out->n * 16);
    for (uint64_t i = 0; i < out->n; i++) {
        out->data_len += load_u32(out->heads.p + i * 16 + 12);
    }
    out->data = cursor_bytes(&c, out->data_len);
    out->end = size - c.n;
    return !c.bad && format1_crc(out->data, out->data_len) == data_crc;
}

static int add_batch(struct batch *b, uint8_t *file, struct format1_entries *out)
{
    uint8_t *data = file + (b->data - file);

    if (out->n + b->n > out->cap) {
        size_t cap = (out->n + b->n) * 2;
        struct raft_entry *more = raft_realloc(out->e, cap * sizeof *more);
        if (more == NULL) {
            return FLO_NOMEM;
        }
        out->e = more;
        out->cap = cap;
    }
    for (uint64_t i = 0; i < b->n; i++) {
        struct raft_entry e = {.term = cursor_u64(&b->heads), .batch = file};
        e.type = (enum raft_entry_type)(cursor_u32(&b->heads) & 0xff);
        e.buf = (struct raft_buffer){.base = data, .len = cursor_u32(&b->heads)};
        data += e.buf.len;
        out->e[out->n++] = e;
    }
    return FLO_OK;
}

int format1_segment(uint8_t *file, size_t size, struct format1_entries *out, size_t *end)
{
    struct batch b;
    int rc = FLO_OK;

    if (size < SEGMENT_HEAD || load_u64(file) != 1) {
        return FLO_CORRUPT;
    }
    *end = SEGMENT_HEAD;
    while (rc == FLO_OK && read_batch(file, size, *end, &b)) {
        rc = add_batch(&b, file, out);
        *end = b.end;
    }
    return rc;
}

bool format1_batch_is_behind(const uint8_t *file, size_t size, size_t at)
{
    struct batch b;

    for (at += 8; at + BATCH_HEAD <= size; at += 8) {
        /* Hashing is for what looks like a batch. */
        if (load_u64(file + at + 8) - 1 < ENTRIES_MAX && read_batch(file, size, at, &b)) {
            return true;
        }
    }
    return false;
}

/* ---- Metadata ---------------------------------------------------------------------------- */

int format1_meta(const uint8_t *file, size_t size, struct raft_snapshot *out)
{
    struct cursor c = cursor_of(file, size);
    uint64_t format = cursor_u64(&c);
    uint64_t sum = cursor_u64(&c);
    uint64_t index = cursor_u64(&c);
    uint64_t n = cursor_u64(&c);

    if (c.bad || format != 1 || n == 0 || n > CONFIGURATION_MAX || n > c.n ||
        format1_crc(file + 16, 16 + n) != (uint32_t)sum) {
        return FLO_CORRUPT;
    }
    out->configuration_index = index;
    return configuration_decode(c.p, n, &out->configuration) == FLO_OK ? FLO_OK : FLO_CORRUPT;
}

int format1_metadata(const uint8_t *file, size_t size, uint64_t *version,
                     struct journal_content *out)
{
    struct cursor c = cursor_of(file, size);
    uint64_t format = cursor_u64(&c);
    uint64_t this_version = cursor_u64(&c);

    if (size < 32) {
        return FLO_OK; /* its node was killed while it wrote: the other one counts */
    }
    if (size > 32 || (format != 1 && format != 2) || this_version == 0) {
        return FLO_CORRUPT;
    }
    if (this_version > *version) {
        *version = this_version;
        out->term = cursor_u64(&c);
        out->vote = cursor_u64(&c);
    }
    return FLO_OK;
}
