/* Programs that write to a replica's files while it is open: cp, rsync --inplace, cat.
 *
 * Nobody writes to the database file but checkpoints, nearly all of them ours. So its size
 * and the time of its last change are noted (the stamp) whenever we have written to it:
 *
 *   before each write of a checkpoint   the stamp is as noted? Else the checkpoint stops
 *   after it                            the stamp is noted, if the size is what that write leaves
 *                                       and nobody has emptied the file (lib/base/tripwire.h)
 *
 * Another stamp than the noted one is a suspicion only: a `touch` changes it, too, and so
 * does another program's checkpoint. Then the pages are compared with their hashes; those
 * that are read from the WAL say nothing of the file, but its size and its own checksum do
 * (replica_file_sum.c).
 *
 * The stamp is in the position file as well, so that whoever opens the replica next does not
 * take the file for what it was because the WAL beside it is.
 *
 * The WAL may still have what is gone from the database file, and be the last that does: so it
 * is looked at before it is emptied. It is not to be read with somebody's copy below it.
 *
 * Limits: of programs that do not empty the file first, one is not seen if it keeps the size and
 * puts back the time of the last change, or writes only during a write of ours: before Linux 6.13,
 * in the same clock tick. That is found like a corrupt page. Nor is one that puts the right pages
 * back before a commit that has read its own. What is copied below a WAL that has all of the
 * content is lost if the file's own checksum is unknown just then. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <sched.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include <xxhash.h>

#include "lib/directory/db_place.h"
#include "lib/base/error.h"
#include "lib/replica/replica_impl.h"

#define MODE_AT 18     /* in the database's header */
#define LOOKS_MAX 1000 /* at a file that we are just writing to */
#define COPIED_BY_ANOTHER UINT32_MAX /* in left_copied_to: its checkpoint explains any size */
#define STAMP_OF_NO_FILE 2 /* those of files are odd */

/* ---- The stamp ----------------------------------------------------------------- */

static uint64_t stamp_and_size(const char *path, int64_t *size)
{
    struct stat st;
    uint64_t parts[4];

    *size = 0;
    if (db_stat(path, &st) != 0) {
        return 0;
    }
    *size = st.st_size;
    parts[0] = (uint64_t)st.st_ino;
    parts[1] = (uint64_t)st.st_size;
    parts[2] = (uint64_t)st.st_mtim.tv_sec;
    parts[3] = (uint64_t)st.st_mtim.tv_nsec;
    return XXH3_64bits(parts, sizeof parts) | 1;
}

uint64_t replica_stamp_of(const char *path)
{
    return stamp_and_size(path, &(int64_t){});
}

static uint64_t stamp_now(const struct replica_impl *im)
{
    return replica_stamp_of(im->path);
}

static uint64_t noted(const struct replica_impl *im)
{
    return __atomic_load_n(&im->stamp, __ATOMIC_SEQ_CST);
}

/* Up to which frame somebody has copied the WAL into the file. */
static uint32_t copied_to(const struct replica_impl *im)
{
    wal_region *index;

    return im->dbf != NULL && shm_region(im->dbf, 0, false, &index) == FLO_OK
               ? wal_index_attempted(index)
               : 0;
}

static int64_t size_now(const struct replica_impl *im)
{
    struct stat st;

    return db_stat(im->path, &st) == 0 ? (int64_t)st.st_size : 0;
}

static void note(struct replica_impl *im, uint64_t stamp, int64_t size)
{
    im->left_bytes = size;
    im->left_copied_to = copied_to(im);
    __atomic_store_n(&im->stamp, stamp, __ATOMIC_SEQ_CST);
}

void replica_note_stamp(struct replica_impl *im)
{
    int64_t size;
    uint64_t stamp = stamp_and_size(im->path, &size);

    note(im, stamp, size);
}

bool replica_was_touched(const struct replica_impl *im)
{
    uint64_t stamp = posfile_stamp(&im->pos);

    return stamp != 0 && stamp != stamp_now(im);
}

