/* Telling damage from the work of another SQLite (doc/reference/sqlite.md).
 *
 * SQLite reports both as corruption: a schema with syntax that it lacks, and an index whose entries it would
 * have computed or ordered differently. */
#ifndef FLOTILLA_DIALECT_H
#define FLOTILLA_DIALECT_H

#include <sqlite3.h>

#define DIALECT_WHY_BYTES 256
#define DIALECT_ADVICE_FOR_COMMANDS \
    "name the application's SQLite in FLOTILLA_SQLITE_LIBRARY and FLOTILLA_SQLITE_EXTENSIONS (sqlite.md)"
#define DIALECT_ADVICE "name the application's SQLite in the node's sqlite_library and sqlite_extensions (sqlite.md)"

/* True if db's last error is that it cannot parse an object of the schema. why then names the object, as
 * plain text. */
bool dialect_cannot_parse(sqlite3 *db, char why[DIALECT_WHY_BYTES]);

/* Read the schema, without the objects that this SQLite cannot parse. why names the first of them, or is "";
 * it may be NULL. A write would not update an index that was left out. Returns SQLite's code. */
int dialect_read_schema(sqlite3 *db, char *why);

/* How an index depends on the SQLite that writes it. */
enum { INDEX_COMPUTED = 1, INDEX_COLLATED = 2 };
unsigned dialect_of_index(sqlite3 *db, const char *index);

/* True if the application's SQLite might not report this line of PRAGMA integrity_check. */
bool dialect_explains(sqlite3 *db, const char *finding);

#endif
