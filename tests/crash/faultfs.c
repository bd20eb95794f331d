/* The shim under SQLite and around lib/'s writes; see faultfs.h. */
#define _GNU_SOURCE
#include "tests/crash/faultfs.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "lib/replica/replica_impl.h"
#include "tests/crash/powerloss.h"

const char *const step_names[N_STEPS] = {
    [STEP_NONE] = "none",
    [STEP_WRITE] = "write",
    [STEP_HALF_WRITE] = "half a write",
    [STEP_TRUNCATE] = "truncate",
    [STEP_SYNC] = "sync",
    [STEP_DELETE] = "delete",
    [STEP_BARRIER] = "barrier",
    [STEP_LOCK] = "lock",
    [STEP_SLOT] = "slot",
    [STEP_HALF_SLOT] = "half a slot",
    [STEP_BOOT] = "boot id",
    [STEP_HASHES] = "hashes",
    [STEP_HALF_HASHES] = "half the hashes",
    [STEP_REHASH] = "rehash",
    [STEP_HEADER] = "wal-index header",
    [STEP_HALF_HEADER] = "half a header",
    [STEP_ENTRY] = "wal-index entry",
    [STEP_HALF_ENTRY] = "half an entry",
    [STEP_CLEAN] = "cleaning entries",
    [STEP_HALF_CLEAN] = "half the cleaning",
    [STEP_BACKFILL] = "backfill",
    [STEP_MARK] = "mark",
    [STEP_FENCE] = "fence",
    [STEP_UNLINK] = "unlink",
    [STEP_ALLOCATE] = "allocate",
    [STEP_FSYNC] = "fsync",
    [STEP_END] = "end",
};

static struct
{
    bool armed;
    enum crash_kind kind;
    unsigned at;
    unsigned steps;
    struct replica *r;
    char out[1024];
    unsigned n_variants;
    uint64_t seed;
    unsigned syncs, failing_sync;
    bool sync_has_failed;
} crash;

/* ---- Steps ------------------------------------------------------------------------ */

static bool changes_disk(enum step s)
{
    switch (s) {
        case STEP_WRITE:
        case STEP_TRUNCATE:
        case STEP_SYNC:
        case STEP_DELETE:
        case STEP_SLOT:
        case STEP_BOOT:
        case STEP_FENCE:
        case STEP_UNLINK:
        case STEP_ALLOCATE:
        case STEP_FSYNC:
        case STEP_END:
            return true;
        default:
            return false;
    }
}

static bool modelled(void)
{
    return crash.armed && crash.kind == CRASH_POWER;
}

static bool is_now(enum step s)
{
    if (!crash.armed || (crash.kind == CRASH_POWER && !changes_disk(s))) {
        return false;
    }
    return ++crash.steps == crash.at;
}

static void __attribute__((noreturn)) end(enum step s)
{
    unsigned i;

    crash.armed = false;
    for (i = 0; crash.kind == CRASH_POWER && i < crash.n_variants; i++) {
        char dir[1100];
        snprintf(dir, sizeof dir, "%s/disk.%u", crash.out, i);
        disk_lose(dir, i < DISK_RANDOM ? (enum disk_keep)i : DISK_RANDOM,
                  crash.seed * 1000003 + crash.at * 101 + i);
    }
    _exit(CRASH_EXIT + (int)s);
}

void crash_step(enum step s)
{
    if (is_now(s)) {
        end(s);
    }
}

void crash_now(void)
{
    end(STEP_END);
}

void crash_fail_sync(unsigned at)
{
    crash.failing_sync = at;
}

bool crash_sync_has_failed(void)
{
    return crash.sync_has_failed;
}

/* False: the disk has taken all that it was given of this file. */
static bool sync_fails(struct inode *f)
{
    if (!modelled() || f == NULL) {
        return false;
    }
    if (++crash.syncs == crash.failing_sync) {
        crash.sync_has_failed = true;
        disk_refuse(f);
        return true;
    }
    disk_sync(f);
    return false;
}

/* ---- SQLite's files ------------------------------------------------------------------- */

struct shim_file
{
    sqlite3_file base;
    sqlite3_file *real;
    struct inode *inode; /* NULL: not modelled */
    bool sync_directory; /* with the first sync */
};

static sqlite3_vfs *real_vfs;
static sqlite3_vfs shim_vfs;
static sqlite3_io_methods shim_methods;

#define REAL(f) (((struct shim_file *)(f))->real)
#define INODE(f) (((struct shim_file *)(f))->inode)

