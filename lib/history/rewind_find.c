/* Finding a moment in a track, by its txid or by a time; see rewind.h. */
#include <inttypes.h>
#include <stdlib.h>

#include "lib/base/error.h"
#include "lib/history/era.h"
#include "lib/history/rewind.h"

int rewind_not_kept(const struct track *t, char *why)
{
    return fail_with(why, FLO_NOTFOUND, "this node's history of %s does not have that moment",
                     db_label(t->db));
}

static struct spot spot_of(const struct replay *r)
{
    return (struct spot){.moment = r->at, .serial = r->file.serial};
}

/* Has the last segment lost the end of a frame? Beyond newest_txid it may be being written. */
static bool is_cut_short(const struct replay *r, int rc, uint64_t newest_txid)
{
    return rc == FLO_NOTFOUND && r->segment.in.offset < r->file.bytes &&
           r->at.position.txid < newest_txid;
}

/* ---- By txid ------------------------------------------------------------------------------- */

static int find_txid_from(const struct track *t, const struct track_file *from, uint64_t txid,
                          uint64_t newest_txid, struct spot *out, char *why)
{
    struct replay r;
    int rc = replay_open(&r, t, from->serial, why);

    *out = (struct spot){.moment = {{from->number, 0}, from->time_us}, .serial = from->serial};
    while (rc == FLO_OK && r.at.position.txid <= txid) {
        *out = spot_of(&r);
        if (r.at.position.txid == txid) {
            break;
        }
        rc = replay_next(&r);
    }
    if (rc == FLO_OK && r.at.position.txid > txid) {
        rc = fail_with(why, FLO_INVALID,
                       "transactions %" PRIu64 " to %" PRIu64 " were committed together, so there "
                       "is no separate state after %" PRIu64 ": use %" PRIu64 " or %" PRIu64,
                       out->moment.position.txid + 1, r.at.position.txid, txid,
                       out->moment.position.txid, r.at.position.txid);
    } else if (is_cut_short(&r, rc, newest_txid)) {
        rc = track_blame(t, &r.file, FLO_CORRUPT, why);
    } else if (rc == FLO_NOTFOUND || rc == FLO_STALE) {
        rc = rewind_not_kept(t, why);
    }
    replay_close(&r);
    return rc;
}

/* Each life of a name counts from 1, so only the last one is searched. */
static int find_txid(const struct track *all, uint64_t txid, uint64_t newest_txid, struct spot *out,
                     char *why)
{
    struct track t = track_of_life(all, track_last_life(all));
    int rc = rewind_not_kept(all, why);

    for (size_t i = t.n; i-- > 0;) {
        const struct track_file *f = &t.files[i];

        /* A joined start does not have the true time of the transaction before it. */
        if (!track_is_segment(f) || f->number > txid || (f->is_joined && f->number == txid && i > 0)) {
            continue;
        }
        rc = find_txid_from(&t, f, txid, newest_txid, out, why);
        /* If it begins with that transaction, the segment before it may end with it. */
        if (f->number < txid || (rc != FLO_CORRUPT && track_base_for(&t, f->serial, txid) != NULL)) {
            break;
        }
    }
    return rc;
}

/* ---- By time ------------------------------------------------------------------------------- */

struct search
{
    const struct track *track;
    uint64_t newest_txid;
    struct era *eras; /* owned; the place of each is the serial of its first segment */
    size_t n;
    int64_t next_us; /* of the change after the last one that was found, in its era; 0: none */
};

/* The era ends where this segment does. Damage is reported when a moment needs the file. */
static void read_to_end(const struct track *t, uint32_t serial, struct era *e)
{
    char unused[MOMENT_WHY_BYTES];
    struct replay r;
    int rc = replay_open(&r, t, serial, unused);

    while (rc == FLO_OK && (rc = replay_next(&r)) == FLO_OK) {
        e->to_txid = r.at.position.txid;
        e->to_us = r.at.time_us;
    }
    if (r.dropped_us != 0) {
        e->to_us = r.dropped_us;
    }
    replay_close(&r);
}

