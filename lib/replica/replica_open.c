/* Opening a replica, and finding out which position it is at.
 *
 * The position file has two slots; the WAL says which one it is:
 *
 *   same boot, the WAL is where the newer slot expects it
 *       its hashes XOR to its checksum       that position
 *       else: killed before the hashes were  hash the frames in between;
 *       brought up to date                   right now? that position
 *   same boot, the WAL is where the older slot expects it
 *       its hashes XOR to its checksum       that position: the newer one
 *                                            was never published
 *   otherwise, or when somebody may have     hash all pages: the checksum is
 *   written to the database file             one of the two slots', or nobody's
 *
 * An empty WAL has no place; then the file's inode, size and times have to be
 * what they were. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/directory/db_place.h"
#include "lib/base/error.h"
#include "lib/replica/replica_impl.h"

struct known
{
    struct pos_slot slot[2];
    int newer; /* index, -1: none is valid */
    int older;
};

static bool has_slot(const struct posfile *p, int i, struct pos_slot *out)
{
    return posfile_load(p, i, out) == FLO_OK;
}

static void load_known(struct replica *r, struct known *k)
{
    struct replica_impl *im = r->impl;
    bool a = has_slot(&im->pos, 0, &k->slot[0]);
    bool b = has_slot(&im->pos, 1, &k->slot[1]);

    k->newer = a ? 0 : b ? 1 : -1;
    k->older = -1;
    if (a && b) {
        k->newer = k->slot[1].sequence > k->slot[0].sequence;
        k->older = 1 - k->newer;
    }
    im->slot = k->newer < 0 ? 0 : k->newer;
    im->sequence = k->newer < 0 ? 0 : k->slot[k->newer].sequence;
}

/* ---- By the WAL ------------------------------------------------------------------------ */

static bool fits_empty_wal(struct replica *r, const struct pos_slot *s)
{
    static const uint8_t none[8];
    uint8_t stamp[8];

    return replica_stamp(r->impl, stamp) == FLO_OK &&
           memcmp(stamp, none, 8) != 0 && memcmp(stamp, s->frame_cksum, 8) == 0;
}

static bool fits_wal(struct replica *r, const struct pos_slot *s)
{
    const struct wal_index_hdr *h = &r->impl->hdr;
    bool cksum_known = s->frame_cksum[0] != 0 || s->frame_cksum[1] != 0;

    if (s->n_pages == 0 || s->n_pages != r->n_pages ||
        s->page_size != r->page_size || s->mx_frame != h->mx_frame ||
        s->n_pages > posfile_capacity(&r->impl->pos)) {
        return false;
    }
    if (h->mx_frame == 0) {
        return fits_empty_wal(r, s);
    }
    return memcmp(s->salt, h->salt, sizeof s->salt) == 0 &&
           (!cksum_known || (s->frame_cksum[0] == h->frame_cksum[0] &&
                             s->frame_cksum[1] == h->frame_cksum[1]));
}

static bool hashes_match(struct replica *r, const struct pos_slot *s)
{
    const uint64_t *hashes = posfile_hashes(&r->impl->pos);
    uint64_t sum = 0;
    uint32_t i;

    for (i = 0; i < s->n_pages; i++) {
        sum ^= hashes[i];
    }
    return sum == s->checksum;
}

/* Hash the page of a frame, unless a later frame has it too. */
static int redo_frame(struct replica *r, uint32_t frame, uint32_t n_pages,
                      uint8_t *image)
{
    struct replica_impl *im = r->impl;
    uint32_t mx_frame = im->hdr.mx_frame;
    uint32_t last;
    uint32_t pgno;
    wal_region *p;
    int rc = shm_region(im->dbf, wal_region_of(frame), false, &p);

    if (rc != FLO_OK) {
        return rc;
    }
    pgno = wal_region_pgno(p, frame);
    if (pgno == 0 || pgno > n_pages) {
        return FLO_OK;
    }
    rc = wal_find(im->dbf, pgno, frame, mx_frame, &last);
    if (rc != FLO_OK || last != frame) {
        return rc;
    }
    rc = wal_read_page(im->dbf, im->walf, r->page_size, pgno, frame, frame,
                       image);
    if (rc == FLO_OK) {
        posfile_hashes(&im->pos)[pgno - 1] =
            page_hash(pgno, image, r->page_size);
    }
    return rc;
}

