/* Entries as JSON; see kv_entry.h. */
#include "workers/kv/kv_entry.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "workers/sql/slot.h"

/* ---- Bodies -------------------------------------------------------------- */

static bool bad(struct sql_answer *a, const char *field, const char *message)
{
    sql_answer_error(a, 400, "bad_request", field, message);
    return false;
}

/* A member that is text; *text stays NULL if it is missing and may be. */
static bool get_text(const json_t *object, const char *name, bool needed,
                     const char **text, size_t *n, struct sql_answer *a)
{
    const json_t *v = json_object_get(object, name);

    if (v == NULL && !needed) {
        return true;
    }
    if (v == NULL) {
        return bad(a, name, "missing: it must be a string");
    }
    if (!json_is_string(v)) {
        return bad(a, name, "it must be a string");
    }
    if (strlen(json_string_value(v)) != json_string_length(v)) {
        return bad(a, name, "it must not contain U+0000");
    }
    *text = json_string_value(v);
    *n = json_string_length(v);
    return true;
}

static bool get_members(struct kv_body *b, bool needs_key, struct sql_answer *a)
{
    char message[64];

    if (!json_is_object(b->json)) {
        return bad(a, "body", "it must be a JSON object");
    }
    if (!get_text(b->json, "key", needs_key, &b->key, &b->key_n, a) ||
        !get_text(b->json, "value", true, &b->value, &b->value_n, a)) {
        return false;
    }
    if (b->key != NULL && (b->key_n == 0 || b->key_n > KV_KEY_MAX)) {
        snprintf(message, sizeof message, "it must have 1 to %d bytes",
                 KV_KEY_MAX);
        return bad(a, "key", message);
    }
    return true;
}

bool kv_body_parse(struct wire_blob raw, bool needs_key, struct kv_body *b,
                   struct sql_answer *a)
{
    json_error_t error;
    char message[sizeof error.text + 64];

    memset(b, 0, sizeof *b);
    b->json = json_loadb((const char *)raw.data, raw.len,
                         JSON_REJECT_DUPLICATES | JSON_ALLOW_NUL |
                             JSON_DECODE_ANY,
                         &error);
    if (b->json == NULL) {
        snprintf(message, sizeof message, "invalid JSON: line %d, column %d: %s",
                 error.line, error.column, error.text);
        return bad(a, "body", message);
    }
    if (!get_members(b, needs_key, a)) {
        json_decref(b->json);
        return false;
    }
    return true;
}

/* ---- Entries ------------------------------------------------------------- */

/* What another program wrote may be no text at all. */
static json_t *column_text(sqlite3_stmt *st, int i)
{
    const char *text = (const char *)sqlite3_column_text(st, i);
    int n = sqlite3_column_bytes(st, i);
    json_t *v = NULL;

    if (text != NULL && n <= (int)KV_ENTRY_MAX) {
        v = json_stringn(text, (size_t)n);
    }
    return v != NULL ? v : json_null();
}

json_t *kv_entry_of_row(sqlite3_stmt *st)
{
    return json_pack("{s:o, s:o, s:o, s:I, s:I, s:o}", "id",
                     column_text(st, 0), "key", column_text(st, 1), "value",
                     column_text(st, 2), "seq",
                     (json_int_t)sqlite3_column_int64(st, 3), "source_node",
                     (json_int_t)sqlite3_column_int64(st, 4), "created_at",
                     column_text(st, 5));
}

static char *print(const json_t *entry)
{
    return entry != NULL ? json_dumps(entry, JSON_COMPACT) : NULL;
}

int kv_entry_print(struct buf *out, json_t *entry)
{
    char *text = print(entry);
    int rc = FLO_NOMEM;

    if (text != NULL && strlen(text) > KV_ENTRY_MAX) {
        free(text);
        text = json_object_set_new(entry, "value", json_null()) == 0
                   ? print(entry)
                   : NULL;
    }
    if (text != NULL) {
        rc = buf_append(out, text, strlen(text));
    }
    free(text);
    json_decref(entry);
    return rc;
}
