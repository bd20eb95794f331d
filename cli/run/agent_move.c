/* Renaming; see agent.h.
 *
 *   from          to
 *   replicated    below a node   committed under the new name, then dropped
 *   replicated    elsewhere      copied beside the new name, renamed to it, then dropped
 *   a database    replicated     committed under the new name, then deleted
 *   other file    replicated     the database is dropped, then the file is renamed
 *   a database    a new name     renamed, and adopted
 *   a folder                     entry by entry; after a failure, all are moved back
 *
 * A transaction cannot change the page size, leave a file of 0 bytes, or spare a hard link to the old
 * file. For these, the database under the new name is dropped first. */
#include <dirent.h>
#include <errno.h>
#include <ftw.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cli/base/cli.h"
#include "cli/base/files.h"
#include "cli/backup/import.h"
#include "lib/directory/db_place.h"
#include "lib/base/error.h"
#include "lib/base/fileio.h"
#include "lib/directory/newfile.h"
#include "lib/replica/replica.h"
#include "lib/dialect/dialect.h"
#include "cli/run/agent.h"

#define WALK_DESCRIPTORS 16
#define PASSES_MAX 5 /* over a folder that is renamed */

/* ---- The content --------------------------------------------------------------------------- */

static int sqlite_failed(sqlite3 *db, const char *path, int rc)
{
    char why[256];
    int error = EIO;

    if ((rc & 0xff) == SQLITE_BUSY) {
        error = EBUSY;
    } else if ((rc & 0xff) == SQLITE_FULL) {
        error = ENOSPC;
    }
    (void)query(db, "SELECT last_error FROM flotilla_client WHERE last_error <> ''", why, sizeof why);
    return agent_refuse(error, path, why[0] != '\0' ? why : sqlite3_errstr(rc));
}

/* The extension refuses a file that cannot be replicated under its present name. */
static const char *vfs_for(const char *path)
{
    const char *file = db_below_node(path);
    char name[DB_NAME_MAX + 1];

    return file != NULL && db_name_of_file(file, name) != NULL ? REPLICA_VFS : NULL;
}

/* The caller closes *db in any case. */
static int open_database(const char *path, sqlite3 **db, uint32_t *page_size)
{
    uint32_t version;

    if (!file_check_beside(path)) {
        return EACCES;
    }
    if (sqlite3_open_v2(path, db, SQLITE_OPEN_READWRITE | SQLITE_OPEN_NOFOLLOW, vfs_for(path)) != SQLITE_OK ||
        sqlite3_busy_timeout(*db, AGENT_LOCK_MS) != SQLITE_OK ||
        !query_number(*db, "PRAGMA schema_version", &version) ||
        !query_number(*db, "PRAGMA page_size", page_size)) {
        return sqlite_failed(*db, path, sqlite3_errcode(*db));
    }
    return 0;
}

static bool has_content(const char *path)
{
    uint32_t page_size, n_pages = 0;
    sqlite3 *db = NULL;
    bool is_known = open_database(path, &db, &page_size) == 0 && dialect_read_schema(db, NULL) == SQLITE_OK &&
                    query_number(db, "PRAGMA page_count", &n_pages);

    sqlite3_close(db);
    return !is_known || n_pages > 1;
}

static int name_is_taken(const char *path)
{
    return agent_refuse(EEXIST, path, "another program has just made this database");
}

/* Replaces the content at path in one transaction. A step of 0 pages begins that, so whatever another
 * program commits to a new database is either seen after it, or makes the transaction fail. */
static int copy(sqlite3 *source, const char *path, bool is_new)
{
    sqlite3 *db = NULL;
    uint32_t page_size;
    int rc = open_database(path, &db, &page_size);

    if (rc == 0) {
        sqlite3_backup *b = sqlite3_backup_init(db, "main", source, "main");
        int step = b != NULL ? sqlite3_backup_step(b, 0) : sqlite3_errcode(db);

        if (step == SQLITE_OK && is_new && has_content(path)) {
            rc = name_is_taken(path);
        } else if (step == SQLITE_OK) {
            step = sqlite3_backup_step(b, -1);
        }
        (void)sqlite3_backup_finish(b); /* it repeats the step's error */
        if (rc == 0 && step != SQLITE_DONE) {
            rc = sqlite_failed(db, path, step);
        }
    }
    sqlite3_close(db);
    return rc;
}

/* Syncs the copy, because the cluster drops the database next. source: NULL for an empty file. */
static int copy_out(sqlite3 *source, const char *to, struct perms perms)
{
    char *folder = directory_of(to), *part = format("%s/.flotilla-XXXXXX", folder);
    int fd = mkostemp(part, O_CLOEXEC), rc = fd >= 0 ? 0 : errno;

    if (rc == 0 && source != NULL) {
        rc = copy(source, part, false);
    }
    (void)perms_write(part, &perms); /* where it fails, fewer may use the file */
    if (rc == 0 && (fsync(fd) != 0 || rename(part, to) != 0)) {
        rc = errno;
    }
    if (rc == 0) {
        rc = sync_path(folder) == FLO_OK ? 0 : errno;
    } else if (fd >= 0) {
        unlink(part);
    }
    close(fd);
    free(part);
    free(folder);
    return rc;
}

