/* Makes the list of unknown tables from the first schema, and keeps it current. */
#ifndef FLOTILLA_CHANGES_TABLE_WATCH_H
#define FLOTILLA_CHANGES_TABLE_WATCH_H

#include "workers/changes/output.h"
#include "lib/worker/unknown_tables.h"

int unknown_tables_begin(struct unknown_tables *u, const struct changes_query *q, struct differ *differ,
                         const struct page_source *source, struct output *o);
void unknown_tables_update(struct unknown_tables *u, const struct schema_change *c, struct output *o);

#endif
