/* Finding and building a moment; see rewind.h. */
#include "history/rewind.h"

#include <inttypes.h>
#include <string.h>

#include "core/error.h"

static int not_kept(const struct track *t, char *why)
{
    return fail_with(why, FLO_NOTFOUND, "this node's history of %s does not have that moment",
                     db_label(t->db));
}

static struct spot spot_of(const struct replay *r)
{
    return (struct spot){r->at, r->file.serial};
}

/* ---- Finding ------------------------------------------------------------------------------- */

/* Does the run after this one begin where this one has ended? */
static bool nothing_happened(const struct replay *r)
{
    const struct track_file *next = track_segment_from(r->track, r->file.serial + 1);
    char unused[MOMENT_WHY_BYTES];
    struct replay after;
    bool same = replay_open(&after, r->track, next->serial, unused) == FLO_OK &&
                position_equal(after.at.position, r->at.position);

    replay_close(&after);
    return same;
}

/* Has the last segment lost the end of a frame? Beyond newest_txid it may be being written. */
static bool is_cut_short(const struct replay *r, int rc, uint64_t newest_txid)
{
    return rc == FLO_NOTFOUND && r->segment.in.offset < r->file.bytes &&
           r->at.position.txid < newest_txid;
}

/* The log has ended with rc, before the time. Was the database still like this then? */
static int judge_end(const struct replay *r, int rc, int64_t time_us, uint64_t newest_txid)
{
    char text[MOMENT_TIME_BYTES];

    if (rc == FLO_STALE && r->dropped_us != 0) {
        return time_us < r->dropped_us
                   ? FLO_OK
                   : fail_with(r->why, FLO_NOTFOUND, "%s was dropped at %s", db_label(r->track->db),
                               moment_time(r->dropped_us, text));
    }
    if (is_cut_short(r, rc, newest_txid)) {
        return track_blame(r->track, &r->file, FLO_CORRUPT, r->why);
    }
    if (rc == FLO_STALE || rc == FLO_NOTFOUND) {
        bool holds = rc == FLO_STALE ? nothing_happened(r) : r->at.position.txid >= newest_txid;

        return holds ? FLO_OK : not_kept(r->track, r->why);
    }
    return rc;
}

static int find_time(const struct track *t, int64_t time_us, uint64_t newest_txid, struct spot *out,
                     char *why)
{
    const struct track_file *from = NULL;
    struct replay r;
    int rc;

    for (size_t i = 0; i < t->n; i++) {
        from = track_is_segment(&t->files[i]) && t->files[i].time_us <= time_us ? &t->files[i]
                                                                                : from;
    }
    if (from == NULL) {
        return not_kept(t, why);
    }
    rc = replay_open(&r, t, from->serial, why);
    *out = (struct spot){{{from->number, 0}, from->time_us}, from->serial};
    while (rc == FLO_OK && r.at.time_us <= time_us) {
        *out = spot_of(&r);
        rc = replay_next(&r);
    }
    rc = judge_end(&r, rc, time_us, newest_txid);
    replay_close(&r);
    return rc;
}

static int find_txid_from(const struct track *t, const struct track_file *from, uint64_t txid,
                          uint64_t newest_txid, struct spot *out, char *why)
{
    struct replay r;
    int rc = replay_open(&r, t, from->serial, why);

    *out = (struct spot){{{from->number, 0}, from->time_us}, from->serial};
    while (rc == FLO_OK && r.at.position.txid <= txid) {
        *out = spot_of(&r);
        if (r.at.position.txid == txid) {
            break;
        }
        rc = replay_next(&r);
    }
    if (rc == FLO_OK && r.at.position.txid > txid) {
        rc = fail_with(why, FLO_INVALID,
                       "transactions %" PRIu64 " to %" PRIu64 " were committed "
                       "together, so the database never was as after %" PRIu64
                       " alone: take %" PRIu64 " or %" PRIu64,
                       out->moment.position.txid + 1, r.at.position.txid, txid,
                       out->moment.position.txid, r.at.position.txid);
    } else if (is_cut_short(&r, rc, newest_txid)) {
        rc = track_blame(t, &r.file, FLO_CORRUPT, why);
    } else if (rc == FLO_NOTFOUND || rc == FLO_STALE) {
        rc = not_kept(t, why);
    }
    replay_close(&r);
    return rc;
}

/* Each database of this name has counted from 1. The newest one that got so far is meant. */
static int find_txid(const struct track *t, uint64_t txid, uint64_t newest_txid, struct spot *out,
                     char *why)
{
    bool is_tried = false; /* the run that is being gone through */

    for (size_t i = t->n; i-- > 0;) {
        const struct track_file *f = &t->files[i];

        if (track_is_segment(f) && f->number <= txid && !is_tried) {
            struct spot s;
            int rc = find_txid_from(t, f, txid, newest_txid, &s, why);

            if (rc == FLO_CORRUPT && f->kind == TRACK_LOG && f->number == txid) {
                continue; /* the segment before it ends with that transaction */
            }
            *out = rc != FLO_NOTFOUND || out->serial == 0 ? s : *out;
            if (rc != FLO_NOTFOUND) {
                return rc;
            }
            is_tried = true;
        }
        is_tried = is_tried && f->kind != TRACK_START;
    }
    return not_kept(t, why);
}

