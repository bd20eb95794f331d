/* What a client of this node wrote into the WAL, read as a transaction. */
#include <assert.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/buf.h"
#include "lib/base/error.h"
#include "lib/replica/replica_impl.h"

/* ---- The frames ------------------------------------------------------------------- */

#define RUN_BYTES (128u << 10)

static int compare_refs(const void *a, const void *b)
{
    const struct frame_ref *x = a;
    const struct frame_ref *y = b;

    if (x->pgno != y->pgno) {
        return x->pgno < y->pgno ? -1 : 1;
    }
    return x->frame < y->frame ? -1 : x->frame > y->frame;
}

/* The salts that the client's frames have. A client that writes the first
 * frame of a WAL writes its header too, and may choose new salts. */
static int expected_salt(struct replica *r, uint8_t salt[8])
{
    const struct wal_index_hdr *hdr = &r->impl->hdr;
    struct wal_header h = {0};
    int rc = hdr->mx_frame > 0 ? SQLITE_OK : wal_chain_read(r->impl->walf, r->page_size, 0, &h);

    memcpy(salt, hdr->mx_frame > 0 ? hdr->salt : h.salt, sizeof h.salt);
    return replica_wal_error(r, rc);
}

/* Frames whose checksums SQLite is going to rewrite after the commit have
 * neither salts nor checksums yet; so the chain cannot be checked here. */
static bool frame_plausible(const struct wal_frame *f, const uint8_t salt[8])
{
    static const uint8_t none[8];

    return f->pgno != 0 && (memcmp(f->salt, salt, 8) == 0 ||
                            memcmp(f->salt, none, sizeof none) == 0);
}

/* header: of the last frame, if it is not in the file. */
static int load_frame(struct replica *r, uint32_t frame, const uint8_t *header,
                      struct wal_frame *f)
{
    uint8_t raw[WAL_FRAME_HEADER];
    int rc = FLO_OK;

    if (header != NULL && frame == r->impl->col.last_frame) {
        memcpy(raw, header, sizeof raw);
    } else {
        rc = replica_read_wal(r, raw, sizeof raw, wal_frame_offset(frame, r->page_size));
    }
    if (rc == FLO_OK) {
        wal_decode_frame(raw, f);
    }
    return rc;
}

/* Is it one of a transaction that ends where the client said? A pending transaction
 * ends with a commit id instead of the salt. */
static bool frame_fits(struct collected *c, uint32_t frame, const struct wal_frame *f,
                       bool are_pending)
{
    bool last = frame == c->last_frame;

    if (f->commit != (last ? c->n_pages : are_pending ? f->commit : 0)) {
        return false;
    }
    if (are_pending && f->commit != 0) {
        return replica_note_pending(&c->pending, frame, f);
    }
    c->unfinished |= memcmp(f->salt, c->salt, sizeof f->salt) != 0;
    return frame_plausible(f, c->salt);
}

static int load_refs(struct replica *r, const uint8_t *header, struct frame_ref *refs)
{
    struct collected *c = &r->impl->col;
    struct wal_frame f = {0};

    for (uint32_t frame = c->first_frame; frame <= c->last_frame; frame++) {
        int rc = load_frame(r, frame, header, &f);

        if (rc != FLO_OK) {
            return rc;
        }
        if (!frame_fits(c, frame, &f, header == NULL) ||
            f.pgno == wal_lock_page(r->page_size)) {
            return replica_error(r, FLO_CORRUPT,
                                 "frame %u does not match what the client reported", frame);
        }
        refs[frame - c->first_frame] = (struct frame_ref){f.pgno, frame};
    }
    c->last_pgno = f.pgno;
    /* Zero while SQLite is going to rewrite it: not known. */
    memcpy(c->cksum, f.cksum, sizeof c->cksum);
    return FLO_OK;
}

/* Sort by page; of several frames of a page the last one stays. */
static size_t sort_refs(struct frame_ref *refs, size_t n)
{
    size_t out = 0;
    size_t i;

    qsort(refs, n, sizeof *refs, compare_refs);
    for (i = 0; i < n; i++) {
        if (i + 1 == n || refs[i + 1].pgno != refs[i].pgno) {
            refs[out++] = refs[i];
        }
    }
    return out;
}

