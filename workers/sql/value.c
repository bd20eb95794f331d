/* Values as JSON; see value.h. */
#include "workers/sql/value.h"

#include <errno.h>
#include <inttypes.h>
#include <math.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/base/json_text.h"

#define EXACT_MAX ((INT64_C(1) << 53) - 1) /* each integer up to it is a double */

/* ---- To JSON ------------------------------------------------------------- */

static int put(struct buf *out, const char *text)
{
    return buf_append(out, text, strlen(text));
}

/* {"type":"00ff"} */
static int put_bytes(struct buf *out, const char *type, const uint8_t *p,
                     size_t n)
{
    static const char digits[] = "0123456789abcdef";
    char begin[16];
    int rc;

    snprintf(begin, sizeof begin, "{\"%s\":\"", type);
    rc = put(out, begin);
    if (rc == FLO_OK) {
        rc = buf_reserve(out, 2 * n);
    }
    if (rc != FLO_OK) {
        return rc;
    }
    for (size_t i = 0; i < n; i++) {
        out->data[out->len++] = (uint8_t)digits[p[i] >> 4];
        out->data[out->len++] = (uint8_t)digits[p[i] & 15];
    }
    return put(out, "\"}");
}

static int on_piece(const char *text, size_t n, void *data)
{
    return buf_append(data, text, n) == FLO_OK ? 0 : -1;
}

int sql_string_put(struct buf *out, const char *text, size_t n)
{
    if (json_text_plain(text, n) == n) {
        return buf_append(out, "\"", 1) == FLO_OK && buf_append(out, text, n) == FLO_OK ? buf_append(out, "\"", 1) : FLO_TOOBIG;
    }
    json_t *v = n <= out->max ? json_stringn(text, n) : NULL;
    int rc = v != NULL ? json_dump_callback(v, on_piece, out, JSON_ENCODE_ANY) : -1;

    json_decref(v);
    return rc == 0 ? FLO_OK : v == NULL && n <= out->max ? FLO_INVALID : FLO_TOOBIG;
}

int sql_text_put(struct buf *out, const char *text, size_t n)
{
    int rc = memchr(text, '\0', n) == NULL ? sql_string_put(out, text, n) : FLO_INVALID;

    return rc == FLO_INVALID ? put_bytes(out, "text", (const uint8_t *)text, n) : rc;
}

int sql_integer_put(struct buf *out, int64_t v)
{
    char text[48];

    if (v <= EXACT_MAX && v >= -EXACT_MAX) {
        return put(out, json_text_digits(v, text));
    }
    snprintf(text, sizeof text, "{\"integer\":\"%" PRId64 "\"}", v);
    return put(out, text);
}

int sql_real_put(struct buf *out, double v)
{
    char text[48];

    if (isinf(v)) {
        return put(out, v > 0 ? "{\"real\":\"Inf\"}" : "{\"real\":\"-Inf\"}");
    }
    snprintf(text, sizeof text, "%.17g", v);
    if (strpbrk(text, ".e") == NULL) {
        strcat(text, ".0");
    }
    return put(out, text);
}

int sql_value_put(struct buf *out, sqlite3_stmt *st, int i)
{
    const void *p;

    switch (sqlite3_column_type(st, i)) {
        case SQLITE_INTEGER:
            return sql_integer_put(out, sqlite3_column_int64(st, i));
        case SQLITE_FLOAT:
            return sql_real_put(out, sqlite3_column_double(st, i));
        case SQLITE_TEXT:
            p = sqlite3_column_text(st, i);
            return p != NULL ? sql_text_put(out, p, (size_t)sqlite3_column_bytes(st, i))
                             : FLO_NOMEM;
        case SQLITE_BLOB:
            p = sqlite3_column_blob(st, i);
            return put_bytes(out, "blob", p, (size_t)sqlite3_column_bytes(st, i));
        default:
            return put(out, "null");
    }
}

