/* Attaching a replica: its connections, the WRITE lock, and what is published. See
 * replica_impl.h. */
#include <stdlib.h>
#include <string.h>

#include "lib/base/buf.h"
#include "lib/directory/db_place.h"
#include "lib/base/error.h"
#include "lib/replica/replica_impl.h"

/* In SQLite's database header. */
#define HEADER_BYTES 100
#define MODE_AT 18
#define COUNTER_AT 24
#define VALID_AT 92 /* the counter when the size was written; then SQLite's version */

#define SHORT_TAIL_BYTES (1 << 20) /* behind the WAL's last commit: not worth cutting off */

/* Why a statement failed that names nothing of the schema: when SQLite says
 * no more than "error", it is the file that it does not understand, as one
 * whose schema format is of the future. */
static int opening_error(int rc)
{
    return (rc & 0xff) == SQLITE_ERROR ? FLO_CORRUPT : sqlite_error(rc, NULL);
}

/* A program can commit a schema format that no SQLite reads. The pages are the cluster's all the
 * same, and only some pragmas need the schema. */
static bool has_wal_without_schema(sqlite3 *db)
{
    sqlite3_file *wal = NULL;

    return connection_query(db, "PRAGMA schema_version", NULL, 0) == SQLITE_OK &&
           sqlite3_file_control(db, "main", SQLITE_FCNTL_JOURNAL_POINTER, &wal) == SQLITE_OK &&
           wal != NULL && wal->pMethods != NULL;
}

/* Somebody has put a backup beside our WAL. Clients use it with that WAL, and so keep their read
 * locks for as long as they are connected. The next attempt finds it in WAL mode. */
static void force_wal_mode(const struct replica_impl *im, sqlite3 *db)
{
    sqlite3_file *f = NULL;

    if (!replica_was_touched(im) || replica_inode_at(im, REPLICA_WAL) == 0 ||
        sqlite3_file_control(db, "main", SQLITE_FCNTL_FILE_POINTER, &f) != SQLITE_OK) {
        return;
    }
    if (f->pMethods->xLock(f, SQLITE_LOCK_SHARED) == SQLITE_OK &&
        f->pMethods->xLock(f, SQLITE_LOCK_RESERVED) == SQLITE_OK) {
        (void)replica_mark_as_wal_mode(f);
    }
    (void)f->pMethods->xUnlock(f, SQLITE_LOCK_NONE);
}

/* Waits for readers, but like SQLite not for a writer, which would wait for us. */
static int lock_exclusive(sqlite3_file *f, uint64_t deadline_ms)
{
    int rc = f->pMethods->xLock(f, SQLITE_LOCK_SHARED);

    if (rc == SQLITE_OK) {
        rc = f->pMethods->xLock(f, SQLITE_LOCK_RESERVED);
    }
    if (rc != SQLITE_OK) {
        return rc;
    }
    while ((rc = f->pMethods->xLock(f, SQLITE_LOCK_EXCLUSIVE)) == SQLITE_BUSY &&
           remaining_ms(deadline_ms) > 0) {
        sleep_ms(2);
    }
    return rc;
}

/* The same result as PRAGMA journal_mode=WAL. But that writes all of page 1 several syncs after it
 * has read it, which corrupts a file that cp is overwriting. These few bytes suit any database. */
static int write_wal_mode(sqlite3_file *f)
{
    uint8_t head[HEADER_BYTES];
    int rc = f->pMethods->xRead(f, head, sizeof head, 0);

    if (rc != SQLITE_OK) {
        return rc == SQLITE_IOERR_SHORT_READ ? SQLITE_BUSY : rc;
    }
    store_u32_be(head + COUNTER_AT, load_u32_be(head + COUNTER_AT) + 1);
    store_u32_be(head + VALID_AT, load_u32_be(head + VALID_AT) + 1);
    store_u32_be(head + VALID_AT + 4, (uint32_t)sqlite3_libversion_number());
    rc = f->pMethods->xWrite(f, head + COUNTER_AT, 4, COUNTER_AT);
    if (rc == SQLITE_OK) {
        rc = f->pMethods->xWrite(f, head + VALID_AT, 8, VALID_AT);
    }
    if (rc == SQLITE_OK) {
        rc = f->pMethods->xWrite(f, "\2\2", 2, MODE_AT);
    }
    return rc == SQLITE_OK ? f->pMethods->xSync(f, SQLITE_SYNC_NORMAL) : rc;
}

static int leave_rollback_mode(sqlite3 *db, uint64_t deadline_ms)
{
    sqlite3_file *f = NULL;
    int rc = sqlite3_file_control(db, "main", SQLITE_FCNTL_FILE_POINTER, &f);

    if (rc != SQLITE_OK) {
        return rc;
    }
    rc = lock_exclusive(f, deadline_ms);
    if (rc == SQLITE_OK) {
        rc = write_wal_mode(f);
    }
    (void)f->pMethods->xUnlock(f, SQLITE_LOCK_NONE);
    return rc == SQLITE_OK ? connection_query(db, "PRAGMA schema_version", NULL, 0) : rc;
}

