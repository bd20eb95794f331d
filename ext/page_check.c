/* See page_check.h. No lock keeps the daemon from changing the position file, or from restarting the WAL
 * beside a reader of the file alone. So the order of the reads below matters. */
#include "ext/internal.h"

#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/replica/replica.h"
#include "lib/format/wal_chain.h"

#define LOOKS_MAX 100 /* at a header that is just being written */
#define BURST_FRAMES 16 /* so few were written just before the commit, and have not been on the disk */
#define AHEAD_BYTES 65536
#define AHEAD_AFTER 8 /* reads in order */

struct page
{
    uint32_t pgno, size;
    uint32_t frame; /* that it was read from; 0: the database file */
    const void *image;
    uint64_t hash;
};

/* What a page was compared with. */
struct comparison
{
    struct wal_index_hdr published;
    uint32_t frame; /* this frame's checksum; 0: a hash */
    bool has_base;
};

/* ---- The WAL ----------------------------------------------------------------------- */

/* A user who may only read has no wal-index while nobody else has the database open. */
static bool read_published(struct replicated *r, struct wal_index_hdr *h)
{
    sqlite3_int64 bytes;

    *h = (struct wal_index_hdr){0};
    if (r->index.shared == NULL) {
        return r->wal->under->xFileSize(r->wal->file, &bytes) == SQLITE_OK && bytes <= WAL_HEADER;
    }
    for (int i = 0; i < LOOKS_MAX; i++) {
        if (wal_index_read(r->index.shared, h)) {
            return true;
        }
        sched_yield();
    }
    return false;
}

/* NULL: it cannot be mapped. */
static wal_region *region_at(struct replicated *r, uint32_t region)
{
    wal_region *p = region == 0 ? r->index.shared : NULL;

    if (region > 0 && r->index.shared != NULL) {
        (void)r->under->xShmMap(r->file, (int)region, WAL_REGION_BYTES, 0, &p);
    }
    return p;
}

/* The page's last frame up to `last`; 0: none; UINT32_MAX: not known. */
static uint32_t find_frame(struct replicated *r, uint32_t pgno, uint32_t last)
{
    uint32_t frame = 0;

    for (uint32_t n = last > 0 ? wal_region_of(last) + 1 : 0; n > 0 && frame == 0; n--) {
        wal_region *p = region_at(r, n - 1);

        frame = p != NULL ? wal_region_find(p, n - 1, pgno, 1, last) : UINT32_MAX;
    }
    return frame;
}

/* A frame's checksum continues the one before it, or the WAL header's. */
static bool differs_from_frame(struct replicated *r, const struct page *p, const struct comparison *c)
{
    const struct wal_file *w = r->wal;
    int64_t before = c->frame > 1 ? wal_frame_offset(c->frame - 1, p->size) + FRAME_HEADER : WAL_HEADER;
    uint8_t sum[8], header[FRAME_HEADER];
    uint32_t cksum[2];
    struct wal_frame f;

    if (c->frame > c->published.mx_frame || w->under->xRead(w->file, sum, 8, before - 8) != SQLITE_OK ||
        w->under->xRead(w->file, header, FRAME_HEADER, wal_frame_offset(c->frame, p->size)) != SQLITE_OK) {
        return false;
    }
    wal_decode_frame(header, &f);
    cksum[0] = load_u32_be(sum);
    cksum[1] = load_u32_be(sum + 4);
    wal_encode_frame(c->published.big_endian, f.salt, p->pgno, f.commit, p->image, p->size, cksum, header);
    return memcmp(cksum, f.cksum, sizeof cksum) != 0;
}

/* ---- The verdict ------------------------------------------------------------------- */

/* False also if there is nothing to compare it with. A hash is stored after its frame is published, so it
 * is read first: if the page has no frame after that, the hash is that of the file's page. */
