/* PostgreSQL, through libpq. The target is a postgresql: URI. It does only the work of -w. */
#include <libpq-fe.h>

#include "tests/bench/peers/client.h"

static void *postgresql_open(const char *target)
{
    PGconn *c = PQconnectdb(target);

    if (PQstatus(c) != CONNECTION_OK) {
        client_failure(MOVED, "%s", PQerrorMessage(c));
        PQfinish(c);
        return NULL;
    }
    return c;
}

static enum outcome postgresql_execute(void *connection, const char *sql)
{
    PGresult *result = PQexec(connection, sql);
    ExecStatusType status = PQresultStatus(result);
    enum outcome outcome = DONE;

    PQclear(result);
    if (status != PGRES_COMMAND_OK && status != PGRES_TUPLES_OK) {
        outcome = client_failure(PQstatus(connection) == CONNECTION_OK ? FAILED : UNKNOWN, "%s",
                                 PQerrorMessage(connection));
        PQclear(PQexec(connection, "ROLLBACK"));
    }
    return outcome;
}

static int postgresql_fd(void *connection)
{
    return PQsocket(connection);
}

static void postgresql_close(void *connection)
{
    PQfinish(connection);
}

const struct driver driver_postgresql = {
    .name = "postgresql", .open = postgresql_open, .fd = postgresql_fd, .close = postgresql_close};
const struct dialect dialect_postgresql = {postgresql_execute, "BEGIN", " FOR UPDATE"};
