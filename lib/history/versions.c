/* See versions.h.
 *
 * A *walk* goes from one base along the log, and feeds an index (page_index.h). It is replaced by a
 * walk from another base to the same moment when it has passed a newer copy, so that the index stays
 * small and trimmed files are released, or when one of its files turns out to be damaged or gone. */
#include "lib/history/versions.h"

#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "lib/base/clock.h"
#include "lib/base/error.h"
#include "lib/history/digest.h"
#include "lib/history/listing.h"
#include "lib/history/rewind.h"

#define PARCEL_WAIT_S 60 /* the recorder gives up sooner, and notes a gap */

struct walk
{
    struct replay replay;
    struct page_index index;
    struct moment at;
    uint64_t before_txid; /* of the index's other side */
    bool is_staged;       /* the replay's change is not committed yet */
};

struct versions
{
    struct listing list;
    char *why;
    struct walk *walk;                 /* NULL: at txid 0, and the track has not begun */
    uint32_t tried;                    /* the serial of the newest base that was tried */
    uint32_t damaged_from, damaged_to; /* the copies with these serials are avoided */
    struct buf written;                /* of the last step; it outlives a walk */
};

/* ---- Errors -------------------------------------------------------------------------------- */

static int not_kept(const struct versions *v)
{
    return rewind_not_kept(&v->list.track, v->why);
}

static int not_yet(const struct versions *v)
{
    return fail_with(v->why, FLO_BUSY, "this node's history of %s does not have that moment yet",
                     db_label(v->list.track.db));
}

/* A file that is missing because the history was trimmed is no damage. */
static int unless_trimmed(struct versions *v, const struct track_file *f, int rc)
{
    if (rc == FLO_CORRUPT && listing_refresh(&v->list, v->why) == FLO_OK &&
        listing_find(&v->list, f) == NULL) {
        return not_kept(v);
    }
    return rc;
}

/* ---- A walk -------------------------------------------------------------------------------- */

static void walk_free(struct walk *w)
{
    if (w != NULL) {
        replay_close(&w->replay);
        page_index_close(&w->index);
        free(w);
    }
}

static int take_record(void *walk, const struct record *rec, uint64_t offset)
{
    struct walk *w = walk;

    if (rec->txid <= w->at.position.txid) { /* the copy has it */
        return FLO_OK;
    }
    if (rec->txid == w->at.position.txid + 1 && rec->fragment == 0) {
        page_index_begin(&w->index);
    }
    return page_index_stage(&w->index, &w->replay.file, rec, offset);
}

/* Go on in the next run, if that begins where this one ends. */
static bool cross_to_next_run(struct versions *v, struct replay *r)
{
    const struct track_file *f = track_segment_from(&v->list.own, r->file.serial + 1);
    struct replay next;

    if (f == NULL || f->kind != TRACK_START) {
        return false;
    }
    if (replay_open(&next, &v->list.track, f->serial, v->why) != FLO_OK ||
        !position_equal(next.at.position, r->at.position)) {
        replay_close(&next);
        return false;
    }
    replay_close(r);
    *r = next;
    return true;
}

static int read_change(struct versions *v, struct walk *w)
{
    struct replay *r = &w->replay;
    int rc;

    do {
        r->take = take_record;
        r->data = w;
        rc = replay_next(r);
        if (r->dropped_us != 0) {
            return fail_with(v->why, FLO_STALE, "%s was dropped", db_label(v->list.track.db));
        }
    } while ((rc == FLO_STALE || rc == FLO_CORRUPT) && cross_to_next_run(v, r));

    if (rc == FLO_NOTFOUND && listing_find(&v->list, &r->file) != NULL) {
        return not_yet(v);
    }
    return rc == FLO_NOTFOUND || rc == FLO_STALE ? not_kept(v) : unless_trimmed(v, &r->file, rc);
}

/* While a parcel arrives, it has a second link in the node's directory. */
static int check_parcel(struct versions *v, const struct replay *r)
{
    const struct track_file *parcel = &r->change.parcel, *segment;
    char path[TRACK_PATH_BYTES];
    struct stat st;
    bool is_there = stat(track_path(v->list.track.dir, v->list.track.db, parcel, path), &st) == 0;

    if (is_there && (uint64_t)st.st_size == parcel->bytes) {
        return FLO_OK;
    }
    segment = listing_find(&v->list, &r->file);
    if (segment == NULL || track_note_of(&v->list.track, segment, TRACK_GAP) != NULL) {
        return not_kept(v);
    }
    if ((is_there && st.st_nlink > 1) ||
        (fstat(r->segment.in.fd, &st) == 0 && st.st_mtime > wall_us() / SECOND_US - PARCEL_WAIT_S)) {
        return not_yet(v);
    }
    return track_blame(&v->list.track, parcel, is_there ? FLO_CORRUPT : FLO_NOTFOUND, v->why);
}

