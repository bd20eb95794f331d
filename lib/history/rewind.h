/* Finding a moment in a track (track.h), and building the database as it was then.
 *
 * Errors, with a sentence in why that offers the nearest moments: FLO_NOTFOUND: the track never had
 * that moment, or not any more; FLO_CORRUPT: a file that it needs is damaged or missing. FLO_FULL,
 * FLO_IO, FLO_NOMEM, FLO_SHUTDOWN. */
#ifndef FLOTILLA_REWIND_H
#define FLOTILLA_REWIND_H

#include "lib/history/replay.h"

#define REWIND_STRETCHES_MAX 16
#define REWIND_CHANGES_MAX 1000

/* A moment, and a segment that begins with it or leads to it. */
struct spot
{
    struct moment moment;
    uint32_t serial; /* 0: there is none */
    bool is_past_end; /* the wanted time is after all that the track knows */
};

/* The track has all of the database up to this txid, unless something is lost; UINT64_MAX: the
 * cluster has no such database. After an error, out is the last moment before the wanted one that
 * was seen, if any. A txid refers to the track's last life. FLO_INVALID: there never was such a
 * moment; FLO_MISMATCH: a clock's jump leaves the time in doubt. */
int rewind_find(const struct track *t, struct moment_wanted w, uint64_t newest_txid,
                struct spot *out, char *why);

/* Make the draft the database at that spot. */
int rewind_build(const struct track *t, const struct spot *s, struct draft *d, char *why);

/* After an error of either: add the nearest moments that there are. With a draft, they are built to
 * see that they are whole. */
void rewind_offer(const struct track *t, const struct spot *before, struct draft *d, char *why);

/* FLO_NOTFOUND, and its sentence. */
int rewind_not_kept(const struct track *t, char *why);

/* ---- What there is (overview.c) ---- */

/* Moments that follow each other without a gap. */
struct stretch
{
    struct moment from, to;
    int64_t dropped_us; /* 0: it did not end so */
};

struct overview
{
    struct stretch stretches[REWIND_STRETCHES_MAX]; /* the newest ones, oldest first */
    unsigned n_stretches;
    struct change changes[REWIND_CHANGES_MAX]; /* oldest first */
    unsigned n_changes;
    uint64_t bytes;
};

/* With up to n_changes: the last ones, or those around a spot. */
int rewind_overview(const struct track *t, const struct spot *around, unsigned n_changes,
                    struct overview *out, char *why);

#endif
