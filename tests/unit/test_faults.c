/* Every call that can fail, failing once: memory, disk and SQLite under lib/.
 *
 * For each operation of the replica and each kind of call, the first such call
 * that the operation makes fails, then the second and so on, until one run has
 * no call left to fail. Kinds:
 *
 *   memory     malloc, calloc, realloc of lib/ (wrapped by the linker)
 *   sqlite     SQLite's own allocations (SQLITE_CONFIG_MALLOC)
 *   map        posix_fallocate and statvfs (no space), mmap, mremap
 *   system     pwrite, ftruncate, fsync, fdatasync and sync_file_range of lib/
 *   read, write, full, sync, truncate, shm
 *              through SQLite's VFS "unix", which a shim replaces; full is a
 *              write or a new wal-index region without space
 *
 * The operation then says FLO_OK, or an error of the kind, and nothing was
 * published unless all of it was. With the fault gone it succeeds, on the same
 * replica or, when it says that it must, after opening it anew; and the content
 * is that of the position. A disk tells once that it has lost something: the next sync succeeds,
 * and only the replica itself knows that it must not count. The sanitizers see leaks. A loop in
 * which nothing failed is a failure, unless the operation never makes such a call (`none`).
 *
 * The transactions are made up: page 1 is SQLite's, the others are noise. */
#define _GNU_SOURCE
#include <errno.h>
#include <glob.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include <cmocka.h>

#include "lib/base/error.h"
#include "lib/replica/replica_impl.h"
#include "daemon/db/lockq.h"

/* ---- Faults ---------------------------------------------------------------------- */

enum fault {
    FAULT_NONE,
    FAULT_MEMORY,
    FAULT_SQLITE,
    FAULT_MAP,
    FAULT_SYSTEM,
    FAULT_READ,
    FAULT_WRITE,
    FAULT_FULL,
    FAULT_SYNC,
    FAULT_TRUNCATE,
    FAULT_SHM,
    N_FAULTS
};

static const char *const fault_names[N_FAULTS] = {
    "none", "memory", "sqlite", "map",      "system", "read",
    "write", "full",  "sync",   "truncate", "shm"};

static struct
{
    enum fault kind;
    unsigned at;
    unsigned calls;
    bool fired;
} fault;

static unsigned injected[N_FAULTS];
static unsigned unsettled; /* transactions that were published, and found so later */
static uint64_t written;  /* bytes, through SQLite's files */
static bool disk_is_full; /* what the last errno says, until the next run */

static bool fails(enum fault kind)
{
    if (fault.kind != kind || ++fault.calls != fault.at) {
        return false;
    }
    fault.fired = true;
    injected[kind]++;
    return true;
}

static void arm(enum fault kind, unsigned at)
{
    fault.kind = kind;
    fault.at = at;
    fault.calls = 0;
    fault.fired = false;
    disk_is_full = false;
}

static void disarm(void)
{
    fault.kind = FAULT_NONE;
    disk_is_full = false;
}

void *__real_malloc(size_t n);
void *__wrap_malloc(size_t n);
void *__real_calloc(size_t n, size_t k);
void *__wrap_calloc(size_t n, size_t k);
void *__real_realloc(void *p, size_t n);
void *__wrap_realloc(void *p, size_t n);
int __real_statvfs(const char *path, struct statvfs *disk);
int __wrap_statvfs(const char *path, struct statvfs *disk);
int __real_posix_fallocate(int fd, off_t at, off_t n);
int __wrap_posix_fallocate(int fd, off_t at, off_t n);
void *__real_mmap(void *p, size_t n, int prot, int flags, int fd, off_t at);
void *__wrap_mmap(void *p, size_t n, int prot, int flags, int fd, off_t at);
void *__real_mremap(void *p, size_t old, size_t n, int flags);
void *__wrap_mremap(void *p, size_t old, size_t n, int flags);
ssize_t __real_pwrite(int fd, const void *p, size_t n, off_t at);
ssize_t __wrap_pwrite(int fd, const void *p, size_t n, off_t at);
int __real_ftruncate(int fd, off_t n);
int __wrap_ftruncate(int fd, off_t n);
int __wrap_fsync(int fd);
int __wrap_fdatasync(int fd);
int __wrap_sync_file_range(int fd, off_t at, off_t n, unsigned flags);

void *__wrap_malloc(size_t n)
{
    return fails(FAULT_MEMORY) ? NULL : __real_malloc(n);
}

void *__wrap_calloc(size_t n, size_t k)
{
    return fails(FAULT_MEMORY) ? NULL : __real_calloc(n, k);
}

void *__wrap_realloc(void *p, size_t n)
{
    return fails(FAULT_MEMORY) ? NULL : __real_realloc(p, n);
}

int __wrap_statvfs(const char *path, struct statvfs *disk)
{
    int rc = __real_statvfs(path, disk);

    if (fails(FAULT_MAP)) {
        disk->f_bavail = 0;
    }
    return rc;
}

int __wrap_posix_fallocate(int fd, off_t at, off_t n)
{
    return fails(FAULT_MAP) ? ENOSPC : __real_posix_fallocate(fd, at, n);
}

void *__wrap_mmap(void *p, size_t n, int prot, int flags, int fd, off_t at)
{
    if (fails(FAULT_MAP)) {
        errno = ENOMEM;
        return MAP_FAILED;
    }
    return __real_mmap(p, n, prot, flags, fd, at);
}

void *__wrap_mremap(void *p, size_t old, size_t n, int flags)
{
    if (fails(FAULT_MAP)) {
        errno = ENOMEM;
        return MAP_FAILED;
    }
    return __real_mremap(p, old, n, flags);
}

static bool system_fails(void)
{
    if (fails(FAULT_SYSTEM)) {
        errno = EIO;
        return true;
    }
    return false;
}