/* Move on by one change. One that leads beyond last_txid stays staged. */
static int walk_step(struct versions *v, struct walk *w, uint64_t last_txid)
{
    const struct change *c = &w->replay.change;
    int rc = w->is_staged ? FLO_OK : read_change(v, w);

    w->is_staged = rc == FLO_OK;
    if (rc != FLO_OK || c->after.position.txid > last_txid) {
        return rc;
    }
    if (c->has_parcel && (rc = check_parcel(v, &w->replay)) != FLO_OK) {
        return rc;
    }
    rc = page_index_commit(&w->index, &w->replay.file, c);
    if (rc == FLO_OK) {
        w->is_staged = false;
        w->before_txid = w->at.position.txid;
        w->at = c->after;
    }
    return unless_trimmed(v, &w->replay.file, rc);
}

/* Pass over segment f, at whose beginning the walk stands, by its digest. FLO_NOTFOUND: it has to be
 * read. */
static int walk_over(struct versions *v, struct walk *w, const struct track_file *f, uint64_t txid)
{
    struct replay next;
    int rc = FLO_NOTFOUND;

    if (replay_open(&next, &v->list.track, f->serial + 1, v->why) == FLO_OK &&
        next.file.kind == TRACK_LOG && next.at.position.txid < txid) {
        rc = digest_apply(&w->index, f, w->at.position.checksum, next.at.position.checksum);
    }
    replay_close(rc == FLO_OK ? &w->replay : &next);
    if (rc == FLO_OK) {
        w->replay = next;
        w->at = next.at;
    }
    return rc;
}

static int walk_until(struct versions *v, struct walk *w, uint64_t txid)
{
    const struct track_file *f = track_segment_from(&v->list.own, w->replay.file.serial);
    int rc = FLO_OK;

    while (rc == FLO_OK && w->at.position.txid < txid && !w->is_staged) {
        if (f == NULL || f->number > w->at.position.txid) {
            rc = walk_step(v, w, txid); /* lists anew only if it fails, so f stays valid */
            continue;
        }
        if (f->number == w->at.position.txid && (rc = walk_over(v, w, f, txid)) == FLO_NOTFOUND) {
            rc = FLO_OK;
        }
        f = track_segment_from(&v->list.own, f->serial + 1);
    }
    return rc;
}

/* Open the base, and find its place in the log. */
static int walk_begin(struct versions *v, struct walk *w, const struct track_file *base)
{
    int rc = page_index_open(&w->index, &v->list.track, base, v->why);

    w->replay.segment.in.fd = -1;
    w->at = w->index.copy.head.last;
    w->before_txid = base->number;
    if (rc == FLO_OK) {
        page_index_begin(&w->index);
        rc = replay_open(&w->replay, &v->list.track, base->serial, v->why);
    }
    while (rc == FLO_OK && w->replay.at.position.txid < base->number) {
        rc = read_change(v, w);
    }
    if (rc == FLO_OK && !position_equal(w->replay.at.position, w->at.position)) {
        return track_blame(&v->list.track, base, FLO_CORRUPT, v->why);
    }
    w->at = w->replay.at;
    return rc;
}

/* ---- Choosing a base ----------------------------------------------------------------------- */

/* Replace *base by the newest one before it whose txid is not above this one. */
static bool find_earlier_base(const struct versions *v, uint64_t txid, struct track_file *base)
{
    for (size_t i = v->list.own.n; i-- > 0;) {
        const struct track_file *f = &v->list.own.files[i];

        if (track_is_base(f) && f->serial < base->serial && f->number <= txid &&
            (f->serial < v->damaged_from || f->serial > v->damaged_to)) {
            *base = *f;
            return true;
        }
    }
    return false;
}

/* Replace the walk by one to txid, from the newest usable base that is after that serial and not
 * after base_txid. */
static int walk_anew(struct versions *v, uint32_t after_serial, uint64_t base_txid, uint64_t txid)
{
    struct track_file base = {.serial = UINT32_MAX};
    int rc = not_kept(v);

    while (find_earlier_base(v, base_txid, &base) && base.serial > after_serial) {
        struct walk *w = calloc(1, sizeof *w);
        bool is_base_damaged;

        if (w == NULL) {
            return track_blame(&v->list.track, &base, FLO_NOMEM, v->why);
        }
        v->tried = base.serial > v->tried ? base.serial : v->tried;
        rc = unless_trimmed(v, &base, walk_begin(v, w, &base));
        is_base_damaged = rc == FLO_CORRUPT;
        if (rc == FLO_OK) {
            rc = walk_until(v, w, txid);
        }
        if (rc == FLO_OK && (v->walk == NULL || position_equal(w->at.position, v->walk->at.position))) {
            walk_free(v->walk);
            v->walk = w;
            return FLO_OK;
        }
        walk_free(w);
        if (!is_base_damaged) {
            break;
        }
    }
    return rc == FLO_OK || rc == FLO_STALE ? not_kept(v) : rc;
}

