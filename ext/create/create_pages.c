/* The temporary file that SQLite writes a database's first transaction to (create.c).
 *
 * SQLite writes it page by page, and a database that is restored in order. Pages that follow each
 * other are gathered and written at once, which takes half the time. What cannot be written is
 * heard of by the next call, at the latest when the size is asked for at the commit. */
#include "ext/internal.h"

#include <string.h>

#define RUN_BYTES 65536 /* the largest page */
#define TEMPORARY                                                             \
    (SQLITE_OPEN_READWRITE | SQLITE_OPEN_CREATE | SQLITE_OPEN_EXCLUSIVE |     \
     SQLITE_OPEN_DELETEONCLOSE | SQLITE_OPEN_TEMP_DB)

static int make(struct create_pages *p)
{
    if (p->run == NULL) {
        p->run = sqlite3_malloc(RUN_BYTES);
    }
    if (p->run == NULL) {
        return SQLITE_NOMEM;
    }
    return p->file == NULL ? create_open_file(NULL, TEMPORARY, NULL, &p->file) : SQLITE_OK;
}

/* It is kept until it is written: nobody is to take the file for whole without it. */
static int write_run(struct create_pages *p)
{
    int rc = p->n > 0 ? p->file->pMethods->xWrite(p->file, p->run, p->n, p->at) : SQLITE_OK;

    p->n = rc == SQLITE_OK ? 0 : p->n;
    return rc;
}

int create_pages_write(struct create_pages *p, const void *data, int n, sqlite3_int64 at)
{
    int rc = make(p);

    p->changed = true;
    if (rc == SQLITE_OK && (at != p->at + p->n || n > RUN_BYTES - p->n)) {
        rc = write_run(p);
        p->at = rc == SQLITE_OK ? at : p->at;
    }
    if (rc != SQLITE_OK || n > RUN_BYTES) {
        return rc != SQLITE_OK ? rc : p->file->pMethods->xWrite(p->file, data, n, at);
    }
    memcpy(p->run + p->n, data, (size_t)n);
    p->n += n;
    return SQLITE_OK;
}

int create_pages_read(struct create_pages *p, void *data, int n, sqlite3_int64 at)
{
    int rc = write_run(p);

    if (p->file == NULL) {
        memset(data, 0, (size_t)n);
        return SQLITE_IOERR_SHORT_READ;
    }
    return rc == SQLITE_OK ? p->file->pMethods->xRead(p->file, data, n, at) : rc;
}

int create_pages_truncate(struct create_pages *p, sqlite3_int64 size)
{
    int rc = write_run(p);

    return rc == SQLITE_OK && p->file != NULL ? p->file->pMethods->xTruncate(p->file, size) : rc;
}

int create_pages_size(struct create_pages *p, sqlite3_int64 *size)
{
    int rc = write_run(p);

    *size = 0;
    return rc == SQLITE_OK && p->file != NULL ? p->file->pMethods->xFileSize(p->file, size) : rc;
}

void create_pages_close(struct create_pages *p)
{
    create_close_file(p->file);
    sqlite3_free(p->run);
    *p = (struct create_pages){0};
}
