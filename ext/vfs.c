/* Every file that this process's SQLite opens comes through here.
 *
 * The functions of the default VFS are replaced in its own sqlite3_vfs, not by a
 * VFS in front of it: connections that are open already keep a pointer to that
 * struct, and open their WAL and what they ATTACH through it, and so does a VFS of
 * the application's own that is layered over it.
 *
 * A main database is replicated when its directory, or one above it, holds flotilla.sock or
 * flotilla.id, which the daemon makes. Every other file is left as the real VFS
 * opened it, with its methods, and costs nothing.
 *
 * Two more names are registered: "flotilla", the same as the default, for
 * "file:...?vfs=flotilla"; and REPLICA_VFS, the default as it was, by which lib/ opens
 * replicas for a stand-in. */
#include "ext/internal.h"

#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "ext/plain.h"
#include "lib/base/moment.h"
#include "lib/replica/replica_xattr.h"
#include "lib/directory/db_place.h"
#include "lib/replica/replica.h"

static sqlite3_vfs *real; /* the default; written once, under registry_enter() */
static sqlite3_vfs plain; /* it, as it was */
static sqlite3_vfs ours;  /* it, under our name */

static bool ends_with(const char *s, const char *end)
{
    size_t n = strlen(s), m = strlen(end);
    return n >= m && memcmp(s + n - m, end, m) == 0;
}

/* ---- Opening ------------------------------------------------------------------------ */

int vfs_open_real(const char *path, sqlite3_file *f, int flags, int *out_flags)
{
    f->pMethods = NULL;
    return plain.xOpen(real, path, f, flags, out_flags);
}

size_t vfs_file_size(void)
{
    return (size_t)real->szOsFile;
}

static int open_database(const char *path, sqlite3_file *f, int flags,
                         int *out_flags)
{
    struct replicated *r;
    sqlite3_file *file;
    bool absent;
    int rc;

    f->pMethods = NULL;
    run_check_uri(path, flags);
    fork_prepare_open();
    rc = create_open(path, flags | SQLITE_OPEN_CREATE, out_flags, &file, &absent);
    if (rc != SQLITE_OK) {
        return rc;
    }
    rc = replicated_take(f, file, path, flags, NULL, &r);
    if (rc != SQLITE_OK) {
        file->pMethods->xClose(file);
        sqlite3_free(file);
        return rc;
    }
    r->absent = absent;
    rc = options_of_uri(r, path);
    rc = rc == SQLITE_OK && absent ? create_await_name(r) : rc;
    rc = rc == SQLITE_OK && absent ? create_find_file(r) : rc;
    if (rc != SQLITE_OK) {
        f->pMethods->xClose(f);
        f->pMethods = NULL;
        return rc;
    }
    replicated_spare_descriptors(r);
    return SQLITE_OK;
}

static int open_wal(const char *path, struct replicated *db, sqlite3_file *f,
                    int flags, int *out_flags)
{
    int rc = vfs_open_real(path, f, flags, out_flags);

    if (rc == SQLITE_OK) {
        rc = wal_take(f, db);
        if (rc != SQLITE_OK) {
            f->pMethods->xClose(f);
            f->pMethods = NULL;
        }
    }
    return rc;
}

/* A file that flotilla_at() has named. All who ask for that moment share it. */
static bool is_moment(const char *below_node)
{
    return below_node != NULL &&
           strncmp(below_node, MOMENTS_DIRECTORY "/", sizeof MOMENTS_DIRECTORY) == 0;
}

static int hook_open(sqlite3_vfs *v, const char *path, sqlite3_file *f,
                     int flags, int *out_flags)
{
    const char *below_node = (flags & SQLITE_OPEN_MAIN_DB) ? db_below_node(path) : NULL;
    struct replicated *db = NULL;

    (void)v;
    if (is_moment(below_node)) {
        flags &= ~(SQLITE_OPEN_READWRITE | SQLITE_OPEN_CREATE);
        return vfs_open_real(path, f, flags | SQLITE_OPEN_READONLY, out_flags);
    }
    if (below_node != NULL) {
        return open_database(path, f, flags, out_flags);
    }
    if (path != NULL && (flags & SQLITE_OPEN_MAIN_DB) && replica_xattr_astray(path)) {
        f->pMethods = NULL;
        return run_refuse_open(path, VFS_ASTRAY);
    }
    if ((flags & SQLITE_OPEN_MAIN_DB) && plain_refuses(path)) {
        f->pMethods = NULL;
        return SQLITE_CANTOPEN;
    }
    if (flags & SQLITE_OPEN_SUPER_JOURNAL && flags & SQLITE_OPEN_CREATE) {
        joint_note_super_journal();
    }
    if (path != NULL && (flags & (SQLITE_OPEN_WAL | SQLITE_OPEN_MAIN_JOURNAL))) {
        db = registry_owner_of(path, (flags & SQLITE_OPEN_WAL) != 0);
    }
    if (db != NULL && (flags & SQLITE_OPEN_WAL)) {
        return open_wal(path, db, f, flags, out_flags);
    }
    if (db != NULL && (flags & SQLITE_OPEN_CREATE)) {
        return create_open_journal(db, f, out_flags);
    }
    return vfs_open_real(path, f, flags, out_flags);
}

