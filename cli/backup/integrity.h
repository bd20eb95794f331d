/* SQLite's PRAGMA integrity_check or quick_check, with an account of what it could not look at. */
#ifndef FLOTILLA_CLI_INTEGRITY_H
#define FLOTILLA_CLI_INTEGRITY_H

#include <jansson.h>
#include <sqlite3.h>

/* From best to worst. */
enum integrity {
    INTEGRITY_OK,
    INTEGRITY_INCOMPLETE, /* no damage in the parts that could be checked */
    INTEGRITY_UNCHECKED,
    INTEGRITY_DAMAGED
};

/* Appends lines of plain text to the array `messages`. Nothing is written to db, but SQLite ignores
 * its CHECK constraints unless it is open for writing. */
enum integrity integrity_check(sqlite3 *db, bool is_quick, json_t *messages);

#endif
