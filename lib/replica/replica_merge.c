/* Applying several small transactions as one commit in the WAL; see replica_apply_merged.
 *
 * The transactions of a group mostly change the same few pages. So their records are applied in
 * memory, where each one's checksum is verified, and each page is then written once. */
#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/replica/replica_impl.h"

#define MERGE_PAGES_MAX 256
#define MERGE_BYTES_MAX (1u << 20)

struct merged_page
{
    uint32_t pgno;
    uint64_t hash;
    uint8_t *image; /* owned */
    uint64_t txid;  /* that changed it last */
};

/* The database after the records so far. */
struct merge
{
    struct replica *r;
    struct position position;
    uint32_t n_pages;
    struct merged_page changed[MERGE_PAGES_MAX]; /* ascending */
    uint32_t n_changed;
    uint8_t *scratch; /* owned; a page */
};

static bool can_merge(const struct merge *m, const struct record *rec)
{
    uint64_t most = (uint64_t)m->n_changed + rec->n_images;

    return rec->kind == RECORD_TRANSACTION && rec->n_fragments == 1 && rec->parcel_bytes == 0 &&
           rec->txid == m->position.txid + 1 && rec->before == m->position.checksum &&
           rec->page_size == m->r->page_size && rec->n_pages >= m->n_pages &&
           most <= MERGE_PAGES_MAX && most * rec->page_size <= MERGE_BYTES_MAX;
}

/* Finds or adds the page. An added page is read only if needs_image is set. */
static int find_page(struct merge *m, uint32_t pgno, bool needs_image, struct merged_page **out)
{
    struct replica *r = m->r;
    struct merged_page *p = m->changed, *end = p + m->n_changed;
    bool in_wal;

    while (p < end && p->pgno < pgno) {
        p++;
    }
    *out = p;
    if (p < end && p->pgno == pgno) {
        return FLO_OK;
    }
    assert(m->n_changed < MERGE_PAGES_MAX);
    memmove(p + 1, p, (size_t)(end - p) * sizeof *p);
    m->n_changed++;
    *p = (struct merged_page){.pgno = pgno,
                              .hash = pgno <= r->n_pages ? posfile_hashes(&r->impl->pos)[pgno - 1] : 0,
                              .image = malloc(r->page_size)};
    if (p->image == NULL) {
        return FLO_NOMEM;
    }
    return needs_image ? replica_read_page(r, pgno, p->image, &in_wal) : FLO_OK;
}

static int merge_record(struct merge *m, const struct record *rec)
{
    struct cursor c = cursor_of(rec->images.data, rec->images.len);

    while (c.n > 0) {
        struct merged_page *p;
        bool is_difference;
        uint32_t pgno;
        int rc = record_next_image(&c, rec->page_size, &pgno, m->scratch, &is_difference);

        if (rc == FLO_OK) {
            rc = find_page(m, pgno, is_difference, &p);
        }
        if (rc != FLO_OK) {
            return rc;
        }
        if (is_difference) {
            page_xor(p->image, m->scratch, rec->page_size);
        } else {
            memcpy(p->image, m->scratch, rec->page_size);
        }
        p->txid = rec->txid;
        m->position.checksum ^= p->hash;
        p->hash = page_hash(pgno, p->image, rec->page_size);
        m->position.checksum ^= p->hash;
        m->n_pages += pgno > m->n_pages;
    }
    m->position.txid++;
    return m->position.checksum == rec->after && m->n_pages == rec->n_pages ? FLO_OK : FLO_MISMATCH;
}

/* Returns how many were merged; 0 after any fault, which replica_apply will then meet and name. */
static size_t merge_records(struct merge *m, const struct wire_blob *records, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        struct record rec;

        if (record_decode(records[i].data, records[i].len, &rec) != FLO_OK || !can_merge(m, &rec)) {
            return i;
        }
        if (merge_record(m, &rec) != FLO_OK) {
            return 0;
        }
    }
    return n;
}

static int write_pages(const struct merge *m)
{
    struct replica *r = m->r;
    int rc = append_begin(r);

    for (uint32_t i = 0; i < m->n_changed && rc == FLO_OK; i++) {
        uint8_t *slot;

        rc = append_slot(r, &slot);
        if (rc == FLO_OK) {
            memcpy(slot, m->changed[i].image, r->page_size);
            rc = append_hold(r, m->changed[i].pgno);
        }
    }
    if (rc != FLO_OK) {
        append_abort(r);
        return rc;
    }
    return append_commit(r, m->n_pages, m->position);
}

