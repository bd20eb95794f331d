/* An archive in a directory; see store.h. A file is written under another name, synced, and
 * renamed.
 *
 * Nodes with different uids share an archive through the group of its folder: new files and folders
 * get that group and its permissions. Other users never get any. */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <limits.h>
#include <mntent.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "lib/archive/store.h"
#include "lib/base/error.h"
#include "lib/base/write_throttle.h"
#include "lib/history/io.h"

#define PART ".part-"
#define PART_ABANDONED_S 3600
#define WRITE_TRIES 3
#define PIECE_BYTES (256u << 10)

static const char *folder_of(const struct store *s, const struct store_key *key,
                             char out[STORE_PATH_BYTES])
{
    if (key->line == NULL) {
        snprintf(out, STORE_PATH_BYTES, "%s", s->url.path);
    } else if (key->level == LEVEL_NONE) {
        snprintf(out, STORE_PATH_BYTES, "%s/%s", s->url.path, key->line);
    } else {
        snprintf(out, STORE_PATH_BYTES, key->is_foreign ? "%s/%s/%04x" : "%s/%s/ltx/%u", s->url.path,
                 key->line, (unsigned)key->level);
    }
    return out;
}

static const char *describe(const struct store *s, const struct store_key *key,
                            char out[STORE_PATH_BYTES])
{
    size_t n = strlen(folder_of(s, key, out));

    snprintf(out + n, STORE_PATH_BYTES - n, "/%s", key->name);
    return out;
}

/* ---- Permissions --------------------------------------------------------------------------- */

/* What the group may do below this folder. A mode such as 755 does not single the group out, so it
 * is no reason to show it the databases. */
static mode_t group_permissions(const struct stat *top)
{
    mode_t group = top->st_mode & S_IRWXG, others = (top->st_mode & S_IRWXO) << 3;

    return (top->st_mode & S_ISGID) != 0 || (group & ~others) != 0 ? group : 0;
}

/* Gives a new file or folder the group of `top`. Failures are ignored, because some file systems
 * have neither owners nor modes. */
static void share(int fd, const struct stat *top)
{
    mode_t mode = S_IRWXU | group_permissions(top);
    struct stat st;

    if (mode == S_IRWXU || fstat(fd, &st) != 0) {
        return;
    }
    if (st.st_gid != top->st_gid && fchown(fd, (uid_t)-1, top->st_gid) != 0) {
        mode = S_IRWXU; /* the permissions would go to another group */
    }
    if (!S_ISDIR(st.st_mode)) {
        mode &= DEFFILEMODE;
    }
    /* systemd's RestrictSUIDSGID forbids even keeping an inherited setgid bit. */
    if ((st.st_mode & ACCESSPERMS) != mode && fchmod(fd, mode | (st.st_mode & S_ISGID)) != 0) {
        (void)fchmod(fd, mode);
    }
}

