/* Entries and records; the format is drawn in entry.h. */
#include "lib/format/entry.h"

#include <assert.h>
#include <lz4.h>
#include <stdlib.h>
#include <string.h>
#include <xxhash.h>

#include "lib/base/clock.h"
#include "lib/format/entry_impl.h"
#include "lib/base/error.h"
#include "lib/format/registry_table.h"
#include "lib/format/setting_lines.h"
#include "lib/format/wal.h"

#define ENTRY_MAGIC 0x31454c46u /* "FLE1" */
#define MEMBER_REMOVED 1u /* flag */

/* ---- Images ---------------------------------------------------------------- */

static int check_padding(struct cursor *c, size_t used)
{
    size_t n = pad8(used) - used;
    const uint8_t *p = cursor_bytes(c, n);
    size_t i;

    for (i = 0; p != NULL && i < n; i++) {
        if (p[i] != 0) {
            return FLO_CORRUPT;
        }
    }
    return p != NULL ? FLO_OK : FLO_CORRUPT;
}

static int parse_image(struct cursor *c, uint32_t page_size, struct image *im)
{
    const uint8_t *zero;
    uint32_t tail;

    im->pgno = cursor_u32(c);
    im->encoding = cursor_u8(c);
    zero = cursor_bytes(c, 3);
    im->stored = cursor_u32(c);
    tail = cursor_u32(c);
    if (c->bad || zero[0] != 0 || zero[1] != 0 || zero[2] != 0 || tail != 0 ||
        im->pgno == 0 || im->pgno == wal_lock_page(page_size)) {
        return FLO_CORRUPT;
    }
    if (im->encoding > ENCODING_LZ4_DIFFERENCE) {
        return FLO_VERSION;
    }
    if (im->encoding == ENCODING_RAW ? im->stored != page_size
                                     : im->stored >= page_size ||
                                           im->stored == 0) {
        return FLO_CORRUPT;
    }
    im->bytes = cursor_bytes(c, im->stored);
    return c->bad ? FLO_CORRUPT : check_padding(c, im->stored);
}

void page_xor(uint8_t *image, const uint8_t *before, uint32_t page_size)
{
    uint64_t __attribute__((vector_size(16))) a, b;

#pragma GCC unroll 4
    for (size_t i = 0; i < page_size; i += sizeof a) {
        memcpy(&a, image + i, sizeof a);
        memcpy(&b, before + i, sizeof b);
        a ^= b;
        memcpy(image + i, &a, sizeof a);
    }
}

int record_next_image(struct cursor *c, uint32_t page_size, uint32_t *pgno,
                      uint8_t *image, bool *difference)
{
    struct image im;
    int rc;

    if (c->n == 0 && !c->bad) {
        return FLO_NOTFOUND;
    }
    rc = parse_image(c, page_size, &im);
    if (rc != FLO_OK) {
        return rc;
    }
    if (im.encoding == ENCODING_RAW) {
        memcpy(image, im.bytes, page_size);
    } else if (LZ4_decompress_safe((const char *)im.bytes, (char *)image,
                                   (int)im.stored,
                                   (int)page_size) != (int)page_size) {
        return FLO_CORRUPT;
    }
    *pgno = im.pgno;
    *difference = im.encoding == ENCODING_LZ4_DIFFERENCE;
    return FLO_OK;
}

static int check_images(const struct record *r)
{
    struct cursor c = cursor_of(r->images.data, r->images.len);
    uint32_t last = 0;
    uint32_t i;

    for (i = 0; i < r->n_images; i++) {
        struct image im;
        int rc = parse_image(&c, r->page_size, &im);
        if (rc != FLO_OK) {
            return rc;
        }
        if (im.pgno <= last || im.pgno > r->n_pages) {
            return FLO_CORRUPT;
        }
        last = im.pgno;
    }
    return c.n == 0 ? FLO_OK : FLO_CORRUPT;
}

/* ---- Records --------------------------------------------------------------- */

