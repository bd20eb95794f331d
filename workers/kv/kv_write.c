/* POST, PUT and DELETE of the key-value API: one transaction each, as kv_table.h
 * draws it. */
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "lib/base/error.h"
#include "workers/kv/kv_table.h"

/* ---- Statements ---------------------------------------------------------- */

static int insert(struct sql_slot *k, const char *id, const struct kv_body *b)
{
    sqlite3_stmt *st = NULL;
    int rc = sql_prepare(k, "INSERT INTO kv (" KV_COLUMNS ") SELECT ?1, ?2, ?3, "
                            "last + 1, ?4, strftime('%Y-%m-%dT%H:%M:%fZ') "
                            "FROM kv_state WHERE name = 'seq'", &st);

    if (rc != SQLITE_OK) {
        return rc;
    }
    sql_bind_text(st, 1, id, strlen(id));
    sql_bind_text(st, 2, b->key, b->key_n);
    sql_bind_text(st, 3, b->value, b->value_n);
    sqlite3_bind_int64(st, 4, k->node);
    return sql_finish(k, st);
}

static int update(struct sql_slot *k, const char *id, const struct kv_body *b)
{
    sqlite3_stmt *st = NULL;
    int rc = sql_prepare(k, "UPDATE kv SET value = ?3, key = coalesce(?2, key) "
                            "WHERE id = ?1", &st);

    if (rc != SQLITE_OK) {
        return rc;
    }
    sql_bind_text(st, 1, id, strlen(id));
    if (b->key != NULL) {
        sql_bind_text(st, 2, b->key, b->key_n);
    }
    sql_bind_text(st, 3, b->value, b->value_n);
    return sql_finish(k, st);
}

static int delete(struct sql_slot *k, const char *id)
{
    sqlite3_stmt *st = NULL;
    int rc = sql_prepare(k, "DELETE FROM kv WHERE id = ?1", &st);

    if (rc != SQLITE_OK) {
        return rc;
    }
    sql_bind_text(st, 1, id, strlen(id));
    return sql_finish(k, st);
}

static bool is_text(const json_t *entry, const char *name, const char *text)
{
    const char *v = json_string_value(json_object_get(entry, name));

    return v != NULL && strcmp(v, text) == 0;
}

/* POST with an id that is there: it is the same POST once more, or a mistake.
 * */
static int post_again(struct sql_slot *k, const struct kv_body *b,
                      struct sql_answer *a, json_t *entry)
{
    if (is_text(entry, "key", b->key) && is_text(entry, "value", b->value)) {
        return kv_answer_entry(k, a, 201, entry);
    }
    json_decref(entry);
    sql_answer_error(a, 409, "exists", "Idempotency-Key",
                     "it was already used for an entry with a different key or value");
    return SQLITE_OK;
}

/* Change the row, if there is something to change. *changed: commit it. */
static int change(struct sql_slot *k, const struct sql_request *r,
                  const struct kv_body *b, struct sql_answer *a, bool *changed)
{
    json_t *entry;
    int rc = kv_find_entry(k, r->id, &entry);

    *changed = false;
    if (rc != SQLITE_OK) {
        return rc;
    }
    if (r->op == KV_POST && entry != NULL) {
        return post_again(k, b, a, entry);
    }
    if (r->op != KV_POST && entry == NULL) {
        kv_not_found(a);
        return SQLITE_OK;
    }
    json_decref(entry);
    *changed = true;
    if (r->op == KV_DELETE) {
        a->status = 204;
        return delete(k, r->id);
    }
    rc = r->op == KV_POST ? insert(k, r->id, b) : update(k, r->id, b);
    if (rc == SQLITE_OK) {
        rc = kv_find_entry(k, r->id, &entry);
    }
    if (rc == SQLITE_OK && entry == NULL) {
        return SQLITE_INTERNAL; /* a trigger of somebody's */
    }
    return rc == SQLITE_OK
               ? kv_answer_entry(k, a, r->op == KV_POST ? 201 : 200, entry)
               : rc;
}

/* The name of this slot's row in kv_state. */
static void state_name(const struct sql_slot *k, char name[32])
{
    snprintf(name, 32, "node %" PRIu32 " slot %u", k->node, k->slot);
}

static int note(struct sql_slot *k, uint64_t write)
{
    sqlite3_stmt *st = NULL;
    char name[32];
    int rc = sql_prepare(k, "INSERT OR REPLACE INTO kv_state VALUES (?1, ?2)",
                         &st);

    if (rc != SQLITE_OK) {
        return rc;
    }
    state_name(k, name);
    sql_bind_text(st, 1, name, strlen(name));
    sqlite3_bind_int64(st, 2, (sqlite3_int64)write);
    return sql_finish(k, st);
}

/* Was this write, of a process that was killed, done? */
static int was_done(struct sql_slot *k, const struct sql_request *r, bool *done)
{
    char name[32];
    int64_t last = 0;
    bool found;
    int rc;

    state_name(k, name);
    rc = sql_ask_int(k, "SELECT last FROM kv_state WHERE name = ?1", name, &last,
                     &found);
    *done = rc == SQLITE_OK && found && last == (int64_t)r->write;
    return rc;
}

/* It was: answer as it would have. What others have written since is theirs. */
static int answer_done(struct sql_slot *k, const struct sql_request *r,
                       const struct kv_body *b, struct sql_answer *a)
{
    json_t *entry = NULL;
    int rc = SQLITE_OK;

    if (r->op == KV_DELETE) {
        a->status = 204;
        return rc;
    }
    rc = kv_find_entry(k, r->id, &entry);
    if (rc != SQLITE_OK || entry == NULL) {
        return rc != SQLITE_OK ? rc : FLOTILLA_SQLITE_UNKNOWN;
    }
    json_object_set_new(entry, "value", json_stringn(b->value, b->value_n));
    if (b->key != NULL) {
        json_object_set_new(entry, "key", json_stringn(b->key, b->key_n));
    }
    return kv_answer_entry(k, a, r->op == KV_POST ? 201 : 200, entry);
}

static int note_and_commit(struct sql_slot *k, const struct sql_request *r)
{
    int rc = note(k, r->write);

    return rc == SQLITE_OK ? sql_commit(k) : sql_note_error(k, rc);
}

int kv_write(struct sql_slot *k, const struct sql_request *r,
             const struct kv_body *b, struct sql_answer *a)
{
    bool changed = false, done = false;
    int rc = sql_begin(k);

    if (rc == SQLITE_OK && r->again) {
        rc = was_done(k, r, &done);
    }
    if (rc == SQLITE_OK) {
        rc = done ? answer_done(k, r, b, a) : change(k, r, b, a, &changed);
    }
    return rc == SQLITE_OK && changed ? note_and_commit(k, r) : sql_note_error(k, rc);
}

int kv_confirm_missing(struct sql_slot *k, const struct sql_request *r, struct sql_answer *a)
{
    int rc = sql_begin(k);

    if (rc == SQLITE_OK) {
        rc = kv_read(k, r, a);
    }
    return rc == SQLITE_OK && a->status == 404 ? note_and_commit(k, r) : rc;
}
