/* Building a moment, and offering others if that fails; see rewind.h. */
#include "lib/history/rewind.h"

#include <inttypes.h>

#include "lib/base/error.h"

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
        *reached = (struct spot){.moment = d->at, .serial = r.file.serial};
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
    int rc = rewind_not_kept(t, why);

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

    add_reason(why, FLO_OK, "; the nearest restorable moment %s it is transaction %" PRIu64 " (%s)",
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