static int decode_parcel(struct cursor *c, struct record *r)
{
    r->parcel_bytes = cursor_u64(c);
    r->parcel_records = cursor_u32(c);
    return cursor_u32(c) != 0 || c->bad || c->n != 0 || r->parcel_bytes == 0 ||
                   r->parcel_records == 0 || r->n_images != 0 || r->n_fragments != 1
               ? FLO_CORRUPT
               : FLO_OK;
}

static int decode_transaction(struct cursor *c, struct record *r, bool in_parcel)
{
    r->txid = cursor_u64(c);
    r->before = cursor_u64(c);
    r->after = cursor_u64(c);
    r->commit_id = cursor_u64(c);
    r->origin = cursor_u32(c);
    r->page_size = cursor_u32(c);
    r->n_pages = cursor_u32(c);
    r->n_images = cursor_u32(c);
    r->fragment = cursor_u32(c);
    r->n_fragments = cursor_u32(c);
    if (c->bad || r->txid == 0 || !page_size_valid(r->page_size) ||
        r->n_pages == 0 || r->fragment >= r->n_fragments) {
        return FLO_CORRUPT;
    }
    if (in_parcel) {
        return decode_parcel(c, r);
    }
    r->images = (struct wire_blob){.data = c->p, .len = (uint32_t)c->n};
    return check_images(r);
}

static int decode_name(struct cursor *c, size_t n, char *db)
{
    const uint8_t *name = cursor_bytes(c, n);

    if (name == NULL || n > DB_NAME_MAX || memchr(name, 0, n) != NULL) {
        return FLO_CORRUPT;
    }
    memcpy(db, name, n);
    db[n] = '\0';
    return check_padding(c, n);
}

int member_decode(struct cursor *c, struct member_record *m)
{
    struct member_record out = {.id = cursor_u32(c)};
    uint32_t flags = cursor_u32(c);
    const uint8_t *address;
    uint16_t n;

    out.identity = cursor_u64(c);
    n = cursor_u16(c);
    address = cursor_bytes(c, n);
    if (address == NULL || out.id == 0 || out.identity == 0 || n == 0 ||
        n > MEMBER_ADDRESS_MAX || memchr(address, 0, n) != NULL ||
        (flags & ~MEMBER_REMOVED) != 0) {
        return FLO_CORRUPT;
    }
    out.removed = (flags & MEMBER_REMOVED) != 0;
    memcpy(out.address, address, n);
    *m = out;
    return check_padding(c, n + 2u);
}

static bool lease_valid(const struct program_lease *lease)
{
    return program_name_valid(lease->name) && lease->number != 0 && (lease->node != 0 || lease->runner == 0) &&
           lease->grace_ms <= PROGRAM_GRACE_MAX_MS;
}

int program_lease_decode(struct cursor *c, struct program_lease *lease)
{
    struct program_lease out = {.number = cursor_u32(c)};
    const uint8_t *name;
    uint16_t n, flags;

    out.node = cursor_u32(c);
    out.runner = cursor_u64(c);
    out.grace_ms = cursor_u32(c);
    n = cursor_u16(c);
    flags = cursor_u16(c);
    out.is_stopped = flags == 1;
    name = cursor_bytes(c, n);
    if (name == NULL || n > PROGRAM_NAME_MAX || flags > 1) {
        return FLO_CORRUPT;
    }
    memcpy(out.name, name, n);
    if (strlen(out.name) != n || !lease_valid(&out) || check_padding(c, n) != FLO_OK) {
        return FLO_CORRUPT;
    }
    *lease = out;
    return FLO_OK;
}

int setting_text_decode(struct cursor *c, char *text, size_t size)
{
    uint64_t n = cursor_u64(c);
    const uint8_t *bytes = n < size ? cursor_bytes(c, n) : NULL;

    if (bytes == NULL || memchr(bytes, 0, n) != NULL) {
        return FLO_CORRUPT;
    }
    memcpy(text, bytes, n);
    text[n] = '\0';
    return check_padding(c, n);
}

static int decode_setting(struct cursor *c, struct record *r)
{
    char change[SETTING_CHANGE_BYTES];

    r->setting = *c;
    return setting_text_decode(c, change, sizeof change) == FLO_OK && setting_change_valid(change) ? FLO_OK : FLO_CORRUPT;
}

