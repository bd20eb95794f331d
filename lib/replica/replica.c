/* The replica: fence, identity and the end of its life. What else belongs to
 * it, and where, is listed in replica_impl.h. */
#define _GNU_SOURCE
#include "lib/replica/replica.h"

#include <assert.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "lib/format/commit_id.h"
#include "lib/base/error.h"
#include "lib/replica/replica_impl.h"
#include "lib/replica/notes.h"

int replica_error(struct replica *r, int rc, const char *format, ...)
{
    va_list args;

    va_start(args, format);
    vsnprintf(r->errmsg, sizeof r->errmsg, format, args);
    va_end(args);
    return rc;
}

void replica_path(const struct replica_impl *im, const char *suffix,
                  char out[PATH_BYTES + 8])
{
    assert(strlen(suffix) < 8 + 1);
    snprintf(out, PATH_BYTES + 8, "%s%s", im->path, suffix);
}

/* ---- Position slots ----------------------------------------------------------- */

struct pos_slot replica_slot(const struct replica *r, struct position p,
                             uint32_t n_pages, const struct wal_index_hdr *hdr)
{
    struct pos_slot s = {.txid = p.txid,
                         .checksum = p.checksum,
                         .n_pages = n_pages,
                         .page_size = r->page_size,
                         .mx_frame = hdr->mx_frame};

    memcpy(s.salt, hdr->salt, sizeof s.salt);
    if (s.mx_frame != 0) {
        memcpy(s.frame_cksum, hdr->frame_cksum, sizeof s.frame_cksum);
    } else {
        /* An empty WAL tells nothing; the file's times and size do. */
        uint8_t stamp[8] = {0};
        (void)replica_stamp(r->impl, stamp);
        memcpy(s.frame_cksum, stamp, sizeof s.frame_cksum);
    }
    return s;
}

void replica_store_pending(struct replica *r, const struct pos_slot *s)
{
    struct pos_slot out = *s;

    out.sequence = r->impl->sequence + 1;
    posfile_store(&r->impl->pos, 1 - r->impl->slot, &out);
}

void replica_use_pending(struct replica *r)
{
    r->impl->slot = 1 - r->impl->slot;
    r->impl->sequence++;
}

void replica_store_position(struct replica *r)
{
    struct pos_slot s =
        replica_slot(r, r->position, r->n_pages, &r->impl->hdr);

    s.base = r->impl->base;
    replica_store_pending(r, &s);
    replica_use_pending(r);
}

void replica_set_pristine(struct replica *r)
{
    r->state = REPLICA_PRISTINE;
    r->position = (struct position){0};
    r->page_size = 0;
    r->n_pages = 0;
    r->impl->base = 0;
    r->impl->base_page_size = 0;
    r->impl->col.valid = false;
    if (r->impl->db == NULL) {
        r->wal_frames = 0;
        r->impl->hdr = (struct wal_index_hdr){0};
    }
}

void replica_set_base(struct replica *r, uint64_t hash)
{
    uint32_t page_size = r->page_size;

    assert(r->impl->db != NULL);
    replica_set_pristine(r);
    r->impl->base = hash;
    r->impl->base_page_size = page_size;
}

/* ---- Fence ---------------------------------------------------------------------- */

int replica_give_fence(struct replica *r, uint64_t grant)
{
    int rc;

    if (!r->has_fence) {
        return FLO_BUSY;
    }
    /* A frame of ours beyond mxFrame would be written over by the client. */
    append_abort(r);
    rc = replica_drop_caches(r);
    if (rc != FLO_OK) {
        return rc;
    }
    rc = fence_set(&r->impl->fence, grant);
    if (rc != FLO_OK) {
        return replica_error(r, rc, "%s-fence: cannot write", r->impl->path);
    }
    if (r->impl->fence.baton != NULL) {
        struct baton *b = r->impl->fence.baton;
        struct pos_origin o = posfile_origin(&r->impl->pos);

        *b = (struct baton){.txid = r->position.txid, .turn = 1, .is_distant = b->is_distant};
        b->id_prefix = o.identity != 0 ? commit_id_prefix_for(r->name, o.created, o.identity) : 0;
        replica_name_files(r, grant);
    }
    notes_clear(&r->impl->fence);
    r->impl->col.valid = false;
    r->impl->col.last_frame = 0;
    fence_unlock(&r->impl->fence);
    r->has_fence = false;
    return FLO_OK;
}