ssize_t __wrap_pwrite(int fd, const void *p, size_t n, off_t at)
{
    return system_fails() ? -1 : __real_pwrite(fd, p, n, at);
}

int __wrap_ftruncate(int fd, off_t n)
{
    return system_fails() ? -1 : __real_ftruncate(fd, n);
}

int __wrap_fsync(int fd)
{
    (void)fd; /* no outcome depends on a real disk */
    return system_fails() ? -1 : 0;
}

int __wrap_fdatasync(int fd)
{
    return __wrap_fsync(fd);
}

int __wrap_sync_file_range(int fd, off_t at, off_t n, unsigned flags)
{
    (void)at;
    (void)n;
    (void)flags;
    return __wrap_fsync(fd);
}

/* ---- SQLite's memory and files ------------------------------------------------------ */

static sqlite3_mem_methods memory;

static void *m_malloc(int n)
{
    return fails(FAULT_SQLITE) ? NULL : memory.xMalloc(n);
}

static void *m_realloc(void *p, int n)
{
    return fails(FAULT_SQLITE) ? NULL : memory.xRealloc(p, n);
}

struct shim_file
{
    sqlite3_file base;
    sqlite3_file *real;
};


static sqlite3_vfs *real_vfs;
static sqlite3_vfs shim_vfs;
static sqlite3_io_methods shim_methods;

#define REAL(f) (((struct shim_file *)(f))->real)

static int s_close(sqlite3_file *f)
{
    return REAL(f)->pMethods->xClose(REAL(f));
}
static int s_read(sqlite3_file *f, void *p, int n, sqlite3_int64 at)
{
    return fails(FAULT_READ) ? SQLITE_IOERR_READ
                             : REAL(f)->pMethods->xRead(REAL(f), p, n, at);
}
static int s_write(sqlite3_file *f, const void *p, int n, sqlite3_int64 at)
{
    if (fails(FAULT_WRITE)) {
        return SQLITE_IOERR_WRITE;
    }
    if (fails(FAULT_FULL)) {
        disk_is_full = true;
        return SQLITE_FULL;
    }
    written += (uint64_t)n;
    return REAL(f)->pMethods->xWrite(REAL(f), p, n, at);
}
static int s_truncate(sqlite3_file *f, sqlite3_int64 n)
{
    return fails(FAULT_TRUNCATE) ? SQLITE_IOERR_TRUNCATE
                                 : REAL(f)->pMethods->xTruncate(REAL(f), n);
}
static int s_sync(sqlite3_file *f, int flags)
{
    (void)f;
    (void)flags;
    return fails(FAULT_SYNC) ? SQLITE_IOERR_FSYNC : SQLITE_OK;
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
    if (op == SQLITE_FCNTL_LAST_ERRNO && disk_is_full) {
        *(int *)arg = ENOSPC;
        return SQLITE_OK;
    }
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
    if (fails(FAULT_SHM)) {
        return SQLITE_IOERR_SHMMAP;
    }
    if (extend && fails(FAULT_FULL)) {
        return SQLITE_IOERR_SHMSIZE;
    }
    return REAL(f)->pMethods->xShmMap(REAL(f), i, n, extend, p);
}
static int s_shm_lock(sqlite3_file *f, int first, int n, int flags)
{
    return REAL(f)->pMethods->xShmLock(REAL(f), first, n, flags);
}
static void s_barrier(sqlite3_file *f)
{
    REAL(f)->pMethods->xShmBarrier(REAL(f));
}
static int s_unmap(sqlite3_file *f, int delete_it)
{
    return REAL(f)->pMethods->xShmUnmap(REAL(f), delete_it);
}

static int s_open(sqlite3_vfs *vfs, const char *name, sqlite3_file *file,
                  int flags, int *out)
{
    struct shim_file *f = (struct shim_file *)file;
    int rc;

    (void)vfs;
    f->real = (sqlite3_file *)(f + 1);
    rc = real_vfs->xOpen(real_vfs, name, f->real, flags, out);
    f->base.pMethods = rc == SQLITE_OK ? &shim_methods : NULL;
    return rc;
}

static void install_shims(void)
{
    sqlite3_mem_methods m;

    sqlite3_config(SQLITE_CONFIG_GETMALLOC, &memory);
    m = memory;
    m.xMalloc = m_malloc;
    m.xRealloc = m_realloc;
    sqlite3_config(SQLITE_CONFIG_MALLOC, &m);
    sqlite3_config(SQLITE_CONFIG_LOOKASIDE, 0, 0); /* all goes to malloc */
    sqlite3_initialize();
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
    sqlite3_vfs_register(&shim_vfs, 1);
}

/* ---- Fixture: made-up transactions ------------------------------------------------------- */

#define PAGE 1024
#define TXNS 4 /* txid 1 … */
#define PAGES_MAX 70
#define HOLE 31 /* a page that txid 3 brings, and that is zero */

static char dir[300];
static struct txn_builder txns[TXNS];
static struct position pos[TXNS + 1];
static uint32_t sizes[TXNS + 1] = {0, 1, 20, 70, 12};
static uint8_t pages[TXNS + 1][PAGES_MAX][PAGE];

static void make_page(uint64_t k, uint8_t *out)
{
    for (size_t i = 0; i < PAGE; i += 8) {
        k = k * 6364136223846793005u + 1442695040888963407u;
        store_u64(out + i, k ^ k >> 29);
    }
}

static uint64_t checksum_at(unsigned txid)
{
    uint64_t sum = 0;

    for (uint32_t i = 0; i < sizes[txid]; i++) {
        sum ^= page_hash(i + 1, pages[txid][i], PAGE);
    }
    return sum;
}