/* What rewrites a database leaves most of its pages in order: frames that follow each other are
 * read at once. */
struct run
{
    uint8_t *bytes; /* owned */
    uint32_t room;  /* for so many frames */
    uint32_t first, n;
};

static uint32_t frame_bytes(const struct replica *r)
{
    return WAL_FRAME_HEADER + r->page_size;
}

static int make_run(const struct replica *r, uint32_t n_frames, struct run *run)
{
    uint32_t room = RUN_BYTES / frame_bytes(r);

    room = room == 0 ? 1 : room < n_frames ? room : n_frames;
    *run = (struct run){.bytes = malloc((size_t)room * frame_bytes(r)), .room = room};
    return run->bytes != NULL ? FLO_OK : FLO_NOMEM;
}

/* The page of refs[0], valid until the next call; n of them follow. */
static int read_page(struct replica *r, struct run *run, const struct frame_ref *refs, size_t n,
                     const uint8_t **image)
{
    uint32_t frame = refs->frame, k = 1;
    int rc = FLO_OK;

    if (frame < run->first || frame - run->first >= run->n) {
        while (k < run->room && k < n && refs[k].frame == frame + k) {
            k++;
        }
        rc = replica_read_wal(r, run->bytes, (size_t)k * frame_bytes(r),
                              wal_frame_offset(frame, r->page_size));
        run->first = frame;
        run->n = rc == FLO_OK ? k : 0;
    }
    *image = run->bytes + (size_t)(frame - run->first) * frame_bytes(r) + WAL_FRAME_HEADER;
    return rc;
}

/* ---- Building the transaction ------------------------------------------------------ */

/* Read the page as it is now, and take it out of the checksum. It has to be what the hash
 * says: a client may have rewritten a part of a page that has rotted, and what is
 * left of the rot would go to all nodes; or the hash has rotted, and the
 * checksum would be wrong on all others.
 *
 * Once the client has published, checkpoints go by what it wrote, and the page as it was may be
 * neither in the database file nor where it is looked for in the WAL. before NULL: so it is not
 * read. */
static int take_out(struct replica *r, uint32_t pgno, uint8_t *before, uint64_t *sum)
{
    struct wal_index_hdr h;
    bool in_wal = false;
    int rc = before != NULL ? replica_read_page(r, pgno, before, &in_wal) : FLO_OK;

    if (rc == FLO_CORRUPT && replica_find_published(r, &h) == FLO_OK) {
        return FLO_DUPLICATE;
    }
    if (rc == FLO_CORRUPT || rc == FLO_IO) {
        r->corrupt_page = pgno;
        r->corrupt_in_wal = in_wal;
        return replica_error(r, rc == FLO_IO ? rc : FLO_MISMATCH,
                             "%s: page %u has changed unexpectedly", r->name, pgno);
    }
    *sum ^= posfile_hashes(&r->impl->pos)[pgno - 1];
    return rc;
}

/* b NULL: only the hash is wanted. before: as take_out. */
static int add_page(struct replica *r, struct txn_builder *b, uint32_t pgno,
                    const uint8_t *image, uint8_t *before, uint64_t *sum)
{
    uint64_t hash = page_hash(pgno, image, r->page_size);
    bool is_new = pgno > r->n_pages;
    int rc = is_new ? FLO_OK : take_out(r, pgno, before, sum);

    if (rc == FLO_OK && b != NULL) {
        rc = txn_builder_page(b, pgno, image, is_new ? NULL : before);
    }
    if (rc == FLO_OK) {
        rc = page_list_add(&r->impl->col.pages, pgno, hash);
    }
    *sum ^= hash;
    return rc;
}

/* Grown pages that SQLite never wrote (it always does in WAL mode, in the
 * versions known) would read as whatever was there before, and differ between
 * replicas: they are defined to be zero, here and everywhere. */
