/* Asking the daemon for a database as it was at a moment.
 *
 * The answer is an ordinary SQLite file in the node's directory, for reading only. The daemon removes
 * it some minutes after it was last asked for; a program that has it open reads on. */
#ifndef FLOTILLA_MOMENT_ASK_H
#define FLOTILLA_MOMENT_ASK_H

#include "lib/base/db_name.h"
#include "lib/base/moment.h"

#define MOMENT_ASK_MS 3600000 /* the daemon copies all of the database */

/* A file control of the extension, for `flotilla restore`. Its argument is the sqlite3_file of such a
 * file. The first transaction of a new database, which has begun, then commits that file's pages as
 * they are. SQLITE_NOTFOUND: the database is not new. */
#define MOMENT_FCNTL_BECOME 0x466c6f02

struct moment_file
{
    struct moment moment;
    char path[DB_PATH_BYTES];
    char why[MOMENT_WHY_BYTES]; /* after an error */
};

/* On a connection of its own, so that it holds up no transaction. is_cancelled, unless NULL, is
 * asked ten times a second. FLO_OK; FLO_INVALID: `at` is no moment; FLO_NOTFOUND: the history does
 * not have it; FLO_CORRUPT; FLO_IO, FLO_TIMEOUT: no answer; others. */
int moment_ask(const char *dir, const char *db, const char *at, bool (*is_cancelled)(void *data),
               void *data, struct moment_file *out);

#endif
