/* The records of pending transactions whose predecessors are not published yet; see replica_preview
 * in replica.h.
 *
 *     WAL    … published | earlier pending frames | those to preview | still being written …
 *                        0                        from               n
 *
 * A page's old image is its last one among the earlier frames, or else the published page. Only the
 * plain case is handled: replica_collect.c does all others, later. */
#include <stdlib.h>
#include <string.h>

#include "core/error.h"
#include "core/replica_impl.h"

#define UNPUBLISHED_MAX 512
#define PREVIEW_BYTES (256u << 10)

struct preview
{
    struct replica *r;
    uint32_t pgnos[UNPUBLISHED_MAX];
    uint32_t from, n;
    uint32_t pages_before, pages_after;
    uint8_t *image, *before;
};

static int64_t offset_of(const struct preview *p, uint32_t i)
{
    return wal_frame_offset(p->r->impl->hdr.mx_frame + 1 + i, p->r->page_size);
}

static int read_headers(struct preview *p, struct replica_pending *found)
{
    for (uint32_t i = 0; i < p->n; i++) {
        uint8_t raw[WAL_FRAME_HEADER];
        struct wal_frame f;
        int rc = replica_read_wal(p->r, raw, sizeof raw, offset_of(p, i));

        if (rc != FLO_OK) {
            return rc;
        }
        wal_decode_frame(raw, &f);
        p->pgnos[i] = f.pgno;
        *(i < p->from ? &p->pages_before : &p->pages_after) = f.commit;
        if (f.pgno == 0 || f.pgno == wal_lock_page(p->r->page_size) ||
            (f.commit == 0 ? memcmp(f.salt, p->r->impl->col.salt, sizeof f.salt) != 0
                           : i >= p->from && !replica_note_pending(found, 0, &f))) {
            return FLO_INVALID;
        }
    }
    return p->pages_before >= p->r->n_pages && p->pages_after >= p->pages_before &&
                   p->pages_after <= REPLICA_PAGES_MAX ? FLO_OK : FLO_INVALID;
}

/* The page as it is after the first n unpublished frames. */
static int read_page(const struct preview *p, uint32_t pgno, uint32_t n, uint8_t *image)
{
    bool in_wal;

    while (n-- > 0) {
        if (p->pgnos[n] == pgno) {
            return replica_read_wal(p->r, image, p->r->page_size, offset_of(p, n) + WAL_FRAME_HEADER);
        }
    }
    return replica_read_page(p->r, pgno, image, &in_wal);
}

/* UINT32_MAX: there is none. */
static uint32_t next_page(const struct preview *p, uint32_t after)
{
    uint32_t next = UINT32_MAX;

    for (uint32_t i = p->from; i < p->n; i++) {
        next = p->pgnos[i] > after && p->pgnos[i] < next ? p->pgnos[i] : next;
    }
    return next;
}

static int add_pages(const struct preview *p, struct txn_builder *b)
{
    uint32_t page_size = p->r->page_size, n_pages = p->pages_before;
    uint64_t sum = b->head.before;

    for (uint32_t pgno = next_page(p, 0); pgno <= p->pages_after; pgno = next_page(p, pgno)) {
        bool is_new = pgno > p->pages_before;
        int rc = read_page(p, pgno, p->n, p->image);

        if (rc == FLO_OK && !is_new) {
            rc = read_page(p, pgno, p->from, p->before);
        }
        if (rc == FLO_OK) {
            rc = txn_builder_page(b, pgno, p->image, is_new ? NULL : p->before);
        }
        if (rc != FLO_OK) {
            return rc;
        }
        sum ^= page_hash(pgno, p->image, page_size) ^ (is_new ? 0 : page_hash(pgno, p->before, page_size));
        n_pages += is_new;
    }
    return n_pages == p->pages_after ? txn_builder_finish(b, sum) : FLO_INVALID;
}

int replica_preview(struct replica *r, const struct replica_span *span, uint32_t origin,
                    uint64_t max_bytes, struct txn_builder *b, struct commit_batch *batch)
{
    uint32_t published = r->impl->hdr.mx_frame;
    struct preview p = {.r = r, .from = span->after_frame - published, .n = span->last_frame - published};
    struct replica_pending found = {.batch.txid = span->base.txid + 1};
    struct record head = {.kind = RECORD_TRANSACTION, .txid = found.batch.txid,
                          .before = span->base.checksum, .origin = origin, .page_size = r->page_size};
    int rc;

    *b = (struct txn_builder){0};
    if (r->state != REPLICA_GOOD || !r->impl->col.valid || p.from == 0 || p.from >= p.n ||
        p.n > UNPUBLISHED_MAX || (p.n - p.from) * r->page_size > PREVIEW_BYTES ||
        replica_is_touched(r) || replica_look_to_write(r, false) != FILES_OURS ||
        read_headers(&p, &found) != FLO_OK) {
        return FLO_INVALID;
    }
    p.image = malloc(2 * (size_t)r->page_size);
    if (p.image == NULL) {
        return FLO_NOMEM;
    }
    p.before = p.image + r->page_size;
    memcpy(head.db, r->name, sizeof head.db);
    head.commit_id = found.batch.ids[0];
    head.n_pages = p.pages_after;
    rc = txn_builder_init(b, &head, max_bytes);
    if (rc == FLO_OK) {
        rc = add_pages(&p, b);
    }
    for (unsigned i = 1; i < found.batch.n && rc == FLO_OK; i++) {
        rc = txn_builder_follow(b, found.batch.ids[i]);
    }
    free(p.image);
    *batch = found.batch;
    return rc;
}
