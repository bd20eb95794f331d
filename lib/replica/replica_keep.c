/* Setting a database aside, before something else takes its place.
 *
 *   app.db + app.db-wal --> app.db.kept-part --synced, renamed--> app.db.kept-TIME
 *
 * SQLite copies it, page by page, so what is in the WAL, or was begun and never
 * committed, is as its next reader would find it. What SQLite cannot read is copied
 * byte by byte, its WAL beside it (…kept-TIME-wal): it may still be worth something
 * to somebody. A copy that was cut off is written over by the next one. Each file is synced
 * by whoever has written it: a descriptor that is opened later need not be told what the disk
 * has lost. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <time.h>
#include <unistd.h>

#include "lib/directory/db_place.h"
#include "lib/base/error.h"
#include "lib/base/fileio.h"
#include "lib/replica/replica_impl.h"

#define KEEP_WAIT_MS 1000 /* for a program that is writing */
#define PIECE_BYTES (256u << 10)
#define SPARE_BYTES (16u << 20) /* are left for others */
#define NAMES_MAX 60 /* copies within as many seconds */

struct keep
{
    const char *dir;  /* the folder that gets the copy */
    const char *node; /* the node's directory */
    char stem[DB_NAME_MAX + 10]; /* below that, the copy's name before ".kept-" */
    char source[PATH_BYTES];
    char part[PATH_BYTES + 16];
    char part_wal[PATH_BYTES + 24];
    bool has_wal; /* beside the copy */
};

bool replica_has_room(const char *dir, uint64_t bytes)
{
    struct statvfs disk;

    return statvfs(dir, &disk) != 0 ||
           (uint64_t)disk.f_bavail * disk.f_frsize > bytes + SPARE_BYTES;
}

static bool has_room(const struct keep *k)
{
    char wal[PATH_BYTES + 8];
    struct stat st;
    uint64_t bytes = 0;

    snprintf(wal, sizeof wal, "%s-wal", k->source);
    bytes += stat(k->source, &st) == 0 ? (uint64_t)st.st_size : 0;
    bytes += stat(wal, &st) == 0 ? (uint64_t)st.st_size : 0;
    return replica_has_room(k->dir, bytes);
}

/* ---- As a database --------------------------------------------------------------- */

static int backup(sqlite3 *to, sqlite3 *from)
{
    sqlite3_backup *b;
    sqlite3_file *f = NULL;
    int rc;

    (void)connection_query(to, "PRAGMA journal_mode=OFF", NULL, 0);
    (void)connection_query(to, "PRAGMA synchronous=OFF", NULL, 0);
    b = sqlite3_backup_init(to, "main", from, "main");
    if (b == NULL) {
        return FLO_NOMEM;
    }
    (void)sqlite3_backup_step(b, -1);
    rc = sqlite3_backup_finish(b);
    (void)sqlite3_file_control(to, "main", SQLITE_FCNTL_FILE_POINTER, &f);
    if (rc == SQLITE_OK) {
        rc = f->pMethods->xSync(f, SQLITE_SYNC_NORMAL);
    }
    return sqlite_error(rc, f);
}

static int copy_database(const struct keep *k)
{
    sqlite3 *from = NULL;
    sqlite3 *to = NULL;
    int rc = sqlite_error(connection_open(k->source, KEEP_WAIT_MS, &from), NULL);

    if (rc == FLO_OK && mknod(k->part, S_IFREG | KEPT_MODE, 0) != 0) {
        rc = flo_file_error(errno);
    }
    if (rc == FLO_OK) {
        rc = sqlite_error(connection_open(k->part, 0, &to), NULL);
    }
    if (rc == FLO_OK) {
        rc = backup(to, from);
    }
    (void)sqlite3_close(to);
    (void)sqlite3_close(from);
    return rc;
}

/* ---- As bytes -------------------------------------------------------------------- */

/* The database through SQLite's handle: closing one of our own would drop the locks
 * that this process has on it. */
