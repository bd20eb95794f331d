/* Which operations on files concern a database; see file_op.h. */
#include "cli/run/file_op.h"

#include <errno.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <unistd.h>
#include <xxhash.h>

#include "lib/base/db_name.h"
#include "lib/directory/db_place.h"
#include "lib/base/plain_text.h"
#include "ext/run/run.h"

#define VANISHED_MAX (1u << 19) /* side files: those of 100,000 databases in one folder */

enum side { SIDE_WAL, SIDE_SHM, SIDE_POS, SIDE_FENCE, SIDE_KEY, SIDE_NONE };
static const char *const endings[SIDE_NONE] = {"-wal", "-shm", "-pos", "-fence", "-key"};

/* ---- What a file is ------------------------------------------------------------------------ */

static enum side side_of(const char *path)
{
    size_t n = db_side_file(path);
    enum side side = SIDE_WAL;

    while (side < SIDE_NONE && (n == 0 || strcmp(path + n, endings[side]) != 0)) {
        side++;
    }
    return side;
}

/* The database's path is the first n bytes of db. */
static bool exists(const char *db, size_t n, const char *ending)
{
    char path[DB_PATH_BYTES];

    return snprintf(path, sizeof path, "%.*s%s", (int)n, db, ending) < (int)sizeof path &&
           access(path, F_OK) == 0;
}

static bool is_replica(const char *db, size_t n)
{
    return exists(db, n, endings[SIDE_POS]) && exists(db, n, endings[SIDE_FENCE]);
}

bool file_may_be_database(const char *path)
{
    struct stat st;

    return lstat(path, &st) == 0 && S_ISREG(st.st_mode) && st.st_size > 0 &&
           st.st_size % PAGE_SIZE_LEAST == 0;
}

/* A journal that appears there would keep all readers out. */
static bool is_journal_of_replica(const char *path)
{
    size_t n = db_side_file(path);

    return n > 0 && strcmp(path + n, "-journal") == 0 && exists(path, n, "") && is_replica(path, n);
}

enum file_role file_role_of(const char *path)
{
    const char *file = db_below_node(path);
    char name[DB_NAME_MAX + 1];
    struct stat st;

    if (file == NULL) {
        return IS_UNRELATED;
    }
    if (lstat(path, &st) == 0 && !S_ISREG(st.st_mode)) {
        return S_ISDIR(st.st_mode) ? IS_FOLDER : IS_UNRELATED;
    }
    if (side_of(path) != SIDE_NONE) {
        size_t n = db_side_file(path);

        if (side_of(path) == SIDE_KEY && db_key_is_foreign(path)) {
            return IS_UNRELATED;
        }
        return exists(path, n, "") && is_replica(path, n) ? IS_SIDE_FILE : IS_UNRELATED;
    }
    if (db_name_of_file(file, name) != NULL) {
        return IS_UNRELATED;
    }
    if (is_replica(path, strlen(path))) {
        return IS_REPLICA;
    }
    return file_may_be_database(path) ? IS_CANDIDATE : IS_UNRELATED;
}

/* ---- Paths --------------------------------------------------------------------------------- */

/* In another mount namespace the same path may be another file. */
static bool real_path(const char *path, char real[PATH_MAX])
{
    struct stat theirs, ours;

    return stat(path, &theirs) == 0 && realpath(path, real) != NULL && stat(real, &ours) == 0 &&
           ours.st_dev == theirs.st_dev && ours.st_ino == theirs.st_ino;
}

bool file_resolve(char path[PATH_MAX], bool follows)
{
    char real[PATH_MAX], *slash = strrchr(path, '/');
    const char *name = slash != NULL ? slash + 1 : path, *folder = ".";
    size_t n;

    if (follows) {
        return real_path(path, real) && snprintf(path, PATH_MAX, "%s", real) > 0;
    }
    if (slash != NULL) {
        *slash = '\0';
        folder = slash == path ? "/" : path;
    }
    if (name[0] == '\0' || strcmp(name, ".") == 0 || strcmp(name, "..") == 0 ||
        !real_path(folder, real)) {
        return false;
    }
    n = strcmp(real, "/") == 0 ? 0 : strlen(real);
    return snprintf(real + n, PATH_MAX - n, "/%s", name) < (int)(PATH_MAX - n) &&
           snprintf(path, PATH_MAX, "%s", real) > 0;
}

