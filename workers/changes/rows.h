/* Matches the old and the new rows of one table. */
#ifndef FLOTILLA_ROWS_H
#define FLOTILLA_ROWS_H

#include "lib/btree/layout.h"
#include "lib/btree/page_map.h"

/* Report how the rows in the map's spans differ: the deleted ones in the order of the old tree, then
 * the others in the order of the new tree. */
int rows_report(const struct page_map *map, const struct layout *layout, const struct differ_sink *sink);

#endif
