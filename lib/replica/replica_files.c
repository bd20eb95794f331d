/* The replica's files: connections, locks, the wal-index, reading and hashing
 * pages. See replica_impl.h. */
#define _GNU_SOURCE
#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>
#include <xxhash.h>

#include "lib/base/error.h"
#include "lib/replica/replica_impl.h"

const char *const replica_suffixes[REPLICA_FILES] = {"", "-wal", "-shm", "-fence",
                                                     "-pos"};

void replica_dir(const struct replica_impl *im, char dir[PATH_BYTES])
{
    snprintf(dir, PATH_BYTES, "%.*s", im->dir_bytes, im->path);
}

unsigned remaining_ms(uint64_t deadline_ms)
{
    uint64_t now = now_ms();

    return now >= deadline_ms ? 0 : (unsigned)(deadline_ms - now);
}

/* ---- SQLite's files --------------------------------------------------------- */

static bool disk_full(sqlite3_file *f)
{
    int err = 0;

    if (f == NULL || f->pMethods == NULL) {
        return false;
    }
    (void)f->pMethods->xFileControl(f, SQLITE_FCNTL_LAST_ERRNO, &err);
    return flo_file_error(err) == FLO_FULL;
}

int sqlite_error(int rc, sqlite3_file *f)
{
    /* The shared memory's errno is not kept: it can only be space. */
    if (rc == SQLITE_IOERR_SHMSIZE) {
        return FLO_FULL;
    }
    if (rc == SQLITE_IOERR_NOMEM) {
        return FLO_NOMEM;
    }
    switch (rc & 0xff) {
        case SQLITE_OK:
        case SQLITE_ROW:
        case SQLITE_DONE:
            return FLO_OK;
        case SQLITE_BUSY:
        case SQLITE_LOCKED:
        case SQLITE_PROTOCOL:
            return FLO_BUSY;
        case SQLITE_NOMEM:
            return FLO_NOMEM;
        case SQLITE_FULL:
            return FLO_FULL;
        case SQLITE_CORRUPT:
        case SQLITE_NOTADB:
            return FLO_CORRUPT;
        default:
            return disk_full(f) ? FLO_FULL : FLO_IO;
    }
}

int connection_query(sqlite3 *db, const char *sql, char *text, size_t n)
{
    sqlite3_stmt *stmt = NULL;
    int rc = sqlite3_prepare_v2(db, sql, -1, &stmt, NULL);

    if (text != NULL) {
        text[0] = '\0';
    }
    if (rc == SQLITE_OK) {
        rc = sqlite3_step(stmt);
    }
    if (rc == SQLITE_ROW && text != NULL) {
        const char *value = (const char *)sqlite3_column_text(stmt, 0);
        if (value != NULL) {
            snprintf(text, n, "%s", value);
        } else {
            rc = SQLITE_NOMEM; /* none of these queries yields NULL */
        }
    }
    (void)sqlite3_finalize(stmt);
    return rc == SQLITE_ROW || rc == SQLITE_DONE ? SQLITE_OK : rc;
}

const char *replica_vfs(void)
{
    return sqlite3_vfs_find(REPLICA_VFS) != NULL ? REPLICA_VFS : "unix";
}

/* Several pragmas load the schema, which an application with a newer SQLite may have
 * written: with a writable schema, what this one does not understand of it is left out,
 * and is no error. */
int connection_open(const char *path, unsigned busy_ms, sqlite3 **out)
{
    int flags = SQLITE_OPEN_READWRITE | SQLITE_OPEN_CREATE |
                SQLITE_OPEN_PRIVATECACHE;
    sqlite3 *db = NULL;
    int on = 1;
    int rc;

    replica_make_file(path);
    rc = sqlite3_open_v2(path, &db, flags, replica_vfs());
    if (rc == SQLITE_OK) {
        (void)sqlite3_extended_result_codes(db, 1);
        (void)sqlite3_busy_timeout(db, (int)busy_ms);
        (void)sqlite3_db_config(db, SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1, NULL);
        (void)sqlite3_db_config(db, SQLITE_DBCONFIG_WRITABLE_SCHEMA, 1, NULL);
        (void)sqlite3_file_control(db, "main", SQLITE_FCNTL_PERSIST_WAL, &on);
        (void)sqlite3_wal_autocheckpoint(db, 0);
        /* SQLite can be built to begin with another mode, and would lock all others out. */
        rc = connection_query(db, "PRAGMA locking_mode=normal", NULL, 0);
    }
    if (rc == SQLITE_OK) {
        rc = connection_query(db, "PRAGMA mmap_size=0", NULL, 0);
    }
    if (rc != SQLITE_OK) {
        (void)sqlite3_close(db);
        return rc;
    }
    *out = db;
    return SQLITE_OK;
}

