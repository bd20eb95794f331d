/* See output.h. */
#include "workers/changes/output.h"

#include <sodium.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/base/fileio.h"
#include "workers/sql/value.h"

#define WRITE_BYTES (32u << 10)
#define SLICE_BYTES 4096 /* of a value, converted at once */

void output_init(struct output *o, int fd)
{
    *o = (struct output){.fd = fd};
    buf_init(&o->frames, WRITE_BYTES + CHANGES_FRAME_HEADER + CHANGES_FRAME_MAX);
    buf_init(&o->scratch, sizeof "\\u0000" * SLICE_BYTES);
}

void output_close(struct output *o)
{
    buf_close(&o->frames);
    buf_close(&o->scratch);
}

static void keep_error(struct output *o, int rc)
{
    if (o->rc == FLO_OK) {
        o->rc = rc;
    }
}

/* ---- Frames -------------------------------------------------------------------------------- */

int output_flush(struct output *o)
{
    if (o->rc == FLO_OK && write_all(o->fd, o->frames.data, o->frames.len) != FLO_OK) {
        o->rc = FLO_SHUTDOWN;
    }
    o->frames.len = 0;
    return o->rc;
}

static void put_frame(struct output *o)
{
    const struct changes_frame f = {FLO_OK, o->place, {o->pending, o->n_pending}};

    if (o->rc == FLO_OK) {
        o->rc = changes_frame_put(&o->frames, &f);
    }
    if (o->frames.len >= WRITE_BYTES) {
        output_flush(o);
    }
}

static void put_bytes(struct output *o, const void *bytes, size_t n)
{
    for (size_t at = 0, part; at < n; at += part) {
        if (o->n_pending == sizeof o->pending) {
            o->place.n_bytes += o->n_pending;
            if (o->place.n_bytes > o->skip_bytes) {
                put_frame(o);
            }
            o->n_pending = 0;
        }
        part = sizeof o->pending - o->n_pending;
        part = n - at < part ? n - at : part;
        memcpy(o->pending + o->n_pending, (const uint8_t *)bytes + at, part);
        o->n_pending += (uint32_t)part;
    }
}

void output_arrive(struct output *o, const struct changes_place *place)
{
    o->place = *place;
    put_frame(o);
    o->skip_bytes = o->n_pending = 0;
}

void output_note(struct output *o, int code, const char *bytes, uint32_t n)
{
    const struct changes_frame f = {.code = code, .bytes = {(const uint8_t *)bytes, n}};

    keep_error(o, changes_frame_put(&o->frames, &f));
    output_flush(o);
}

void output_fail(struct output *o, int code, const char *why)
{
    o->rc = FLO_OK;
    output_note(o, code, why, (uint32_t)strlen(why));
}

/* ---- Values -------------------------------------------------------------------------------- */

void output_text(struct output *o, const char *text)
{
    put_bytes(o, text, strlen(text));
}

void output_hex(struct output *o, const uint8_t *bytes, size_t n)
{
    char digits[2 * SLICE_BYTES + 1];

    for (size_t at = 0; at < n; at += SLICE_BYTES) {
        size_t part = n - at < SLICE_BYTES ? n - at : SLICE_BYTES;

        put_bytes(o, sodium_bin2hex(digits, sizeof digits, bytes + at, part), 2 * part);
    }
}

static bool is_plain(const uint8_t *text, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        if (text[i] < ' ' || text[i] > '~' || text[i] == '"' || text[i] == '\\') {
            return false;
        }
    }
    return true;
}

enum escaping { ONLY_CHECK, WRITE };

/* The inside of a JSON string. False: the text is not UTF-8, or has a U+0000. */
static bool escape(struct output *o, const uint8_t *text, size_t n, enum escaping how)
{
    for (size_t at = 0, part; at < n && o->rc == FLO_OK; at += part) {
        int rc;

        part = n - at < SLICE_BYTES ? n - at : SLICE_BYTES;
        while (at + part < n && part > SLICE_BYTES - 3 && (text[at + part] & 0xc0) == 0x80) {
            part--; /* a slice must not end inside a character */
        }
        o->scratch.len = 0;
        rc = sql_string_put(&o->scratch, (const char *)text + at, part);
        if (rc == FLO_INVALID || memchr(text + at, '\0', part) != NULL) {
            return false;
        }
        keep_error(o, rc);
        if (rc == FLO_OK && how == WRITE) {
            put_bytes(o, o->scratch.data + 1, o->scratch.len - 2);
        }
    }
    return true;
}

/* False as above, and then nothing was written. */
static bool put_string(struct output *o, const uint8_t *text, size_t n)
{
    bool needs_escapes = !is_plain(text, n);

    if (needs_escapes && !escape(o, text, n, ONLY_CHECK)) {
        return false;
    }
    output_text(o, "\"");
    if (needs_escapes) {
        keep_error(o, escape(o, text, n, WRITE) ? FLO_OK : FLO_NOMEM);
    } else {
        put_bytes(o, text, n);
    }
    output_text(o, "\"");
    return true;
}

void output_name(struct output *o, const char *name)
{
    if (put_string(o, (const uint8_t *)name, strlen(name))) {
        return;
    }
    output_text(o, "\"");
    for (const uint8_t *c = (const uint8_t *)name; *c != '\0'; c++) {
        if (!escape(o, c, 1, WRITE)) {
            output_text(o, "\\ufffd");
        }
    }
    output_text(o, "\"");
}

void output_integer(struct output *o, int64_t integer)
{
    o->scratch.len = 0;
    keep_error(o, sql_integer_put(&o->scratch, integer));
    put_bytes(o, o->scratch.data, o->scratch.len);
}

void output_value(struct output *o, const struct row_value *v)
{
    if (v->type == SQLITE_NULL) {
        output_text(o, "null");
    } else if (v->type == SQLITE_INTEGER) {
        output_integer(o, v->integer);
    } else if (v->type == SQLITE_FLOAT) {
        o->scratch.len = 0;
        keep_error(o, sql_real_put(&o->scratch, v->real));
        put_bytes(o, o->scratch.data, o->scratch.len);
    } else if (v->type == SQLITE_BLOB || !put_string(o, v->bytes, v->n)) {
        output_text(o, v->type == SQLITE_BLOB ? "{\"blob\":\"" : "{\"text\":\"");
        output_hex(o, v->bytes, v->n);
        output_text(o, "\"}");
    }
}
