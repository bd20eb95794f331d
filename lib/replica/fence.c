/* The write fence; see fence.h. */
#define _GNU_SOURCE
#include "lib/replica/fence.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#include "lib/base/buf.h"
#include "lib/base/error.h"
#include "lib/base/fileio.h"
#include "lib/replica/forecast.h"
#include "lib/replica/notes.h"

#define FENCE_BYTES 16
#define BATON_AT 64
#define FORECASTS_AT 512
#define FILE_BYTES 4096
#define MAPPED_BYTES (FILE_BYTES + NOTES_BYTES_MAX) /* the file grows into it */
#define LINE_AT FILE_BYTES

static_assert(BATON_AT + sizeof(struct baton) <= FORECASTS_AT, "the baton fits");
static_assert(FORECASTS_AT + sizeof(struct forecasts) <= FILE_BYTES, "the forecasts fit");

static const char magic[8] = {'F', 'L', 'O', 'F', 'E', 'N', 'C', '1'};

static int set_lock(int fd, off_t byte, short type)
{
    struct flock lock = {
        .l_type = type, .l_whence = SEEK_SET, .l_start = byte, .l_len = 1};
    int rv;

    do {
        rv = fcntl(fd, F_OFD_SETLK, &lock);
    } while (rv != 0 && errno == EINTR);
    if (rv == 0) {
        return FLO_OK;
    }
    return errno == EAGAIN || errno == EACCES ? FLO_BUSY : FLO_IO;
}

/* Two daemons that create the file at the same time write the same bytes. */
static int fill(int fd)
{
    uint8_t raw[FENCE_BYTES] = {0};

    memcpy(raw, magic, sizeof magic);
    return write_at(fd, raw, sizeof raw, 0);
}

/* What it held is worth nothing once nobody holds the lock. */
static int refill(int fd)
{
    int rc;

    if (set_lock(fd, 0, F_WRLCK) != FLO_OK) {
        return FLO_CORRUPT;
    }
    rc = ftruncate(fd, 0) == 0 ? fill(fd) : flo_file_error(errno);
    (void)set_lock(fd, 0, F_UNLCK);
    return rc;
}

static int check_or_fill(int fd, int create)
{
    uint8_t raw[FENCE_BYTES] = {0};
    ssize_t n = pread(fd, raw, sizeof raw, 0);

    if (n < 0) {
        return FLO_IO;
    }
    if (n == 0) {
        return fill(fd);
    }
    if (n != (ssize_t)sizeof raw || memcmp(raw, magic, sizeof magic) != 0) {
        return create ? refill(fd) : FLO_CORRUPT;
    }
    return FLO_OK;
}

/* Allocated, as a page that finds no room when it is first written to is a signal. */
bool fence_grow_notes(struct fence *f, size_t bytes)
{
    size_t n_pages = (bytes + NOTES_BYTES - 1) / NOTES_BYTES;

    return bytes <= NOTES_BYTES_MAX && posix_fallocate(f->fd, 0, (off_t)(FILE_BYTES + n_pages * NOTES_BYTES)) == 0;
}

bool fence_has_notes(const struct fence *f, size_t bytes)
{
    struct stat st;

    return fstat(f->fd, &st) == 0 && st.st_size >= (off_t)(FILE_BYTES + bytes);
}

void fence_find_baton(struct fence *f)
{
    struct stat st;

    if (f->notes != NULL || fstat(f->fd, &st) != 0 || st.st_size < FILE_BYTES) {
        return;
    }
    if (f->baton == NULL) {
        uint8_t *page = mmap(NULL, MAPPED_BYTES, PROT_READ | PROT_WRITE, MAP_SHARED, f->fd, 0);

        f->baton = page != MAP_FAILED ? (struct baton *)(void *)(page + BATON_AT) : NULL;
    }
    if (f->baton != NULL && st.st_size >= FILE_BYTES + NOTES_BYTES) {
        f->notes = (void *)((uint8_t *)f->baton - BATON_AT + FILE_BYTES);
    }
}

int fence_open(struct fence *f, const char *path, int create)
{
    int flags = O_RDWR | O_CLOEXEC | (create ? O_CREAT : 0);
    int fd;
    int rc;

    *f = (struct fence){.fd = -1};
    do {
        fd = open(path, flags, 0660);
    } while (fd < 0 && errno == EINTR);
    if (fd < 0) {
        return errno == ENOENT                      ? FLO_NOTFOUND
               : errno == EMFILE || errno == ENFILE ? FLO_FILES
                                                    : flo_file_error(errno);
    }
    rc = check_or_fill(fd, create);
    if (rc != FLO_OK) {
        close(fd);
        return rc;
    }
    f->fd = fd;
    if (!create || fence_grow_notes(f, NOTES_BYTES) ||
        (!fence_has_notes(f, 1) && posix_fallocate(fd, 0, FILE_BYTES) == 0)) {
        fence_find_baton(f);
    }
    return FLO_OK;
}

struct forecasts *fence_forecasts(const struct fence *f)
{
    return f->baton != NULL ? (void *)((uint8_t *)f->baton - BATON_AT + FORECASTS_AT) : NULL;
}

void fence_close(struct fence *f)
{
    if (f->baton != NULL) {
        munmap((uint8_t *)f->baton - BATON_AT, MAPPED_BYTES);
        f->baton = NULL;
        f->notes = NULL;
    }
    if (f->fd >= 0) {
        close(f->fd);
        f->fd = -1;
    }
}

