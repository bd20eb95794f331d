/* A record is the size of its header, a serial type for each field, and then the fields. */
#include "lib/btree/record.h"

#include <errno.h>
#include <fcntl.h>
#include <math.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "lib/history/io.h"

#define HEAP_BYTES_MAX (4u << 20)
#define VARINT_BYTES_MAX 9

enum { SERIAL_NULL = 0, SERIAL_REAL = 7, SERIAL_ONE = 9, SERIAL_BLOB = 12 };

static void room_close(struct room *room)
{
    if (room->size > HEAP_BYTES_MAX) {
        munmap(room->data, room->size);
    } else {
        free(room->data);
    }
    *room = (struct room){0};
}

/* The content is not kept. */
static int room_reserve(struct room *room, const struct side *side, size_t size)
{
    if (size <= room->size) {
        return FLO_OK;
    }
    room_close(room);
    if (size <= HEAP_BYTES_MAX) {
        *room = (struct room){malloc(size), size};
        return room->data != NULL ? FLO_OK : FLO_NOMEM;
    }
    int fd = open_temporary(side->folder), rc = FLO_OK;

    if (fd < 0) {
        return fail_at(side->why, side->folder);
    }
    errno = posix_fallocate(fd, 0, (off_t)size); /* or a full disk would raise SIGBUS */
    void *data = errno == 0 ? mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0) : MAP_FAILED;

    if (data == MAP_FAILED) {
        rc = fail_at(side->why, side->folder);
    } else {
        *room = (struct room){data, size};
    }
    close(fd);
    return rc;
}

/* An overflow page is the next one's number, and then payload. */
static int read_chain(const struct side *side, uint32_t pgno, uint8_t *out, uint32_t n)
{
    uint8_t page[BTREE_PAGE_MAX];

    while (n > 0) {
        uint32_t part = n < side->usable - 4 ? n : side->usable - 4;
        int rc = side_read(side, pgno, page);

        if (rc != FLO_OK) {
            return rc;
        }
        out = mempcpy(out, page + 4, part);
        n -= part;
        pgno = load_u32_be(page);
    }
    return FLO_OK;
}

static int read_payload(struct room *room, const struct side *side, const struct cell *c)
{
    int rc = room_reserve(room, side, (size_t)c->n_payload + VARINT_BYTES_MAX);

    if (rc != FLO_OK) {
        return rc;
    }
    uint8_t *payload = room->data;

    memcpy(payload, c->local, c->n_local);
    memset(payload + c->n_payload, 0, VARINT_BYTES_MAX);
    return read_chain(side, c->overflow, payload + c->n_local, c->n_payload - c->n_local);
}

static struct row_value decode_field(uint64_t serial, const uint8_t *p, size_t n)
{
    if (serial >= SERIAL_BLOB) {
        return (struct row_value){.type = serial % 2 ? SQLITE_TEXT : SQLITE_BLOB, .bytes = p, .n = n};
    }
    uint64_t bits = n > 0 && p[0] >= 0x80 ? UINT64_MAX : serial == SERIAL_ONE;
    double real;

    for (size_t i = 0; i < n; i++) {
        bits = bits << 8 | p[i];
    }
    memcpy(&real, &bits, sizeof real);
    if (serial == SERIAL_NULL || serial > SERIAL_ONE || (serial == SERIAL_REAL && isnan(real))) {
        return (struct row_value){.type = SQLITE_NULL};
    }
    if (serial == SERIAL_REAL) {
        return (struct row_value){.type = SQLITE_FLOAT, .real = real};
    }
    return (struct row_value){.type = SQLITE_INTEGER, .integer = (int64_t)bits};
}

