/* Making a replica's files: an empty database, or all of them anew. See
 * replica_impl.h. */
#define _GNU_SOURCE
#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include <xxhash.h>

#include "lib/directory/db_place.h"
#include "lib/base/error.h"
#include "lib/replica/replica_impl.h"

/* How long making an empty database waits for somebody who looks at it. */
#define BASE_WAIT_MS 1000

/* How long remaking the files waits for others to close them, before it
 * leaves them with the old ones. */
#define REMAKE_WAIT_MS 500

int replica_stamp(const struct replica_impl *im, uint8_t out[8])
{
    struct stat st;
    uint64_t parts[6];
    uint64_t hash;

    /* By path: a descriptor of our own must never be closed. */
    if (db_stat(im->path, &st) != 0) {
        return FLO_IO;
    }
    parts[0] = (uint64_t)st.st_ino;
    parts[1] = (uint64_t)st.st_size;
    parts[2] = (uint64_t)st.st_mtim.tv_sec;
    parts[3] = (uint64_t)st.st_mtim.tv_nsec;
    parts[4] = (uint64_t)st.st_ctim.tv_sec;
    parts[5] = (uint64_t)st.st_ctim.tv_nsec;
    hash = XXH3_64bits(parts, sizeof parts);
    memcpy(out, &hash, 8);
    return FLO_OK;
}

bool replica_is_overtaken(const struct replica *r)
{
    struct stat st;

    return r->impl != NULL && r->state == REPLICA_PRISTINE && r->impl->db == NULL &&
           stat(r->impl->path, &st) == 0 && st.st_size > 0;
}

int replica_looks_empty(struct replica *r, bool *empty)
{
    static const char *const zero[] = {
        "SELECT count(*) FROM sqlite_master", "PRAGMA user_version",
        "PRAGMA application_id", "PRAGMA freelist_count"};
    char text[24];
    size_t i;

    *empty = r->n_pages == 1;
    for (i = 0; *empty && i < sizeof zero / sizeof zero[0]; i++) {
        int rc =
            connection_query(r->impl->ckpt, zero[i], text, sizeof text);
        if (rc != SQLITE_OK) {
            return sqlite_error(rc, NULL);
        }
        *empty = strcmp(text, "0") == 0;
    }
    return FLO_OK;
}

static int create_base(struct replica *r, uint32_t page_size)
{
    sqlite3_file *f = NULL;
    struct stat st;
    char sql[64];
    char mode[16];
    sqlite3 *db;
    int rc = connection_open(r->impl->path, BASE_WAIT_MS, &db);

    if (rc != SQLITE_OK) {
        return replica_error(r, sqlite_error(rc, NULL), "%s: %s",
                             r->impl->path, sqlite3_errstr(rc));
    }
    snprintf(sql, sizeof sql, "PRAGMA page_size=%u", page_size);
    rc = connection_query(db, sql, NULL, 0);
    if (rc == SQLITE_OK) {
        rc = connection_query(db, "PRAGMA journal_mode=WAL", mode, sizeof mode);
    }
    /* A read or write that fails here need not be an error to SQLite; attaching
     * would then make the database, of the default page size. */
    if (rc == SQLITE_OK && (strcmp(mode, "wal") != 0 ||
                            stat(r->impl->path, &st) != 0 || st.st_size == 0)) {
        rc = SQLITE_IOERR;
    }
    if (rc != SQLITE_OK) {
        replica_error(r, FLO_IO, "%s: cannot make an empty database: %s",
                      r->impl->path, sqlite3_errmsg(db));
    }
    (void)sqlite3_file_control(db, "main", SQLITE_FCNTL_FILE_POINTER, &f);
    rc = sqlite_error(rc, f);
    (void)sqlite3_close(db);
    return rc;
}

