/* The names in a query's filter that no table has had since its worker began. They are no error, because a
 * table may be created later, but consumers are told of them.
 *
 * The worker sends the whole list whenever it changes, in a frame with the code UNKNOWN_TABLES_CODE. That
 * frame is not part of the stream, and never leaves the node. */
#ifndef FLOTILLA_CHANGES_UNKNOWN_TABLES_H
#define FLOTILLA_CHANGES_UNKNOWN_TABLES_H

#include "lib/base/error.h"
#include "lib/worker/query.h"

#define UNKNOWN_TABLES_CODE FLO_DUPLICATE

struct unknown_tables
{
    uint32_t n_bytes;
    char names[QUERY_TABLES_BYTES]; /* each with its NUL */
};

/* In the daemon: take that frame's bytes. */
void unknown_tables_take(struct unknown_tables *u, struct wire_blob bytes);

/* As one more member of an event; malloc'd. NULL: out of memory. */
char *unknown_tables_member(const struct unknown_tables *u);

#endif
