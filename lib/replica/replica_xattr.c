/* The mark on a replica's database file; see replica_xattr.h. */
#include "lib/replica/replica_xattr.h"

#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/xattr.h>

#include "lib/base/statx.h"

#define NAME "user.flotilla"
#define TEXT_BYTES 40

static bool text_of(const char *path, char text[TEXT_BYTES])
{
    struct stat st;

    if (stat(path, &st) != 0) {
        return false;
    }
    snprintf(text, TEXT_BYTES, "replica %" PRIu64, (uint64_t)st.st_ino);
    return true;
}

bool replica_xattr_set(const char *path)
{
    char text[TEXT_BYTES];

    return text_of(path, text) && setxattr(path, NAME, text, strlen(text), 0) == 0;
}

void replica_xattr_remove(const char *path)
{
    (void)removexattr(path, NAME); /* there may be none */
}

bool replica_xattr_has(const char *path)
{
    char found[TEXT_BYTES], text[TEXT_BYTES];
    ssize_t n = getxattr(path, NAME, found, sizeof found);

    return n > 0 && text_of(path, text) && (size_t)n == strlen(text) &&
           memcmp(found, text, (size_t)n) == 0;
}

/* Linux before 5.8 does not tell what is mounted: then it is taken to be. */
static bool is_mounted_alone(const struct statx *st)
{
    return (st->stx_attributes_mask & STATX_ATTR_MOUNT_ROOT) == 0 ||
           (st->stx_attributes & STATX_ATTR_MOUNT_ROOT) != 0;
}

bool replica_xattr_astray(const char *path)
{
    struct statx st;

    return replica_xattr_has(path) && statx(AT_FDCWD, path, 0, STATX_NLINK, &st) == 0 &&
           (st.stx_nlink > 1 || is_mounted_alone(&st));
}