static void list_eras(struct search *s)
{
    const struct track *t = s->track;
    struct era *e = NULL;
    uint32_t serial = 0;

    for (const struct track_file *f = t->files; f < t->files + t->n; f++) {
        const struct track_file *jump = track_note_of(t, f, TRACK_JUMP);

        if (!track_is_segment(f)) {
            continue;
        }
        if (e != NULL && track_begins_run(f)) {
            read_to_end(t, serial, e);
        } else if (e != NULL && f->number > e->to_txid) {
            e->to_txid = f->number;
            e->to_us = f->time_us;
        }
        if (e == NULL || track_begins_run(f) || jump != NULL) {
            e = &s->eras[s->n++];
            e->from_txid = e->to_txid = f->number;
            e->from_us = e->to_us = jump != NULL ? jump->time_us : f->time_us;
            e->step_us = jump != NULL ? (int64_t)jump->number : STEP_UNKNOWN;
            e->place = f->serial;
        }
        serial = f->serial;
    }
    if (e != NULL) {
        read_to_end(t, serial, e);
    }
}

/* Does the run after this one begin where this one has ended? */
static bool nothing_happened(const struct replay *r)
{
    const struct track_file *next = track_segment_from(r->track, r->file.serial + 1);
    char unused[MOMENT_WHY_BYTES];
    struct replay after;
    bool same = replay_open(&after, r->track, next->serial, unused) == FLO_OK &&
                next->life == r->file.life && position_equal(after.at.position, r->at.position);

    replay_close(&after);
    return same;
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

        return holds ? FLO_OK : rewind_not_kept(r->track, r->why);
    }
    return rc;
}

static int find_in_era(struct search *s, const struct era *e, int64_t time_us,
                       struct spot *out, char *why)
{
    const struct track *t = s->track;
    const struct track_file *from = track_segment_from(t, (uint32_t)e->place);
    size_t end = e + 1 < s->eras + s->n ? e[1].place : SIZE_MAX;
    struct replay r;
    int rc;

    for (const struct track_file *f = from; f < t->files + t->n && f->serial < end; f++) {
        if (track_is_segment(f) && (f->time_us <= time_us || f->number == e->from_txid)) {
            from = f;
        }
    }
    *out = (struct spot){.moment = {{from->number, 0}, from->time_us}, .serial = from->serial};
    rc = replay_open(&r, t, from->serial, why);
    while (rc == FLO_OK && r.file.serial < end &&
           (r.at.time_us <= time_us || r.at.position.txid == e->from_txid)) {
        *out = spot_of(&r);
        rc = replay_next(&r);
    }
    s->next_us = rc == FLO_OK && r.file.serial < end ? r.at.time_us : 0;
    if (r.file.serial >= end || r.at.time_us == time_us) {
        rc = FLO_OK; /* whatever follows does not matter */
    } else {
        out->is_past_end = rc != FLO_OK && time_us >= r.dropped_us && track_segment_from(t, r.file.serial + 1) == NULL;
        rc = judge_end(&r, rc, time_us, s->newest_txid);
    }
    replay_close(&r);
    return rc;
}

/* An era may begin with a moment of the one before, which has that one's time. */
static struct neighbours neighbours_of(void *search, const struct era *e, int64_t time_us)
{
    char unused[MOMENT_WHY_BYTES];
    struct search *s = search;
    struct spot found;
    bool is_own = find_in_era(s, e, time_us, &found, unused) == FLO_OK &&
                  (found.moment.position.txid > e->from_txid || found.moment.time_us == e->from_us);

    return (struct neighbours){is_own ? found.moment.time_us : 0, s->next_us};
}

static int find_time(const struct track *t, struct moment_wanted w, uint64_t newest_txid,
                     struct spot *out, char *why)
{
    struct search s = {t, newest_txid, calloc(t->n + 1, sizeof *s.eras), 0, 0};
    int64_t time_us;
    size_t k;
    int rc;

    if (s.eras == NULL) {
        return fail_with(why, FLO_NOMEM, "%s", flo_strerror(FLO_NOMEM));
    }
    list_eras(&s);
    rc = era_choose(s.eras, s.n, w, neighbours_of, &s, &k, &time_us, why);
    if (rc == FLO_OK) {
        rc = find_in_era(&s, &s.eras[k], time_us, out, why);
    } else if (rc == FLO_NOTFOUND) {
        rewind_not_kept(t, why);
    }
    free(s.eras);
    return rc;
}

int rewind_find(const struct track *t, struct moment_wanted w, uint64_t newest_txid,
                struct spot *out, char *why)
{
    *out = (struct spot){0};
    if (t->n == 0) {
        return rewind_not_kept(t, why);
    }
    return w.by_txid ? find_txid(t, w.txid, newest_txid, out, why)
                     : find_time(t, w, newest_txid, out, why);
}
