/* Syncing, checkpointing and restarting the WAL.
 *
 * SQLite does the checkpoints, PASSIVE ones, in the background. The restart is
 * by hand, because one through SQLite's API would give the WRITE lock away.
 * It takes the checkpoint lock too: a checkpointer that has read the header
 * before a restart and looks at the checkpoint information after it would take
 * old frame numbers for new ones.
 *
 * After a power loss the WAL ends at some commit, and a page is read from the database file only if
 * no frame up to there has it. So a page may be written to the file once any frame of it is on the
 * disk, even an older one. replica_copy_wal syncs the WAL only for pages without such a frame, and
 * before the file shrinks. The file itself is synced before the WAL is restarted.
 *
 * Freeing a WAL's blocks and allocating them again costs more than writing them, so a restart may leave
 * them to the next WAL (reuses_wal). The header is then erased and synced before any frame is written over:
 * a recovery must not find the beginning of the old WAL. Under the next header, old frames have the wrong
 * salts, and do not continue its chain of checksums.
 *
 * A sync that failed is not simply tried again: Linux may have marked the pages clean
 * that it could not write, and would say yes. The same if it was sync_file_range that
 * failed (lib/base/write_throttle.h). So the position file notes it, for whoever opens the replica
 * next, too. The owner then writes frames and position file once more, and has all frames copied
 * into the database file again. What is in no frame any more was synced before the WAL was started
 * over. */
#include <fcntl.h>
#include <sched.h>
#include <string.h>
#include <unistd.h>

#include "lib/base/buf.h"
#include "lib/base/error.h"
#include "lib/base/fileio.h"
#include "lib/replica/replica_impl.h"
#include "lib/base/tripwire.h"
#include "lib/format/wal.h"

#define LOOKS_MAX 100
#define SHORT_FRAMES 16

/* The salts and mxFrame of a WAL, in one word. */
static uint64_t wal_state(const struct wal_index_hdr *h)
{
    return load_u64(h->salt) ^ ((uint64_t)h->mx_frame << 32 | h->mx_frame);
}

int replica_note_lost(const struct replica_impl *im, int why)
{
    posfile_set_lost(&im->pos, why);
    return why;
}

int replica_sync_position(const struct replica_impl *im)
{
    int rc = posfile_sync(&im->pos);

    return rc == FLO_OK ? FLO_OK : replica_note_lost(im, rc);
}

static int sync_file(const struct replica_impl *im, sqlite3_file *f)
{
    int rc = f->pMethods->xSync(f, SQLITE_SYNC_NORMAL);

    return rc == SQLITE_OK ? FLO_OK : replica_note_lost(im, sqlite_error(rc, f));
}

int replica_sync(struct replica *r)
{
    const struct replica_impl *im = r->impl;
    int rc = posfile_lost(&im->pos);

    if (rc == FLO_OK && im->ckpt != NULL) {
        rc = sync_file(im, im->ckpt_walf);
    }
    return rc == FLO_OK ? replica_sync_position(im) : rc;
}

/* The position is read first, so whatever the holder does meanwhile only adds to it. */
struct position replica_sync_held(const char *dir, const char *name)
{
    char path[DB_PATH_BYTES], wal[DB_PATH_BYTES], pos[DB_PATH_BYTES];
    struct posfile_view v = {0};
    struct position synced = {0};
    struct pos_slot s;

    db_path(path, dir, name, "");
    db_path(wal, dir, name, "-wal");
    db_path(pos, dir, name, "-pos");
    posfile_view_update(&v, path);
    if (posfile_view_position(&v, &s) && posfile_stamp(&v.file) == replica_stamp_of(path) && sync_name(wal) == FLO_OK) {
        if (sync_path(wal) != FLO_OK || sync_path(pos) != FLO_OK) {
            posfile_note_lost(pos, FLO_IO);
        } else if (posfile_lost(&v.file) == FLO_OK) {
            synced = (struct position){s.txid, s.checksum};
        }
    }
    posfile_view_close(&v);
    return synced;
}

void replica_write_out(const char *dir, const char *name, uint64_t bytes)
{
    char path[DB_PATH_BYTES];
    int fd, lost;

    db_path(path, dir, name, "-wal");
    fd = open(path, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC); /* SQLite has no lock on a WAL */
    if (fd < 0) {
        return;
    }
    lost = throttle_write_out(fd, bytes);
    close(fd);
    if (lost != FLO_OK) {
        db_path(path, dir, name, "-pos");
        posfile_note_lost(path, lost);
    }
}