/* Every second page changes, and what is new but for HOLE. */
static void make_txn(unsigned txid)
{
    struct record head = {.kind = RECORD_TRANSACTION,
                          .db = "app",
                          .txid = txid,
                          .before = pos[txid - 1].checksum,
                          .commit_id = 42,
                          .origin = 1,
                          .page_size = PAGE,
                          .n_pages = sizes[txid]};
    struct txn_builder *b = &txns[txid - 1];

    memcpy(pages[txid], pages[txid - 1], sizeof pages[txid]);
    assert_int_equal(txn_builder_init(b, &head, 1 << 20), FLO_OK);
    for (uint32_t i = 1; i < sizes[txid]; i++) {
        if (i % 2 == 0 || i >= sizes[txid - 1]) {
            if (i + 1 != HOLE) {
                make_page(txid * 1000 + i, pages[txid][i]);
            }
            assert_int_equal(txn_builder_page(b, i + 1, pages[txid][i],
                                              i < sizes[txid - 1]
                                                  ? pages[txid - 1][i]
                                                  : NULL),
                             FLO_OK);
        }
    }
    pos[txid] = (struct position){txid, checksum_at(txid)};
    assert_int_equal(txn_builder_finish(b, pos[txid].checksum), FLO_OK);
}

static int replica_drop(struct replica *r)
{
    char kept[sizeof r->kept];
    int rc = replica_discard(r, kept, sizeof kept);

    replica_close(r);
    return rc;
}

static int set_up(void **state)
{
    const char *tmp = getenv("TMPDIR");
    struct replica r;
    struct record rec;
    struct cursor c;
    uint32_t pgno;
    bool difference;

    (void)state;
    snprintf(dir, sizeof dir, "%s/flotilla-faults-XXXXXX",
             tmp != NULL ? tmp : "/tmp");
    assert_non_null(mkdtemp(dir));
    assert_int_equal(replica_open(&r, dir, "app", 0), FLO_OK);
    assert_int_equal(replica_make_first(&r, PAGE, 0, 9, 1, &txns[0]),
                     FLO_OK);
    assert_int_equal(replica_drop(&r), FLO_OK);
    assert_int_equal(record_decode(txns[0].records[0].data,
                                   txns[0].records[0].len, &rec),
                     FLO_OK);
    c = cursor_of(rec.images.data, rec.images.len);
    assert_int_equal(record_next_image(&c, PAGE, &pgno, pages[1][0], &difference),
                     FLO_OK);
    assert_false(difference);
    pos[1] = (struct position){1, rec.after};
    for (unsigned txid = 2; txid <= TXNS; txid++) {
        make_txn(txid);
    }
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    for (unsigned i = 0; i < TXNS; i++) {
        txn_builder_close(&txns[i]);
    }
    assert_int_equal(rmdir(dir), 0);
    return 0;
}

/* ---- Helpers ------------------------------------------------------------------------------- */

static struct replica rep;
static char trace[200];

#define CHECK(what)                                                            \
    do {                                                                       \
        if (!(what)) {                                                         \
            fail_msg("%s: line %d: not so: %s; %s", trace, __LINE__, #what,    \
                     rep.errmsg);                                              \
        }                                                                      \
    } while (0)

static int apply(unsigned txid)
{
    struct record rec;
    int rc = record_decode(txns[txid - 1].records[0].data,
                           txns[txid - 1].records[0].len, &rec);

    if (rc == FLO_OK) {
        rc = replica_apply(&rep, &rec);
    }
    return rc == FLO_DUPLICATE ? FLO_OK : rc;
}

static int resync(unsigned txid)
{
    int rc = replica_replace_begin(&rep, PAGE);

    for (uint32_t i = 0; i < sizes[txid] && rc == FLO_OK; i++) {
        rc = replica_replace_page(&rep, i + 1, pages[txid][i]);
    }
    if (rc == FLO_OK) {
        rc = replica_replace_commit(&rep, sizes[txid], pos[txid]);
    } else {
        replica_replace_abort(&rep);
    }
    return rc;
}

/* It says GOOD at a position: it has all its pages. */
static void check_content(void)
{
    struct replica_view v;
    uint8_t image[PAGE];
    uint64_t txid = rep.position.txid;

    CHECK(rep.state == REPLICA_GOOD && txid >= 1 && txid <= TXNS);
    CHECK(position_equal(rep.position, pos[txid]));
    CHECK(replica_view_open_part(&rep, 1, UINT32_MAX, &v) == FLO_OK);
    CHECK(v.n_pages == sizes[txid]);
    for (uint32_t i = 0; i < v.n_pages; i++) {
        CHECK(replica_view_read(&v, i + 1, image) == FLO_OK);
        CHECK(memcmp(image, pages[txid][i], PAGE) == 0);
        CHECK(v.hashes[i] == page_hash(i + 1, image, PAGE));
    }
    replica_view_close(&v);
}

/* What was set aside, too: a minute has 60 names for that. */
static void remove_files(void)
{
    char pattern[PARCEL_PATH_BYTES];
    glob_t found;

    snprintf(pattern, sizeof pattern, "%s/app.db*", dir);
    if (glob(pattern, GLOB_NOSORT, NULL, &found) == 0) {
        for (size_t i = 0; i < found.gl_pathc; i++) {
            (void)remove(found.gl_pathv[i]);
        }
    }
    globfree(&found);
    parcel_path(dir, "app", 42, pattern);
    (void)remove(pattern);
    *strrchr(pattern, '/') = '\0';
    (void)remove(pattern);
}

static int open_it(void)
{
    return replica_open(&rep, dir, "app", 0);
}

/* ---- Helpers: a client, by hand --------------------------------------------------------------- */

struct client
{
    bool unfinished; /* headers without salt and checksum: lib/replica/replica_mend.c */
    bool hole;       /* no frame for HOLE, and something else in the file */
    uint8_t header[WAL_FRAME_HEADER]; /* of the last frame */
    struct wal_index_hdr hdr;         /* to be published */
};

