/* A connection that reads a past moment straight from the node's history (lib/history/versions.h).
 *
 * If the history fails it, the whole request is answered with SQL_PAST_DAMAGED or SQL_PAST_LOST. The
 * daemon then builds the moment's file, which either works or says what to ask for instead. */
#ifndef FLOTILLA_SQL_PAST_H
#define FLOTILLA_SQL_PAST_H

#include "workers/sql/slot.h"

bool sql_past_is_wanted(const struct sql_request *r);

/* Sets k->connection.past. Returns SQLite's code. */
int sql_past_open(struct sql_slot *k, sqlite3 **db);

/* After the connection is closed. p may be NULL. */
void sql_past_close(struct sql_past *p);

/* If the history has failed during this request, replace the answer and end the stream. */
void sql_past_check(struct sql_slot *k, struct sql_answer *a);

#endif
