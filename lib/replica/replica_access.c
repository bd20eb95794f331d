/* Who may use a replica's files: their owner and their group, as far as the node's
 * directory lets them in. See replica_impl.h.
 *
 * The database file decides. It is made with the right mode, whatever the umask says, and the
 * files beside it follow when somebody changes its permissions. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "lib/base/fileio.h"
#include "lib/replica/replica_xattr.h"
#include "lib/replica/replica_impl.h"

#define MODE (S_IRUSR | S_IWUSR | S_IRGRP | S_IWGRP)

/* Unlike 0644, which is merely the usual umask. */
static bool is_closed_on_purpose(const char *path, struct stat *st)
{
    return stat(path, st) == 0 && (st->st_mode & (S_IWGRP | S_IROTH)) == 0;
}

/* Without a descriptor, because closing one would drop the process's locks. */
void replica_make_like(const char *path, struct perms like)
{
    if (mknod(path, S_IFREG | S_IRUSR | S_IWUSR, 0) == 0) {
        like.of[0].bits |= MAY_USE;
        (void)replica_xattr_set(path); /* or replica_claim() would give it the mode of a new one */
        (void)perms_write(path, &like);
    }
}

/* A WAL that is left has the permissions of the file that was removed. */
void replica_make_file(const char *path)
{
    char wal[PATH_BYTES + 8];
    struct perms old;
    struct stat st;

    snprintf(wal, sizeof wal, "%s-wal", path);
    if (perms_read(wal, &old, &st) && (st.st_mode & S_IROTH) == 0) {
        replica_make_like(path, old);
    } else if (mknod(path, S_IFREG | MODE, 0) == 0) {
        (void)chmod(path, MODE);
    }
}

/* What the group may not read was closed on purpose, and stays so. */
static void let_group_write(const char *path)
{
    struct perms p;
    struct stat st;

    if (perms_read(path, &p, &st) && p.n == PERMS_PLAIN && S_ISREG(st.st_mode) &&
        (st.st_mode & S_IRGRP) != 0 && (st.st_mode & 0777) != MODE) {
        (void)fchmodat(AT_FDCWD, path, MODE, AT_SYMLINK_NOFOLLOW);
    }
}

void replica_claim(const struct replica_impl *im)
{
    char path[PATH_BYTES + 8];
    struct stat st;

    if (replica_xattr_has(im->path)) {
        return;
    }
    for (int i = 0; i < REPLICA_FILES && !is_closed_on_purpose(im->path, &st); i++) {
        replica_path(im, replica_suffixes[i], path);
        let_group_write(path);
    }
    (void)replica_xattr_set(im->path);
}

bool replica_spread_mode(struct replica_impl *im)
{
    char path[PATH_BYTES + 8];
    struct stat st;
    bool all = true;

    if (!perms_read(im->path, &im->perms, &st)) {
        return true;
    }
    for (int i = 1; i < REPLICA_FILES; i++) {
        struct perms p = im->perms;

        p.of[0].bits |= MAY_USE; /* the daemon must not lock itself out */
        replica_path(im, replica_suffixes[i], path);
        all &= perms_write(path, &p);
    }
    return all;
}

bool replica_follow_mode(struct replica *r)
{
    struct replica_impl *im = r->impl;
    struct perms p;
    struct stat st;

    return !perms_read(im->path, &p, &st) || (uint64_t)st.st_ino != im->inodes[0] || perms_equal(&p, &im->perms) ||
           replica_spread_mode(im);
}

struct pos_perms *replica_perms_note(const struct replica *r)
{
    return posfile_perms(&r->impl->pos);
}

/* path: the first such file. */
static bool find_denied(const struct replica *r, char path[PATH_BYTES + 8])
{
    for (int i = 0; i < REPLICA_FILES; i++) {
        replica_path(r->impl, replica_suffixes[i], path);
        if (faccessat(AT_FDCWD, path, R_OK | W_OK, AT_EACCESS) != 0 && errno == EACCES) {
            return true;
        }
    }
    return false;
}

/* SQLite ignores a journal that begins with a zero, and holds no lock on one. */
static bool has_hot_journal(const struct replica_impl *im)
{
    char path[PATH_BYTES + 8], first = 0;

    replica_path(im, "-journal", path);
    return read_start(path, O_NOFOLLOW | O_NONBLOCK, &first, 1) < 0 ? errno == EACCES : first != 0;
}

bool replica_has_stray_journal(const struct replica_impl *im)
{
    struct stat st;

    return has_hot_journal(im) && replica_is_as_left(im) && stat(im->path, &st) == 0 && st.st_size > 0;
}

bool replica_is_denied(const struct replica *r)
{
    char path[PATH_BYTES + 8];

    return find_denied(r, path);
}

int replica_denied(struct replica *r, int rc)
{
    char path[PATH_BYTES + 8];
    struct stat st;

    if (find_denied(r, path) && stat(path, &st) == 0) {
        return replica_error(r, rc, "%s: permission denied: it belongs to uid %u, with mode %03o: chown it to the "
                             "owner of the node's directory, and make it writable", path, (unsigned)st.st_uid,
                             (unsigned)st.st_mode & 0777);
    }
    return rc;
}
