/* SQLite's values as libSQL's clients write them, and back; see hrana.h.
 *
 *   {"type":"null"}
 *   {"type":"integer","value":"12"}
 *   {"type":"float","value":2.5}       infinity is 1e999, which JavaScript reads as such
 *   {"type":"text","value":"tea"}
 *   {"type":"blob","base64":"AP8="}    taken with and without padding */
#include "workers/sql/hrana.h"

#include <errno.h>
#include <math.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "workers/sql/engine.h"
#include "workers/sql/value.h"

/* ---- To JSON --------------------------------------------------------------------------------- */

/* The bytes of the character at p; 0 if it is none in UTF-8 (RFC 3629, section 4). */
static size_t character_bytes(const uint8_t *p, size_t left)
{
    size_t n = p[0] < 0x80 ? 1 : p[0] < 0xc2 ? 0 : p[0] < 0xe0 ? 2 : p[0] < 0xf0 ? 3 : 4;
    uint8_t low = p[0] == 0xe0 ? 0xa0 : p[0] == 0xf0 ? 0x90 : 0x80;
    uint8_t high = p[0] == 0xed ? 0x9f : p[0] == 0xf4 ? 0x8f : 0xbf;

    if (n > left || p[0] > 0xf4 || (n > 1 && (p[1] < low || p[1] > high))) {
        return 0;
    }
    for (size_t i = 2; i < n; i++) {
        if ((p[i] & 0xc0) != 0x80) {
            return 0;
        }
    }
    return n;
}

int hrana_put_text(struct buf *out, const char *text, size_t n)
{
    int rc = sql_string_put(out, text, n);
    struct buf mended;

    if (rc != FLO_INVALID) {
        return rc;
    }
    buf_init(&mended, out->max);
    rc = FLO_OK;
    for (size_t at = 0; rc == FLO_OK && at < n;) {
        size_t bytes = character_bytes((const uint8_t *)text + at, n - at);

        rc = bytes > 0 ? buf_append(&mended, text + at, bytes) : buf_append(&mended, "\xef\xbf\xbd", 3);
        at += bytes > 0 ? bytes : 1;
    }
    rc = rc == FLO_OK ? sql_string_put(out, (const char *)mended.data, mended.len) : rc;
    buf_close(&mended);
    return rc;
}

static void put_text(struct sql_slot *k, const char *text, size_t n)
{
    sql_printed(k, text != NULL ? hrana_put_text(&k->body, text, n) : FLO_NOMEM);
}

void hrana_put_columns(struct sql_slot *k, sqlite3_stmt *st)
{
    sql_put(k, "[");
    for (int i = 0; i < sqlite3_column_count(st); i++) {
        const char *name = sqlite3_column_name(st, i), *type = sqlite3_column_decltype(st, i);

        sql_put(k, i > 0 ? ",{\"name\":" : "{\"name\":");
        put_text(k, name, name != NULL ? strlen(name) : 0);
        sql_put(k, type != NULL ? ",\"decltype\":" : ",\"decltype\":null");
        if (type != NULL) {
            put_text(k, type, strlen(type));
        }
        sql_put(k, "}");
    }
    sql_put(k, "]");
}

static void put_blob(struct sql_slot *k, const void *data, size_t n)
{
    size_t size = sodium_base64_encoded_len(n, sodium_base64_VARIANT_ORIGINAL);
    int rc;

    sql_put(k, "{\"type\":\"blob\",\"base64\":\"");
    rc = buf_reserve(&k->body, size);
    if (rc == FLO_OK && n > 0) {
        sodium_bin2base64((char *)k->body.data + k->body.len, size, data, n,
                          sodium_base64_VARIANT_ORIGINAL);
        k->body.len += size - 1;
    }
    sql_printed(k, rc);
    sql_put(k, "\"}");
}

static void put_value(struct sql_slot *k, sqlite3_stmt *st, int i)
{
    char text[80] = "{\"type\":\"null\"}";
    const void *p;
    double real;

    switch (sqlite3_column_type(st, i)) {
        case SQLITE_INTEGER:
            snprintf(text, sizeof text, "{\"type\":\"integer\",\"value\":\"%lld\"}",
                     sqlite3_column_int64(st, i));
            break;
        case SQLITE_FLOAT:
            real = sqlite3_column_double(st, i);
            snprintf(text, sizeof text, "{\"type\":\"float\",\"value\":%.17g%s}",
                     isinf(real) ? copysign(1, real) : real, isinf(real) ? "e999" : "");
            break;
        case SQLITE_TEXT:
            p = sqlite3_column_text(st, i);
            sql_put(k, "{\"type\":\"text\",\"value\":");
            put_text(k, p, (size_t)sqlite3_column_bytes(st, i));
            strcpy(text, "}");
            break;
        case SQLITE_BLOB:
            p = sqlite3_column_blob(st, i);
            put_blob(k, p, (size_t)sqlite3_column_bytes(st, i));
            return;
        default:
            break;
    }
    sql_put(k, text);
}

