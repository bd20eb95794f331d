/* A slot's connection and its compiled statements; see engine.h.
 *
 * Opening a database and reading its schema take longer than most requests, so one connection
 * serves stream after stream. None of them may notice: what a stream changes is set back when the
 * next one begins, or else the connection is closed. */
#include "workers/sql/engine.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/stat.h>

#include "lib/base/dirfile.h"
#include "lib/base/moment.h"
#include "lib/base/sql_token.h"
#include "workers/sql/confine.h"
#include "workers/sql/limits.h"
#include "workers/sql/past.h"
#include "workers/sql/unistr.h"
#include "workers/sql/worker.h"
#include "lib/dialect/library.h"

#define COMPILED_TEXT_MAX 8192 /* longer statements are not kept */

/* ---- Our own statements ---------------------------------------------------------------------- */

static struct sql_compiled *place_of(struct sql_slot *k, const sqlite3_stmt *st)
{
    for (unsigned i = 0; i < SQL_COMPILED; i++) {
        if (k->connection.compiled[i].st == st) {
            return &k->connection.compiled[i];
        }
    }
    return NULL;
}

/* A client's statement may be in use while ours are compiled, so these never replace one. */
static void keep(struct sql_slot *k, sqlite3_stmt *st, const char *own)
{
    struct sql_connection *c = &k->connection;
    struct sql_compiled *place = place_of(k, NULL);

    for (unsigned n = 0; place == NULL && own == NULL && n < SQL_COMPILED; n++) {
        c->next = (c->next + 1) % SQL_COMPILED;
        place = c->compiled[c->next].own == NULL ? &c->compiled[c->next] : NULL;
    }
    if (place != NULL) {
        sqlite3_finalize(place->st);
        *place = (struct sql_compiled){.st = st, .own = own};
    }
}

int sql_prepare(struct sql_slot *k, const char *sql, sqlite3_stmt **st)
{
    int rc;

    for (unsigned i = 0; i < SQL_COMPILED; i++) {
        if (k->connection.compiled[i].own == sql) {
            *st = k->connection.compiled[i].st;
            return SQLITE_OK;
        }
    }
    rc = sql_extended(k, sqlite3_prepare_v2(k->db, sql, -1, st, NULL));
    if (rc == SQLITE_OK) {
        keep(k, *st, sql);
    }
    return rc;
}

void sql_release(struct sql_slot *k, sqlite3_stmt *st)
{
    if (st != NULL && place_of(k, st) != NULL) {
        sqlite3_reset(st);
        sqlite3_clear_bindings(st);
    } else {
        sqlite3_finalize(st);
    }
}

void sql_bind_text(sqlite3_stmt *st, int i, const char *text, size_t n)
{
    sqlite3_bind_text64(st, i, text, n, SQLITE_STATIC, SQLITE_UTF8);
}

int sql_finish(struct sql_slot *k, sqlite3_stmt *st)
{
    int rc = sql_extended(k, sqlite3_step(st));

    sql_release(k, st);
    return rc == SQLITE_ROW || rc == SQLITE_DONE ? SQLITE_OK : rc;
}

int sql_exec(struct sql_slot *k, const char *sql)
{
    sqlite3_stmt *st = NULL;
    int rc = sql_prepare(k, sql, &st);

    return rc == SQLITE_OK ? sql_finish(k, st) : rc;
}

int sql_ask_int(struct sql_slot *k, const char *sql, const char *arg, int64_t *value, bool *found)
{
    sqlite3_stmt *st = NULL;
    int rc = sql_prepare(k, sql, &st);

    *found = false;
    if (rc == SQLITE_OK) {
        sql_bind_text(st, 1, arg, strlen(arg));
        rc = sql_extended(k, sqlite3_step(st));
    }
    if (rc == SQLITE_ROW) {
        *found = sqlite3_column_type(st, 0) != SQLITE_NULL;
        *value = sqlite3_column_int64(st, 0);
    }
    sql_release(k, st);
    return rc == SQLITE_ROW || rc == SQLITE_DONE ? SQLITE_OK : rc;
}

