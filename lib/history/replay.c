/* See replay.h. */
#include "lib/history/replay.h"

#include <errno.h>
#include <inttypes.h>
#include <string.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "lib/format/parcel.h"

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

    if (f == NULL || track_begins_run(f)) {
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

/* Decodes the next unread record, which has *n bytes. */
static bool peek_record(const struct replay *r, struct record *rec, size_t *n)
{
    struct cursor c = r->unread;
    const void *bytes;

    return entry_next(&c, &bytes, n) == FLO_OK && record_decode(bytes, *n, rec) == FLO_OK &&
           rec->kind == RECORD_TRANSACTION;
}

/* Adds that record to the change. */
static int keep_record(struct replay *r, const struct record *rec, size_t n)
{
    const uint8_t *bytes = cursor_bytes(&r->unread, n);
    uint64_t images_offset = r->segment.in.offset - r->unread.n - rec->author.len - rec->images.len;
    int rc = r->take != NULL ? r->take(r->data, rec, images_offset) : buf_append(&r->records, bytes, n);

    r->change.n_images += rec->n_images;
    r->change.bytes += n + rec->parcel_bytes;
    return rc == FLO_OK ? rc : blame(r, rc);
}

/* Adds the records without pages that follow in an older release's group. */
static int take_rest_of_group(struct replay *r)
{
    struct position *after = &r->change.after.position;
    int rc = FLO_OK;

    while (rc == FLO_OK && r->unread.n > 0) {
        struct record rec;
        size_t n;

        if (!peek_record(r, &rec, &n)) {
            return blame(r, FLO_CORRUPT);
        }
        if (rec.n_images > 0 || rec.parcel_bytes != 0) {
            break;
        }
        if (rec.txid != after->txid + 1 || rec.after != after->checksum) {
            return blame(r, FLO_CORRUPT);
        }
        after->txid = rec.txid;
        rc = keep_record(r, &rec, n);
    }
    return rc;
}

/* FLO_BUSY: more of the transaction follows. One whose rest never came begins again. */
static int take_record(struct replay *r)
{
    struct record rec;
    size_t n;
    int rc;

    if (!peek_record(r, &rec, &n) || rec.txid != r->at.position.txid + 1 ||
        rec.before != r->at.position.checksum ||
        (rec.fragment != 0 && rec.fragment != r->next_fragment)) {
        return blame(r, FLO_CORRUPT);
    }
    if (rec.fragment == 0) {
        r->records.len = 0;
        r->change = (struct change){.before = r->at};
    }
    rc = keep_record(r, &rec, n);
    if (rc != FLO_OK) {
        return rc;
    }
    r->next_fragment = record_is_last(&rec) ? 0 : rec.fragment + 1;
    if (!record_is_last(&rec)) {
        return FLO_BUSY;
    }
    r->change.after = (struct moment){{rec.txid, rec.after}, r->frame_us};
    r->change.n_pages = rec.n_pages;
    r->change.origin = rec.origin;
    r->change.author = author_decode(rec.author);
    r->change.has_parcel = rec.parcel_bytes != 0;
    r->change.parcel = (struct track_file){.serial = r->file.serial,
                                           .kind = TRACK_PARCEL,
                                           .number = rec.commit_id,
                                           .bytes = rec.parcel_bytes};
    r->change.is_part = commit_id_is_part(rec.commit_id);
    rc = take_rest_of_group(r);
    if (rc == FLO_OK) {
        r->at = r->change.after;
    }
    return rc;
}

/* Reads on until there are unread records. */
static int find_records(struct replay *r)
{
    while (r->unread.n == 0 && r->dropped_us == 0) {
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
        } else {
            r->unread = cursor_of(f.records.data, f.records.len);
            r->frame_us = f.time_us;
        }
    }
    return r->dropped_us == 0 ? FLO_OK : FLO_STALE;
}

int replay_next(struct replay *r)
{
    int rc;

    do {
        rc = find_records(r);
        if (rc == FLO_OK) {
            rc = take_record(r);
        }
    } while (rc == FLO_BUSY);
    return rc;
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
        return add_reason(r->why, FLO_BUSY, " or incomplete: this node may have missed that transaction, so ask another one");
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
    int fd = -1, rc = replay_open(r, t, base->serial, why);

    if (rc != FLO_OK) {
        return rc;
    }
    if (base->kind == TRACK_COPY) {
        rc = track_open_file(t, base, &fd);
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
