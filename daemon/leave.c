/* See leave.h. */
#include "daemon/leave.h"

#include <errno.h>
#include <libgen.h>
#include <sqlite3.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/directory/db_place.h"
#include "lib/base/error.h"
#include "lib/directory/home_record.h"
#include "lib/replica/replica_xattr.h"
#include "daemon/base/settings/settings.h"
#include "daemon/db/files/tree.h"
#include "daemon/survivor.h"
#include "lib/trust/guest_keys.h"

static int complete_databases(const char *dir)
{
    static struct survivor s;

    if (survivor_open_directory(&s, dir) != 0 || survivor_plan(&s) != 0 || survivor_build(&s) != 0) {
        return 2;
    }
    if (s.damaged || s.n_incomplete > 0) {
        printf("Some databases here may lack transactions that the cluster has committed.\n%s\n", s.report);
    }
    if (home_record_write(dir, HOME_LEFT) != FLO_OK) {
        return settings_fail("%s/" HOME_RECORD_FILE ": %s", dir, strerror(errno));
    }
    return 0;
}

/* The last connection to close moves the WAL into the file. If another is open, the WAL stays, and is valid. */
static void fold_wal(const char *path, int keeps_files)
{
    sqlite3 *db = NULL;

    if (sqlite3_open_v2(path, &db, SQLITE_OPEN_READWRITE, NULL) != SQLITE_OK ||
        sqlite3_file_control(db, "main", SQLITE_FCNTL_PERSIST_WAL, &keeps_files) != SQLITE_OK ||
        sqlite3_exec(db, "PRAGMA journal_size_limit = 0; PRAGMA schema_version", NULL, NULL, NULL) != SQLITE_OK) {
        settings_fail("warning: %s: %s", path, sqlite3_errmsg(db));
    }
    sqlite3_close(db);
}

/* SQLite must create a WAL beside the file. Until now the daemon did that for members of the group. */
static bool open_folder(char *path)
{
    struct stat file, folder;

    if (stat(path, &file) != 0 || (file.st_mode & S_IWGRP) == 0) {
        return true;
    }
    path = dirname(path);
    return stat(path, &folder) == 0 &&
           ((folder.st_mode & (S_IXGRP | S_IWGRP)) != S_IXGRP || chmod(path, (folder.st_mode & 07777) | S_IWGRP) == 0);
}

/* Whoever may write a folder can delete a database in it; or, even under the sticky bit, put a journal beside it
 * that replaces its pages. So while one is closed to the group, the folders stay closed, and the WALs in place. */
static bool has_closed_database(const char *dir, const struct name_list *seen)
{
    size_t n_open = 0, n_closed = 0;

    for (size_t i = 0; i < seen->n; i++) {
        const struct sighting *s = seen->items[i];

        if (s->kind == SEEN_NAME && s->bytes > 0) {
            ++*(database_is_for_group(dir, s->name) ? &n_open : &n_closed);
        }
    }
    if (n_open > 0 && n_closed > 0) {
        settings_fail("warning: %s has restricted databases, so its group may not create files there, and can use the "
                      "others only while their -wal and -shm files exist: move those to a folder that it may write", dir);
    }
    return n_closed > 0;
}

/* The position file goes last, because a repeated run finds unfinished databases by it. */
static int release(const char *dir, const char *name, bool stays_closed)
{
    static const char *const suffixes[] = {DATABASE_KEY_SUFFIX, "-fence", "-pos"};
    char path[DB_PATH_BYTES];

    db_path(path, dir, name, "");
    fold_wal(path, stays_closed);
    replica_xattr_remove(path);
    if (!stays_closed && !open_folder(path)) {
        return settings_fail("%s: %s", path, strerror(errno));
    }
    for (size_t i = 0; i < sizeof suffixes / sizeof *suffixes; i++) {
        db_path(path, dir, name, suffixes[i]);
        if (!(i == 0 && db_key_is_foreign(path)) && unlink(path) != 0 && errno != ENOENT) {
            return settings_fail("%s: %s", path, strerror(errno));
        }
    }
    return 0;
}

int leave_data(const char *dir)
{
    struct tree_look look = {.is_whole = true};
    struct tree tree;
    bool stays_closed;
    int rc = home_record_read(dir) == HOME_LEFT ? 0 : complete_databases(dir);

    if (rc != 0) {
        return rc;
    }
    tree_init(&tree, dir);
    tree_look(&tree, &look);
    if (!look.is_whole) {
        rc = settings_fail("%s: its folders cannot be read: check the disk", dir);
    }
    stays_closed = has_closed_database(dir, &look.seen);
    for (size_t i = 0; i < look.seen.n && rc == 0; i++) {
        const struct sighting *seen = look.seen.items[i];

        if (seen->kind == SEEN_NAME && db_has_position_file(dir, seen->name)) {
            rc = release(dir, seen->name, stays_closed);
        }
    }
    name_list_free(&look.seen);
    tree_close(&tree);
    return rc;
}