/* As the PRAGMA does it, which the guard would refuse. */
void sql_option(struct sql_slot *k, const char *name, const char *value)
{
    const char *args[] = {NULL, name, value};

    sqlite3_file_control(k->db, "main", SQLITE_FCNTL_PRAGMA, (void *)args);
    sqlite3_free((void *)(uintptr_t)args[0]);
}

void sql_set_pipeline(struct sql_slot *k, bool on)
{
    k->connection.pipelines = on;
    sql_option(k, "flotilla_pipeline", on ? "on" : "off");
}

void sql_set_level(struct sql_slot *k, enum read_level level)
{
    if (k->connection.level != level) {
        k->connection.level = level;
        sql_option(k, "flotilla_read", read_level_name(level));
    }
}

/* ---- Clients' statements --------------------------------------------------------------------- */

static sqlite3_stmt *find_compiled(const struct sql_slot *k, const char *sql)
{
    for (unsigned i = 0; i < SQL_COMPILED; i++) {
        const struct sql_compiled *c = &k->connection.compiled[i];

        if (c->st != NULL && c->own == NULL && strcmp(sqlite3_sql(c->st), sql) == 0) {
            return c->st;
        }
    }
    return NULL;
}

/* SQLite notices that its schema is old when a statement reads. Until then, some statements would
 * be refused or explained by the old one. A transaction that has not read yet must not begin to:
 * it could not wait for the write lock any more. And the end of a read would switch
 * defer_foreign_keys off. */
static int read_schema(struct sql_slot *k)
{
    bool waits = !sqlite3_get_autocommit(k->db) &&
                 sqlite3_txn_state(k->db, "main") == SQLITE_TXN_NONE;

    if (waits || k->connection.guard.has_deferred) {
        return SQLITE_OK;
    }
    return sql_exec(k, "SELECT 1 FROM sqlite_schema LIMIT 0");
}

static int compile(struct sql_slot *k, const char *sql, struct sql_statement *s, const char **rest)
{
    int rc;

    sql_set_wait(k, true);
    rc = read_schema(k);
    k->connection.guard.kind = SQL_PLAIN;
    k->connection.guard.pragma_writes = false;
    k->connection.guard.sets = k->connection.guard.resets = 0;
    if (rc == SQLITE_OK) {
        rc = sql_extended(k, sqlite3_prepare_v2(k->db, sql, -1, &s->st, rest));
    }
    if (rc == SQLITE_OK && k->connection.is_confined) {
        rc = sql_confine_check(&k->connection.guard, &s->st);
    }
    s->kind = k->connection.guard.kind;
    s->sets = k->connection.guard.sets;
    s->resets = k->connection.guard.resets;
    s->writes = !sqlite3_stmt_readonly(s->st);
    /* SQLite takes PRAGMA journal_mode for a write, and PRAGMA optimize for a read. */
    if (sql_is(sql_first_word(sql), "PRAGMA")) {
        s->writes = k->connection.guard.pragma_writes;
    }
    sql_set_wait(k, false);
    return sql_note_error(k, rc);
}

/* Another node may have made the table a moment ago. With the write lock this node has it, too. */
static int compile_with_lock(struct sql_slot *k, const char *sql, struct sql_statement *s,
                             const char **rest)
{
    int rc;

    sql_set_pipeline(k, false);
    rc = sql_note_error(k, sql_exec(k, "BEGIN IMMEDIATE"));
    if (rc == SQLITE_OK) {
        rc = compile(k, sql, s, rest);
        sqlite3_exec(k->db, "ROLLBACK", NULL, NULL, NULL);
    }
    return rc;
}

static bool may_be_behind(const struct sql_slot *k, int rc)
{
    return rc == SQLITE_ERROR && k->run.r->may_write && sql_class_of_slot(k->slot) >= SQL_WRITE &&
           !k->run.r->has_key && !k->run.r->continues && !k->run.has_committed &&
           sqlite3_get_autocommit(k->db) &&
           strstr(k->error.text, "no ") != NULL; /* "no such table", "has no column named" */
}