/* Killed in the middle, it is not known who wrote last. */
void replica_checkpoint_begins(struct replica_impl *im)
{
    posfile_set_stamp(&im->pos, 0);
}

void replica_checkpoint_ends(struct replica_impl *im)
{
    posfile_set_stamp(&im->pos, noted(im));
}

/* SQLite says how far it is going to copy before it writes. If we then stop it, that must not look
 * like another program's checkpoint, which would explain a new size. */
void replica_checkpoint_locks(struct replica_impl *im, bool locks)
{
    bool copying = locks && (copied_to(im) == im->left_copied_to || noted(im) == stamp_now(im));

    if (locks) {
        file_sum_check_copied(im);
    } else {
        file_sum_note_copied(im);
    }
    if (!locks && im->copying) {
        im->left_copied_to = copied_to(im);
    } else if (locks && !copying) { /* a client may restart the WAL next */
        im->left_copied_to = COPIED_BY_ANOTHER;
    }
    __atomic_store_n(&im->copying, copying, __ATOMIC_SEQ_CST);
}

void replica_wal_starts_over(struct replica_impl *im)
{
    if (copied_to(im) != im->left_copied_to) {
        im->left_copied_to = COPIED_BY_ANOTHER;
    }
}

bool replica_was_written(const struct replica_impl *im)
{
    return noted(im) != 0 && noted(im) != stamp_now(im);
}

bool replica_write_begin(struct replica_impl *im)
{
    if (replica_was_written(im)) {
        return false;
    }
    __atomic_store_n(&im->writing, true, __ATOMIC_SEQ_CST);
    return true;
}

void replica_write_end(struct replica_impl *im, int64_t bytes, bool emptied)
{
    int64_t size;
    uint64_t stamp = stamp_and_size(im->path, &size);

    if (emptied) {
        __atomic_store_n(&im->stamp, STAMP_OF_NO_FILE, __ATOMIC_SEQ_CST);
    } else if (bytes < 0 || noted(im) == 0 || size == bytes) {
        note(im, stamp, size);
    }
    __atomic_store_n(&im->writing, false, __ATOMIC_SEQ_CST);
}

/* ---- Suspicion ----------------------------------------------------------------- */

/* Another file in its place is replica_in_place's to find. */
static bool is_there(const struct replica_impl *im)
{
    struct stat st;

    return db_stat(im->path, &st) == 0 && (uint64_t)st.st_ino == im->inodes[0];
}

/* A write of our own that was under way explains a difference. */
static bool is_changed(const struct replica_impl *im)
{
    for (int i = 0; i < LOOKS_MAX; i++) {
        uint64_t known = noted(im), now = stamp_now(im);

        if (!__atomic_load_n(&im->writing, __ATOMIC_SEQ_CST) && noted(im) == known) {
            return known != 0 && now != known;
        }
        sched_yield();
    }
    return false;
}

bool replica_is_touched(const struct replica *r)
{
    return r->impl != NULL && r->state == REPLICA_GOOD &&
           (is_changed(r->impl) || tripwire_is_cut(&r->impl->wire)) && is_there(r->impl);
}

bool replica_is_as_left(const struct replica_impl *im)
{
    return posfile_stamp(&im->pos) != 0 && !replica_was_touched(im);
}

/* Each commit of ours is in a slot before its frame has the salts. */
bool replica_wal_is_foreign(const struct replica_impl *im)
{
    char path[PATH_BYTES + 8];
    uint8_t raw[WAL_HEADER_BYTES];
    struct wal_header h;
    struct wal_frame f;
    struct pos_slot s;
    uint32_t frame = 0;
    bool goes_on;
    int fd;

    replica_path(im, "-wal", path);
    fd = open(path, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC); /* SQLite has no lock on a WAL */
    if (fd < 0) {
        return false;
    }
    goes_on = pread(fd, raw, sizeof raw, 0) == sizeof raw && wal_decode_header(raw, &h) == FLO_OK;
    for (int i = 0; goes_on && i < 2; i++) {
        if (posfile_load(&im->pos, i, &s) == FLO_OK && memcmp(s.salt, h.salt, sizeof h.salt) == 0 &&
            s.mx_frame > frame) {
            frame = s.mx_frame;
        }
    }
    for (f.commit = 0; goes_on && f.commit == 0;) {
        goes_on = pread(fd, raw, WAL_FRAME_HEADER, wal_frame_offset(++frame, h.page_size)) == WAL_FRAME_HEADER;
        wal_decode_frame(raw, &f);
        goes_on = goes_on && memcmp(f.salt, h.salt, sizeof h.salt) == 0;
    }
    close(fd);
    return goes_on;
}