int registry_change_decode(struct cursor *c, struct registry_line *change)
{
    char text[REGISTRY_LINE_BYTES];
    struct cursor line;

    if (setting_text_decode(c, text, sizeof text) != FLO_OK) {
        return FLO_CORRUPT;
    }
    line = cursor_of(text, strlen(text));
    return registry_line_parse(&line, change) && line.n == 0 ? FLO_OK : FLO_CORRUPT;
}

static int decode_body(struct cursor *c, struct record *r, bool in_parcel)
{
    int rc = FLO_OK;

    if (r->kind == RECORD_MEMBER) {
        rc = r->db[0] == '\0' ? member_decode(c, &r->member) : FLO_CORRUPT;
    } else if (r->kind == RECORD_PROGRAM) {
        rc = r->db[0] == '\0' ? program_lease_decode(c, &r->lease) : FLO_CORRUPT;
    } else if (r->kind == RECORD_SETTING) {
        rc = r->db[0] == '\0' ? decode_setting(c, r) : FLO_CORRUPT;
    } else if (r->kind == RECORD_REGISTRY) {
        struct registry_line change;

        r->setting = *c;
        rc = r->db[0] == '\0' ? registry_change_decode(c, &change) : FLO_CORRUPT;
    } else if (!db_name_valid(r->db)) {
        rc = FLO_CORRUPT;
    } else if (r->kind == RECORD_TRANSACTION) {
        return decode_transaction(c, r, in_parcel);
    }
    return rc == FLO_OK && c->n != 0 ? FLO_CORRUPT : rc;
}

int record_decode(const void *data, size_t n, struct record *r)
{
    struct cursor c = cursor_of(data, n);
    struct record out = {0};
    uint32_t bytes = cursor_u32(&c);
    uint8_t kind = cursor_u8(&c);
    uint32_t author_bytes = 8U * cursor_u8(&c);
    uint16_t name = cursor_u16(&c);
    int rc;

    if (c.bad || bytes != n || n % 8 != 0 || author_bytes > c.n) {
        return FLO_CORRUPT;
    }
    if (kind < RECORD_TRANSACTION || kind > RECORD_REGISTRY) {
        return FLO_VERSION;
    }
    out.kind = kind == RECORD_PARCEL ? RECORD_TRANSACTION : (enum record_kind)kind;
    c.n -= author_bytes;
    out.author = (struct wire_blob){c.p + c.n, author_bytes};
    rc = author_bytes == 0 || out.kind == RECORD_TRANSACTION ? decode_name(&c, name, out.db) : FLO_CORRUPT;
    if (rc == FLO_OK) {
        rc = decode_body(&c, &out, kind == RECORD_PARCEL);
    }
    if (rc == FLO_OK) {
        *r = out;
    }
    return rc;
}

int record_put_header(struct buf *out, enum record_kind kind, const char *db)
{
    size_t n = strlen(db);
    int rc = buf_reserve(out, RECORD_HEADER + pad8(n));

    if (rc != FLO_OK) {
        return rc;
    }
    (void)buf_put_u32(out, (uint32_t)(RECORD_HEADER + pad8(n)));
    (void)buf_put_u8(out, (uint8_t)kind);
    (void)buf_put_u8(out, 0);
    (void)buf_put_u16(out, (uint16_t)n);
    (void)buf_append(out, db, n);
    while (n++ % 8 != 0) {
        (void)buf_put_u8(out, 0);
    }
    return FLO_OK;
}

int record_encode_simple(struct buf *out, enum record_kind kind, const char *db)
{
    if (!db_name_valid(db) || (kind != RECORD_CREATE && kind != RECORD_DROP)) {
        return FLO_INVALID;
    }
    return record_put_header(out, kind, db);
}