/* Its frames, as SQLite writes them, but for the last one's header. */
static void client_writes(unsigned txid, struct client *c)
{
    struct replica_impl *im = rep.impl;
    uint32_t frame = im->hdr.mx_frame;
    uint32_t cksum[2];
    struct record rec;
    struct cursor cur;
    uint8_t image[PAGE];
    uint32_t pgno;
    bool difference;

    CHECK(record_decode(txns[txid - 1].records[0].data,
                        txns[txid - 1].records[0].len, &rec) == FLO_OK);
    cur = cursor_of(rec.images.data, rec.images.len);
    memcpy(cksum, im->hdr.frame_cksum, sizeof cksum);
    for (uint32_t i = 1; i <= rec.n_images; i++) {
        sqlite3_int64 at;
        wal_region *p;
        CHECK(record_next_image(&cur, PAGE, &pgno, image, &difference) ==
              FLO_OK);
        if (c->hole && pgno == HOLE) {
            im->dbf->pMethods->xWrite(im->dbf, pages[1][0], PAGE,
                                      (HOLE - 1) * PAGE);
            replica_note_stamp(im); /* it has been there for long */
            continue;
        }
        at = wal_frame_offset(++frame, PAGE);
        if (difference) {
            page_xor(image, pages[txid - 1][pgno - 1], PAGE);
        }
        wal_encode_frame(im->hdr.big_endian, im->hdr.salt, pgno,
                         i == rec.n_images ? rec.n_pages : 0, image, PAGE,
                         cksum, c->header);
        if (c->unfinished) {
            memset(c->header + 8, 0, sizeof c->header - 8);
        }
        if (i < rec.n_images) {
            im->walf->pMethods->xWrite(im->walf, c->header, 24, at);
        }
        im->walf->pMethods->xWrite(im->walf, image, PAGE, at + 24);
        CHECK(shm_region(im->dbf, wal_region_of(frame), true, &p) == FLO_OK);
        wal_region_append(p, frame, pgno);
    }
    c->hdr = im->hdr;
    c->hdr.mx_frame = frame;
    c->hdr.n_page = rec.n_pages;
    memcpy(c->hdr.frame_cksum, cksum, sizeof cksum);
}

static void client_publishes(struct client *c)
{
    struct replica_impl *im = rep.impl;
    wal_region *index;

    im->walf->pMethods->xWrite(im->walf, c->header, 24,
                               wal_frame_offset(c->hdr.mx_frame, PAGE));
    CHECK(shm_region(im->dbf, 0, true, &index) == FLO_OK);
    wal_index_seal(&c->hdr);
    wal_index_store(index, 1, &c->hdr);
    wal_index_store(index, 0, &c->hdr);
}

/* Everything that the replica does with it; only that may fail. */
static int client_commits(struct client c)
{
    unsigned txid = (unsigned)rep.position.txid + 1;
    enum fault kind = fault.kind;
    struct txn_builder b = {0};
    int rc = replica_give_fence(&rep, 7);
    int again;

    if (rc != FLO_OK) {
        return rc;
    }
    fault.kind = FAULT_NONE;
    client_writes(txid, &c);
    fault.kind = kind;
    rc = replica_collect(&rep, c.hdr.mx_frame, sizes[txid], c.header, 42, 1,
                         1 << 20, &b);
    if (rc == FLO_OK) {
        CHECK(b.head.after == pos[txid].checksum);
        fault.kind = FAULT_NONE;
        client_publishes(&c);
        fault.kind = kind;
    }
    again = replica_take_fence(&rep);
    if (rc == FLO_OK && again == FLO_OK) {
        rc = replica_settle(&rep, &b);
    }
    txn_builder_close(&b);
    return rc != FLO_OK ? rc : again;
}

/* ---- Operations ---------------------------------------------------------------------------------- */

/* Each starts from an open replica at txid `from` (0: PRISTINE) and ends at
 * txid `to`. */
struct operation
{
    const char *name;
    unsigned from;
    unsigned to;
    int (*run)(void);
    const char *none; /* kinds of fault that it has no call for */
};

static int op_apply(void)
{
    return apply((unsigned)rep.position.txid + 1);
}

/* The same by a parcel: as another node sends it, and as the log names it. */
static int op_apply_parcel(void)
{
    const struct buf *b = &txns[rep.position.txid].records[0];
    uint8_t head[ENTRY_HEADER];
    struct parcel parcel = {0};
    struct record name;
    int rc;

    CHECK(record_decode(b->data, b->len, &name) == FLO_OK);
    name.parcel_bytes = ENTRY_HEADER + b->len;
    name.parcel_records = 1;
    entry_head(b->data, b->len, 1, 1, head);
    rc = parcel_create(&parcel, dir, name.db, name.commit_id);
    rc = rc == FLO_OK ? parcel_write(&parcel, head, sizeof head) : rc;
    rc = rc == FLO_OK ? parcel_write(&parcel, b->data, b->len) : rc;
    rc = rc == FLO_OK ? parcel_sync(&parcel, dir) : rc;
    parcel_close(&parcel);
    return rc == FLO_OK ? replica_apply(&rep, &name) : rc;
}

static int op_resync(void)
{
    return resync(TXNS);
}

static int op_reopen(void)
{
    replica_close(&rep);
    return open_it();
}

static int op_client(void)
{
    return client_commits((struct client){0});
}

static int op_client_unfinished(void)
{
    return client_commits((struct client){.unfinished = true});
}

static int op_client_hole(void)
{
    return client_commits((struct client){.hole = true});
}

static int op_checkpoint(void)
{
    bool done = false;
    int rc = replica_checkpoint(&rep, &done);

    return rc == FLO_OK && !done ? FLO_BUSY : rc;
}