/* On all nodes, before any content arrives. */
static bool inherit(const struct place *from, const struct place *to)
{
    return from == NULL || !from->is_locked || strcmp(from->dir, to->dir) != 0 ||
           import_inherit(to->dir, to->name, WIRE_LIKE_MOVED, from->name, IMPORT_TIMEOUT_S);
}

static int copy_to_new_name(sqlite3 *source, const struct place *from, struct place *to, uid_t owner, struct perms like)
{
    struct stat st;
    int rc;

    if (lstat(to->path, &st) == 0 && (!S_ISREG(st.st_mode) || st.st_size > 0)) {
        if (file_role_of(to->path) == IS_REPLICA) {
            return name_is_taken(to->path);
        }
        if (unlink(to->path) != 0) {
            return errno;
        }
    }
    rc = inherit(from, to) ? place_make_file(to, owner, like) : EIO;
    if (rc != 0 || source == NULL) {
        return rc;
    }
    rc = copy(source, to->path, true);
    if (rc != 0 && rc != EEXIST && place_lock(to) == 0 && to->txid <= 1 && !has_content(to->path)) {
        bool had_changed = agent_has_changed;

        (void)(to->is_locked ? place_drop(to) : unlink(to->path));
        agent_has_changed = had_changed; /* that was only the agent's own empty database */
    }
    return rc;
}

/* The database keeps its own permissions, as far as the other one's allow. */
static int copy_over(sqlite3 *source, uint32_t page_size, const struct place *from, struct place *to)
{
    uint32_t old_page_size = 0;
    sqlite3 *db = NULL;
    struct perms perms;
    struct stat st;
    int rc;

    if (!inherit(from, to)) {
        return EIO;
    }
    rc = perms_read(to->path, &perms, &st) ? open_database(to->path, &db, &old_page_size) : errno;
    sqlite3_close(db);
    if (rc == 0) {
        rc = place_keep(to);
    }
    if (rc != 0) {
        return rc;
    }
    if (page_size == old_page_size && st.st_nlink == 1) {
        place_unlock(to);
        return copy(source, to->path, false);
    }
    rc = place_drop(to);
    to->txid = 0;
    return rc == 0 ? copy_to_new_name(source, NULL, to, st.st_uid, perms) : rc;
}

/* ---- A file -------------------------------------------------------------------------------- */

static int move_database(struct place *from, struct place *to)
{
    sqlite3 *source = NULL;
    uint32_t page_size = 0;
    struct perms perms;
    struct stat st;
    int rc = perms_read(from->path, &perms, &st) ? 0 : errno;

    if (to->obstacle != NULL) {
        return agent_refuse(EPERM, to->path, to->obstacle);
    }
    if (rc == 0 && (!from->is_locked || from->txid > 0)) {
        rc = open_database(from->path, &source, &page_size);
    }
    if (rc == 0 && !from->is_locked && source_is_cut(source)) {
        rc = agent_refuse(EIO, from->path, SOURCE_CUT);
    }
    if (rc == 0 && to->is_locked) {
        rc = copy_over(source, page_size, from, to);
    } else if (rc == 0 && to->dir[0] != '\0') {
        rc = copy_to_new_name(source, from, to, st.st_uid, perms);
    } else if (rc == 0) {
        rc = copy_out(source, to->path, perms);
    }
    sqlite3_close(source);
    if (rc != 0) {
        return rc;
    }
    agent_has_changed = true;
    if (from->is_locked) {
        rc = place_drop(from);
    } else if (unlink(from->path) != 0) {
        rc = errno;
    }
    if (rc != 0) {
        complain("%s has the content of %s, which could not be removed", to->path, from->path);
    }
    return rc;
}

static int check_folder_of(const char *path)
{
    char *folder = directory_of(path);
    int rc = access(folder, W_OK) == 0 ? 0 : errno;

    free(folder);
    return rc;
}

static int move_other_file(struct place *from, struct place *to, int flags)
{
    int rc = check_folder_of(to->path);

    if (rc == 0 && to->is_locked) {
        rc = place_keep(to);
        rc = rc == 0 ? place_drop(to) : rc;
    }
    if (rc != 0) {
        return rc;
    }
    if (renameat2(AT_FDCWD, from->path, AT_FDCWD, to->path, (unsigned)flags) != 0) {
        return errno;
    }
    place_await_adoption(to);
    return 0;
}

