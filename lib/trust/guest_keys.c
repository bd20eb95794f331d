/* The keys for guests, as files; see guest_keys.h. */
#include "lib/trust/guest_keys.h"

#include <errno.h>
#include <fcntl.h>
#include <fts.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <sodium.h>

#include "lib/directory/db_place.h"
#include "lib/base/dirfile.h"
#include "lib/base/error.h"
#include "lib/base/fileio.h"
#include "lib/directory/nodefile.h"
#include "lib/base/perms.h"
#include "lib/format/posfile.h"
#include "lib/wire/secure.h"
#include "lib/wire/wire.h"

#define TEXT_BYTES (2 * SECRET_BYTES + 1)
#define ANY_GROUP ((gid_t)-1)

static_assert(TEXT_BYTES == DB_KEY_BYTES, "a key is told from users' files by its size");

/* ---- Databases ------------------------------------------------------------------------------- */

/* False if a folder keeps the file's group out. While a lost database is being written anew, its position file still
 * has its permissions. */
static bool find_perms(const char *dir, const char *database, struct perms *p)
{
    char path[DB_PATH_BYTES];
    struct perms folder;
    struct stat st;

    db_path(path, dir, database, "");
    if (!perms_read(path, p, &st)) {
        db_path(path, dir, database, "-pos");
        if (!perms_read(path, p, &st)) {
            return false;
        }
    }
    for (char *end; (end = strrchr(path + strlen(dir) + 1, '/')) != NULL;) {
        *end = '\0';
        if (!perms_read(path, &folder, &st) ||
            ((st.st_gid == p->group ? perms_of_whole_group(&folder) : st.st_mode) & MAY_ENTER) == 0) {
            return false;
        }
    }
    return true;
}

/* With an access control list, its writers need a key of its own: they may be others than the group. */
bool database_is_for_group(const char *dir, const char *database)
{
    char path[DIRFILE_PATH_BYTES];
    struct perms p;
    struct stat st;

    dirfile_path(dir, IDENTITY_FILE, path);
    return find_perms(dir, database, &p) && p.n == PERMS_PLAIN && (perms_of_whole_group(&p) & MAY_USE) == MAY_USE &&
           stat(path, &st) == 0 && st.st_gid == p.group;
}

/* For the database's writers. False: only its owner is one. */
static bool find_key_perms(const char *dir, const char *database, struct perms *p)
{
    if (!find_perms(dir, database, p)) {
        return false;
    }
    perms_to_readers(p, MAY_USE);
    p->of[0].bits = MAY_USE;
    p->of[p->n - 1].bits = 0;
    return p->of[p->n - 2].bits != 0; /* the mask, or else the group */
}

/* Users may have files that end in -pos or -key, too. */
static bool has_position_file(const char *dir, const char *name)
{
    char path[DB_PATH_BYTES];

    db_path(path, dir, name, "-pos");
    return db_name_is_plain(name) || posfile_is_one(path);
}

static bool is_set(const atomic_bool *flag)
{
    return flag != NULL && *flag;
}

/* Finds the next file that is a database's with this suffix. */
static bool next_name(FTS *tree, const char *dir, const char *suffix, const atomic_bool *stopping,
                      char name[DB_NAME_MAX + 1])
{
    FTSENT *e;

    /* Read first: glibc's fts_close() uses uninitialized memory if the tree was never read. */
    while (tree != NULL && (e = fts_read(tree)) != NULL && !is_set(stopping)) {
        const char *below = e->fts_path + strlen(dir) + (e->fts_level > 0);
        size_t n = e->fts_level > 0 ? db_side_file(below) : 0;
        char file[DB_NAME_MAX + 1];

        if (e->fts_info == FTS_D && e->fts_level == 1 && db_node_file(e->fts_name)) {
            (void)fts_set(tree, e, FTS_SKIP);
        } else if (e->fts_info != FTS_D && e->fts_info != FTS_DP && n > 0 && n <= DB_NAME_MAX &&
                   strcmp(below + n, suffix) == 0) {
            snprintf(file, sizeof file, "%.*s", (int)n, below);
            if (db_name_of_file(file, name) == NULL && has_position_file(dir, name)) {
                return true;
            }
        }
    }
    return false;
}