int connection_files(sqlite3 *db, sqlite3_file **dbf, sqlite3_file **walf)
{
    sqlite3_file *d = NULL;
    sqlite3_file *w = NULL;

    (void)sqlite3_file_control(db, "main", SQLITE_FCNTL_FILE_POINTER, &d);
    (void)sqlite3_file_control(db, "main", SQLITE_FCNTL_JOURNAL_POINTER, &w);
    if (d == NULL || d->pMethods == NULL || w == NULL || w->pMethods == NULL) {
        return FLO_IO;
    }
    *dbf = d;
    *walf = w;
    return FLO_OK;
}

int shm_lock(sqlite3_file *dbf, int first, int n, bool exclusive)
{
    int mode = exclusive ? SQLITE_SHM_EXCLUSIVE : SQLITE_SHM_SHARED;
    int rc = dbf->pMethods->xShmLock(dbf, first, n, SQLITE_SHM_LOCK | mode);

    return sqlite_error(rc, NULL);
}

void shm_unlock(sqlite3_file *dbf, int first, int n, bool exclusive)
{
    int mode = exclusive ? SQLITE_SHM_EXCLUSIVE : SQLITE_SHM_SHARED;

    (void)dbf->pMethods->xShmLock(dbf, first, n, SQLITE_SHM_UNLOCK | mode);
}

int shm_region(sqlite3_file *dbf, uint32_t region, bool extend,
               wal_region **out)
{
    void volatile *p = NULL;
    int rc = dbf->pMethods->xShmMap(dbf, (int)region, WAL_REGION_BYTES, extend,
                                    &p);

    if (rc != SQLITE_OK) {
        return sqlite_error(rc, dbf);
    }
    if (p == NULL) {
        return FLO_CORRUPT;
    }
    *out = p;
    return FLO_OK;
}

int replica_read_wal(struct replica *r, void *data, size_t n, int64_t at)
{
    return replica_wal_error(r, r->impl->walf->pMethods->xRead(r->impl->walf, data, (int)n, at));
}

int replica_wal_error(const struct replica *r, int rc)
{
    return rc == SQLITE_IOERR_SHORT_READ ? FLO_CORRUPT : sqlite_error(rc, r->impl->walf);
}

/* ---- Reading pages -------------------------------------------------------------- */

int wal_find(sqlite3_file *dbf, uint32_t pgno, uint32_t first, uint32_t last,
             uint32_t *frame)
{
    uint32_t lowest;
    uint32_t region;

    *frame = 0;
    if (last < first || last == 0) {
        return FLO_OK;
    }
    lowest = wal_region_of(first);
    region = wal_region_of(last);
    for (;; region--) {
        wal_region *p;
        int rc = shm_region(dbf, region, false, &p);
        if (rc != FLO_OK) {
            return rc;
        }
        *frame = wal_region_find(p, region, pgno, first, last);
        if (*frame != 0 || region == lowest) {
            return FLO_OK;
        }
    }
}

/* A page that is in no frame and beyond the end of the file reads as zeros,
 * as it does for SQLite. */
int wal_read_page(sqlite3_file *dbf, sqlite3_file *walf, uint32_t page_size,
                  uint32_t pgno, uint32_t first, uint32_t last, uint8_t *image)
{
    sqlite3_file *f = dbf;
    sqlite3_int64 at = (sqlite3_int64)(pgno - 1) * page_size;
    uint32_t frame;
    int rc = wal_find(dbf, pgno, first, last, &frame);

    if (rc != FLO_OK) {
        return rc;
    }
    if (frame != 0) {
        f = walf;
        at = wal_frame_offset(frame, page_size) + WAL_FRAME_HEADER;
    }
    rc = f->pMethods->xRead(f, image, (int)page_size, at);
    if (rc == SQLITE_IOERR_SHORT_READ) {
        return frame == 0 ? FLO_OK : FLO_CORRUPT;
    }
    return sqlite_error(rc, NULL);
}

/* Nobody can start the WAL over but the owner; and what is copied into the file
 * meanwhile stays in the WAL. */
int replica_read_page(struct replica *r, uint32_t pgno, uint8_t *image,
                      bool *in_wal)
{
    struct replica_impl *im = r->impl;
    uint32_t frame = 0, first;
    wal_region *index;
    int rc;

    if (r->state != REPLICA_GOOD || pgno == 0 || pgno > r->n_pages ||
        pgno == wal_lock_page(r->page_size)) {
        return FLO_INVALID;
    }
    rc = shm_region(im->dbf, 0, false, &index);
    if (rc != FLO_OK) {
        return rc;
    }
    first = wal_index_backfill(index) + 1;
    rc = wal_find(im->dbf, pgno, first, im->hdr.mx_frame, &frame);
    if (rc == FLO_OK) {
        *in_wal = frame != 0;
        rc = wal_read_page(im->dbf, im->walf, r->page_size, pgno, first,
                           im->hdr.mx_frame, image);
    }
    if (rc == FLO_OK && page_hash(pgno, image, r->page_size) !=
                            posfile_hashes(&im->pos)[pgno - 1]) {
        rc = FLO_CORRUPT;
    }
    return rc;
}

