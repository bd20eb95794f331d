/* SQLite's other VFSs open files past vfs.c. What a program wrote through one of them would stay on
 * this node, or be undone. So under `flotilla run` they cannot write below a node's directory, nor can
 * they where replication is required. */
#include "ext/internal.h"

#include <stdio.h>
#include <unistd.h>

#include "ext/plain.h"
#include "lib/directory/db_place.h"
#include "lib/directory/required.h"
#include "lib/base/plain_text.h"

static int (*unix_open)(sqlite3_vfs *, const char *, sqlite3_file *, int, int *);

static bool is_to_be_replicated(const char *path, int flags)
{
    return (flags & SQLITE_OPEN_MAIN_DB) != 0 && (flags & SQLITE_OPEN_READWRITE) != 0 &&
           db_below_node(path) != NULL;
}

void run_tell(const char *path, const char *text)
{
    char name[DB_PATH_BYTES];

    snprintf(name, sizeof name, "%s", path);
    plain_text(name, '?');
    dprintf(STDERR_FILENO, "flotilla: %s: %s\n", name, text);
}

int run_refuse_open(const char *path, const char *why)
{
    sqlite3_log(SQLITE_CANTOPEN, "flotilla: %s: %s", path, why);
    if (run_is_on()) {
        run_tell(path, why);
    }
    return SQLITE_CANTOPEN;
}

static void advise(const char *path, const char *option, const char *value)
{
    char text[160];

    snprintf(text, sizeof text, "%s=%s cannot be replicated: have the program open the database "
             "without it", option, value);
    run_tell(path, text);
}

static int guarded_open(sqlite3_vfs *v, const char *path, sqlite3_file *f, int flags, int *out_flags)
{
    if (is_to_be_replicated(path, flags)) {
        advise(path, "vfs", v->zName);
    } else if ((flags & SQLITE_OPEN_MAIN_DB) == 0 || !plain_refuses(path)) {
        return unix_open(v, path, f, flags, out_flags);
    }
    f->pMethods = NULL;
    return SQLITE_CANTOPEN;
}

void run_guard_other_vfs(void)
{
    static const char *const names[] = {"unix-none", "unix-dotfile", "unix-excl", "unix-flock"};

    registry_enter();
    for (size_t i = 0; (run_is_on() || replication_is_required()) && i < sizeof names / sizeof *names; i++) {
        sqlite3_vfs *v = sqlite3_vfs_find(names[i]);

        if (v != NULL && v != sqlite3_vfs_find(NULL) && v->xOpen != guarded_open) {
            unix_open = v->xOpen; /* they all have the same */
            v->xOpen = guarded_open;
        }
    }
    registry_leave();
}

void run_check_uri(const char *path, int flags)
{
    if (run_is_on() && (flags & SQLITE_OPEN_URI) != 0 && sqlite3_uri_boolean(path, "nolock", 0)) {
        advise(path, "nolock", "1");
    }
}