/* A checkpoint by somebody else may have left out the sync. */
static int sync_database(struct replica_impl *im,
                         const struct wal_index_hdr *before)
{
    struct wal_index_hdr after;
    wal_region *index;
    int rc = shm_region(im->ckpt_dbf, 0, false, &index);

    if (rc != FLO_OK) {
        return rc;
    }
    rc = sync_file(im, im->ckpt_dbf);
    if (rc != FLO_OK) {
        return rc;
    }
    /* A client's restart is recognized by the state before it. */
    if (wal_index_read(index, &after) && wal_index_equal(before, &after) && after.mx_frame > 0) {
        __atomic_store_n(&im->synced_state, wal_state(&after),
                         __ATOMIC_RELEASE);
    }
    return FLO_OK;
}

/* The WAL while a checkpoint reads it. SQLite's sync of it is put off until a write needs it. */
struct source_file
{
    sqlite3_io_methods methods; /* first */
    const sqlite3_io_methods *under;
    uint32_t settled; /* the headers of later frames may yet be mended */
    bool is_synced;
};

/* The database's file while a checkpoint writes to it. */
struct paced_file
{
    sqlite3_io_methods methods; /* first */
    const sqlite3_io_methods *under;
    struct replica_impl *im;
    struct throttle throttle;
    struct tripwire wire;
    struct source_file wal;
    bool syncs; /* else a client is waiting */
};

static int skip_sync(sqlite3_file *f, int flags)
{
    (void)f;
    (void)flags;
    return SQLITE_OK;
}

static int sync_wal(struct paced_file *p)
{
    struct replica_impl *im = p->im;
    int rc = p->wal.is_synced ? SQLITE_OK : p->wal.under->xSync(im->ckpt_walf, SQLITE_SYNC_NORMAL);

    p->wal.is_synced = rc == SQLITE_OK;
    if (p->wal.is_synced && p->wal.settled > im->durable_frames) {
        im->durable_frames = p->wal.settled;
    }
    return rc;
}

static bool has_durable_frame(const struct replica_impl *im, uint32_t pgno)
{
    uint32_t frame = 0;

    return wal_find(im->ckpt_dbf, pgno, 1, im->durable_frames, &frame) == FLO_OK && frame != 0;
}

/* With the checkpoint lock, under which nobody restarts the WAL. */
static void check_same_wal(struct paced_file *p)
{
    struct replica_impl *im = p->im;
    struct wal_index_hdr h;
    wal_region *index;

    if (shm_region(im->ckpt_dbf, 0, false, &index) != FLO_OK || !wal_index_read(index, &h)) {
        im->durable_frames = p->wal.settled = 0;
    } else if (memcmp(h.salt, im->durable_salt, sizeof h.salt) != 0) {
        im->durable_frames = p->wal.settled = 0; /* both may have been counted in the last one */
        memcpy(im->durable_salt, h.salt, sizeof h.salt);
    } else if (p->wal.settled > h.mx_frame) {
        p->wal.settled = 0;
    }
}

/* The wire first: whatever happens before it is set changes the stamp. */
static bool write_begin(struct paced_file *p)
{
    tripwire_set(&p->wire, p->throttle.fd);
    return replica_write_begin(p->im);
}

static int paced_write(sqlite3_file *f, const void *data, int n, sqlite3_int64 at)
{
    struct paced_file *p = (struct paced_file *)f->pMethods;
    int64_t bytes;
    uint64_t sum;
    bool is_safe = p->wal.is_synced || has_durable_frame(p->im, (uint32_t)(at / n) + 1);
    int rc = is_safe ? SQLITE_OK : sync_wal(p);

    if (rc != SQLITE_OK) {
        return rc;
    }
    if (!write_begin(p)) {
        return SQLITE_BUSY;
    }
    bytes = at + n > p->im->left_bytes ? at + n : p->im->left_bytes;
    sum = file_sum_after_write(p->im, (uint32_t)(at / n) + 1, data);
    rc = p->under->xWrite(f, data, n, at);
    posfile_set_file_sum(&p->im->pos, rc == SQLITE_OK ? sum : 0);
    replica_write_end(p->im, rc == SQLITE_OK ? bytes : -1, tripwire_is_cut(&p->wire));
    if (rc == SQLITE_OK && throttle_wrote(&p->throttle, (uint64_t)at, (uint64_t)n) != FLO_OK) {
        rc = SQLITE_IOERR_FSYNC;
    }
    return rc;
}