/* Bring the hashes from the older slot's position to the newer one's. */
static bool redo(struct replica *r, const struct pos_slot *from,
                 const struct pos_slot *to)
{
    uint32_t lock_page = wal_lock_page(r->page_size);
    uint32_t frame = 1;
    uint8_t *image;
    int rc = FLO_OK;

    if (memcmp(from->salt, to->salt, sizeof to->salt) == 0 &&
        from->mx_frame <= to->mx_frame) {
        frame = from->mx_frame + 1;
    }
    image = malloc(r->page_size);
    if (image == NULL) {
        return false;
    }
    if (lock_page <= to->n_pages) {
        posfile_hashes(&r->impl->pos)[lock_page - 1] = 0;
    }
    for (; frame <= to->mx_frame && rc == FLO_OK; frame++) {
        rc = redo_frame(r, frame, to->n_pages, image);
    }
    free(image);
    return rc == FLO_OK && hashes_match(r, to);
}

static int slot_by_wal(struct replica *r, const struct known *k)
{
    if (!r->impl->pos.same_boot || k->newer < 0 || replica_was_touched(r->impl)) {
        return -1;
    }
    if (fits_wal(r, &k->slot[k->newer])) {
        if (hashes_match(r, &k->slot[k->newer]) ||
            (k->older >= 0 &&
             redo(r, &k->slot[k->older], &k->slot[k->newer]))) {
            return k->newer;
        }
    }
    if (k->older >= 0 && fits_wal(r, &k->slot[k->older]) &&
        hashes_match(r, &k->slot[k->older])) {
        return k->older;
    }
    return -1;
}

/* ---- By the checksum ---------------------------------------------------------------------- */

/* The older one first: if both have it, records from there on are the same. */
static int slot_by_checksum(const struct replica *r, const struct known *k,
                            uint64_t checksum)
{
    int order[2] = {k->older, k->newer};
    int i;

    for (i = 0; i < 2; i++) {
        const struct pos_slot *s = &k->slot[order[i] < 0 ? 0 : order[i]];
        if (order[i] >= 0 && s->txid != 0 && s->n_pages == r->n_pages &&
            s->page_size == r->page_size && s->checksum == checksum) {
            return order[i];
        }
    }
    return -1;
}

/* SQLite's own empty page, made before the first transaction came. It is known
 * by its hash; if it was made just before a kill, by being empty. */
static int is_base(struct replica *r, const struct known *k, uint64_t hash,
                   bool *base)
{
    bool anything_known = false;
    int i;

    *base = false;
    if (r->n_pages != 1) {
        return FLO_OK;
    }
    for (i = 0; i < 2; i++) {
        const struct pos_slot *s = &k->slot[i];
        if (i != k->newer && i != k->older) {
            continue;
        }
        if (s->base != 0 && s->base == hash) {
            *base = true;
            return FLO_OK;
        }
        anything_known |= s->base != 0 || s->n_pages != 0;
    }
    return anything_known ? FLO_OK : replica_looks_empty(r, base);
}

/* A machine that goes down leaves what it had written to the disk so far: of content
 * that was the cluster's, not of what somebody had made. */
static bool crashed(const struct replica *r, const struct known *k)
{
    return !r->impl->pos.same_boot && r->impl->pos.was_open && k->newer >= 0 &&
           k->slot[k->newer].txid != 0;
}

/* An empty WAL does not fit once the file's mode or times were set, though nobody has written to it. */
static bool has_right_hashes(struct replica *r, const struct known *k)
{
    const struct replica_impl *im = r->impl;
    const struct pos_slot *s = &k->slot[k->newer < 0 ? 0 : k->newer];

    return im->pos.same_boot && k->newer >= 0 && posfile_stamp(&im->pos) == replica_stamp_of(im->path) &&
           s->mx_frame == 0 && im->hdr.mx_frame == 0 && s->n_pages == r->n_pages &&
           s->n_pages <= posfile_capacity(&im->pos) && hashes_match(r, s);
}

static int find_by_checksum(struct replica *r, const struct known *k)
{
    uint64_t checksum;
    bool base;
    int slot, rc;

    r->impl->condemns = has_right_hashes(r, k);
    rc = replica_hash_all(r, &checksum);
    r->impl->condemns = false;
    if (rc != FLO_OK) {
        return rc;
    }
    slot = slot_by_checksum(r, k, checksum);
    if (slot >= 0) {
        r->impl->slot = slot;
        r->state = REPLICA_GOOD;
        r->position = (struct position){k->slot[slot].txid, checksum};
        return FLO_OK;
    }
    rc = is_base(r, k, checksum, &base);
    if (rc == FLO_OK && base) {
        replica_set_base(r, checksum);
    } else if (rc == FLO_OK) {
        r->state = REPLICA_SUSPECT;
        r->position = (struct position){0, checksum};
        replica_judge_content(r, crashed(r, k));
        if (r->errmsg[0] == '\0') {
            replica_error(r, 0, "%s: the content matches no known position",
                          r->impl->path);
        }
    }
    return rc;
}