static bool has_beside(const char *path, const char *suffix)
{
    char *name = format("%s%s", path, suffix);
    struct stat st;
    bool has = stat(name, &st) == 0 && st.st_size > 0;

    free(name);
    return has;
}

/* rsync writes each file as .NAME.XXXXXX, and then renames it. */
static bool is_from_rsync(const char *from, const char *to)
{
    const char *name = strrchr(to, '/') + 1;
    char *stem = format("%.*s.%s.", (int)(name - to), to, name);
    bool is = strncmp(from, stem, strlen(stem)) == 0 && strlen(from) == strlen(stem) + strlen("XXXXXX");

    free(stem);
    return is;
}

/* Adopting such a file at once would part it from its WAL or journal. So it is treated like a copy. */
static bool side_files_follow(const char *from, const char *to)
{
    if (db_below_node(from) == NULL) {
        return has_beside(from, "-wal") || has_beside(from, "-journal");
    }
    return file_role_of(from) == IS_CANDIDATE && is_from_rsync(from, to);
}

/* The locks are taken in the order of the paths, so that two renames do not wait for each other. */
static int move_file(const char *from_path, const char *to_path, const struct stat *st, int flags)
{
    bool is_ascending = strcmp(from_path, to_path) < 0;
    bool is_database = S_ISREG(st->st_mode) && newfile_is_database(from_path);
    struct place from, to;
    int rc;

    place_init(&from, from_path);
    place_init(&to, to_path);
    rc = file_role_of(from_path) == IS_REPLICA ? place_catch_up(&from) : 0;
    if (rc == 0 && is_database) {
        rc = place_catch_up(&to);
    }
    if (rc == 0) {
        rc = place_lock(is_ascending ? &from : &to);
    }
    if (rc == 0) {
        rc = place_lock(is_ascending ? &to : &from);
    }
    if (rc == 0 && !from.is_locked) {
        rc = access(from_path, F_OK) != 0 && S_ISREG(st->st_mode) ? errno : check_folder_of(from_path);
    }
    if (rc == 0 && to.is_locked && (flags & RENAME_NOREPLACE) != 0) {
        rc = EEXIST;
    }
    if (rc == 0) {
        rc = from.is_locked || (to.is_locked && is_database) ? move_database(&from, &to)
                                                             : move_other_file(&from, &to, flags);
    }
    place_close(&to);
    place_close(&from);
    return rc;
}

/* ---- A folder ------------------------------------------------------------------------------ */

static int stop_at_database(const char *path, const struct stat *st, int type, struct FTW *walk)
{
    enum file_role role = file_role_of(path);

    (void)st;
    (void)walk;
    return type == FTW_DNR || role == IS_REPLICA || (role == IS_CANDIDATE && newfile_is_database(path));
}

/* True also if that cannot be seen. */
static bool has_database(const char *path)
{
    return file_role_of(path) != IS_UNRELATED &&
           nftw(path, stop_at_database, WALK_DESCRIPTORS, FTW_PHYS) != 0;
}

static int is_entry(const struct dirent *e)
{
    return strcmp(e->d_name, ".") != 0 && strcmp(e->d_name, "..") != 0;
}

/* A listing can have the side files of a database that is just arriving, but not its own file. The
 * next pass moves them together. */
static int move_entry(const char *from, const char *to)
{
    size_t n = db_side_file(from);
    int rc = 0;

    if (n > 0) {
        char *database = format("%.*s", (int)n, from);
        struct place p;

        place_init(&p, database);
        rc = place_catch_up(&p);
        place_close(&p);
        free(database);
    }
    return rc != 0 || file_role_of(from) == IS_SIDE_FILE ? rc : agent_move(from, to, RENAME_NOREPLACE);
}

/* Sorted, a database comes before its side files, which go with it. */
static int move_entries(const char *from, const char *to)
{
    struct dirent **entries = NULL;
    int n = scandir(from, &entries, is_entry, alphasort), rc = n >= 0 ? 0 : errno;

    for (int i = 0; i < n; i++) {
        char *old = format("%s/%s", from, entries[i]->d_name);
        char *new = format("%s/%s", to, entries[i]->d_name);
        struct stat st;

        if (rc == 0 && lstat(old, &st) == 0) {
            rc = move_entry(old, new);
        }
        free(new);
        free(old);
        free(entries[i]);
    }
    free(entries);
    return rc;
}

/* Databases arrive meanwhile if this node was behind. */
static int empty_into(const char *from, const char *to)
{
    for (int i = 0; i < PASSES_MAX; i++) {
        int rc = move_entries(from, to);
        bool is_known;

        if (rc == 0) {
            rc = place_catch_up_folder(from, &is_known);
        }
        if (rc != 0) {
            return rc;
        }
        rc = place_remove_folder(from);
        if (rc != ENOTEMPTY) {
            return rc;
        }
    }
    return agent_refuse(EBUSY, from, "new files keep appearing in it: try again later");
}

