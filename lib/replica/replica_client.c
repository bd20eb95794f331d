/* Taking over what a client of this node wrote into the WAL, once raft has committed it; and the
 * first transaction of all. */
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/replica/replica_impl.h"

#define SECTOR_BYTES_MAX 65536

/* FLO_NOTFOUND unless the frames behind the collected ones, up to `end`, are copies of the commit frame.
 * SQLite fills the sector with those if an application's VFS hides POWERSAFE_OVERWRITE. */
static int check_repeated(struct replica *r, uint32_t end)
{
    const struct collected *c = &r->impl->col;
    size_t size = WAL_FRAME_HEADER + (size_t)r->page_size;
    uint32_t n = end - c->last_frame;
    uint8_t *frames;
    int rc;

    if (end < c->last_frame || n > SECTOR_BYTES_MAX / size + 1 || c->pending.batch.n > 0) {
        return FLO_NOTFOUND;
    }
    frames = malloc((n + 1) * size);
    if (frames == NULL) {
        return FLO_NOMEM;
    }
    rc = replica_read_wal(r, frames, (n + 1) * size, wal_frame_offset(c->last_frame, r->page_size));
    for (uint32_t i = 1; i <= n && rc == FLO_OK; i++) {
        const uint8_t *copy = frames + i * size;

        if (memcmp(copy, frames, 8) != 0 || /* the page's number, and the commit mark */
            memcmp(copy + WAL_FRAME_HEADER, frames + WAL_FRAME_HEADER, r->page_size) != 0) {
            rc = FLO_NOTFOUND;
        }
    }
    free(frames);
    return rc == FLO_OK ? FLO_OK : FLO_NOTFOUND; /* the client may have failed to write the copies */
}

int replica_find_published(struct replica *r, struct wal_index_hdr *h)
{
    const struct collected *c = &r->impl->col;
    uint8_t raw[WAL_FRAME_HEADER];
    struct wal_frame f;
    wal_region *index;
    int rc;

    if (r->state != REPLICA_GOOD || c->last_frame == 0 ||
        c->first_frame != r->impl->hdr.mx_frame + 1) {
        return FLO_NOTFOUND;
    }
    rc = shm_region(r->impl->dbf, 0, false, &index);
    if (rc != FLO_OK) {
        return rc;
    }
    if (!wal_index_read(index, h) || h->n_page != c->n_pages ||
        memcmp(h->salt, c->salt, sizeof h->salt) != 0 || wal_index_page_size(h) != r->page_size) {
        return FLO_NOTFOUND;
    }
    if (h->mx_frame != c->last_frame && (rc = check_repeated(r, h->mx_frame)) != FLO_OK) {
        return rc;
    }
    rc = replica_read_wal(r, raw, sizeof raw, wal_frame_offset(h->mx_frame, r->page_size));
    if (rc != FLO_OK) {
        return rc;
    }
    wal_decode_frame(raw, &f);
    return f.commit == c->n_pages && (!c->valid || f.pgno == c->last_pgno) ? FLO_OK
                                                                            : FLO_NOTFOUND;
}

bool replica_is_published(struct replica *r)
{
    struct wal_index_hdr h;

    return r->has_fence && replica_find_published(r, &h) == FLO_OK;
}

/* Pages that the transaction defines as zero and the client has no frame for:
 * write them, as one more transaction in the WAL at the same position. */
static int fill_holes(struct replica *r)
{
    struct collected *c = &r->impl->col;
    size_t i;
    int rc;

    if (c->holes.n == 0) {
        return FLO_OK;
    }
    if (c->pending.batch.n > 0) {
        return FLO_BUSY; /* somebody may be writing there */
    }
    rc = append_begin(r);
    for (i = 0; i < c->holes.n && rc == FLO_OK; i++) {
        uint8_t *image;
        rc = append_slot(r, &image);
        if (rc == FLO_OK) {
            memset(image, 0, r->page_size);
            rc = append_hold(r, c->holes.pgno[i]);
        }
    }
    return rc == FLO_OK ? append_commit(r, r->n_pages, r->position) : rc;
}

/* Committed, but these pages are not what they should be: resync brings them. The
 * position file has to say so, too, to whoever opens it next. */
static int miss_holes(struct replica *r)
{
    posfile_hashes(&r->impl->pos)[r->impl->col.holes.pgno[0] - 1] = 0;
    r->state = REPLICA_SUSPECT;
    r->position = (struct position){0};
    return FLO_MISMATCH;
}