/* A database that somebody took out of WAL mode is put back into it: its
 * content then tells whether anything else was changed. */
static int enter_wal_mode(struct replica *r, sqlite3 *db, uint64_t deadline_ms)
{
    bool had_journal = db_inode(r->impl->path, "-journal") != 0;
    char mode[16];
    int rc = connection_query(db, "PRAGMA journal_mode", mode, sizeof mode);

    if (rc == SQLITE_ERROR && has_wal_without_schema(db)) {
        return FLO_OK;
    }
    if (rc == SQLITE_ERROR) {
        rc = connection_query(db, "PRAGMA journal_mode", mode, sizeof mode); /* for its message */
    }
    if (rc == SQLITE_OK && strcmp(mode, "wal") != 0) {
        /* Rolling back after a crash may have left an empty file, which has no header to change. */
        rc = had_journal ? connection_query(db, "PRAGMA journal_mode=WAL", NULL, 0)
                         : leave_rollback_mode(db, deadline_ms);
        if (rc == SQLITE_BUSY) {
            force_wal_mode(r->impl, db);
        }
        if (rc != SQLITE_OK) {
            return replica_error(r, opening_error(rc), "%s: cannot be put into WAL mode: %s",
                                 r->impl->path, sqlite3_errstr(rc));
        }
        rc = connection_query(db, "PRAGMA journal_mode", mode, sizeof mode);
    }
    if (rc == SQLITE_OK && strcmp(mode, "wal") != 0) {
        rc = SQLITE_BUSY;
    }
    /* Opens the WAL, and recovers it when its index is not valid. */
    if (rc == SQLITE_OK) {
        rc = connection_query(db, "PRAGMA schema_version", NULL, 0);
    }
    if (rc != SQLITE_OK) {
        return replica_error(r, opening_error(rc), "%s: %s",
                             r->impl->path, sqlite3_errmsg(db));
    }
    return FLO_OK;
}

/* Once the WRITE lock is ours and the header is valid, nobody changes it. */
static int lock_and_read_header(struct replica *r, uint64_t deadline_ms)
{
    struct replica_impl *im = r->impl;
    wal_region *index;
    int rc = shm_region(im->dbf, 0, true, &index);

    if (im->guard != NULL) {
        replica_guard_release(im->guard);
    }
    while (rc == FLO_OK) {
        rc = shm_lock(im->dbf, WAL_LOCK_WRITE, 1, true);
        if (rc == FLO_OK) {
            if (wal_index_read(index, &im->hdr)) {
                im->write_locked = true;
                return FLO_OK;
            }
            /* Torn by somebody who died publishing: SQLite recovers it. */
            shm_unlock(im->dbf, WAL_LOCK_WRITE, 1, true);
            rc = enter_wal_mode(r, im->db, deadline_ms);
        } else if (rc == FLO_BUSY && remaining_ms(deadline_ms) > 0) {
            sleep_ms(2);
            rc = FLO_OK;
        }
    }
    return replica_error(r, rc, "%s: cannot take the WAL write lock%s",
                         im->path,
                         rc == FLO_BUSY ? ": another program is writing" : "");
}

/* A WAL without committed frames may be what a restart that was killed left: it
 * must not come back after a power loss. While the fence is away, it may be what its
 * holder is about to commit. */
static int drop_stale_wal(struct replica *r)
{
    struct replica_impl *im = r->impl;
    sqlite3_int64 bytes = 0, end = wal_frame_offset(im->hdr.mx_frame + 1, wal_index_page_size(&im->hdr));
    int rc = im->walf->pMethods->xFileSize(im->walf, &bytes);

    r->has_old_frames = bytes > end + SHORT_TAIL_BYTES;
    if (rc != SQLITE_OK) {
        return replica_error(r, sqlite_error(rc, im->walf),
                             "%s-wal: its size cannot be read", im->path);
    }
    return im->hdr.mx_frame == 0 && bytes > 0 && r->has_fence
               ? replica_empty_wal(r)
               : FLO_OK;
}

/* While a connection keeps the index alive, SQLite does not notice a WAL that was put beside it. */
static int check_wal(struct replica *r)
{
    int rc;

    if (!r->has_fence || !r->impl->pos.same_boot || replica_wal_is_ours(r) || !replica_wal_is_foreign(r->impl)) {
        return drop_stale_wal(r);
    }
    rc = replica_keep_strays(r, true);
    return rc == FLO_OK ? replica_error(r, FLO_BUSY, "%s: another program has replaced its WAL", r->impl->path) : rc;
}

static int read_sizes(struct replica *r)
{
    struct replica_impl *im = r->impl;
    sqlite3_int64 bytes = 0;
    char text[24];
    uint32_t page_size = wal_index_page_size(&im->hdr);
    int rc;

    /* From the checkpoint connection: the owner's runs no SQL any more. */
    if (im->hdr.mx_frame == 0) {
        rc = connection_query(im->ckpt, "PRAGMA page_size", text, sizeof text);
        if (rc != SQLITE_OK) {
            return replica_error(r, opening_error(rc), "%s: %s", im->path,
                                 sqlite3_errmsg(im->ckpt));
        }
        page_size = (uint32_t)strtoul(text, NULL, 10);
    }
    rc = im->dbf->pMethods->xFileSize(im->dbf, &bytes);
    if (rc != SQLITE_OK || !page_size_valid(page_size)) {
        return replica_error(r, FLO_CORRUPT, "%s: no valid page size",
                             im->path);
    }
    r->page_size = im->file_page_size = page_size;
    r->n_pages = im->hdr.n_page != 0
                     ? im->hdr.n_page
                     : (uint32_t)((bytes + page_size - 1) / page_size);
    r->wal_frames = im->hdr.mx_frame;
    return FLO_OK;
}