static int walk_first(struct versions *v, uint64_t txid)
{
    int rc = walk_anew(v, 0, txid, txid);

    return rc == FLO_NOTFOUND && listing_awaits_base(&v->list, txid) ? not_yet(v) : rc;
}

/* ---- Pages --------------------------------------------------------------------------------- */

/* After a read has failed with FLO_CORRUPT. If no other base helps, the reason stays. */
static bool change_base(struct versions *v)
{
    const struct walk *w = v->walk;
    uint32_t serial = w->index.base.serial;
    char why[MOMENT_WHY_BYTES];

    memcpy(why, v->why, sizeof why);
    if (w->index.is_copy_damaged) {
        v->damaged_to = serial > v->damaged_to ? serial : v->damaged_to;
        v->damaged_from = serial;
        serial = 0;
    }
    if (listing_refresh(&v->list, v->why) == FLO_OK &&
        walk_anew(v, serial, w->before_txid, w->at.position.txid) == FLO_OK) {
        return true;
    }
    memcpy(v->why, why, sizeof why);
    return false;
}

static int read_page(struct versions *v, enum side side, uint32_t pgno, uint8_t *page)
{
    int rc;

    do {
        rc = page_index_read(&v->walk->index, side, pgno, page);
    } while (rc == FLO_CORRUPT && change_base(v));
    return unless_trimmed(v, &v->walk->index.base, rc);
}

static int read_before(void *v, uint32_t pgno, uint8_t *page)
{
    return read_page(v, SIDE_BEFORE, pgno, page);
}

static int read_after(void *v, uint32_t pgno, uint8_t *page)
{
    return read_page(v, SIDE_AFTER, pgno, page);
}

static struct page_source source_of(struct versions *v, enum side side)
{
    const struct page_index *x = &v->walk->index;

    return (struct page_source){side == SIDE_BEFORE ? read_before : read_after, v, x->page_size,
                                x->n_pages[side]};
}

/* ---- The interface ------------------------------------------------------------------------- */

static int open_like(struct versions **out, const struct versions *model, uint64_t txid)
{
    struct versions *v = malloc(sizeof *v);
    int rc;

    if (v == NULL) {
        return fail_with(model->why, FLO_NOMEM, "%s", flo_strerror(FLO_NOMEM));
    }
    *v = *model;
    buf_init(&v->written, SIZE_MAX);
    rc = listing_refresh(&v->list, v->why);
    if (rc == FLO_OK) {
        rc = walk_first(v, txid);
    }
    if (rc != FLO_OK && !(rc == FLO_BUSY && txid == 0)) {
        versions_close(v);
        return rc;
    }
    *out = v;
    return FLO_OK;
}

int versions_open(struct versions **out, const char *dir, const char *db, uint64_t life,
                  uint64_t txid, char *why)
{
    struct versions v = {.list = {.track = {.dir = dir, .db = db}, .life = life}, .why = why};

    return open_like(out, &v, txid);
}

int versions_open_in(struct versions **out, const char *dir, const char *db, uint32_t serial,
                     uint64_t txid, char *why)
{
    struct versions v = {.list = {.track = {.dir = dir, .db = db}, .last_serial = serial}, .why = why};

    return open_like(out, &v, txid);
}

void versions_close(struct versions *v)
{
    if (v != NULL) {
        walk_free(v->walk);
        track_close(&v->list.track);
        buf_close(&v->written);
        free(v);
    }
}

struct moment versions_moment(const struct versions *v)
{
    return v->walk != NULL ? v->walk->at : (struct moment){0};
}

struct page_source versions_source(struct versions *v)
{
    return v->walk != NULL ? source_of(v, SIDE_AFTER) : (struct page_source){0};
}

int versions_next(struct versions *v, struct versions_step *out)
{
    uint64_t txid = versions_moment(v).position.txid;
    struct track_file base = {.serial = UINT32_MAX};
    struct buf spare = v->written;
    int rc = listing_refresh(&v->list, v->why);

    if (rc == FLO_OK && v->walk == NULL) {
        rc = walk_first(v, 0);
    } else if (rc == FLO_OK && find_earlier_base(v, txid, &base) && base.serial > v->tried) {
        (void)walk_anew(v, v->tried, txid, txid); /* if it fails, the present walk goes on */
    }
    if (rc == FLO_OK) {
        rc = walk_step(v, v->walk, UINT64_MAX);
    }
    if (rc != FLO_OK) {
        return rc;
    }
    v->written = v->walk->index.written;
    v->walk->index.written = spare;
    *out = (struct versions_step){.change = v->walk->replay.change,
                                  .before = source_of(v, SIDE_BEFORE),
                                  .after = source_of(v, SIDE_AFTER),
                                  .written = (const void *)v->written.data,
                                  .n_written = v->written.len / sizeof *out->written};
    return FLO_OK;
}
