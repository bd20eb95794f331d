/* The guard of a closed replica: SQLite's locks, held without a descriptor.
 *
 * An open replica keeps programs without the extension from writing, since it has the WAL's WRITE
 * lock. A closed one has to do so, too. A lock of the kind F_OFD_SETLK lasts as long as the open
 * file, and a mapping keeps a file open. So the locks are taken, one page of each file is mapped
 * without access, and the descriptors are closed:
 *
 *   app.db       SHARED               nobody leaves WAL mode, or deletes the WAL when closing
 *   app.db-shm   "in use", and WRITE  readers find a valid index and need no recovery
 *
 * The locks end with munmap(), or with the process.
 *
 * Limits: a process has vm.max_map_count mappings. On overlayfs a mapping holds the file below, and
 * the locks do not last; that is found out by looking. */
#include "lib/replica/replica_impl.h"

#include <fcntl.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>
#include <xxhash.h>

#include "lib/directory/db_place.h"
#include "lib/base/error.h"

/* https://www.sqlite.org/walformat.html#locks */
#define SHARED_AT 0x40000002
#define SHARED_BYTES 510
#define SHM_WRITE_AT (WAL_LOCKS_AT + WAL_LOCK_WRITE)
#define SHM_IN_USE_AT 128

uint64_t replica_files_stamp(const char *dir, const char *name)
{
    uint64_t parts[REPLICA_FILES + 1][4] = {0};

    for (int i = 0; i <= REPLICA_FILES; i++) {
        char path[DB_PATH_BYTES];
        struct stat st;

        db_path(path, dir, name, i < REPLICA_FILES ? replica_suffixes[i] : "-journal");
        if (lstat(path, &st) != 0) {
            continue;
        }
        parts[i][0] = (uint64_t)st.st_ino;
        parts[i][1] = (uint64_t)st.st_size;
        if (i <= 1) { /* readers write to the others */
            parts[i][2] = (uint64_t)st.st_mtim.tv_sec * 1000000000 + (uint64_t)st.st_mtim.tv_nsec;
        }
        if (i == 0) { /* also its mode */
            parts[i][3] = (uint64_t)st.st_ctim.tv_sec * 1000000000 + (uint64_t)st.st_ctim.tv_nsec;
        }
    }
    return XXH3_64bits(parts, sizeof parts) | 1;
}

static uint64_t wal_and_index(const char *path)
{
    uint64_t inodes[] = {db_inode(path, "-wal"), db_inode(path, "-shm")};

    return XXH3_64bits(inodes, sizeof inodes);
}

bool replica_guard_is_displaced(const struct replica_guard *g, const char *dir, const char *name)
{
    char path[DB_PATH_BYTES];

    db_path(path, dir, name, "");
    return g->maps[0] != NULL && g->wal_and_index != wal_and_index(path);
}

void replica_guard_release(struct replica_guard *g)
{
    for (int i = 0; i < 2; i++) {
        if (g->maps[i] != NULL) {
            munmap(g->maps[i], 1);
        }
    }
    *g = (struct replica_guard){0};
}

static bool lock(int fd, short type, off_t at, off_t bytes)
{
    struct flock l = {.l_type = type, .l_whence = SEEK_SET, .l_start = at, .l_len = bytes};

    return fcntl(fd, F_OFD_SETLK, &l) == 0;
}

/* A child does not inherit it, and so cannot keep the locks when this process has ended. */
static void *hold(int fd)
{
    void *map = mmap(NULL, 1, PROT_NONE, MAP_SHARED, fd, 0);

    if (map == MAP_FAILED) {
        return NULL;
    }
    (void)madvise(map, 1, MADV_DONTFORK);
    return map;
}

static bool write_is_locked(const char *shm)
{
    struct flock l = {.l_type = F_WRLCK, .l_whence = SEEK_SET, .l_start = SHM_WRITE_AT, .l_len = 1};
    int fd = open(shm, O_RDWR | O_NOFOLLOW | O_CLOEXEC);
    bool is_locked = fd >= 0 && fcntl(fd, F_OFD_GETLK, &l) == 0 && l.l_type != F_UNLCK;

    if (fd >= 0) {
        close(fd);
    }
    return is_locked;
}

/* The descriptors are closed after the replica, whose locks would go with them. */
static void hand_over(struct replica *r, struct replica_guard *g)
{
    struct replica_impl *im = r->impl;
    char shm[PATH_BYTES + 8];
    bool has_locks;
    int fds[2];

    replica_path(im, "-shm", shm);
    fds[0] = open(im->path, O_RDONLY | O_NOFOLLOW | O_CLOEXEC);
    fds[1] = open(shm, O_RDWR | O_NOFOLLOW | O_CLOEXEC);
    has_locks = lock(fds[0], F_RDLCK, SHARED_AT, SHARED_BYTES) &&
                lock(fds[1], F_RDLCK, SHM_IN_USE_AT, 1);
    shm_unlock(im->dbf, WAL_LOCK_WRITE, 1, true);
    im->write_locked = false;
    has_locks = has_locks && lock(fds[1], F_WRLCK, SHM_WRITE_AT, 1);
    replica_close(r);

    for (int i = 0; i < 2; i++) {
        g->maps[i] = has_locks ? hold(fds[i]) : NULL;
        if (fds[i] >= 0) {
            close(fds[i]);
        }
    }
    if (g->maps[0] == NULL || g->maps[1] == NULL || !write_is_locked(shm)) {
        replica_guard_release(g);
    }
}

int replica_close_guarded(struct replica *r, bool locks, struct replica_guard *g)
{
    char dir[PATH_BYTES];
    uint64_t stamp, inodes = wal_and_index(r->impl->path);

    /* The stamp first: whatever the look misses changes that. */
    replica_dir(r->impl, dir);
    stamp = replica_files_stamp(dir, r->name);
    if (!r->has_fence || replica_look(r) != FILES_OURS || replica_is_overtaken(r) ||
        replica_drop_caches(r) != FLO_OK) {
        return FLO_BUSY;
    }
    *g = (struct replica_guard){0};
    if (locks && r->impl->write_locked) {
        hand_over(r, g);
    } else {
        replica_close(r);
    }
    g->stamp = stamp;
    g->wal_and_index = inodes;
    return FLO_OK;
}