/* A fresh read of the schema would get this node a lease, for which all writers wait. A write can do without:
 * SQLite compiles it again under the lock if the schema was old. But inside a transaction, a virtual table that reads
 * when it connects would leave an old snapshot open. */
static bool compiles_as_write(struct sql_slot *k, const char *sql, struct sql_statement *s, const char **rest)
{
    int rc = SQLITE_ERROR;

    if (k->connection.level == READ_FRESH && sql_class_of_slot(k->slot) >= SQL_WRITE && sqlite3_get_autocommit(k->db) &&
        (sql_changes_rows(sql) || sql_is(sql_first_word(sql), "BEGIN"))) {
        sql_set_level(k, READ_LOCAL);
        rc = compile(k, sql, s, rest);
        sql_set_level(k, READ_FRESH);
    }
    return rc == SQLITE_OK;
}

int sql_compile(struct sql_slot *k, const char **sql, struct sql_statement *s)
{
    const char *text = *sql;
    int rc;

    *s = (struct sql_statement){.st = find_compiled(k, text), .kind = SQL_PLAIN};
    if (s->st != NULL) {
        *sql += strlen(text);
        s->writes = !sqlite3_stmt_readonly(s->st);
        return SQLITE_OK;
    }
    rc = compiles_as_write(k, text, s, sql) ? SQLITE_OK : compile(k, text, s, sql);
    if (may_be_behind(k, rc)) {
        rc = compile_with_lock(k, text, s, sql);
    }
    if (s->st != NULL && s->kind == SQL_PLAIN && **sql == '\0' && *sql - text <= COMPILED_TEXT_MAX &&
        !sqlite3_stmt_isexplain(s->st) && s->sets == 0) {
        keep(k, s->st, NULL);
    }
    return rc;
}

void sql_forget_compiled(struct sql_slot *k)
{
    for (unsigned i = 0; i < SQL_COMPILED; i++) {
        struct sql_compiled *c = &k->connection.compiled[i];

        if (c->own == NULL) {
            sqlite3_finalize(c->st);
            c->st = NULL;
        }
    }
}

/* ---- The connection -------------------------------------------------------------------------- */

void sql_set_db(struct sql_slot *k, sqlite3 *db)
{
    pthread_mutex_lock(&k->lock);
    k->db = db;
    pthread_mutex_unlock(&k->lock);
}

int sql_extend(struct sql_slot *k)
{
    char why[LIBRARY_WHY_BYTES];

    return library_extend(k->db, why) ? SQLITE_OK : sql_refuse(k, 500, "sql_error", "", "%s", why);
}

void sql_disconnect(struct sql_slot *k)
{
    sqlite3 *db = k->db;

    sql_set_db(k, NULL);
    for (unsigned i = 0; i < SQL_COMPILED; i++) {
        sqlite3_finalize(k->connection.compiled[i].st);
    }
    sqlite3_close(db);
    sql_past_close(k->connection.past);
    memset(&k->connection, 0, sizeof k->connection);
}

/* SQLite's counter cannot be reset, so it may be that of a lost attempt or another stream. Only
 * triggers need it, to count their own statements, and their connection is not used again. */
static int64_t changes(const struct sql_slot *k)
{
    bool has_moved = sqlite3_total_changes64(k->db) != k->stream.total_before;

    return k->connection.guard.nests_changes && has_moved ? sqlite3_changes64(k->db) : k->stream.changes;
}

static int64_t total_changes(const struct sql_slot *k)
{
    return k->stream.total + sqlite3_total_changes64(k->db) - k->stream.total_before;
}

/* SQLite's own two functions would count what earlier streams have done. */
static void on_changes(sqlite3_context *ctx, int n, sqlite3_value **v)
{
    (void)n;
    (void)v;
    sqlite3_result_int64(ctx, changes(sqlite3_user_data(ctx)));
}

static void on_total_changes(sqlite3_context *ctx, int n, sqlite3_value **v)
{
    (void)n;
    (void)v;
    sqlite3_result_int64(ctx, total_changes(sqlite3_user_data(ctx)));
}