void hrana_put_row(struct sql_slot *k, sqlite3_stmt *st)
{
    sql_put(k, "[");
    for (int i = 0; i < sqlite3_column_count(st); i++) {
        sql_put(k, i > 0 ? "," : "");
        put_value(k, st, i);
    }
    sql_put(k, "]");
}

/* ---- From JSON ------------------------------------------------------------------------------- */

/* These return SQLITE_MISMATCH for what is no value. */

static int bind_integer(sqlite3_stmt *st, int i, const json_t *v)
{
    const char *text = json_string_value(v);
    char *end = NULL;
    long long n;

    errno = 0;
    n = text != NULL ? strtoll(text, &end, 10) : 0;
    return text != NULL && end != text && end == text + json_string_length(v) && errno == 0
               ? sqlite3_bind_int64(st, i, n)
               : SQLITE_MISMATCH;
}

static int bind_blob(sqlite3_stmt *st, int i, const json_t *v)
{
    const char *text = json_string_value(v);
    size_t n = json_string_length(v), bytes = 0;
    unsigned char *data;

    if (text == NULL) {
        return SQLITE_MISMATCH;
    }
    while (n > 0 && text[n - 1] == '=') {
        n--;
    }
    data = sqlite3_malloc64(n + 1);
    if (data == NULL) {
        return SQLITE_NOMEM;
    }
    if (sodium_base642bin(data, n + 1, text, n, NULL, &bytes, NULL,
                          sodium_base64_VARIANT_ORIGINAL_NO_PADDING) != 0) {
        sqlite3_free(data);
        return SQLITE_MISMATCH;
    }
    return sqlite3_bind_blob64(st, i, data, bytes, sqlite3_free);
}

static int bind_value(sqlite3_stmt *st, int i, const json_t *arg)
{
    const char *type = json_string_value(json_object_get(arg, "type"));
    const json_t *v = json_object_get(arg, "value");

    type = type != NULL ? type : "";
    if (strcmp(type, "text") == 0 && json_is_string(v)) {
        return sqlite3_bind_text64(st, i, json_string_value(v), json_string_length(v), SQLITE_STATIC,
                                   SQLITE_UTF8);
    }
    if (strcmp(type, "float") == 0 && json_is_number(v)) {
        return sqlite3_bind_double(st, i, json_number_value(v));
    }
    if (strcmp(type, "integer") == 0) {
        return bind_integer(st, i, v);
    }
    if (strcmp(type, "blob") == 0) {
        return bind_blob(st, i, json_object_get(arg, "base64"));
    }
    return strcmp(type, "null") == 0 ? sqlite3_bind_null(st, i) : SQLITE_MISMATCH;
}

/* A name may be given with its first character, such as ":", or without. */
static const json_t *find_named(const json_t *named, const char *parameter)
{
    const json_t *found = NULL;

    for (size_t i = 0; parameter != NULL && i < json_array_size(named); i++) {
        const json_t *arg = json_array_get(named, i);
        const char *name = json_string_value(json_object_get(arg, "name"));

        if (name != NULL && strcmp(name, parameter) == 0) {
            return json_object_get(arg, "value");
        }
        if (name != NULL && strcmp(name, parameter + 1) == 0) {
            found = json_object_get(arg, "value");
        }
    }
    return found;
}

int hrana_bind(struct sql_slot *k, sqlite3_stmt *st, const json_t *stmt)
{
    const json_t *args = json_object_get(stmt, "args"), *named = json_object_get(stmt, "named_args");
    size_t given = json_array_size(args);
    bool by_name = json_array_size(named) > 0;
    int n = sqlite3_bind_parameter_count(st);

    if (by_name && given > 0) {
        return sql_refuse(k, 400, "args_invalid", "", "give args or named_args, not both");
    }
    if (!by_name && given != (size_t)n) {
        return sql_refuse(k, 400, "args_invalid", "",
                          "the statement has %d parameters, and %zu values were given", n, given);
    }
    for (int i = 1; i <= n; i++) {
        const char *name = by_name ? sqlite3_bind_parameter_name(st, i) : NULL;
        const json_t *arg = by_name ? find_named(named, name) : json_array_get(args, (size_t)i - 1);
        int rc = bind_value(st, i, arg);

        if (rc == SQLITE_MISMATCH) {
            return sql_refuse(k, 400, "args_invalid", "", "parameter %d%s%s has no %svalue", i,
                              name != NULL ? " " : "", name != NULL ? name : "",
                              arg != NULL ? "valid " : "");
        }
        if (rc != SQLITE_OK) {
            return sql_note_error(k, rc);
        }
    }
    return SQLITE_OK;
}
