/* The first transaction of a database that is not there yet.
 *
 * Opening a name that nobody has written to makes an empty file on this node, as SQLite does, and
 * nothing on others. SQLite is given /dev/null to read for as long as it is empty, so that no
 * reader's lock is in the way when the daemon writes to it.
 *
 * To SQLite an empty database is one with a rollback journal, and so it writes the first
 * transaction. It is let do so, in a temporary file that nobody else sees:
 *
 *   xLock RESERVED         granted; nothing has happened yet
 *   the journal's header   is written before the first page: now the cluster's write lock
 *                          is taken (create_lock.c). SQLITE_BUSY from here is to SQLite as
 *                          if from xLock
 *   xWrite                 pages, to the temporary file
 *   SQLITE_FCNTL_SYNC      all pages are there: the database gets an empty page 1 and a
 *                          WAL, to which they are written as frames, and committed as any
 *                          transaction (create_wal.c)
 *   xUnlock NONE           the next transaction finds a database in WAL mode
 *
 * So page size, encoding, auto_vacuum and all that a first transaction may do, also
 * after it has read, are SQLite's own. Between the commit and xUnlock the connection goes
 * on in the temporary file, if other statements of it still read, and may commit again.
 *
 * Failure modes: somebody else was first: SQLITE_BUSY, and SQLite starts over or tells
 * the application. The process dies: nothing, or an empty database, is left. */
#include "ext/lock/lock_impl.h"

#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/base/buf.h"
#include "lib/base/error.h"
#include "lib/format/posfile.h"
#include "lib/replica/replica.h"

#define FILE_MS 2000 /* for a file that the cluster knows and is not here */
#define AGAIN_MS 10
#define TEMPORARY                                                             \
    (SQLITE_OPEN_READWRITE | SQLITE_OPEN_CREATE | SQLITE_OPEN_EXCLUSIVE |     \
     SQLITE_OPEN_DELETEONCLOSE)

/* ---- Files --------------------------------------------------------------------------- */

/* On the heap. */
int create_open_file(const char *path, int flags, int *out_flags,
                     sqlite3_file **out)
{
    sqlite3_file *f = sqlite3_malloc64(vfs_file_size());
    int rc = f != NULL ? vfs_open_real(path, f, flags, out_flags) : SQLITE_NOMEM;

    if (rc != SQLITE_OK) {
        sqlite3_free(f);
        return rc;
    }
    *out = f;
    return SQLITE_OK;
}

void create_close_file(sqlite3_file *f)
{
    if (f != NULL) {
        f->pMethods->xClose(f);
        sqlite3_free(f);
    }
}

static bool exists(const char *path)
{
    return access(path, F_OK) == 0;
}

bool create_has_content(const char *path)
{
    struct stat st;

    return stat(path, &st) == 0 && st.st_size > 0;
}

int create_open(const char *path, int flags, int *out_flags, sqlite3_file **out,
                bool *absent)
{
    static const char nothing[] = "/dev/null\0"; /* a name ends with two */

    *absent = exists(path) ? access(path, R_OK) == 0 && !create_has_content(path)
                           : (flags & SQLITE_OPEN_CREATE) != 0;
    flags &= ~(SQLITE_OPEN_CREATE | SQLITE_OPEN_EXCLUSIVE);
    return *absent ? create_open_file(nothing, flags & ~SQLITE_OPEN_URI, out_flags, out)
                   : create_open_file(path, flags, out_flags, out);
}

bool create_is_empty(struct replicated *r)
{
    sqlite3_int64 size = 0;

    return r->absent ||
           (r->under->xFileSize(r->file, &size) == SQLITE_OK && size == 0);
}

int create_take_file(struct replicated *r)
{
    sqlite3_file *f;
    int flags = r->open_flags &
                ~(SQLITE_OPEN_CREATE | SQLITE_OPEN_EXCLUSIVE | SQLITE_OPEN_URI);
    int rc = create_open_file(r->path, flags, NULL, &f);

    if (rc == SQLITE_OK) {
        create_close_file(r->file);
        r->file = f;
        r->under = f->pMethods;
        r->absent = false;
    }
    return rc;
}

/* ---- Looking ------------------------------------------------------------------------------ */

/* Does the cluster have it? Without a daemon nobody can say so. If it does not, there is an
 * empty file afterwards: the daemon may make one where this process may not. */
static bool is_known(struct replicated *r)
{
    struct wire_msg m = {.type = MSG_OPEN}, answer;
    int rc;

    snprintf(m.open.db, sizeof m.open.db, "%s", r->db);
    m.open.timeout_ms = FILE_MS;
    r->client.once = true;
    sqlite3_mutex_enter(r->mutex);
    rc = client_call(&r->client, &m, &answer, uptime_ms() + FILE_MS);
    sqlite3_mutex_leave(r->mutex);
    return rc == FLO_OK && answer.type == MSG_RESULT &&
           answer.result.code != FLO_NOTFOUND;
}

