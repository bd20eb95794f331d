/* The mode of a backup; see backup_mode.h. */
#include "cli/backup/backup_mode.h"

#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/xattr.h>

/* A file that has one uses its group bits as a mask for the users that it lists. */
#define ACL "system.posix_acl_access"

/* The bits that the group has on that file; none if it cannot reach it, or if that is in doubt. */
static mode_t bits_of_group(const char *file, gid_t group)
{
    char *path = realpath(file, NULL), *slash;
    struct stat st;
    bool sure = path != NULL && stat(path, &st) == 0 && st.st_gid == group &&
                getxattr(path, ACL, NULL, 0) < 0;
    mode_t bits = sure ? st.st_mode & (S_IRGRP | S_IWGRP) : 0;

    while (bits != 0 && (slash = strrchr(path, '/')) != path) {
        *slash = '\0';
        if (stat(path, &st) != 0 || getxattr(path, ACL, NULL, 0) >= 0 ||
            (st.st_mode & (st.st_gid == group ? S_IXGRP : S_IXOTH)) == 0) {
            bits = 0;
        }
    }
    free(path);
    return bits;
}

mode_t backup_mode(int fd, mode_t told, const char *replica)
{
    mode_t allowed = S_IRUSR | S_IWUSR, mask = umask(0);
    struct stat copy;

    umask(mask);
    if (replica != NULL && fstat(fd, &copy) == 0 && fgetxattr(fd, ACL, NULL, 0) < 0) {
        allowed |= bits_of_group(replica, copy.st_gid);
    }
    return told & allowed & ~mask;
}