int replica_adopt(struct replica *r, struct wal_index_hdr *h)
{
    struct replica_impl *im = r->impl;
    struct collected *c = &im->col;
    struct position p = {.txid = c->txid, .checksum = c->after};
    /* A client that publishes it may still have changed them since. */
    int rc = c->pending.batch.n == 0 || c->unfinished ? replica_mend(r, c->first_frame, h) : FLO_OK;

    if (rc != FLO_OK) {
        return rc; /* asked again, or the replica is repaired by resync */
    }
    im->hdr = *h;
    r->wal_frames = h->mx_frame;
    replica_advance(r, &c->pages, c->first_frame - 1, c->n_pages, p);
    c->valid = false;
    return fill_holes(r) == FLO_OK ? FLO_OK : miss_holes(r);
}

static int apply_by_hand(struct replica *r, const struct txn_builder *b)
{
    struct wal_index_hdr committed = r->impl->hdr;
    struct record rec;
    size_t i;
    int rc;

    r->impl->col.valid = false;
    rc = replica_drop_tail(r);
    if (rc == FLO_OK) {
        rc = replica_publish(r, &committed);
    }
    for (i = 0; i < b->n_records && rc == FLO_OK; i++) {
        rc = record_decode(b->records[i].data, b->records[i].len, &rec);
        if (rc == FLO_OK) {
            rc = replica_apply(r, &rec);
        }
    }
    return rc;
}

/* Is b what was collected, and what follows the position? */
static bool is_next(const struct replica *r, const struct txn_builder *b)
{
    const struct collected *c = &r->impl->col;

    return b->head.txid == r->position.txid + 1 && b->head.before == r->position.checksum &&
           c->valid && c->txid == b->head.txid && c->after == b->head.after;
}

int replica_settle(struct replica *r, const struct txn_builder *b)
{
    struct wal_index_hdr h;
    int rc = FLO_NOTFOUND;

    if (!r->has_fence) {
        return FLO_BUSY;
    }
    if (b != NULL && b->head.txid <= r->position.txid) {
        return FLO_DUPLICATE;
    }
    if (b == NULL || is_next(r, b)) {
        rc = replica_find_published(r, &h);
    }
    if (rc == FLO_OK && !r->impl->col.valid) {
        rc = replica_collect_published(r, &h);
    }
    if (rc != FLO_NOTFOUND) {
        return rc == FLO_OK ? replica_adopt(r, &h) : rc;
    }
    return b != NULL && r->impl->db != NULL ? apply_by_hand(r, b) : FLO_MISMATCH;
}

/* ---- The first transaction -------------------------------------------------------------- */

/* As SQLite makes it, in WAL mode: https://www.sqlite.org/fileformat2.html#the_database_header
 * Schema cookie, format and encoding are 0: SQLite writes them with the first table. */
static void make_page_1(uint32_t page_size, int auto_vacuum, uint8_t *image)
{
    static const char magic[] = "SQLite format 3";
    static const uint8_t versions_and_fractions[] = {2, 2, 0, 64, 32, 32};

    memset(image, 0, page_size);
    memcpy(image, magic, sizeof magic);
    image[16] = (uint8_t)(page_size >> 8);
    image[17] = (uint8_t)(page_size >> 16); /* 65536 is written as 1 */
    memcpy(image + 18, versions_and_fractions, sizeof versions_and_fractions);
    store_u32_be(image + 28, 1);                /* pages */
    store_u32_be(image + 52, auto_vacuum != 0); /* the largest root page */
    store_u32_be(image + 64, auto_vacuum == 2); /* incremental */
    image[100] = 0x0d;                          /* a table's leaf, */
    image[105] = (uint8_t)(page_size >> 8);     /* whose cells begin at its end */
}

int replica_make_first(struct replica *r, uint32_t page_size, int auto_vacuum,
                       uint64_t commit_id, uint32_t origin, struct txn_builder *b)
{
    struct record head = {.kind = RECORD_TRANSACTION,
                          .txid = 1,
                          .commit_id = commit_id,
                          .origin = origin,
                          .page_size = page_size,
                          .n_pages = 1};
    uint8_t *image;
    int rc;

    *b = (struct txn_builder){0};
    if (!page_size_valid(page_size) || auto_vacuum < 0 || auto_vacuum > 2) {
        return FLO_INVALID;
    }
    if (r->state != REPLICA_PRISTINE) {
        return FLO_EXISTS;
    }
    memcpy(head.db, r->name, sizeof head.db);
    image = malloc(page_size);
    rc = image != NULL ? txn_builder_init(b, &head, (size_t)page_size * 2 + 4096)
                       : FLO_NOMEM;
    if (rc == FLO_OK) {
        make_page_1(page_size, auto_vacuum, image);
        rc = txn_builder_page(b, 1, image, NULL);
    }
    if (rc == FLO_OK) {
        rc = txn_builder_finish(b, page_hash(1, image, page_size));
    }
    free(image);
    return rc;
}