static void read_wal_sequence(struct replica_impl *im)
{
    uint8_t raw[WAL_HEADER_BYTES];
    struct wal_header h;

    im->wal_sequence = 0;
    if (im->walf->pMethods->xRead(im->walf, raw, sizeof raw, 0) == SQLITE_OK &&
        wal_decode_header(raw, &h) == FLO_OK) {
        im->wal_sequence = h.sequence;
    }
}

static int attach_checkpointer(struct replica *r, uint64_t deadline_ms)
{
    struct replica_impl *im = r->impl;
    int rc = connection_open(im->path, remaining_ms(deadline_ms), &im->ckpt);

    if (rc == SQLITE_OK) {
        rc = connection_query(im->ckpt, "PRAGMA synchronous=NORMAL", NULL, 0);
        rc = rc == SQLITE_ERROR ? SQLITE_OK : rc; /* it needs the schema; FULL does as well */
    }
    if (rc == SQLITE_OK) {
        rc = connection_query(im->ckpt, "PRAGMA schema_version", NULL, 0);
    }
    if (rc != SQLITE_OK) {
        return replica_error(
            r, opening_error(rc), "%s: %s", im->path,
            im->ckpt != NULL ? sqlite3_errmsg(im->ckpt) : sqlite3_errstr(rc));
    }
    return connection_files(im->ckpt, &im->ckpt_dbf, &im->ckpt_walf);
}

/* The owner's connection, in WAL mode. */
static int open_owner(struct replica *r, unsigned busy_ms)
{
    struct replica_impl *im = r->impl;
    int rc = connection_open(im->path, busy_ms, &im->db);

    if (rc != SQLITE_OK) {
        return replica_error(r, sqlite_error(rc, NULL), "%s: %s", im->path,
                             sqlite3_errstr(rc));
    }
    rc = enter_wal_mode(r, im->db, now_ms() + busy_ms);
    return rc == FLO_OK ? connection_files(im->db, &im->dbf, &im->walf) : rc;
}

/* The recovery of an empty WAL sets no read mark. A user who may only read cannot set one, and needs one as soon as
 * there are frames. */
static void leave_read_mark(struct replica_impl *im)
{
    wal_region *index;

    if (shm_region(im->dbf, 0, false, &index) == FLO_OK && wal_index_mark(index, 1) == WAL_MARK_UNUSED &&
        shm_lock(im->dbf, WAL_LOCK_READ + 1, 1, true) == FLO_OK) {
        wal_index_set_mark(index, 1, 0);
        shm_unlock(im->dbf, WAL_LOCK_READ + 1, 1, true);
    }
}

int replica_attach(struct replica *r, uint64_t deadline_ms)
{
    struct replica_impl *im = r->impl;
    int rc = open_owner(r, remaining_ms(deadline_ms));

    if (rc == FLO_OK) {
        rc = lock_and_read_header(r, deadline_ms);
    }
    if (rc == FLO_OK) {
        rc = check_wal(r);
    }
    if (rc == FLO_OK) {
        rc = attach_checkpointer(r, deadline_ms);
    }
    if (rc == FLO_OK) {
        rc = replica_note_attached(r);
    }
    if (rc == FLO_OK) {
        rc = read_sizes(r);
    }
    if (rc != FLO_OK) {
        replica_detach(r);
        return rc;
    }
    read_wal_sequence(im);
    leave_read_mark(im);
    return FLO_OK;
}

int replica_attach_beside(struct replica *r)
{
    struct replica_impl *im = r->impl;
    wal_region *index;
    int rc = open_owner(r, 0);

    if (rc == FLO_OK) {
        rc = shm_region(im->dbf, 0, false, &index);
    }
    if (rc == FLO_OK && !wal_index_read(index, &im->hdr)) {
        rc = FLO_BUSY;
    }
    return rc;
}

void replica_detach(struct replica *r)
{
    struct replica_impl *im = r->impl;

    if (im->hidden) {
        shm_unlock(im->dbf, WAL_LOCK_RECOVER, 1, true);
        im->hidden = false;
    }
    if (im->write_locked) {
        shm_unlock(im->dbf, WAL_LOCK_WRITE, 1, true);
        im->write_locked = false;
    }
    tripwire_close(&im->wire);
    (void)sqlite3_close(im->ckpt);
    (void)sqlite3_close(im->db);
    im->ckpt = im->db = NULL;
    im->durable_frames = 0;
    im->dbf = im->walf = im->ckpt_dbf = im->ckpt_walf = NULL;
}
