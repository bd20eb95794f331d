/* Files that somebody has deleted, moved away or replaced while the replica is open.
 *
 * All of the content is still here, behind what is open. It is written to a new database
 * file, which then takes the place of the old one:
 *
 *   app.db-pos-new   every page, each compared with its hash; synced
 *   app.db           that file, renamed; what was put in its place is set aside before
 *   the others       deleted, and made anew by opening the replica again
 *
 * From the rename until the others are deleted nobody can read: a new database with an old
 * WAL's index beside it would be opened by somebody for good. So the locks that SQLite takes
 * before it reads are held on the new file. Killed at any point, the old or the new file is
 * there, if there was one.
 *
 * Whoever has the old files open keeps them, and finds out that they have moved. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "lib/directory/db_place.h"
#include "lib/base/error.h"
#include "lib/base/fileio.h"
#include "lib/replica/replica_xattr.h"
#include "lib/replica/replica_impl.h"

#ifndef RENAME_NOREPLACE /* musl lacks it */
#define RENAME_NOREPLACE 1
#define renameat2(...) syscall(SYS_renameat2, __VA_ARGS__)
#endif

#define OPEN_WAIT_MS 500
#define PLACE_TRIES 5
#define SQLITE_LOCKS_AT 0x40000000 /* pending, reserved, and 510 shared bytes */
#define SQLITE_LOCKS 512

/* ---- The new file ------------------------------------------------------------------ */

static int write_error(struct replica *r, int err)
{
    return replica_error(r, flo_file_error(err), "%s-pos-new: %s", r->impl->path,
                         strerror(err));
}

static int write_page(struct replica *r, int fd, uint32_t pgno, uint8_t *image)
{
    uint64_t at = (uint64_t)(pgno - 1) * r->page_size;
    bool in_wal;
    int rc = FLO_OK;

    if (pgno == wal_lock_page(r->page_size)) {
        memset(image, 0, r->page_size);
    } else {
        rc = replica_read_page(r, pgno, image, &in_wal);
    }
    /* A program may have checkpointed our WAL into the file that took the place of ours. */
    if (rc == FLO_CORRUPT && replica_use_all_frames(r->impl) == FLO_OK) {
        rc = replica_read_page(r, pgno, image, &in_wal);
    }
    if (rc != FLO_OK) {
        return replica_error(r, rc, "%s: page %u cannot be read", r->impl->path, pgno);
    }
    return write_at(fd, image, r->page_size, at) == FLO_OK ? FLO_OK : write_error(r, errno);
}

static int write_pages(struct replica *r, int fd)
{
    uint8_t *image = malloc(r->page_size > 0 ? r->page_size : 1);
    int rc = image != NULL ? FLO_OK : FLO_NOMEM;

    for (uint32_t pgno = 1; pgno <= r->n_pages && rc == FLO_OK; pgno++) {
        rc = write_page(r, fd, pgno, image);
    }
    free(image);
    return rc == FLO_OK && fsync(fd) != 0 ? write_error(r, errno) : rc;
}

/* ---- Taking the place ------------------------------------------------------------------ */

/* Were the WAL and its index moved away, so that they still serve a database elsewhere? */
static bool wal_lives_on(const struct replica_impl *im)
{
    struct stat st;

    return !replica_has_file(im, REPLICA_WAL) && !replica_has_file(im, REPLICA_SHM) &&
           fstat(replica_descriptor(im->walf, im->inodes[REPLICA_WAL]), &st) == 0 &&
           st.st_nlink > 0;
}

/* Once our write lock is gone, a program without the extension could commit to the deleted WAL. A
 * client that still believes in a shared grant would never look for the new fence. */
static void end_old_files(const struct replica_impl *im, bool ends_index)
{
    if (ends_index) {
        replica_end_index(im);
    }
    if (im->fence.baton != NULL) {
        im->fence.baton->shared = 0;
    }
}

/* A program may make the database anew at any moment, so no file but our own is replaced unseen. */
static int take_name(struct replica *r, const char *path, char kept[], size_t n)
{
    const struct replica_impl *im = r->impl;

    (void)replica_remove_emptied(r, kept, n);
    for (int i = 0; i < PLACE_TRIES; i++) {
        int rc = replica_keep_impostor(r, kept, n);
        bool is_ours = im->inodes[REPLICA_DB] != 0 && replica_has_file(im, REPLICA_DB);

        if (rc != FLO_OK) {
            return rc;
        }
        if (!is_ours && renameat2(AT_FDCWD, path, AT_FDCWD, im->path, RENAME_NOREPLACE) == 0) {
            return FLO_OK;
        }
        if (is_ours || errno != EEXIST) { /* not every file system has that flag */
            return rename(path, im->path) == 0 ? FLO_OK : write_error(r, errno);
        }
    }
    return replica_error(r, FLO_BUSY, "%s: a program keeps making it anew", im->path);
}

