/* See sql.h. */
#include "tests/bench/workloads/sql.h"

#include <assert.h>
#include <sqlite3.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#ifdef HAVE_LIBPQ
#include <libpq-fe.h>
#endif

#include "tests/bench/harness.h"

enum { STATEMENTS = 64, VALUES = 10, INT4_OID = 23, BUSY_TIMEOUT_MS = 5000 };

static struct connection
{
    const char *target, *sql[STATEMENTS];
    sqlite3 *sqlite;
    sqlite3_stmt *prepared[STATEMENTS];
    void *postgresql;
} connections[SQL_CONNECTIONS], *c = connections;

long cell[SQL_ROWS][SQL_COLUMNS];
bool is_refused;

static void prepare_sqlite(int slot, const char *sql)
{
    char text[1024], *locking;

    snprintf(text, sizeof text, "%s", sql);
    locking = strstr(text, " FOR UPDATE");
    if (locking != NULL) {
        memset(locking, ' ', strcspn(locking, ")"));
    }
    for (char *p = strchr(text, '$'); p != NULL; p = strchr(p, '$')) {
        *p = '?';
    }
    if (sqlite3_prepare_v2(c->sqlite, text, -1, &c->prepared[slot], NULL) != SQLITE_OK) {
        harness_die(sql, sqlite3_errmsg(c->sqlite));
    }
    c->sql[slot] = sql;
}

static int query_sqlite(int slot, const char *sql, int n, const long *values)
{
    sqlite3_stmt *s;
    int rc, rows = 0;

    if (c->sql[slot] == NULL) {
        prepare_sqlite(slot, sql);
    }
    s = c->prepared[slot];
    for (int i = 0; i < n; i++) {
        sqlite3_bind_int64(s, i + 1, values[i]);
    }
    for (; (rc = sqlite3_step(s)) == SQLITE_ROW; rows++) {
        for (int i = 0; rows < SQL_ROWS && i < SQL_COLUMNS && i < sqlite3_column_count(s); i++) {
            cell[rows][i] = (long)sqlite3_column_int64(s, i);
        }
    }
    if (rc != SQLITE_DONE && rc != SQLITE_BUSY) {
        harness_die(sql, sqlite3_errmsg(c->sqlite));
    }
    is_refused = rc == SQLITE_BUSY;
    sqlite3_reset(s);
    return is_refused ? 0 : rows;
}

#ifdef HAVE_LIBPQ
/* A statement's first use prepares it in the same round trip. */
static int query_postgresql(int slot, const char *sql, int n, const long *values)
{
    char name[16], texts[VALUES][24];
    const char *pointers[VALUES] = {0};
    Oid types[VALUES] = {0};
    int rows = 0;

    snprintf(name, sizeof name, "s%d", slot);
    for (int i = 0; i < n; i++) {
        snprintf(texts[i], sizeof texts[i], "%ld", values[i]);
        pointers[i] = texts[i];
        types[i] = INT4_OID;
    }
    if (c->sql[slot] == NULL) {
        c->sql[slot] = sql;
        PQsendPrepare(c->postgresql, name, sql, n, types);
    }
    PQsendQueryPrepared(c->postgresql, name, n, pointers, NULL, NULL, 0);
    PQpipelineSync(c->postgresql);
    for (ExecStatusType status = PGRES_COMMAND_OK; status != PGRES_PIPELINE_SYNC;) {
        PGresult *r = PQgetResult(c->postgresql);

        status = r != NULL ? PQresultStatus(r) : PGRES_COMMAND_OK;
        if (status == PGRES_FATAL_ERROR || PQstatus(c->postgresql) != CONNECTION_OK) {
            harness_die(sql, PQerrorMessage(c->postgresql));
        }
        for (; status == PGRES_TUPLES_OK && rows < PQntuples(r); rows++) {
            for (int i = 0; rows < SQL_ROWS && i < SQL_COLUMNS && i < PQnfields(r); i++) {
                cell[rows][i] = strtol(PQgetvalue(r, rows, i), NULL, 10);
            }
        }
        PQclear(r);
    }
    return rows;
}
#endif

int sql_query(const char *sql, int n, const long *values)
{
    int slot = 0;

    while (c->sql[slot] != NULL && c->sql[slot] != sql) {
        slot++;
    }
    assert(slot < STATEMENTS - 1 && n <= VALUES);
#ifdef HAVE_LIBPQ
    if (c->postgresql != NULL) {
        return query_postgresql(slot, sql, n, values);
    }
#endif
    return is_refused ? 0 : query_sqlite(slot, sql, n, values);
}

void sql_run(const char *sql)
{
    sql_query(sql, 0, NULL);
}

void sql_begin_write(void)
{
    sql_run(sql_is_sqlite() ? "BEGIN IMMEDIATE" : "BEGIN");
}

void sql_recover(void)
{
    is_refused = false;
    if (sql_is_sqlite() && !sqlite3_get_autocommit(c->sqlite)) {
        sql_run("ROLLBACK");
    }
}

void sql_use(unsigned connection)
{
    assert(connection < SQL_CONNECTIONS);
    c = &connections[connection];
}

void sql_open(const char *target)
{
    *c = (struct connection){.target = target};
#ifdef HAVE_LIBPQ
    if (strncmp(target, "file:", 5) != 0) {
        c->postgresql = PQconnectdb(target);
        if (PQstatus(c->postgresql) != CONNECTION_OK || !PQenterPipelineMode(c->postgresql)) {
            harness_die(target, PQerrorMessage(c->postgresql));
        }
        return;
    }
#endif
    if (sqlite3_open_v2(target, &c->sqlite, SQLITE_OPEN_READWRITE | SQLITE_OPEN_URI, NULL) != SQLITE_OK) {
        harness_die(target, sqlite3_errmsg(c->sqlite));
    }
    sqlite3_busy_timeout(c->sqlite, BUSY_TIMEOUT_MS);
}

void sql_reopen(void)
{
    assert(sql_is_sqlite());
    for (int i = 0; i < STATEMENTS; i++) {
        sqlite3_finalize(c->prepared[i]);
    }
    sqlite3_close(c->sqlite);
    sql_open(c->target);
}

bool sql_is_sqlite(void)
{
    return c->sqlite != NULL;
}