int member_encode(struct buf *out, const struct member_record *m)
{
    size_t n = strlen(m->address);
    size_t before = out->len;
    int rc;

    if (m->id == 0 || m->identity == 0 || n == 0 || n > MEMBER_ADDRESS_MAX) {
        return FLO_INVALID;
    }
    rc = buf_reserve(out, 16 + pad8(n + 2));
    if (rc != FLO_OK) {
        return rc;
    }
    (void)buf_put_u32(out, m->id);
    (void)buf_put_u32(out, m->removed ? MEMBER_REMOVED : 0);
    (void)buf_put_u64(out, m->identity);
    (void)buf_put_u16(out, (uint16_t)n);
    (void)buf_append(out, m->address, n);
    while ((out->len - before) % 8 != 0) {
        (void)buf_put_u8(out, 0);
    }
    return FLO_OK;
}

int program_lease_encode(struct buf *out, const struct program_lease *lease)
{
    size_t n = strlen(lease->name);
    int rc = buf_reserve(out, 24 + pad8(n));

    assert(lease_valid(lease));
    if (rc != FLO_OK) {
        return rc;
    }
    (void)buf_put_u32(out, lease->number);
    (void)buf_put_u32(out, lease->node);
    (void)buf_put_u64(out, lease->runner);
    (void)buf_put_u32(out, lease->grace_ms);
    (void)buf_put_u16(out, (uint16_t)n);
    (void)buf_put_u16(out, lease->is_stopped);
    (void)buf_append(out, lease->name, n);
    while (n++ % 8 != 0) {
        (void)buf_put_u8(out, 0);
    }
    return FLO_OK;
}

/* Stores the length of the record that begins at `start`; or, after an error, takes it back. */
static int end_record(struct buf *out, size_t start, int rc)
{
    if (rc == FLO_OK) {
        store_u32(out->data + start, (uint32_t)(out->len - start));
    } else {
        out->len = start;
    }
    return rc;
}

int record_encode_member(struct buf *out, const struct member_record *m)
{
    size_t start = out->len;
    int rc = record_put_header(out, RECORD_MEMBER, "");

    return end_record(out, start, rc == FLO_OK ? member_encode(out, m) : rc);
}

int record_encode_program(struct buf *out, const struct program_lease *lease)
{
    size_t start = out->len;
    int rc = record_put_header(out, RECORD_PROGRAM, "");

    return end_record(out, start, rc == FLO_OK ? program_lease_encode(out, lease) : rc);
}

int setting_text_encode(struct buf *out, const char *text)
{
    static const uint8_t zeros[8];
    size_t n = strlen(text);
    int rc = buf_reserve(out, 8 + pad8(n));

    if (rc == FLO_OK) {
        (void)buf_put_u64(out, n);
        (void)buf_append(out, text, n);
        (void)buf_append(out, zeros, pad8(n) - n);
    }
    return rc;
}

int record_encode_setting(struct buf *out, const char *change)
{
    size_t start = out->len;
    int rc = record_put_header(out, RECORD_SETTING, "");

    assert(setting_change_valid(change));
    return end_record(out, start, rc == FLO_OK ? setting_text_encode(out, change) : rc);
}

int record_encode_registry(struct buf *out, const char *change)
{
    size_t start = out->len;
    int rc = record_put_header(out, RECORD_REGISTRY, "");

    return end_record(out, start, rc == FLO_OK ? setting_text_encode(out, change) : rc);
}

/* ---- Entries --------------------------------------------------------------- */

void entry_head(const void *records, size_t n, uint32_t n_records, uint32_t format,
                uint8_t out[ENTRY_HEADER])
{
    assert(n % 8 == 0 && n <= UINT32_MAX - ENTRY_HEADER);
    store_u32(out, ENTRY_MAGIC);
    store_u32(out + 4, (uint32_t)(ENTRY_HEADER + n));
    store_u32(out + 8, n_records);
    store_u32(out + 12, format);
    store_u64(out + 16, XXH3_64bits(records, n));
}

static size_t time_bytes(uint32_t format)
{
    return format >= ENTRY_FORMAT_TIME ? 8 : 0;
}