static int op_restart(void)
{
    int rc = op_checkpoint();

    return rc == FLO_OK ? replica_restart_wal(&rep) : rc;
}

static int op_sync(void)
{
    return replica_sync(&rep);
}

static int op_rehash(void)
{
    int rc = replica_rehash(&rep);

    return rc == FLO_OK ? replica_identify(&rep, pos[3]) : rc;
}

static int op_view(void)
{
    struct replica_view v = {.n_pages = 77};
    uint8_t image[PAGE];
    int rc = replica_view_open_part(&rep, 1, UINT32_MAX, &v);

    if (rc != FLO_OK) {
        CHECK(v.n_pages == 77); /* untouched */
        return rc;
    }
    for (uint32_t i = 1; i <= v.n_pages && rc == FLO_OK; i++) {
        rc = replica_view_read(&v, i, image);
    }
    replica_view_close(&v);
    return rc;
}

static int op_remake(void)
{
    int rc = replica_replace_begin(&rep, 4096);

    replica_replace_abort(&rep);
    return rc == FLO_OK ? resync(TXNS) : rc;
}

static int op_first(void)
{
    struct txn_builder b;
    int rc = replica_make_first(&rep, PAGE, 0, 9, 1, &b);

    txn_builder_close(&b);
    return rc == FLO_OK ? apply(1) : rc;
}

/* Somebody has deleted the files. */
static int op_restore(void)
{
    char kept[128];

    remove_files();
    return replica_restore(&rep, kept, sizeof kept);
}

static const struct operation operations[] = {
    {"open_pristine", 0, 0, op_reopen, "write full sync truncate shm"},
    {"open", 3, 3, op_reopen, "write sync truncate"},
    {"first", 0, 1, op_first, "system truncate"},
    {"apply", 1, 2, op_apply, "sqlite map system read sync truncate"},
    {"apply_grow", 2, 3, op_apply, "sqlite map system read sync truncate"},
    {"apply_parcel", 2, 3, op_apply_parcel, "sqlite map read sync truncate"},
    {"client", 2, 3, op_client, "sqlite map write sync truncate"},
    {"client_unfinished", 2, 3, op_client_unfinished,
     "sqlite map sync truncate"},
    {"client_hole", 2, 3, op_client_hole, "sqlite map sync truncate"},
    {"checkpoint", 3, 3, op_checkpoint, "memory map system"},
    {"restart", 3, 3, op_restart, "memory map system"},
    {"sync", 3, 3, op_sync,
     "memory sqlite map read write full truncate shm"},
    {"rehash", 3, 3, op_rehash, "sqlite map system write full sync truncate"},
    {"view", 3, 3, op_view, "map system write full sync truncate"},
    {"resync", 3, 4, op_resync, "sqlite map system read sync truncate"},
    {"resync_pristine", 0, 4, op_resync, "system truncate"},
    {"remake", 3, 4, op_remake, "map system"},
    {"restore", 3, 3, op_restore, "write sync truncate"},
};

/* ---- The loop --------------------------------------------------------------------------------------- */

static bool right_error(enum fault kind, int rc)
{
    switch (kind) {
        case FAULT_MEMORY:
        case FAULT_SQLITE:
            return rc == FLO_NOMEM;
        case FAULT_FULL:
            return rc == FLO_FULL;
        case FAULT_MAP:
            return rc == FLO_FULL || rc == FLO_IO;
        default:
            return rc == FLO_IO;
    }
}

static void start(const struct operation *op)
{
    snprintf(trace, sizeof trace, "%s, at first", op->name);
    remove_files();
    CHECK(open_it() == FLO_OK);
    for (unsigned txid = 1; txid <= op->from; txid++) {
        CHECK(apply(txid) == FLO_OK);
    }
}

/* As a resync begins (daemon/db/repair/resync.c): the fence may be away, and what a client has
 * published may not be settled. And as is done after a sync that failed. */
static void look_again(const struct operation *op)
{
    CHECK(replica_take_fence(&rep) == FLO_OK);
    CHECK(replica_write_again(&rep) == FLO_OK);
    if (replica_check_foreign(&rep) == FLO_MISMATCH) {
        CHECK(replica_rehash(&rep) == FLO_OK);
        CHECK(replica_identify(&rep, pos[op->to]) == FLO_OK ||
              resync(op->to) == FLO_OK); /* a HOLE */
        unsettled++;
    }
}

/* With the fault gone: on the same replica, else opened anew, else by resync. */
static void recover(const struct operation *op)
{
    int rc = FLO_IO;

    if (rep.impl != NULL) {
        look_again(op);
        if (rep.state == REPLICA_GOOD && rep.position.txid == op->to &&
            replica_in_place(&rep)) {
            check_content();
            rc = FLO_OK;
        } else if (rep.state == REPLICA_GOOD || rep.state == REPLICA_PRISTINE) {
            rc = op->run();
        }
    }
    if (rc != FLO_OK) {
        replica_close(&rep);
        CHECK(open_it() == FLO_OK);
        if (rep.state == REPLICA_GOOD || rep.state == REPLICA_PRISTINE) {
            CHECK(rep.position.txid >= op->to || op->run() == FLO_OK);
        } else {
            CHECK(resync(op->to) == FLO_OK);
        }
    }
}

