/* A confined connection serves callers whose token is limited to some databases. It lacks the
 * extension's tables, which tell of the whole node. They are replaced rather than refused by the
 * authorizer, so no view, trigger, virtual table or compiled statement reaches them. That lasts for
 * the connection's life: it must never serve both kinds of callers.
 *
 * The extension's functions that guard.h allows tell nothing of other databases. */
#ifndef FLOTILLA_SQL_CONFINE_H
#define FLOTILLA_SQL_CONFINE_H

#include "workers/sql/guard.h"

/* Before the connection's first statement; g must live as long as db. Returns SQLite's code. */
int sql_confine(struct sql_guard *g, sqlite3 *db);

/* A view or trigger also runs on other callers' connections, where it could copy such a table into
 * this database. So a confined caller may not put their names into the schema. Returns SQLITE_OK; or
 * SQLITE_AUTH, with the reason in g->why and *st finalized. *st may be NULL. */
int sql_confine_check(struct sql_guard *g, sqlite3_stmt **st);

#endif