static int s_close(sqlite3_file *f)
{
    return REAL(f)->pMethods->xClose(REAL(f));
}
static int s_read(sqlite3_file *f, void *p, int n, sqlite3_int64 at)
{
    return REAL(f)->pMethods->xRead(REAL(f), p, n, at);
}
static int s_size(sqlite3_file *f, sqlite3_int64 *n)
{
    return REAL(f)->pMethods->xFileSize(REAL(f), n);
}
static int s_lock(sqlite3_file *f, int level)
{
    return REAL(f)->pMethods->xLock(REAL(f), level);
}
static int s_unlock(sqlite3_file *f, int level)
{
    return REAL(f)->pMethods->xUnlock(REAL(f), level);
}
static int s_reserved(sqlite3_file *f, int *out)
{
    return REAL(f)->pMethods->xCheckReservedLock(REAL(f), out);
}
static int s_control(sqlite3_file *f, int op, void *arg)
{
    return REAL(f)->pMethods->xFileControl(REAL(f), op, arg);
}
static int s_sector(sqlite3_file *f)
{
    return REAL(f)->pMethods->xSectorSize(REAL(f));
}
static int s_traits(sqlite3_file *f)
{
    return REAL(f)->pMethods->xDeviceCharacteristics(REAL(f));
}
static int s_map(sqlite3_file *f, int i, int n, int extend, void volatile **p)
{
    return REAL(f)->pMethods->xShmMap(REAL(f), i, n, extend, p);
}
static int s_unmap(sqlite3_file *f, int delete_it)
{
    return REAL(f)->pMethods->xShmUnmap(REAL(f), delete_it);
}

static int s_write(sqlite3_file *f, const void *p, int n, sqlite3_int64 at)
{
    crash_step(STEP_WRITE);
    if (crash.kind == CRASH_KILL && is_now(STEP_HALF_WRITE)) {
        (void)REAL(f)->pMethods->xWrite(REAL(f), p, n / 2, at);
        end(STEP_HALF_WRITE);
    }
    if (modelled()) {
        disk_write(INODE(f), p, (size_t)n, (uint64_t)at);
    }
    return REAL(f)->pMethods->xWrite(REAL(f), p, n, at);
}

static int s_truncate(sqlite3_file *f, sqlite3_int64 n)
{
    crash_step(STEP_TRUNCATE);
    if (modelled()) {
        disk_truncate(INODE(f), (uint64_t)n);
    }
    return REAL(f)->pMethods->xTruncate(REAL(f), n);
}

static int s_sync(sqlite3_file *file, int flags)
{
    struct shim_file *f = (struct shim_file *)file;

    (void)flags;
    crash_step(STEP_SYNC);
    if (sync_fails(f->inode)) {
        return SQLITE_IOERR_FSYNC;
    }
    if (modelled() && f->sync_directory) {
        disk_sync_directory();
        f->sync_directory = false;
    }
    return SQLITE_OK;
}

static int s_shm_lock(sqlite3_file *f, int first, int n, int flags)
{
    if (flags & SQLITE_SHM_EXCLUSIVE) {
        crash_step(STEP_LOCK);
    }
    return REAL(f)->pMethods->xShmLock(REAL(f), first, n, flags);
}

static void s_barrier(sqlite3_file *f)
{
    crash_step(STEP_BARRIER);
    REAL(f)->pMethods->xShmBarrier(REAL(f));
}

static int s_open(sqlite3_vfs *vfs, const char *name, sqlite3_file *file,
                  int flags, int *out)
{
    struct shim_file *f = (struct shim_file *)file;
    bool log = (flags & (SQLITE_OPEN_WAL | SQLITE_OPEN_MAIN_JOURNAL)) != 0;
    bool create = (flags & SQLITE_OPEN_CREATE) != 0;
    int rc;

    (void)vfs;
    f->real = (sqlite3_file *)(f + 1);
    f->inode = NULL;
    f->sync_directory = log && create;
    rc = real_vfs->xOpen(real_vfs, name, f->real, flags, out);
    f->base.pMethods = rc == SQLITE_OK ? &shim_methods : NULL;
    if (rc == SQLITE_OK && modelled()) {
        /* unix syncs the directory if it was opened to be made, there or not */
        f->inode = disk_find(name, create);
    }
    return rc;
}

static int s_delete(sqlite3_vfs *vfs, const char *name, int sync)
{
    (void)vfs;
    crash_step(STEP_DELETE);
    if (modelled()) {
        disk_unlink(name);
        if (sync) {
            disk_sync_directory();
        }
    }
    return real_vfs->xDelete(real_vfs, name, sync);
}

