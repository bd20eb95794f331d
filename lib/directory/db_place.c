/* Where a database lies; see db_place.h. */
#include "lib/directory/db_place.h"

#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <unistd.h>

#include "lib/base/db_name.h"
#include "lib/base/dirfile.h"
#include "lib/base/error.h"
#include "lib/base/fileio.h"
#include "lib/directory/nodefile.h"
#include "lib/base/statx.h"

#define SQLITE_PATH_MAX 504 /* its unix VFS keeps room for "-journal" */
#define WALK_DESCRIPTORS 8

const char db_is_folder[] = "a folder has that name";
const char db_is_link[] = "a symbolic link has that name";

/* Where everybody may make files, as in /tmp, a stranger could have every program wait for a
 * daemon: there it counts only what root, this process's user or the directory's owner made. */
static bool may_have_made(uid_t owner, const struct stat *dir)
{
    return (dir->st_mode & S_IWOTH) == 0 || owner == 0 || owner == geteuid() ||
           owner == dir->st_uid;
}

static bool exists_in(const char *dir, int dir_n, const char *name)
{
    char path[PATH_MAX];
    struct stat file, in;
    int n = snprintf(path, sizeof path, "%.*s/%s", dir_n, dir, name);

    if (n <= 0 || (size_t)n >= sizeof path || lstat(path, &file) != 0) {
        return false;
    }
    path[dir_n > 0 ? dir_n : 1] = '\0';
    return stat(path, &in) != 0 || may_have_made(file.st_uid, &in);
}

static bool is_node(const char *dir, int dir_n)
{
    return exists_in(dir, dir_n, "flotilla.sock") || exists_in(dir, dir_n, IDENTITY_FILE);
}

const char *db_below_node(const char *path)
{
    for (int n = path != NULL ? (int)strlen(path) : 0; n-- > 0;) {
        if (path[n] == '/' && is_node(path, n)) {
            return path + n + 1;
        }
    }
    return NULL;
}

/* Cuts path behind its next folder, after putting back the cut at `at`. NULL: there is none. */
static char *next_folder(char *at)
{
    *at = '/';
    at = strchr(at + 1, '/');
    if (at != NULL) {
        *at = '\0';
    }
    return at;
}

#define KEY_MARK "user.flotilla.key"

void db_key_mark(int fd)
{
    (void)fsetxattr(fd, KEY_MARK, "", 0, 0);
}

enum maker { BY_NOBODY, BY_NODE, BY_USER };

/* A power loss can leave zeros in a file that the node has just made.
 * A marked key counts as nobody's, because the -pos or -fence beside it may still be a user's. */
static enum maker maker_of(const char *path, const char *suffix)
{
    static const char zeros[6];
    char name[DB_PATH_BYTES + 8], head[sizeof zeros] = {0};

    snprintf(name, sizeof name, "%s%s", path, suffix);
    if (read_start(name, O_NONBLOCK, head, sizeof head) <= 0 || memcmp(head, zeros, sizeof head) == 0 ||
        lgetxattr(name, KEY_MARK, nullptr, 0) == 0) {
        return BY_NOBODY;
    }
    return memcmp(head, "FLOPOS", sizeof head) == 0 || memcmp(head, "FLOFEN", sizeof head) == 0
               ? BY_NODE : BY_USER;
}

/* Beside a file of the node's, strange content is damage, and is repaired. */
const char *db_namesake(const char *path)
{
    static const char *const suffixes[] = {"-pos", "-fence", DATABASE_KEY_SUFFIX};
    const char *found = NULL;

    for (size_t i = 0; i < sizeof suffixes / sizeof suffixes[0]; i++) {
        enum maker maker = maker_of(path, suffixes[i]);

        if (maker == BY_NODE) {
            return NULL;
        }
        if (maker == BY_USER) {
            found = suffixes[i];
        }
    }
    return found;
}

bool db_has_position_file(const char *dir, const char *name)
{
    char path[DB_PATH_BYTES];

    db_path(path, dir, name, "");
    return db_inode(path, "-pos") != 0 &&
           (maker_of(path, "-pos") != BY_USER || maker_of(path, "-fence") == BY_NODE);
}

bool db_key_is_foreign(const char *key_path)
{
    struct stat st;

    return lstat(key_path, &st) == 0 && st.st_size != 0 && st.st_size != DB_KEY_BYTES;
}