static int copy_file(sqlite3_file *f, int fd, uint8_t *piece)
{
    sqlite3_int64 size = 0;
    sqlite3_int64 at = 0;
    int rc = f->pMethods->xFileSize(f, &size);

    rc = sqlite_error(rc, f);
    while (rc == FLO_OK && at < size) {
        int n = size - at < PIECE_BYTES ? (int)(size - at) : (int)PIECE_BYTES;
        rc = sqlite_error(f->pMethods->xRead(f, piece, n, at), f);
        rc = rc == FLO_OK ? write_all(fd, piece, (size_t)n) : rc;
        at += n;
    }
    return rc;
}

static int copy_wal(int from, int to, uint8_t *piece)
{
    ssize_t n;
    int rc = FLO_OK;

    while (rc == FLO_OK && (n = read(from, piece, PIECE_BYTES)) != 0) {
        rc = n > 0 ? write_all(to, piece, (size_t)n) : FLO_IO;
    }
    return rc;
}

static int create(const char *path)
{
    return open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, KEPT_MODE);
}

/* rc: of writing to it. */
static int finish(int fd, int rc)
{
    if (rc == FLO_OK && fsync(fd) != 0) {
        rc = flo_file_error(errno);
    }
    close(fd);
    return rc;
}

static int copy_bytes_of_wal(struct keep *k, uint8_t *piece)
{
    char path[PATH_BYTES + 8];
    int from, to, rc;

    snprintf(path, sizeof path, "%s-wal", k->source);
    from = open(path, O_RDONLY | O_CLOEXEC);
    if (from < 0) {
        return errno == ENOENT ? FLO_OK : FLO_IO;
    }
    to = create(k->part_wal);
    rc = to >= 0 ? finish(to, copy_wal(from, to, piece)) : flo_file_error(errno);
    close(from);
    k->has_wal = rc == FLO_OK;
    return rc;
}

static int copy_bytes_of_database(const struct keep *k, uint8_t *piece)
{
    sqlite3_file *f = NULL;
    sqlite3 *db = NULL;
    int fd = create(k->part);
    int rc;

    if (fd < 0) {
        return flo_file_error(errno);
    }
    rc = sqlite_error(connection_open(k->source, 0, &db), NULL);
    if (rc == FLO_OK) {
        (void)sqlite3_file_control(db, "main", SQLITE_FCNTL_FILE_POINTER, &f);
        rc = f != NULL && f->pMethods != NULL ? copy_file(f, fd, piece) : FLO_IO;
    }
    (void)sqlite3_close(db);
    return finish(fd, rc);
}

/* alone: without its WAL. */
static int copy_bytes(struct keep *k, bool alone)
{
    uint8_t *piece = malloc(PIECE_BYTES);
    int rc = piece == NULL ? FLO_NOMEM : alone ? FLO_OK : copy_bytes_of_wal(k, piece);

    if (rc == FLO_OK) {
        rc = copy_bytes_of_database(k, piece);
    }
    free(piece);
    return rc;
}

/* ---- The name -------------------------------------------------------------------- */

/* Without ever replacing a copy that is there. Its WAL first: with the database's name
 * it is whole. */
static int name_it(const struct keep *k, const char *path)
{
    char wal[PATH_BYTES + 48];
    int rc;

    if (access(path, F_OK) == 0) {
        return FLO_EXISTS;
    }
    snprintf(wal, sizeof wal, "%s-wal", path);
    if (k->has_wal && rename(k->part_wal, wal) != 0) {
        return FLO_IO;
    }
    if (link(k->part, path) == 0) {
        (void)unlink(k->part);
    } else if (errno == EEXIST) {
        return FLO_EXISTS;
    } else if (rename(k->part, path) != 0) { /* a file system without links */
        return FLO_IO;
    }
    rc = sync_path(k->dir);
    if (rc != FLO_OK) { /* the next attempt makes another copy */
        (void)unlink(path);
        (void)unlink(wal);
    }
    return rc;
}