int sql_part_put(struct buf *out, sqlite3_stmt *st, int i, size_t offset, size_t n)
{
    bool is_text = sqlite3_column_type(st, i) == SQLITE_TEXT;
    const uint8_t *p = is_text ? sqlite3_column_text(st, i) : sqlite3_column_blob(st, i);

    return p != NULL ? put_bytes(out, is_text ? "text" : "blob", p + offset, n) : FLO_NOMEM;
}

/* ---- From JSON ----------------------------------------------------------- */

int sql_text_get(struct buf *out, const json_t *v)
{
    const json_t *hex = json_object_get(v, "text");
    size_t n = json_string_length(hex);
    int rc;

    if (json_is_string(v)) {
        return buf_append(out, json_string_value(v), json_string_length(v));
    }
    rc = n >= 2 ? buf_reserve(out, n / 2) : FLO_INVALID;
    if (rc != FLO_OK) {
        return rc;
    }
    if (sodium_hex2bin(out->data + out->len, n / 2, json_string_value(hex), n, NULL, NULL, NULL) != 0) {
        return FLO_INVALID;
    }
    out->len += n / 2;
    return FLO_OK;
}

static bool bind_bytes(sqlite3_stmt *st, int i, const char *hex, bool is_text)
{
    size_t n = strlen(hex);
    uint8_t *p = malloc(n / 2 + 1);

    if (p == NULL || sodium_hex2bin(p, n / 2, hex, n, NULL, NULL, NULL) != 0) {
        free(p);
        return false;
    }
    return (is_text ? sqlite3_bind_text64(st, i, (char *)p, n / 2, free, SQLITE_UTF8)
                    : sqlite3_bind_blob64(st, i, p, n / 2, free)) == SQLITE_OK;
}

static bool bind_integer(sqlite3_stmt *st, int i, const char *text)
{
    char *end;
    long long v;

    errno = 0;
    v = strtoll(text, &end, 10);
    return text[0] != '\0' && *end == '\0' && errno == 0 &&
           sqlite3_bind_int64(st, i, v) == SQLITE_OK;
}

static bool bind_real(sqlite3_stmt *st, int i, const char *text)
{
    bool negative = text[0] == '-';

    return strcmp(text + negative, "Inf") == 0 &&
           sqlite3_bind_double(st, i, negative ? -INFINITY : INFINITY) == SQLITE_OK;
}

/* {"type":"text"} */
static bool bind_object(sqlite3_stmt *st, int i, const json_t *v)
{
    void *member = json_object_iter((json_t *)(uintptr_t)v);
    const char *type = json_object_iter_key(member);
    const char *text = json_string_value(json_object_iter_value(member));

    if (json_object_size(v) != 1 || text == NULL) {
        return false;
    }
    if (strcmp(type, "integer") == 0) {
        return bind_integer(st, i, text);
    }
    if (strcmp(type, "real") == 0) {
        return bind_real(st, i, text);
    }
    return (strcmp(type, "blob") == 0 || strcmp(type, "text") == 0) &&
           bind_bytes(st, i, text, type[0] == 't');
}

bool sql_value_bind(sqlite3_stmt *st, int i, const json_t *v)
{
    switch (json_typeof(v)) {
        case JSON_NULL:
            return sqlite3_bind_null(st, i) == SQLITE_OK;
        case JSON_TRUE:
        case JSON_FALSE:
            return sqlite3_bind_int(st, i, json_is_true(v)) == SQLITE_OK;
        case JSON_INTEGER:
            return sqlite3_bind_int64(st, i, json_integer_value(v)) == SQLITE_OK;
        case JSON_REAL:
            return sqlite3_bind_double(st, i, json_real_value(v)) == SQLITE_OK;
        case JSON_STRING:
            return sqlite3_bind_text64(st, i, json_string_value(v), json_string_length(v),
                                       SQLITE_TRANSIENT, SQLITE_UTF8) == SQLITE_OK;
        case JSON_OBJECT:
            return bind_object(st, i, v);
        default:
            return false;
    }
}
