/* Connections that were open before the extension was loaded on them: connect first,
 * then load, is how most hosts do it.
 *
 * Their files are taken over between two transactions. SQLite has told the real VFS at
 * the opening what it would have told us: sqlite_private.c knows it, too.
 *
 * With a shared cache, other threads use the same file, and may be loading the extension as
 * well. So it is taken over under the cache's mutex (file_mutex.c).
 *
 * Where that cannot be done, loading fails, since the connection would write to one node
 * only. */
#include "ext/internal.h"

#include <string.h>

#include "ext/plain.h"
#include "lib/directory/db_place.h"
#include "lib/directory/required.h"
#include "lib/replica/replica_xattr.h"
#include "lib/format/wal.h"

/* Why this one cannot be taken over, or NULL. */
static const char *obstacle(sqlite3 *db, const char *schema, sqlite3_file *f,
                            const char *path)
{
    int lock = SQLITE_LOCK_NONE;

    if (db_below_node(path) == NULL) {
        return VFS_ASTRAY;
    }
    if (sqlite3_uri_boolean(path, "nolock", 0)) {
        return "it was opened with nolock=1: open it without that option";
    }
    if (!sqlite3_uri_boolean(path, "psow", 1)) {
        return "it was opened with psow=0: open it without that option";
    }
    if (sqlite3_txn_state(db, schema) != SQLITE_TXN_NONE) {
        return "a transaction is open on it: load the extension before it "
               "begins, or after it ended";
    }
    (void)f->pMethods->xFileControl(f, SQLITE_FCNTL_LOCKSTATE, &lock);
    if (lock > SQLITE_LOCK_SHARED) {
        return "it is in locking_mode=EXCLUSIVE: open it again";
    }
    if (!vfs_sees(db, schema)) {
        return "it was opened through another VFS: open it through the default "
               "one";
    }
    return replicated_obstacle(f, path);
}

/* SQLite has its WAL open, if there is one, and reads the index where we have to. */
static int take_wal(sqlite3 *db, const char *schema, struct replicated *r)
{
    sqlite3_file *wal = NULL;
    void volatile *index = NULL;
    int lock = SQLITE_LOCK_NONE;
    int rc;

    (void)r->under->xFileControl(r->file, SQLITE_FCNTL_LOCKSTATE, &lock);
    (void)sqlite3_file_control(db, schema, SQLITE_FCNTL_JOURNAL_POINTER, &wal);
    if (lock != SQLITE_LOCK_SHARED || wal == NULL || wal->pMethods == NULL) {
        return SQLITE_OK; /* it will be opened through us */
    }
    rc = r->under->xShmMap(r->file, 0, WAL_REGION_BYTES, 0, &index);
    index_open(&r->index, &index, false);
    return rc == SQLITE_OK ? wal_take(wal, r) : rc;
}

/* Do other connections use the same cache? What it takes is divided among them. */
static bool shares_cache(sqlite3 *db)
{
    int all = 0, part = 0, highest;

    (void)sqlite3_db_status(db, SQLITE_DBSTATUS_CACHE_USED, &all, &highest, 0);
    (void)sqlite3_db_status(db, SQLITE_DBSTATUS_CACHE_USED_SHARED, &part, &highest, 0);
    return part < all;
}

/* Which connection is the file used for? If there are several, SQLite says where to find the
 * current one whenever one more opens the cache (SQLITE_FCNTL_PDB). Until this is known, none is
 * asked for anything. Not under the cache's mutex, which opening takes, too. */
static void learn_who_uses_it(sqlite3 *db, const char *schema, struct replicated *r)
{
    int flags = SQLITE_OPEN_READWRITE | SQLITE_OPEN_SHAREDCACHE;
    sqlite3_vfs *v = NULL;
    sqlite3 *another = NULL, **unknown = NULL;

    if (!shares_cache(db)) { /* but one may be opening it just now */
        __atomic_compare_exchange_n(&r->pdb, &unknown, &r->joined, false, __ATOMIC_SEQ_CST,
                                    __ATOMIC_SEQ_CST);
        return;
    }
    r->shared = true;
    (void)sqlite3_file_control(db, schema, SQLITE_FCNTL_VFS_POINTER, &v);
    (void)sqlite3_open_v2(r->path, &another, flags, v->zName);
    (void)sqlite3_close(another);
}