static void merge_close(struct merge *m)
{
    for (uint32_t i = 0; i < m->n_changed; i++) {
        free(m->changed[i].image);
    }
    free(m->scratch);
}

int replica_apply_merged(struct replica *r, const struct wire_blob *records, size_t n,
                         size_t *n_applied)
{
    struct merge m = {.r = r, .position = r->position, .n_pages = r->n_pages};
    size_t n_merged;
    int rc = FLO_OK;

    *n_applied = 0;
    if (r->state != REPLICA_GOOD || !r->has_fence) {
        return FLO_OK;
    }
    m.scratch = malloc(r->page_size);
    if (m.scratch == NULL) {
        return FLO_NOMEM;
    }
    n_merged = merge_records(&m, records, n);
    if (n_merged > 0 && m.n_changed > 0) {
        rc = write_pages(&m);
        *n_applied = rc == FLO_OK ? n_merged : 0;
    }
    merge_close(&m);
    return rc;
}

/* ---- Pending ----------------------------------------------------------------------------- */

/* As a client does under a shared lock: the last frame has the commit id in place of the salt. */
static int write_pending(const struct merge *m, const struct record *rec)
{
    struct replica_impl *im = m->r->impl;
    struct append *a = &im->app;
    uint32_t size = m->r->page_size, left = 0;
    int rc = FLO_OK;

    for (uint32_t i = 0; i < m->n_changed; i++) {
        left += m->changed[i].txid == rec->txid;
    }
    for (const struct merged_page *p = m->changed; left > 0 && rc == FLO_OK; p++) {
        wal_region *region;

        if (p->txid != rec->txid) {
            continue;
        }
        wal_encode_frame(a->big_endian, a->salt, p->pgno, --left == 0 ? rec->n_pages : 0, p->image, size,
                         a->cksum, a->buf);
        if (left == 0) {
            memcpy(a->buf + 8, &rec->commit_id, sizeof rec->commit_id);
        }
        memcpy(a->buf + WAL_FRAME_HEADER, p->image, size);
        rc = sqlite_error(im->walf->pMethods->xWrite(im->walf, a->buf, (int)(WAL_FRAME_HEADER + size),
                                                     wal_frame_offset(++a->frame, size)), im->walf);
        rc = rc == FLO_OK ? shm_region(im->dbf, wal_region_of(a->frame), true, &region) : rc;
        if (rc == FLO_OK) {
            wal_region_append(region, a->frame, p->pgno);
        }
    }
    return rc;
}

static struct wal_index_hdr pending_header(const struct merge *m, unsigned n)
{
    const struct replica_impl *im = m->r->impl;
    struct wal_index_hdr h = im->hdr;

    h.change += n;
    h.mx_frame = im->app.frame;
    h.n_page = m->n_pages;
    h.big_endian = im->app.big_endian;
    wal_index_set_page_size(&h, m->r->page_size);
    memcpy(h.salt, im->app.salt, sizeof h.salt);
    memcpy(h.frame_cksum, im->app.cksum, sizeof h.frame_cksum);
    wal_index_seal(&h);
    return h;
}

int replica_append_pending(struct replica *r, const struct buf *records, struct commit_batch *batch,
                           struct wal_index_hdr *h)
{
    struct replica_impl *im = r->impl;
    struct merge m = {.r = r, .position = r->position, .n_pages = r->n_pages, .scratch = malloc(r->page_size)};
    struct cursor c = cursor_of(records->data, records->len);
    const void *bytes;
    struct record rec;
    size_t n;
    int rc = m.scratch != NULL ? append_begin(r) : FLO_NOMEM;

    *batch = (struct commit_batch){.txid = r->position.txid + 1};
    while (rc == FLO_OK && entry_next(&c, &bytes, &n) == FLO_OK) {
        bool fits = record_decode(bytes, n, &rec) == FLO_OK && can_merge(&m, &rec) && rec.n_images > 0 &&
                    batch->n < COMMIT_BATCH_MAX;

        rc = fits && merge_record(&m, &rec) == FLO_OK ? write_pending(&m, &rec) : FLO_INVALID;
        if (rc == FLO_OK) {
            batch->ids[batch->n++] = rec.commit_id;
        }
    }
    *h = pending_header(&m, batch->n);
    if (rc != FLO_OK || batch->n == 0 ||
        replica_changes_schema(im->dbf, im->walf, r->page_size, im->hdr.mx_frame, h->mx_frame)) {
        (void)replica_forget_pending(r); /* no client learns of them, so they are only written over */
        rc = FLO_INVALID;
    }
    append_abort(r);
    merge_close(&m);
    return rc;
}