static bool position_is_ours(const struct replica_impl *im)
{
    struct pos_slot s;

    return posfile_load(&im->pos, im->slot, &s) == FLO_OK && s.sequence == im->sequence;
}

bool replica_is_overwritten(const struct replica *r)
{
    return r->impl != NULL && r->state == REPLICA_GOOD &&
           (!position_is_ours(r->impl) || !fence_is_whole(&r->impl->fence) ||
            replica_wal_is_overwritten(r) || replica_index_is_overwritten(r));
}

/* ---- Proof --------------------------------------------------------------------- */

/* The client of a commit that is not settled yet has published it, and its pages may have
 * been copied into the file. */
static bool copied_beyond(const struct replica_impl *im)
{
    return copied_to(im) > im->hdr.mx_frame;
}

/* Without a checkpoint by another program that would explain it. */
static bool has_other_size(const struct replica_impl *im)
{
    bool differs = size_now(im) != im->left_bytes;
    uint32_t copied = copied_to(im);

    return differs &&
           (__atomic_load_n(&im->copying, __ATOMIC_SEQ_CST) || copied == im->left_copied_to);
}

/* Another program's checkpoint says how far it copies, changes the size, and then says that it is
 * done. Until then the size that we see is not the one that it leaves. */
static void note_after_check(struct replica_impl *im)
{
    uint32_t copied = copied_to(im);
    wal_region *index;
    bool under_way = copied != im->left_copied_to &&
                     shm_region(im->dbf, 0, false, &index) == FLO_OK &&
                     wal_index_backfill(index) < copied;

    im->left_bytes = size_now(im);
    im->left_copied_to = under_way ? COPIED_BY_ANOTHER : copied;
    __atomic_store_n(&im->stamp, im->checked_stamp, __ATOMIC_SEQ_CST);
}

/* All pages match their hashes. If the file's own checksum cannot be compared now, the file stays touched. */
static int end_check(struct replica_impl *im)
{
    int rc = file_sum_compare(im, im->checked_sum);

    /* If it was no checkpoint, somebody may have changed pages and changed them back. */
    im->caches_in_doubt |= copied_to(im) == im->left_copied_to;
    if (rc == FLO_OK) {
        note_after_check(im);
        posfile_set_stamp(&im->pos, im->checked_stamp);
    }
    return rc == FLO_BUSY ? FLO_OK : rc;
}

static int check_page(struct replica *r, uint32_t pgno, uint8_t *image)
{
    struct replica_impl *im = r->impl;
    bool in_wal = false;
    int rc = replica_read_page(r, pgno, image, &in_wal);

    if (rc != FLO_OK && rc != FLO_INVALID) { /* that is for SQLite's lock bytes, or behind the last page */
        return copied_beyond(im) ? FLO_BUSY : rc;
    }
    if (pgno > im->checked_pages) {
        return FLO_OK;
    }
    if (rc == FLO_INVALID || in_wal) {
        return file_sum_add(im, im->dbf, pgno, pgno, &im->checked_sum);
    }
    im->checked_sum ^= posfile_hashes(&im->pos)[pgno - 1];
    return FLO_OK;
}

bool replica_is_as_checked(const struct replica_impl *im)
{
    return im->checked_stamp == stamp_now(im);
}

