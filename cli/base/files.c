/* Writing files where others may have planted links; see files.h. */
#include "cli/base/files.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/base/cli.h"
#include "cli/base/trusted.h"
#include "lib/base/dirfile.h"
#include "lib/base/error.h"
#include "lib/base/fileio.h"

/* ---- New files ---------------------------------------------------------------------------- */

static bool give_to_node(int fd, mode_t mode, const struct stat *dir)
{
    return (geteuid() != 0 || fchown(fd, dir->st_uid, dir->st_gid) == 0) && fchmod(fd, mode) == 0;
}

/* A directory that the user may write but not read cannot be synced, nor can any on some file systems. */
static bool sync_if_possible(const char *path)
{
    return sync_name(path) == FLO_OK || errno == EACCES || errno == EINVAL;
}

int file_replace(const char *path, const char *text, mode_t mode, const struct stat *node_dir)
{
    char *beside = format("%s.new", path);
    int fd, rc = CLI_USAGE;

    unlink(beside);
    fd = open(beside, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, node_dir != NULL ? 0600 : mode);
    if (fd < 0 && errno == EEXIST) {
        complain("%s is in the way, and you may not remove it: use a directory of your own", beside);
    } else if (fd < 0 || (node_dir != NULL && !give_to_node(fd, mode, node_dir)) ||
               write_all(fd, text, strlen(text)) != FLO_OK || fsync(fd) != 0 || rename(beside, path) != 0 ||
               !sync_if_possible(path)) {
        complain("%s: %s%s", path, strerror(errno), errno == EACCES ? "; run this with sudo" : "");
        unlink(beside);
    } else {
        rc = CLI_OK;
    }
    if (fd >= 0) {
        close(fd);
    }
    free(beside);
    return rc;
}

bool file_make_folders(const char *path, size_t from, mode_t mode, bool checks_owners, const char *advice)
{
    bool ok = true;

    for (const char *end = strchr(path + from, '/'); ok && end != NULL; end = strchr(end + 1, '/')) {
        char *folder = format("%.*s", (int)(end - path), path);
        bool is_above = end > path && end[strspn(end, "/")] != '\0';

        /* NFS may refuse to make a folder before it looks whether that exists. */
        if (is_above && access(folder, F_OK) != 0 && mkdir(folder, mode) != 0 && errno != EEXIST) {
            complain("%s: %s%s", folder, strerror(errno), advice);
            ok = false;
        }
        ok = ok && (!checks_owners || file_check_owner(folder));
        free(folder);
    }
    return ok;
}

int file_make_directories(const char *dir, bool of_node, bool *made)
{
    static const char advice[] = "; choose another with --dir";

    if (!file_make_folders(dir, 0, 0755, false, advice)) {
        return CLI_USAGE;
    }
    if ((of_node ? dirfile_make_directory(dir) : mkdir(dir, 0755)) == 0) {
        *made = true;
    } else if (errno != EEXIST) {
        complain("%s: %s%s", dir, strerror(errno), advice);
        return CLI_USAGE;
    }
    return CLI_OK;
}

/* ---- Files that are there ----------------------------------------------------------------- */

static bool is_link(const char *path, const struct stat *st)
{
    bool yes = S_ISLNK(st->st_mode) || (S_ISREG(st->st_mode) && st->st_nlink > 1);

    if (yes) {
        complain("%s is a %s link, and writing to it would change another file: remove it, or "
                 "replace it with a copy", path, S_ISLNK(st->st_mode) ? "symbolic" : "hard");
    }
    return yes;
}

static bool is_planted(const char *path, const struct stat *st)
{
    char *dir = directory_of(path);
    struct stat in;
    bool yes = !trusted_user(st->st_uid) && stat(dir, &in) == 0 && st->st_uid != in.st_uid &&
               (in.st_mode & S_IWOTH) != 0;

    if (yes) {
        complain("%s was put there by another user (uid %u): remove it, or use a directory of your "
                 "own", path, (unsigned)st->st_uid);
    }
    free(dir);
    return yes;
}

bool file_check_for_writing(const char *path)
{
    struct stat st;

    return lstat(path, &st) != 0 || !(is_link(path, &st) || is_planted(path, &st));
}

bool file_check_owner(const char *path)
{
    struct stat st;

    return lstat(path, &st) != 0 || !is_planted(path, &st);
}

/* It is judged once it is open, so that nobody can swap it, and truncated only then. O_NONBLOCK
 * keeps a FIFO from making open() wait. */
int file_open(const char *path, int flags, mode_t mode)
{
    int fd = open(path, (flags & ~O_TRUNC) | O_CREAT | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC, mode);
    int error = errno;
    struct stat st;

    if (fd < 0) {
        if (file_check_for_writing(path)) {
            complain("%s: %s", path, strerror(error));
        }
        return -1;
    }
    if (fstat(fd, &st) != 0 || is_link(path, &st) || is_planted(path, &st)) {
        close(fd);
        return -1;
    }
    if (fcntl(fd, F_SETFL, flags) != 0 ||
        ((flags & O_TRUNC) != 0 && S_ISREG(st.st_mode) && ftruncate(fd, 0) != 0)) {
        complain("%s: %s", path, strerror(errno));
        close(fd);
        return -1;
    }
    return fd;
}

bool file_check_beside(const char *database)
{
    static const char *const suffixes[] = {"-wal", "-shm", "-journal"};
    char *real = realpath(database, NULL); /* as SQLite does */
    struct stat db, st;
    bool there = real != NULL && stat(real, &db) == 0, good = true;

    for (size_t i = 0; there && good && i < sizeof suffixes / sizeof suffixes[0]; i++) {
        char *path = format("%s%s", real, suffixes[i]);

        good = lstat(path, &st) != 0 ||
               !(is_link(path, &st) || (st.st_uid != db.st_uid && is_planted(path, &st)));
        free(path);
    }
    free(real);
    return good;
}

const char *file_temporary_folder(void)
{
    const char *folder = getenv("TMPDIR");

    if (folder != NULL && folder[0] != '\0') {
        return folder;
    }
    return access("/var/tmp", W_OK | X_OK) == 0 ? "/var/tmp" : "/tmp";
}