static int paced_truncate(sqlite3_file *f, sqlite3_int64 size)
{
    struct paced_file *p = (struct paced_file *)f->pMethods;
    sqlite3_int64 bytes = 0;
    uint64_t sum;
    int rc = p->under->xFileSize(f, &bytes);

    if (rc == SQLITE_OK && bytes != size) {
        rc = sync_wal(p);
    }
    if (rc != SQLITE_OK) {
        return rc;
    }
    if (bytes == size && !p->syncs) {
        return replica_was_written(p->im) ? SQLITE_BUSY : SQLITE_OK;
    }
    if (!write_begin(p)) {
        return SQLITE_BUSY;
    }
    sum = file_sum_after_truncate(p->im, size);
    rc = p->under->xTruncate(f, size);
    posfile_set_file_sum(&p->im->pos, rc == SQLITE_OK ? sum : 0);
    replica_write_end(p->im, rc == SQLITE_OK ? size : -1, tripwire_is_cut(&p->wire));
    return rc;
}

static int paced_lock(sqlite3_file *f, int offset, int n, int flags)
{
    struct paced_file *p = (struct paced_file *)f->pMethods;
    bool is_checkpoint = offset == WAL_LOCK_CHECKPOINT, locks = (flags & SQLITE_SHM_LOCK) != 0;
    int rc;

    if (is_checkpoint && !locks) {
        replica_checkpoint_locks(p->im, false);
    }
    rc = p->under->xShmLock(f, offset, n, flags);
    if (is_checkpoint && locks && rc == SQLITE_OK) {
        replica_checkpoint_locks(p->im, true);
        check_same_wal(p);
    }
    return rc;
}

/* It syncs both files, and ends if one cannot be. */
static int checkpoint_error(const struct replica_impl *im, int rc, int lost)
{
    int why = lost != FLO_OK ? lost : sqlite_error(rc, im->ckpt_dbf);

    if (why == FLO_IO) {
        why = sqlite_error(rc, im->ckpt_walf);
    }
    return rc == SQLITE_IOERR_FSYNC ? replica_note_lost(im, why) : why;
}

static int checkpoint_paced(struct replica_impl *im, bool syncs, uint32_t settled, int *copied)
{
    sqlite3_file *f = im->ckpt_dbf, *wal = im->ckpt_walf;
    struct paced_file p = {
        .methods = *f->pMethods, .under = f->pMethods, .im = im, .syncs = syncs,
        .wal = {.methods = *wal->pMethods, .under = wal->pMethods, .settled = settled}};
    int rc;

    replica_checkpoint_begins(im);
    throttle_begin_open(&p.throttle, im->path, replica_descriptor(f, im->inodes[REPLICA_DB]));
    p.methods.xWrite = paced_write;
    p.methods.xTruncate = paced_truncate;
    p.methods.xShmLock = paced_lock;
    f->pMethods = &p.methods;
    p.wal.is_synced = syncs; /* by SQLite, before its first write */
    if (!syncs) {
        p.methods.xSync = p.wal.methods.xSync = skip_sync;
        wal->pMethods = &p.wal.methods;
    }
    rc = sqlite3_wal_checkpoint_v2(im->ckpt, "main", SQLITE_CHECKPOINT_PASSIVE, NULL, copied);
    f->pMethods = p.under;
    wal->pMethods = p.wal.under;
    rc = rc == SQLITE_OK ? FLO_OK : checkpoint_error(im, rc, p.throttle.lost);
    replica_checkpoint_ends(im);
    tripwire_close(&p.wire);
    throttle_end(&p.throttle);
    return rc;
}

/* A writer may be between the header's two copies. */
static bool read_header(wal_region *index, struct wal_index_hdr *h)
{
    for (int i = 0; i < LOOKS_MAX; i++) {
        if (wal_index_read(index, h)) {
            return true;
        }
        sched_yield();
    }
    return false;
}

/* SQLite trusts the index, and would copy the pages of a WAL that somebody has put over ours. */
static bool is_other_wal(sqlite3_file *wal, const struct wal_index_hdr *h)
{
    uint8_t raw[WAL_HEADER_BYTES];
    struct wal_header w;

    return h->mx_frame > 0 && wal->pMethods->xRead(wal, raw, sizeof raw, 0) == SQLITE_OK &&
           wal_decode_header(raw, &w) == FLO_OK && memcmp(w.salt, h->salt, sizeof w.salt) != 0;
}

