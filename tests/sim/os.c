/* What the daemon, lib/ and the extension ask of libc, under virtual time:
 * the linker sends their calls here (--wrap). SQLite's own calls go through
 * vfs.c instead.
 *
 *  - clocks and sleeps: virtual; randomness: the seed's
 *  - descriptors are real ones, but noted, so that they end with their proc;
 *    a socket is a placeholder that stands for one end of a stream
 *  - fsync, fdatasync: remember what the file holds. A power loss leaves of each file
 *    what was remembered, with a random part of the sectors written since;
 *    files that are never synced lose any of what they held. Names (create,
 *    rename, unlink) survive at once: the simplification of this model
 *  - the boot id is the node's and changes with a power loss */
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <poll.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/un.h>
#include <time.h>
#include <unistd.h>

#include "lib/replica/fence.h"
#include "lib/base/error.h"
#include "lib/base/moment.h"
#include "lib/format/parcel.h"
#include "lib/replica/replica.h"
#include "daemon/writers/activity.h"
#include "tests/sim/sim.h"

struct session;

#define SECTOR 512
#define WALL_EPOCH 1790000000

int __real_open(const char *path, int flags, ...);
int __real_close(int fd);
int __wrap_open(const char *path, int flags, ...);
int __wrap_close(int fd);
int __real_openat(int dir, const char *path, int flags, ...);
int __wrap_openat(int dir, const char *path, int flags, ...);
ssize_t __real_pwrite(int fd, const void *data, size_t n, off_t offset);
ssize_t __wrap_pwrite(int fd, const void *data, size_t n, off_t offset);
int __wrap_socket(int domain, int type, int protocol);
int __wrap_connect(int fd, const struct sockaddr *a, socklen_t n);
ssize_t __wrap_send(int fd, const void *data, size_t n, int flags);
ssize_t __wrap_recv(int fd, void *data, size_t n, int flags);
int __wrap_poll(struct pollfd *p, nfds_t n, int ms);
int __wrap_nanosleep(const struct timespec *t, struct timespec *rest);
int __wrap_usleep(useconds_t us);
bool __wrap_baton_wait(_Atomic uint32_t *futex, uint32_t value, unsigned ms);
int __wrap_clock_gettime(clockid_t id, struct timespec *t);
ssize_t __wrap_getrandom(void *data, size_t n, unsigned flags);
int __wrap_fsync(int fd);
int __wrap_unlink(const char *path);
int __wrap_stat(const char *path, struct stat *st);
int __wrap_lstat(const char *path, struct stat *st);
int __wrap_db_stat(const char *path, struct stat *st);
int __wrap_statvfs(const char *path, struct statvfs *st);
bool __wrap_activity_look(struct activity *a, const char *wal, uint64_t now);
bool __wrap_session_permits(struct session *s, const struct wire_msg *m);
void __wrap__exit(int code);
int __real_replica_close_guarded(struct replica *r, bool locks, struct replica_guard *g);
int __wrap_replica_close_guarded(struct replica *r, bool locks, struct replica_guard *g);
int __real_unlink(const char *path);
int __real_stat(const char *path, struct stat *st);

/* ---- Time and numbers ------------------------------------------------------------ */

static void pause_us(uint64_t us)
{
    us = machine_span_us(sim.cur, us);
    if (coro_current() != NULL) {
        coro_sleep(us);
    } else {
        sim.now += us; /* on a daemon's loop: everything waits */
    }
}

int __wrap_nanosleep(const struct timespec *t, struct timespec *rest)
{
    (void)rest;
    pause_us((uint64_t)t->tv_sec * 1000000 + (uint64_t)t->tv_nsec / 1000);
    return 0;
}

int __wrap_usleep(useconds_t us)
{
    pause_us(us);
    return 0;
}

/* The kernel would wait in real time, in which nobody else runs. */
bool __wrap_baton_wait(_Atomic uint32_t *futex, uint32_t value, unsigned ms)
{
    for (unsigned i = 0; i < 10 * ms && *futex == value; i++) {
        __wrap_usleep(100);
    }
    return *futex != value;
}

int __wrap_clock_gettime(clockid_t id, struct timespec *t)
{
    uint64_t us = id == CLOCK_MONOTONIC || id == CLOCK_BOOTTIME ? machine_clock_us(sim.cur, id) : sim.now;

    t->tv_sec = (time_t)(us / 1000000);
    t->tv_sec += id == CLOCK_REALTIME ? WALL_EPOCH : 0;
    t->tv_nsec = (long)(us % 1000000) * 1000;
    return 0;
}

