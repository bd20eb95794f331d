/* See read_page.h. */
#ifndef _GNU_SOURCE
#define _GNU_SOURCE /* F_OFD_SETLK */
#endif
#include "lib/directory/read_page.h"

#include <errno.h>
#include <fcntl.h>
#include <stddef.h>
#include <string.h>
#include <strings.h>
#include <sys/mman.h>
#include <unistd.h>
#include <xxhash.h>

#include "lib/base/clock.h"
#include "lib/base/dirfile.h"
#include "lib/base/fileio.h"
#include "lib/base/this_process.h"

#define LAYOUT 1 /* readers of another one find another clock */

static const char *const names[] = {"", "local", "fresh", "linearizable"};

const char *read_level_name(enum read_level level)
{
    return names[level];
}

bool read_level_parse(const char *name, enum read_level *level)
{
    for (enum read_level i = READ_LOCAL; i <= READ_LINEARIZABLE; i++) {
        if (strcasecmp(name, names[i]) == 0) {
            *level = i;
            return true;
        }
    }
    return false;
}

/* 0: not known. */
static uint64_t own_clock(void)
{
    static _Atomic uint64_t clock;
    static _Atomic pid_t owner;

    if (owner != this_process()) {
        char text[256];
        size_t n = read_string("/proc/sys/kernel/random/boot_id", text, 64);

        n += n > 0 ? read_string("/proc/self/timens_offsets", text + n, sizeof text - n) : 0;
        clock = n > 0 ? XXH3_64bits_withSeed(text, n, LAYOUT) : 0;
        owner = this_process();
    }
    return clock;
}

uint64_t read_page_key(const char *database)
{
    return (XXH3_64bits(database, strlen(database)) | (uint64_t)1 << 63) & READ_SLOT_KEY;
}

_Atomic uint64_t *read_page_find(struct read_page *p, uint64_t key)
{
    _Atomic uint64_t *row = p->slots[read_page_row(key)];

    for (unsigned i = 0; i < READ_PAGE_ROW; i++) {
        if ((row[i] & READ_SLOT_KEY) == key) {
            return &row[i];
        }
    }
    return NULL;
}

static struct read_page *map(int fd, int protection)
{
    struct stat st;
    void *p = fstat(fd, &st) == 0 && (size_t)st.st_size >= sizeof(struct read_page)
                  ? mmap(NULL, sizeof(struct read_page), protection, MAP_SHARED, fd, 0) : MAP_FAILED;

    return p != MAP_FAILED ? p : NULL;
}

/* ---- The daemon -------------------------------------------------------------------------- */

static uint64_t inode_of(const char *dir)
{
    struct stat st;

    return stat(dir, &st) == 0 ? st.st_ino : 0;
}

bool read_page_was_taken(const char *dir)
{
    char path[DIRFILE_PATH_BYTES];
    uint64_t head[offsetof(struct read_page, unused) / sizeof(uint64_t)];

    dirfile_path(dir, READ_PAGE_FILE, path);
    return read_start(path, 0, head, sizeof head) == sizeof head &&
           head[offsetof(struct read_page, directory) / sizeof *head] == inode_of(dir);
}

struct read_page *read_page_take(const char *dir, int *fd)
{
    char path[DIRFILE_PATH_BYTES];
    struct read_page *p;

    dirfile_path(dir, READ_PAGE_FILE, path);
    *fd = open(path, O_RDWR | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0640);
    if (*fd < 0 || (errno = posix_fallocate(*fd, 0, sizeof *p)) != 0 ||
        (p = map(*fd, PROT_READ | PROT_WRITE)) == NULL) {
        return NULL;
    }
    (void)fchmod(*fd, 0640); /* a reader that cannot open it asks the daemon each time */
    p->until = 0;
    p->clock = own_clock();
    p->directory = inode_of(dir);
    return p;
}

static struct flock lock_of(short type, int64_t from_ms, int64_t ms)
{
    return (struct flock){.l_type = type, .l_whence = SEEK_SET, .l_start = READ_LINGER_MS + from_ms, .l_len = ms};
}

bool read_page_is_wanted(int fd)
{
    struct flock l = lock_of(F_WRLCK, boot_ms() - READ_LINGER_MS, READ_LINGER_MS + READ_WANT_MS);

    return fcntl(fd, F_OFD_GETLK, &l) == 0 && l.l_type != F_UNLCK;
}

/* ---- A reader ---------------------------------------------------------------------------- */

static void unmap(struct read_page *p)
{
    if (p != NULL) {
        munmap(p, sizeof *p);
    }
}

/* After any failure here, reads ask the daemon. */
void read_view_update(struct read_view *v, const char *dir, const char *database, bool follows_node)
{
    char path[DIRFILE_PATH_BYTES];
    struct read_page *old = v->page;
    int64_t now = boot_ms();
    int fd;

    dirfile_path(dir, READ_PAGE_FILE, path);
    fd = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    v->page = fd >= 0 ? map(fd, PROT_READ) : NULL;
    v->key = read_page_key(database);
    v->due = now + READ_WANT_MS;
    v->is_local = v->page != NULL && v->page->is_local != 0;
    v->shares_clock = v->page != NULL && own_clock() != 0 && v->page->clock == own_clock();
    if (v->shares_clock && !(follows_node && v->is_local)) {
        struct flock l = lock_of(F_RDLCK, now, 1);

        (void)fcntl(fd, F_OFD_SETLK, &l);
    }
    if (fd >= 0) {
        close(fd);
    }
    unmap(old);
}

/* The last mapping stays, so that the daemon also sees the lock of a connection that serves one request. */
void read_view_close(struct read_view *v)
{
    static struct read_page *_Atomic last;

    if (v->page != NULL) {
        unmap(atomic_exchange(&last, v->page));
    }
    v->page = NULL;
    v->shares_clock = false;
    v->due = 0;
}

/* The daemon closes a slot before it extends the lease, so the lease is read first. */
uint64_t read_view_covers(const struct read_view *v, int64_t now)
{
    _Atomic uint64_t *slot = v->shares_clock && now < v->page->until ? read_page_find(v->page, v->key) : NULL;
    uint64_t value = slot != NULL ? *slot : 0;

    return (value & (READ_SLOT_KEY | READ_SLOT_OPEN)) == (v->key | READ_SLOT_OPEN) ? value : 0;
}