static int checkpoint(struct replica_impl *im, bool syncs, uint32_t settled, bool *done)
{
    struct wal_index_hdr hdr;
    wal_region *index;
    bool was_copied;
    int copied = 0;
    int rc;

    *done = im->ckpt == NULL;
    if (*done || posfile_lost(&im->pos) != FLO_OK) {
        return FLO_OK;
    }
    rc = shm_region(im->ckpt_dbf, 0, false, &index);
    if (rc != FLO_OK || !read_header(index, &hdr) || is_other_wal(im->ckpt_walf, &hdr)) {
        return rc;
    }
    was_copied = hdr.mx_frame > 0 && wal_index_backfill(index) == hdr.mx_frame;
    rc = checkpoint_paced(im, syncs, settled, &copied);
    if (rc != FLO_OK || copied < 0 || (uint32_t)copied < hdr.mx_frame) {
        return rc == FLO_BUSY ? FLO_OK : rc;
    }
    if (syncs && was_copied) { /* SQLite had nothing to do, and has synced nothing */
        rc = sync_file(im, im->ckpt_walf);
    }
    if (syncs && rc == FLO_OK) {
        rc = sync_database(im, &hdr);
    }
    *done = rc == FLO_OK;
    return rc;
}

int replica_checkpoint(struct replica *r, bool *done)
{
    return checkpoint(r->impl, true, 0, done);
}

/* The kernel is asked through SQLite's descriptor, because closing one of our own would drop SQLite's locks. */
int replica_oldest_reader(struct replica *r, uint32_t *frame)
{
    const struct replica_impl *im = r->impl;
    char path[PATH_BYTES + 8];
    wal_region *index;
    int fd, pid = -1;

    replica_path(im, "-shm", path);
    fd = im->ckpt != NULL && shm_region(im->ckpt_dbf, 0, false, &index) == FLO_OK ? find_descriptor(path, -1) : -1;
    for (int i = 0; fd >= 0 && i < WAL_READERS; i++) {
        struct flock lock = {.l_type = F_WRLCK, .l_start = WAL_LOCKS_AT + WAL_LOCK_READ + i, .l_len = 1};
        uint32_t mark = i == 0 ? wal_index_backfill(index) : wal_index_mark(index, i);

        if (mark < *frame && fcntl(fd, F_GETLK, &lock) == 0 && lock.l_type == F_RDLCK) {
            *frame = mark;
            pid = lock.l_pid > 0 ? lock.l_pid : 0;
        }
    }
    return pid;
}

int replica_copy_wal(struct replica *r, uint32_t settled, bool *done)
{
    return checkpoint(r->impl, false, settled, done);
}

bool replica_copy_is_short(const struct replica *r)
{
    const struct replica_impl *im = r->impl;
    wal_region *p;

    if (im->ckpt == NULL || shm_region(im->ckpt_dbf, 0, false, &p) != FLO_OK ||
        wal_region_of(im->hdr.mx_frame + 1) != 0 ||
        im->hdr.mx_frame - wal_index_backfill(p) > SHORT_FRAMES ||
        memcmp(im->hdr.salt, im->durable_salt, sizeof im->hdr.salt) != 0 ||
        im->left_bytes != (int64_t)r->n_pages * r->page_size) {
        return false;
    }
    for (uint32_t frame = wal_index_backfill(p) + 1; frame <= im->hdr.mx_frame; frame++) {
        if (!has_durable_frame(im, wal_region_pgno(p, frame))) {
            return false;
        }
    }
    return true;
}

static bool has_synced(struct replica_impl *im)
{
    return __atomic_load_n(&im->synced_state, __ATOMIC_ACQUIRE) ==
           wal_state(&im->hdr);
}

bool replica_is_folded(const struct replica *r)
{
    struct replica_impl *im = r->impl;

    return im == NULL || im->db == NULL || im->hdr.mx_frame == 0 ||
           has_synced(im);
}

/* ---- After a sync that failed ---------------------------------------------------------- */

/* Nobody copies frames meanwhile. */
static int copy_all_again(struct replica_impl *im)
{
    wal_region *index;
    int rc = shm_region(im->dbf, 0, true, &index);

    if (rc == FLO_OK) {
        rc = shm_lock(im->dbf, WAL_LOCK_CHECKPOINT, 1, true);
    }
    if (rc == FLO_OK) {
        wal_index_set_backfill(index, 0, wal_index_attempted(index));
        im->durable_frames = 0;
        __atomic_store_n(&im->synced_state, 0, __ATOMIC_RELEASE);
        shm_unlock(im->dbf, WAL_LOCK_CHECKPOINT, 1, true);
    }
    return rc;
}