/* Unlike a copy, the file itself is not deleted after a failure. */
static int move_it(const struct keep *k, const char *path)
{
    if (access(path, F_OK) == 0) {
        return FLO_EXISTS;
    }
    return rename(k->part, path) == 0 ? FLO_OK : FLO_IO;
}

/* Two copies of one second get two names. */
static int choose_name(const struct keep *k, int (*give)(const struct keep *, const char *),
                       char kept[], size_t n)
{
    char path[PATH_BYTES + 32];
    char when[24];
    time_t now = time(NULL);
    int rc = FLO_EXISTS;

    for (int i = 0; i < NAMES_MAX && rc == FLO_EXISTS; i++, now++) {
        struct tm tm;
        strftime(when, sizeof when, "%Y%m%dT%H%M%SZ", gmtime_r(&now, &tm));
        snprintf(path, sizeof path, "%s/%s.kept-%s", k->node, k->stem, when);
        rc = give(k, path);
    }
    if (rc == FLO_OK) {
        snprintf(kept, n, "%s.kept-%s", k->stem, when);
    }
    return rc;
}

/* A second name needs no room, and keeps what a program that has the file open writes later. Not
 * if it has other names, or needs its journal. */
static bool link_files(struct keep *k)
{
    char wal[PATH_BYTES + 8];
    struct stat st; /* taken now: the name that a killed attempt has left is gone */

    if (stat(k->source, &st) != 0 || st.st_nlink != 1 || db_inode(k->source, "-journal") != 0 ||
        link(k->source, k->part) != 0) {
        return false;
    }
    snprintf(wal, sizeof wal, "%s-wal", k->source);
    (void)unlink(k->part_wal);
    k->has_wal = link(wal, k->part_wal) == 0;
    if ((k->has_wal ? fchmodat(AT_FDCWD, k->part_wal, KEPT_MODE, AT_SYMLINK_NOFOLLOW) == 0
                    : errno == ENOENT) &&
        fchmodat(AT_FDCWD, k->part, KEPT_MODE, AT_SYMLINK_NOFOLLOW) == 0) {
        return true;
    }
    (void)unlink(k->part);
    (void)unlink(k->part_wal);
    k->has_wal = false;
    return false;
}

static int copy(struct keep *k, bool alone)
{
    int rc;

    if (!has_room(k)) {
        return FLO_FULL;
    }
    rc = alone ? FLO_CORRUPT : copy_database(k);
    if (rc == FLO_CORRUPT) {
        (void)unlink(k->part);
        rc = copy_bytes(k, alone);
    }
    return rc;
}

enum how { BESIDE, BESIDE_WITH_COMMITS, BESIDE_WITHOUT_WAL, AT_TOP, ITSELF /* it is about to lose its name */ };

static int keep(const char *dir, const char *name, enum how how, char kept[], size_t n)
{
    char folder[PATH_BYTES];
    struct keep k = {.dir = how == AT_TOP ? dir : folder, .node = dir};
    bool alone = how == BESIDE_WITHOUT_WAL;
    struct stat st;
    int rc;

    db_path(k.source, dir, name, "");
    if (!db_name_valid(name) || strlen(k.source) + 1 >= sizeof k.source) {
        return FLO_INVALID;
    }
    snprintf(folder, sizeof folder, "%.*s", (int)(strrchr(k.source, '/') - k.source), k.source);
    if (stat(k.source, &st) != 0 || st.st_size == 0) {
        return FLO_NOTFOUND;
    }
    snprintf(k.stem, sizeof k.stem, "%s%s", db_label(name), db_ending(name));
    for (char *slash; how == AT_TOP && (slash = strchr(k.stem, '/')) != NULL;) {
        *slash = '+';
    }
    snprintf(k.part, sizeof k.part, "%s.kept-part", k.source);
    snprintf(k.part_wal, sizeof k.part_wal, "%s-wal", k.part);
    (void)unlink(k.part);
    rc = how == ITSELF && link_files(&k) ? FLO_OK : copy(&k, alone);
    if (rc == FLO_OK && how == BESIDE_WITH_COMMITS && chmod(k.part, KEPT_MODE | KEPT_COMMITS) != 0) {
        rc = flo_file_error(errno);
    }
    if (rc == FLO_OK) {
        rc = choose_name(&k, name_it, kept, n);
    }
    if (rc != FLO_OK) {
        (void)unlink(k.part);
        (void)unlink(k.part_wal);
    }
    return rc;
}