/* Whoever restarted the WAL without asking, or copied another one onto it, has written over the last
 * committed frame. If there is none, their commits tell, unless somebody is writing ours. */
static int check_last_frame(const struct replica *r)
{
    struct replica_impl *im = r->impl;
    uint8_t raw[WAL_FRAME_HEADER];
    struct wal_frame f;
    int rc;

    if (im->hdr.mx_frame == 0) {
        return r->has_fence && !im->app.active && replica_wal_is_foreign(im) ? FLO_CORRUPT : FLO_OK;
    }
    rc = im->walf->pMethods->xRead(im->walf, raw, sizeof raw,
                                   wal_frame_offset(im->hdr.mx_frame, wal_index_page_size(&im->hdr)));
    if (rc != SQLITE_OK) {
        return replica_wal_error(r, rc);
    }
    wal_decode_frame(raw, &f);
    if (memcmp(f.salt, im->hdr.salt, sizeof f.salt) != 0 ||
        memcmp(f.cksum, im->hdr.frame_cksum, sizeof f.cksum) != 0) {
        return FLO_CORRUPT;
    }
    return FLO_OK;
}

bool replica_wal_is_ours(const struct replica *r)
{
    return check_last_frame(r) == FLO_OK;
}

bool replica_wal_is_overwritten(const struct replica *r)
{
    return check_last_frame(r) == FLO_CORRUPT;
}

/* Put back the committed header if it is torn. A whole one is what the client has
 * published, and readers have it: if it was collected from it, that is
 * replica_settle's to judge, else replica_check_foreign's. */
static int repair_header(struct replica *r)
{
    struct replica_impl *im = r->impl;
    struct wal_index_hdr committed = im->hdr;
    struct wal_index_hdr h;
    wal_region *index;
    int rc = shm_region(im->dbf, 0, true, &index);

    if (rc != FLO_OK) {
        return rc;
    }
    if (replica_client_restarted(r, &h)) {
        return replica_finish_restart(r, &h);
    }
    if (wal_index_read(index, &h)) {
        return wal_index_equal(&h, &im->hdr) ? replica_drop_tail(r) : FLO_OK;
    }
    if (!replica_wal_is_ours(r)) {
        return FLO_OK; /* replica_check_foreign finds it, and nothing is safe */
    }
    rc = replica_drop_tail(r);
    return rc == FLO_OK ? replica_publish(r, &committed) : rc;
}

int replica_take_fence(struct replica *r)
{
    int rc;

    if (r->has_fence) {
        return FLO_OK;
    }
    rc = fence_try_lock(&r->impl->fence);
    if (rc != FLO_OK) {
        return rc;
    }
    /* A late client that looks now must not find its number. */
    rc = fence_set(&r->impl->fence, 0);
    if (rc == FLO_OK && r->impl->db != NULL) {
        rc = repair_header(r);
    }
    if (rc != FLO_OK) {
        fence_unlock(&r->impl->fence);
        return replica_error(r, rc, "%s-fence: cannot reacquire it: %s",
                             r->impl->path, flo_strerror(rc));
    }
    r->has_fence = true;
    return FLO_OK;
}

/* ---- Identity -------------------------------------------------------------------- */

