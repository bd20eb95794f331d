/* Transactions that clients have written, and left to be published once they are committed;
 * see replica.h.
 *
 * To publish them is to write the salts, and one wal-index header. The salts are written from
 * the last to the first: a recovery that comes in between stops at the first, and finds
 * nothing of them. Whoever is killed there knows that raft has committed them. */
#include <stdlib.h>
#include <string.h>

#include "core/error.h"
#include "core/replica_impl.h"

#define SALT_AT 8 /* in a frame's header */

static int read_frame(struct replica *r, uint32_t frame, struct wal_frame *f)
{
    uint8_t raw[WAL_FRAME_HEADER];
    int rc = replica_read_wal(r, raw, sizeof raw, wal_frame_offset(frame, r->page_size));

    if (rc == FLO_OK) {
        wal_decode_frame(raw, f);
    }
    return rc;
}

/* ---- Who writes ------------------------------------------------------------------ */

bool replica_client_writes(const struct replica *r)
{
    return r->impl != NULL && fence_client_writes(&r->impl->fence);
}

struct baton *replica_baton(const struct replica *r)
{
    return r->impl != NULL ? r->impl->fence.baton : NULL;
}

int replica_stop_clients(struct replica *r)
{
    int rc = fence_try_lock(&r->impl->fence);

    return rc == FLO_OK ? fence_set(&r->impl->fence, 0) : rc;
}

/* ---- Collecting ------------------------------------------------------------------ */

bool replica_note_pending(struct collected *c, uint32_t frame, const struct wal_frame *f)
{
    struct replica_pending *l = &c->left[c->n_left];

    if (c->n_left == REPLICA_PENDING_MAX) {
        return false;
    }
    *l = (struct replica_pending){.txid = c->txid + c->n_left, .last_frame = frame};
    memcpy(&l->commit_id, f->salt, sizeof l->commit_id);
    c->n_left++;
    return true;
}

int replica_collect_pending(struct replica *r, uint32_t last_frame, uint32_t origin,
                         uint64_t max_bytes, struct txn_builder *b, struct replica_pending *last)
{
    const struct collected *c = &r->impl->col;
    struct wal_frame f;
    int rc = read_frame(r, last_frame, &f);

    *b = (struct txn_builder){0};
    if (rc == FLO_OK) {
        rc = replica_collect(r, last_frame, f.commit, NULL, 0, origin, max_bytes, b);
    }
    for (unsigned i = 1; i < c->n_left && rc == FLO_OK; i++) {
        rc = txn_builder_follow(b, c->left[i].commit_id);
    }
    if (rc == FLO_OK) {
        *last = c->left[c->n_left - 1];
    }
    return rc;
}

/* ---- Publishing ------------------------------------------------------------------ */

static int write_salts(struct replica *r)
{
    const struct collected *c = &r->impl->col;
    sqlite3_file *wal = r->impl->walf;
    int rc = SQLITE_OK;

    for (unsigned i = c->n_left; i-- > 0 && rc == SQLITE_OK;) {
        rc = wal->pMethods->xWrite(
            wal, c->salt, sizeof c->salt,
            wal_frame_offset(c->left[i].last_frame, r->page_size) + SALT_AT);
    }
    return sqlite_error(rc, wal);
}

/* Without a daemon nobody knows whether a client that was killed had got so far. */
static int enter_frames(struct replica *r)
{
    const struct collected *c = &r->impl->col;
    struct wal_frame f;
    wal_region *p;
    int rc = FLO_OK;

    if (c->first_frame > 1) {
        rc = shm_region(r->impl->dbf, wal_region_of(c->first_frame - 1), true, &p);
        if (rc == FLO_OK) {
            wal_region_clean(p, c->first_frame - 1);
        }
    }
    for (uint32_t frame = c->first_frame; frame <= c->last_frame && rc == FLO_OK; frame++) {
        rc = read_frame(r, frame, &f);
        rc = rc != FLO_OK ? rc : shm_region(r->impl->dbf, wal_region_of(frame), true, &p);
        if (rc == FLO_OK) {
            wal_region_append(p, frame, f.pgno);
        }
    }
    return rc;
}