void crash_register(void)
{
    real_vfs = sqlite3_vfs_find("unix");
    shim_methods = (sqlite3_io_methods){.iVersion = 2,
                                        .xClose = s_close,
                                        .xRead = s_read,
                                        .xWrite = s_write,
                                        .xTruncate = s_truncate,
                                        .xSync = s_sync,
                                        .xFileSize = s_size,
                                        .xLock = s_lock,
                                        .xUnlock = s_unlock,
                                        .xCheckReservedLock = s_reserved,
                                        .xFileControl = s_control,
                                        .xSectorSize = s_sector,
                                        .xDeviceCharacteristics = s_traits,
                                        .xShmMap = s_map,
                                        .xShmLock = s_shm_lock,
                                        .xShmBarrier = s_barrier,
                                        .xShmUnmap = s_unmap};
    shim_vfs = *real_vfs;
    shim_vfs.szOsFile = (int)sizeof(struct shim_file) + real_vfs->szOsFile;
    shim_vfs.xOpen = s_open;
    shim_vfs.xDelete = s_delete;
    sqlite3_vfs_register(&shim_vfs, 1);
}

void crash_arm(enum crash_kind kind, unsigned at, struct replica *r,
               const char *dir, const char *out, unsigned n_variants,
               uint64_t seed)
{
    crash.kind = kind;
    crash.at = at;
    crash.steps = 0;
    crash.r = r;
    crash.n_variants = n_variants;
    crash.seed = seed;
    snprintf(crash.out, sizeof crash.out, "%s", out);
    if (kind == CRASH_POWER) {
        disk_load(dir);
    }
    crash.armed = true;
}

/* ---- The position file ------------------------------------------------------------------ */

void __real_posfile_store(struct posfile *p, int slot,
                          const struct pos_slot *in);
void __wrap_posfile_store(struct posfile *p, int slot,
                          const struct pos_slot *in);
void __real_posfile_set_boot(struct posfile *p);
void __wrap_posfile_set_boot(struct posfile *p);
uint64_t *__real_posfile_hashes(const struct posfile *p);
uint64_t *__wrap_posfile_hashes(const struct posfile *p);
uint64_t __real_page_hash(uint32_t pgno, const void *page, size_t page_size);
uint64_t __wrap_page_hash(uint32_t pgno, const void *page, size_t page_size);

void __wrap_posfile_store(struct posfile *p, int slot,
                          const struct pos_slot *in)
{
    crash_step(STEP_SLOT);
    if (is_now(STEP_HALF_SLOT)) {
        memcpy(p->map + (slot == 0 ? 64 : 192), in, sizeof *in / 2);
        end(STEP_HALF_SLOT);
    }
    __real_posfile_store(p, slot, in);
    if (modelled()) {
        disk_head_changed(p->map);
    }
}

void __wrap_posfile_set_boot(struct posfile *p)
{
    crash_step(STEP_BOOT);
    __real_posfile_set_boot(p);
    if (modelled()) {
        disk_head_changed(p->map);
    }
}

void __real_posfile_write_again(struct posfile *p);
void __wrap_posfile_write_again(struct posfile *p);
void __wrap_posfile_write_again(struct posfile *p)
{
    __real_posfile_write_again(p);
    if (modelled()) {
        disk_stored_again(disk_find_fd(p->fd));
    }
}

/* What replica_advance is about to enter: published, not yet entered. NULL when
 * somebody else asks for the hashes. */
static const struct page_list *being_entered(void)
{
    const struct replica_impl *im = crash.r->impl;

    if (im == NULL) {
        return NULL;
    }
    if (im->app.active) {
        return im->app.pages.n > 0 && im->hdr.mx_frame == im->app.frame
                   ? &im->app.pages
                   : NULL;
    }
    return im->col.valid && im->hdr.mx_frame == im->col.last_frame &&
                   memcmp(im->hdr.salt, im->col.salt, 8) == 0
               ? &im->col.pages
               : NULL;
}

uint64_t *__wrap_posfile_hashes(const struct posfile *p)
{
    uint64_t *hashes = __real_posfile_hashes(p);
    const struct page_list *pages = crash.armed ? being_entered() : NULL;
    size_t i;

    if (pages == NULL) {
        return hashes;
    }
    crash_step(STEP_HASHES);
    if (is_now(STEP_HALF_HASHES)) {
        for (i = 0; i < (pages->n + 1) / 2; i++) {
            hashes[pages->pgno[i] - 1] = pages->hash[i];
        }
        end(STEP_HALF_HASHES);
    }
    return hashes;
}

/* Outside of an append it is followed by storing the hash. */
uint64_t __wrap_page_hash(uint32_t pgno, const void *page, size_t page_size)
{
    if (crash.armed && crash.r->impl != NULL && !crash.r->impl->app.active) {
        crash_step(STEP_REHASH);
    }
    return __real_page_hash(pgno, page, page_size);
}

/* ---- The wal-index ------------------------------------------------------------------------- */

void __real_wal_index_store(wal_region *index, int copy,
                            const struct wal_index_hdr *h);
void __wrap_wal_index_store(wal_region *index, int copy,
                            const struct wal_index_hdr *h);