bool create_was_known(const struct replicated *r)
{
    char pos[DB_PATH_BYTES];

    db_path(pos, r->dir, r->db, "-pos");
    return posfile_look(pos) == POSFILE_CLUSTER;
}

/* After a power loss a new replica may have no position, but it has synced which CREATE it is from. */
bool create_is_replica(const struct replicated *r)
{
    char pos[DB_PATH_BYTES];

    db_path(pos, r->dir, r->db, "-pos");
    return create_was_known(r) || posfile_origin_of(pos).created != 0;
}

bool create_owns_directory(const struct replicated *r)
{
    struct stat dir;

    return stat(r->dir, &dir) == 0 && dir.st_uid == geteuid();
}

/* The daemon is away, so the client makes the database's file itself. */
static void make_file(const struct replicated *r)
{
    if (create_owns_directory(r) && !create_was_known(r)) {
        replica_make_file(r->path);
    }
}

static bool folder_exists(const struct replicated *r)
{
    char folder[DB_PATH_BYTES];

    snprintf(folder, sizeof folder, "%.*s/", (int)(strrchr(r->path, '/') - r->path), r->path);
    return exists(folder);
}

/* SQLite makes none, and programs count on being told. */
static bool has_folder(struct replicated *r)
{
    bool is_there = folder_exists(r);

    if (!is_there) {
        replicated_error(r, SQLITE_CANTOPEN, "its folder does not exist: create the folder first, "
                         "or use 'flotilla create'");
    }
    return is_there;
}

/* That there is no such database is a read, too. */
int create_await_name(struct replicated *r)
{
    bool may_create = (r->open_flags & SQLITE_OPEN_CREATE) != 0;

    if (!exists(r->path) && !(may_create && folder_exists(r))) {
        (void)lock_confirm_read(r); /* it has explained a failure, and the answer is the same */
    }
    return may_create || exists(r->path) ? SQLITE_OK : SQLITE_CANTOPEN;
}

/* A file that the cluster has, and that is missing here, is on its way. */
int create_find_file(struct replicated *r)
{
    int64_t deadline = uptime_ms() + FILE_MS;

    if (!exists(r->path) && !is_known(r)) {
        make_file(r);
        return has_folder(r) ? SQLITE_OK : SQLITE_CANTOPEN;
    }
    while (!exists(r->path)) {
        if (uptime_ms() >= deadline) {
            replicated_error(r, SQLITE_CANTOPEN, "its file is missing on this node and is being "
                             "restored from the others: try again");
            return SQLITE_CANTOPEN;
        }
        sleep_ms(AGAIN_MS);
    }
    return create_has_content(r->path) ? create_take_file(r) : SQLITE_OK;
}

int create_look(struct replicated *r)
{
    int rc = lock_confirm_read(r);

    if (rc == SQLITE_OK && r->absent) {
        rc = create_find_file(r);
    }
    r->has_read_page = r->has_read_page || create_is_empty(r);
    return rc == SQLITE_OK ? lock_check_files(r) : rc;
}

/* No read lock may follow: not after a drop, nor in a file with a rollback journal that somebody has put here. The
 * cluster may have another database of that name. */
int create_look_without_wal(struct replicated *r)
{
    int rc = lock_check_files(r);

    if (rc == SQLITE_OK && !create_is_replica(r)) {
        rc = lock_confirm_read(r);
        rc = rc == SQLITE_OK ? lock_check_files(r) : rc;
    }
    return rc;
}

/* ---- SQLite's locks ------------------------------------------------------------------------- */

int create_begin(struct replicated *r)
{
    if (r->create == NULL && (r->readonly || !create_is_empty(r))) {
        return create_adopt_to_write(r);
    }
    return create_begin_first(r);
}

int create_begin_first(struct replicated *r)
{
    joint_note_writer(r);
    if (r->create != NULL) {
        return SQLITE_OK;
    }
    r->create = sqlite3_malloc(sizeof *r->create);
    if (r->create == NULL) {
        return SQLITE_NOMEM;
    }
    memset(r->create, 0, sizeof *r->create);
    r->under->xUnlock(r->file, SQLITE_LOCK_NONE); /* the daemon writes to it now */
    return SQLITE_OK;
}

void create_unlock(struct replicated *r, int level)
{
    if (r->txn.state == TXN_STAGED) {
        (void)joint_drop(r);
    }
    if (last_commit_set_partial(r, false)) {
        commit_correct_error(r);
    }
    create_lock_release(r);
    if (level == SQLITE_LOCK_NONE) {
        create_free(r);
    }
}

