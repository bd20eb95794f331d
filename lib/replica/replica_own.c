/* Are the files that clients use the replica's own?
 *
 * A client opens them by name, and anybody can put another file under a name, or write into one. A
 * transaction that was built on such a file would bring its pages to all nodes. So no commit relies
 * on the daemon's periodic look:
 *
 *   the client has another file open   the names are checked before each grant and each commit,
 *                                      and the grant says which files it is for (lib/replica/fence.h)
 *   it reads what was written here     the stamp is checked then, too (replica_touched.c)
 *   it has such pages in its cache     a new wal-index header makes SQLite drop them
 *   it has parsed such a schema        SQLite knows a schema only by a counter, which may be the
 *                                      same. So the files are made anew, which ends all connections
 *
 * Limits: those of replica_touched.c. And a foreign schema goes unnoticed if it was written into a
 * closed replica and overwritten with the right content before anybody opened that. */
#include <fcntl.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <xxhash.h>

#include "lib/directory/db_place.h"
#include "lib/base/error.h"
#include "lib/replica/replica_impl.h"

/* ---- Which files ------------------------------------------------------------------- */

uint64_t replica_inode_at(const struct replica_impl *im, enum replica_file file)
{
    return db_inode(im->path, replica_suffixes[file]);
}

static uint64_t inode_of(int fd)
{
    struct stat st;

    return fstat(fd, &st) == 0 ? (uint64_t)st.st_ino : 0;
}

/* Where SQLite's unix VFS has always kept it. That is no interface, so it is checked. */
int replica_descriptor(const sqlite3_file *f, uint64_t inode)
{
    int fd;

    memcpy(&fd, (const char *)f + 3 * sizeof(void *), sizeof fd);
    return inode != 0 && inode_of(fd) == inode ? fd : -1;
}

static bool has_moved(sqlite3_file *f)
{
    int moved = 0;

    return f->pMethods->xFileControl(f, SQLITE_FCNTL_HAS_MOVED, &moved) == SQLITE_OK && moved;
}

static void note_sqlite_files(struct replica_impl *im)
{
    for (enum replica_file i = REPLICA_DB; i <= REPLICA_SHM; i++) {
        im->inodes[i] = replica_inode_at(im, i);
    }
    replica_note_stamp(im);
}

int replica_note_attached(struct replica *r)
{
    struct replica_impl *im = r->impl;

    note_sqlite_files(im);
    if (has_moved(im->dbf) || has_moved(im->ckpt_dbf)) {
        return replica_error(r, FLO_BUSY, "%s: another program has just replaced it", im->path);
    }
    tripwire_set(&im->wire, replica_descriptor(im->dbf, im->inodes[REPLICA_DB]));
    return FLO_OK;
}

/* When the file was last changed in another way than by a write, as cp -p does at its end; 0: a
 * write has followed. */
static uint64_t relabelled_at(const struct replica_impl *im)
{
    struct stat st;

    if (db_stat(im->path, &st) != 0 || (st.st_ctim.tv_sec == st.st_mtim.tv_sec &&
                                        st.st_ctim.tv_nsec == st.st_mtim.tv_nsec)) {
        return 0;
    }
    return (uint64_t)st.st_ctim.tv_sec * 1000000000 + (uint64_t)st.st_ctim.tv_nsec;
}

bool replica_may_have_differed(const struct replica_impl *im)
{
    uint64_t noted = posfile_relabelled(&im->pos), now = relabelled_at(im);

    return replica_was_touched(im) || (noted != 0 && now != 0 && noted != (now | 1));
}

void replica_note_files(struct replica *r)
{
    struct replica_impl *im = r->impl;

    (void)replica_spread_mode(im);
    if (im->db == NULL) {
        note_sqlite_files(im);
        file_sum_forget(im);
    }
    im->inodes[REPLICA_FENCE] = inode_of(im->fence.fd);
    im->inodes[REPLICA_POS] = inode_of(im->pos.fd);
    posfile_set_stamp(&im->pos, im->stamp);
    posfile_set_relabelled(&im->pos, relabelled_at(im) | 1);
}

bool replica_has_file(const struct replica_impl *im, enum replica_file file)
{
    return im->inodes[file] == 0 || im->inodes[file] == replica_inode_at(im, file);
}

bool replica_in_place(const struct replica *r)
{
    for (enum replica_file i = REPLICA_DB; i < REPLICA_FILES; i++) {
        if (!replica_has_file(r->impl, i)) {
            return false;
        }
    }
    return true;
}

static bool has_last_frame(const struct replica_impl *im)
{
    uint32_t last = im->hdr.mx_frame, pgno, found = 0;
    wal_region *region;

    if (last == 0 || shm_region(im->dbf, wal_region_of(last), false, &region) != FLO_OK) {
        return true;
    }
    pgno = wal_region_pgno(region, last);
    return pgno != 0 && wal_find(im->dbf, pgno, last, last, &found) == FLO_OK && found == last;
}

/* The file may go on with frames of earlier WALs. SQLite may have left out the salt of a new one (replica_mend.c). */
static bool ends_after_wal(const struct replica_impl *im, const struct wal_index_hdr *h)
{
    static const uint8_t none[8];
    uint8_t raw[WAL_FRAME_HEADER];
    uint32_t page_size = wal_index_page_size(h);
    struct wal_header wal;
    struct wal_frame f;
    int rc;

    if (h->mx_frame <= im->hdr.mx_frame) {
        return false;
    }
    rc = wal_chain_read(im->walf, page_size, 0, &wal);
    if (rc == SQLITE_OK) {
        rc = im->walf->pMethods->xRead(im->walf, raw, sizeof raw, wal_frame_offset(h->mx_frame, page_size));
    }
    if (rc != SQLITE_OK) {
        return rc == SQLITE_IOERR_SHORT_READ;
    }
    wal_decode_frame(raw, &f);
    return memcmp(h->salt, wal.salt, sizeof wal.salt) != 0 ||
           (memcmp(f.salt, wal.salt, sizeof f.salt) != 0 && memcmp(f.salt, none, sizeof none) != 0);
}