/* The slot that tells where the files were is not the one to write over, however
 * often they are opened before it is settled what they are. */
static void keep_last_known(struct replica *r, const struct known *k)
{
    int last = k->older >= 0 && k->slot[k->older].txid > k->slot[k->newer].txid
                   ? k->older
                   : k->newer;

    if (last >= 0 && k->slot[last].txid != 0) {
        r->was_at = k->slot[last].txid;
        r->impl->slot = last;
    }
}

static int find_position(struct replica *r)
{
    struct known k;
    int rc = FLO_OK;
    int slot;

    load_known(r, &k);
    slot = slot_by_wal(r, &k);
    if (slot >= 0) {
        const struct pos_slot *s = &k.slot[slot];
        r->impl->slot = slot;
        r->position = (struct position){s->txid, s->checksum};
        r->state = s->txid != 0 ? REPLICA_GOOD : REPLICA_SUSPECT;
        if (r->state == REPLICA_SUSPECT) {
            replica_judge_content(r, false);
        }
    } else {
        rc = find_by_checksum(r, &k);
    }
    if (rc == FLO_OK && r->state == REPLICA_SUSPECT) {
        keep_last_known(r, &k);
    }
    if (rc == FLO_OK) {
        replica_claim(r->impl);
        /* Into the slot that is not the one just found. */
        replica_store_position(r);
    }
    return rc;
}

/* ---- Opening --------------------------------------------------------------------------------- */

static int fence_error(struct replica *r, int rc)
{
    return replica_error(r, rc, "%s-fence: %s", r->impl->path,
                         rc == FLO_BUSY ? "a client is writing"
                                        : flo_strerror(rc));
}

static int open_fence(struct replica *r)
{
    char path[PATH_BYTES + 8];
    int rc;

    replica_path(r->impl, "-fence", path);
    rc = fence_open(&r->impl->fence, path, 1);
    return rc == FLO_OK ? FLO_OK : fence_error(r, rc);
}

/* To write behind the last commit. Pending transactions stay there until their clients know what
 * has become of it: without a daemon they see to that themselves. */
static int take_settled(struct fence *f)
{
    int rc = fence_try_lock(f);

    if (rc == FLO_OK) {
        rc = fence_is_settled(f);
        if (rc != FLO_OK) {
            fence_unlock(f);
        }
    }
    return rc;
}

static int wait_fence(struct replica *r, uint64_t deadline_ms)
{
    struct replica_impl *im = r->impl;
    int rc = FLO_OK;

    while (rc == FLO_OK && !r->has_fence) {
        rc = take_settled(&im->fence);
        if (rc == FLO_OK) {
            r->has_fence = true;
            rc = fence_set(&im->fence, 0);
        } else if (rc == FLO_BUSY && now_ms() < deadline_ms) {
            sleep_ms(2);
            rc = FLO_OK;
        }
    }
    return rc == FLO_OK ? FLO_OK : fence_error(r, rc);
}

static int open_position_file(struct replica *r)
{
    struct replica_impl *im = r->impl;
    char path[PATH_BYTES + 8];
    int rc;

    replica_path(im, "-pos", path);
    rc = posfile_open(&im->pos, path);
    if (rc != FLO_OK) {
        return replica_error(r, rc, "%s: %s", path, flo_strerror(rc));
    }
    if (im->pos.damaged) {
        replica_error(r, 0, "%s: wrong checksum; hashing all pages", path);
        im->pos.same_boot = false;
    }
    r->was_damaged = posfile_marks_damage(&im->pos);
    return FLO_OK;
}

static bool file_has_content(const struct replica_impl *im)
{
    struct stat st;

    return stat(im->path, &st) == 0 && st.st_size > 0;
}

/* Makes app.db itself too, with 0 bytes, when it is not there. */
static int touch_database(struct replica *r)
{
    sqlite3 *db;
    int rc = connection_open(r->impl->path, 0, &db);

    if (rc != SQLITE_OK) {
        return replica_error(r, sqlite_error(rc, NULL), "%s: %s",
                             r->impl->path, sqlite3_errstr(rc));
    }
    (void)sqlite3_close(db);
    return FLO_OK;
}

