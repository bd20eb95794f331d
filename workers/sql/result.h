/* A statement's result as the route /sql prints it: {"columns", "rows", "changes"}. */
#ifndef FLOTILLA_SQL_RESULT_H
#define FLOTILLA_SQL_RESULT_H

#include "workers/sql/engine.h"

#define SQL_PAGE_BYTES (1u << 20)

/* Run s and append its result. With in_pages, a statement that only reads pauses once the answer
 * has SQL_PAGE_BYTES, and becomes the stream's cursor (script.h). */
int sql_result(struct sql_slot *k, const struct sql_statement *s, bool in_pages);

#endif