int replica_make_base(struct replica *r, uint32_t page_size)
{
    struct replica_impl *im = r->impl;
    uint64_t checksum;
    bool empty = false;
    /* SQLite deletes a WAL beside an empty file. */
    int rc = replica_wal_is_foreign(im) ? replica_keep_side_file(r, "-wal") : FLO_OK;

    if (rc == FLO_OK) {
        rc = create_base(r, page_size);
    }
    if (rc == FLO_OK) {
        rc = replica_attach(r, now_ms() + BASE_WAIT_MS);
    }
    if (rc == FLO_OK) {
        rc = replica_looks_empty(r, &empty);
    }
    if (rc == FLO_OK && (!empty || r->page_size != page_size)) {
        rc = replica_error(r, FLO_MISMATCH, "%s: another program created the file first",
                           im->path);
    }
    if (rc == FLO_OK) {
        rc = replica_hash_all(r, &checksum);
    }
    if (rc == FLO_OK) {
        replica_set_base(r, checksum);
        file_sum_wal_is_empty(r);
        replica_claim(im);
        replica_store_position(r);
        replica_note_files(r);
        return FLO_OK;
    }
    if (im->db != NULL) {
        replica_detach(r);
    }
    replica_set_pristine(r);
    if (rc == FLO_MISMATCH || rc == FLO_CORRUPT) {
        /* It is not ours, nor will be: resync makes the files anew. */
        r->state = REPLICA_BROKEN;
        r->foreign = true;
        rc = FLO_MISMATCH;
    }
    return rc;
}

/* Alone with the files: everybody in WAL mode keeps SHARED on the database. */
static int truncate_alone(struct replica *r)
{
    struct replica_impl *im = r->impl;
    uint64_t deadline = now_ms() + REMAKE_WAIT_MS;
    char other[PATH_BYTES + 8];
    sqlite3_file *f = NULL;
    sqlite3 *db;
    int rc = connection_open(im->path, 0, &db);

    if (rc != SQLITE_OK) {
        return sqlite_error(rc, NULL);
    }
    (void)sqlite3_file_control(db, "main", SQLITE_FCNTL_FILE_POINTER, &f);
    do {
        rc = f->pMethods->xLock(f, SQLITE_LOCK_SHARED);
        if (rc == SQLITE_OK) {
            rc = f->pMethods->xLock(f, SQLITE_LOCK_EXCLUSIVE);
        }
        if (rc != SQLITE_OK) {
            (void)f->pMethods->xUnlock(f, SQLITE_LOCK_NONE);
            sleep_ms(5);
        }
    } while (rc == SQLITE_BUSY && remaining_ms(deadline) > 0);
    if (rc == SQLITE_OK) {
        /* The WAL first: without it, what is left is still a database. */
        replica_path(im, "-wal", other);
        (void)unlink(other);
        replica_path(im, "-shm", other);
        (void)unlink(other);
        replica_path(im, "-journal", other);
        (void)unlink(other);
        rc = f->pMethods->xTruncate(f, 0);
        (void)f->pMethods->xUnlock(f, SQLITE_LOCK_NONE);
    }
    (void)sqlite3_close(db);
    return sqlite_error(rc, NULL);
}

/* Others keep the files they have open, and see the old content for as long as
 * they do; whoever opens from now on gets the new ones. */
static int unlink_all(struct replica *r)
{
    static const char *const suffix[] = {"-wal", "-shm", "-journal", ""};
    char path[PATH_BYTES + 8];
    size_t i;

    for (i = 0; i < sizeof suffix / sizeof suffix[0]; i++) {
        replica_path(r->impl, suffix[i], path);
        if (unlink(path) != 0 && errno != ENOENT) {
            return replica_error(r, FLO_IO, "%s: cannot delete: %s", path,
                                 strerror(errno));
        }
    }
    return FLO_OK;
}

int replica_remake(struct replica *r, uint32_t page_size)
{
    bool is_ours = replica_has_file(r->impl, REPLICA_DB);
    int rc;

    /* An immutable file can be neither emptied nor deleted, so each attempt would keep another copy. */
    if (access(r->impl->path, W_OK) != 0 && errno == EPERM) {
        return replica_error(r, FLO_IO, "%s: is immutable: run chattr -i on it", r->impl->path);
    }
    rc = is_ours ? replica_keep_foreign(r) : replica_keep_impostor(r, r->kept, sizeof r->kept);
    if (rc != FLO_OK) {
        return rc;
    }
    if (r->impl->db != NULL) {
        replica_detach(r);
    }
    posfile_set_lost(&r->impl->pos, FLO_OK); /* all is written anew */
    /* Killed from here on, it is at its old position only if the files are still as
     * they were. */
    replica_set_pristine(r);
    replica_store_position(r);
    r->foreign = false;
    if (!is_ours || truncate_alone(r) != FLO_OK) {
        rc = unlink_all(r);
        replica_make_like(r->impl->path, r->impl->perms);
    }
    if (rc == FLO_OK) {
        posfile_set_misread(&r->impl->pos, 0); /* nobody has the new files open */
    }
    replica_note_files(r);
    if (rc == FLO_OK && page_size != 0) {
        rc = replica_make_base(r, page_size);
    }
    return rc;
}