void __real_wal_region_append(wal_region *p, uint32_t frame, uint32_t pgno);
void __wrap_wal_region_append(wal_region *p, uint32_t frame, uint32_t pgno);
void __real_wal_region_clean(wal_region *p, uint32_t mx_frame);
void __wrap_wal_region_clean(wal_region *p, uint32_t mx_frame);
void __real_wal_index_set_backfill(wal_region *index, uint32_t done,
                                   uint32_t attempted);
void __wrap_wal_index_set_backfill(wal_region *index, uint32_t done,
                                   uint32_t attempted);
void __real_wal_index_set_mark(wal_region *index, int reader, uint32_t frame);
void __wrap_wal_index_set_mark(wal_region *index, int reader, uint32_t frame);

void __wrap_wal_index_store(wal_region *index, int copy,
                            const struct wal_index_hdr *h)
{
    crash_step(STEP_HEADER);
    if (is_now(STEP_HALF_HEADER)) {
        uint8_t *at = (uint8_t *)(uintptr_t)index + (size_t)copy * sizeof *h;
        memcpy(at, h, sizeof *h / 2);
        end(STEP_HALF_HEADER);
    }
    __real_wal_index_store(index, copy, h);
}

/* Half an entry: the page number, and no slot of the hash table. */
void __wrap_wal_region_append(wal_region *p, uint32_t frame, uint32_t pgno)
{
    crash_step(STEP_ENTRY);
    if (is_now(STEP_HALF_ENTRY)) {
        uint32_t region = wal_region_of(frame);
        uint32_t first = region == 0 ? 34 : 0;
        volatile uint32_t *words = p;
        words[first + frame - wal_region_first(region)] = pgno;
        end(STEP_HALF_ENTRY);
    }
    __real_wal_region_append(p, frame, pgno);
}

/* Half the cleaning: half of the hash table, and no page number. */
void __wrap_wal_region_clean(wal_region *p, uint32_t mx_frame)
{
    crash_step(STEP_CLEAN);
    if (is_now(STEP_HALF_CLEAN)) {
        uint32_t region = wal_region_of(mx_frame);
        uint32_t idx = mx_frame - wal_region_first(region) + 1;
        volatile uint16_t *slots = (volatile uint16_t *)p + 8192;
        for (unsigned i = 0; i < 4096; i++) {
            if (slots[i] > idx) {
                slots[i] = 0;
            }
        }
        end(STEP_HALF_CLEAN);
    }
    __real_wal_region_clean(p, mx_frame);
}

void __wrap_wal_index_set_backfill(wal_region *index, uint32_t done,
                                   uint32_t attempted)
{
    crash_step(STEP_BACKFILL);
    __real_wal_index_set_backfill(index, done, attempted);
}

void __wrap_wal_index_set_mark(wal_region *index, int reader, uint32_t frame)
{
    crash_step(STEP_MARK);
    __real_wal_index_set_mark(index, reader, frame);
}

/* ---- System calls ----------------------------------------------------------------------------- */

ssize_t __real_pwrite(int fd, const void *p, size_t n, off_t at);
ssize_t __wrap_pwrite(int fd, const void *p, size_t n, off_t at);
int __real_ftruncate(int fd, off_t n);
int __wrap_ftruncate(int fd, off_t n);
int __real_unlink(const char *path);
int __wrap_unlink(const char *path);
int __real_posix_fallocate(int fd, off_t at, off_t n);
int __wrap_posix_fallocate(int fd, off_t at, off_t n);
int __wrap_fsync(int fd);

ssize_t __wrap_pwrite(int fd, const void *p, size_t n, off_t at)
{
    crash_step(STEP_FENCE);
    if (crash.kind == CRASH_KILL && is_now(STEP_HALF_WRITE)) {
        (void)!__real_pwrite(fd, p, n / 2, at);
        end(STEP_HALF_WRITE);
    }
    if (modelled()) {
        disk_write(disk_find_fd(fd), p, n, (uint64_t)at);
    }
    return __real_pwrite(fd, p, n, at);
}

int __wrap_ftruncate(int fd, off_t n)
{
    crash_step(STEP_FENCE);
    if (modelled()) {
        disk_truncate(disk_find_fd(fd), (uint64_t)n);
    }
    return __real_ftruncate(fd, n);
}

int __wrap_unlink(const char *path)
{
    crash_step(STEP_UNLINK);
    if (modelled()) {
        disk_unlink(path);
    }
    return __real_unlink(path);
}

int __wrap_posix_fallocate(int fd, off_t at, off_t n)
{
    crash_step(STEP_ALLOCATE);
    if (modelled()) {
        (void)disk_find_fd(fd); /* it is there from now on */
    }
    return __real_posix_fallocate(fd, at, n);
}

/* No test's outcome depends on a real disk. */
int __wrap_fsync(int fd)
{
    crash_step(STEP_FSYNC);
    if (modelled() && sync_fails(disk_find_fd(fd))) {
        errno = EIO;
        return -1;
    }
    return 0;
}