static int open_database(struct sql_slot *k, const char *path)
{
    const int harmless = SQLITE_UTF8 | SQLITE_INNOCUOUS;
    bool writes = k->run.r->may_write && !k->run.r->has_key && sql_class_of_slot(k->slot) >= SQL_WRITE;
    sqlite3 *db = NULL;
    int flags = (writes ? SQLITE_OPEN_READWRITE : SQLITE_OPEN_READONLY) | SQLITE_OPEN_NOMUTEX;
    int rc = sql_past_is_wanted(k->run.r) ? sql_past_open(k, &db) : sql_limits_open(path, &db, flags);

    sql_set_db(k, db);
    if (rc == SQLITE_OK) {
        sql_set_level(k, READ_LOCAL);
        sql_set_pipeline(k, false);
        sql_option(k, "flotilla_reserve", "auto"); /* the engine must know which transactions hold the lock */
        rc = sql_extend(k);
    }
    k->connection.is_confined = k->run.r->is_confined;
    if (rc == SQLITE_OK && k->connection.is_confined) {
        rc = sql_confine(&k->connection.guard, db);
    }
    if (rc == SQLITE_OK && !writes) {
        rc = sqlite3_exec(db, "PRAGMA query_only = 1", NULL, NULL, NULL);
    }
    if (rc == SQLITE_OK) {
        rc = sqlite3_create_function(db, "changes", 0, harmless, k, on_changes, NULL, NULL);
    }
    if (rc == SQLITE_OK) {
        rc = sqlite3_create_function(db, "total_changes", 0, harmless, k, on_total_changes, NULL,
                                     NULL);
    }
    if (rc == SQLITE_OK) {
        rc = sql_add_unistr(db);
    }
    return rc == SQLITE_OK ? sql_guard_on(&k->connection.guard, db) : rc;
}

/* A request with a key reads a moment of the past; see query.h. */
static void path_of(const struct sql_slot *k, char path[DIRFILE_PATH_BYTES])
{
    const struct sql_request *r = k->run.r;
    int n = (int)(strlen(k->path) - strlen(SQL_ANY_DATABASE));
    char key[KV_KEY_MAX];

    if (r->has_key) {
        snprintf(key, sizeof key, "%.*s", (int)r->key.len, (const char *)r->key.data);
        snprintf(path, DIRFILE_PATH_BYTES, "%.*s" MOMENTS_DIRECTORY "/%.*s", n, k->path,
                 (int)strcspn(key, " /"), key);
    } else {
        snprintf(path, DIRFILE_PATH_BYTES, "%.*s%s%s", n, k->path, db_label(r->id),
                 db_ending(r->id));
    }
}

/* The database may have been dropped, and made again, since the last request. */
static int have_database(struct sql_slot *k)
{
    struct sql_connection *c = &k->connection;
    char path[DIRFILE_PATH_BYTES];
    struct stat file = {0};
    int rc;

    path_of(k, path);
    if (stat(path, &file) == 0 && k->db != NULL && strcmp(c->name, k->run.r->id) == 0 &&
        file.st_dev == c->device && file.st_ino == c->inode && c->is_confined == k->run.r->is_confined) {
        return SQLITE_OK;
    }
    sql_disconnect(k);
    rc = sql_note_error(k, open_database(k, path));
    memcpy(c->name, k->run.r->id, sizeof c->name);
    c->device = file.st_dev;
    c->inode = file.st_ino;
    c->is_spoiled = rc != SQLITE_OK || k->run.r->has_key;
    return rc;
}

/* ---- Streams --------------------------------------------------------------------------------- */

const char *sql_stream_baton(const struct sql_slot *k, const struct sql_answer *a, wire_str room)
{
    int n;

    if (a->keep_ms != 0) {
        return k->run.r->next_baton;
    }
    if (sql_stream_has_state(k)) {
        return "ended"; /* it was given up, and the client must not go on without that state */
    }
    n = snprintf(room, sizeof(wire_str), "0.%lld.%" PRId64, sqlite3_last_insert_rowid(k->db), changes(k));
    if (k->run.is_script) {
        snprintf(room + n, sizeof(wire_str) - (size_t)n, ".%" PRId64 ".%u.%" PRIu64, total_changes(k),
                 k->stream.wrote_on, k->stream.created);
    }
    return room;
}