int replica_keep(const char *dir, const char *name, char kept[], size_t n)
{
    return keep(dir, name, BESIDE, kept, n);
}

int replica_keep_at_top(const char *dir, const char *name, char kept[], size_t n)
{
    return keep(dir, name, AT_TOP, kept, n);
}

int replica_keep_files(const char *dir, const char *name, char kept[], size_t n)
{
    return keep(dir, name, ITSELF, kept, n);
}

int replica_keep_alone(struct replica *r)
{
    char dir[PATH_BYTES];
    int rc;

    replica_dir(r->impl, dir);
    rc = keep(dir, r->name, BESIDE_WITHOUT_WAL, r->kept, sizeof r->kept);
    return rc == FLO_NOTFOUND ? FLO_OK : rc;
}

/* ---- Another file in the database's place -------------------------------------------- */

/* A program may have the empty file open. SQLite does not check that an empty database still has its
 * name, and would commit to the deleted file. So that is left with a text, which SQLite refuses. False:
 * the program's transaction is in the way of this lock, or it has just committed. */
static bool spoil_if_empty(sqlite3_file *f, int lock, const char *path, const char *journal)
{
    static const char text[] = "This file was deleted. Open the database again.\n";
    sqlite3_int64 bytes = -1;
    bool is_removed = f->pMethods->xLock(f, SQLITE_LOCK_SHARED) == SQLITE_OK &&
                      f->pMethods->xLock(f, lock) == SQLITE_OK &&
                      f->pMethods->xFileSize(f, &bytes) == SQLITE_OK && bytes == 0 &&
                      f->pMethods->xWrite(f, text, sizeof text - 1, 0) == SQLITE_OK && unlink(path) == 0;

    if (is_removed) {
        (void)unlink(journal);
    }
    (void)f->pMethods->xUnlock(f, SQLITE_LOCK_SHARED);
    return is_removed;
}

static bool remove_if_empty(const char *path, const char *journal)
{
    sqlite3_file *f = NULL;
    sqlite3 *db = NULL;
    bool is_removed;

    if (connection_open(path, 0, &db) != SQLITE_OK) {
        return false;
    }
    (void)sqlite3_file_control(db, "main", SQLITE_FCNTL_FILE_POINTER, &f);
    is_removed = spoil_if_empty(f, SQLITE_LOCK_EXCLUSIVE, path, journal);
    (void)f->pMethods->xUnlock(f, SQLITE_LOCK_NONE);
    (void)sqlite3_close(db);
    return is_removed;
}

/* Unlike a copy, the file itself gets what its program still commits. The journal goes with it, or
 * SQLite would roll it back into the replica; a commit that then misses its journal fails. */
