/* Whose files the command believes; see trusted.h. */
#include "cli/base/trusted.h"

#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <pwd.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cli/base/cli.h"

bool trusted_user(uid_t user)
{
    return user == geteuid() || user == 0;
}

/* Many systems give each user a group of the same name, and a umask that lets it write. */
static bool group_is_private(const struct stat *st)
{
    const struct passwd *user = getpwuid(st->st_uid);
    const struct group *group = getgrgid(st->st_gid);

    return user != NULL && group != NULL && user->pw_gid == st->st_gid &&
           strcmp(user->pw_name, group->gr_name) == 0 && group->gr_mem[0] == NULL;
}

/* In a sticky directory, such as /tmp, they can only add files, which then belong to them. */
static bool others_can_change(const struct stat *st)
{
    if (S_ISLNK(st->st_mode) || (S_ISDIR(st->st_mode) && (st->st_mode & S_ISVTX) != 0)) {
        return false;
    }
    return (st->st_mode & S_IWOTH) != 0 || ((st->st_mode & S_IWGRP) != 0 && !group_is_private(st));
}

bool trusted_with_code(int fd)
{
    struct stat st;

    return fstat(fd, &st) == 0 && trusted_user(st.st_uid) && !others_can_change(&st);
}

static bool is_ours_alone(const char *path, const struct stat *st, const char *option)
{
    if (!trusted_user(st->st_uid)) {
        complain("%s belongs to another user (uid %u), and is not used unless you choose it: if you "
                 "trust that user, name it with %s", path, (unsigned)st->st_uid, option);
        return false;
    }
    if (others_can_change(st)) {
        complain("other users can change %s, so it is not used unless you choose it: run chmod go-w "
                 "%s, or name it with %s", path, path, option);
        return false;
    }
    return true;
}

static bool is_installed(const struct stat *dir)
{
    struct stat st;

    return stat(INSTALLED_DIR, &st) == 0 && st.st_dev == dir->st_dev && st.st_ino == dir->st_ino;
}

bool trusted_directory(const char *dir, const char *option)
{
    struct stat link, st;

    if (lstat(dir, &link) != 0 || stat(dir, &st) != 0) {
        complain("%s: %s", dir, strerror(errno));
        return false;
    }
    return option == NULL || is_installed(&st) ||
           (is_ours_alone(dir, &link, option) && is_ours_alone(dir, &st, option));
}

static bool is_trusted(int fd, const char *path, const char *dir, const char *option)
{
    struct stat file, in;

    if (fstat(fd, &file) != 0 || stat(dir, &in) != 0) {
        complain("%s: %s", path, strerror(errno));
        return false;
    }
    if (!trusted_user(file.st_uid) && file.st_uid != in.st_uid) {
        complain("%s: it belongs to another user (uid %u), and is not used: remove it, or if you "
                 "trust it, make it yours with chown", path, (unsigned)file.st_uid);
        return false;
    }
    return option == NULL || is_installed(&in) ||
           (is_ours_alone(path, &file, option) && trusted_directory(dir, option));
}

int trusted_open(const char *path, const char *option)
{
    /* A FIFO that somebody planted must not make a search wait. */
    int fd = open(path, O_RDONLY | O_CLOEXEC | (option != NULL ? O_NONBLOCK : 0));
    char *dir = directory_of(path);

    if (fd < 0) {
        complain("%s: %s%s", path, strerror(errno), errno == EACCES ? "; run this with sudo" : "");
    } else if (!is_trusted(fd, path, dir, option)) {
        close(fd);
        fd = -1;
    }
    free(dir);
    return fd;
}