/* What is mapped and was cut off is not the file's any more. */
bool fence_is_whole(const struct fence *f)
{
    const uint8_t *page = f->baton != NULL ? (const uint8_t *)f->baton - BATON_AT : NULL;
    uint8_t raw[sizeof magic];
    struct stat st;

    return pread(f->fd, raw, sizeof raw, 0) == (ssize_t)sizeof raw &&
           memcmp(raw, magic, sizeof magic) == 0 &&
           (page == NULL || (fstat(f->fd, &st) == 0 && st.st_size >= FILE_BYTES + (f->notes != NULL ? NOTES_BYTES : 0) &&
                             memcmp(page, magic, sizeof magic) == 0));
}

int fence_try_lock(struct fence *f)
{
    return set_lock(f->fd, 0, F_WRLCK);
}

void fence_unlock(struct fence *f)
{
    (void)set_lock(f->fd, 0, F_UNLCK);
}

int fence_try_next(struct fence *f, int64_t came_us)
{
    struct flock earlier = {.l_type = F_WRLCK, .l_whence = SEEK_SET, .l_start = LINE_AT, .l_len = came_us};

    if (set_lock(f->fd, LINE_AT + came_us, F_RDLCK) != FLO_OK || fcntl(f->fd, F_OFD_GETLK, &earlier) != 0) {
        return FLO_IO;
    }
    if (earlier.l_type != F_UNLCK) {
        (void)set_lock(f->fd, 1, F_UNLCK); /* in case this guest was first until now */
        return FLO_BUSY;
    }
    return set_lock(f->fd, 1, F_WRLCK);
}

void fence_leave_line(struct fence *f, int64_t came_us)
{
    (void)set_lock(f->fd, LINE_AT + came_us, F_UNLCK);
    (void)set_lock(f->fd, 1, F_UNLCK);
}

int fence_await_outcome(struct fence *f)
{
    return set_lock(f->fd, 2, F_RDLCK);
}

void fence_know_outcome(struct fence *f)
{
    (void)set_lock(f->fd, 2, F_UNLCK);
}

int fence_is_settled(struct fence *f)
{
    int rc = set_lock(f->fd, 2, F_WRLCK);

    fence_know_outcome(f);
    return rc;
}

void fence_promise_fold(struct fence *f)
{
    (void)set_lock(f->fd, 3, F_RDLCK);
}

void fence_withdraw_fold(struct fence *f)
{
    (void)set_lock(f->fd, 3, F_UNLCK);
}

bool fence_fold_is_promised(const struct fence *f)
{
    struct flock lock = {.l_type = F_WRLCK, .l_whence = SEEK_SET, .l_start = 3, .l_len = 1};

    return fcntl(f->fd, F_OFD_GETLK, &lock) == 0 && lock.l_type != F_UNLCK;
}

/* The daemon locks it, too, but under no grant. Who has died in the middle has no lock. */
bool fence_client_writes(const struct fence *f)
{
    struct flock lock = {.l_type = F_WRLCK, .l_whence = SEEK_SET, .l_len = 1};
    uint64_t grant = 0;

    return f->baton != NULL && f->baton->writing && fence_get(f, &grant) == FLO_OK &&
           grant != 0 && fcntl(f->fd, F_OFD_GETLK, &lock) == 0 && lock.l_type != F_UNLCK;
}

bool fence_client_writes_at(const char *path)
{
    alignas(struct baton) uint8_t page[FILE_BYTES];
    struct fence f = {.fd = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC), .baton = (void *)(page + BATON_AT)};
    bool writes = f.fd >= 0 && read_at(f.fd, page, sizeof page, 0) == FLO_OK && fence_client_writes(&f);

    if (f.fd >= 0) {
        close(f.fd);
    }
    return writes;
}

int fence_set(struct fence *f, uint64_t grant)
{
    uint8_t raw[8];

    store_u64(raw, grant);
    return write_at(f->fd, raw, sizeof raw, sizeof magic);
}

int fence_clear(struct fence *f)
{
    if (f->baton == NULL) {
        return fence_set(f, 0);
    }
    store_u64((uint8_t *)f->baton - BATON_AT + sizeof magic, 0);
    return FLO_OK;
}

int fence_get(const struct fence *f, uint64_t *grant)
{
    uint8_t raw[8];
    ssize_t n;

    if (f->baton != NULL) {
        *grant = load_u64((const uint8_t *)f->baton - BATON_AT + sizeof magic);
        return FLO_OK;
    }
    n = pread(f->fd, raw, sizeof raw, sizeof magic);
    if (n != (ssize_t)sizeof raw) {
        return n < 0 ? FLO_IO : FLO_CORRUPT;
    }
    *grant = load_u64(raw);
    return FLO_OK;
}

/* ---- The baton ------------------------------------------------------------------- */

bool baton_wait(_Atomic uint32_t *futex, uint32_t value, unsigned ms)
{
    struct timespec t = {.tv_sec = ms / 1000, .tv_nsec = (long)(ms % 1000) * 1000000};

    return syscall(SYS_futex, futex, FUTEX_WAIT, value, &t, NULL, 0) == 0;
}

void baton_wake(struct baton *b, int n)
{
    b->turn++;
    (void)syscall(SYS_futex, &b->turn, FUTEX_WAKE, n, NULL, NULL, 0);
}

void baton_wake_invited(struct baton *b)
{
    uint32_t asleep = BATON_ASLEEP;

    if (atomic_compare_exchange_strong(&b->invited, &asleep, BATON_AWAKE)) {
        (void)syscall(SYS_futex, &b->invited, FUTEX_WAKE, INT32_MAX, NULL, NULL, 0);
    }
}
