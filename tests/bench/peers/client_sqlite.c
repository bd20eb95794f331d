/* Plain SQLite, and Flotilla, which is SQLite with an extension loaded. The
 * target is the database's path. Statements are prepared once; more than one
 * row is BEGIN IMMEDIATE, one INSERT a row, COMMIT. Who has to wait does so in
 * SQLite's busy handler, as applications do; what is refused after that is
 * REFUSED.
 *
 * What is measured must be what is said: a connection with another journal mode or
 * durability, or without replication where there should be some, ends the program. */
#include <sqlite3.h>
#include <stdio.h>
#include <string.h>

#include "tests/bench/harness.h"
#include "tests/bench/peers/client.h"
#include "lib/base/error.h"

#define BUSY_MS 10000

struct connection
{
    sqlite3 *db;
    sqlite3_stmt *begin, *insert, *replace, *commit, *rollback, *select;
};

/* Loading registers the VFS for the whole process. */
static void extension_load(const char *path)
{
    sqlite3 *db;
    char *error = NULL;

    sqlite3_open(":memory:", &db);
    sqlite3_db_config(db, SQLITE_DBCONFIG_ENABLE_LOAD_EXTENSION, 1, NULL);
    if (sqlite3_load_extension(db, path, NULL, &error) != SQLITE_OK) {
        harness_die(path, error != NULL ? error : "cannot load");
    }
    sqlite3_close(db);
}

static void require(int rc, sqlite3 *db, const char *what)
{
    if (rc != SQLITE_OK) {
        harness_die(what, sqlite3_errmsg(db));
    }
}

static sqlite3_stmt *prepare(sqlite3 *db, const char *sql)
{
    sqlite3_stmt *stmt = NULL;

    require(sqlite3_prepare_v3(db, sql, -1, SQLITE_PREPARE_PERSISTENT, &stmt,
                               NULL), db, sql);
    return stmt;
}

static void expect(sqlite3 *db, const char *sql, const char *wanted)
{
    sqlite3_stmt *stmt = prepare(db, sql);
    const char *text = NULL;

    if (sqlite3_step(stmt) == SQLITE_ROW) {
        text = (const char *)sqlite3_column_text(stmt, 0);
    }
    if (text == NULL || strcmp(text, wanted) != 0) {
        harness_die(sql, text != NULL ? text : "no value");
    }
    sqlite3_finalize(stmt);
}

static void check_settings(sqlite3 *db)
{
    expect(db, "PRAGMA journal_mode", "wal");
    if (settings.extension != NULL) {
        expect(db, "SELECT flotilla_position() IS NOT NULL", "1");
    } else if (settings.synchronous != NULL) {
        expect(db, "PRAGMA synchronous",
               strcmp(settings.synchronous, "FULL") == 0 ? "2" : "1");
    }
}

static void *sqlite_open(const char *target)
{
    struct connection *c = calloc(1, sizeof *c);
    char sql[64] = "PRAGMA flotilla_read = linearizable";

    if (c == NULL) {
        harness_die(target, "out of memory");
    }
    if (settings.extension != NULL) {
        extension_load(settings.extension);
    }
    require(sqlite3_open_v2(target, &c->db, SQLITE_OPEN_READWRITE |
            SQLITE_OPEN_NOMUTEX, NULL), c->db, target);
    sqlite3_busy_timeout(c->db, BUSY_MS);
    if (settings.synchronous != NULL) {
        snprintf(sql, sizeof sql, "PRAGMA synchronous = %s",
                 settings.synchronous);
    }
    if (settings.synchronous != NULL || settings.linearizable) {
        require(sqlite3_exec(c->db, sql, NULL, NULL, NULL), c->db, sql);
    }
    if (settings.pipeline) {
        require(sqlite3_exec(c->db, "PRAGMA flotilla_pipeline = on", NULL, NULL, NULL), c->db,
                "PRAGMA flotilla_pipeline");
    }
    check_settings(c->db);
    c->begin = prepare(c->db, "BEGIN IMMEDIATE");
    c->insert = prepare(c->db, "INSERT INTO load(body) VALUES (?1)");
    c->replace = prepare(c->db, "REPLACE INTO point(body, id) VALUES (?1, ?2)");
    c->commit = prepare(c->db, "COMMIT");
    c->rollback = prepare(c->db, "ROLLBACK");
    c->select = prepare(c->db, "SELECT body FROM point WHERE id = ?1");
    return c;
}

