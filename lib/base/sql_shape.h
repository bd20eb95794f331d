/* A statement without its values, for people who may not see those. */
#ifndef FLOTILLA_SQL_SHAPE_H
#define FLOTILLA_SQL_SHAPE_H

#include <stddef.h>

/* Each literal or parameter becomes '?', and each run of spaces and comments one space. SQLite takes "text" for a string if it names
 * no column, so that stays only where a name must stand. What does not fit into size bytes, at least 8, becomes "...". */
void sql_shape(const char *sql, char *out, size_t size);

#endif