/* It is empty, but on the disk it may still have the frames of before. To cut off nothing
 * would change nothing there. */
static int empty_wal_again(struct replica *r)
{
    static const uint8_t none[WAL_HEADER_BYTES];
    sqlite3_file *wal = r->impl->walf;
    int rc = sqlite_error(wal->pMethods->xWrite(wal, none, sizeof none, 0), wal);

    return rc == FLO_OK ? replica_empty_wal(r) : rc;
}

int replica_lost(const struct replica *r)
{
    return r->impl != NULL ? posfile_lost(&r->impl->pos) : FLO_OK;
}

static int write_again(struct replica *r)
{
    struct replica_impl *im = r->impl;
    int rc = FLO_OK;

    posfile_write_again(&im->pos);
    if (im->db != NULL) {
        rc = im->hdr.mx_frame > 0 ? replica_rewrite_frames(r) : empty_wal_again(r);
    }
    return rc == FLO_OK && im->db != NULL ? copy_all_again(im) : rc;
}

int replica_write_again(struct replica *r)
{
    struct posfile *pos = &r->impl->pos;
    int rc;

    if (posfile_lost(pos) == FLO_OK) {
        return FLO_OK;
    }
    if (!r->has_fence || r->impl->app.active) {
        return FLO_BUSY;
    }
    rc = write_again(r);
    if (rc == FLO_OK && !posfile_written_again(pos)) {
        rc = posfile_lost(pos);
    }
    if (rc == FLO_CORRUPT) {
        r->state = REPLICA_BROKEN;
        r->position = (struct position){0};
    }
    return rc;
}

/* ---- Restart ------------------------------------------------------------------------ */

static void new_header(struct replica_impl *im, struct wal_index_hdr *h)
{
    *h = im->hdr;
    h->mx_frame = 0;
    memset(h->frame_cksum, 0, sizeof h->frame_cksum);
    store_u32_be(h->salt, load_u32_be(h->salt) + 1);
    sqlite3_randomness(4, h->salt + 4);
}

/* Durably, behind so many frames. */
static int cut_wal(struct replica *r, uint32_t frames)
{
    sqlite3_file *wal = r->impl->walf;
    int64_t end = frames > 0 ? wal_frame_offset(frames + 1, wal_index_page_size(&r->impl->hdr)) : 0;
    int rc = sqlite_error(wal->pMethods->xTruncate(wal, end), wal);

    if (rc == FLO_OK) {
        rc = sync_file(r->impl, wal);
    }
    r->has_old_frames = r->has_old_frames && rc != FLO_OK;
    return rc == FLO_OK ? FLO_OK
                        : replica_error(r, rc, "%s-wal: cannot truncate: %s", r->impl->path,
                                        flo_strerror(rc));
}

int replica_empty_wal(struct replica *r)
{
    return cut_wal(r, 0);
}

/* A file system that copies on write may have no room even for a header, but can truncate. */
static int end_old_wal(struct replica *r)
{
    static const uint8_t none[WAL_HEADER_BYTES + WAL_FRAME_HEADER];
    sqlite3_file *wal = r->impl->walf;
    sqlite3_int64 bytes;

    if (!r->reuses_wal || wal->pMethods->xFileSize(wal, &bytes) != SQLITE_OK || bytes > TAIL_BYTES_MAX ||
        wal->pMethods->xWrite(wal, none, sizeof none, 0) != SQLITE_OK) {
        return replica_empty_wal(r);
    }
    return sync_file(r->impl, wal);
}

/* With the locks: nobody reads the WAL, nobody copies it. */
static int restart_locked(struct replica *r, wal_region *index)
{
    struct replica_impl *im = r->impl;
    struct wal_index_hdr h;
    struct pos_slot slot;
    int i;
    int rc;

    new_header(im, &h);
    slot = replica_slot(r, r->position, r->n_pages, &h);
    slot.base = im->base;
    replica_store_pending(r, &slot);
    replica_wal_starts_over(im);
    r->has_old_frames = true;
    /* First: frames of the new WAL must never count as copied. Killed after
     * this, the old ones are copied once more. */
    wal_index_set_backfill(index, 0, 0);
    rc = replica_publish(r, &h);
    if (rc != FLO_OK) {
        return rc;
    }
    replica_use_pending(r);
    file_sum_wal_is_empty(r);
    im->wal_sequence++;
    wal_index_set_mark(index, 1, 0);
    for (i = 2; i < WAL_READERS; i++) {
        wal_index_set_mark(index, i, WAL_MARK_UNUSED);
    }
    return end_old_wal(r);
}