static FTS *open_tree(const char *dir)
{
    char *const roots[] = {(char *)dir, NULL};

    return fts_open(roots, FTS_PHYSICAL | FTS_COMFOLLOW | FTS_NOCHDIR | FTS_NOSTAT, NULL);
}

/* ---- One key --------------------------------------------------------------------------------- */

static bool is_there(const char *path, const char *text, struct perms wanted)
{
    char found[TEXT_BYTES + 1];
    struct perms p = {};
    struct stat st;
    int fd = open(path, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    bool same = fd >= 0 && perms_read(path, &p, &st) && read(fd, found, sizeof found) == TEXT_BYTES &&
                memcmp(found, text, TEXT_BYTES) == 0;

    if (fd >= 0) {
        close(fd);
    }
    sodium_memzero(found, sizeof found);
    p.group = wanted.group == ANY_GROUP ? ANY_GROUP : p.group;
    return same && perms_equal(&p, &wanted);
}

static bool set_owner(int fd, const char *dir, gid_t group)
{
    struct stat st;

    if (geteuid() == 0) {
        return stat(dir, &st) == 0 &&
               fchown(fd, st.st_uid, group != ANY_GROUP ? group : st.st_gid) == 0;
    }
    return group == ANY_GROUP || dirfile_give_group(fd, group);
}

/* A drop deletes the database's file and its fence before its key. */
static bool is_of_dropped_database(const char *key_path)
{
    char path[DIRFILE_PATH_BYTES];
    size_t n = db_side_file(key_path);

    snprintf(path, sizeof path, "%.*s", (int)n, key_path);
    return n > 0 && db_inode(path, "") == 0 && db_inode(path, "-fence") == 0;
}

/* The database may be dropped at any time. A key that stayed would keep its folder from being removed. */
static bool move_in(const char *from, const char *path)
{
    if (is_of_dropped_database(path)) {
        return unlink(from) == 0;
    }
    if (rename(from, path) != 0) {
        return false;
    }
    if (is_of_dropped_database(path)) {
        (void)unlink(path);
    }
    return true;
}

static int replace(const char *dir, const char *path, const char *text, struct perms p)
{
    char beside[DIRFILE_PATH_BYTES];
    struct stat st = {};
    int fd, saved;
    bool ok;

    dirfile_path(dir, GUEST_KEY_FILE ".XXXXXX", beside);
    fd = mkostemp(beside, O_CLOEXEC);
    if (fd < 0) {
        return FLO_IO;
    }
    db_key_mark(fd);
    ok = set_owner(fd, dir, p.group) && fstat(fd, &st) == 0;
    p.group = st.st_gid;
    ok = ok && perms_write(beside, &p) &&
         write_all(fd, text, TEXT_BYTES) == FLO_OK && fsync(fd) == 0 && move_in(beside, path);
    saved = errno;
    close(fd);
    if (!ok) {
        (void)unlink(beside);
    }
    errno = saved;
    return ok ? FLO_OK : FLO_IO;
}

static void to_text(const uint8_t key[SECRET_BYTES], char text[TEXT_BYTES])
{
    sodium_bin2hex(text, TEXT_BYTES, key, SECRET_BYTES);
    text[TEXT_BYTES - 1] = '\n';
}

static int put(const char *dir, const char *file, const uint8_t key[SECRET_BYTES], struct perms p)
{
    char path[DIRFILE_PATH_BYTES], text[TEXT_BYTES];
    int rc;

    dirfile_path(dir, file, path);
    to_text(key, text);
    rc = is_there(path, text, p) ? FLO_OK : replace(dir, path, text, p);
    sodium_memzero(text, sizeof text);
    return rc;
}

/* ---- All of them ----------------------------------------------------------------------------- */

/* for_group: no database needs a key of its own. */
static int update_for_databases(const char *dir, const uint8_t all[SECRET_BYTES], bool for_group,
                                const atomic_bool *stopping)
{
    char name[DB_NAME_MAX + 1], path[DB_PATH_BYTES], tag[ADDRESS_BYTES];
    uint8_t key[SECRET_BYTES];
    FTS *tree = open_tree(dir);
    int error = tree == NULL ? errno : 0;
    bool needs_key;
    struct perms p;

    while (next_name(tree, dir, for_group ? DATABASE_KEY_SUFFIX : "-pos", stopping, name)) {
        db_path(path, dir, name, DATABASE_KEY_SUFFIX);
        needs_key = !for_group && find_key_perms(dir, name, &p);
        if (db_key_is_foreign(path)) {
            error = needs_key ? EEXIST : error;
            continue;
        }
        if (!needs_key) {
            (void)unlink(path);
            continue;
        }
        secure_database_tag(name, tag);
        secret_for_database(all, tag, key);
        error = put(dir, path + strlen(dir) + 1, key, p) != FLO_OK ? errno : error;
    }
    if (tree != NULL) {
        fts_close(tree);
    }
    sodium_memzero(key, sizeof key);
    errno = error;
    return error == 0 ? FLO_OK : FLO_IO;
}

bool guest_keys_find_database(const char *given, char name[DB_NAME_MAX + 1])
{
    char dir[PATH_MAX], all[DIRFILE_PATH_BYTES], path[DB_PATH_BYTES];
    bool is_found = false;
    FTS *tree;

    dirfile_path(given, GUEST_KEY_FILE, all);
    if (access(all, R_OK) == 0 || errno != EACCES || realpath(given, dir) == NULL) {
        return false;
    }
    tree = open_tree(dir);
    while (!is_found && next_name(tree, dir, DATABASE_KEY_SUFFIX, NULL, name)) {
        db_path(path, dir, name, DATABASE_KEY_SUFFIX);
        is_found = access(path, R_OK) == 0;
    }
    if (tree != NULL) {
        fts_close(tree);
    }
    return is_found;
}

bool guest_keys_have_secret(const char *dir, const uint8_t secret[SECRET_BYTES], uint32_t node,
                            uint64_t identity)
{
    char path[DIRFILE_PATH_BYTES], text[TEXT_BYTES];
    uint8_t all[SECRET_BYTES];
    bool same;

    dirfile_path(dir, GUEST_KEY_FILE, path);
    secret_for_guests(secret, node, identity, all);
    to_text(all, text);
    same = is_there(path, text, perms_of_mode(0640, ANY_GROUP)) || is_there(path, text, perms_of_mode(0600, ANY_GROUP));
    sodium_memzero(all, sizeof all);
    sodium_memzero(text, sizeof text);
    return same;
}

int guest_keys_update(const char *given, const uint8_t secret[SECRET_BYTES], uint32_t node,
                      uint64_t identity, const atomic_bool *stopping)
{
    char dir[PATH_MAX], name[DB_NAME_MAX + 1];
    uint8_t all[SECRET_BYTES];
    FTS *tree = realpath(given, dir) != NULL ? open_tree(dir) : NULL;
    bool for_group = true;
    int rc, saved;

    if (tree == NULL) {
        return FLO_IO;
    }
    while (for_group && next_name(tree, dir, "-pos", stopping, name)) {
        for_group = database_is_for_group(dir, name);
    }
    fts_close(tree);
    if (is_set(stopping)) {
        return FLO_OK; /* for_group is not known */
    }
    secret_for_guests(secret, node, identity, all);
    rc = put(dir, GUEST_KEY_FILE, all, perms_of_mode(for_group ? 0640 : 0600, ANY_GROUP));
    rc = rc == FLO_OK ? update_for_databases(dir, all, for_group, stopping) : rc;
    saved = errno;
    sodium_memzero(all, sizeof all);
    errno = saved;
    return rc;
}