/* False with errno, also if it exists. */
static bool make_folder(const char *path, const struct stat *top)
{
    int fd;

    if (mkdir(path, S_IRWXU | group_permissions(top)) != 0) {
        return false;
    }
    fd = open(path, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (fd < 0) {
        return false;
    }
    share(fd, top);
    close(fd);
    return true;
}

/* ---- The archive's own folder -------------------------------------------------------------- */

static int stat_folder(struct store *s, const char *path, struct stat *st)
{
    if (stat(path, st) != 0) {
        return errno == ENOENT
                   ? fail_with(s->why, FLO_IO, "%s is missing: is its disk mounted?", path)
                   : fail_at(s->why, path);
    }
    if (!S_ISDIR(st->st_mode)) {
        return fail_with(s->why, FLO_IO, "%s is not a folder: check the archive's URL", path);
    }
    return FLO_OK;
}

/* After a call on the path has failed: FLO_OK if errno means that the archive has no such name. */
static int check_absent(struct store *s, const char *path)
{
    struct stat top;

    return errno == ENOENT ? stat_folder(s, s->url.path, &top) : fail_at(s->why, path);
}

/* The table of mounts cannot tell: systemd's ReadWritePaths= mounts the bare folder on itself. So
 * this looks for a change of device, which only a bind mount may lack. True if in doubt. */
static bool is_mounted(const char *point, bool is_bind)
{
    char path[PATH_MAX + 4];
    struct statx here, above;

    snprintf(path, sizeof path, "%s/..", point);
    if (statx(AT_FDCWD, point, 0, 0, &here) != 0 || statx(AT_FDCWD, path, 0, 0, &above) != 0) {
        return true;
    }
    if (is_bind) {
        return (here.stx_attributes_mask & ~here.stx_attributes & STATX_ATTR_MOUNT_ROOT) == 0;
    }
    return here.stx_dev_major != above.stx_dev_major || here.stx_dev_minor != above.stx_dev_minor;
}

/* Is the path at or below that mount point? The root does not count. */
static bool is_below(const char *path, const char *point)
{
    size_t n = strlen(point);

    while (n > 0 && point[n - 1] == '/') {
        n--;
    }
    return n > 0 && strncmp(path, point, n) == 0 && (path[n] == '/' || path[n] == '\0');
}

static int check_mounts(struct store *s, const char *parent)
{
    char real[PATH_MAX], line[PATH_MAX];
    struct mntent m;
    FILE *table = realpath(parent, real) != NULL ? setmntent("/etc/fstab", "re") : NULL;
    int rc = FLO_OK;

    if (table == NULL) {
        return FLO_OK;
    }
    while (rc == FLO_OK && getmntent_r(table, &m, line, sizeof line) != NULL) {
        bool is_bind = hasmntopt(&m, "bind") != NULL || hasmntopt(&m, "rbind") != NULL;

        if ((is_below(real, m.mnt_dir) || is_below(parent, m.mnt_dir)) &&
            !is_mounted(m.mnt_dir, is_bind)) {
            rc = fail_with(s->why, FLO_IO,
                           "%s is missing, and %s is in /etc/fstab but not mounted: mount it",
                           s->url.path, m.mnt_dir);
        }
    }
    endmntent(table);
    return rc;
}

static int prepare(struct store *s, bool may_make)
{
    char path[sizeof s->url.path];
    const char *parent = dirname(memcpy(path, s->url.path, sizeof path));
    struct stat st;

    if (stat(s->url.path, &st) == 0 || errno != ENOENT) {
        return stat_folder(s, s->url.path, &st);
    }
    if (!may_make) {
        return fail_with(s->why, FLO_IO,
                         "%s is missing, although this cluster has sent files to "
                         "it: mount its disk; if the archive is lost for good, "
                         "create the folder, and everything is sent again",
                         s->url.path);
    }
    if (stat_folder(s, parent, &st) != FLO_OK || check_mounts(s, parent) != FLO_OK) {
        return FLO_IO;
    }
    if ((st.st_mode & S_ISGID) == 0 || (st.st_mode & S_IWGRP) == 0) {
        st.st_mode = S_IRWXU; /* the parent was not set up for sharing */
    }
    if (!make_folder(s->url.path, &st) && errno != EEXIST) {
        return fail_to_write(s->why, s->url.path, errno);
    }
    (void)sync_path(parent); /* it need not be readable */
    return stat_folder(s, s->url.path, &st);
}

/* ---- Reading ------------------------------------------------------------------------------- */

/* This machine's clock may differ from a file server's, so the folder is touched to learn the time
 * there. If that clock jumps, a part may be taken from a live writer, which then starts again. */
static void remove_if_abandoned(int folder, const char *name)
{
    struct stat now, part;

    if (futimens(folder, NULL) == 0 && fstat(folder, &now) == 0 &&
        fstatat(folder, name, &part, 0) == 0 &&
        llabs(now.st_ctime - part.st_ctime) > PART_ABANDONED_S) {
        (void)unlinkat(folder, name, 0); /* the next listing tries again */
    }
}

static int list(struct store *s, const struct store_key *key, store_found *found, void *data)
{
    char folder[STORE_PATH_BYTES];
    DIR *d = opendir(folder_of(s, key, folder));
    const struct dirent *e;
    int rc = FLO_OK;

    if (d == NULL) {
        return check_absent(s, folder);
    }
    while (rc == FLO_OK && (errno = 0, e = readdir(d)) != NULL) {
        const char *name = e->d_name;
        bool is_part = key->line != NULL && strncmp(name, PART, strlen(PART)) == 0;
        bool is_dots = strcmp(name, ".") == 0 || strcmp(name, "..") == 0;
        struct stat st;

        if (is_part && s->removes_parts) {
            rc = unlinkat(dirfd(d), name, 0) == 0 || errno == ENOENT ? FLO_OK : fail_at(s->why, folder);
        } else if (is_part && s->is_writer) {
            remove_if_abandoned(dirfd(d), name);
        }
        if (is_part || is_dots || strcmp(name, key->name) <= 0) {
            continue;
        }
        if (fstatat(dirfd(d), name, &st, 0) != 0) {
            if (errno != ENOENT) {
                rc = fail_with(s->why, FLO_IO, "%s/%s: %s", folder, name, strerror(errno));
            }
        } else if (key->line == NULL ? S_ISDIR(st.st_mode) : S_ISREG(st.st_mode)) {
            rc = found(data, name, (uint64_t)st.st_size);
        }
    }
    if (rc == FLO_OK && errno != 0) {
        rc = fail_at(s->why, folder);
    }
    closedir(d);
    return rc;
}

static int get(struct store *s, const struct store_key *key, int *out)
{
    char path[STORE_PATH_BYTES];
    int fd = open(describe(s, key, path), O_RDONLY | O_NONBLOCK | O_CLOEXEC);

    if (fd >= 0) {
        *out = fd;
        return FLO_OK;
    }
    if (check_absent(s, path) != FLO_OK) {
        return FLO_IO;
    }
    return fail_with(s->why, FLO_NOTFOUND, "%s is missing", path);
}

static int peek(struct store *s, const struct store_key *key, void *bytes, size_t *n)
{
    char path[STORE_PATH_BYTES];
    int fd = -1, rc = get(s, key, &fd);
    ssize_t got;

    if (rc != FLO_OK) {
        return rc;
    }
    got = read_all(fd, bytes, *n);
    if (got < 0) {
        rc = fail_at(s->why, describe(s, key, path));
    }
    *n = got > 0 ? (size_t)got : 0;
    close(fd);
    return rc;
}

/* ---- Writing ------------------------------------------------------------------------------- */

/* Those below the archive's own, each on the disk before the next. False with errno. */
static bool make_folders(const struct store *s, char *path, const struct stat *top)
{
    size_t n = strlen(s->url.path);
    bool ok = true;

    while (ok && path[n] != '\0') {
        char next;

        n += 1 + strcspn(path + n + 1, "/");
        next = path[n];
        path[n] = '\0';
        ok = make_folder(path, top) ? sync_name(path) == FLO_OK : errno == EEXIST;
        path[n] = next;
    }
    return ok;
}

static int copy(int from, int to, const char *path)
{
    uint8_t *piece = malloc(PIECE_BYTES);
    struct throttle throttle = {0};
    int rc = piece != NULL ? FLO_OK : FLO_NOMEM;
    ssize_t n = 1;

    throttle_begin(&throttle, path, to);
    for (uint64_t at = 0; rc == FLO_OK && n > 0; at += (uint64_t)n) {
        n = pread(from, piece, PIECE_BYTES, (off_t)at);
        rc = n >= 0 ? write_at(to, piece, (size_t)n, at) : FLO_IO;
        rc = rc == FLO_OK ? throttle_wrote(&throttle, at, (uint64_t)n) : rc;
    }
    throttle_end(&throttle);
    free(piece);
    return rc;
}

/* Like rename(), but fails with EEXIST. NFS has no RENAME_NOREPLACE, and some FUSE file systems
 * have no links either: only there is this not atomic. */
static int rename_if_new(const char *from, const char *to)
{
    struct stat st;

    if (renameat2(AT_FDCWD, from, AT_FDCWD, to, RENAME_NOREPLACE) == 0) {
        return 0;
    }
    if (errno != EEXIST && link(from, to) == 0) {
        (void)unlink(from); /* or it is removed as abandoned */
        return 0;
    }
    if (errno != EPERM && errno != EOPNOTSUPP && errno != ENOSYS) {
        return -1;
    }
    if (lstat(to, &st) == 0) {
        errno = EEXIST;
    }
    return errno == ENOENT ? rename(from, to) : -1;
}

struct new_file
{
    int from;
    int64_t time_us;
    int (*rename)(const char *from, const char *to);
};

/* Returns 0 or an errno. */
static int write_once(const struct store *s, const struct store_key *key, struct new_file f,
                      const struct stat *top)
{
    struct timespec t = {.tv_sec = f.time_us / SECOND_US, .tv_nsec = f.time_us % SECOND_US * 1000};
    char folder[STORE_PATH_BYTES], part[STORE_PATH_BYTES + 16], path[STORE_PATH_BYTES];
    int fd, error = 0;

    snprintf(part, sizeof part, "%s/" PART "XXXXXX", folder_of(s, key, folder));
    fd = make_folders(s, folder, top) ? mkostemp(part, O_CLOEXEC) : -1;
    if (fd < 0) {
        return errno;
    }
    share(fd, top);
    describe(s, key, path);
    if (copy(f.from, fd, part) != FLO_OK || futimens(fd, (struct timespec[]){t, t}) != 0 ||
        fsync(fd) != 0 || f.rename(part, path) != 0 || sync_path(folder) != FLO_OK) {
        error = errno != 0 ? errno : EIO;
        (void)unlink(part);
    }
    close(fd);
    return error;
}

/* Starts again if another writer removes the empty folder, or the part, meanwhile. */
static int write_file(struct store *s, const struct store_key *key, struct new_file f)
{
    char path[STORE_PATH_BYTES];
    int error = ENOENT;

    for (unsigned i = 0; i < WRITE_TRIES && (error == ENOENT || error == ESTALE); i++) {
        struct stat top;

        if (stat_folder(s, s->url.path, &top) != FLO_OK) {
            return FLO_IO;
        }
        error = write_once(s, key, f, &top);
    }
    if (error == 0) {
        return FLO_OK;
    }
    return fail_to_write(s->why, describe(s, key, path), error);
}

static int put(struct store *s, const struct store_key *key, int from, int64_t time_us)
{
    return write_file(s, key, (struct new_file){from, time_us, rename});
}

static int create(struct store *s, const struct store_key *key, int from, int64_t time_us)
{
    return write_file(s, key, (struct new_file){from, time_us, rename_if_new});
}

/* Folders go with their last file. */
static int remove_file(struct store *s, const struct store_key *key)
{
    char path[STORE_PATH_BYTES];

    if (unlink(describe(s, key, path)) != 0 && check_absent(s, path) != FLO_OK) {
        return FLO_IO;
    }
    while (strlen(dirname(path)) > strlen(s->url.path) && rmdir(path) == 0) {
    }
    return FLO_OK;
}

static void close_nothing(struct store *s)
{
    (void)s;
}

const struct store_methods store_directory = {
    .prepare = prepare,
    .list = list,
    .peek = peek,
    .get = get,
    .put = put,
    .create = create,
    .remove = remove_file,
    .describe = describe,
    .close = close_nothing,
};