void create_free(struct replicated *r)
{
    if (r->create != NULL) {
        create_pages_close(&r->create->pages);
        sqlite3_free(r->create);
        r->create = NULL;
    }
}

/* ---- Its journal ------------------------------------------------------------------------------ */

/* In its header, which is the first that is written; the magic number comes when the
 * journal is synced. https://www.sqlite.org/fileformat2.html#the_rollback_journal */
#define JOURNAL_PAGE_SIZE_AT 24

struct journal
{
    sqlite3_io_methods methods; /* first */
    const sqlite3_io_methods *under;
    struct replicated *db;
};

static int journal_write(sqlite3_file *f, const void *p, int n, sqlite3_int64 at)
{
    struct journal *j = (struct journal *)f->pMethods;
    uint32_t page_size = at == 0 && n >= JOURNAL_PAGE_SIZE_AT + 4
                             ? load_u32_be((const uint8_t *)p + JOURNAL_PAGE_SIZE_AT) : 0;
    int rc = SQLITE_OK;

    if (j->db->create != NULL && page_size != 0) { /* zeros: journal_mode=persist, at its end */
        rc = create_lock(j->db, page_size);
    }
    return rc == SQLITE_OK ? j->under->xWrite(f, p, n, at) : rc;
}

static int journal_close(sqlite3_file *f)
{
    struct journal *j = (struct journal *)f->pMethods;

    f->pMethods = j->under;
    sqlite3_free(j);
    return f->pMethods->xClose(f);
}

int create_open_journal(struct replicated *r, sqlite3_file *f, int *out_flags)
{
    struct journal *j;
    int rc;

    if (r->create == NULL) {
        sqlite3_log(SQLITE_CANTOPEN, "flotilla: %s: a replicated database has "
                    "no rollback journal", r->path);
        return SQLITE_CANTOPEN;
    }
    j = sqlite3_malloc(sizeof *j);
    if (j == NULL) {
        return SQLITE_NOMEM;
    }
    rc = vfs_open_real(NULL, f, TEMPORARY | SQLITE_OPEN_TEMP_JOURNAL, out_flags);
    if (rc != SQLITE_OK) {
        sqlite3_free(j);
        return rc;
    }
    *j = (struct journal){.methods = *f->pMethods, .under = f->pMethods, .db = r};
    j->methods.xWrite = journal_write;
    j->methods.xClose = journal_close;
    f->pMethods = &j->methods;
    return SQLITE_OK;
}

/* ---- The commit -------------------------------------------------------------------------------- */

/* SQLite was not asked to keep a journal that would have told it. */
static int page_size_of(struct create_pages *pages, uint32_t *out)
{
    uint8_t header[18];
    int rc = create_pages_read(pages, header, sizeof header, 0);

    *out = load_u16_be(header + 16);
    *out = *out == 1 ? 65536 : *out;
    return rc;
}

int create_become(struct replicated *r, sqlite3_file *file)
{
    if (r->create == NULL) {
        return SQLITE_NOTFOUND;
    }
    r->create->given.file = file;
    return SQLITE_OK;
}

void create_finish(struct replicated *r, bool published)
{
    struct create *s = r->create;

    create_lock_release(r);
    if (r->txn.state != TXN_COMMITTED) {
        return;
    }
    s->pages.changed = false;
    s->txid = r->commit_txid;
    if (!published) {
        wait_until_here(r, s->txid, s->bytes); /* the next transaction reads it there */
    }
    fold_first(r, s->bytes);
}

int create_commit(struct replicated *r)
{
    struct create *s = r->create;
    struct create_pages given = s->given, *pages = given.file != NULL ? &given : &s->pages;
    sqlite3_int64 bytes = 0;
    uint32_t page_size;
    bool published = false;
    int rc;

    s->given.file = NULL; /* not again for a rollback */
    if (r->txn.state == TXN_STAGED) { /* this is that rollback */
        (void)joint_drop(r);
    }
    if (!s->pages.changed) {
        return SQLITE_OK;
    }
    rc = create_pages_size(pages, &bytes);
    if (rc == SQLITE_OK && bytes == 0) {
        return SQLITE_OK; /* SQLite syncs after a rollback, too */
    }
    rc = rc == SQLITE_OK ? page_size_of(pages, &page_size) : rc;
    rc = rc == SQLITE_OK ? create_lock_to_commit(r, page_size) : rc;
    rc = rc == SQLITE_OK ? create_write_wal(r, pages, &published) : rc;
    s->bytes = (uint64_t)bytes;
    if (rc != SQLITE_OK) {
        create_lock_release(r);
    } else if (r->txn.state != TXN_STAGED) {
        create_finish(r, published);
    }
    return rc;
}