static int move_impostor(const struct replica_impl *im, const char *journal, char kept[], size_t n)
{
    char dir[PATH_BYTES], folder[PATH_BYTES], name[DB_NAME_MAX + 40], to[2 * PATH_BYTES];
    struct keep k = {.dir = folder, .node = dir};
    int rc;

    replica_dir(im, dir);
    snprintf(folder, sizeof folder, "%.*s", (int)(strrchr(im->path, '/') - im->path), im->path);
    snprintf(k.stem, sizeof k.stem, "%.*s", (int)sizeof k.stem - 1, im->path + im->dir_bytes + 1);
    snprintf(k.part, sizeof k.part, "%s", im->path);
    rc = choose_name(&k, move_it, name, sizeof name);
    if (rc != FLO_OK) {
        return rc;
    }
    snprintf(kept, n, "%s", name);
    snprintf(to, sizeof to, "%s/%s-journal", dir, name);
    (void)rename(journal, to);
    snprintf(to, sizeof to, "%s/%s", dir, name);
    (void)fchmodat(AT_FDCWD, to, KEPT_MODE, AT_SYMLINK_NOFOLLOW); /* another user's keeps its mode */
    return sync_path(folder);
}

/* With a WAL, one rename cannot move it. With other names, it is not ours to change. */
static int set_impostor_aside(struct replica *r, char kept[], size_t n)
{
    const struct replica_impl *im = r->impl;
    char dir[PATH_BYTES], journal[PATH_BYTES + 8];
    struct stat st;
    int rc;

    replica_path(im, "-journal", journal);
    if (lstat(im->path, &st) == 0 && S_ISREG(st.st_mode) && st.st_nlink == 1 &&
        (st.st_size == 0 || replica_inode_at(im, REPLICA_WAL) == 0)) {
        return st.st_size == 0 && remove_if_empty(im->path, journal) ? FLO_OK : move_impostor(im, journal, kept, n);
    }
    replica_dir(im, dir);
    rc = keep(dir, r->name, ITSELF, kept, n);
    if (rc != FLO_OK && rc != FLO_NOTFOUND) {
        return rc;
    }
    return unlink(im->path) == 0 || errno == ENOENT ? FLO_OK : FLO_IO;
}

int replica_keep_impostor(struct replica *r, char kept[], size_t n)
{
    struct replica_impl *im = r->impl;
    char path[PATH_BYTES + 8];
    uint64_t there = replica_inode_at(im, REPLICA_DB);
    int rc;

    if (there == 0 || there == im->inodes[REPLICA_DB]) {
        return FLO_OK;
    }
    for (enum replica_file i = REPLICA_WAL; i <= REPLICA_SHM; i++) {
        if (replica_inode_at(im, i) == im->inodes[i]) {
            replica_path(im, replica_suffixes[i], path);
            (void)unlink(path);
        }
    }
    rc = set_impostor_aside(r, kept, n);
    if (rc != FLO_OK) {
        return replica_error(r, rc, "%s: cannot be set aside: %s", im->path, flo_strerror(rc));
    }
    return FLO_OK;
}

/* Readers in WAL mode never release their lock, so only a writer counts as a user of the file. */
int replica_remove_emptied(struct replica *r, char kept[], size_t n)
{
    const struct replica_impl *im = r->impl;
    char journal[PATH_BYTES + 8];
    struct stat st;

    replica_path(im, "-journal", journal);
    if (im->dbf == NULL || lstat(im->path, &st) != 0 || st.st_size != 0 ||
        (uint64_t)st.st_ino != im->inodes[REPLICA_DB] ||
        spoil_if_empty(im->dbf, SQLITE_LOCK_RESERVED, im->path, journal)) {
        return FLO_OK;
    }
    return move_impostor(im, journal, kept, n);
}

static int keep_namesake(struct replica *r, const char *suffix)
{
    const char *path = r->impl->path, *file = strrchr(path, '/') + 1;
    char folder[PATH_BYTES], kept[1];
    struct keep k = {.dir = folder, .node = folder};

    snprintf(folder, sizeof folder, "%.*s", (int)(file - 1 - path), path);
    snprintf(k.stem, sizeof k.stem, "%s%s", file, suffix);
    snprintf(k.part, sizeof k.part, "%s%s", path, suffix);
    if (choose_name(&k, move_it, kept, sizeof kept) != FLO_OK) {
        return replica_error(r, FLO_IO, "%s: the database needs this name: move the file", k.part);
    }
    return FLO_OK;
}