struct joining
{
    sqlite3 *db;
    const char *schema, *path;
    const char *why; /* it cannot be taken over; or NULL */
};

static int take(sqlite3_file *f, void *data)
{
    struct joining *j = data;
    int flags = SQLITE_OPEN_MAIN_DB | SQLITE_OPEN_URI |
                (sqlite3_db_readonly(j->db, j->schema) == 1 ? SQLITE_OPEN_READONLY
                                                            : SQLITE_OPEN_READWRITE);
    struct replicated *r;
    int rc;

    j->why = obstacle(j->db, j->schema, f, j->path);
    rc = j->why == NULL ? replicated_take(f, f, j->path, flags, j->db, &r) : SQLITE_ERROR;
    if (rc != SQLITE_OK) {
        return rc;
    }
    r->busy = connection_busy_handler(j->db, r->joined_busy) ? r->joined_busy : NULL;
    rc = take_wal(j->db, j->schema, r);
    if (rc == SQLITE_OK && (rc = options_of_uri(r, j->path)) == SQLITE_CANTOPEN) {
        j->why = "its URI has a flotilla_ option that is unknown, or has a wrong value";
    }
    return rc;
}

/* A file that is replicated, and is not ours yet? */
static bool has_to_join(const sqlite3_file *f, const char *path)
{
    return f != NULL && f->pMethods != NULL && !replicated_is_ours(f) &&
           (db_below_node(path) != NULL || replica_xattr_astray(path)) &&
           !sqlite3_uri_boolean(path, "immutable", 0);
}

static int join_schema(sqlite3 *db, const char *schema, char **error)
{
    struct joining j = {.db = db, .schema = schema, .path = sqlite3_db_filename(db, schema)};
    sqlite3_file *f = NULL;
    struct replicated *r;
    int rc = SQLITE_OK;

    if (plain_refuses(j.path)) {
        *error = sqlite3_mprintf("flotilla: %s: " REQUIRED_REFUSAL, j.path);
        return SQLITE_ERROR;
    }
    (void)sqlite3_file_control(db, schema, SQLITE_FCNTL_FILE_POINTER, &f);
    if (j.path != NULL && has_to_join(f, j.path)) {
        rc = file_mutex_run(db, schema, f, take, &j);
    }
    /* Also if another thread has just taken it over: this one may be the first to write. */
    r = f != NULL && replicated_is_ours(f) ? (struct replicated *)f->pMethods : NULL;
    if (r != NULL && __atomic_load_n(&r->pdb, __ATOMIC_SEQ_CST) == NULL && r->joined != NULL) {
        learn_who_uses_it(db, schema, r);
    }
    if (rc != SQLITE_OK) {
        *error = sqlite3_mprintf("flotilla: %s cannot be replicated on this "
                                 "connection: %s", j.path,
                                 j.why != NULL ? j.why : sqlite3_errstr(rc));
    }
    return rc == SQLITE_OK ? SQLITE_OK : SQLITE_ERROR;
}

/* Before SQLite 3.39 there is no other way to learn the names of what is attached. */
static int join_by_pragma(sqlite3 *db, char **error)
{
    sqlite3_stmt *stmt = NULL;
    int rc = sqlite3_prepare_v2(db, "PRAGMA database_list", -1, &stmt, NULL);

    while (rc == SQLITE_OK && sqlite3_step(stmt) == SQLITE_ROW) {
        rc = join_schema(db, (const char *)sqlite3_column_text(stmt, 1), error);
    }
    sqlite3_finalize(stmt);
    return rc;
}

int join_connection(sqlite3 *db, char **error)
{
    int rc = SQLITE_OK;

#if SQLITE_VERSION_NUMBER >= 3039000
    if (sqlite3_libversion_number() >= 3039000) {
        const char *name;
        int i;

        for (i = 0; rc == SQLITE_OK && (name = sqlite3_db_name(db, i)) != NULL;
             i++) {
            rc = join_schema(db, name, error);
        }
    } else
#endif
    {
        rc = join_by_pragma(db, error);
    }
    if (rc == SQLITE_OK && replicated_is_main(db) && !connection_waits(db)) {
        sqlite3_busy_timeout(db, BUSY_TIMEOUT_MS);
    }
    return rc;
}
