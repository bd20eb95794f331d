/* Small text files in the node's directory; see dirfile.h. */
#include "lib/base/dirfile.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "lib/base/fileio.h"

void dirfile_path(const char *dir, const char *file, char *out)
{
    snprintf(out, DIRFILE_PATH_BYTES, "%s/%s", dir, file);
}

int dirfile_make_directory(const char *dir)
{
    struct stat st;

    if (mkdir(dir, 0750) != 0) {
        return -1;
    }
    if (stat(dir, &st) == 0) {
        (void)chmod(dir, (st.st_mode & 07777) | S_ISGID);
    }
    return 0;
}

bool dirfile_give_group(int fd, gid_t group)
{
    struct stat st;

    /* A service's filter of system calls may refuse fchown() even if it would change nothing. */
    return (fstat(fd, &st) == 0 && st.st_gid == group) || fchown(fd, (uid_t)-1, group) == 0;
}

/* O_PATH, because closing any other descriptor of a database would drop the process's locks. */
bool dirfile_give_to_owner(int dir, const char *name, const struct stat *node_dir)
{
    int fd = openat(dir, name, O_PATH | O_NOFOLLOW | O_CLOEXEC), error = 0;
    struct stat st;

    if (fd < 0) {
        return errno == ENOENT;
    }
    if (fstat(fd, &st) == 0 && st.st_uid == 0 && (S_ISDIR(st.st_mode) || st.st_nlink == 1) &&
        fchownat(fd, "", node_dir->st_uid, st.st_gid != 0 ? st.st_gid : node_dir->st_gid,
                 AT_EMPTY_PATH) != 0) {
        error = errno;
    }
    close(fd);
    errno = error;
    return error == 0;
}

int dirfile_write(const char *dir, const char *file, const char *text)
{
    return dirfile_write_mode(dir, file, text, 0640);
}

int dirfile_write_mode(const char *dir, const char *file, const char *text, mode_t mode)
{
    char path[DIRFILE_PATH_BYTES], tmp[DIRFILE_PATH_BYTES + 8];
    int fd, ok;

    dirfile_path(dir, file, path);
    snprintf(tmp, sizeof tmp, "%s.new", path);
    (void)unlink(tmp); /* it may be a link */
    fd = open(tmp, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, mode);
    if (fd < 0) {
        return FLO_IO;
    }
    ok = write_all(fd, text, strlen(text)) == FLO_OK && fsync(fd) == 0;
    ok = close(fd) == 0 && ok && rename(tmp, path) == 0;
    return ok && sync_name(path) == FLO_OK ? FLO_OK : FLO_IO;
}

int dirfile_read(const char *dir, const char *file, char *out, size_t max)
{
    char path[DIRFILE_PATH_BYTES];
    ssize_t got;

    dirfile_path(dir, file, path);
    got = read_start(path, 0, out, max);
    if (got < 0) {
        return errno == ENOENT ? FLO_NOTFOUND : FLO_IO;
    }
    if ((size_t)got >= max) {
        return FLO_TOOBIG;
    }
    out[got] = '\0';
    return FLO_OK;
}