ssize_t __wrap_getrandom(void *data, size_t n, unsigned flags)
{
    uint8_t *p = data;

    (void)flags;
    for (size_t i = 0; i < n; i++) {
        p[i] = (uint8_t)rnd();
    }
    return (ssize_t)n;
}

/* Messages name pids, and their length decides how they are fragmented. No real process has this one. */
WRAP(pid_t, getpid, void)
{
    return 5000000;
}

void __wrap__exit(int code)
{
    broken("a daemon ended with _exit(%d)", code);
}

/* ---- Files ------------------------------------------------------------------------ */

/* Raft's journal. What is written to it is on the disk when the call returns; a daemon that
 * ends during the call leaves a part of it. */
static bool is_journal[SIM_FDS];

static int noted(int fd)
{
    if (fd >= SIM_FDS) {
        broken("too many descriptors");
    }
    if (fd >= 0 && sim.cur != NULL) {
        sim.cur->fds[fd] = true;
        is_journal[fd] = false;
    }
    return fd;
}

/* /proc/sys/kernel/random/boot_id of the node whose code runs. */
static int open_boot_id(void)
{
    struct sim_node *n = &nodes[sim.cur->node];
    char path[128], text[64];
    int fd;

    snprintf(path, sizeof path, "%s/boot-%d", sim.dir, sim.cur->node);
    fd = __real_open(path, O_RDWR | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    if (fd >= 0) {
        int len = snprintf(text, sizeof text, "%08x-%d-%08x\n",
                           (unsigned)sim.seed, sim.cur->node, n->boot);
        if (__real_pwrite(fd, text, (size_t)len, 0) != len) {
            broken("cannot write the boot id");
        }
    }
    return fd;
}

static bool is_parcel(const char *path)
{
    return strstr(path, "/" PARCEL_DIRECTORY "/") != NULL;
}

/* A power loss leaves the history's own files as they are: ../crash tests those. */
static bool is_history(const char *path)
{
    return strstr(path, "/" HISTORY_DIRECTORY) != NULL;
}

int __wrap_open(const char *path, int flags, ...)
{
    mode_t mode = 0;
    va_list ap;

    if ((flags & O_CREAT) != 0 || (flags & O_TMPFILE) == O_TMPFILE) {
        va_start(ap, flags);
        mode = va_arg(ap, mode_t);
        va_end(ap);
    }
    if (strcmp(path, "/proc/sys/kernel/random/boot_id") == 0) {
        return noted(open_boot_id());
    }
    if ((flags & O_CREAT) != 0 && is_parcel(path)) {
        disk_written(path);
    }
    return noted(__real_open(path, flags, mode));
}

int __wrap_openat(int dir, const char *path, int flags, ...)
{
    mode_t mode = 0;
    va_list ap;
    int fd;

    if ((flags & O_CREAT) != 0) {
        va_start(ap, flags);
        mode = va_arg(ap, mode_t);
        va_end(ap);
    }
    fd = __real_openat(dir, path, flags, mode);
    if (fd < 0 || (flags & O_DIRECTORY) != 0) {
        return fd; /* closedir() does not come through here */
    }
    noted(fd);
    is_journal[fd] = (flags & O_DSYNC) != 0;
    return fd;
}

static uint64_t disk_time(void)
{
    if (disk_is_slow(sim.cur->node)) {
        return rnd_between(1000, 400000);
    }
    return chance(100) ? rnd_between(2000, 30000) : swarm_disk_factor(sim.cur->node) * rnd_between(100, 2000);
}

ssize_t __wrap_pwrite(int fd, const void *data, size_t n, off_t offset)
{
    size_t part = rnd_below(n + 1);
    ssize_t done;

    sick_disk_access(is_journal[fd] ? ACCESS_JOURNAL : ACCESS_WRITE);
    if (!is_journal[fd] || coro_current() == NULL) {
        return __real_pwrite(fd, data, n, offset);
    }
    coro_sleep(disk_time() / 2 + 1);
    done = __real_pwrite(fd, data, part, offset);
    nodes[sim.cur->node].torn = part < n;
    coro_sleep(disk_time() / 2 + 1);
    nodes[sim.cur->node].torn = false;
    if (done != (ssize_t)part ||
        __real_pwrite(fd, (const char *)data + part, n - part, offset + (off_t)part) !=
            (ssize_t)(n - part)) {
        broken("cannot write to a journal");
    }
    return (ssize_t)n;
}

int __wrap_unlink(const char *path)
{
    if (is_history(path)) {
        return __real_unlink(path);
    }
    disk_forget(path);
    if (is_parcel(path)) {
        note("node %d deletes parcel %s", sim.cur->node + 1, strrchr(path, '/') + 1);
        count(parcel_deleted);
        rebuild_check("a parcel is deleted");
    }
    return __real_unlink(path);
}

struct disk_file
{
    struct disk_file *next;
    char path[160];
    uint8_t *bytes; /* as of the last sync; NULL: never synced */
    size_t n;
    uint64_t written_at, version;
};
static struct disk_file *disk;

static struct disk_file *disk_look_up(const char *path)
{
    struct disk_file *f = disk;

    while (f != NULL && strcmp(f->path, path) != 0) {
        f = f->next;
    }
    return f;
}

static struct disk_file *disk_find(const char *path)
{
    struct disk_file *f = disk_look_up(path);

    if (f == NULL) {
        f = calloc(1, sizeof *f);
        snprintf(f->path, sizeof f->path, "%s", path);
        f->next = disk;
        disk = f;
    }
    return f;
}

/* When it was written decides whether a replica thinks that somebody else
 * wrote it: that must not depend on the real clock. */
int __wrap_db_stat(const char *path, struct stat *st)
{
    int rv = __real_stat(path, st);
    const struct disk_file *f = disk_look_up(path);

    st->st_mtim = (struct timespec){.tv_sec = f != NULL ? (time_t)f->written_at : 0};
    st->st_ctim = st->st_mtim;
    return rv;
}

/* There are no symbolic links here. */
int __wrap_lstat(const char *path, struct stat *st)
{
    return __wrap_db_stat(path, st);
}

int __wrap_stat(const char *path, struct stat *st)
{
    if (!is_history(path)) {
        (void)disk_find(path);
    }
    return __wrap_db_stat(path, st);
}

/* All processes here are one. A part of the transactions that take long, and of those whose
 * application is stopped, keep the lock. In the liveness phase none has that much to do. */
bool __wrap_activity_look(struct activity *a, const char *wal, uint64_t now)
{
    bool works = !sim.steady && !sim.scripted && chance(300);

    (void)wal;
    a->looked_at = now;
    sim.counters[COUNT_work_seen] += works;
    return works;
}

int __wrap_statvfs(const char *path, struct statvfs *st)
{
    (void)path;
    sim.had_low_disk |= nodes[sim.cur->node].low_disk || nodes[sim.cur->node].full_disk;
    memset(st, 0, sizeof *st);
    st->f_frsize = st->f_bsize = 4096;
    st->f_blocks = 1u << 30;
    st->f_bavail = st->f_bfree = nodes[sim.cur->node].full_disk ? 0 : st->f_blocks;
    if (nodes[sim.cur->node].low_disk && st->f_bavail != 0) {
        st->f_bavail = st->f_bfree = (60u << 20) / st->f_frsize;
    }
    return 0;
}

static uint8_t *slurp(const char *path, size_t *n)
{
    struct stat st;
    uint8_t *bytes;
    int fd = __real_open(path, O_RDONLY | O_CLOEXEC);

    if (fd < 0 || fstat(fd, &st) != 0) {
        return NULL;
    }
    bytes = malloc((size_t)st.st_size + 1);
    *n = (size_t)st.st_size;
    if (pread(fd, bytes, *n, 0) != (ssize_t)*n) {
        broken("cannot read %s", path);
    }
    __real_close(fd);
    return bytes;
}

void disk_written(const char *path)
{
    static uint64_t clock;

    disk_find(path)->written_at = ++clock;
}

void disk_synced(const char *path)
{
    static uint64_t version;
    struct disk_file *f = disk_find(path);

    free(f->bytes);
    f->n = 0;
    f->bytes = slurp(path, &f->n);
    f->version = ++version;
}

struct synced disk_content(const char *path)
{
    const struct disk_file *f = disk_look_up(path);

    return f != NULL && f->bytes != NULL ? (struct synced){f->bytes, f->n, f->version} : (struct synced){0};
}

bool disk_has_unsynced_parcel(const char *dir)
{
    for (const struct disk_file *f = disk; f != NULL; f = f->next) {
        if (f->bytes == NULL && is_parcel(f->path) && strncmp(f->path, dir, strlen(dir)) == 0) {
            return true;
        }
    }
    return false;
}

void disk_forget(const char *path)
{
    struct disk_file *f = disk_find(path);

    free(f->bytes);
    f->bytes = NULL;
    f->n = 0;
    if (is_parcel(path)) { /* there are too many to keep in the list */
        struct disk_file **link = &disk;

        while (*link != f) {
            link = &(*link)->next;
        }
        *link = f->next;
        free(f);
    }
}

bool disk_can_lose(const char *path)
{
    return (strstr(path, ".db") != NULL && !is_history(path)) || is_parcel(path);
}

void disk_forget_all(const char *dir)
{
    size_t n = strlen(dir);

    for (struct disk_file *f = disk, *next; f != NULL; f = next) {
        next = f->next;
        if (strncmp(f->path, dir, n) == 0 && f->path[n] == '/') {
            f->version = 0;
            disk_forget(f->path);
        }
    }
}

int __wrap_fsync(int fd)
{
    char link[64], path[256];
    ssize_t n;

    sick_disk_access(ACCESS_WRITE);
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    n = readlink(link, path, sizeof path - 1);
    if (n > 0) {
        path[n] = '\0';
        if (disk_can_lose(path)) {
            disk_synced(path);
        }
    }
    return 0;
}

WRAP(int, fdatasync, int fd)
{
    if (coro_current() != NULL) {
        coro_sleep(disk_time());
    }
    return __wrap_fsync(fd);
}

/* Sector by sector what was synced or what was written since, as the coin
 * says; the length likewise. */
static void lose(struct disk_file *f)
{
    size_t n = 0, keep;
    uint8_t *now = slurp(f->path, &n);
    unsigned odds = (unsigned)(rnd_below(5) * 250); /* 0, 1/4 … 1 survives */
    bool lost = false;
    int fd;

    if (now == NULL) {
        return;
    }
    keep = rnd_below(1000) < odds ? n : f->n;
    now = realloc(now, (n > f->n ? n : f->n) + 1);
    for (size_t at_byte = 0; at_byte < keep; at_byte += SECTOR) {
        size_t end = at_byte + SECTOR < keep ? at_byte + SECTOR : keep;
        for (size_t i = n > at_byte ? n : at_byte; i < end; i++) {
            now[i] = 0; /* was truncated since */
        }
        if (rnd_below(1000) < odds) {
            continue;
        }
        for (size_t i = at_byte; i < end; i++) {
            uint8_t old = i < f->n ? f->bytes[i] : 0;
            lost |= now[i] != old;
            now[i] = old;
        }
    }
    fd = __real_open(f->path, O_WRONLY | O_CLOEXEC);
    if (fd < 0 || ftruncate(fd, (off_t)keep) != 0 ||
        pwrite(fd, now, keep, 0) != (ssize_t)keep) {
        broken("cannot rewrite %s", f->path);
    }
    __real_close(fd);
    sim.counters[is_parcel(f->path) ? COUNT_parcel_torn : COUNT_page_write_lost] += lost || keep != n;
    free(now);
    disk_written(f->path);
    disk_synced(f->path);
}

static bool ends_with(const char *s, const char *end)
{
    size_t n = strlen(s), m = strlen(end);

    return n >= m && strcmp(s + n - m, end) == 0;
}

void disk_power_loss(const char *dir)
{
    size_t n = strlen(dir);
    struct disk_file *next;

    for (struct disk_file *f = disk; f != NULL; f = next) {
        next = f->next; /* lose() may put new ones in front */
        if (strncmp(f->path, dir, n) == 0 && f->path[n] == '/') {
            if (ends_with(f->path, "-shm")) {
                (void)__real_unlink(f->path);
            } else {
                lose(f);
            }
        }
    }
}

/* ---- Sockets ------------------------------------------------------------------------ */

static struct end *ends[SIM_FDS];
static bool is_tcp[SIM_FDS];

bool os_is_guest_link(int fd)
{
    return fd >= 0 && is_tcp[fd];
}

int __wrap_socket(int domain, int type, int protocol)
{
    (void)domain;
    (void)type;
    (void)protocol;
    return noted(__real_open("/dev/null", O_RDWR | O_CLOEXEC));
}

int __wrap_connect(int fd, const struct sockaddr *a, socklen_t n)
{
    const struct sockaddr_un *u = (const struct sockaddr_un *)a;

    (void)n;
    is_tcp[fd] = a->sa_family == AF_INET;
    if (is_tcp[fd]) {
        uint32_t host = ntohl(((const struct sockaddr_in *)(const void *)a)->sin_addr.s_addr);

        errno = guest_connect((int)(host & 0xff) - 1, &ends[fd]);
        return errno == 0 ? 0 : -1;
    }
    for (unsigned i = 0; i < sim.n; i++) {
        size_t len = strlen(nodes[i].dir);
        if (strncmp(u->sun_path, nodes[i].dir, len) == 0 &&
            u->sun_path[len] == '/') {
            if (net_connect_client((int)i, &ends[fd]) == 0) {
                return 0;
            }
            errno = ECONNREFUSED;
            return -1;
        }
    }
    errno = ENOENT;
    return -1;
}

int __wrap_close(int fd)
{
    if (fd >= 0 && fd < SIM_FDS) {
        if (ends[fd] != NULL) {
            end_close(ends[fd]);
            ends[fd] = NULL;
        }
        if (sim.cur != NULL) {
            sim.cur->fds[fd] = false;
        }
    }
    return __real_close(fd);
}

ssize_t __wrap_send(int fd, const void *data, size_t n, int flags)
{
    size_t sent;

    (void)flags;
    if (end_finished(ends[fd])) {
        errno = EPIPE;
        return -1;
    }
    sent = end_send(ends[fd], data, n);
    if (sent == 0) {
        errno = EAGAIN;
        return -1;
    }
    return (ssize_t)sent;
}

ssize_t __wrap_recv(int fd, void *data, size_t n, int flags)
{
    size_t got = (flags & MSG_PEEK) != 0 ? end_peek(ends[fd], data, n)
                                         : end_receive(ends[fd], data, n);

    if (got == 0 && !end_finished(ends[fd])) {
        errno = EAGAIN;
        return -1;
    }
    return (ssize_t)got;
}

static void wake(void *c)
{
    coro_wake(c);
}

int __wrap_poll(struct pollfd *p, nfds_t n, int ms)
{
    struct end *e = ends[p->fd];
    uint64_t deadline = sim.now + machine_span_us(sim.cur, (uint64_t)ms * 1000);
    bool out = (p->events & POLLOUT) != 0;

    (void)n;
    if (e == NULL) { /* a connect() that nobody answers */
        coro_sleep(deadline - sim.now);
        return 0;
    }
    for (;;) {
        if (end_finished(e) || (out ? end_room(e) > 0 : end_readable(e) > 0)) {
            p->revents = p->events;
            return 1;
        }
        if (sim.now >= deadline) {
            return 0;
        }
        end_on_data(e, out ? NULL : wake, coro_current());
        coro_sleep(out ? 1000 : deadline - sim.now);
        end_on_data(e, NULL, NULL);
    }
}

/* What it has mapped stays here, and would keep its locks. */
static void unlock(int fd)
{
    struct flock l = {.l_type = F_UNLCK, .l_whence = SEEK_SET};

    (void)fcntl(fd, F_OFD_SETLK, &l);
}

void os_proc_died(struct proc *p)
{
    for (int fd = 0; fd < SIM_FDS; fd++) {
        if (p->fds[fd]) {
            p->fds[fd] = false;
            ends[fd] = NULL; /* net_proc_died sees to it */
            unlock(fd);
            __real_close(fd);
        }
    }
}

/* Simulated sockets have no user that the kernel could name. All clients are the owner's. */
bool __wrap_session_permits(struct session *s, const struct wire_msg *m)
{
    (void)s;
    (void)m;
    return true;
}

/* The locks of a guard would outlive a simulated process. No program without the extension writes
 * here, so it gets a mapping that holds nothing. */
int __wrap_replica_close_guarded(struct replica *r, bool locks, struct replica_guard *g)
{
    int rc = __real_replica_close_guarded(r, false, g);

    if (rc == FLO_OK && locks) {
        g->maps[0] = mmap(NULL, 1, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    }
    return rc;
}