static bool differs(struct replicated *r, const struct page *p, struct comparison *c)
{
    const struct posfile *pos = &r->page_check.view.file;
    uint64_t newest = posfile_hash(pos, p->pgno);
    struct wal_index_hdr snapshot, after;
    uint32_t base;
    bool is_other;

    if (newest == p->hash || !read_published(r, &c->published)) {
        return false;
    }
    memcpy(&snapshot, r->read_index, sizeof snapshot);
    c->frame = p->frame;
    if (c->frame == 0 && memcmp(snapshot.salt, c->published.salt, sizeof snapshot.salt) == 0) {
        c->frame = find_frame(r, p->pgno, snapshot.mx_frame);
    }
    c->has_base = c->frame == 0 && posfile_base(pos, p->pgno, c->published.salt, &base);
    if (c->frame != 0) {
        is_other = differs_from_frame(r, p, c);
    } else if (c->has_base) {
        is_other = base != (uint32_t)p->hash;
    } else {
        is_other = newest != 0 && find_frame(r, p->pgno, c->published.mx_frame) == 0;
    }
    return is_other && read_published(r, &after) &&
           memcmp(after.salt, c->published.salt, sizeof after.salt) == 0;
}

/* Is the position in s one of these very files, which nobody but the daemon has written to? The stamp
 * is 0 during its checkpoint. The WAL may end before s: a recovery stops at a corrupt frame. */
static bool is_about_files(struct replicated *r, const struct pos_slot *s, const struct wal_index_hdr *h)
{
    const struct posfile *pos = &r->page_check.view.file;
    uint64_t stamp = posfile_stamp(pos);
    bool is_untouched = stamp != 0 && stamp == replica_stamp_of(r->path);
    int moved = 0;

    if (r->under->xFileControl(r->file, SQLITE_FCNTL_HAS_MOVED, &moved) == SQLITE_OK && moved) {
        return false;
    }
    if (s->mx_frame == 0) {
        return is_untouched;
    }
    return memcmp(s->salt, h->salt, sizeof s->salt) == 0 && (is_untouched || stamp == 0 || stamp != posfile_stamp(pos));
}

/* The last frame whose checksum is final. The daemon may have yet to mend those behind its position. */
static uint32_t last_finished(struct replicated *r, const struct pos_slot *s, const struct wal_index_hdr *h)
{
    bool is_unfinished;
    int rc = wal_chain_is_unfinished(r->wal->file, s->page_size, s->mx_frame + 1, h, &is_unfinished);

    return rc == SQLITE_OK && !is_unfinished ? h->mx_frame : s->mx_frame;
}

/* The second comparison counts: the daemon may have finished a frame's header since the first. */
static bool is_corrupt(struct replicated *r, const struct page *p)
{
    struct posfile_view *view = &r->page_check.view;
    struct comparison c;
    struct pos_slot s;
    uint32_t last;

    if (p->frame == 0) {
        posfile_view_update(view, r->path);
    }
    if (posfile_hash(&view->file, p->pgno) == page_hash_condemned(p->hash)) {
        return true;
    }
    if (!differs(r, p, &c)) {
        return false;
    }
    posfile_view_update(view, r->path);
    if (!posfile_view_position(view, &s) || s.page_size != p->size) {
        return false;
    }
    last = c.frame > s.mx_frame ? last_finished(r, &s, &c.published) : s.mx_frame;
    return differs(r, p, &c) && c.frame <= last && (c.frame != 0 || c.has_base || p->pgno <= s.n_pages) &&
           is_about_files(r, &s, &c.published);
}

/* On a connection of its own, as the usual one may be waiting for an answer. */
static void tell_daemon(const struct replicated *r, uint32_t pgno)
{
    struct wire_msg m = {.type = MSG_ADMIN, .admin.verb = WIRE_VERB_PAGE}, answer;
    int64_t deadline = uptime_ms() + CLIENT_GRACE_MS;
    struct client c;

    snprintf(m.admin.arg, sizeof m.admin.arg, "%u %s", pgno, r->db);
    client_init(&c, r->dir);
    c.once = true;
    while (client_call(&c, &m, &answer, deadline) == FLO_OK && answer.type == MSG_RESULT &&
           answer.result.code == FLO_BUSY && uptime_ms() < deadline) {
        sleep_ms(2);
    }
    client_close(&c);
}

