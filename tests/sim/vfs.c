/* SQLite's files: a VFS in front of the real one, under its name, "unix".
 *
 * Real files in a directory in memory, but:
 *  - each file belongs to the proc that opened it: when that dies, its locks
 *    are released and it is closed without a word from SQLite, as by the kernel
 *  - syncs are remembered (os.c), not made
 *  - a coroutine may lose the processor at any call: the simulated disk's delay
 *  - time and randomness are the simulation's
 *
 * SQLite runs without mutexes: there is one thread, and a coroutine that sleeps
 * within a call of SQLite's holds nothing that another connection needs. */
#include <assert.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "tests/sim/sim.h"

#define ALIGNED(n) (((n) + 15) & ~(size_t)15)

struct shim
{
    sqlite3_file base;
    sqlite3_file *real; /* behind this struct, in SQLite's memory */
    struct proc *owner;
    struct shim *next;
    const char *path; /* a copy; NULL: a temporary file */
    uint16_t shared, exclusive; /* locks of the wal-index that it has */
    bool has_shm;
};

static sqlite3_vfs *real;
static sqlite3_vfs ours;
static sqlite3_io_methods methods;

static struct shim *of(sqlite3_file *f)
{
    return (struct shim *)f;
}

/* An application that is about to be killed pauses at every access: it may die between any two. */
static void disk_delay(unsigned per_thousand, uint64_t most)
{
    if (coro_current() != NULL &&
        ((!sim.cur->daemon && sim.cur->fuse > 0) || chance(per_thousand))) {
        coro_sleep(rnd_between(1, most));
    }
}

/* ---- Files ------------------------------------------------------------------------- */

static int f_close(sqlite3_file *f)
{
    struct shim *s = of(f);
    struct shim **link = &s->owner->files;

    while (*link != s) {
        link = &(*link)->next;
    }
    *link = s->next;
    return s->real->pMethods->xClose(s->real);
}

static int f_read(sqlite3_file *f, void *data, int n, sqlite3_int64 offset)
{
    int rc = script_failure("xRead");

    sick_disk_access(ACCESS_READ);
    return rc != SQLITE_OK ? rc : of(f)->real->pMethods->xRead(of(f)->real, data, n, offset);
}

static int f_write(sqlite3_file *f, const void *data, int n,
                   sqlite3_int64 offset)
{
    int rc = script_failure("xWrite");

    disk_delay(60, 300);
    sick_disk_access(ACCESS_WRITE);
    if (of(f)->path != NULL) {
        disk_written(of(f)->path);
    }
    return rc != SQLITE_OK ? rc : of(f)->real->pMethods->xWrite(of(f)->real, data, n, offset);
}

static int f_truncate(sqlite3_file *f, sqlite3_int64 n)
{
    disk_delay(300, 300);
    sick_disk_access(ACCESS_WRITE);
    if (of(f)->path != NULL) {
        disk_written(of(f)->path);
    }
    return of(f)->real->pMethods->xTruncate(of(f)->real, n);
}

static int f_sync(sqlite3_file *f, int flags)
{
    (void)flags;
    if (coro_current() != NULL) {
        coro_sleep(rnd_between(100, disk_is_slow(of(f)->owner->node) ? 200000 : 3000));
    }
    sick_disk_access(ACCESS_WRITE);
    if (of(f)->path != NULL) {
        disk_synced(of(f)->path);
    }
    return SQLITE_OK;
}

static int f_size(sqlite3_file *f, sqlite3_int64 *n)
{
    return of(f)->real->pMethods->xFileSize(of(f)->real, n);
}

static int f_lock(sqlite3_file *f, int level)
{
    return of(f)->real->pMethods->xLock(of(f)->real, level);
}

static int f_unlock(sqlite3_file *f, int level)
{
    return of(f)->real->pMethods->xUnlock(of(f)->real, level);
}

static int f_reserved(sqlite3_file *f, int *out)
{
    return of(f)->real->pMethods->xCheckReservedLock(of(f)->real, out);
}

static int f_control(sqlite3_file *f, int op, void *arg)
{
    return of(f)->real->pMethods->xFileControl(of(f)->real, op, arg);
}

/* SQLite then reads the page. */
static int f_fetch(sqlite3_file *f, sqlite3_int64 offset, int n, void **out)
{
    (void)f;
    (void)offset;
    (void)n;
    *out = NULL;
    return SQLITE_OK;
}

static int f_unfetch(sqlite3_file *f, sqlite3_int64 offset, void *page)
{
    (void)f;
    (void)offset;
    (void)page;
    return SQLITE_OK;
}

static int f_sector(sqlite3_file *f)
{
    return of(f)->real->pMethods->xSectorSize(of(f)->real);
}

static int f_character(sqlite3_file *f)
{
    return of(f)->real->pMethods->xDeviceCharacteristics(of(f)->real);
}

/* ---- The wal-index ------------------------------------------------------------------ */

static int f_shm_map(sqlite3_file *f, int region, int n, int extend,
                     void volatile **out)
{
    int rc = script_failure("xShmMap");

    of(f)->has_shm = true;
    return rc != SQLITE_OK ? rc : of(f)->real->pMethods->xShmMap(of(f)->real, region, n, extend, out);
}