/* One run with the n-th call failing. False: it makes less than n calls. */
static bool fail_once(const struct operation *op, enum fault kind, unsigned n)
{
    uint64_t before;
    int rc;

    start(op);
    snprintf(trace, sizeof trace, "%s, %s %u", op->name, fault_names[kind], n);
    before = rep.position.txid;
    arm(kind, n);
    rc = op->run();
    disarm();
    if (rc != FLO_OK) {
        bool missed = rc == FLO_MISMATCH && rep.state == REPLICA_SUSPECT;
        CHECK(fault.fired);
        if (!right_error(kind, rc) && !missed) {
            fail_msg("%s: %s: %s", trace, flo_strerror(rc), rep.errmsg);
        }
    }
    if (rep.impl != NULL && rep.state == REPLICA_GOOD) {
        CHECK(rep.position.txid == before || rep.position.txid == op->to);
    }
    recover(op);
    if (op->to > 0) {
        check_content();
        CHECK(rep.position.txid == op->to);
        op_reopen(); /* the files say so, too */
        check_content();
        CHECK(rep.position.txid == op->to);
    }
    replica_close(&rep);
    return fault.fired;
}

/* Whatever fails at whatever call, the error is of its kind, and the replica is
 * what it was or what it should become. */
static void test_operation(void **state)
{
    const struct operation *op = *state;

    for (int kind = 1; kind < N_FAULTS; kind++) {
        unsigned n = 1;
        while (fail_once(op, (enum fault)kind, n)) {
            n++;
        }
        print_message("%s %u, ", fault_names[kind], n - 1);
        if (n == 1 && strstr(op->none, fault_names[kind]) == NULL) {
            fail_msg("%s: no call of kind %s", op->name, fault_names[kind]);
        }
    }
    print_message("\n");
    remove_files();
}

/* Until what may be lost is written again nothing is durable, and whoever opens the replica
 * next knows that, too. */
static void check_lost(void)
{
    CHECK(replica_lost(&rep) == FLO_IO);
    CHECK(replica_sync(&rep) == FLO_IO);
    CHECK(op_checkpoint() == FLO_BUSY);
    CHECK(op_reopen() == FLO_OK);
    CHECK(replica_sync(&rep) == FLO_IO);
    written = 0;
}

/* The n-th sync fails; the disk is well again, but what it was given is lost. */
static void fail_sync(enum fault kind, unsigned n, int (*run)(void))
{
    arm(kind, n);
    CHECK(run() == FLO_IO);
    disarm();
    check_lost();
}

/* After a sync that failed nothing is durable until all frames were written again, and
 * copied again into the database file. One that has not come back whole is found. */
static void test_sync_fails(void **state)
{
    static const struct operation at_3 = {.name = "sync fails", .from = 3};
    uint64_t frames;

    (void)state;
    start(&at_3);
    frames = rep.wal_frames;
    fail_sync(FAULT_SYNC, 1, op_sync);
    CHECK(replica_write_again(&rep) == FLO_OK);
    CHECK(written == WAL_HEADER_BYTES + frames * (WAL_FRAME_HEADER + PAGE));
    CHECK(op_sync() == FLO_OK);
    fail_sync(FAULT_SYSTEM, 1, op_sync); /* of the position file */
    CHECK(replica_write_again(&rep) == FLO_OK);
    CHECK(op_sync() == FLO_OK);
    CHECK(op_checkpoint() == FLO_OK);
    fail_sync(FAULT_SYNC, 1, op_checkpoint); /* all is copied: it only syncs */
    CHECK(replica_restart_wal(&rep) == FLO_BUSY);
    CHECK(written == WAL_HEADER_BYTES + frames * (WAL_FRAME_HEADER + PAGE));
    CHECK(op_checkpoint() == FLO_OK);
    CHECK(written >= WAL_HEADER_BYTES + frames * (WAL_FRAME_HEADER + PAGE) + sizes[3] * PAGE);
    check_content();
    fail_sync(FAULT_SYNC, 1, op_sync);
    rep.impl->walf->pMethods->xWrite(rep.impl->walf, "lost", 4,
                                     wal_frame_offset(2, PAGE) + 100);
    CHECK(replica_write_again(&rep) == FLO_CORRUPT);
    CHECK(rep.state == REPLICA_BROKEN);
    CHECK(resync(TXNS) == FLO_OK);
    CHECK(op_sync() == FLO_OK);
    check_content();
    replica_close(&rep);
    remove_files();
}

/* The WAL was cut off, and the disk did not take that: it is cut off once more, and the next
 * transaction may begin at its start. */
static void test_restart_sync_fails(void **state)
{
    static const struct operation at_3 = {.name = "restart's sync fails", .from = 3};

    (void)state;
    start(&at_3);
    CHECK(op_checkpoint() == FLO_OK);
    arm(FAULT_SYNC, 1);
    CHECK(replica_restart_wal(&rep) == FLO_IO);
    disarm();
    CHECK(replica_sync(&rep) == FLO_IO);
    CHECK(rep.wal_frames == 0 && rep.state == REPLICA_GOOD);
    written = 0;
    CHECK(replica_restart_wal(&rep) == FLO_OK);
    CHECK(written == WAL_HEADER_BYTES);
    CHECK(op_sync() == FLO_OK);
    CHECK(apply(4) == FLO_OK);
    check_content();
    replica_close(&rep);
    remove_files();
}

/* Whose the files are is not taken for written because it was asked for before. */
static void test_owner_sync_fails(void **state)
{
    static const struct operation at_3 = {.name = "owner's sync fails", .from = 3};

    (void)state;
    start(&at_3);
    for (unsigned i = 0; i < 2; i++) {
        arm(FAULT_SYSTEM, 1);
        CHECK(replica_set_life(&rep, (struct life){5, 2}, 9) == FLO_IO);
        disarm();
        CHECK(replica_life(dir, "app", 9).index == 0);
    }
    CHECK(replica_set_life(&rep, (struct life){5, 2}, 9) == FLO_OK);
    CHECK(replica_life(dir, "app", 9).index == 5);
    replica_close(&rep);
    remove_files();
}

