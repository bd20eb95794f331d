/* SQLite's PRAGMA integrity_check, with an account of what it could not look at. */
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

/* Appends lines of plain text to the array `messages`. Nothing is written to db, but it must be open
 * for writing: SQLite ignores the CHECK constraints of a read-only database. */
enum integrity integrity_check(sqlite3 *db, json_t *messages);

#endif
