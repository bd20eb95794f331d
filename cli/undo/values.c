/* Between the stream's JSON and SQLite's values; see undo.h. */
#include <math.h>
#include <sodium.h>
#include <stdlib.h>
#include <string.h>
#include <xxhash.h>

#include "cli/sql/sql.h"
#include "cli/undo/undo.h"

/* ---- Binding. The static functions return SQLite's codes. ---------------------------------- */

/* SQLite's own conversion would replace lone surrogates, U+FFFE and U+FFFF. */
static int bind_utf16(sqlite3_stmt *stmt, int at, const uint8_t *utf8, size_t n)
{
    uint16_t *units = must(calloc(n + 1, sizeof *units));
    size_t n_units = 0;

    units[n_units++] = 0xfeff; /* SQLite removes one byte order mark, which must not be the text's */
    for (size_t i = 0; i < n;) {
        uint32_t c = utf8[i++];
        int n_more = (c >= 0xc0) + (c >= 0xe0) + (c >= 0xf0);

        for (c &= 0x7fu >> n_more; n_more > 0 && i < n; n_more--) {
            c = c << 6 | (utf8[i++] & 0x3f);
        }
        if (c > 0xffff) {
            units[n_units++] = (uint16_t)(0xd800 + ((c - 0x10000) >> 10));
            c = 0xdc00 + (c & 0x3ff);
        }
        units[n_units++] = (uint16_t)c;
    }
    return sqlite3_bind_text64(stmt, at, (char *)units, 2 * n_units, free, SQLITE_UTF16);
}

static int bind_text(const struct undo *u, sqlite3_stmt *stmt, int at, const void *text, size_t n)
{
    return u->is_utf16 ? bind_utf16(stmt, at, text, n)
                       : sqlite3_bind_text64(stmt, at, text, n, SQLITE_TRANSIENT, SQLITE_UTF8);
}

/* {"integer": "…"} and the like (doc/reference/http-sql.md). */
static int bind_tagged(const struct undo *u, sqlite3_stmt *stmt, int at, const char *type,
                       const char *text)
{
    size_t n = strlen(text) / 2;
    int rc = SQLITE_MISMATCH;
    uint8_t *bytes;

    if (strcmp(type, "integer") == 0) {
        return sqlite3_bind_int64(stmt, at, strtoll(text, NULL, 10));
    }
    if (strcmp(type, "real") == 0) {
        return sqlite3_bind_double(stmt, at, strtod(text, NULL));
    }
    bytes = must(malloc(n + 1));
    if (sodium_hex2bin(bytes, n, text, strlen(text), NULL, NULL, NULL) == 0) {
        rc = strcmp(type, "text") == 0 ? bind_text(u, stmt, at, bytes, n)
                                       : sqlite3_bind_blob64(stmt, at, bytes, n, SQLITE_TRANSIENT);
    }
    free(bytes);
    return rc;
}

static int bind_value(const struct undo *u, sqlite3_stmt *stmt, int at, json_t *v)
{
    void *tag = json_object_iter(v);

    if (json_is_null(v)) {
        return sqlite3_bind_null(stmt, at);
    }
    if (json_is_integer(v)) {
        return sqlite3_bind_int64(stmt, at, json_integer_value(v));
    }
    if (json_is_real(v)) {
        return sqlite3_bind_double(stmt, at, json_real_value(v));
    }
    if (json_is_string(v)) {
        return bind_text(u, stmt, at, json_string_value(v), json_string_length(v));
    }
    if (json_is_string(json_object_iter_value(tag))) {
        return bind_tagged(u, stmt, at, json_object_iter_key(tag),
                           json_string_value(json_object_iter_value(tag)));
    }
    return SQLITE_MISMATCH;
}

void undo_bind(struct undo *u, const char *sql, unsigned at, json_t *value)
{
    sqlite3_stmt *stmt = undo_compiled(u, sql);
    int rc = stmt != NULL ? bind_value(u, stmt, (int)at, value) : SQLITE_OK;

    if (rc != SQLITE_OK) {
        undo_refuse(u, "the node has sent a row with a missing or unusable value: %s", sqlite3_errstr(rc));
    }
}

/* ---- Reading ------------------------------------------------------------------------------- */

json_t *undo_value_of(sqlite3_stmt *row, int column)
{
    int type = sqlite3_column_type(row, column);
    const char *bytes;
    json_t *value;
    char *hex;
    size_t n;

    if (type == SQLITE_NULL) {
        return json_null();
    }
    if (type == SQLITE_INTEGER) {
        return must(json_integer(sqlite3_column_int64(row, column)));
    }
    if (type == SQLITE_FLOAT) {
        double real = sqlite3_column_double(row, column);

        return must(isinf(real) ? json_pack("{s:s}", "real", real > 0 ? "Inf" : "-Inf") : json_real(real));
    }
    bytes = type == SQLITE_TEXT ? (const void *)sqlite3_column_text(row, column) : sqlite3_column_blob(row, column);
    n = (size_t)sqlite3_column_bytes(row, column);
    if (type == SQLITE_TEXT && bytes != NULL && strlen(bytes) == n && (value = json_string(bytes)) != NULL) {
        return value;
    }
    hex = sql_hex(bytes != NULL ? bytes : "", n);
    value = must(json_pack("{s:s}", type == SQLITE_TEXT ? "text" : "blob", hex));
    free(hex);
    return value;
}

static int add_to_hash(const char *bytes, size_t n, void *hash)
{
    *(uint64_t *)hash = XXH64(bytes, n, *(uint64_t *)hash);
    return 0;
}

long long undo_digest(json_t *value)
{
    uint64_t hash = 0;

    if (value == NULL) {
        return 0;
    }
    must(json_dump_callback(value, add_to_hash, &hash, JSON_ENCODE_ANY | JSON_COMPACT) == 0 ? value : NULL);
    return (long long)(hash | 1);
}

long long undo_row_digest(const struct undo_table *t, json_t *row)
{
    uint64_t hash = 0;

    for (unsigned i = t->has_hidden_rowid; i < t->stored.n && row != NULL; i++) {
        const char *name = t->stored.of[i].name;
        long long digest = undo_find_column(&t->key, name) == NULL ? undo_digest(json_object_get(row, name)) : 0;

        hash = XXH64(&digest, sizeof digest, hash);
    }
    return row != NULL ? (long long)(hash | 1) : 0;
}

struct undo_change undo_change_of(json_t *event, json_t *change)
{
    json_t *before = json_object_get(change, "before"), *after = json_object_get(change, "after");

    return (struct undo_change){.json = change,
                                .images = {json_is_null(before) ? NULL : before, json_is_null(after) ? NULL : after},
                                .txid = (long long)txid_at(event, "txid"),
                                .is_repair = json_object_get(event, "schema_version") != NULL};
}

bool undo_is_of_table(json_t *change)
{
    const char *sql = json_text(change, "before", json_text(change, "after", ""));

    return sqlite3_strglob("CREATE TABLE *", sql) == 0;
}

bool undo_sets_column(const struct undo_change *c, const char *name)
{
    return c->images[AFTER] != NULL &&
           !json_equal(json_object_get(c->images[BEFORE], name), json_object_get(c->images[AFTER], name));
}