static int open_pristine(struct replica *r)
{
    struct known k;
    int rc = touch_database(r);

    if (rc == FLO_OK) {
        load_known(r, &k);
        replica_set_pristine(r);
        replica_claim(r->impl);
        replica_store_position(r);
    }
    return rc;
}

/* A client published, and nobody came to finish its frames. Up to the older
 * position somebody did: the newer one was stored after that. */
static int mend_last(struct replica *r)
{
    struct wal_index_hdr h = r->impl->hdr;
    uint32_t first = 1;
    struct known k;

    load_known(r, &k);
    if (r->impl->pos.same_boot && k.older >= 0) {
        const struct pos_slot *s = &k.slot[k.older];
        if (memcmp(s->salt, h.salt, sizeof s->salt) == 0 &&
            s->mx_frame < h.mx_frame) {
            first = s->mx_frame + 1;
        }
    }
    return replica_mend(r, first, &h);
}

/* Has somebody written to the database file, under a WAL that is as it was left? After a power loss
 * nobody can say: the file's time may be another, and the WAL may have what raft's log has not. */
static bool is_under_wal(struct replica *r)
{
    const struct wal_index_hdr *h = &r->impl->hdr;
    struct known k;

    load_known(r, &k);
    return r->has_fence && r->impl->pos.same_boot && h->mx_frame != 0 && k.newer >= 0 &&
           replica_was_touched(r->impl) &&
           memcmp(k.slot[k.newer].salt, h->salt, sizeof h->salt) == 0;
}

static int open_database(struct replica *r, uint64_t deadline_ms)
{
    bool under_wal = false;
    int rc = replica_attach(r, deadline_ms);

    posfile_check_file_sum(&r->impl->pos);
    if (rc == FLO_OK) {
        r->impl->caches_in_doubt = replica_may_have_differed(r->impl);
        under_wal = is_under_wal(r);
        rc = mend_last(r);
    }
    if (rc == FLO_OK) {
        rc = find_position(r);
    }
    if (rc == FLO_OK && under_wal && r->state == REPLICA_SUSPECT) {
        rc = replica_uncover(r, deadline_ms);
        rc = rc == FLO_OK ? find_position(r) : rc;
    }
    if (rc == FLO_OK) {
        rc = file_sum_open(r);
    }
    if (rc == FLO_CORRUPT) {
        struct known k;
        load_known(r, &k);
        replica_detach(r);
        replica_set_pristine(r);
        r->state = REPLICA_BROKEN;
        replica_judge_content(r, crashed(r, &k));
        return FLO_OK;
    }
    /* While the fence is away, what is there is its holder's. */
    return rc == FLO_OK && r->impl->db != NULL && r->has_fence
               ? replica_drop_tail(r)
               : rc;
}

/* is_wal_suspect: it may have changed while a guard kept SQLite from writing. */
static int open_files(struct replica *r, uint64_t deadline_ms, bool is_wal_suspect)
{
    int rc = open_position_file(r);

    if (rc == FLO_OK && r->has_fence && file_has_content(r->impl)) {
        rc = replica_keep_strays(r, is_wal_suspect && replica_is_as_left(r->impl));
    }
    if (rc == FLO_OK && file_has_content(r->impl)) {
        rc = open_database(r, deadline_ms);
    } else if (rc == FLO_OK) {
        /* Another user's empty file would fail only in the first transaction, as if damaged. */
        rc = eaccess(r->impl->path, W_OK) != 0 && errno == EACCES ? FLO_IO : open_pristine(r);
    }
    if (rc == FLO_OK) {
        if (!r->impl->pos.same_boot) {
            replica_perms_note(r)->value = 0; /* the disk may have the note, but not the chmod */
        }
        posfile_set_boot(&r->impl->pos);
        replica_note_files(r);
        replica_compare_schema(r);
        rc = replica_drop_caches(r);
    }
    return rc;
}

static int prepare(struct replica *r, const char *dir, const char *name)
{
    struct replica_impl *im;

    *r = (struct replica){0};
    if (!db_name_valid(name)) {
        return FLO_INVALID;
    }
    im = calloc(1, sizeof *im);
    if (im == NULL) {
        return FLO_NOMEM;
    }
    im->fence.fd = im->pos.fd = -1;
    r->impl = im;
    snprintf(r->name, sizeof r->name, "%s", name);
    im->dir_bytes = (int)strlen(dir);
    db_path(im->path, dir, name, "");
    return strlen(im->path) + 1 < sizeof im->path ? FLO_OK : FLO_INVALID;
}