static int f_shm_lock(sqlite3_file *f, int first, int n, int flags)
{
    struct shim *s = of(f);
    uint16_t mask = (uint16_t)(((1u << n) - 1) << first);
    uint16_t *which = (flags & SQLITE_SHM_SHARED) ? &s->shared : &s->exclusive;
    int rc;

    disk_delay(20, 100);
    rc = s->real->pMethods->xShmLock(s->real, first, n, flags);
    if (rc == SQLITE_OK && (flags & SQLITE_SHM_LOCK)) {
        *which |= mask;
    } else if (rc == SQLITE_OK) {
        *which &= (uint16_t)~mask;
    }
    return rc;
}

static void f_shm_barrier(sqlite3_file *f)
{
    of(f)->real->pMethods->xShmBarrier(of(f)->real);
}

static int f_shm_unmap(sqlite3_file *f, int delete)
{
    of(f)->has_shm = false;
    of(f)->shared = of(f)->exclusive = 0;
    return of(f)->real->pMethods->xShmUnmap(of(f)->real, delete);
}

/* ---- The VFS --------------------------------------------------------------------------- */

static int v_open(sqlite3_vfs *v, const char *path, sqlite3_file *f, int flags,
                  int *out)
{
    static struct proc nobody; /* loads the extension, before anybody runs */
    struct shim *s = of(f);
    bool is_new = path != NULL && access(path, F_OK) != 0;
    int rc;

    (void)v;
    memset(s, 0, sizeof *s);
    s->real = (sqlite3_file *)((char *)s + ALIGNED(sizeof *s));
    rc = real->xOpen(real, path, s->real, flags, out);
    if (rc != SQLITE_OK) {
        return rc;
    }
    s->path = path != NULL ? strdup(path) : NULL;
    s->owner = sim.cur != NULL ? sim.cur : &nobody;
    s->next = s->owner->files;
    s->owner->files = s;
    s->base.pMethods = &methods;
    if (is_new) { /* only opening a file does not change its time */
        disk_written(path);
    }
    return SQLITE_OK;
}

static int v_delete(sqlite3_vfs *v, const char *path, int sync_dir)
{
    (void)v;
    (void)sync_dir;
    disk_forget(path);
    return real->xDelete(real, path, 0);
}

static int v_randomness(sqlite3_vfs *v, int n, char *out)
{
    (void)v;
    for (int i = 0; i < n; i++) {
        out[i] = (char)rnd();
    }
    return n;
}

static int v_sleep(sqlite3_vfs *v, int us)
{
    (void)v;
    if (coro_current() != NULL) {
        coro_sleep(machine_span_us(sim.cur, (uint64_t)us));
    } else {
        sim.now += (uint64_t)us;
    }
    return us;
}

static int v_time64(sqlite3_vfs *v, sqlite3_int64 *out)
{
    (void)v;
    *out = 212626000000000 + (sqlite3_int64)(sim.now / 1000);
    return SQLITE_OK;
}

static int v_time(sqlite3_vfs *v, double *out)
{
    sqlite3_int64 ms;

    v_time64(v, &ms);
    *out = (double)ms / 86400000.0;
    return SQLITE_OK;
}

static void fill_methods(void)
{
    methods = (sqlite3_io_methods){
        .iVersion = 3, /* ext/host/pager.c needs a file that could be mapped */
        .xClose = f_close,
        .xRead = f_read,
        .xWrite = f_write,
        .xTruncate = f_truncate,
        .xSync = f_sync,
        .xFileSize = f_size,
        .xLock = f_lock,
        .xUnlock = f_unlock,
        .xCheckReservedLock = f_reserved,
        .xFileControl = f_control,
        .xSectorSize = f_sector,
        .xDeviceCharacteristics = f_character,
        .xShmMap = f_shm_map,
        .xShmLock = f_shm_lock,
        .xShmBarrier = f_shm_barrier,
        .xShmUnmap = f_shm_unmap,
        .xFetch = f_fetch,
        .xUnfetch = f_unfetch,
    };
}

void vfs_init(void)
{
    sqlite3_config(SQLITE_CONFIG_SINGLETHREAD);
    sqlite3_initialize();
    real = sqlite3_vfs_find("unix");
    ours = *real;
    ours.pNext = NULL;
    ours.szOsFile = (int)ALIGNED(sizeof(struct shim)) + real->szOsFile;
    ours.xOpen = v_open;
    ours.xDelete = v_delete;
    ours.xRandomness = v_randomness;
    ours.xSleep = v_sleep;
    ours.xCurrentTime = v_time;
    ours.xCurrentTimeInt64 = v_time64;
    fill_methods();
    sqlite3_vfs_register(&ours, 1);
    if (sqlite3_vfs_find("unix") != &ours) {
        broken("the VFS is not in front");
    }
}

static void release(struct shim *s)
{
    const sqlite3_io_methods *m = s->real->pMethods;

    for (int i = 0; i < SQLITE_SHM_NLOCK; i++) {
        if (s->shared & (1u << i)) {
            m->xShmLock(s->real, i, 1, SQLITE_SHM_UNLOCK | SQLITE_SHM_SHARED);
        }
        if (s->exclusive & (1u << i)) {
            m->xShmLock(s->real, i, 1,
                        SQLITE_SHM_UNLOCK | SQLITE_SHM_EXCLUSIVE);
        }
    }
    if (s->has_shm) {
        m->xShmUnmap(s->real, 0);
    }
    m->xUnlock(s->real, SQLITE_LOCK_NONE);
    m->xClose(s->real);
}

void vfs_proc_died(struct proc *p)
{
    while (p->files != NULL) {
        struct shim *s = p->files;
        p->files = s->next;
            release(s);
    }
}