static int wrap_at(int64_t time_us, const void *records, size_t n, uint32_t n_records, uint32_t format,
                   void **entry, size_t *entry_n)
{
    size_t before = time_bytes(format);
    uint8_t *p = malloc(ENTRY_HEADER + before + n);

    if (p == NULL) {
        return FLO_NOMEM;
    }
    if (before > 0) {
        store_u64(p + ENTRY_HEADER, (uint64_t)time_us);
    }
    memcpy(p + ENTRY_HEADER + before, records, n);
    entry_head(p + ENTRY_HEADER, before + n, n_records, format, p);
    *entry = p;
    *entry_n = ENTRY_HEADER + before + n;
    return FLO_OK;
}

int entry_wrap(const void *records, size_t n, uint32_t n_records, uint32_t format,
               void **entry, size_t *entry_n)
{
    return wrap_at(wall_us(), records, n, n_records, format, entry, entry_n);
}

int entry_of_part(const void *joint, const void *record, size_t n, void **entry, size_t *entry_n)
{
    return wrap_at(entry_time_us(joint, ENTRY_HEADER + 8), record, n, 1, ENTRY_FORMAT_JOINT, entry, entry_n);
}

bool entry_is_joint(struct cursor c)
{
    struct record first, second;
    const void *a, *b;
    size_t a_n, b_n;

    return entry_next(&c, &a, &a_n) == FLO_OK && entry_next(&c, &b, &b_n) == FLO_OK &&
           record_decode(a, a_n, &first) == FLO_OK && record_decode(b, b_n, &second) == FLO_OK &&
           strcmp(first.db, second.db) != 0;
}

uint32_t entry_format(const void *data, size_t n)
{
    return n >= ENTRY_HEADER && load_u32(data) == ENTRY_MAGIC
               ? load_u32((const uint8_t *)data + 12)
               : 0;
}

int64_t entry_time_us(const void *data, size_t n)
{
    bool has_one = time_bytes(entry_format(data, n)) > 0 && n >= ENTRY_HEADER + 8;

    return has_one ? (int64_t)(load_u64((const uint8_t *)data + ENTRY_HEADER) & INT64_MAX) : 0;
}

static int count_records(struct cursor c, uint32_t expected)
{
    const void *record;
    uint32_t found = 0;
    size_t n;
    int rc;

    while ((rc = entry_next(&c, &record, &n)) == FLO_OK) {
        found++;
    }
    return rc == FLO_NOTFOUND && found == expected ? FLO_OK : FLO_CORRUPT;
}

static int open_entry(const void *data, size_t n, bool checks_hash, struct cursor *c)
{
    struct cursor in = cursor_of(data, n);
    uint32_t magic = cursor_u32(&in);
    uint32_t bytes = cursor_u32(&in);
    uint32_t records = cursor_u32(&in);
    uint32_t format = cursor_u32(&in);
    uint64_t hash = cursor_u64(&in);
    int rc;

    if (in.bad) {
        return FLO_CORRUPT;
    }
    if (magic != ENTRY_MAGIC) {
        return FLO_VERSION;
    }
    if (bytes != n || n % 8 != 0 || format == 0 || records == 0 ||
        (checks_hash && XXH3_64bits(in.p, in.n) != hash)) {
        return FLO_CORRUPT;
    }
    if (format > ENTRY_FORMAT) {
        return FLO_VERSION;
    }
    cursor_bytes(&in, time_bytes(format));
    rc = count_records(in, records);
    if (rc == FLO_OK) {
        *c = in;
    }
    return rc;
}

int entry_open(const void *data, size_t n, struct cursor *c)
{
    return open_entry(data, n, true, c);
}

int entry_peek(const void *data, size_t n, struct cursor *c)
{
    return open_entry(data, n, false, c);
}

int entry_next(struct cursor *c, const void **record, size_t *n)
{
    uint32_t bytes;

    if (c->n == 0 && !c->bad) {
        return FLO_NOTFOUND;
    }
    if (c->bad || c->n < RECORD_HEADER) {
        return FLO_CORRUPT;
    }
    bytes = load_u32(c->p);
    if (bytes < RECORD_HEADER || bytes % 8 != 0 || bytes > c->n) {
        return FLO_CORRUPT;
    }
    *record = cursor_bytes(c, bytes);
    *n = bytes;
    return FLO_OK;
}