/* "unix-none" and its like are not the default, and open files by themselves. Others
 * may be layered over it. */
bool vfs_sees(sqlite3 *db, const char *schema)
{
    sqlite3_vfs *v = NULL;

    (void)sqlite3_file_control(db, schema, SQLITE_FCNTL_VFS_POINTER, &v);
    return v != NULL && v->xOpen != plain.xOpen;
}

/* ---- The other functions --------------------------------------------------------------- */

/* SQLite also deletes the journal of a transaction over several files, which is named after one. */
static bool is_replica(const char *path)
{
    char pos[DB_PATH_BYTES];

    snprintf(pos, sizeof pos, "%s-pos", path);
    return (ends_with(path, ".db") || access(pos, F_OK) == 0) && db_below_node(path) != NULL;
}

/* A replica's files are the daemon's: SQLite deletes a WAL when it believes that
 * nobody needs it any more, and a journal that was never there (create.c). */
static int hook_delete(sqlite3_vfs *v, const char *path, int sync_dir)
{

    (void)v;
    if ((ends_with(path, "-wal") || ends_with(path, "-journal")) && db_below_node(path) != NULL) {
        return SQLITE_OK;
    }
    if (is_replica(path) && !run_is_on()) { /* `flotilla run` makes a drop of it */
        sqlite3_log(SQLITE_IOERR_DELETE,
                    "flotilla: %s is replicated; \"flotilla drop\" removes it",
                    path);
        return SQLITE_IOERR_DELETE;
    }
    return plain.xDelete(real, path, sync_dir);
}

/* To SQLite an empty WAL is none, and a connection that has not opened it yet then goes on
 * without: one that wrote the first transaction, and has the first page as it was before. */
static int hook_access(sqlite3_vfs *v, const char *path, int flags, int *out)
{
    int rc = plain.xAccess(real, path, flags, out);

    (void)v;
    if (rc == SQLITE_OK && !*out && flags == SQLITE_ACCESS_EXISTS && ends_with(path, "-wal")) {
        *out = access(path, F_OK) == 0 && db_below_node(path) != NULL;
    }
    return rc;
}

static int hook_sleep(sqlite3_vfs *v, int microseconds)
{
    (void)v;
    return lock_skip_sleep() || lock_skip_pause() ? microseconds
                                                  : plain.xSleep(real, microseconds);
}

/* ---- Registration ---------------------------------------------------------------------- */

#define LOAD_SYMBOL "flotilla_load_1"

static vfs_loader *loader;

/* Another copy of the extension, in the same process, finds this one so. */
static void (*dl_sym(sqlite3_vfs *v, void *lib, const char *name))(void)
{
    (void)v;
    return lib == NULL && strcmp(name, LOAD_SYMBOL) == 0
               ? (void (*)(void))loader
               : plain.xDlSym(real, lib, name);
}

static int register_names(void)
{
    int rc;

    plain.zName = REPLICA_VFS;
    plain.pNext = NULL;
    ours = *real;
    ours.zName = "flotilla";
    ours.pNext = NULL;
    ours.xDlSym = dl_sym;
    rc = sqlite3_vfs_register(&plain, 0);
    return rc == SQLITE_OK ? sqlite3_vfs_register(&ours, 0) : rc;
}

/* Threads may be opening files meanwhile: each function is the old or the new one. */
static int hook_default(void)
{
    sqlite3_vfs *v = sqlite3_vfs_find(NULL);
    int rc = v != NULL ? fork_register() : SQLITE_ERROR;

    if (rc == SQLITE_OK) {
        plain = *v;
        real = v;
        v->xOpen = hook_open;
        v->xDelete = hook_delete;
        v->xAccess = hook_access;
        v->xSleep = hook_sleep;
    }
    return rc;
}

int vfs_register(vfs_loader *load, vfs_loader **other)
{
    sqlite3_vfs *there = sqlite3_vfs_find("flotilla");
    int rc = SQLITE_OK;

    if (there != NULL && there != &ours) {
        *other = (vfs_loader *)there->xDlSym(there, NULL, LOAD_SYMBOL);
        return SQLITE_DONE;
    }
    loader = load;
    registry_enter();
    if (real == NULL) {
        rc = hook_default();
    }
    /* Asked again: another thread may have been loading the extension, too. */
    if (rc == SQLITE_OK && sqlite3_vfs_find("flotilla") == NULL) {
        rc = register_names();
    }
    registry_leave();
    return rc;
}