int replica_keep_namesakes(struct replica *r)
{
    const char *suffix;
    int rc = FLO_OK;

    while (rc == FLO_OK && (suffix = db_namesake(r->impl->path)) != NULL) {
        rc = keep_namesake(r, suffix);
    }
    return rc;
}

/* ---- A WAL or a journal that came without its database ------------------------------- */

/* It is renamed, so it also gets what a slow copy has yet to write. */
int replica_keep_side_file(struct replica *r, const char *suffix)
{
    char dir[PATH_BYTES], from[PATH_BYTES + 8], to[2 * PATH_BYTES];
    int rc;

    replica_dir(r->impl, dir);
    replica_path(r->impl, suffix, from);
    rc = keep(dir, r->name, BESIDE_WITHOUT_WAL, r->kept, sizeof r->kept);
    if (rc == FLO_NOTFOUND) {
        return keep_namesake(r, suffix);
    }
    snprintf(to, sizeof to, "%s/%s%s", dir, r->kept, suffix);
    if (rc == FLO_OK && rename(from, to) != 0) {
        rc = flo_file_error(errno);
        to[strlen(to) - strlen(suffix)] = '\0';
        (void)unlink(to); /* the next attempt makes another copy */
    }
    if (rc != FLO_OK) {
        return replica_error(r, rc, "%s: cannot be set aside: %s", from, flo_strerror(rc));
    }
    (void)fchmodat(AT_FDCWD, to, KEPT_MODE, AT_SYMLINK_NOFOLLOW);
    *strrchr(to, '/') = '\0';
    return sync_path(to);
}

int replica_keep_strays(struct replica *r, bool suspects_wal)
{
    struct replica_impl *im = r->impl;
    char shm[PATH_BYTES + 8];
    int rc = replica_has_stray_journal(im) ? replica_keep_side_file(r, "-journal") : FLO_OK;

    if (rc != FLO_OK || !suspects_wal || !replica_wal_is_foreign(im)) {
        return rc;
    }
    rc = replica_keep_side_file(r, "-wal");
    if (rc == FLO_OK) { /* connections still have that file open as their WAL */
        if (im->db != NULL) {
            replica_end_index(im);
        }
        replica_path(im, "-shm", shm);
        (void)unlink(shm);
        replica_note_misread(r, SCHEMA_UNKNOWN);
    }
    return rc;
}

/* ---- What is foreign --------------------------------------------------------------- */

/* What cannot be read has no checksum: its file's inode, size and times. Never 0. */
static uint64_t content_of(const struct replica *r)
{
    uint64_t content = r->position.checksum;

    if (r->state == REPLICA_BROKEN) {
        uint8_t stamp[8] = {0};
        (void)replica_stamp(r->impl, stamp);
        memcpy(&content, stamp, sizeof content);
    }
    return content | 1;
}

void replica_judge_content(struct replica *r, bool crashed)
{
    struct posfile *p = &r->impl->pos;

    if (crashed) {
        posfile_set_kept(p, content_of(r)); /* nobody's, after the next start, too */
    }
    r->foreign = posfile_kept(p) != content_of(r);
}

int replica_keep_foreign(struct replica *r)
{
    struct replica_impl *im = r->impl;
    char dir[PATH_BYTES];
    uint64_t content;
    int rc;

    if (!r->foreign) {
        return FLO_OK;
    }
    content = content_of(r);
    replica_dir(im, dir);
    rc = keep(dir, r->name, r->has_lost_commits ? BESIDE_WITH_COMMITS : BESIDE, r->kept, sizeof r->kept);
    if (rc != FLO_OK && rc != FLO_NOTFOUND) {
        return replica_error(r, rc, "%s: cannot be set aside: %s", im->path,
                             flo_strerror(rc));
    }
    r->foreign = false;
    posfile_set_kept(&im->pos, content);
    return FLO_OK;
}