/* Returns the number of fields, or -1 if the record is malformed. */
static int decode_fields(const uint8_t *payload, size_t n, struct row_value *fields, unsigned max)
{
    static const uint8_t sizes[SERIAL_BLOB] = {0, 1, 2, 3, 4, 6, 8, 8};
    uint64_t n_header, serial;
    const uint8_t *p = btree_varint(payload, &n_header);
    unsigned i = 0;

    if (n_header > n) {
        return -1;
    }
    for (size_t at = n_header; i < max && p < payload + n_header; i++) {
        p = btree_varint(p, &serial);
        uint64_t size = serial < SERIAL_BLOB ? sizes[serial] : (serial - SERIAL_BLOB) / 2;

        if (size > n - at) {
            return -1;
        }
        fields[i] = decode_field(serial, payload + at, size);
        at += size;
    }
    return p <= payload + n_header ? (int)i : -1;
}

static uint8_t *put_utf8(uint8_t *out, uint32_t c)
{
    static const uint8_t first[] = {0, 0xc0, 0xe0, 0xf0};
    int more = (c >= 0x80) + (c >= 0x800) + (c >= 0x10000);

    *out++ = first[more] | c >> 6 * more;
    while (more-- > 0) {
        *out++ = 0x80 | (c >> 6 * more & 0x3f);
    }
    return out;
}

/* A lone surrogate becomes three bytes, so that different texts stay different. */
static uint8_t *convert_utf16(struct row_value *v, uint32_t encoding, uint8_t *start)
{
    uint16_t (*load)(const void *) = encoding == SQLITE_UTF16BE ? load_u16_be : load_u16;
    uint8_t *out = start;

    for (size_t i = 0; i + 2 <= v->n; i += 2) {
        uint32_t c = load(v->bytes + i);

        if ((c & 0xfc00) == 0xd800 && i + 4 <= v->n && (load(v->bytes + i + 2) & 0xfc00) == 0xdc00) {
            i += 2;
            c = 0x10000 + ((c & 0x3ff) << 10 | (load(v->bytes + i) & 0x3ff));
        }
        out = put_utf8(out, c);
    }
    v->bytes = start;
    v->n = out - start;
    return out;
}

static int decode(struct record *r, const struct scan *s, const struct layout *l)
{
    struct row_value *fields = r->values + l->shape.n_columns;
    int n_fields = decode_fields(r->payload.data, s->cell.n_payload, fields, l->n_fields);
    uint8_t *text = r->text.data;

    if (n_fields < 0 || s->page.is_index != l->is_without_rowid) {
        return side_damaged(s->side, s->page.pgno, "has an invalid record");
    }
    for (unsigned i = 0; i < l->shape.n_columns; i++) {
        const struct column *c = &l->columns[i];
        struct row_value *v = &r->values[i];

        if (c->is_rowid) {
            *v = (struct row_value){.type = SQLITE_INTEGER, .integer = s->cell.rowid};
        } else if (c->field >= (unsigned)n_fields) {
            *v = c->missing;
        } else if (c->is_real && fields[c->field].type == SQLITE_INTEGER) {
            *v = (struct row_value){.type = SQLITE_FLOAT, .real = (double)fields[c->field].integer};
        } else {
            *v = fields[c->field];
            if (v->type == SQLITE_TEXT && s->side->encoding != SQLITE_UTF8) {
                text = convert_utf16(v, s->side->encoding, text);
            }
        }
    }
    r->pgno = s->page.pgno;
    r->next_cell = s->next_cell;
    return FLO_OK;
}

int record_read(struct record *r, const struct scan *s, const struct layout *l)
{
    if (r->pgno == s->page.pgno && r->next_cell == s->next_cell) {
        return FLO_OK;
    }
    if (r->values == NULL) {
        r->values = calloc(l->shape.n_columns + l->n_fields, sizeof *r->values);
    }
    int rc = r->values != NULL ? read_payload(&r->payload, s->side, &s->cell) : FLO_NOMEM;

    if (rc == FLO_OK && s->side->encoding != SQLITE_UTF8) {
        rc = room_reserve(&r->text, s->side, (size_t)s->cell.n_payload / 2 * 3);
    }
    return rc == FLO_OK ? decode(r, s, l) : rc;
}

void record_close(struct record *r)
{
    free(r->values);
    room_close(&r->payload);
    room_close(&r->text);
}
