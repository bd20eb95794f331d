/* Is a file a sound SQLite database? */
#ifndef FLOTILLA_CLI_CHECK_H
#define FLOTILLA_CLI_CHECK_H

#include <sqlite3.h>

/* PRAGMA quick_check on an open connection; name is that of its file. CLI_OK, with a note if this
 * SQLite cannot check all of it; or CLI_REFUSED after a complaint. Reads every page. */
int check_database(sqlite3 *db, const char *name);

/* The same on a file, opened read-only. */
int check_file(const char *path, const char *name);

#endif