static bool cut_last_slashes(char *path)
{
    size_t n = strlen(path), whole = n;

    while (n > 1 && path[n - 1] == '/') {
        path[--n] = '\0';
    }
    return n < whole;
}

/* ---- Side files that have gone with their database -------------------------------------------
 * A program that has listed a folder goes on to delete or rename each of them, and would stop at the
 * first one that is missing. So that succeeds, once for each. */

static _Atomic uint64_t vanished[VANISHED_MAX];
static _Atomic uint64_t n_vanished;

static uint64_t key_of(const char *db, size_t n, enum side side)
{
    return XXH64(db, n, side) | 1;
}

static bool take_vanished(const char *path)
{
    uint64_t key = key_of(path, db_side_file(path), side_of(path)), n = n_vanished;

    for (uint64_t back = 1; back <= n && back <= VANISHED_MAX; back++) {
        _Atomic uint64_t *slot = &vanished[(n - back) % VANISHED_MAX];

        if (*slot == key && atomic_exchange(slot, 0) == key) {
            return true;
        }
    }
    return false;
}

static int ask_agent(const struct file_op *op, const char *command)
{
    size_t n = strlen(op->from);
    bool was_there[SIDE_NONE];
    int rc;

    for (enum side side = SIDE_WAL; side < SIDE_NONE; side++) {
        was_there[side] = exists(op->from, n, endings[side]);
    }
    rc = file_op_spawn(op, command);
    for (enum side side = SIDE_WAL; side < SIDE_NONE && rc == 0; side++) {
        if (was_there[side]) {
            vanished[n_vanished++ % VANISHED_MAX] = key_of(op->from, n, side);
        }
    }
    return rc;
}

/* ---- Does it matter? ----------------------------------------------------------------------- */

/* A daemon that was started under `flotilla run` works on its own files. */
static bool is_daemon(pid_t pid)
{
    char link[32], path[DB_PATH_BYTES] = "";
    const char *name;

    snprintf(link, sizeof link, "/proc/%d/exe", (int)pid);
    name = readlink(link, path, sizeof path - 1) > 0 ? strrchr(path, '/') : NULL;
    return name != NULL &&
           (strcmp(name, "/flotillad") == 0 || strcmp(name, "/flotillad (deleted)") == 0);
}

static bool follows_links(const struct file_op *op)
{
    return op->verb == FILE_TRUNCATE || op->verb == FILE_READ ||
           (op->verb == FILE_OPEN && (op->flags & O_NOFOLLOW) == 0) ||
           (op->verb == FILE_LINK && (op->flags & AT_SYMLINK_FOLLOW) != 0);
}

/* A guest opens side files with O_RDWR, and the position file with O_WRONLY, too. */
static bool opens_to_overwrite(const struct file_op *op)
{
    return op->from_is == IS_REPLICA ||
           (op->from_is == IS_SIDE_FILE && (op->flags & O_ACCMODE) == O_WRONLY &&
            side_of(op->from) != SIDE_POS);
}

static bool brings_database(const struct file_op *op)
{
    return file_may_be_database(op->from) && db_below_node(op->to) != NULL;
}

static bool concerns_database(const struct file_op *op, const struct stat *from)
{
    bool is_ours = op->from_is != IS_UNRELATED && op->from_is != IS_FOLDER;

    switch (op->verb) {
        case FILE_UNLINK:
            return is_ours;
        case FILE_LINK:
            return is_ours || brings_database(op);
        case FILE_RMDIR:
            return op->from_is == IS_FOLDER && getxattr(op->from, FILE_OP_EMPTIED, NULL, 0) >= 0;
        case FILE_RENAME:
            return op->from_is != IS_UNRELATED || op->to_is != IS_UNRELATED || brings_database(op);
        case FILE_TRUNCATE:
            return is_ours && from->st_size != op->length &&
                   (op->length == 0 || op->from_is != IS_CANDIDATE);
        case FILE_READ:
            return op->from_is == IS_REPLICA;
        case FILE_OPEN:
            if ((op->flags & O_EXCL) != 0) { /* after EEXIST, tar deletes it and tries again */
                return op->from_is == IS_SIDE_FILE;
            }
            return is_ours &&
                   (from->st_size > 0 || op->from_is == IS_SIDE_FILE || (op->flags & O_APPEND) != 0) &&
                   ((op->flags & O_TRUNC) != 0 || opens_to_overwrite(op));
    }
    return false;
}

