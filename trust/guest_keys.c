/* The keys for guests, as files; see guest_keys.h. */
#include "trust/guest_keys.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <sodium.h>

#include "core/dirfile.h"
#include "core/error.h"
#include "core/nodefile.h"
#include "core/wire.h"

#define TEXT_BYTES (2 * SECRET_BYTES + 1)
#define GROUP_WRITES (S_IRGRP | S_IWGRP)
#define ANY_GROUP ((gid_t)-1)

/* ---- Databases ------------------------------------------------------------------------------- */

/* While a lost database is being written anew, its position file still has its mode. */
static bool group_writes(const char *dir, const char *database, gid_t *group)
{
    char path[DIRFILE_PATH_BYTES];
    struct stat st;

    snprintf(path, sizeof path, "%s/%s.db", dir, database);
    if (stat(path, &st) != 0) {
        snprintf(path, sizeof path, "%s/%s.db-pos", dir, database);
        if (stat(path, &st) != 0) {
            return false;
        }
    }
    *group = st.st_gid;
    return (st.st_mode & GROUP_WRITES) == GROUP_WRITES;
}

bool database_is_for_group(const char *dir, const char *database)
{
    char path[DIRFILE_PATH_BYTES];
    struct stat st;
    gid_t group;

    dirfile_path(dir, IDENTITY_FILE, path);
    return group_writes(dir, database, &group) && stat(path, &st) == 0 && st.st_gid == group;
}

/* Finds the next file that is a database's name with this suffix. */
static bool next_name(DIR *d, const char *suffix, char name[DB_NAME_MAX + 1])
{
    const struct dirent *e;

    while ((e = readdir(d)) != NULL) {
        int n = (int)strlen(e->d_name) - (int)strlen(suffix);

        if (n > 0 && n <= DB_NAME_MAX && strcmp(e->d_name + n, suffix) == 0) {
            snprintf(name, DB_NAME_MAX + 1, "%.*s", n, e->d_name);
            return true;
        }
    }
    rewinddir(d);
    return false;
}

/* ---- One key --------------------------------------------------------------------------------- */

static bool is_there(const char *path, const char *text, mode_t mode, gid_t group)
{
    char found[TEXT_BYTES + 1];
    struct stat st;
    int fd = open(path, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    bool same = fd >= 0 && fstat(fd, &st) == 0 && (st.st_mode & 0777) == mode &&
                (group == ANY_GROUP || st.st_gid == group) &&
                read(fd, found, sizeof found) == TEXT_BYTES && memcmp(found, text, TEXT_BYTES) == 0;

    if (fd >= 0) {
        close(fd);
    }
    sodium_memzero(found, sizeof found);
    return same;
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

static int replace(const char *dir, const char *path, const char *text, mode_t mode, gid_t group)
{
    char beside[DIRFILE_PATH_BYTES];
    int fd, saved;
    bool ok;

    dirfile_path(dir, GUEST_KEY_FILE ".XXXXXX", beside);
    fd = mkostemp(beside, O_CLOEXEC);
    if (fd < 0) {
        return FLO_IO;
    }
    ok = set_owner(fd, dir, group) && fchmod(fd, mode) == 0 &&
         write(fd, text, TEXT_BYTES) == TEXT_BYTES && fsync(fd) == 0 && rename(beside, path) == 0;
    saved = errno;
    close(fd);
    if (!ok) {
        (void)unlink(beside);
    }
    errno = saved;
    return ok ? FLO_OK : FLO_IO;
}

static int put(const char *dir, const char *file, const uint8_t key[SECRET_BYTES], mode_t mode,
               gid_t group)
{
    char path[DIRFILE_PATH_BYTES], text[TEXT_BYTES];
    int rc;

    dirfile_path(dir, file, path);
    sodium_bin2hex(text, sizeof text, key, SECRET_BYTES);
    text[TEXT_BYTES - 1] = '\n';
    rc = is_there(path, text, mode, group) ? FLO_OK : replace(dir, path, text, mode, group);
    sodium_memzero(text, sizeof text);
    return rc;
}

/* ---- All of them ----------------------------------------------------------------------------- */

static int put_for_databases(DIR *d, const char *dir, const uint8_t all[SECRET_BYTES])
{
    char name[DB_NAME_MAX + 1], file[DB_NAME_MAX + 16];
    uint8_t key[SECRET_BYTES];
    int error = 0;
    gid_t group;

    while (next_name(d, ".db-pos", name)) {
        if (group_writes(dir, name, &group)) {
            snprintf(file, sizeof file, "%s" DATABASE_KEY_SUFFIX, name);
            secret_for_database(all, name, key);
            error = put(dir, file, key, 0640, group) != FLO_OK ? errno : error;
        }
    }
    sodium_memzero(key, sizeof key);
    errno = error;
    return error == 0 ? FLO_OK : FLO_IO;
}

int guest_keys_update(const char *dir, const uint8_t secret[SECRET_BYTES], uint32_t node,
                      uint64_t identity)
{
    char name[DB_NAME_MAX + 1], file[DB_NAME_MAX + 16];
    uint8_t all[SECRET_BYTES];
    DIR *d = opendir(dir);
    bool for_group = true;
    gid_t group;
    int rc, saved;

    if (d == NULL) {
        return FLO_IO;
    }
    while (next_name(d, ".db-pos", name)) {
        for_group = for_group && database_is_for_group(dir, name);
    }
    while (next_name(d, DATABASE_KEY_SUFFIX, name)) {
        if (for_group || !group_writes(dir, name, &group)) {
            snprintf(file, sizeof file, "%s" DATABASE_KEY_SUFFIX, name);
            (void)unlinkat(dirfd(d), file, 0);
        }
    }
    secret_for_guests(secret, node, identity, all);
    rc = put(dir, GUEST_KEY_FILE, all, for_group ? 0640 : 0600, ANY_GROUP);
    if (rc == FLO_OK && !for_group) {
        rc = put_for_databases(d, dir, all);
    }
    saved = errno;
    sodium_memzero(all, sizeof all);
    closedir(d);
    errno = saved;
    return rc;
}
