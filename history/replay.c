/* See replay.h. */
#include "history/replay.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <string.h>
#include <unistd.h>

#include "core/error.h"
#include "core/parcel.h"

#define RECORDS_MAX (1u << 30) /* a transaction has no more in raft's log */

int track_blame(const struct track *t, const struct track_file *f, int rc, char *why)
{
    char path[TRACK_PATH_BYTES];
    const char *name = track_path(t->dir, t->db, f, path) + strlen(t->dir) + 1;

    switch (rc) {
        case FLO_CORRUPT:
        case FLO_VERSION:
            return fail_with(why, FLO_CORRUPT, "%s is damaged", name);
        case FLO_NOTFOUND:
            return fail_with(why, FLO_CORRUPT, "%s is missing", name);
        case FLO_IO:
            return fail_with(why, rc, "%s cannot be read or copied: %s", name, strerror(errno));
        case FLO_FULL:
        case FLO_TOOBIG:
            return fail_with(why, FLO_FULL,
                             "this node's disk has no room for a copy of %s: free "
                             "some space, or ask another node",
                             db_label(t->db));
        default:
            return fail_with(why, rc, "%s", flo_strerror(rc));
    }
}

static int blame(const struct replay *r, int rc)
{
    return track_blame(r->track, &r->file, rc, r->why);
}

/* ---- Segments ------------------------------------------------------------------------------ */

static int segment_is_missing(const struct replay *r, uint32_t serial)
{
    char folder[TRACK_FOLDER_BYTES];

    track_folder(r->track->db, folder);
    return fail_with(r->why, FLO_CORRUPT, TRACKS_DIRECTORY "/%s/%08" PRIx32 "-*.log is missing",
                     folder, serial);
}

static int open_segment(const struct replay *r, const struct track_file *f, struct segment *s)
{
    char path[TRACK_PATH_BYTES];
    int rc = segment_open(s, track_path(r->track->dir, r->track->db, f, path));

    return rc == FLO_OK ? rc : track_blame(r->track, f, rc, r->why);
}

int replay_open(struct replay *r, const struct track *t, uint32_t serial, char *why)
{
    const struct track_file *f = track_segment_from(t, serial);
    int rc;

    *r = (struct replay){.track = t, .segment.in.fd = -1, .why = why};
    buf_init(&r->records, RECORDS_MAX);
    if (f == NULL || f->serial != serial) {
        return segment_is_missing(r, serial);
    }
    r->file = *f;
    rc = open_segment(r, f, &r->segment);
    r->at = r->segment.start;
    return rc;
}

void replay_close(struct replay *r)
{
    segment_close(&r->segment);
    buf_close(&r->records);
}

static int next_segment(struct replay *r)
{
    const struct track_file *f = track_segment_from(r->track, r->file.serial + 1);
    struct segment next;
    int rc;

    if (f == NULL || f->kind == TRACK_START) {
        return f == NULL ? FLO_NOTFOUND : FLO_STALE;
    }
    rc = open_segment(r, f, &next);
    if (rc != FLO_OK) {
        return rc;
    }
    if (!position_equal(next.start.position, r->at.position)) {
        segment_close(&next);
        return f->serial > r->file.serial + 1 ? segment_is_missing(r, r->file.serial + 1)
                                              : blame(r, FLO_CORRUPT);
    }
    segment_close(&r->segment);
    r->segment = next;
    r->file = *f;
    return FLO_OK;
}

/* ---- Changes ------------------------------------------------------------------------------- */

/* FLO_BUSY: more of the transaction follows. One whose rest never came begins again. */
static int take_frame(struct replay *r, const struct segment_frame *f)
{
    const struct record *first = &f->first, *last = &f->last;
    int rc;

    if (first->kind != RECORD_TRANSACTION || last->kind != RECORD_TRANSACTION ||
        first->txid != r->at.position.txid + 1 || first->before != r->at.position.checksum ||
        last->txid < first->txid || (first->fragment != 0 && first->fragment != r->next_fragment)) {
        return blame(r, FLO_CORRUPT);
    }
    if (first->fragment == 0) {
        r->records.len = 0;
        r->change = (struct change){.before = r->at};
    }
    rc = buf_append(&r->records, f->records.data, f->records.len);
    if (rc != FLO_OK) {
        return blame(r, rc);
    }
    r->change.n_images += first->n_images;
    r->change.bytes += f->entry.len + first->parcel_bytes;
    r->next_fragment = record_is_last(last) ? 0 : first->fragment + 1;
    if (!record_is_last(last)) {
        return FLO_BUSY;
    }
    r->at = r->change.after = (struct moment){{last->txid, last->after}, f->time_us};
    r->change.n_pages = last->n_pages;
    r->change.origin = first->origin;
    r->change.has_parcel = first->parcel_bytes != 0;
    r->change.parcel = (struct track_file){.serial = r->file.serial,
                                           .kind = TRACK_PARCEL,
                                           .number = first->commit_id,
                                           .bytes = first->parcel_bytes};
    r->change.is_part = commit_id_is_part(last->commit_id);
    return FLO_OK;
}