/* SQLite opens its own journal with none of these flags. */
static bool writes_journal(const struct file_op *op)
{
    return op->verb == FILE_OPEN && (op->flags & (O_WRONLY | O_TRUNC | O_APPEND)) != 0 &&
           is_journal_of_replica(op->from);
}

static bool missing_file_matters(struct file_op *op)
{
    return (op->verb == FILE_UNLINK || op->verb == FILE_RENAME) && n_vanished > 0 &&
           side_of(op->from) != SIDE_NONE && file_resolve(op->from, false) && take_vanished(op->from);
}

bool file_op_matters(struct file_op *op)
{
    bool must_be_folder = cut_last_slashes(op->from), follows = follows_links(op);
    struct stat st;

    must_be_folder = cut_last_slashes(op->to) || must_be_folder;
    if (writes_journal(op)) {
        op->from_is = IS_SIDE_FILE;
        return file_resolve(op->from, false) && db_below_node(op->from) != NULL;
    }
    if ((follows ? stat(op->from, &st) : lstat(op->from, &st)) != 0) {
        op->from_is = IS_SIDE_FILE;
        return missing_file_matters(op);
    }
    if ((must_be_folder && !S_ISDIR(st.st_mode)) || (follows && !S_ISREG(st.st_mode)) ||
        !file_resolve(op->from, follows) || (op->to[0] != '\0' && !file_resolve(op->to, false))) {
        return false;
    }
    op->from_is = file_role_of(op->from);
    op->to_is = file_role_of(op->to);
    if (op->to_is == IS_SIDE_FILE && access(op->to, F_OK) != 0) {
        op->to_is = IS_UNRELATED; /* a folder is being copied, and its position file came first */
    } else if (st.st_size > 0 && is_journal_of_replica(op->to) && db_below_node(op->to) != NULL) {
        op->to_is = IS_SIDE_FILE;
    }
    return concerns_database(op, &st) && !is_daemon(op->pid);
}

/* ---- Doing it ------------------------------------------------------------------------------ */

static void tell(const char *path, const char *text)
{
    char shown[DB_PATH_BYTES];

    snprintf(shown, sizeof shown, "%.*s", DB_PATH_BYTES - 1, path);
    plain_text(shown, '?');
    dprintf(STDERR_FILENO, "flotilla: %s: %s\n", shown, text);
}

static int refuse_side_file(const char *path)
{
    tell(path, "the node manages this file together with its database: delete, rename or replace only "
         "the database's own file. To copy a folder over another, move the target away first");
    return EPERM;
}

void file_op_kill_caller(const struct file_op *op)
{
    tell(op->from, "the operation may have taken effect, or a part of it. The program cannot be told "
         "that, so it is killed. See 'flotilla status --databases', and start it again");
    run_kill(op->pid);
}

int file_op_run(const struct file_op *op, const char *command)
{
    int rc;

    if (op->verb == FILE_OPEN && (op->flags & (O_TRUNC | O_EXCL)) == 0 && !writes_journal(op)) {
        return access(op->from, W_OK) == 0 ? FILE_OP_READ_ONLY : FILE_OP_GO_ON;
    }
    if (op->from_is == IS_SIDE_FILE) {
        bool goes_with_database = op->verb == FILE_UNLINK ||
                                  (op->verb == FILE_RENAME && (op->to_is == IS_UNRELATED ||
                                                               op->to_is == IS_SIDE_FILE));

        return goes_with_database ? 0 : refuse_side_file(op->from);
    }
    if (op->to_is == IS_SIDE_FILE) {
        return refuse_side_file(op->to);
    }
    rc = ask_agent(op, command);
    return rc == 0 && op->verb == FILE_OPEN ? FILE_OP_GO_ON : rc;
}
