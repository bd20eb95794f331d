/* Downloading a transaction into the spool; see undo.h. */
#include <sodium.h>
#include <stdlib.h>
#include <string.h>

#include "cli/changes/show.h"
#include "cli/changes/undo.h"

static const char *const image_names[] = {[BEFORE] = "before", [AFTER] = "after"};

/* ---- Values. These functions return SQLite's codes. ---------------------------------------- */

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

/* {"integer": "…"} and the like (doc/http-sql.md). */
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

/* ---- Rows ---------------------------------------------------------------------------------- */

const char *undo_spool_definition(struct undo *u, const struct undo_table *t, enum image image)
{
    return undo_text(u, "CREATE TEMP TABLE %s(%s)", t->spool[image], undo_list(u, &t->stored, "$s", ", "));
}

static bool is_sqlites(const char *table)
{
    return sqlite3_strnicmp(table, "sqlite_", sizeof "sqlite_" - 1) == 0;
}

static struct undo_table *add_table(struct undo *u, const char *name)
{
    struct undo_table *t = must(malloc(sizeof *t)), **end = &u->tables;
    unsigned number = 1;

    undo_table_init(u, t, undo_text(u, "%s", name));
    for (; *end != NULL; end = &(*end)->next) {
        number++;
    }
    *end = t;
    if (is_sqlites(name)) {
        t->kind = strcmp(name, "sqlite_sequence") == 0 ? KIND_SEQUENCE : KIND_DERIVED;
    } else {
        undo_compare_schema(u, name);
        undo_find_owner(u, t);
    }
    for (enum image image = BEFORE; image <= AFTER && t->kind != KIND_DERIVED; image++) {
        t->spool[image] = undo_text(u, "undo_%u_%s", number, image_names[image]);
        undo_exec(u, undo_spool_definition(u, t, image));
        t->insert[image] = undo_prepare(u, name, undo_text(u, "INSERT INTO temp.%s VALUES (%s)",
                                                           t->spool[image],
                                                           undo_list(u, &t->stored, "?", ", ")));
    }
    return t;
}

static void spool_image(struct undo *u, struct undo_table *t, json_t *change, enum image image)
{
    json_t *row = json_object_get(change, image_names[image]);

    if (u->rc != CLI_OK || json_is_null(row)) {
        return;
    }
    t->n_rows[image]++;
    if (t->kind == KIND_DERIVED) {
        return;
    }
    for (unsigned i = 0; i < t->stored.n; i++) {
        const char *column = t->stored.of[i].name;
        json_t *v = i == 0 && t->has_hidden_rowid ? json_object_get(change, "rowid")
                                                  : json_object_get(row, column);
        int rc = bind_value(u, t->insert[image], (int)i + 1, v);

        if (rc != SQLITE_OK) {
            undo_refuse(u, "the node has sent no usable value for %s.%s: %s", t->name, column,
                        sqlite3_errstr(rc));
            return;
        }
        t->has_real_zero |= json_is_real(v) && json_real_value(v) == 0;
    }
    if (sqlite3_step(t->insert[image]) != SQLITE_DONE) {
        undo_fail(u, "the temporary file");
    }
    sqlite3_reset(t->insert[image]);
}

static void take_change(struct undo *u, json_t *change)
{
    const char *op = json_text(change, "op", ""), *name = json_text(change, "table", "");
    struct undo_table *t = undo_find_table(u, name);

    if (strcmp(op, "schema") == 0) {
        if (!is_sqlites(name)) {
            undo_refuse(u, "the transaction changed the schema (%s %s), and only rows can be undone",
                        json_text(change, "type", "?"), json_text(change, "name", "?"));
        }
        return;
    }
    if (t == NULL) {
        t = add_table(u, name);
    }
    spool_image(u, t, change, BEFORE);
    spool_image(u, t, change, AFTER);
    t->n_updated += strcmp(op, "u") == 0;
    if (undo_writes(t) && u->n_changes++ < UNDO_ROWS_SHOWN) {
        json_t *inverse = must(json_pack("{s:s, s:O?, s:O?, s:O?}", "table", name, "key",
                                         json_at(change, "key"), "before", json_at(change, "after"),
                                         "after", json_at(change, "before")));

        show_change(u->sample, inverse);
        json_decref(inverse);
    }
}

/* ---- Events -------------------------------------------------------------------------------- */

static int take_rows(void *data, json_t *event, const char *line)
{
    json_t *changes = json_at(event, "changes");
    struct undo *u = data;

    (void)line;
    if (json_at(event, "first_txid") != NULL) {
        u->earlier_txid = txid_at(event, "first_txid") - 1;
        undo_refuse(u, "an older release committed transactions %s to %s together, so their rows cannot "
                       "be told apart", json_text(event, "first_txid", "?"), json_text(event, "txid", "?"));
    } else if (txid_at(event, "txid") != u->txid) {
        return CONSUMER_GO_ON;
    }
    undo_exec(u, "BEGIN");
    for (size_t i = 0; i < json_array_size(changes) && u->rc == CLI_OK; i++) {
        take_change(u, json_array_get(changes, i));
    }
    undo_exec(u, "COMMIT");
    if (u->rc == CLI_OK && json_flag(event, "more")) {
        return CONSUMER_GO_ON;
    }
    u->time = format_event_time(event);
    return u->rc;
}

/* A snapshot begins with the schema. Its rows are not needed. */
static int take_schema(void *data, json_t *event, const char *line)
{
    json_t *changes = json_at(event, "changes"), *change;
    struct undo *u = data;
    size_t i;

    (void)line;
    json_array_foreach(changes, i, change) {
        const char *type = json_text(change, "type", "");

        if (strcmp(json_text(change, "op", ""), "schema") != 0) {
            return CLI_OK;
        }
        if (strcmp(type, "table") == 0 || strcmp(type, "trigger") == 0) {
            json_array_append(u->old_schema, change);
        }
    }
    return json_flag(event, "more") ? CONSUMER_GO_ON : CLI_OK;
}

void undo_download(struct undo *u, struct consumer *c)
{
    c->data = u;
    c->mode = "snapshot";
    c->on_event = take_schema;
    consumer_set_range(c, u->txid, u->txid);
    u->rc = consumer_read(c);
    if (u->rc != CLI_OK) {
        return;
    }
    c->mode = NULL;
    c->on_event = take_rows;
    consumer_set_range(c, u->txid - 1, u->txid);
    u->rc = consumer_read(c);
    if (u->time == NULL) {
        undo_refuse(u, "the node has not sent all of the transaction: run this again");
    } else if (u->n_changes == 0) {
        undo_refuse(u, "the transaction changed no rows, other than those that SQLite maintains");
    }
}
