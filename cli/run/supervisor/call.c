#include "cli/run/supervisor/call.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/close_range.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

#include "cli/base/cli.h"
#include "lib/directory/newfile.h"
#include "lib/base/process_state.h"

#define SET_FLAGS SECCOMP_IOW(4, __u64) /* Linux 6.6: */
#define SYNC_WAKE_UP 1                  /* caller and supervisor stay on one processor */

static int64_t (*serve)(struct call *c);
static int listener;
static sem_t may_listen;
static _Atomic int n_idle; /* threads that wait for that */
static _Atomic int n_used; /* of the range, in any process */

static void *work(void *arg)
{
    for (struct call c = {0};;) {
        if (!c.listens) {
            while (sem_wait(&may_listen) != 0) {
            }
            n_idle--;
        }
        c = (struct call){.listens = true};
        if (ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &c.n) == 0) { /* else its caller has died */
            int64_t result = serve(&c);
            struct seccomp_notif_resp answer = {
                .id = c.n.id,
                .val = result >= 0 ? result : 0,
                .error = result < 0 && result != GO_ON ? (int)result : 0,
                .flags = result == GO_ON ? SECCOMP_USER_NOTIF_FLAG_CONTINUE : 0};

            n_idle += !c.listens;
            (void)ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &answer);
        }
    }
    return arg;
}

static bool add_thread(void)
{
    pthread_t t;
    bool added = pthread_create(&t, NULL, work, NULL) == 0;

    n_idle += added;
    return added;
}

bool calls_init(int64_t (*function)(struct call *c))
{
    serve = function;
    return sem_init(&may_listen, 0, 0) == 0 && add_thread();
}

void calls_listen(int fd)
{
    listener = fd;
    (void)ioctl(fd, SET_FLAGS, SYNC_WAKE_UP);
    sem_post(&may_listen);
}

int calls_listener(void)
{
    return listener;
}

/* Without another thread, other calls wait for this one. */
void call_may_wait(struct call *c)
{
    if (c->listens && (n_idle > 0 || add_thread())) {
        c->listens = false;
        sem_post(&may_listen);
    }
}

/* Linux without commit cce436aafc2a repeats a call if a signal races with the answer. That happens only
 * in the caller's first sleep: once woken, it ignores all but fatal signals. Handing it a descriptor
 * wakes it, even under a number that it must refuse. */
void call_forbid_repeat(const struct call *c)
{
    struct seccomp_notif_addfd add = {
        .id = c->n.id, .flags = SECCOMP_ADDFD_FLAG_SETFD, .srcfd = listener, .newfd = INT_MAX};
    int fd = ioctl(listener, SECCOMP_IOCTL_NOTIF_ADDFD, &add);

    assert(fd < 0);
}

/* ---- The caller ---------------------------------------------------------------------------- */

bool call_is_waiting(const struct call *c)
{
    return c->is_stopped || ioctl(listener, SECCOMP_IOCTL_NOTIF_ID_VALID, &c->n.id) == 0;
}

/* Older profiles of Docker forbid process_vm_readv(), but not this. */
static ssize_t read_by_file(const struct call *c, uint64_t from, void *to, size_t n)
{
    static _Atomic bool told;
    char path[32];
    ssize_t got;
    int fd;

    snprintf(path, sizeof path, "/proc/%u/mem", c->n.pid);
    fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0 && (errno == EACCES || errno == EPERM) && !atomic_exchange(&told, true)) {
        complain("process %u cannot be inspected (it is not dumpable, or Yama forbids it): it can "
                 "write to replicated databases only through the extension", c->n.pid);
    }
    got = pread(fd, to, n, (off_t)from);
    close(fd);
    return got;
}

/* The thread's number could be another one's, if it has died since. */
bool call_read(const struct call *c, uint64_t from, void *to, size_t n)
{
    struct iovec here = {to, n}, there = {(void *)(uintptr_t)from, n};

    return (process_vm_readv((pid_t)c->n.pid, &here, 1, &there, 1, 0) == (ssize_t)n ||
            read_by_file(c, from, to, n) == (ssize_t)n) &&
           call_is_waiting(c);
}

/* Piece by piece, as the page behind the name may not be there. */
bool call_read_name(const struct call *c, uint64_t from, char to[PATH_MAX])
{
    for (size_t at = 0, n; at + 512 <= PATH_MAX; at += n) {
        n = 512 - (from + at) % 512;
        if (!call_read(c, from + at, to + at, n)) {
            return false;
        }
        if (memchr(to + at, '\0', n) != NULL) {
            return true;
        }
    }
    return false;
}

long long call_number(const struct call *c, const char *file, const char *key)
{
    char text[1024], *found;

    process_read((int)c->n.pid, file, text, sizeof text);
    found = strstr(text, key);
    return found != NULL ? strtoll(found + strlen(key), NULL, 0) : -1;
}

int call_umask_if_like_us(const struct call *c)
{
    static const char *const keys[] = {"\nUid:", "\nGid:", "\nGroups:", "\nCapEff:"};
    char ours[8192], theirs[8192];
    const char *mask;

    process_read(getpid(), "status", ours, sizeof ours);
    process_read((int)c->n.pid, "status", theirs, sizeof theirs);
    for (size_t i = 0; i < sizeof keys / sizeof *keys; i++) {
        const char *a = strstr(ours, keys[i]), *b = strstr(theirs, keys[i]);

        if (a == NULL || b == NULL || strncmp(a, b, strcspn(a + 1, "\n") + 2) != 0) {
            return -1;
        }
    }
    mask = strstr(theirs, "\nUmask:");
    return mask != NULL ? (int)strtol(mask + strlen("\nUmask:"), NULL, 8) : -1;
}

