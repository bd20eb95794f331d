/* POST /_db/NAME/sql with a member "script": the connection of `flotilla sql`.
 *
 *   {"baton": …, "script": [STEP, …], "pending": "resume" | "hold", "close": true}
 *
 *   STEP   TEXT              one statement, or the end of one
 *          {"piece": TEXT}   a part of a statement that is too long for one request
 *          {"adopt": TEXT}   CREATE VIRTUAL TABLE over existing shadow tables (adopt.h)
 *   TEXT   as in value.h
 *
 *   {"results": [RESULT, …], "error": {"code", "message"}, "commit": …,
 *    "yields": true, "baton": …, "transaction": true, "settings": true}
 *
 * Steps run in order, each with a result as in query.h, until one fails or the answer is full. An
 * error belongs to the step after the last result, and the status is still 200. Any other status
 * ends a stream that the slot had kept.
 * "yields", which 0.5.0 lacks: outside a transaction, an answer also ends after 20 ms, so queries may be sent together.
 *
 * A result with "more": true goes on in the answer to "pending": "resume", before any new step.
 * Pieces from earlier requests need "resume", too. "hold" only keeps the stream alive, and a request
 * without "pending" drops rows and pieces. In the place of a long row stand its values, one by one,
 * as {"value": …, "more": true if the next one continues it}.
 *
 * There is always a baton; see sql_stream_baton. "settings" says that the stream has temporary
 * tables or options, which would be lost with this node. */
#ifndef FLOTILLA_SQL_SCRIPT_H
#define FLOTILLA_SQL_SCRIPT_H

#include "workers/sql/slot.h"

#define SQL_STATEMENT_MAX (96u << 20) /* SQLite needs 2.5 times as much to compile it */

/* Leaves the answer's object open, for the members that all answers of this route have. */
int sql_script(struct sql_slot *k, const json_t *body, struct sql_answer *a);

#endif
