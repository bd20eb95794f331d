/* See check.h. */
#include "cli/backup/check.h"

#include <stdlib.h>

#include "cli/base/cli.h"
#include "cli/base/fetch.h"
#include "cli/backup/integrity.h"

int check_database(sqlite3 *db, const char *name)
{
    json_t *messages = must(json_array());
    enum integrity result = integrity_check(db, true, messages);
    const char *first = json_string_value(json_array_get(messages, 0));

    if (result == INTEGRITY_INCOMPLETE) {
        complain("note: the check of %s is incomplete: %s; it found no damage in the rest", name, first);
    } else if (result == INTEGRITY_UNCHECKED) {
        complain("%s: cannot be checked: %s; --no-check skips the check", name, first);
    } else if (result == INTEGRITY_DAMAGED) {
        complain("%s: damaged: %s", name, first);
    }
    json_decref(messages);
    return result <= INTEGRITY_INCOMPLETE ? CLI_OK : CLI_REFUSED;
}

int check_file(const char *path, const char *name)
{
    char *encoded = url_encode(path);
    /* So SQLite neither makes nor uses a -wal, -shm or -journal beside it. */
    char *uri = format("file:%s?immutable=1", encoded);
    sqlite3 *db = NULL;
    int code = CLI_REFUSED;

    if (sqlite3_open_v2(uri, &db, SQLITE_OPEN_READONLY | SQLITE_OPEN_URI, NULL) != SQLITE_OK) {
        complain("%s: %s", path,
                 db != NULL ? sqlite3_errmsg(db) : "out of memory");
    } else {
        code = check_database(db, name);
    }
    (void)sqlite3_close(db);
    free(uri);
    free(encoded);
    return code;
}