static uint32_t pages_to_check(const struct replica *r)
{
    return r->n_pages > r->impl->checked_pages ? r->n_pages : r->impl->checked_pages;
}

/* From the beginning, if somebody has written since. */
static void begin_check(struct replica_impl *im)
{
    uint64_t stamp = stamp_now(im);

    if (im->checked == 0 || im->checked_stamp != stamp) {
        im->checked = 0;
        im->checked_stamp = stamp;
        im->checked_sum = 0;
        im->checked_pages = file_sum_pages(im, size_now(im));
    }
}

int replica_check_touched(struct replica *r, unsigned ms)
{
    struct replica_impl *im = r->impl;
    uint64_t deadline = now_ms() + ms;
    uint8_t *image = malloc(r->page_size);
    int rc = image != NULL ? FLO_OK : FLO_NOMEM;

    begin_check(im);
    while (rc == FLO_OK && im->checked < pages_to_check(r)) {
        rc = now_ms() > deadline ? FLO_TIMEOUT : check_page(r, im->checked + 1, image);
        im->checked += rc == FLO_OK ? 1 : 0;
        if (im->checked == pages_to_check(r)) {
            begin_check(im);
        }
    }
    free(image);
    if (rc == FLO_OK && (has_other_size(im) || tripwire_is_cut(&im->wire))) {
        rc = FLO_CORRUPT;
    } else if (rc == FLO_OK) {
        rc = end_check(im);
    }
    if (rc != FLO_TIMEOUT && rc != FLO_BUSY) {
        im->checked = 0;
    }
    return rc;
}

uint64_t replica_writing(const struct replica *r)
{
    uint64_t parts[2][3] = {0};

    for (int i = 0; r->impl != NULL && i < 2; i++) { /* the database and its WAL */
        char path[PATH_BYTES + 8];
        struct stat st;

        replica_path(r->impl, replica_suffixes[i], path);
        if (db_stat(path, &st) == 0) {
            parts[i][0] = (uint64_t)st.st_size;
            parts[i][1] = (uint64_t)st.st_mtim.tv_sec;
            parts[i][2] = (uint64_t)st.st_mtim.tv_nsec;
        }
    }
    return XXH3_64bits(parts, sizeof parts);
}

/* ---- Letting go ---------------------------------------------------------------- */

/* As if a process were recovering the WAL: its header is torn, and the lock for that is
 * taken. */
void replica_hide(struct replica *r)
{
    static const struct wal_index_hdr torn;
    struct replica_impl *im = r->impl;
    wal_region *index;

    if (im == NULL || im->db == NULL || shm_region(im->dbf, 0, false, &index) != FLO_OK) {
        return;
    }
    if (!im->hidden) {
        im->hidden = shm_lock(im->dbf, WAL_LOCK_RECOVER, 1, true) == FLO_OK;
    }
    wal_index_store(index, 1, &torn);
}

int replica_use_all_frames(struct replica_impl *im)
{
    wal_region *index;
    int rc = shm_region(im->dbf, 0, false, &index);

    if (rc == FLO_OK) {
        rc = shm_lock(im->dbf, WAL_LOCK_CHECKPOINT, 1, true);
    }
    if (rc == FLO_OK) {
        wal_index_set_backfill(index, 0, 0);
        shm_unlock(im->dbf, WAL_LOCK_CHECKPOINT, 1, true);
    }
    return rc;
}

/* Is the content what it was, if one takes from the WAL what it has? */
static int look_at_content(struct replica *r, bool *right)
{
    uint64_t checksum = 0;
    int rc = replica_use_all_frames(r->impl);

    if (rc == FLO_OK) {
        rc = replica_hash_all(r, &checksum);
    }
    *right = rc == FLO_OK && checksum == r->position.checksum;
    return rc == FLO_BUSY || rc == FLO_NOMEM || rc == FLO_FULL ? rc : FLO_OK;
}

static void remove_file(const struct replica_impl *im, const char *suffix)
{
    char path[PATH_BYTES + 8];

    replica_path(im, suffix, path);
    (void)unlink(path);
}