int replay_next(struct replay *r)
{
    while (r->dropped_us == 0) {
        struct segment_frame f;
        int rc = segment_next(&r->segment, &f);

        if (rc == FLO_NOTFOUND || rc == FLO_CORRUPT) {
            int next = next_segment(r); /* after a crash, it has again what this one has lost */

            if (next != FLO_OK) {
                return rc == FLO_CORRUPT && next != FLO_IO ? blame(r, rc) : next;
            }
        } else if (rc != FLO_OK) {
            return blame(r, rc);
        } else if (f.first.kind == RECORD_DROP) {
            r->dropped_us = f.time_us > 0 ? f.time_us : 1;
        } else if ((rc = take_frame(r, &f)) != FLO_BUSY) {
            return rc;
        }
    }
    return FLO_STALE;
}

/* ---- Applying ------------------------------------------------------------------------------ */

static int apply_parcel(struct replay *r, const struct record *name, struct draft *d)
{
    const struct track_file f = r->change.parcel;
    char path[TRACK_PATH_BYTES];
    struct parcel_reader p;
    struct record rec;
    int rc = parcel_open_file(&p, track_path(r->track->dir, r->track->db, &f, path), name);

    if (rc == FLO_NOTFOUND) {
        parcel_reader_close(&p);
        track_blame(r->track, &f, rc, r->why);
        return add_reason(r->why, FLO_BUSY, " or incomplete");
    }
    while (rc == FLO_OK && (rc = parcel_next(&p, &rec)) == FLO_OK) {
        rc = draft_apply_record(d, &rec);
    }
    parcel_reader_close(&p);
    return rc == FLO_NOTFOUND ? FLO_OK : track_blame(r->track, &f, rc, r->why);
}

int replay_apply(struct replay *r, struct draft *d)
{
    struct cursor c = cursor_of(r->records.data, r->records.len);
    int rc = FLO_OK;

    while (rc == FLO_OK && c.n > 0) {
        struct record rec;
        const void *bytes;
        size_t n;

        rc = entry_next(&c, &bytes, &n);
        rc = rc == FLO_OK ? record_decode(bytes, n, &rec) : rc;
        rc = rc == FLO_OK && rec.kind != RECORD_TRANSACTION ? FLO_CORRUPT : rc;
        if (rc == FLO_OK && rec.parcel_bytes != 0 && (rc = apply_parcel(r, &rec, d)) != FLO_OK) {
            return rc;
        }
        rc = rc == FLO_OK ? draft_apply_record(d, &rec) : rc;
    }
    rc = rc == FLO_OK ? draft_arrive(d, r->change.n_pages, r->change.after) : rc;
    return rc == FLO_OK ? rc : blame(r, rc);
}

/* d NULL: only read. */
int replay_until(struct replay *r, struct draft *d, struct position p)
{
    int rc = FLO_OK;

    while (rc == FLO_OK && r->at.position.txid < p.txid) {
        rc = replay_next(r);
        rc = rc == FLO_OK && d != NULL ? replay_apply(r, d) : rc;
    }
    if (rc == FLO_NOTFOUND || rc == FLO_STALE ||
        (rc == FLO_OK && !position_equal(r->at.position, p))) {
        return blame(r, FLO_CORRUPT);
    }
    return rc;
}

int replay_from_base(struct replay *r, const struct track *t, const struct track_file *base,
                     struct draft *d, bool leans, char *why)
{
    char path[TRACK_PATH_BYTES];
    int fd = -1, rc = replay_open(r, t, base->serial, why);

    if (rc != FLO_OK) {
        return rc;
    }
    if (base->kind == TRACK_COPY) {
        fd = open(track_path(t->dir, t->db, base, path), O_RDONLY | O_NOFOLLOW | O_CLOEXEC);
        rc = fd >= 0 ? FLO_OK : errno == ENOENT ? FLO_NOTFOUND : FLO_IO;
    }
    if (rc == FLO_OK && leans) {
        rc = draft_lean_on(d, fd);
    } else if (fd >= 0) {
        rc = draft_apply_ltx(d, fd);
        close(fd);
    }
    if (rc != FLO_OK || d->at.position.txid != base->number) {
        return track_blame(t, base, rc != FLO_OK ? rc : FLO_CORRUPT, why);
    }
    rc = replay_until(r, NULL, d->at.position);
    d->at.time_us = r->at.time_us; /* the copy may have a later one */
    return rc;
}
