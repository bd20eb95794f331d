/* The pages of a database's first transaction (create.c), into its WAL.
 *
 * They are written as frames behind the last commit. The last frame's header commits them, as
 * for any transaction (walfile.c). SQLite takes the database for one with a rollback journal and
 * knows nothing of that, so they are published here, too, as SQLite does it: first which pages
 * the frames have, then the header of the wal-index. */
#include "ext/internal.h"

#include <string.h>

#include "lib/base/buf.h"
#include "lib/format/wal.h"

/* Are written at once: SQLite's VFS takes no more than 128 KiB. */
#define RUN_BYTES 65536

/* In SQLite's database header. */
#define VERSIONS_AT 18 /* to write and to read: 2 is WAL */
#define COOKIE_AT 40   /* counts the changes of the schema */
#define AUTO_VACUUM_AT 52
#define USER_VERSION_AT 60
#define APPLICATION_ID_AT 68

/* The caller frees *path after the file is closed, also after an error. */
static int open_wal(struct replicated *r, const char **path, sqlite3_file **out)
{
    char *name = sqlite3_mprintf("%s-wal", r->path);

    *path = name != NULL ? sqlite3_create_filename(name, "", "", 0, NULL) : NULL;
    sqlite3_free(name);
    return *path != NULL
               ? create_open_file(*path, SQLITE_OPEN_READWRITE | SQLITE_OPEN_WAL, NULL, out)
               : SQLITE_NOMEM;
}

int create_wal_is_blank(struct replicated *r, bool *is_blank)
{
    uint8_t header[APPLICATION_ID_AT + 4];
    struct wal_index_hdr h;
    const char *path = NULL;
    sqlite3_file *wal = NULL;
    int rc;

    if (!wal_index_read(r->index.shared, &h)) {
        return SQLITE_BUSY; /* not while the lock is ours */
    }
    if (h.mx_frame == 0) {
        rc = r->under->xRead(r->file, header, sizeof header, 0);
    } else { /* if there is only one page, the last frame has it */
        sqlite3_int64 at = wal_frame_offset(h.mx_frame, r->txn.page_size) + WAL_FRAME_HEADER;

        rc = open_wal(r, &path, &wal);
        rc = rc == SQLITE_OK ? wal->pMethods->xRead(wal, header, sizeof header, at) : rc;
        create_close_file(wal);
        sqlite3_free_filename(path);
    }
    *is_blank = rc == SQLITE_OK && h.n_page <= 1 && load_u32_be(header + COOKIE_AT) == 0 &&
                (r->txn.txid == 1 || load_u32_be(header + AUTO_VACUUM_AT) == 0) &&
                load_u32_be(header + USER_VERSION_AT) == 0 &&
                load_u32_be(header + APPLICATION_ID_AT) == 0;
    return rc;
}

/* What a frame continues. */
struct chain
{
    struct create_pages *pages;
    sqlite3_file *wal;
    uint32_t frame; /* the last one */
    bool big_endian;
    uint8_t salt[8];
    uint32_t cksum[2];
};

/* The writer of a WAL's first frame writes its header, too. */
static int begin_wal(struct replicated *r, struct chain *c)
{
    struct wal_header h = {.big_endian = wal_native_big_endian(),
                           .page_size = r->txn.page_size};
    uint8_t raw[WAL_HEADER_BYTES];
    int rc;

    sqlite3_randomness(sizeof h.salt, h.salt);
    wal_encode_header(&h, raw);
    c->big_endian = h.big_endian;
    memcpy(c->salt, h.salt, sizeof c->salt);
    memcpy(c->cksum, h.cksum, sizeof c->cksum);
    rc = c->wal->pMethods->xWrite(c->wal, raw, sizeof raw, 0);
    return rc == SQLITE_OK ? c->wal->pMethods->xSync(c->wal, SQLITE_SYNC_NORMAL) : rc;
}

static int begin_chain(struct replicated *r, struct chain *c)
{
    struct wal_index_hdr h;

    c->frame = r->txn.first;
    if (c->frame == 0) {
        return begin_wal(r, c);
    }
    if (!wal_index_read(r->index.shared, &h) || h.mx_frame != c->frame) {
        return SQLITE_BUSY; /* not while the lock is ours */
    }
    c->big_endian = h.big_endian != 0;
    memcpy(c->salt, h.salt, sizeof c->salt);
    memcpy(c->cksum, h.frame_cksum, sizeof c->cksum);
    return SQLITE_OK;
}

/* The last page, by its header and then itself, as SQLite does it: that is the commit. */
static int write_last(struct replicated *r, struct chain *c, uint8_t *frame)
{
    int size = (int)r->txn.page_size;
    sqlite3_int64 at = wal_frame_offset(++c->frame, r->txn.page_size);
    int rc = c->wal->pMethods->xWrite(c->wal, frame, WAL_FRAME_HEADER, at);

    return rc == SQLITE_OK ? c->wal->pMethods->xWrite(c->wal, frame + WAL_FRAME_HEADER, size,
                                                      at + WAL_FRAME_HEADER)
                           : rc;
}

/* n pages from pgno on, as frames. buf has room for them, and behind that for the pages.
 * n_pages: the last one is the database's last. */