static bool is_inside(const char *path, const char *folder)
{
    size_t n = strlen(folder);

    return strncmp(path, folder, n) == 0 && (path[n] == '/' || path[n] == '\0');
}

static bool caller_is_inside(const char *folder)
{
    char link[32], path[PATH_MAX] = "";

    snprintf(link, sizeof link, "/proc/%d/cwd", (int)agent_op.pid);
    return readlink(link, path, sizeof path - 1) > 0 && is_inside(path, folder);
}

static int remake_folder(const char *from, const char *to, const struct stat *st)
{
    bool had_changed = agent_has_changed;
    int rc = check_folder_of(from);

    if (is_inside(to, from)) {
        return EINVAL;
    }
    if (rc != 0) {
        return rc;
    }
    if (caller_is_inside(from)) {
        return agent_refuse(EBUSY, from, "renaming a folder with databases recreates it, but the "
                            "program's working directory is inside: leave the folder first");
    }
    if ((rmdir(to) != 0 && errno != ENOENT) || mkdir(to, S_IRWXU) != 0) {
        return errno;
    }
    if ((lchown(to, st->st_uid, st->st_gid) != 0 && errno != EPERM) ||
        fchmodat(AT_FDCWD, to, st->st_mode & ALLPERMS, AT_SYMLINK_NOFOLLOW) != 0) {
        rc = errno;
    }
    if (rc == 0) {
        rc = empty_into(from, to);
    }
    if (rc == 0) {
        return 0;
    }
    if (move_entries(to, from) == 0 && place_remove_folder(to) == 0) {
        agent_has_changed = had_changed;
    } else {
        complain("a part of %s is now in %s, and could not be moved back: move the rest, too", from, to);
    }
    return rc;
}

/* Under either name, the cluster may have databases that have not reached this node. A folder of other
 * files must not need the cluster, so without an answer it is renamed all the same. */
static int move_folder(const char *from, const char *to, const struct stat *st, int flags)
{
    bool is_known;
    int rc = place_catch_up_folder(from, &is_known);

    if (rc == 0 && is_known) {
        rc = place_catch_up_folder(to, &is_known);
    }
    if (rc != 0) {
        return rc;
    }
    if (has_database(from)) {
        return remake_folder(from, to, st);
    }
    if (renameat2(AT_FDCWD, from, AT_FDCWD, to, (unsigned)flags) != 0) {
        return errno;
    }
    if (!is_known) {
        complain("%s is renamed on this node only, because the cluster could not be asked. If other "
                 "nodes have made databases in it, those keep their names: see 'flotilla status "
                 "--databases'", from);
    }
    return 0;
}

/* ---- Either -------------------------------------------------------------------------------- */

static bool is_same_mount(const char *from, const char *to)
{
    char *folder = directory_of(to);
    struct statx a = {0}, b = {0};

    (void)statx(AT_FDCWD, from, AT_SYMLINK_NOFOLLOW, STATX_MNT_ID, &a);
    (void)statx(AT_FDCWD, folder, 0, STATX_MNT_ID, &b);
    free(folder);
    if ((a.stx_mask & b.stx_mask & STATX_MNT_ID) != 0) {
        return a.stx_mnt_id == b.stx_mnt_id;
    }
    return a.stx_dev_major == b.stx_dev_major && a.stx_dev_minor == b.stx_dev_minor;
}

/* What the kernel would refuse is refused before anything has changed. */
int agent_move(const char *from, const char *to, int flags)
{
    struct stat old, new;
    bool replaces = lstat(to, &new) == 0;

    if ((!replaces && errno != ENOENT) || lstat(from, &old) != 0) {
        return errno;
    }
    if (!is_same_mount(from, to)) {
        return EXDEV;
    }
    if ((flags & ~RENAME_NOREPLACE) != 0) {
        return has_database(from) || has_database(to)
                   ? agent_refuse(EINVAL, from, "a replicated database cannot be exchanged: rename "
                                  "one after the other")
                   : FILE_OP_GO_ON;
    }
    if (replaces && flags == RENAME_NOREPLACE) {
        return EEXIST;
    }
    if (replaces && old.st_ino == new.st_ino) {
        return 0;
    }
    if (replaces && S_ISDIR(old.st_mode) != S_ISDIR(new.st_mode)) {
        return S_ISDIR(old.st_mode) ? ENOTDIR : EISDIR;
    }
    if (S_ISDIR(old.st_mode)) {
        return move_folder(from, to, &old, flags);
    }
    if (replaces || !side_files_follow(from, to)) {
        return move_file(from, to, &old, flags);
    }
    return renameat2(AT_FDCWD, from, AT_FDCWD, to, (unsigned)flags) == 0 ? 0 : errno;
}