const char *db_place_obstacle(const char *dir, const char *name)
{
    char path[DB_PATH_BYTES];
    struct stat st;

    db_path(path, dir, name, "");
    if (!db_name_is_plain(name) && strlen(path) > SQLITE_PATH_MAX) {
        return "its whole path is longer than SQLite allows";
    }
    for (char *at = next_folder(path + strlen(dir)); at != NULL; at = next_folder(at)) {
        if (lstat(path, &st) == 0 && !S_ISDIR(st.st_mode)) {
            return "a file or a symbolic link has the name of one of its folders";
        }
        if (is_node(path, (int)strlen(path))) {
            return "one of its folders is another node's directory";
        }
    }
    if (lstat(path, &st) != 0) {
        return NULL;
    }
    return S_ISDIR(st.st_mode) ? db_is_folder : S_ISLNK(st.st_mode) ? db_is_link : NULL;
}

static bool is_denied(const char *path)
{
    return eaccess(path, R_OK | W_OK) != 0 && errno == EACCES;
}

bool db_place_is_writable(const char *dir, const char *name)
{
    char path[DB_PATH_BYTES];

    db_path(path, dir, name, "");
    if (is_denied(path)) {
        return false;
    }
    *strrchr(path, '/') = '\0';
    return !is_denied(path);
}

bool db_make_folders(const char *dir, const char *name)
{
    char path[DB_PATH_BYTES];
    struct stat st;

    db_path(path, dir, name, "");
    for (char *at = next_folder(path + strlen(dir)); at != NULL; at = next_folder(at)) {
        if (lstat(path, &st) != 0) {
            if (dirfile_make_directory(path) == 0 ? sync_name(path) != FLO_OK : errno != EEXIST) {
                return false;
            }
        } else if (!S_ISDIR(st.st_mode)) {
            errno = ENOTDIR;
            return false;
        }
    }
    return true;
}

static int stop_at_file(const char *path, const struct stat *st, int type, struct FTW *walk)
{
    (void)path;
    (void)st;
    (void)walk;
    return type != FTW_D;
}

static int remove_folder(const char *path, const struct stat *st, int type, struct FTW *walk)
{
    (void)st;
    (void)type;
    (void)walk;
    return rmdir(path);
}

void db_remove_empty_folder(const char *dir, const char *name)
{
    char path[DB_PATH_BYTES];

    db_path(path, dir, name, "");
    if (db_place_obstacle(dir, name) == db_is_folder &&
        nftw(path, stop_at_file, WALK_DESCRIPTORS, FTW_PHYS) == 0) {
        (void)nftw(path, remove_folder, WALK_DESCRIPTORS, FTW_PHYS | FTW_DEPTH);
    }
}

static bool give_files(int folder, const char *file, const struct stat *node_dir)
{
    static const char *const suffixes[] = {"", "-wal", "-shm", "-journal"};
    char name[DB_PATH_BYTES];
    bool ok = true;

    for (size_t i = 0; ok && i < sizeof suffixes / sizeof suffixes[0]; i++) {
        snprintf(name, sizeof name, "%.*s%s", DB_NAME_MAX + 3, file, suffixes[i]);
        ok = dirfile_give_to_owner(folder, name, node_dir);
    }
    return ok;
}

/* The owner may replace a folder by a link meanwhile, so each is opened from the one above it. */
static bool give_path(int folder, char *path, const struct stat *node_dir)
{
    const char *name = strsep(&path, "/");
    int below;
    bool ok;

    if (path == NULL) {
        return give_files(folder, name, node_dir);
    }
    below = openat(folder, name, O_PATH | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (below < 0) {
        return errno == ENOENT;
    }
    ok = dirfile_give_to_owner(below, ".", node_dir) && give_path(below, path, node_dir);
    close(below);
    return ok;
}

bool db_give_to_owner(const char *dir, const char *name)
{
    char path[DB_NAME_MAX + 4];
    struct stat st;
    int fd;
    bool ok;

    if (geteuid() != 0 || stat(dir, &st) != 0 || st.st_uid == 0) {
        return true;
    }
    fd = open(dir, O_PATH | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0) {
        return false;
    }
    snprintf(path, sizeof path, "%s%s", db_label(name), db_ending(name));
    ok = fstat(fd, &st) == 0 && give_path(fd, path, &st);
    close(fd);
    return ok;
}

/* Not stat(): once its times were asked for, Linux makes the next write to a file update its inode.
 * Old sandboxes refuse statx(). */
uint64_t db_inode(const char *path, const char *suffix)
{
    char name[DB_PATH_BYTES + 8];
    struct statx x;
    struct stat st;

    snprintf(name, sizeof name, "%s%s", path, suffix);
    if (statx(AT_FDCWD, name, 0, STATX_INO, &x) == 0) {
        return x.stx_ino;
    }
    return errno != ENOENT && stat(name, &st) == 0 ? (uint64_t)st.st_ino : 0;
}

int db_stat(const char *path, struct stat *st)
{
    return fstatat(AT_FDCWD, path, st, AT_EMPTY_PATH);
}