static int check(struct replicated *r, struct page p)
{
    p.hash = page_hash(p.pgno, p.image, p.size);
    if (p.hash == posfile_hash(&r->page_check.view.file, p.pgno) || !is_corrupt(r, &p)) {
        return SQLITE_OK;
    }
    replicated_error(r, SQLITE_CORRUPT, "page %u is corrupt on this node's disk. Its daemon repairs it from "
                     "another node: try again, or see 'flotilla status'", p.pgno);
    tell_daemon(r, p.pgno);
    return SQLITE_CORRUPT;
}

/* ---- The transaction's own frames --------------------------------------------------- */

/* A page that is written in another way ends the hashes there. */
int page_check_wrote(struct replicated *r, const void *data, int n, int64_t at)
{
    struct transaction *t = &r->txn;
    struct buf *own = &r->page_check.own;
    uint32_t frame = (uint32_t)((at - WAL_HEADER) / (FRAME_HEADER + t->page_size)) + 1, i = frame - t->first - 1;

    if (n != (int)t->page_size || at != wal_frame_offset(frame, t->page_size) + FRAME_HEADER) {
        t->n_hashed = i < t->n_hashed ? i : t->n_hashed;
    } else if (i < t->n_hashed) {
        store_u64(own->data + (size_t)i * 8, page_hash(frame, data, t->page_size));
    } else if (i == t->n_hashed) {
        own->len = (size_t)i * 8;
        if (buf_put_u64(own, page_hash(frame, data, t->page_size)) != FLO_OK) {
            return SQLITE_IOERR_NOMEM;
        }
        t->n_hashed++;
    }
    return SQLITE_OK;
}

static bool is_own_frame(const struct replicated *r, uint32_t frame)
{
    return r->write == WRITE_CLUSTER && r->txn.state <= TXN_HELD && frame - r->txn.first - 1 < r->txn.n_hashed;
}

static int check_own_frame(struct replicated *r, uint32_t frame, const void *image)
{
    const uint8_t *hash = r->page_check.own.data + (size_t)(frame - r->txn.first - 1) * 8;

    if (page_hash(frame, image, r->txn.page_size) == load_u64(hash)) {
        return SQLITE_OK;
    }
    replicated_error(r, SQLITE_CORRUPT, "this node's disk has changed a page of the open transaction; nothing was "
                     "committed: check the disk, and run the transaction again");
    return SQLITE_CORRUPT;
}

int page_check_own_frames(struct replicated *r, uint32_t end)
{
    uint32_t size = r->txn.page_size;
    uint8_t *image;
    int rc = SQLITE_OK;

    if (r->txn.n_hashed <= BURST_FRAMES) {
        return SQLITE_OK;
    }
    image = sqlite3_malloc((int)size);
    if (image == NULL) {
        return SQLITE_IOERR_NOMEM;
    }
    for (uint32_t frame = r->txn.first + 1; rc == SQLITE_OK && frame < end && is_own_frame(r, frame); frame++) {
        rc = r->wal->under->xRead(r->wal->file, image, (int)size, wal_frame_offset(frame, size) + FRAME_HEADER);
        if (rc == SQLITE_OK) {
            rc = check_own_frame(r, frame, image);
        }
    }
    sqlite3_free(image);
    return rc;
}

/* ---- Reads ------------------------------------------------------------------------- */

void page_check_end_read(struct page_check *c)
{
    free(c->ahead);
    c->ahead = NULL;
    c->n_in_order = 0;
}

/* A scan reads several pages at once. The system calls that it saves pay for the hashes. Not once the file is
 * mapped: the real VFS would read from the mapping, which may reach beyond the end of a file that has shrunk. */
