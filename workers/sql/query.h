/* POST /_db/NAME/sql, in the worker process: JSON in, statements, JSON out. doc/reference/http-sql.md shows
 * both.
 *
 * Without a member "baton" all statements are one transaction: all of it is done, or nothing. With
 * one they are part of a stream, and run as they would in the sqlite3 shell, until one fails.
 * script.h has a third form.
 *
 * A request with a key reads a moment of the past. The key is the name of a file in
 * MOMENTS_DIRECTORY or a place in the history (past.h), a blank, and a member for the answer that
 * says which moment it is. */
#ifndef FLOTILLA_SQL_QUERY_H
#define FLOTILLA_SQL_QUERY_H

#include "workers/sql/slot.h"

void sql_query(struct sql_slot *k, struct sql_answer *a);

#endif