bool replica_client_restarted(const struct replica *r, struct wal_index_hdr *h)
{
    const struct replica_impl *im = r->impl;
    wal_region *index;

    return im->db != NULL && shm_region(im->dbf, 0, false, &index) == FLO_OK &&
           wal_index_read(index, h) && h->mx_frame == 0 && h->change == im->hdr.change &&
           h->n_page == im->hdr.n_page &&
           load_u32_be(h->salt) == load_u32_be(im->hdr.salt) + 1 && replica_is_folded(r);
}

/* The client may have died before it reset the count of copied frames. If the WAL cannot be emptied,
 * that is repeated like a sync that failed. */
int replica_finish_restart(struct replica *r, const struct wal_index_hdr *h)
{
    struct replica_impl *im = r->impl;
    wal_region *index;
    int rc = shm_region(im->dbf, 0, false, &index);

    if (rc != FLO_OK) {
        return rc;
    }
    wal_index_set_backfill(index, 0, 0);
    im->hdr = *h;
    im->wal_sequence++;
    r->wal_frames = 0;
    replica_store_position(r);
    file_sum_wal_is_empty(r);
    rc = replica_empty_wal(r);
    return rc == FLO_OK ? FLO_OK : replica_note_lost(im, rc);
}

/* Then the WAL may have the last copy of its pages. */
static bool is_in_doubt(const struct replica *r)
{
    return !replica_in_place(r) || tripwire_is_cut(&r->impl->wire) || replica_wal_is_overwritten(r);
}

/* No reader is in the way of this, and it needs no checkpoint, for which a full disk may have no room. */
static int cut_old_frames(struct replica *r)
{
    struct wal_index_hdr h;
    wal_region *index;

    if (shm_region(r->impl->dbf, 0, false, &index) != FLO_OK || !wal_index_read(index, &h) ||
        !wal_index_equal(&h, &r->impl->hdr) || is_in_doubt(r)) {
        return FLO_BUSY;
    }
    return cut_wal(r, h.mx_frame);
}

/* `first` is the lowest read mark that nobody may hold. */
static int restart(struct replica *r, int first)
{
    struct replica_impl *im = r->impl;
    wal_region *index;
    int rc;

    if (!r->has_fence || im->app.active) {
        return FLO_BUSY;
    }
    rc = replica_write_again(r);
    if (rc == FLO_OK && im->db != NULL && r->has_old_frames && !r->reuses_wal) {
        rc = cut_old_frames(r);
    }
    if (rc != FLO_OK || im->db == NULL || im->hdr.mx_frame == 0) {
        return rc;
    }
    rc = shm_region(im->dbf, 0, true, &index);
    if (rc != FLO_OK) {
        return rc;
    }
    if (wal_index_backfill(index) != im->hdr.mx_frame || !has_synced(im)) {
        return FLO_BUSY;
    }
    if (is_in_doubt(r)) {
        return FLO_BUSY;
    }
    rc = shm_lock(im->dbf, WAL_LOCK_CHECKPOINT, 1, true);
    if (rc != FLO_OK) {
        return rc;
    }
    rc = shm_lock(im->dbf, WAL_LOCK_READ + first, WAL_READERS - first, true);
    if (rc == FLO_OK) {
        rc = restart_locked(r, index);
        shm_unlock(im->dbf, WAL_LOCK_READ + first, WAL_READERS - first, true);
    }
    shm_unlock(im->dbf, WAL_LOCK_CHECKPOINT, 1, true);
    return rc;
}

int replica_restart_wal(struct replica *r)
{
    return restart(r, 0);
}

int replica_restart_wal_now(struct replica *r)
{
    return restart(r, 1);
}

bool replica_wal_is_unread(struct replica *r)
{
    struct replica_impl *im = r->impl;
    int rc = shm_lock(im->dbf, WAL_LOCK_READ + 1, WAL_READERS - 1, true);

    if (rc == FLO_OK) {
        shm_unlock(im->dbf, WAL_LOCK_READ + 1, WAL_READERS - 1, true);
    }
    return rc == FLO_OK;
}
