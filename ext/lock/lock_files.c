/* Has this connection the replica's own files open? See lib/replica/replica_own.c.
 *
 * Somebody may put another file in the database's place, and the daemon then puts the replica back.
 * A connection that has opened the other file, but read nothing yet, waits for that and changes
 * over. Any other connection gets SQLITE_CANTOPEN. */
#include "ext/lock/lock_impl.h"

#include "lib/directory/db_place.h"
#include "lib/base/error.h"
#include "lib/format/wal.h"

static bool has_moved(struct replicated *r)
{
    int moved = 0;

    return r->under->xFileControl(r->file, SQLITE_FCNTL_HAS_MOVED, &moved) == SQLITE_OK && moved;
}

static int refuse(struct replicated *r)
{
    replicated_error(r, SQLITE_CANTOPEN, "its files were removed or recreated: "
                     "open the database again");
    return SQLITE_CANTOPEN;
}

int lock_check_files(struct replicated *r)
{
    return has_moved(r) ? refuse(r) : SQLITE_OK;
}

/* A first transaction has no WAL open, and older releases name no files. */
int lock_check_granted_files(struct replicated *r, uint64_t grant)
{
    const struct granted_files *f = r->fence.baton != NULL ? &r->fence.baton->files : NULL;

    if (r->wal == NULL || f == NULL || f->grant != grant) {
        return lock_check_files(r);
    }
    if (r->inode == 0) {
        uint64_t inode = db_inode(r->path, "");

        r->inode = has_moved(r) ? 0 : inode;
    }
    if (f->database != r->inode || f->wal != r->wal->inode || r->index.shared == NULL ||
        wal_index_tag(r->index.shared) != grant) {
        return refuse(r);
    }
    return SQLITE_OK;
}

/* ---- Before the first read --------------------------------------------------------- */

/* A connection that is older than the extension may have. */
static bool has_read(const struct replicated *r)
{
    int pages = 0, highest;

    if (r->joined != NULL) {
        (void)sqlite3_db_status(r->joined, SQLITE_DBSTATUS_CACHE_MISS, &pages, &highest, 0);
    }
    return pages > 0;
}

static int reopen(struct replicated *r, sqlite3_file *f)
{
    int flags = r->open_flags & ~(SQLITE_OPEN_CREATE | SQLITE_OPEN_EXCLUSIVE | SQLITE_OPEN_URI);
    sqlite3_file *real;
    int rc = create_open_file(r->path, flags, NULL, &real);

    if (rc != SQLITE_OK) {
        return rc;
    }
    if (r->file == f) {
        r->under->xClose(f);
        f->pMethods = &r->methods;
    } else {
        create_close_file(r->file);
    }
    r->file = real;
    r->under = real->pMethods;
    return SQLITE_OK;
}

/* After an rm, an empty file is not an empty database: SQLite has made it before the extension was
 * loaded, or the daemon is about to fill it. */
int lock_find_replica(struct replicated *r, sqlite3_file *f)
{
    bool is_in_place = false;

    if (r->wal != NULL || has_moved(r)) {
        return SQLITE_OK;
    }
    if (!create_is_empty(r)) {
        is_in_place = create_adopt_to_read(r);
    } else if (!r->absent || db_inode(r->path, "-pos") != 0) {
        int rc = create_await_file(r);

        if (rc == FLO_DESYNCED) {
            replicated_error(r, SQLITE_CANTOPEN, "its content is missing on this node: 'flotilla "
                             "status' shows whether it can be recovered");
            return SQLITE_CANTOPEN;
        }
        is_in_place = rc == FLO_OK;
    }
    return is_in_place && !r->shared && has_moved(r) && !has_read(r) ? reopen(r, f) : SQLITE_OK;
}
