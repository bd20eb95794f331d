/* Which moments a track has, and its transactions around one of them; see rewind.h. */
#include <string.h>

#include "core/error.h"
#include "history/rewind.h"

/* A damaged file ends what can be told; it is named when somebody asks for its moments. */
static int ignore_end(int rc)
{
    return rc == FLO_NOTFOUND || rc == FLO_STALE || rc == FLO_CORRUPT ? FLO_OK : rc;
}

static int add_stretch(const struct track *t, const struct track_file *base,
                       const struct track_file *last, struct overview *o, char *why)
{
    struct stretch s = {.from = {{base->number, 0}, base->time_us}};
    struct replay r;
    int rc = replay_open(&r, t, last->serial, why);

    while (rc == FLO_OK) {
        rc = replay_next(&r);
    }
    s.to = r.at.position.txid > base->number ? r.at : s.from;
    s.dropped_us = r.dropped_us;
    replay_close(&r);
    if (o->n_stretches == REWIND_STRETCHES_MAX) {
        memmove(o->stretches, o->stretches + 1, --o->n_stretches * sizeof s);
    }
    o->stretches[o->n_stretches++] = s;
    return ignore_end(rc);
}

static int list_stretches(const struct track *t, struct overview *o, char *why)
{
    const struct track_file *base = NULL, *last = NULL;
    int rc = FLO_OK;

    for (size_t i = 0; i <= t->n && rc == FLO_OK; i++) {
        const struct track_file *f = i < t->n ? &t->files[i] : NULL;

        if (f == NULL || f->kind == TRACK_START) {
            rc = base != NULL && last != NULL ? add_stretch(t, base, last, o, why) : FLO_OK;
            base = NULL;
        }
        if (f != NULL) {
            base = base == NULL && track_is_base(f) ? f : base;
            last = track_is_segment(f) ? f : last;
            o->bytes += f->bytes;
        }
    }
    return rc;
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
        const struct track_file *before = track_segment_from(t, f->serial - 1);

        rc = read_changes(t, f->serial, txid, n_changes, out, why);
        f = f->kind == TRACK_LOG && before != f ? before : NULL;
    }
    return rc;
}