/* A header that is ahead may be a client's commit, which replica_settle judges, if the WAL has it. */
bool replica_index_is_overwritten(const struct replica *r)
{
    const struct replica_impl *im = r->impl;
    struct wal_index_hdr h;
    wal_region *index;

    if (!r->has_fence || shm_region(im->dbf, 0, false, &index) != FLO_OK) {
        return false;
    }
    return !wal_index_read(index, &h) || h.mx_frame < im->hdr.mx_frame || ends_after_wal(im, &h) ||
           !has_last_frame(im);
}

bool replica_wal_in_place(const struct replica *r)
{
    return r->state != REPLICA_GOOD ||
           (replica_has_file(r->impl, REPLICA_WAL) && !replica_wal_is_overwritten(r) &&
            !replica_index_is_overwritten(r));
}

void replica_name_files(struct replica *r, uint64_t grant)
{
    struct replica_impl *im = r->impl;
    wal_region *index;

    if (r->state == REPLICA_GOOD && shm_region(im->dbf, 0, false, &index) == FLO_OK) {
        wal_index_set_tag(index, grant);
        im->fence.baton->files =
            (struct granted_files){grant, im->inodes[REPLICA_DB], im->inodes[REPLICA_WAL]};
    }
}

/* ---- What connections remember ----------------------------------------------------- */

int replica_drop_caches(struct replica *r)
{
    struct wal_index_hdr h = r->impl->hdr;
    int rc;

    if (!r->impl->caches_in_doubt || r->state != REPLICA_GOOD || !r->has_fence) {
        return FLO_OK;
    }
    /* A recovery starts the counter at 0 again, so the next number may have been used. */
    h.change += (uint32_t)now_ms() | 1;
    rc = replica_publish(r, &h);
    r->impl->caches_in_doubt = rc != FLO_OK;
    return rc;
}

static int hash_row(void *hash, int n, char **values, char **names)
{
    (void)names;
    for (int i = 0; i < n; i++) {
        const char *text = values[i] != NULL ? values[i] : "";

        *(uint64_t *)hash = XXH3_64bits_withSeed(text, strlen(text), *(uint64_t *)hash);
    }
    return 0;
}

/* SQLite's counter of schema changes in the upper half, and a hash in the lower. */
uint64_t connection_schema(sqlite3 *db)
{
    uint64_t hash = 0;
    char counter[24];
    int rc = connection_query(db, "PRAGMA schema_version", counter, sizeof counter);

    if (rc == SQLITE_OK) {
        rc = sqlite3_exec(db, "SELECT rootpage, sql FROM sqlite_master ORDER BY name", hash_row,
                          &hash, NULL);
    }
    if (rc != SQLITE_OK) {
        return sqlite_error(rc, NULL) == FLO_CORRUPT ? 0 : SCHEMA_UNKNOWN;
    }
    return (uint64_t)strtoll(counter, NULL, 10) << 32 | (uint32_t)hash | 1;
}

void replica_note_misread(struct replica *r, uint64_t schema)
{
    uint64_t earlier = posfile_misread(&r->impl->pos);

    if ((uint32_t)schema == 0) {
        return;
    }
    if (earlier != 0 && (uint32_t)earlier != (uint32_t)schema) {
        posfile_set_misread(&r->impl->pos, SCHEMA_UNKNOWN);
    } else if (schema > earlier) {
        posfile_set_misread(&r->impl->pos, schema);
    }
}

/* A counter that the database has passed does not come again, so SQLite notices by itself. */
void replica_compare_schema(struct replica *r)
{
    uint64_t seen = posfile_misread(&r->impl->pos), own;

    if (seen == 0 || r->state != REPLICA_GOOD) {
        return;
    }
    own = connection_schema(r->impl->ckpt);
    if (own != SCHEMA_UNKNOWN && ((uint32_t)own == (uint32_t)seen || own >> 32 > seen >> 32)) {
        posfile_set_misread(&r->impl->pos, 0);
    }
}

bool replica_was_misread(const struct replica *r)
{
    return r->state == REPLICA_GOOD && posfile_misread(&r->impl->pos) != 0;
}

/* ---- The verdict ------------------------------------------------------------------- */

static enum files_state look_at_names(const struct replica *r)
{
    if (!replica_in_place(r)) {
        return FILES_DISPLACED;
    }
    return replica_was_misread(r) ? FILES_MISREAD : FILES_OURS;
}

enum files_state replica_look(const struct replica *r)
{
    if (replica_is_overwritten(r) || (r->state == REPLICA_GOOD && replica_has_stray_journal(r->impl))) {
        return FILES_OVERWRITTEN;
    }
    return replica_is_touched(r) ? FILES_TOUCHED : look_at_names(r);
}

enum files_state replica_look_to_write(struct replica *r, bool is_touched)
{
    if (r->state != REPLICA_GOOD) {
        return FILES_OURS; /* the first transaction reads nothing from them */
    }
    if (replica_wal_is_overwritten(r) || replica_index_is_overwritten(r) ||
        (is_touched && replica_check_touched(r, UINT_MAX) == FLO_CORRUPT)) {
        return FILES_OVERWRITTEN;
    }
    return look_at_names(r);
}