/* ---- Its descriptors ----------------------------------------------------------------------- */

const char *descriptor_path(pid_t pid, int fd, char path[PATH_MAX])
{
    char link[64];
    ssize_t n;

    snprintf(link, sizeof link, "/proc/%d/fd/%d", (int)pid, fd);
    n = readlink(link, path, PATH_MAX - 1);
    path[n > 0 ? n : 0] = '\0';
    return path;
}

bool call_file_of(const struct call *c, int fd, char path[PATH_MAX])
{
    size_t n = strlen(descriptor_path((pid_t)c->n.pid, fd, path));

    if (n < strlen(DELETED) || strcmp(path + n - strlen(DELETED), DELETED) != 0) {
        return false;
    }
    path[n - strlen(DELETED)] = '\0';
    return true;
}

bool call_may_write(const struct call *c, int fd)
{
    char link[64];
    struct stat st;

    snprintf(link, sizeof link, "/proc/%u/fd/%d", c->n.pid, fd);
    return lstat(link, &st) == 0 && (st.st_mode & S_IWUSR) != 0;
}

/* "" is found where no file is open. */
int call_find(const struct call *c, const char *path)
{
    char found[PATH_MAX];

    for (int i = 0; i < filter_count && (i < n_used || path[0] == '\0'); i++) {
        if (strcmp(descriptor_path((pid_t)c->n.pid, filter_first + i, found), path) == 0) {
            n_used = i < n_used ? n_used : i + 1;
            return filter_first + i;
        }
    }
    return -1;
}

int call_find_beside(const struct call *c, const char *db, const char *suffix)
{
    char path[PATH_MAX + 32];

    snprintf(path, sizeof path, "%s%s", db, suffix);
    return call_find(c, path);
}

int call_count_connections(const struct call *c, const char *db)
{
    char wal[PATH_MAX + 8], found[PATH_MAX];
    int n = 0;

    snprintf(wal, sizeof wal, "%s-wal", db);
    for (int i = 0; i < n_used; i++) {
        n += strcmp(descriptor_path((pid_t)c->n.pid, filter_first + i, found), wal) == 0;
    }
    return n;
}

/* The process's own limit is raised only for the moment: the descriptor stays good. */
int call_give(const struct call *c, int fd, int at)
{
    static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
    struct seccomp_notif_addfd add = {.id = c->n.id, .srcfd = fd, .newfd_flags = O_CLOEXEC};
    struct rlimit was;
    bool raises;
    int rc;

    pthread_mutex_lock(&mutex);
    add.flags = at != AT_LOWEST ? SECCOMP_ADDFD_FLAG_SETFD : 0;
    add.newfd = at == AT_RANGE ? call_find(c, "") : at != AT_LOWEST ? at : 0;
    raises = prlimit((pid_t)c->n.pid, RLIMIT_NOFILE, NULL, &was) == 0 && was.rlim_cur <= add.newfd &&
             prlimit((pid_t)c->n.pid, RLIMIT_NOFILE, &(struct rlimit){was.rlim_max, was.rlim_max},
                     NULL) == 0;
    rc = ioctl(listener, SECCOMP_IOCTL_NOTIF_ADDFD, &add);
    rc = rc >= 0 ? rc : errno == EBADF ? -EMFILE : -errno;
    if (raises) {
        prlimit((pid_t)c->n.pid, RLIMIT_NOFILE, &was, NULL);
    }
    pthread_mutex_unlock(&mutex);
    return rc;
}

struct gift
{
    const struct call *call;
    const char *path;
    off_t offset;
    int flags, at, rc;
};

/* To close a database's file would drop the POSIX locks that the supervisor's own SQLite has on it.
 * These belong to a table of descriptors, so this thread takes a table of its own. */
static bool take_own_table(void)
{
    return syscall(SYS_close_range, ~0u, ~0u, CLOSE_RANGE_UNSHARE) == 0;
}

static void *open_and_give(void *arg)
{
    struct gift *g = arg;
    int fd = take_own_table() ? open(g->path, g->flags | O_NOFOLLOW) : -1;

    g->rc = fd >= 0 && lseek(fd, g->offset, SEEK_SET) >= 0 ? call_give(g->call, fd, g->at) : -errno;
    close(fd); /* the table outlives pthread_join(), and would keep the program's flock() alive */
    return NULL;
}

int call_give_file(const struct call *c, const char *path, int flags, off_t offset, int at)
{
    struct gift g = {c, path, offset, flags, at, -EAGAIN};
    pthread_t t;

    if (pthread_create(&t, NULL, open_and_give, &g) == 0) {
        pthread_join(t, NULL);
    }
    return g.rc;
}

static void *look_at_header(void *path)
{
    return take_own_table() && newfile_is_database(path) ? path : NULL;
}

bool file_has_header(const char *path)
{
    void *found = NULL;
    pthread_t t;

    if (pthread_create(&t, NULL, look_at_header, (void *)path) == 0) {
        pthread_join(t, &found);
    }
    return found != NULL;
}