static size_t count_kept(void)
{
    char pattern[400];
    glob_t found = {0};
    size_t n;

    snprintf(pattern, sizeof pattern, "%s/app.db.kept-*", dir);
    (void)glob(pattern, GLOB_NOSORT, NULL, &found);
    n = found.gl_pathc;
    globfree(&found);
    return n;
}

/* A copy that was set aside is on the disk, or not there. */
static void test_keep_sync_fails(void **state)
{
    static const struct operation at_3 = {.name = "keep's sync fails", .from = 3};
    static const enum fault kinds[] = {FAULT_SYNC, FAULT_SYSTEM};
    char kept[128];

    (void)state;
    start(&at_3);
    for (unsigned i = 0; i < 2; i++) {
        arm(kinds[i], 1);
        CHECK(replica_keep(dir, "app", kept, sizeof kept) == FLO_IO);
        disarm();
        CHECK(count_kept() == 0);
    }
    CHECK(replica_keep(dir, "app", kept, sizeof kept) == FLO_OK);
    CHECK(count_kept() == 1);
    replica_close(&rep);
    remove_files();
}

/* ---- Much at once: written to the disk a little at a time ---------------------------------- */

#define MUCH 4000 /* pages; lib/base/write_throttle.h waits for those of some hundred KiB */

/* Page 1 stays. */
static int resync_much(void)
{
    struct position p = {TXNS + 1, page_hash(1, pages[1][0], PAGE)};
    uint8_t image[PAGE];
    int rc = replica_replace_begin(&rep, PAGE);

    rc = rc == FLO_OK ? replica_replace_page(&rep, 1, pages[1][0]) : rc;
    for (uint32_t pgno = 2; pgno <= MUCH && rc == FLO_OK; pgno++) {
        make_page(pgno, image);
        p.checksum ^= page_hash(pgno, image, PAGE);
        rc = replica_replace_page(&rep, pgno, image);
    }
    if (rc == FLO_OK) {
        return replica_replace_commit(&rep, MUCH, p);
    }
    replica_replace_abort(&rep);
    return rc;
}

/* Whichever of these calls is told that the disk has lost something, nobody takes what was
 * written for durable before it is written again. */
static void much(const char *name, bool copied, int (*run)(void))
{
    unsigned n = 0;

    do {
        int rc;
        remove_files();
        CHECK(open_it() == FLO_OK);
        CHECK(!copied || resync_much() == FLO_OK);
        snprintf(trace, sizeof trace, "%s, system %u", name, ++n);
        arm(FAULT_SYSTEM, n);
        rc = run();
        rc = rc == FLO_OK ? replica_sync(&rep) : rc;
        disarm();
        CHECK(rc == (fault.fired ? FLO_IO : FLO_OK));
        if (fault.fired) {
            check_lost();
            CHECK(replica_write_again(&rep) == FLO_OK);
            CHECK(written > MUCH * PAGE);
        }
        CHECK(op_sync() == FLO_OK);
        CHECK(rep.state == REPLICA_GOOD && rep.position.txid == TXNS + 1);
        replica_close(&rep);
    } while (fault.fired);
    print_message("%s %u, ", name, n - 1);
    assert_true(n > 10);
}

static void test_much(void **state)
{
    (void)state;
    much("resync", false, resync_much);
    much("checkpoint", true, op_checkpoint);
    print_message("\n");
    remove_files();
}

/* Out of memory: the builder says so, and an encoder leaves its result alone. */
static void test_encoders(void **state)
{
    struct record head = txns[1].head;
    uint8_t image[PAGE] = {1};
    unsigned n;

    (void)state;
    for (n = 1;; n++) {
        struct txn_builder b;
        void *entry = image;
        size_t entry_n = 77;
        struct buf out;
        int rc;
        buf_init(&out, 4096);
        arm(FAULT_MEMORY, n);
        rc = record_encode_simple(&out, RECORD_CREATE, "app");
        if (rc == FLO_OK) {
            rc = entry_wrap(out.data, out.len, 1, 1, &entry, &entry_n);
        }
        assert_true((entry == image) == (rc != FLO_OK));
        assert_true((entry_n == 77) == (rc != FLO_OK));
        if (rc == FLO_OK) {
            free(entry);
        } else {
            assert_int_equal(out.len > 0, n > 1);
        }
        buf_close(&out);
        b = (struct txn_builder){0};
        if (rc == FLO_OK) {
            rc = txn_builder_init(&b, &head, 1 << 20);
        }
        for (uint32_t i = 1; i < 20 && rc == FLO_OK; i++) {
            rc = txn_builder_page(&b, i, image, NULL);
        }
        if (rc == FLO_OK) {
            rc = txn_builder_finish(&b, 5);
        }
        disarm();
        txn_builder_close(&b);
        assert_int_equal(rc, fault.fired ? FLO_NOMEM : FLO_OK);
        if (!fault.fired) {
            break;
        }
    }
    assert_true(n > 4);
    print_message("%u calls failed\n", n - 1);
}

/* A transaction that is too large for the log, and the disk or the memory for it is not
 * there: whoever builds or syncs it is told so, and a parcel is left that can be begun anew. */
static void test_large(void **state)
{
    static const enum fault kinds[] = {FAULT_MEMORY, FAULT_SYSTEM};
    struct record head = txns[1].head;
    uint8_t image[PAGE];

    (void)state;
    head.n_pages = TXN_IN_LOG / PAGE + 1100;
    make_page(5, image);
    for (unsigned i = 0; i < 2; i++) {
        struct parcel parcel = {0};
        unsigned n = 0;

        do {
            struct txn_builder b;
            int rc;
            arm(kinds[i], ++n);
            rc = txn_builder_init(&b, &head, UINT64_MAX);
            txn_builder_use_parcel(&b, &parcel, dir);
            for (uint32_t pgno = 1; pgno <= head.n_pages && rc == FLO_OK; pgno++) {
                rc = txn_builder_page(&b, pgno, image, NULL);
            }
            rc = rc == FLO_OK ? txn_builder_finish(&b, 5) : rc;
            rc = rc == FLO_OK ? parcel_sync(&parcel, dir) : rc;
            disarm();
            if (rc == FLO_OK) {
                assert_true(b.has_parcel && b.n_records == 1);
            }
            txn_builder_close(&b);
            assert_true(fault.fired ? right_error(kinds[i], rc) : rc == FLO_OK);
        } while (fault.fired);
        assert_true(n > 10);
        print_message("%s %u, ", fault_names[kinds[i]], n - 1);
        parcel_close(&parcel);
    }
    print_message("\n");
    remove_files();
}