/* As SQLite made it for the last one. */
static struct wal_index_hdr index_header(const struct replica *r)
{
    const struct collected *c = &r->impl->col;
    struct wal_index_hdr h = r->impl->hdr;

    h.big_endian = h.mx_frame != 0 ? h.big_endian : wal_native_big_endian();
    h.change += c->n_left;
    h.mx_frame = c->last_frame;
    h.n_page = c->n_pages;
    wal_index_set_page_size(&h, r->page_size);
    memcpy(h.salt, c->salt, sizeof h.salt);
    memcpy(h.frame_cksum, c->cksum, sizeof h.frame_cksum);
    return h;
}

int replica_publish_pending(struct replica *r)
{
    struct wal_index_hdr h = index_header(r);
    int rc = FLO_INVALID;

    if (r->impl->col.valid && r->impl->col.n_left > 0) {
        rc = r->impl->away ? enter_frames(r) : FLO_OK;
    }
    if (rc == FLO_OK) {
        rc = write_salts(r);
    }
    if (rc == FLO_OK) {
        rc = replica_publish(r, &h);
    }
    return rc == FLO_OK ? replica_adopt(r, &h) : rc;
}

int replica_forget_pending(struct replica *r)
{
    static const uint8_t none[WAL_FRAME_HEADER];
    sqlite3_file *wal = r->impl->walf;
    int rc = wal->pMethods->xWrite(wal, none, sizeof none,
                                   wal_frame_offset(r->impl->hdr.mx_frame + 1, r->page_size));

    return sqlite_error(rc, wal);
}

/* ---- Finding them ---------------------------------------------------------------- */

/* What the first frame behind the last commit continues. */
static int chain_begin(struct replica *r, struct wal_header *h)
{
    const struct wal_index_hdr *hdr = &r->impl->hdr;
    uint8_t raw[WAL_HEADER_BYTES];
    int rc;

    if (hdr->mx_frame > 0) {
        h->big_endian = hdr->big_endian != 0;
        memcpy(h->salt, hdr->salt, sizeof h->salt);
        memcpy(h->cksum, hdr->frame_cksum, sizeof h->cksum);
        return FLO_OK;
    }
    rc = replica_read_wal(r, raw, sizeof raw, 0);
    return rc == FLO_OK ? wal_decode_header(raw, h) : rc;
}

/* The next frame, if it continues the chain. buf has room for it. */
static bool chain_next(struct replica *r, uint32_t frame, struct wal_header *h, uint8_t *buf,
                       struct wal_frame *f)
{
    uint8_t header[WAL_FRAME_HEADER];

    if (replica_read_wal(r, buf, WAL_FRAME_HEADER + (size_t)r->page_size,
                         wal_frame_offset(frame, r->page_size)) != FLO_OK) {
        return false;
    }
    wal_decode_frame(buf, f);
    wal_encode_frame(h->big_endian, h->salt, f->pgno, f->commit, buf + WAL_FRAME_HEADER,
                     r->page_size, h->cksum, header);
    return f->pgno != 0 && memcmp(f->cksum, h->cksum, sizeof f->cksum) == 0;
}

int replica_find_pending(struct replica *r, struct replica_pending *left, unsigned *n)
{
    uint8_t *buf = malloc(WAL_FRAME_HEADER + (size_t)r->page_size);
    struct wal_header h = {0};
    struct wal_frame f;
    int rc = buf != NULL ? chain_begin(r, &h) : FLO_NOMEM;

    *n = 0;
    for (uint32_t frame = r->impl->hdr.mx_frame + 1;
         rc == FLO_OK && *n < REPLICA_PENDING_MAX && chain_next(r, frame, &h, buf, &f); frame++) {
        if (f.commit != 0) {
            left[*n].txid = r->position.txid + *n + 1;
            left[*n].last_frame = frame;
            memcpy(&left[(*n)++].commit_id, f.salt, sizeof f.salt);
        }
    }
    free(buf);
    return rc == FLO_OK && *n == 0 ? FLO_NOTFOUND : rc;
}