static int make_frames(struct replicated *r, struct chain *c, uint32_t pgno, uint32_t n,
                       uint32_t n_pages, uint8_t *buf)
{
    size_t size = r->txn.page_size, step = WAL_FRAME_HEADER + size;
    uint8_t *pages = buf + RUN_BYTES / size * step;
    int rc = create_pages_read(c->pages, pages, (int)(n * size),
                               (sqlite3_int64)(pgno - 1) * (int64_t)size);

    if (pgno == 1) {
        pages[VERSIONS_AT] = pages[VERSIONS_AT + 1] = 2;
    }
    for (uint32_t i = 0; i < n; i++) {
        uint8_t *frame = buf + i * step;

        memcpy(frame + WAL_FRAME_HEADER, pages + i * size, size);
        wal_encode_frame(c->big_endian, c->salt, pgno + i, pgno + i == n_pages ? n_pages : 0,
                         frame + WAL_FRAME_HEADER, size, c->cksum, frame);
    }
    return rc == SQLITE_IOERR_SHORT_READ ? SQLITE_OK : rc; /* the rest is zero */
}

/* So many pages are written at once: not SQLite's lock page, and the last one alone. */
static uint32_t length_of_run(uint32_t pgno, uint32_t n_pages, uint32_t size)
{
    uint32_t lock_page = wal_lock_page(size), most = RUN_BYTES / size;
    uint32_t end = pgno < lock_page && lock_page < n_pages ? lock_page : n_pages;
    uint32_t n = end - pgno < most ? end - pgno : most;

    return pgno == n_pages ? 1 : n;
}

static int write_frames(struct replicated *r, struct chain *c, uint32_t n_pages)
{
    uint32_t size = r->txn.page_size, step = WAL_FRAME_HEADER + size, pgno = 1;
    uint8_t *buf = sqlite3_malloc64((uint64_t)RUN_BYTES / size * (step + size));
    int rc = buf != NULL ? begin_chain(r, c) : SQLITE_NOMEM;

    while (pgno <= n_pages && rc == SQLITE_OK) {
        uint32_t n = length_of_run(pgno, n_pages, size);

        if (pgno == wal_lock_page(size)) {
            pgno++;
            continue;
        }
        rc = make_frames(r, c, pgno, n, n_pages, buf);
        if (rc == SQLITE_OK && pgno == n_pages) {
            rc = write_last(r, c, buf);
        } else if (rc == SQLITE_OK) {
            rc = c->wal->pMethods->xWrite(c->wal, buf, (int)(n * step),
                                          wal_frame_offset(c->frame + 1, size));
            c->frame += n;
        }
        pgno += n;
    }
    sqlite3_free(buf);
    return rc;
}

/* Which pages the frames have. */
static int enter_frames(struct replicated *r, uint32_t n_pages)
{
    uint32_t frame = r->txn.first;
    volatile void *region = NULL;
    int rc = SQLITE_OK;

    for (uint32_t pgno = 1; pgno <= n_pages && rc == SQLITE_OK; pgno++) {
        if (pgno == wal_lock_page(r->txn.page_size)) {
            continue;
        }
        if (region == NULL || wal_region_first(wal_region_of(frame + 1)) == frame + 1) {
            rc = r->under->xShmMap(r->file, (int)wal_region_of(frame + 1), WAL_REGION_BYTES, 1,
                                   &region);
        }
        if (rc == SQLITE_OK) {
            wal_region_append(region, ++frame, pgno);
        }
    }
    return rc;
}

/* It is committed. What cannot be published here, the daemon does from its records. */
static bool publish(struct replicated *r, const struct chain *c, uint32_t n_pages)
{
    struct wal_index_hdr h;

    if (!wal_index_read(r->index.shared, &h) || enter_frames(r, n_pages) != SQLITE_OK) {
        return false;
    }
    h.change++;
    h.big_endian = c->big_endian;
    h.mx_frame = c->frame;
    h.n_page = n_pages;
    wal_index_set_page_size(&h, r->txn.page_size);
    memcpy(h.salt, c->salt, sizeof h.salt);
    memcpy(h.frame_cksum, c->cksum, sizeof h.frame_cksum);
    wal_index_seal(&h);
    r->under->xShmBarrier(r->file);
    wal_index_store(r->index.shared, 1, &h);
    r->under->xShmBarrier(r->file);
    wal_index_store(r->index.shared, 0, &h);
    return true;
}

int create_write_wal(struct replicated *r, struct create_pages *pages, bool *published)
{
    const char *path = NULL;
    sqlite3_int64 bytes = 0;
    struct chain c = {.pages = pages};
    int rc = create_pages_size(pages, &bytes);
    uint32_t n_pages = (uint32_t)(bytes / r->txn.page_size);

    rc = rc == SQLITE_OK ? open_wal(r, &path, &c.wal) : rc;
    rc = rc == SQLITE_OK ? wal_take(c.wal, r) : rc;
    rc = rc == SQLITE_OK ? write_frames(r, &c, n_pages) : rc;
    create_close_file(c.wal);
    if (rc == SQLITE_OK && r->txn.state == TXN_COMMITTED) {
        *published = publish(r, &c, n_pages);
    }
    sqlite3_free_filename(path);
    return rc;
}
