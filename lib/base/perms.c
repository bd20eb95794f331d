/* See perms.h. */
#include "lib/base/perms.h"

#include <endian.h>
#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/xattr.h>
#include <unistd.h>

#define ACL_NAME "system.posix_acl_access"
#define ACL_VERSION 2

struct stored_acl
{
    uint32_t version;
    struct perm of[PERMS_MAX];
};

/* From or to little-endian. */
static void convert(struct perm *to, const struct perm *from, uint32_t n)
{
    for (uint32_t i = 0; i < n; i++) {
        to[i] = (struct perm){htole16(from[i].tag), htole16(from[i].bits), htole32(from[i].id)};
    }
}

struct perms perms_of_mode(mode_t mode, gid_t group)
{
    return (struct perms){group, PERMS_PLAIN, {{PERM_OWNER, mode >> 6 & 7, UINT32_MAX},
                                               {PERM_OWN_GROUP, mode >> 3 & 7, UINT32_MAX},
                                               {PERM_OTHER, mode & 7, UINT32_MAX}}};
}

bool perms_read(const char *path, struct perms *p, struct stat *st)
{
    struct stored_acl acl;
    ssize_t n;

    if (stat(path, st) != 0) {
        return false;
    }
    n = getxattr(path, ACL_NAME, &acl, sizeof acl);
    *p = perms_of_mode(st->st_mode & (n < 0 && errno == ERANGE ? S_IRWXU : 0777), st->st_gid);
    if (n > (ssize_t)sizeof acl.version) {
        p->n = (uint32_t)((size_t)n / sizeof acl.of[0]);
        convert(p->of, acl.of, p->n);
    }
    return true;
}

bool perms_write(const char *path, struct perms *p)
{
    struct stored_acl acl = {.version = htole32(ACL_VERSION)};
    struct perms old;
    struct stat st;
    bool has_group;

    if (lstat(path, &st) != 0 || !(S_ISREG(st.st_mode) || S_ISSOCK(st.st_mode)) || !perms_read(path, &old, &st)) {
        return true;
    }
    if (old.group != p->group || (st.st_mode & S_ISVTX) != 0) {
        (void)fchmodat(AT_FDCWD, path, st.st_mode & S_IRWXU, AT_SYMLINK_NOFOLLOW);
    } else if (perms_equal(&old, p)) {
        return true;
    }
    has_group = old.group == p->group || lchown(path, (uid_t)-1, p->group) == 0;
    for (uint32_t i = 0; i < p->n && !has_group; i++) {
        p->of[i].bits = (p->of[i].tag & (PERM_OWN_GROUP | PERM_OTHER)) != 0 ? 0 : p->of[i].bits;
        p->group = old.group;
    }
    convert(acl.of, p->of, p->n);
    if (lsetxattr(path, ACL_NAME, &acl, sizeof acl.version + p->n * sizeof acl.of[0], 0) != 0) {
        bool is_plain = p->n == PERMS_PLAIN; /* a file system without lists takes only that */
        mode_t mode = p->of[0].bits << 6 | perms_of_whole_group(p) << 3 | (is_plain ? p->of[2].bits : 0);

        has_group = fchmodat(AT_FDCWD, path, mode, AT_SYMLINK_NOFOLLOW) == 0 && has_group && is_plain;
        (void)perms_read(path, p, &st);
    }
    return has_group;
}

bool perms_equal(const struct perms *a, const struct perms *b)
{
    return a->n == b->n && memcmp(a, b, perms_bytes(a)) == 0;
}

unsigned perms_of_whole_group(const struct perms *p)
{
    unsigned bits = MAY_USE | MAY_ENTER;

    for (uint32_t i = 1; i + 1 < p->n; i++) {
        bits &= p->of[i].bits;
    }
    return bits;
}

void perms_to_readers(struct perms *p, unsigned needed)
{
    for (uint32_t i = 1; i < p->n; i++) {
        p->of[i].bits = (p->of[i].bits & needed) == needed ? MAY_READ : 0;
    }
}