static int read_page(struct replicated *r, void *image, uint32_t size, int64_t at)
{
    struct page_check *c = &r->page_check;
    bool is_ahead = c->ahead != NULL && at >= c->ahead_at && at + size <= c->ahead_at + AHEAD_BYTES;

    c->n_in_order = at == c->next_at ? c->n_in_order + 1 : 0;
    c->next_at = at + size;
    if (!is_ahead && c->n_in_order >= AHEAD_AFTER && !c->is_mapped) {
        c->ahead = c->ahead != NULL ? c->ahead : malloc(AHEAD_BYTES);
        c->ahead_at = at;
        is_ahead = c->ahead != NULL && r->under->xRead(r->file, c->ahead, AHEAD_BYTES, at) == SQLITE_OK;
        if (!is_ahead) { /* at the end of the file, for example */
            page_check_end_read(c);
        }
    }
    if (!is_ahead) {
        return r->under->xRead(r->file, image, (int)size, at);
    }
    memcpy(image, c->ahead + (at - c->ahead_at), size);
    return SQLITE_OK;
}

/* Without a read lock SQLite only looks at the header, to find the WAL. Since 3.45 it reads the beginning
 * of an overflow page straight into a value: then the whole page is read here. */
int page_check_read(struct replicated *r, void *data, int n, int64_t at)
{
    struct posfile_view *view = &r->page_check.view;
    bool has_snapshot = r->wal != NULL && r->read_locks != 0;
    uint8_t *image;
    uint32_t size;
    int rc;

    if (has_snapshot && view->page_size == 0) {
        posfile_view_update(view, r->path);
    }
    size = view->page_size;
    if (!has_snapshot || size == 0 || at % size + n > size) {
        return r->under->xRead(r->file, data, n, at);
    }
    image = n == (int)size ? data : sqlite3_malloc((int)size);
    if (image == NULL) {
        return SQLITE_IOERR_NOMEM;
    }
    rc = read_page(r, image, size, at - at % size);
    if (rc == SQLITE_OK) {
        rc = check(r, (struct page){.pgno = (uint32_t)(at / size) + 1, .size = size, .image = image});
    }
    if (image != data) {
        memcpy(data, image + at % size, (size_t)n);
        sqlite3_free(image);
    }
    return rc;
}

int page_check_wal(struct replicated *r, const void *data, int n, int64_t at)
{
    struct page p = {.size = r->write == WRITE_CLUSTER ? r->txn.page_size : index_page_size(&r->index), .image = data};
    wal_region *region;

    p.frame = (uint32_t)((at - WAL_HEADER) / (FRAME_HEADER + p.size)) + 1;
    if (r->read_locks == 0 || n != (int)p.size || at != wal_frame_offset(p.frame, p.size) + FRAME_HEADER) {
        return SQLITE_OK;
    }
    if (is_own_frame(r, p.frame)) {
        return check_own_frame(r, p.frame, data);
    }
    region = region_at(r, wal_region_of(p.frame));
    p.pgno = region != NULL ? wal_region_pgno(region, p.frame) : 0;
    if (r->page_check.view.page_size == 0) {
        posfile_view_update(&r->page_check.view, r->path);
    }
    return p.pgno != 0 ? check(r, p) : SQLITE_OK;
}

/* SQLite asks anew for each use of a mapped page, and the kernel may have read it anew. A page that is
 * used often is better off in the cache, where it needs no more checks. */
bool page_check_mapped(struct replicated *r, const void *image, int n, int64_t at)
{
    uint32_t pgno = (uint32_t)(at / n) + 1, *recent = &r->page_check.fetched[pgno % PAGE_CHECK_RECENT];

    if (*recent == pgno) {
        return false;
    }
    *recent = pgno;
    return page_hash(pgno, image, (size_t)n) == posfile_hash(&r->page_check.view.file, pgno);
}