static int add_holes(struct replica *r, struct txn_builder *b, uint32_t from,
                     uint32_t to, uint8_t *image, uint64_t *sum)
{
    uint32_t pgno = from > r->n_pages ? from : r->n_pages + 1;
    int rc = FLO_OK;

    for (; pgno < to && rc == FLO_OK; pgno++) {
        if (pgno == wal_lock_page(r->page_size)) {
            continue;
        }
        memset(image, 0, r->page_size);
        rc = add_page(r, b, pgno, image, NULL, sum);
        if (rc == FLO_OK) {
            rc = page_list_add(&r->impl->col.holes, pgno, 0);
        }
    }
    return rc;
}

/* page: room for one. */
static int add_pages(struct replica *r, struct txn_builder *b, struct run *run,
                     const struct frame_ref *refs, size_t n, uint8_t *page, uint64_t *sum)
{
    uint32_t n_pages = r->impl->col.n_pages, next = 1;
    bool is_published = b == NULL && r->impl->col.pending.batch.n == 0;
    uint8_t *before = is_published ? NULL : page;
    const uint8_t *image;
    int rc = FLO_OK;

    for (size_t i = 0; i < n && refs[i].pgno <= n_pages && rc == FLO_OK; i++) {
        rc = add_holes(r, b, next, refs[i].pgno, page, sum);
        rc = rc == FLO_OK ? read_page(r, run, refs + i, n - i, &image) : rc;
        rc = rc == FLO_OK ? add_page(r, b, refs[i].pgno, image, before, sum) : rc;
        next = refs[i].pgno + 1;
    }
    rc = rc == FLO_OK ? add_holes(r, b, next, n_pages + 1, page, sum) : rc;
    for (uint32_t pgno = n_pages + 1; pgno <= r->n_pages && rc == FLO_OK; pgno++) {
        if (pgno != wal_lock_page(r->page_size)) {
            rc = take_out(r, pgno, before, sum);
        }
    }
    return rc;
}

/* The position to come goes to disk before the client may publish it. */
static void store_collected(struct replica *r, uint64_t after)
{
    struct collected *c = &r->impl->col;
    struct wal_index_hdr hdr = r->impl->hdr;
    struct pos_slot slot;

    c->after = after;
    c->txid += c->pending.batch.n > 0 ? c->pending.batch.n - 1 : 0;
    hdr.mx_frame = c->last_frame;
    memcpy(hdr.salt, c->salt, sizeof hdr.salt);
    memcpy(hdr.frame_cksum, c->cksum, sizeof hdr.frame_cksum);
    slot = replica_slot(r, (struct position){c->txid, after}, c->n_pages, &hdr);
    replica_store_pending(r, &slot);
    c->valid = true;
}

/* All frames as one transaction. b NULL: as add_page. */
static int build(struct replica *r, struct frame_ref *refs, struct txn_builder *b)
{
    struct collected *c = &r->impl->col;
    size_t n = sort_refs(refs, c->last_frame - c->first_frame + 1);
    uint64_t sum = r->position.checksum;
    uint8_t *page = malloc(r->page_size);
    struct run run;
    int rc = make_run(r, (uint32_t)n, &run);

    rc = rc == FLO_OK && page != NULL ? add_pages(r, b, &run, refs, n, page, &sum) : FLO_NOMEM;
    free(run.bytes);
    free(page);
    if (rc == FLO_OK && !r->impl->beside) {
        rc = posfile_reserve(&r->impl->pos, c->n_pages);
    }
    if (rc == FLO_OK && b != NULL) {
        rc = txn_builder_finish(b, sum);
    }
    if (b != NULL && b->has_parcel && b->parcel->throttle.lost != FLO_OK) {
        return replica_error(r, rc,
                             "%s: the disk has lost part of a large transaction: check the disk",
                             r->name);
    }
    if (rc == FLO_OK && !r->impl->beside) {
        store_collected(r, sum);
    }
    return rc;
}

