/* What the node's files let a user do; see user.h.
 *
 * Only root may ask the kernel in another user's name, so its rule (acl(5)) is repeated here. No
 * file is opened: closing a database would drop this process's locks. */
#include "daemon/base/user.h"

#include <errno.h>
#include <grp.h>
#include <pwd.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/base/db_name.h"
#include "lib/base/dirfile.h"
#include "lib/directory/nodefile.h"
#include "lib/base/perms.h"
#include "lib/directory/read_page.h"
#include "lib/worker/owner.h"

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
    struct perms p;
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
    if (perms_read(path, &p, &st) && p.n == PERMS_PLAIN && (st.st_mode & S_IWOTH) == 0) {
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

/* wanted: of MAY_READ, MAY_WRITE and MAY_ENTER. */
static bool allows(const struct user *u, const char *path, const struct stat *st, unsigned wanted)
{
    unsigned mask = (st->st_mode & S_IRWXG) >> 3;
    bool is_other = true;
    struct perms p;

    if (u->id == st->st_uid) {
        return (st->st_mode >> 6 & wanted) == wanted;
    }
    if (!perms_read(path, &p, &(struct stat){})) {
        return false;
    }
    for (const struct perm *e = p.of; e < p.of + p.n; e++) { /* with an empty mask, the kernel ignores the names */
        bool enough = (e->bits & mask & wanted) == wanted;
        bool by_group = (e->tag == PERM_OWN_GROUP && in_group(u, st->st_gid)) ||
                        (e->tag == PERM_GROUP && mask != 0 && in_group(u, e->id));

        if ((e->tag == PERM_USER && mask != 0 && e->id == u->id) || (by_group && enough)) {
            return enough;
        }
        is_other = is_other && !by_group;
    }
    return is_other && (st->st_mode & p.of[p.n - 1].bits & wanted) == wanted;
}

/* The node's group may, and whoever could make the file without the daemon. Being let in to read is not enough. */
static bool may_create(const struct user *u, const char *dir)
{
    char path[DIRFILE_PATH_BYTES];
    struct stat st;

    dirfile_path(dir, IDENTITY_FILE, path);
    return (stat(path, &st) == 0 && in_group(u, st.st_gid)) ||
           (stat(dir, &st) == 0 && (in_group(u, st.st_gid) || allows(u, dir, &st, MAY_WRITE)));
}

static enum role role_for_database(const struct user *u, const char *dir, const char *database)
{
    char path[DB_PATH_BYTES];
    struct stat st;

    db_path(path, dir, database, "");
    for (char *end = strchr(path + strlen(dir) + 1, '/'); end != NULL; end = strchr(end + 1, '/')) {
        *end = '\0';
        if (stat(path, &st) == 0 && S_ISDIR(st.st_mode) && !allows(u, path, &st, MAY_ENTER)) {
            return ROLE_MONITOR;
        }
        *end = '/';
    }
    if (stat(path, &st) != 0) {
        /* A lost file may have been closed, but -pos has its mode. */
        db_path(path, dir, database, "-pos");
        if (stat(path, &st) != 0) {
            return errno == ENOENT && may_create(u, dir) ? ROLE_WRITE : ROLE_MONITOR;
        }
    }
    return allows(u, path, &st, MAY_USE)    ? ROLE_WRITE
           : allows(u, path, &st, MAY_READ) ? ROLE_READ
                                            : ROLE_MONITOR;
}

/* The group is that of the directory, or of the files in it. What everybody may do gives nobody a
 * role. */
static bool is_of_group(const struct user *u, const char *dir, struct stat st)
{
    char path[DIRFILE_PATH_BYTES];

    if (!allows(u, dir, &st, MAY_ENTER)) {
        return false;
    }
    st.st_mode &= ~(mode_t)S_IRWXO;
    if (allows(u, dir, &st, MAY_ENTER)) {
        return true;
    }
    dirfile_path(dir, IDENTITY_FILE, path);
    return stat(path, &st) == 0 && in_group(u, st.st_gid) && allows(u, path, &st, MAY_READ);
}

void user_show_node(const char *dir)
{
    static const char *const files[] = {IDENTITY_FILE, PEERS_FILE, READ_PAGE_FILE, "flotilla.sock"};
    char path[DIRFILE_PATH_BYTES];
    struct perms p;
    struct stat st;

    for (size_t i = 0; i < sizeof files / sizeof *files && perms_read(dir, &p, &st) && p.n > PERMS_PLAIN; i++) {
        perms_to_readers(&p, MAY_ENTER);
        p.of[0].bits = MAY_USE;
        p.of[p.n - 1].bits = 0;
        dirfile_path(dir, files[i], path);
        if (stat(path, &st) == 0) {
            for (struct perm *e = p.of; e < p.of + p.n && S_ISSOCK(st.st_mode); e++) {
                e->bits = e->bits != 0 ? MAY_USE : 0;
            }
            p.group = st.st_gid;
            (void)perms_write(path, &p); /* else their commands do not find the node */
        }
    }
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
