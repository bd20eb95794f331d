/* Finds the databases whose schema this node's SQLite cannot parse. They replicate as usual, but SQL over
 * HTTP fails on them, so status lists them. Loop thread only. */
#ifndef FLOTILLA_SCHEMA_CHECK_H
#define FLOTILLA_SCHEMA_CHECK_H

#include "daemon/db/catalog.h"
#include "daemon/status/status.h"

struct db_schema_check
{
    uint64_t at; /* uv_now(); UINT64_MAX while one is queued */
};

/* If the database has changed since the last check, queue one on its worker. */
void schema_check(struct db *db);

void schema_check_status(const struct catalog *c, struct sqlite_status *out);

#endif