void replica_end_index(const struct replica_impl *im)
{
    struct wal_index_hdr h = im->hdr;
    wal_region *index;

    wal_index_seal(&h);
    h.version = UINT32_MAX;
    memset(h.cksum, 0, sizeof h.cksum);
    wal_checksum(wal_native_big_endian(), &h, offsetof(struct wal_index_hdr, cksum), h.cksum);
    if (shm_region(im->dbf, 0, false, &index) == FLO_OK) {
        wal_index_store(index, 1, &h);
        wal_index_store(index, 0, &h);
    }
}

/* The newest pages of a database whose file was emptied: of use only if nobody else has it. */
static void set_wal_aside(const struct replica_impl *im)
{
    char wal[PATH_BYTES + 8], kept[PATH_BYTES + 16];

    replica_path(im, "-wal", wal);
    snprintf(kept, sizeof kept, "%s.kept-wal", im->path);
    if (rename(wal, kept) == 0) {
        (void)chmod(kept, KEPT_MODE);
    }
}

/* What cannot be used again goes, and with it what others have open. An emptied file would
 * keep its readers in a mode that no new database can be made in; and SQLite removes the WAL
 * beside one. */
static void remove_useless(struct replica *r)
{
    const struct replica_impl *im = r->impl;
    bool emptied = size_now(im) == 0;

    if (emptied || !replica_in_place(r)) {
        replica_end_index(im);
        remove_file(im, "-shm");
    }
    if (emptied) {
        remove_file(im, "-wal");
        if (replica_remove_emptied(r, r->kept, sizeof r->kept) != FLO_OK) {
            remove_file(im, "");
        }
        posfile_set_misread(&im->pos, 0);
    }
    if (!position_is_ours(im)) {
        remove_file(im, "-pos");
        (void)replica_write_position(r);
    }
}

/* A connection to the database file without our WAL; or NULL. It ignores the objects that only a newer SQLite
 * can parse. That mode also accepts a truncated file, so SQLite has to accept the header first. */
static sqlite3 *open_alone(const struct replica_impl *im)
{
    char uri[3 * PATH_BYTES + 32] = "file:";
    size_t n = strlen(uri);
    sqlite3 *db = NULL;

    for (const char *c = im->path; *c != '\0'; c++) {
        n += (size_t)snprintf(uri + n, sizeof uri - n, "%%%02x", (unsigned char)*c);
    }
    snprintf(uri + n, sizeof uri - n, "?immutable=1");
    if (sqlite3_open_v2(uri, &db, SQLITE_OPEN_READONLY | SQLITE_OPEN_URI, replica_vfs()) !=
        SQLITE_OK) {
        (void)sqlite3_close(db);
        return NULL;
    }
    if (connection_query(db, "SELECT 1 FROM sqlite_master", NULL, 0) != SQLITE_OK &&
        strstr(sqlite3_errmsg(db), "malformed database schema") != NULL) {
        (void)sqlite3_db_config(db, SQLITE_DBCONFIG_WRITABLE_SCHEMA, 1, NULL);
    }
    return db;
}

static uint64_t schema_alone(const struct replica_impl *im)
{
    sqlite3 *db = open_alone(im);
    uint64_t schema = db != NULL ? connection_schema(db) : SCHEMA_UNKNOWN;

    (void)sqlite3_close(db);
    return schema;
}

/* Does the database file alone hold a whole database? */
static bool is_whole_alone(const struct replica_impl *im)
{
    sqlite3 *db = open_alone(im);
    char text[64] = "";

    if (db != NULL) {
        (void)connection_query(db, "PRAGMA quick_check(1)", text, sizeof text);
    }
    (void)sqlite3_close(db);
    return strcmp(text, "ok") == 0;
}

