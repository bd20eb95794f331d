/* What the node's files let a user do; see user.h.
 *
 * Only root may ask the kernel in another user's name, so its rule (acl(5)) is repeated here. No
 * file is opened: closing a database would drop this process's locks. */
#include "daemon/base/user.h"

#include <endian.h>
#include <errno.h>
#include <grp.h>
#include <linux/posix_acl.h>
#include <linux/posix_acl_xattr.h>
#include <pwd.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <unistd.h>

#include "core/db_name.h"
#include "core/dirfile.h"
#include "core/nodefile.h"
#include "daemon/base/owner.h"

#define ACL_ENTRIES_MAX 128 /* a longer list lets only the file's owner in */

/* ---- Who it is ------------------------------------------------------------------------------- */

bool user_is_ours(uid_t id)
{
    return id == 0 || id == geteuid() || id == owner_uid();
}

void user_find_groups(struct user *u)
{
    struct passwd entry, *found = NULL;
    char text[4096];
    int n = USER_GROUPS_MAX;

    u->n_groups = 0;
    if (getpwuid_r(u->id, &entry, text, sizeof text, &found) == 0 && found != NULL) {
        (void)getgrouplist(entry.pw_name, entry.pw_gid, u->groups, &n); /* as many as fit */
        u->n_groups = n < USER_GROUPS_MAX ? (unsigned)n : USER_GROUPS_MAX;
    }
}

bool user_of_socket(struct user *u, int fd, const char *dir)
{
    char path[DIRFILE_PATH_BYTES];
    struct ucred peer;
    struct stat st;
    socklen_t n = sizeof peer;

    if (getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &peer, &n) != 0) {
        return false;
    }
    u->id = peer.uid;
    u->at_socket = true;
    u->n_groups = 0;
    if (user_is_ours(u->id)) {
        return true;
    }
    n = (USER_GROUPS_MAX - 2) * sizeof u->groups[0];
    if (getsockopt(fd, SOL_SOCKET, SO_PEERGROUPS, u->groups, &n) == 0) {
        u->n_groups = n / sizeof u->groups[0];
    }
    u->groups[u->n_groups++] = peer.gid;
    /* The kernel has let this user connect. That proves the socket's group even where it cannot
     * be seen from here, as from another user namespace. */
    dirfile_path(dir, "flotilla.sock", path);
    if (stat(path, &st) == 0 && (st.st_mode & S_IWOTH) == 0) {
        u->groups[u->n_groups++] = st.st_gid;
    }
    return true;
}

/* ---- What a file allows ------------------------------------------------------------------------ */

static bool in_group(const struct user *u, gid_t group)
{
    for (unsigned i = 0; i < u->n_groups; i++) {
        if (u->groups[i] == group) {
            return true;
        }
    }
    return false;
}

/* wanted: of ACL_READ, ACL_WRITE and ACL_EXECUTE. */
static bool allows(const struct user *u, const char *path, const struct stat *st, unsigned wanted)
{
    struct
    {
        struct posix_acl_xattr_header head;
        struct posix_acl_xattr_entry entries[ACL_ENTRIES_MAX];
    } acl;
    unsigned mask = (st->st_mode & S_IRWXG) >> 3;
    bool is_other = true;
    ssize_t n;

    if (u->id == st->st_uid) {
        return (st->st_mode >> 6 & wanted) == wanted;
    }
    n = mask != 0 ? getxattr(path, "system.posix_acl_access", &acl, sizeof acl) : 0;
    if (n < 0 && errno == ERANGE) {
        return false;
    }
    if (n < (ssize_t)sizeof acl.head) {
        return ((in_group(u, st->st_gid) ? mask : st->st_mode) & wanted) == wanted;
    }
    for (size_t i = 0; i < ((size_t)n - sizeof acl.head) / sizeof acl.entries[0]; i++) {
        unsigned tag = le16toh(acl.entries[i].e_tag), id = le32toh(acl.entries[i].e_id);
        bool enough = (le16toh(acl.entries[i].e_perm) & mask & wanted) == wanted;
        bool by_group = (tag == ACL_GROUP_OBJ && in_group(u, st->st_gid)) ||
                        (tag == ACL_GROUP && in_group(u, id));

        if ((tag == ACL_USER && id == u->id) || (by_group && enough)) {
            return enough;
        }
        is_other = is_other && !by_group;
    }
    return is_other && (st->st_mode & wanted) == wanted;
}

static enum role role_for_database(const struct user *u, const char *dir, const char *database)
{
    char path[DB_PATH_BYTES];
    struct stat st;

    db_path(path, dir, database, "");
    for (char *end = strchr(path + strlen(dir) + 1, '/'); end != NULL; end = strchr(end + 1, '/')) {
        *end = '\0';
        if (stat(path, &st) == 0 && S_ISDIR(st.st_mode) && !allows(u, path, &st, ACL_EXECUTE)) {
            return ROLE_MONITOR;
        }
        *end = '/';
    }
    if (stat(path, &st) != 0) {
        /* The group may make databases. A lost file may have been closed, but -pos has its mode. */
        db_path(path, dir, database, "-pos");
        if (stat(path, &st) != 0) {
            return errno == ENOENT ? ROLE_WRITE : ROLE_MONITOR;
        }
    }
    return allows(u, path, &st, ACL_READ | ACL_WRITE) ? ROLE_WRITE
           : allows(u, path, &st, ACL_READ)           ? ROLE_READ
                                                      : ROLE_MONITOR;
}

/* The group is that of the directory, or of the files in it. What everybody may do gives nobody a
 * role. */
static bool is_of_group(const struct user *u, const char *dir, struct stat st)
{
    char path[DIRFILE_PATH_BYTES];

    if (!allows(u, dir, &st, ACL_EXECUTE)) {
        return false;
    }
    st.st_mode &= ~(mode_t)S_IRWXO;
    if (allows(u, dir, &st, ACL_EXECUTE)) {
        return true;
    }
    dirfile_path(dir, IDENTITY_FILE, path);
    return stat(path, &st) == 0 && in_group(u, st.st_gid) && allows(u, path, &st, ACL_READ);
}

enum role user_role(const struct user *u, const char *dir, const char *database)
{
    struct stat st;

    if (user_is_ours(u->id)) {
        return ROLE_ADMIN;
    }
    if (stat(dir, &st) != 0) {
        return ROLE_NONE;
    }
    if (u->id == st.st_uid) {
        return ROLE_ADMIN;
    }
    if (!u->at_socket && !is_of_group(u, dir, st)) {
        return ROLE_NONE;
    }
    return database[0] != '\0' ? role_for_database(u, dir, database) : ROLE_MONITOR;
}