static int build_records(struct replica *r, struct frame_ref *refs, struct record *head,
                         uint64_t max_bytes, struct txn_builder *b)
{
    const struct collected *c = &r->impl->col;
    int rc;

    if (c->pending.batch.n > 1) {
        assert(!r->impl->beside);
        rc = replica_build_group(r, refs, head->origin, max_bytes, b);
        if (rc == FLO_OK) {
            rc = posfile_reserve(&r->impl->pos, c->n_pages);
        }
        if (rc == FLO_OK) {
            store_collected(r, b->head.after);
        }
        return rc;
    }
    if (c->pending.batch.n == 1) {
        head->commit_id = c->pending.batch.ids[0];
    }
    rc = txn_builder_init(b, head, max_bytes);
    if (rc != FLO_OK) {
        return rc;
    }
    txn_builder_use_parcel(b, r->impl->parcel, r->impl->parcel_dir);
    return build(r, refs, b);
}

/* A database grows by what was written, and by the page of SQLite's lock bytes, which
 * never is. */
static int check_size(struct replica *r, uint32_t n_frames, uint32_t n_pages)
{
    if (n_pages == 0 || n_pages > (uint64_t)r->n_pages + n_frames + 1) {
        return replica_error(r, FLO_CORRUPT,
                             "impossible size of %u pages, from %u pages and %u new frames",
                             n_pages, r->n_pages, n_frames);
    }
    if (n_pages > r->n_pages && n_pages > REPLICA_PAGES_MAX) {
        return replica_error(r, FLO_TOOBIG, "%s: more than %u pages", r->name,
                             REPLICA_PAGES_MAX);
    }
    return FLO_OK;
}

static int begin_collect(struct replica *r, uint32_t last_frame, uint32_t n_pages)
{
    struct collected *c = &r->impl->col;
    int rc;

    page_list_close(&c->pages);
    page_list_close(&c->holes);
    c->valid = false;
    c->txid = r->position.txid + 1;
    c->pending.batch.txid = c->txid;
    c->pending.batch.n = 0;
    c->unfinished = false;
    c->first_frame = r->impl->hdr.mx_frame + 1;
    c->last_frame = last_frame;
    c->n_pages = n_pages;
    if (r->state != REPLICA_GOOD) {
        return FLO_DESYNCED;
    }
    /* The client may have read what somebody copied there. */
    rc = replica_is_touched(r) ? replica_check_touched(r, UINT_MAX) : FLO_OK;
    if (rc != FLO_OK) {
        return rc != FLO_CORRUPT ? rc
                                 : replica_error(r, FLO_DESYNCED, "%s: another program has "
                                                 "written to the file", r->name);
    }
    if (last_frame < c->first_frame) {
        return replica_error(r, FLO_CORRUPT, "frames %u to %u",
                             c->first_frame, last_frame);
    }
    rc = check_size(r, last_frame - c->first_frame + 1, n_pages);
    return rc == FLO_OK ? expected_salt(r, c->salt) : rc;
}

static struct record next_head(const struct replica *r, uint64_t commit_id, uint32_t origin)
{
    struct record head = {.kind = RECORD_TRANSACTION,
                          .txid = r->position.txid + 1,
                          .before = r->position.checksum,
                          .commit_id = commit_id,
                          .origin = origin,
                          .page_size = r->page_size,
                          .n_pages = r->impl->col.n_pages};

    memcpy(head.db, r->name, sizeof head.db);
    return head;
}

void replica_use_parcel(struct replica *r, struct parcel *parcel, const char *dir)
{
    r->impl->parcel = parcel;
    r->impl->parcel_dir = dir;
}

/* The frames that begin_collect has named. header: as replica_collect; b NULL: as add_page. */
static int read_frames(struct replica *r, const uint8_t *header, struct record *head,
                       uint64_t max_bytes, struct txn_builder *b)
{
    uint32_t n = r->impl->col.last_frame - r->impl->hdr.mx_frame;
    struct frame_ref *refs = calloc(n, sizeof *refs);
    int rc = refs != NULL ? load_refs(r, header, refs) : FLO_NOMEM;

    if (rc == FLO_OK) {
        rc = b != NULL ? build_records(r, refs, head, max_bytes, b) : build(r, refs, NULL);
    }
    free(refs);
    return rc;
}

