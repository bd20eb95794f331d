/* unistr() for a SQLite before 3.50. Later shells use it in dumps, for control characters. */
#ifndef FLOTILLA_SQL_UNISTR_H
#define FLOTILLA_SQL_UNISTR_H

#include <sqlite3.h>

int sql_add_unistr(sqlite3 *db);

#endif