static int make_room(struct replica *r, const char *dir)
{
    const char *path = r->impl->path, *obstacle = db_place_obstacle(dir, r->name);

    if (!db_make_folders(dir, r->name)) {
        return replica_error(r, flo_file_error(errno), "%s: cannot make its folder: %s", path,
                             strerror(errno));
    }
    if (obstacle == db_is_folder || obstacle == db_is_link) {
        return replica_error(r, FLO_IO, "%s: a %s has the database's name: move it", path,
                             obstacle == db_is_link ? "symbolic link" : "folder");
    }
    return replica_keep_namesakes(r);
}

static int open_replica(struct replica *r, const char *dir, const char *name,
                        unsigned wait_ms, bool away, struct replica_guard *guard)
{
    uint64_t deadline = now_ms() + wait_ms;
    bool is_wal_suspect = false;
    int rc = prepare(r, dir, name);

    if (guard != NULL && guard->stamp != 0 && guard->stamp != replica_files_stamp(dir, name)) {
        is_wal_suspect = guard->maps[0] != NULL;
        replica_guard_release(guard); /* SQLite would trust an index that is of other files */
    }
    if (rc == FLO_OK) {
        r->impl->away = away;
        r->impl->guard = guard;
        rc = make_room(r, dir);
    }
    if (rc == FLO_OK) {
        rc = open_fence(r);
    }
    if (rc == FLO_OK && !away) {
        rc = wait_fence(r, deadline);
    }
    if (rc == FLO_OK) {
        rc = open_files(r, deadline, is_wal_suspect);
    }
    if (rc != FLO_OK) {
        rc = r->impl != NULL ? replica_denied(r, rc) : rc;
        replica_close(r);
    }
    return rc;
}

int replica_open(struct replica *r, const char *dir, const char *name,
                 unsigned wait_ms)
{
    return open_replica(r, dir, name, wait_ms, false, NULL);
}

int replica_open_guarded(struct replica *r, const char *dir, const char *name, unsigned wait_ms,
                         struct replica_guard *g)
{
    bool has_lost_files = replica_guard_is_displaced(g, dir, name);
    int rc = open_replica(r, dir, name, wait_ms, false, g);

    if (rc == FLO_OK) {
        r->impl->guard = NULL;
    }
    if (rc == FLO_OK && has_lost_files && r->state == REPLICA_GOOD) {
        replica_note_misread(r, SCHEMA_UNKNOWN); /* connections still use the old ones */
    }
    replica_guard_release(g);
    return rc;
}

int replica_open_away(struct replica *r, const char *dir, const char *name,
                      unsigned wait_ms)
{
    return open_replica(r, dir, name, wait_ms, true, NULL);
}

/* ---- Beside a daemon ------------------------------------------------------------------------ */

/* The slot of txid; the other one may be that of the transaction to come. */
static int take_position(struct replica *r, uint64_t txid)
{
    struct posfile *p = &r->impl->pos;
    struct pos_slot s;

    for (int i = 0; i < 2 && p->same_boot; i++) {
        if (has_slot(p, i, &s) && s.txid == txid && s.n_pages != 0 &&
            s.n_pages <= posfile_capacity(p) && hashes_match(r, &s)) {
            r->impl->slot = i;
            r->page_size = s.page_size;
            r->n_pages = s.n_pages;
            r->wal_frames = r->impl->hdr.mx_frame;
            r->position = (struct position){s.txid, s.checksum};
            r->state = REPLICA_GOOD;
            return FLO_OK;
        }
    }
    return replica_error(r, FLO_MISMATCH, "%s: not at transaction %llu", r->impl->path,
                         (unsigned long long)txid);
}

int replica_open_beside(struct replica *r, const char *dir, const char *name,
                        uint64_t txid)
{
    int rc = prepare(r, dir, name);

    if (rc == FLO_OK) {
        r->impl->beside = true;
        rc = open_position_file(r);
    }
    if (rc == FLO_OK && replica_was_touched(r->impl)) {
        rc = FLO_BUSY; /* only the daemon can tell whether the file is still the replica */
    }
    if (rc == FLO_OK) {
        rc = replica_attach_beside(r);
    }
    if (rc == FLO_OK) {
        rc = take_position(r, txid);
    }
    if (rc != FLO_OK) {
        replica_close(r);
    }
    return rc;
}
