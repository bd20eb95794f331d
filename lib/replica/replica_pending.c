/* Pending transactions: clients have written them, and others publish them once they are
 * committed; see replica.h.
 *
 * To publish them is to write the salts, and one wal-index header. The salts are written from
 * the last to the first: a recovery that comes in between stops at the first, and finds
 * nothing of them. Whoever is killed there knows that raft has committed them. */
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/replica/replica_impl.h"
#include "lib/replica/notes.h"

#define SALT_AT 8    /* in a frame's header */
#define COOKIE_AT 40 /* in page 1: counts the changes of the schema */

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

struct notes *replica_notes(const struct replica *r)
{
    return r->impl != NULL ? r->impl->fence.notes : NULL;
}

void replica_sign(const struct replica *r, struct txn_builder *b)
{
    notes_sign(&r->impl->fence, b);
}

int replica_stop_clients(struct replica *r)
{
    int rc = fence_try_lock(&r->impl->fence);

    return rc == FLO_OK ? fence_clear(&r->impl->fence) : rc;
}

/* ---- Collecting ------------------------------------------------------------------ */

bool replica_note_pending(struct replica_pending *p, uint32_t frame, const struct wal_frame *f)
{
    if (p->batch.n == COMMIT_BATCH_MAX) {
        return false;
    }
    p->last_frames[p->batch.n] = frame;
    memcpy(&p->batch.ids[p->batch.n++], f->salt, sizeof f->salt);
    return true;
}

static int collect_up_to(struct replica *r, uint32_t last_frame, uint32_t origin, uint64_t max_bytes,
                         struct txn_builder *b)
{
    struct wal_frame f;
    int rc = read_frame(r, last_frame, &f);

    if (rc != FLO_OK) {
        return rc;
    }
    return replica_collect(r, last_frame, f.commit, NULL, 0, origin, max_bytes, b);
}

/* A group that cannot be built is halved. The transaction at fault is alone in the end, and is
 * then committed, or refused with its own error. */
int replica_collect_pending(struct replica *r, uint32_t *last_frame, uint32_t origin,
                            uint64_t max_bytes, struct txn_builder *b, struct commit_batch *batch)
{
    const struct replica_pending *found = &r->impl->col.pending;
    int rc;

    *b = (struct txn_builder){0};
    while ((rc = collect_up_to(r, *last_frame, origin, max_bytes, b)) == FLO_INVALID &&
           found->batch.n > 1) {
        txn_builder_close(b);
        *last_frame = found->last_frames[found->batch.n / 2 - 1];
    }
    *batch = rc == FLO_OK ? found->batch : (struct commit_batch){0};
    return rc;
}

int replica_collect_committed(struct replica *r, uint32_t last_frame)
{
    return collect_up_to(r, last_frame, 0, 0, NULL);
}

bool replica_changes_schema(sqlite3_file *db, sqlite3_file *wal, uint32_t page_size,
                            uint32_t before, uint32_t last)
{
    uint32_t frames[2] = {0, 0};
    uint8_t cookies[2][32]; /* up to user_version and application_id, which are read with the schema */

    if (wal_find(db, 1, before + 1, last, &frames[0]) != FLO_OK ||
        (frames[0] != 0 && wal_find(db, 1, 1, before, &frames[1]) != FLO_OK)) {
        return true;
    }
    if (frames[0] == 0) {
        return false;
    }
    for (int i = 0; i < 2; i++) {
        sqlite3_file *f = frames[i] != 0 ? wal : db;
        int64_t at = frames[i] != 0 ? wal_frame_offset(frames[i], page_size) + WAL_FRAME_HEADER : 0;

        if (f->pMethods->xRead(f, cookies[i], sizeof cookies[i], at + COOKIE_AT) != SQLITE_OK) {
            return true;
        }
    }
    return memcmp(cookies[0], cookies[1], sizeof cookies[0]) != 0;
}

/* ---- Publishing ------------------------------------------------------------------ */

static int write_salts(struct replica *r)
{
    const struct collected *c = &r->impl->col;
    sqlite3_file *wal = r->impl->walf;
    int rc = SQLITE_OK;

    for (unsigned i = c->pending.batch.n; i-- > 0 && rc == SQLITE_OK;) {
        rc = wal->pMethods->xWrite(
            wal, c->salt, sizeof c->salt,
            wal_frame_offset(c->pending.last_frames[i], r->page_size) + SALT_AT);
    }
    return sqlite_error(rc, wal);
}

/* Without a daemon nobody knows whether a client that was killed had got so far. A transaction that is open behind
 * these frames has found them entered, and this would remove the frames that it has spilled. */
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
    h.change += c->pending.batch.n;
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

    if (r->impl->col.valid && r->impl->col.pending.batch.n > 0) {
        rc = r->impl->away && !r->has_open_writer ? enter_frames(r) : FLO_OK;
    }
    if (rc == FLO_OK) {
        rc = write_salts(r);
    }
    if (rc == FLO_OK) {
        rc = replica_publish(r, &h);
    }
    if (rc == FLO_OK && replica_notes(r) != NULL) {
        replica_notes(r)->published = r->position.txid + r->impl->col.pending.batch.n;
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

/* Was somebody killed in write_salts? The transactions that still have their ids are then only a part
 * of their batch, and publishing them would give a content that Raft's log never had. */
static bool is_half_published(const struct commit_batch *batch, const struct wal_header *chain)
{
    unsigned i = 0;

    while (i < batch->n && memcmp(&batch->ids[i], chain->salt, sizeof chain->salt) != 0) {
        i++;
    }
    return i > 0 && i < batch->n;
}

/* Behind the baton's last transaction may lie lost ones. Their checksums fit again if the one before
 * them was rerun and wrote the same pages. */
static bool has_all(const struct replica *r, const struct commit_batch *found)
{
    const struct baton *b = replica_baton(r);

    return b != NULL && b->shared && found->txid + found->n > b->txid;
}

/* A frame belongs to them if it continues the chain, whatever its salt is. */
int replica_find_pending(struct replica *r, struct replica_pending *found)
{
    sqlite3_file *wal = r->impl->walf;
    uint8_t header[WAL_FRAME_HEADER], *buf = malloc(WAL_FRAME_HEADER + (size_t)r->page_size);
    uint32_t frame = r->impl->hdr.mx_frame;
    struct wal_header chain;
    struct wal_frame f;
    int rc = buf != NULL ? wal_chain_read(wal, r->page_size, frame, &chain) : SQLITE_NOMEM;

    found->batch.txid = r->position.txid + 1;
    found->batch.n = 0;
    while (rc == SQLITE_OK && !has_all(r, &found->batch) &&
           (rc = wal_chain_next(wal, ++frame, &chain, buf, header)) == SQLITE_OK) {
        wal_decode_frame(buf, &f);
        if (f.pgno == 0 || memcmp(f.cksum, chain.cksum, sizeof f.cksum) != 0 ||
            (f.commit != 0 && !replica_note_pending(found, frame, &f))) {
            break;
        }
    }
    free(buf);
    if (rc != SQLITE_OK && rc != SQLITE_IOERR_SHORT_READ) {
        return replica_wal_error(r, rc);
    }
    if (is_half_published(&found->batch, &chain)) {
        found->batch.n = 0;
    }
    return found->batch.n > 0 ? FLO_OK : FLO_NOTFOUND;
}
