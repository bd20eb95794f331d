/* A read-only VFS whose main database is a page source; see page_source.h. Temporary files are
 * passed on to another VFS. */
#include "lib/history/page_source.h"

#include <assert.h>
#include <pthread.h>
#include <string.h>

#include "lib/base/error.h"

#define VFS_NAME "flotilla-pages"
#define AT_VERSIONS 18 /* in page 1: two bytes that say 1 for rollback mode, 2 for WAL mode */

struct source_file
{
    sqlite3_file base;
    struct page_source source;
    uint8_t *page; /* owned */
};

static sqlite3_vfs vfs, *temp_vfs;
static const char *temp_vfs_name;

/* Not passed in the file's name, where ATTACH could forge it. */
static thread_local const struct page_source *connecting;

/* ---- The file ------------------------------------------------------------------------------ */

static int file_close(sqlite3_file *file)
{
    sqlite3_free(((struct source_file *)file)->page);
    return SQLITE_OK;
}

static int file_read(sqlite3_file *file, void *buffer, int amount, sqlite3_int64 offset)
{
    const struct source_file *f = (struct source_file *)file;
    const struct page_source *s = &f->source;
    uint8_t *out = buffer;
    size_t left = (size_t)amount;

    while (left > 0 && offset < (sqlite3_int64)s->n_pages * s->page_size) {
        uint32_t pgno = (uint32_t)(offset / s->page_size) + 1;
        size_t skip = (size_t)(offset % s->page_size);
        size_t n = left < s->page_size - skip ? left : s->page_size - skip;

        if (s->read(s->data, pgno, f->page) != FLO_OK) {
            return SQLITE_IOERR_READ;
        }
        if (pgno == 1) {
            f->page[AT_VERSIONS] = f->page[AT_VERSIONS + 1] = 1;
        }
        memcpy(out, f->page + skip, n);
        out += n;
        left -= n;
        offset += (sqlite3_int64)n;
    }
    memset(out, 0, left);
    return left == 0 ? SQLITE_OK : SQLITE_IOERR_SHORT_READ;
}

static int file_write(sqlite3_file *file, const void *data, int n, sqlite3_int64 offset)
{
    (void)file, (void)data, (void)n, (void)offset;
    return SQLITE_READONLY;
}

static int file_truncate(sqlite3_file *file, sqlite3_int64 bytes)
{
    (void)file, (void)bytes;
    return SQLITE_READONLY;
}

static int file_size(sqlite3_file *file, sqlite3_int64 *bytes)
{
    const struct page_source *s = &((struct source_file *)file)->source;

    *bytes = (sqlite3_int64)s->n_pages * s->page_size;
    return SQLITE_OK;
}

static int do_nothing(sqlite3_file *file, int how)
{
    (void)file, (void)how;
    return SQLITE_OK;
}

static int file_control(sqlite3_file *file, int op, void *arg)
{
    (void)file, (void)op, (void)arg;
    return SQLITE_NOTFOUND;
}

/* SQLite looks for neither locks nor a journal of an immutable file. */
static int file_characteristics(sqlite3_file *file)
{
    (void)file;
    return SQLITE_IOCAP_IMMUTABLE;
}

static const sqlite3_io_methods methods = {.iVersion = 1,
                                           .xClose = file_close,
                                           .xRead = file_read,
                                           .xWrite = file_write,
                                           .xTruncate = file_truncate,
                                           .xSync = do_nothing,
                                           .xFileSize = file_size,
                                           .xLock = do_nothing,
                                           .xUnlock = do_nothing,
                                           .xFileControl = file_control,
                                           .xDeviceCharacteristics = file_characteristics};

/* ---- The VFS ------------------------------------------------------------------------------- */

static int open_file(sqlite3_vfs *v, const char *path, sqlite3_file *file, int flags, int *out_flags)
{
    struct source_file *f = (struct source_file *)file;

    (void)v;
    if ((flags & SQLITE_OPEN_DELETEONCLOSE) != 0) {
        return temp_vfs->xOpen(temp_vfs, path, file, flags, out_flags);
    }
    file->pMethods = NULL;
    if (connecting == NULL || (flags & SQLITE_OPEN_MAIN_DB) == 0) {
        return SQLITE_CANTOPEN;
    }
    f->source = *connecting;
    f->page = sqlite3_malloc64(f->source.page_size);
    if (f->page == NULL && f->source.n_pages > 0) {
        return SQLITE_NOMEM;
    }
    file->pMethods = &methods;
    if (out_flags != NULL) {
        *out_flags = flags;
    }
    return SQLITE_OK;
}

static void register_vfs(void)
{
    temp_vfs = sqlite3_vfs_find(temp_vfs_name);
    assert(temp_vfs != NULL);
    vfs = *temp_vfs;
    vfs.zName = VFS_NAME;
    vfs.szOsFile += (int)sizeof(struct source_file);
    vfs.xOpen = open_file;
    sqlite3_vfs_register(&vfs, 0);
}

void page_source_set_temp_vfs(const char *name)
{
    temp_vfs_name = name;
}

int page_source_connect(const struct page_source *source, sqlite3 **db)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    int rc;

    pthread_once(&once, register_vfs);
    connecting = source;
    rc = sqlite3_open_v2("/" VFS_NAME, db,
                         SQLITE_OPEN_READONLY | SQLITE_OPEN_NOMUTEX | SQLITE_OPEN_PRIVATECACHE, VFS_NAME);
    connecting = NULL;
    return rc;
}
