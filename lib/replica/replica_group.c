/* The records of a group of pending transactions: one for each, with the pages that it wrote and
 * the checksum that it leads to.
 *
 *     WAL    … published | earlier pending frames | the group | still being written …
 *                        0                        from        n
 *
 * There are earlier frames only when commits overlap (replica_preview). A page's old image is its
 * last one before the transaction, or else the published page.
 *
 * Only the plain case is handled here. A transaction that is large, leaves holes or meets a damaged
 * page ends up alone (replica_collect_pending), and replica_collect.c deals with it. */
#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/replica/replica_impl.h"

#define READ_BYTES (127u << 10) /* SQLite's VFS expects less than 128 KiB */
#define CUT_PAGES_MAX 1024      /* that one transaction takes off the end of the database */
#define UNPUBLISHED_MAX 512
#define PREVIEW_BYTES (256u << 10)

struct group
{
    struct replica *r;
    const struct frame_ref *refs; /* borrowed: all unpublished frames, in order */
    uint32_t from, n;
    struct page_list *written; /* borrowed: gets the pages' hashes; or NULL */

    /* After the transactions that have their records: */
    uint32_t next; /* the next frame */
    uint32_t n_pages;
    uint64_t checksum;

    uint8_t *frames;  /* owned: the group's, with their headers */
    uint64_t *hashes; /* owned: of those frames' pages */
    uint8_t *page;    /* owned: room for an old image */
};

static size_t frame_bytes(const struct group *g)
{
    return WAL_FRAME_HEADER + (size_t)g->r->page_size;
}

static const uint8_t *frame_at(const struct group *g, uint32_t i)
{
    assert(i >= g->from && i < g->n);
    return g->frames + (i - g->from) * frame_bytes(g);
}

static int read_frames(struct group *g)
{
    size_t bytes = (g->n - g->from) * frame_bytes(g);
    int64_t start = wal_frame_offset(g->refs[g->from].frame, g->r->page_size);
    int rc = FLO_OK;

    g->frames = malloc(bytes);
    g->hashes = calloc(g->n - g->from, sizeof *g->hashes);
    g->page = malloc(g->r->page_size);
    if (g->frames == NULL || g->hashes == NULL || g->page == NULL) {
        return FLO_NOMEM;
    }
    for (size_t at = 0; at < bytes && rc == FLO_OK; at += READ_BYTES) {
        size_t n = bytes - at < READ_BYTES ? bytes - at : READ_BYTES;

        rc = replica_read_wal(g->r, g->frames + at, n, start + (int64_t)at);
    }
    for (uint32_t i = g->from; i < g->n && rc == FLO_OK; i++) {
        g->hashes[i - g->from] =
            page_hash(g->refs[i].pgno, frame_at(g, i) + WAL_FRAME_HEADER, g->r->page_size);
    }
    return rc;
}

/* Finds the page as it is before the next transaction, and takes it out of the checksum. */
static int take_out(struct group *g, uint32_t pgno, const uint8_t **image)
{
    struct replica *r = g->r;
    uint32_t end = g->next; /* just after the page's last frame */
    bool in_wal;
    int rc = FLO_OK;

    while (end > 0 && g->refs[end - 1].pgno != pgno) {
        end--;
    }
    *image = g->page;
    if (end > g->from) {
        *image = frame_at(g, end - 1) + WAL_FRAME_HEADER;
        g->checksum ^= g->hashes[end - 1 - g->from];
    } else if (end > 0) {
        rc = replica_read_wal(r, g->page, r->page_size,
                              wal_frame_offset(g->refs[end - 1].frame, r->page_size) + WAL_FRAME_HEADER);
        g->checksum ^= rc == FLO_OK ? page_hash(pgno, g->page, r->page_size) : 0;
    } else {
        rc = replica_read_page(r, pgno, g->page, &in_wal);
        g->checksum ^= rc == FLO_OK ? posfile_hashes(&r->impl->pos)[pgno - 1] : 0;
    }
    return rc;
}

static int add_frame(struct group *g, uint32_t i, struct txn_builder *b)
{
    uint32_t pgno = g->refs[i].pgno;
    uint64_t hash = g->hashes[i - g->from];
    const uint8_t *before = NULL;
    int rc = pgno <= g->n_pages ? take_out(g, pgno, &before) : FLO_OK;

    if (rc == FLO_OK) {
        rc = txn_builder_page(b, pgno, frame_at(g, i) + WAL_FRAME_HEADER, before);
    }
    if (rc == FLO_OK && g->written != NULL) {
        rc = page_list_add(g->written, pgno, hash);
    }
    g->checksum ^= hash;
    return rc;
}

/* In the transaction that ends before frame `end`: the last frame of the lowest page above pgno,
 * or `end` if there is none. */
static uint32_t next_by_page(const struct group *g, uint32_t end, uint32_t pgno)
{
    uint32_t found = end;

    for (uint32_t i = g->next; i < end; i++) {
        if (g->refs[i].pgno > pgno && (found == end || g->refs[i].pgno <= g->refs[found].pgno)) {
            found = i;
        }
    }
    return found;
}

