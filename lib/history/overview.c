/* Which moments a track has, and its transactions around one of them; see rewind.h. */
#include <string.h>

#include "lib/base/error.h"
#include "lib/history/rewind.h"

#define READ_BYTES (64u << 20) /* of the newest segments; of older ones, only some are read */

/* A damaged file ends what can be told; it is named when somebody asks for its moments. */
static int ignore_end(int rc)
{
    return rc == FLO_NOTFOUND || rc == FLO_STALE || rc == FLO_CORRUPT ? FLO_OK : rc;
}

static bool has_file(const struct track *t, const struct track_file *wanted)
{
    for (size_t i = 0; i < t->n; i++) {
        const struct track_file *f = &t->files[i];

        if (f->serial == wanted->serial && f->kind == wanted->kind && f->number == wanted->number) {
            return f->bytes == wanted->bytes;
        }
    }
    return false;
}

/* The next segment to read, from this one on. The recorder answers a missing parcel with a copy, so
 * old segments are read only just before a copy or the end of their run. */
static uint32_t worth_reading(const struct track *t, uint32_t serial)
{
    uint32_t last = serial;
    uint64_t bytes = 0;
    size_t n_old = t->n;

    for (; n_old > 0 && bytes < READ_BYTES; n_old--) {
        bytes += track_is_segment(&t->files[n_old - 1]) ? t->files[n_old - 1].bytes : 0;
    }
    for (size_t i = 0; i < n_old; i++) {
        const struct track_file *f = &t->files[i];

        if (f->serial > serial && (f->kind == TRACK_START || f->kind == TRACK_COPY)) {
            break;
        }
        last += f->kind == TRACK_LOG && f->serial == last + 1;
    }
    return last > serial + 2 ? last - 2 : serial;
}

/* The moments that can be built on this base. FLO_CORRUPT: there are none. */
static int read_stretch(const struct track *t, const struct track_file *base, struct stretch *s,
                        char *why)
{
    uint32_t serial = base->serial;
    struct replay r;
    int rc = replay_open(&r, t, serial, why);

    while (rc == FLO_OK && r.at.position.txid < base->number) {
        rc = replay_next(&r);
    }
    if (rc != FLO_OK) {
        replay_close(&r);
        return ignore_end(rc) == FLO_OK ? FLO_CORRUPT : rc;
    }
    s->from = r.at;
    do {
        s->to = r.at;
        if (r.file.serial > serial && (serial = worth_reading(t, r.file.serial)) > r.file.serial) {
            replay_close(&r);
            rc = replay_open(&r, t, serial, why);
        } else {
            rc = replay_next(&r);
        }
        if (rc == FLO_OK && r.change.has_parcel && !has_file(t, &r.change.parcel)) {
            rc = FLO_CORRUPT;
        }
    } while (rc == FLO_OK);
    s->dropped_us = r.dropped_us;
    replay_close(&r);
    return ignore_end(rc);
}

static int list_stretches(const struct track *t, struct overview *o, char *why)
{
    uint64_t next_txid = 0; /* the first one of this run that no stretch has */

    for (size_t i = 0; i < t->n; i++) {
        const struct track_file *f = &t->files[i];
        struct stretch s = {0};
        int rc;

        o->bytes += f->bytes;
        if (track_begins_run(f)) {
            next_txid = 0;
        }
        if (!track_is_base(f) || f->number < next_txid ||
            (rc = read_stretch(t, f, &s, why)) == FLO_CORRUPT) {
            continue;
        }
        if (rc != FLO_OK) {
            return rc;
        }
        if (o->n_stretches == REWIND_STRETCHES_MAX) {
            memmove(o->stretches, o->stretches + 1, --o->n_stretches * sizeof s);
        }
        o->stretches[o->n_stretches++] = s;
        next_txid = s.to.position.txid + 1;
    }
    return FLO_OK;
}

/* Fills o->changes with the last n of those from that segment on, up to n / 2 behind that txid. */
static int read_changes(const struct track *t, uint32_t serial, uint64_t txid, unsigned n,
                        struct overview *o, char *why)
{
    struct change ring[REWIND_CHANGES_MAX];
    uint64_t seen = 0;
    unsigned behind = 0;
    struct replay r;
    int rc = replay_open(&r, t, serial, why);

    while (rc == FLO_OK && (rc = replay_next(&r)) == FLO_OK &&
           (r.at.position.txid <= txid || ++behind <= n / 2)) {
        ring[seen++ % n] = r.change;
    }
    replay_close(&r);
    o->n_changes = seen < n ? (unsigned)seen : n;
    for (unsigned i = 0; i < o->n_changes; i++) {
        o->changes[i] = ring[(seen - o->n_changes + i) % n];
    }
    return ignore_end(rc);
}

int rewind_overview(const struct track *t, const struct spot *around, unsigned n_changes,
                    struct overview *out, char *why)
{
    const struct track_file *f = around != NULL ? track_segment_from(t, around->serial)
                                                : track_last_segment(t);
    uint64_t txid = around != NULL ? around->moment.position.txid : UINT64_MAX;
    int rc;

    out->n_stretches = out->n_changes = 0;
    out->bytes = 0;
    rc = list_stretches(t, out, why);
    /* A segment may have only a few. Then the reading begins with the one before. */
    while (rc == FLO_OK && f != NULL && out->n_changes < n_changes) {
        rc = read_changes(t, f->serial, txid, n_changes, out, why);
        f = track_begins_run(f) ? NULL : track_segment_before(t, f->serial);
    }
    return rc;
}