/* The number behind the point at *baton, which is moved on; 0 if there is none. */
static int64_t next_number(const char **baton)
{
    char *end = NULL;
    int64_t n = **baton == '.' ? strtoll(*baton + 1, &end, 10) : 0;

    *baton = end != NULL ? end : "";
    return n;
}

static void begin_stream(struct sql_slot *k)
{
    const struct sql_request *r = k->run.r;
    const char *baton = r->baton[0] == '0' ? r->baton + 1 : "";
    int64_t rowid = next_number(&baton);

    k->stream.changes = next_number(&baton);
    k->stream.total = next_number(&baton) & (INT64_MAX / 2); /* so that no sum overflows */
    k->stream.wrote_on = (uint32_t)next_number(&baton);
    k->stream.created = (uint64_t)next_number(&baton);
    k->stream.is_past = r->has_key;
    k->stream.foreign_keys = r->op != SQL_QUERY && !r->migrates;
    k->stream.total_before = sqlite3_total_changes64(k->db);
    k->connection.guard.is_stream = r->op != SQL_QUERY || !k->run.closes;
    k->connection.guard.has_committed = false;
    sqlite3_set_last_insert_rowid(k->db, rowid);
    sqlite3_db_config(k->db, SQLITE_DBCONFIG_ENABLE_FKEY, (int)k->stream.foreign_keys, NULL);
}

int sql_connect(struct sql_slot *k)
{
    const struct sql_request *r = k->run.r;
    int rc = r->continues ? SQLITE_OK : have_database(k);
    bool has_moved;

    if (rc != SQLITE_OK) {
        return rc;
    }
    if (!r->continues) {
        begin_stream(k);
    }
    if (k->stream.created == 0) {
        k->stream.created = r->after;
    } else if (r->after != 0 && r->after != k->stream.created) {
        return sql_refuse(k, 404, "not_found", "",
                          "this connection's database was dropped, and another has its name now; nothing "
                          "was written: connect again");
    }
    if (!k->run.is_script) {
        sql_drop_pending(k);
    }
    /* A script that has come from another node must see what it wrote there. */
    has_moved = k->stream.wrote_on != 0 && k->stream.wrote_on != k->node;
    sql_set_level(k, has_moved && r->level == READ_LOCAL ? READ_LINEARIZABLE : r->level);
    return SQLITE_OK;
}

bool sql_stream_has_settings(const struct sql_slot *k)
{
    const struct sql_guard *g = &k->connection.guard;
    int foreign_keys = 0;

    sqlite3_db_config(k->db, SQLITE_DBCONFIG_ENABLE_FKEY, -1, &foreign_keys);
    return g->has_settings || (g->has_deferred && k->run.is_script) || k->author.label[0] != '\0' ||
           (foreign_keys != 0) != k->stream.foreign_keys;
}

bool sql_stream_has_state(const struct sql_slot *k)
{
    const struct sql_stream *s = &k->stream;

    return k->db != NULL && (s->in_transaction || json_object_size(s->stored) > 0 ||
                             s->cursor.st != NULL || s->text.len > 0 || sql_stream_has_settings(k));
}

void sql_drop_pending(struct sql_slot *k)
{
    sql_release(k, k->stream.cursor.st);
    k->stream.cursor = (struct sql_cursor){0};
    buf_close(&k->stream.text);
}

void sql_end_stream(struct sql_slot *k)
{
    const struct sql_connection *c = &k->connection;

    sql_drop_pending(k);
    json_decref(k->stream.stored);
    k->stream = (struct sql_stream){0};
    if (k->db == NULL) {
        return;
    }
    if (c->is_spoiled || c->guard.has_settings || c->guard.has_deferred || c->guard.nests_changes ||
        (!sqlite3_get_autocommit(k->db) && sql_exec(k, "ROLLBACK") != SQLITE_OK)) {
        sql_disconnect(k);
    }
}