/* The next transaction ends before frame `end`, and leaves n_pages. */
static int add_transaction(struct group *g, uint32_t end, uint32_t n_pages, struct txn_builder *b)
{
    uint32_t i = next_by_page(g, end, 0), n_known = g->n_pages;
    int rc = FLO_OK;

    /* A record without pages would be taken for part of an older release's group. */
    if (i == end || g->refs[i].pgno > n_pages || n_pages > REPLICA_PAGES_MAX ||
        g->n_pages > n_pages + CUT_PAGES_MAX) {
        return FLO_INVALID;
    }
    while (rc == FLO_OK && i < end && g->refs[i].pgno <= n_pages) {
        n_known += g->refs[i].pgno > g->n_pages;
        rc = add_frame(g, i, b);
        i = next_by_page(g, end, g->refs[i].pgno);
    }
    while (rc == FLO_OK && n_known > n_pages) {
        const uint8_t *unused;

        rc = take_out(g, n_known--, &unused);
    }
    if (rc != FLO_OK) {
        return rc;
    }
    g->next = end;
    g->n_pages = n_pages;
    return n_known == n_pages ? txn_builder_finish(b, g->checksum) : FLO_INVALID;
}

/* The limit on the frames keeps the group's entry well within one message. */
static int build(struct group *g, const struct replica_pending *pending, uint32_t origin,
                 uint64_t max_bytes, struct txn_builder *b)
{
    struct record head = {.txid = pending->batch.txid,
                          .before = g->checksum,
                          .commit_id = pending->batch.ids[0],
                          .origin = origin,
                          .page_size = g->r->page_size};
    int rc = g->n - g->from <= RECORD_BYTES_TARGET / head.page_size ? read_frames(g) : FLO_TOOBIG;

    memcpy(head.db, g->r->name, sizeof head.db);
    g->next = g->from;
    for (unsigned i = 0; i < pending->batch.n && rc == FLO_OK; i++) {
        uint32_t end = pending->last_frames[i] - g->r->impl->hdr.mx_frame;
        struct wal_frame last;

        wal_decode_frame(frame_at(g, end - 1), &last);
        if (i == 0) {
            head.n_pages = last.commit;
            rc = txn_builder_init(b, &head, max_bytes);
        } else {
            rc = txn_builder_follow(b, pending->batch.ids[i], last.commit);
        }
        if (rc == FLO_OK) {
            rc = add_transaction(g, end, last.commit, b);
        }
    }
    assert(rc != FLO_OK || (g->next == g->n && b->n_records == pending->batch.n));
    free(g->frames);
    free(g->hashes);
    free(g->page);
    return rc;
}

int replica_build_group(struct replica *r, const struct frame_ref *refs, uint32_t origin,
                        uint64_t max_bytes, struct txn_builder *b)
{
    struct collected *c = &r->impl->col;
    struct group g = {.r = r,
                      .refs = refs,
                      .n = c->last_frame - c->first_frame + 1,
                      .written = &c->pages,
                      .n_pages = r->n_pages,
                      .checksum = r->position.checksum};

    return build(&g, &c->pending, origin, max_bytes, b) == FLO_OK ? FLO_OK : FLO_INVALID;
}

/* ---- Behind a group that is not published yet ---------------------------------------------- */

/* Fills refs and found, and sets the size of the database before the group. */
static int read_headers(struct group *g, struct frame_ref *refs, struct replica_pending *found)
{
    struct replica *r = g->r;
    struct wal_frame f = {0};

    for (uint32_t i = 0; i < g->n; i++) {
        uint32_t frame = r->impl->hdr.mx_frame + 1 + i;
        uint8_t raw[WAL_FRAME_HEADER];
        int rc = replica_read_wal(r, raw, sizeof raw, wal_frame_offset(frame, r->page_size));

        if (rc != FLO_OK) {
            return rc;
        }
        wal_decode_frame(raw, &f);
        refs[i] = (struct frame_ref){f.pgno, frame};
        if (i < g->from) {
            g->n_pages = f.commit;
        }
        if (f.pgno == 0 || f.pgno == wal_lock_page(r->page_size) ||
            (f.commit == 0 ? memcmp(f.salt, r->impl->col.salt, sizeof f.salt) != 0
                           : i >= g->from && !replica_note_pending(found, frame, &f))) {
            return FLO_INVALID;
        }
    }
    return g->n_pages != 0 && f.commit != 0 ? FLO_OK : FLO_INVALID;
}

int replica_preview(struct replica *r, const struct replica_span *span, uint32_t origin,
                    uint64_t max_bytes, struct txn_builder *b, struct commit_batch *batch)
{
    struct frame_ref refs[UNPUBLISHED_MAX];
    struct replica_pending found = {.batch.txid = span->base.txid + 1};
    struct group g = {.r = r,
                      .refs = refs,
                      .from = span->after_frame - r->impl->hdr.mx_frame,
                      .n = span->last_frame - r->impl->hdr.mx_frame,
                      .checksum = span->base.checksum};

    *b = (struct txn_builder){0};
    if (r->state != REPLICA_GOOD || !r->impl->col.valid || r->impl->col.holes.n > 0 || g.from == 0 ||
        g.from >= g.n || g.n > UNPUBLISHED_MAX || (g.n - g.from) * r->page_size > PREVIEW_BYTES ||
        replica_is_touched(r) || replica_look_to_write(r, false) != FILES_OURS ||
        read_headers(&g, refs, &found) != FLO_OK) {
        return FLO_INVALID;
    }
    *batch = found.batch;
    return build(&g, &found, origin, max_bytes, b);
}