int rewind_find(const struct track *t, struct moment_wanted w, uint64_t newest_txid,
                struct spot *out, char *why)
{
    *out = (struct spot){0};
    return w.by_txid ? find_txid(t, w.txid, newest_txid, out, why)
                     : find_time(t, w.time_us, newest_txid, out, why);
}

/* ---- Building ------------------------------------------------------------------------------ */

/* *reached: the last moment that the draft was at, if the base could be used. */
static int build_on(const struct track *t, const struct track_file *base, const struct spot *s,
                    struct draft *d, struct spot *reached, char *why)
{
    struct replay r;
    int rc = draft_clear(d);

    if (rc != FLO_OK) {
        return track_blame(t, base, rc, why);
    }
    rc = replay_from_base(&r, t, base, d, false, why);
    if (rc == FLO_OK) {
        rc = replay_until(&r, d, s->moment.position);
        *reached = (struct spot){d->at, r.file.serial};
    }
    replay_close(&r);
    return rc == FLO_BUSY ? FLO_CORRUPT : rc;
}

/* If a copy is damaged, the one before it will do, with more of the log. */
static int build(const struct track *t, const struct spot *s, struct draft *d, struct spot *reached,
                 char *why)
{
    uint32_t run = track_run_of(t, s->serial);
    const struct track_file *base = track_base_for(t, s->serial, s->moment.position.txid);
    int rc = not_kept(t, why);

    *reached = (struct spot){0};
    while (base != NULL) {
        rc = build_on(t, base, s, d, reached, why);
        if (rc != FLO_CORRUPT || reached->serial != 0 || base->serial <= run) {
            break;
        }
        base = track_base_for(t, base->serial - 1, s->moment.position.txid);
    }
    return rc;
}

int rewind_build(const struct track *t, const struct spot *s, struct draft *d, char *why)
{
    struct spot reached;

    return build(t, s, d, &reached, why);
}

/* ---- Offering ------------------------------------------------------------------------------ */

static bool is_after(const struct track *t, const struct track_file *base, const struct spot *s)
{
    return s->serial == 0 || track_run_of(t, base->serial) > s->serial ||
           (base->serial >= track_run_of(t, s->serial) && base->number > s->moment.position.txid);
}

static void offer(char *why, const char *which, const struct moment *m)
{
    char text[MOMENT_TIME_BYTES];

    add_reason(why, FLO_OK, "; the nearest whole moment %s it is transaction %" PRIu64 " (%s)",
               which, m->position.txid, moment_time(m->time_us, text));
}

/* The first moment that a base gives; false: it is damaged. */
static bool try_base(const struct track *t, const struct track_file *base, struct draft *d,
                     struct moment *m)
{
    char unused[MOMENT_WHY_BYTES];
    struct replay r;
    int rc;

    *m = (struct moment){{base->number, 0}, base->time_us};
    if (base->kind == TRACK_COPY && (d == NULL || draft_clear(d) != FLO_OK)) {
        return d == NULL;
    }
    if (base->kind == TRACK_COPY) {
        rc = replay_from_base(&r, t, base, d, false, unused);
    } else {
        rc = replay_open(&r, t, base->serial, unused);
        rc = rc == FLO_OK ? replay_next(&r) : rc;
    }
    *m = r.at;
    replay_close(&r);
    return rc == FLO_OK;
}

void rewind_offer(const struct track *t, const struct spot *before, struct draft *d, char *why)
{
    char unused[MOMENT_WHY_BYTES];
    struct spot reached = {0};
    struct moment after;

    if (before->serial != 0 && d != NULL) {
        build(t, before, d, &reached, unused);
    } else if (before->serial != 0 &&
               track_base_for(t, before->serial, before->moment.position.txid) != NULL) {
        reached = *before;
    }
    if (reached.serial != 0) {
        offer(why, "before", &reached.moment);
    }
    for (size_t i = 0; i < t->n; i++) {
        const struct track_file *base = &t->files[i];

        if (track_is_base(base) && is_after(t, base, before) && try_base(t, base, d, &after)) {
            offer(why, "after", &after);
            return;
        }
    }
}

/* ---- Earlier databases of the name --------------------------------------------------------- */

/* A node that has missed the drop cannot tell a new database from a gap. So only the last run is
 * certain to be of today's database. */
void rewind_keep_last_run(struct track *t)
{
    uint32_t run = track_run_of(t, UINT32_MAX);
    size_t n = 0;

    while (n < t->n && t->files[n].serial < run) {
        n++;
    }
    if (n > 0) {
        t->n -= n;
        memmove(t->files, t->files + n, t->n * sizeof *t->files);
    }
}