static int run(sqlite3_stmt *stmt)
{
    (void)sqlite3_step(stmt);
    return sqlite3_reset(stmt);
}

static int write_row(struct connection *c, const struct row *row)
{
    sqlite3_stmt *stmt = row->id == 0 ? c->insert : c->replace;

    sqlite3_bind_text(stmt, 1, row->body, -1, SQLITE_STATIC);
    if (row->id != 0) {
        sqlite3_bind_int64(stmt, 2, (sqlite3_int64)row->id);
    }
    return run(stmt);
}

static int write_rows(struct connection *c, const struct row *rows, unsigned n)
{
    int rc = run(c->begin);

    for (unsigned i = 0; rc == SQLITE_OK && i < n; i++) {
        rc = write_row(c, &rows[i]);
    }
    return rc == SQLITE_OK ? run(c->commit) : rc;
}

static enum outcome sqlite_failure(struct connection *c)
{
    int rc = sqlite3_extended_errcode(c->db);
    enum outcome outcome = FAILED;

    if (rc == FLOTILLA_SQLITE_UNKNOWN) {
        outcome = UNKNOWN;
    } else if ((rc & 0xff) == SQLITE_BUSY || (rc & 0xff) == SQLITE_LOCKED) {
        outcome = REFUSED;
    }
    return client_failure(outcome, "%d: %s", rc, sqlite3_errmsg(c->db));
}

static enum outcome end_write(struct connection *c, int rc)
{
    enum outcome outcome;

    if (rc == SQLITE_OK) {
        return DONE;
    }
    outcome = sqlite_failure(c);
    if (!sqlite3_get_autocommit(c->db)) {
        (void)run(c->rollback);
    }
    return outcome;
}

static enum outcome sqlite_write(void *connection, const struct row *rows,
                                 unsigned n)
{
    struct connection *c = connection;

    return end_write(c, n == 1 && !settings.explicit ? write_row(c, rows) : write_rows(c, rows, n));
}

static enum outcome sqlite_execute(void *connection, const char *sql)
{
    struct connection *c = connection;

    return end_write(c, sqlite3_exec(c->db, sql, NULL, NULL, NULL));
}

static enum outcome sqlite_read(void *connection, uint64_t id)
{
    struct connection *c = connection;
    bool found;

    sqlite3_bind_int64(c->select, 1, (sqlite3_int64)id);
    found = sqlite3_step(c->select) == SQLITE_ROW &&
            sqlite3_column_bytes(c->select, 0) > 0;
    if (sqlite3_reset(c->select) != SQLITE_OK) {
        return sqlite_failure(c);
    }
    return found ? DONE : client_failure(FAILED, "a row is not there");
}

static int sqlite_fd(void *connection)
{
    (void)connection;
    return -1;
}

static void sqlite_close(void *connection)
{
    struct connection *c = connection;
    sqlite3_stmt *all[] = {c->begin, c->insert, c->replace, c->commit,
                           c->rollback, c->select};

    for (size_t i = 0; i < sizeof all / sizeof *all; i++) {
        sqlite3_finalize(all[i]);
    }
    sqlite3_close(c->db);
    free(c);
}

const struct driver driver_sqlite = {"sqlite", sqlite_open, sqlite_write,
                                     sqlite_read, sqlite_fd, sqlite_close};
const struct dialect dialect_sqlite = {sqlite_execute, "BEGIN IMMEDIATE", ""};
