/* What the extension calls and glibc 2.28 lacks. On x86-64 and arm64, struct stat is the kernel's. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

int fstat(int fd, struct stat *st)
{
    return (int)syscall(SYS_fstat, fd, st);
}

int fstatat(int dir, const char *path, struct stat *st, int flags)
{
    return (int)syscall(SYS_newfstatat, dir, path, st, flags);
}

int stat(const char *path, struct stat *st)
{
    return fstatat(AT_FDCWD, path, st, 0);
}

int lstat(const char *path, struct stat *st)
{
    return fstatat(AT_FDCWD, path, st, AT_SYMLINK_NOFOLLOW);
}

int mknod(const char *path, mode_t mode, dev_t device)
{
    return (int)syscall(SYS_mknodat, AT_FDCWD, path, mode, device);
}

/* glibc before 2.32 refuses AT_SYMLINK_NOFOLLOW. Closing an O_PATH descriptor drops no locks. */
int fchmodat(int dir, const char *path, mode_t mode, int flags)
{
    int fd = openat(dir, path, O_PATH | O_CLOEXEC | ((flags & AT_SYMLINK_NOFOLLOW) != 0 ? O_NOFOLLOW : 0));
    char name[32];
    struct stat st;
    int rc = -1;

    if (fd < 0) {
        return -1;
    }
    snprintf(name, sizeof name, "/proc/self/fd/%d", fd);
    if (fstat(fd, &st) == 0 && !S_ISLNK(st.st_mode)) {
        rc = chmod(name, mode);
    } else {
        errno = EOPNOTSUPP;
    }
    close(fd);
    return rc;
}