/* A client with another WAL open has left no frames in ours, which their headers show. But a
 * transaction of one frame has no header in the file, or one without the salt, and an older page may lie in its place. */
static int check_only_frame(struct replica *r, const uint8_t *header)
{
    const struct wal_index_hdr *h = &r->impl->hdr;
    uint32_t cksum[2] = {h->frame_cksum[0], h->frame_cksum[1]};
    struct wal_header chain = {.big_endian = h->big_endian};
    struct wal_frame f;
    uint8_t *page;
    int rc = FLO_OK;

    wal_decode_frame(header, &f);
    if (f.cksum[0] == 0 && f.cksum[1] == 0) {
        return FLO_OK; /* SQLite fills it in later */
    }
    page = malloc(r->page_size);
    if (page == NULL) {
        return FLO_NOMEM;
    }
    if (h->mx_frame == 0) {
        rc = replica_wal_error(r, wal_chain_read(r->impl->walf, r->page_size, 0, &chain));
        memcpy(cksum, chain.cksum, sizeof cksum);
    }
    if (rc == FLO_OK) {
        rc = replica_read_wal(r, page, r->page_size,
                              wal_frame_offset(h->mx_frame + 1, r->page_size) + WAL_FRAME_HEADER);
    }
    if (rc == FLO_OK) {
        wal_checksum(chain.big_endian, header, 8, cksum);
        wal_checksum(chain.big_endian, page, r->page_size, cksum);
    }
    free(page);
    if (rc == FLO_OK && memcmp(cksum, f.cksum, sizeof cksum) != 0) {
        return replica_error(r, FLO_CORRUPT, "the client has written to another WAL");
    }
    return rc;
}

/* The salt of an earlier WAL would pass for a commit id. */
static int check_first_pending(struct replica *r)
{
    uint8_t header[WAL_FRAME_HEADER];
    struct wal_frame f;
    int rc = replica_read_wal(r, header, sizeof header, wal_frame_offset(r->impl->col.first_frame, r->page_size));

    if (rc != FLO_OK) {
        return rc;
    }
    wal_decode_frame(header, &f);
    return f.commit != 0 ? check_only_frame(r, header) : FLO_OK;
}

int replica_collect(struct replica *r, uint32_t last_frame, uint32_t n_pages,
                    const uint8_t *header, uint64_t commit_id, uint32_t origin,
                    uint64_t max_bytes, struct txn_builder *b)
{
    struct wal_index_hdr h;
    struct record head;
    int rc;

    if (b != NULL) {
        *b = (struct txn_builder){0};
    }
    r->corrupt_page = 0;
    r->errmsg[0] = '\0';
    rc = begin_collect(r, last_frame, n_pages);
    if (rc != FLO_OK) {
        return rc;
    }
    if (header != NULL && replica_find_published(r, &h) == FLO_OK) {
        return FLO_DUPLICATE;
    }
    if (replica_look_to_write(r, false) != FILES_OURS) {
        return replica_error(r, FLO_DESYNCED, "%s: another program has replaced its files", r->name);
    }
    if (header != NULL && last_frame == r->impl->col.first_frame) {
        rc = check_only_frame(r, header);
    } else if (header == NULL) {
        rc = check_first_pending(r);
    }
    head = next_head(r, commit_id, origin);
    return rc == FLO_OK ? read_frames(r, header, &head, max_bytes, b) : rc;
}

int replica_collect_published(struct replica *r, const struct wal_index_hdr *h)
{
    uint8_t header[WAL_FRAME_HEADER];
    uint32_t last_frame = r->impl->col.last_frame; /* h may count copies of it, too */
    int rc = begin_collect(r, last_frame, h->n_page);

    if (rc == FLO_OK) {
        rc = replica_read_wal(r, header, sizeof header, wal_frame_offset(last_frame, r->page_size));
    }
    return rc == FLO_OK ? read_frames(r, header, NULL, 0, NULL) : rc;
}