int replica_identify(struct replica *r, struct position p)
{
    if (r->state == REPLICA_GOOD && p.txid <= r->position.txid) {
        return position_equal(r->position, p) ? FLO_OK : FLO_MISMATCH;
    }
    if ((r->state != REPLICA_SUSPECT && r->state != REPLICA_GOOD) || p.txid == 0 ||
        r->position.checksum != p.checksum) {
        return FLO_MISMATCH;
    }
    r->position = p;
    r->state = REPLICA_GOOD;
    r->foreign = false;
    replica_store_position(r);
    replica_compare_schema(r);
    return replica_drop_caches(r); /* at the first grant it would make a snapshot stale */
}

const uint64_t *replica_hashes(const struct replica *r)
{
    if (r->state == REPLICA_PRISTINE || r->state == REPLICA_BROKEN) {
        return NULL;
    }
    return posfile_hashes(&r->impl->pos);
}

static void set_content(struct replica *r, uint64_t checksum)
{
    if (r->state == REPLICA_GOOD && r->position.checksum == checksum) {
        return;
    }
    if (r->state == REPLICA_GOOD) {
        r->was_at = r->position.txid;
    }
    r->state = REPLICA_SUSPECT;
    r->position = (struct position){.txid = 0, .checksum = checksum};
}

int replica_rehash(struct replica *r)
{
    struct wal_index_hdr hdr = r->impl->hdr;
    uint64_t checksum;
    int rc;

    if (r->impl->db == NULL || r->state == REPLICA_PRISTINE) {
        return FLO_OK;
    }
    if (!r->has_fence) {
        return FLO_BUSY;
    }
    append_abort(r);
    /* Of what was published and never settled: a recovery would drop it, and all that
     * comes behind it. */
    rc = replica_mend(r, 1, &hdr);
    if (rc == FLO_OK) {
        rc = replica_hash_all(r, &checksum);
    }
    if (rc == FLO_OK) {
        set_content(r, checksum);
        replica_store_position(r);
    } else if (rc == FLO_IO || rc == FLO_CORRUPT) {
        r->state = REPLICA_BROKEN;
        r->position = (struct position){0};
    }
    return rc;
}

int replica_rehash_to_repair(struct replica *r)
{
    const uint64_t *hashes = replica_hashes(r);
    uint64_t sum = 0;
    int rc;

    for (uint32_t i = 0; hashes != NULL && i < r->n_pages && i < posfile_capacity(&r->impl->pos); i++) {
        sum ^= hashes[i];
    }
    r->impl->condemns = sum == r->position.checksum && !replica_was_touched(r->impl);
    rc = replica_rehash(r);
    r->impl->condemns = false;
    return rc;
}

int replica_check_foreign(struct replica *r)
{
    struct replica_impl *im = r->impl;
    struct wal_index_hdr h;
    wal_region *index;
    int rc;

    if (!r->has_fence) {
        return FLO_BUSY;
    }
    if (im->db == NULL) {
        return FLO_OK;
    }
    rc = shm_region(im->dbf, 0, true, &index);
    if (rc != FLO_OK) {
        return rc;
    }
    if (wal_index_read(index, &h) && wal_index_equal(&h, &im->hdr)) {
        return FLO_OK;
    }
    append_abort(r);
    if (wal_index_read(index, &h)) {
        im->hdr = h;
        r->wal_frames = h.mx_frame;
        r->n_pages = h.n_page;
    } else {
        h = im->hdr;
        rc = replica_publish(r, &h);
    }
    /* The position file stays: whoever opens it next sees that it does not fit. */
    r->state = rc == FLO_OK ? REPLICA_SUSPECT : REPLICA_BROKEN;
    r->position = (struct position){0};
    r->foreign = true;
    return replica_error(r, FLO_MISMATCH,
                         "%s: another program wrote to the WAL", im->path);
}

/* ---- The end ---------------------------------------------------------------------- */

void replica_close(struct replica *r)
{
    struct replica_impl *im = r->impl;

    if (im == NULL) {
        return;
    }
    append_abort(r);
    page_list_close(&im->col.pages);
    page_list_close(&im->col.holes);
    replica_detach(r);
    posfile_close(&im->pos);
    fence_close(&im->fence);
    free(im);
    r->impl = NULL;
    r->has_fence = false;
}