/* The position file that cannot be opened or cannot grow: no descriptor stays,
 * and what is mapped stays as it was and can grow later. */
static void test_posfile(void **state)
{
    char path[400];
    unsigned n = 0;

    (void)state;
    snprintf(path, sizeof path, "%s/app.db-pos", dir);
    do {
        struct posfile p;
        int rc;
        (void)remove(path);
        arm(FAULT_MAP, ++n);
        rc = posfile_open(&p, path);
        if (rc == FLO_OK) {
            rc = posfile_reserve(&p, 10000);
            assert_int_equal(posfile_capacity(&p) >= 10000, rc == FLO_OK);
            disarm();
            assert_int_equal(posfile_reserve(&p, 10000), FLO_OK);
            posfile_hashes(&p)[9999] = 1;
        }
        disarm();
        assert_int_equal(rc != FLO_OK, fault.fired);
        assert_true(rc == FLO_OK || rc == FLO_FULL || rc == FLO_IO);
        posfile_close(&p);
    } while (fault.fired);
    assert_int_equal(n - 1, 5);
    (void)remove(path);
}

/* A fence that cannot be written is not opened, not given, not taken. */
static void test_fence(void **state)
{
    char path[400];
    unsigned n = 0;

    (void)state;
    snprintf(path, sizeof path, "%s/app.db-fence", dir);
    do {
        struct fence f;
        uint64_t grant = 0;
        int rc;
        (void)remove(path);
        arm(FAULT_SYSTEM, ++n);
        rc = fence_open(&f, path, 1);
        assert_true(rc == FLO_OK || f.fd == -1);
        if (rc == FLO_OK) {
            assert_int_equal(fence_try_lock(&f), FLO_OK);
            rc = fence_set(&f, 9);
            assert_int_equal(fence_get(&f, &grant), FLO_OK);
            assert_int_equal(grant, rc == FLO_OK ? 9 : 0);
        }
        disarm();
        assert_int_equal(rc, fault.fired ? FLO_IO : FLO_OK);
        fence_close(&f);
    } while (fault.fired);
    assert_int_equal(n - 1, 2);
    (void)remove(path);
}

static int refused_with;

static void on_lock(struct lockq *q, const struct lock_waiter *w)
{
    (void)q;
    (void)w;
}

static void on_refused(struct lockq *q, const struct lock_waiter *w, int rc)
{
    (void)q;
    assert_int_equal(w->request, 2);
    refused_with = rc;
}

static uint64_t next_grant(struct lockq *q)
{
    return q->holder + 1;
}

static bool is_confirmed(struct lockq *q, const struct lock_waiter *w)
{
    (void)q;
    (void)w;
    return true;
}

/* A waiter for whom there is no memory is refused, and nobody else is hurt. */
static void test_lockq(void **state)
{
    struct lockq q = {.granted = on_lock,
                      .refused = on_refused,
                      .is_confirmed = is_confirmed,
                      .next_grant = next_grant};

    (void)state;
    lockq_ask(&q, 1, 1, 100, 0, 0);
    assert_int_equal(q.holder, 1);
    arm(FAULT_MEMORY, 1);
    lockq_ask(&q, 1, 2, 100, 0, 0);
    disarm();
    assert_true(fault.fired);
    assert_int_equal(refused_with, FLO_NOMEM);
    assert_int_equal(q.n_waiters, 0);
    assert_int_equal(q.holder, 1);
}

/* Each kind of fault was injected, and left what it should. */
static void test_all_kinds(void **state)
{
    (void)state;
    for (int kind = 1; kind < N_FAULTS; kind++) {
        print_message("%s %u, ", fault_names[kind], injected[kind]);
        assert_true(injected[kind] > 0);
    }
    print_message("unsettled %u\n", unsettled);
    assert_true(unsettled > 0);
}

/* ---- Main --------------------------------------------------------------------------------------------- */

#define N_OPERATIONS (sizeof operations / sizeof operations[0])

int main(int argc, char **argv)
{
    struct CMUnitTest tests[N_OPERATIONS + 11] = {
        [N_OPERATIONS] = cmocka_unit_test(test_sync_fails),
        cmocka_unit_test(test_restart_sync_fails),
        cmocka_unit_test(test_owner_sync_fails),
        cmocka_unit_test(test_keep_sync_fails),
        cmocka_unit_test(test_much),
        cmocka_unit_test(test_encoders),
        cmocka_unit_test(test_large),
        cmocka_unit_test(test_posfile),
        cmocka_unit_test(test_fence),
        cmocka_unit_test(test_lockq),
        cmocka_unit_test(test_all_kinds),
    };

    for (size_t i = 0; i < N_OPERATIONS; i++) {
        tests[i] = (struct CMUnitTest){
            .name = operations[i].name,
            .test_func = test_operation,
            .initial_state = (void *)(uintptr_t)&operations[i]};
    }
    install_shims();
    if (argc == 2) {
        cmocka_set_test_filter(argv[1]);
    }
    return _cmocka_run_group_tests("faults", tests, N_OPERATIONS + 11, set_up,
                                   tear_down);
}