/* A WAL that was moved here may still be growing, so its content is not judged. One that came with
 * another database file goes with that. */
static int keep_strays(struct replica *r)
{
    const struct replica_impl *im = r->impl;
    char wal[PATH_BYTES + 8];
    struct stat st;
    int rc = replica_keep_strays(r, false);

    replica_path(im, "-wal", wal);
    if (rc != FLO_OK || (replica_inode_at(im, REPLICA_DB) != 0 && !replica_has_file(im, REPLICA_DB)) ||
        lstat(wal, &st) != 0 || st.st_size == 0 || (uint64_t)st.st_ino == im->inodes[REPLICA_WAL]) {
        return rc;
    }
    return replica_keep_side_file(r, "-wal");
}

static int take_place(struct replica *r, int fd, const char *path, char kept[], size_t n)
{
    struct flock lock = {.l_type = F_WRLCK,
                         .l_whence = SEEK_SET,
                         .l_start = SQLITE_LOCKS_AT,
                         .l_len = SQLITE_LOCKS};
    char other[PATH_BYTES + 8];
    int rc = fcntl(fd, F_OFD_SETLK, &lock) == 0 ? take_name(r, path, kept, n) : write_error(r, errno);

    if (rc != FLO_OK) {
        return rc;
    }
    for (int i = 1; i < REPLICA_FILES; i++) {
        replica_path(r->impl, replica_suffixes[i], other);
        (void)unlink(other);
    }
    return FLO_OK;
}

int replica_write_position(struct replica *r)
{
    struct pos_slot s = replica_slot(r, r->position, r->n_pages, &r->impl->hdr);
    struct posfile pos;
    char path[PATH_BYTES + 8];
    int rc;

    replica_path(r->impl, "-pos", path);
    rc = posfile_open(&pos, path);
    if (rc == FLO_OK) {
        s.sequence = 1;
        posfile_store(&pos, 0, &s);
        *posfile_perms(&pos) = *replica_perms_note(r);
        posfile_close(&pos);
    }
    return rc;
}

static int open_again(struct replica *r)
{
    struct pos_origin o = posfile_origin(&r->impl->pos);
    struct position p = r->position;
    char path[PATH_BYTES], name[DB_NAME_MAX + 1];
    int rc = r->state == REPLICA_GOOD ? replica_write_position(r) : FLO_OK;
    struct life life = posfile_life(&r->impl->pos);

    replica_dir(r->impl, path);
    snprintf(name, sizeof name, "%s", r->name);
    replica_close(r);
    rc = rc != FLO_OK ? rc : replica_open(r, path, name, OPEN_WAIT_MS);
    if (rc == FLO_OK && !position_equal(r->position, p)) {
        rc = FLO_MISMATCH;
    }
    if (rc == FLO_OK) {
        rc = replica_set_life(r, life, o.identity);
    }
    if (rc != FLO_OK) {
        replica_close(r);
    }
    return rc;
}

int replica_restore(struct replica *r, char kept[], size_t n)
{
    char path[PATH_BYTES + 8], dir[PATH_BYTES];
    struct perms perms = r->impl->perms;
    bool ends_index = r->impl->db != NULL && !wal_lives_on(r->impl);
    int fd, rc;

    kept[0] = '\0';
    if (!r->has_fence ||
        (r->state != REPLICA_GOOD && r->state != REPLICA_PRISTINE)) {
        return FLO_BUSY;
    }
    replica_dir(r->impl, dir);
    if (!db_make_folders(dir, r->name)) {
        return write_error(r, errno);
    }
    if (!replica_has_room(dir, (uint64_t)r->n_pages * r->page_size)) {
        return write_error(r, ENOSPC);
    }
    replica_path(r->impl, "-pos-new", path); /* users make FILE-new, too */
    fd = open(path, O_RDWR | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    if (fd < 0) {
        return write_error(r, errno);
    }
    (void)perms_write(path, &perms);
    (void)replica_xattr_set(path); /* or replica_claim() would give it the mode of a new one */
    rc = r->state == REPLICA_GOOD ? write_pages(r, fd) : FLO_OK;
    if (rc == FLO_OK) {
        rc = keep_strays(r);
    }
    rc = rc != FLO_OK ? rc : take_place(r, fd, path, kept, n);
    if (rc != FLO_OK) {
        (void)unlink(path);
        close(fd);
        return rc;
    }
    end_old_files(r->impl, ends_index);
    close(fd);
    return open_again(r);
}