static int hash_pages(struct replica *r, uint8_t *image, uint64_t *checksum)
{
    struct replica_impl *im = r->impl;
    uint64_t *hashes = posfile_hashes(&im->pos);
    uint32_t lock_page = wal_lock_page(r->page_size);
    uint64_t sum = 0;
    wal_region *index;
    uint32_t first;
    uint32_t pgno;
    int rc = shm_region(im->dbf, 0, false, &index);

    if (rc != FLO_OK) {
        return rc;
    }
    first = wal_index_backfill(index) + 1;
    for (pgno = 1; pgno <= r->n_pages; pgno++) {
        uint64_t hash;

        if (pgno == lock_page) {
            hashes[pgno - 1] = 0;
            continue;
        }
        rc = wal_read_page(im->dbf, im->walf, r->page_size, pgno, first,
                           im->hdr.mx_frame, image);
        if (rc != FLO_OK) {
            return rc;
        }
        hash = page_hash(pgno, image, r->page_size);
        hashes[pgno - 1] = im->condemns && hash != hashes[pgno - 1] ? page_hash_condemned(hash) : hash;
        sum ^= hashes[pgno - 1];
    }
    *checksum = sum;
    return FLO_OK;
}

int replica_hash_all(struct replica *r, uint64_t *checksum)
{
    uint8_t *image;
    int rc = posfile_reserve(&r->impl->pos, r->n_pages);

    if (rc != FLO_OK) {
        return replica_error(r, rc, "%s-pos: cannot grow", r->impl->path);
    }
    image = malloc(r->page_size);
    if (image == NULL) {
        return FLO_NOMEM;
    }
    rc = hash_pages(r, image, checksum);
    free(image);
    return rc == FLO_OK
               ? FLO_OK
               : replica_error(r, rc, "%s: cannot read the pages: %s",
                               r->impl->path, flo_strerror(rc));
}

/* ---- Publishing ------------------------------------------------------------------ */

int replica_publish(struct replica *r, struct wal_index_hdr *hdr)
{
    struct replica_impl *im = r->impl;
    wal_region *index;
    int rc = shm_region(im->dbf, 0, true, &index);

    if (rc != FLO_OK) {
        return rc;
    }
    wal_index_seal(hdr);
    im->dbf->pMethods->xShmBarrier(im->dbf);
    wal_index_store(index, 1, hdr);
    im->dbf->pMethods->xShmBarrier(im->dbf);
    wal_index_store(index, 0, hdr);
    im->dbf->pMethods->xShmBarrier(im->dbf);
    im->hdr = *hdr;
    r->wal_frames = hdr->mx_frame;
    return FLO_OK;
}

bool replica_has_long_tail(const struct replica *r)
{
    const struct replica_impl *im = r->impl;
    struct wal_index_hdr h;
    sqlite3_int64 bytes = 0;

    if (replica_client_restarted(r, &h)) {
        return true;
    }
    return im->walf != NULL && r->page_size != 0 &&
           im->walf->pMethods->xFileSize(im->walf, &bytes) == SQLITE_OK &&
           bytes - wal_frame_offset(im->hdr.mx_frame + 1, r->page_size) > TAIL_BYTES_MAX;
}

/* Make the first frame after the committed ones invalid: what follows may be a
 * transaction with its commit mark that was never published, and no recovery
 * is to find it later. The space of a long one is given back. */
static int break_tail(struct replica *r)
{
    static const uint8_t none[WAL_FRAME_HEADER];
    struct replica_impl *im = r->impl;
    sqlite3_int64 at = wal_frame_offset(im->hdr.mx_frame + 1, r->page_size);
    uint8_t raw[WAL_FRAME_HEADER];
    int rc = im->walf->pMethods->xRead(im->walf, raw, sizeof raw, at);

    if (rc == SQLITE_IOERR_SHORT_READ ||
        (rc == SQLITE_OK && memcmp(raw, none, sizeof none) == 0)) {
        return FLO_OK;
    }
    if ((im->hdr.mx_frame == 0 || replica_wal_is_overwritten(r)) && replica_wal_is_foreign(im)) {
        return FLO_OK; /* the frames are somebody's data, which the next look sets aside */
    }
    if (rc == SQLITE_OK) {
        rc = replica_has_long_tail(r)
                 ? im->walf->pMethods->xTruncate(im->walf, at)
                 : im->walf->pMethods->xWrite(im->walf, none, sizeof none, at);
    }
    return sqlite_error(rc, im->walf);
}

int replica_drop_tail(struct replica *r)
{
    struct replica_impl *im = r->impl;
    uint32_t mx_frame = im->hdr.mx_frame;
    wal_region *p;
    int rc = r->page_size != 0 ? break_tail(r) : FLO_OK;

    /* Later regions are wiped when their first frame is entered. */
    if (rc != FLO_OK || mx_frame == 0) {
        return rc;
    }
    rc = shm_region(im->dbf, wal_region_of(mx_frame), true, &p);
    if (rc == FLO_OK) {
        wal_region_clean(p, mx_frame);
    }
    return rc;
}