int replica_mark_as_wal_mode(sqlite3_file *f)
{
    static const uint8_t rollback[2] = {1, 1}, wal[2] = {2, 2};
    uint8_t head[MODE_AT + 2];
    int rc = f->pMethods->xRead(f, head, sizeof head, 0);

    if (rc == SQLITE_OK && memcmp(head, "SQLite format 3", 16) == 0 &&
        memcmp(head + MODE_AT, rollback, sizeof rollback) == 0) {
        rc = f->pMethods->xWrite(f, wal, sizeof wal, MODE_AT);
    }
    return rc == SQLITE_IOERR_SHORT_READ ? FLO_OK : sqlite_error(rc, f);
}

/* The database file is to be read without our WAL, by whoever opens it next. */
static int drop_wal(struct replica *r)
{
    int rc = replica_empty_wal(r);

    return rc == FLO_OK ? replica_mark_as_wal_mode(r->impl->dbf) : rc;
}

int replica_uncover(struct replica *r, uint64_t deadline_ms)
{
    int rc;

    if (!is_whole_alone(r->impl)) {
        return FLO_OK;
    }
    replica_hide(r);
    rc = drop_wal(r);
    if (rc == FLO_OK) {
        replica_detach(r);
        rc = replica_attach(r, deadline_ms);
    }
    return rc;
}

/* Is the database file alone the content, of which the hashes are known? */
static bool is_content_alone(struct replica *r)
{
    sqlite3_file *f = r->impl->dbf;
    uint8_t *image = malloc(r->page_size);
    bool same = image != NULL;

    for (uint32_t pgno = 1; pgno <= r->n_pages && same; pgno++) {
        sqlite3_int64 at = (sqlite3_int64)(pgno - 1) * r->page_size;

        same = pgno == wal_lock_page(r->page_size) ||
               (f->pMethods->xRead(f, image, (int)r->page_size, at) == SQLITE_OK &&
                page_hash(pgno, image, r->page_size) == posfile_hashes(&r->impl->pos)[pgno - 1]);
    }
    free(image);
    return same;
}

/* The database file was written over, and our WAL was not. It may have all that is gone from
 * there, and be the last that does. */
static int sort_out(struct replica *r, bool *restored)
{
    bool emptied = size_now(r->impl) == 0, right;
    char kept[1];
    int rc = look_at_content(r, &right);

    if (rc != FLO_OK) {
        return rc;
    }
    if (right && is_content_alone(r)) {
        replica_note_misread(r, SCHEMA_UNKNOWN); /* whatever was there in between */
    } else { /* readers may have had the counter from our WAL */
        replica_note_misread(r, schema_alone(r->impl) | SCHEMA_ANY_COUNTER);
        rc = right ? replica_keep_alone(r) : FLO_OK;
    }
    /* SQLite removes the WAL beside an empty file, and may have done so while cp had emptied it. */
    if (rc == FLO_OK && right && (emptied || !replica_in_place(r))) {
        replica_end_index(r->impl);
        remove_file(r->impl, "-shm");
        rc = replica_restore(r, kept, sizeof kept);
        *restored = rc == FLO_OK;
    } else if (!right && emptied) {
        set_wal_aside(r->impl);
    } else if (!right && is_whole_alone(r->impl)) {
        rc = drop_wal(r);
    } else if (!right && !replica_in_place(r)) {
        rc = replica_mark_as_wal_mode(r->impl->dbf);
    }
    return rc;
}

int replica_let_go(struct replica *r, bool *copied)
{
    bool restored = false;
    int rc = replica_take_fence(r);

    if (rc != FLO_OK) {
        return rc;
    }
    replica_hide(r);
    *copied = noted(r->impl) != stamp_now(r->impl) || tripwire_is_cut(&r->impl->wire);
    if (*copied && replica_wal_is_ours(r)) {
        rc = sort_out(r, &restored);
    } else if (!*copied) {
        rc = replica_keep_strays(r, !replica_wal_is_ours(r) || !replica_has_file(r->impl, REPLICA_WAL));
    }
    if (rc == FLO_OK && !restored) {
        file_sum_forget(r->impl); /* or the next to open it would keep the copy again */
        remove_useless(r);
        replica_close(r);
    }
    return rc;
}
