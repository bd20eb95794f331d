/* The files of a growing track, listed anew only when its folder has changed. */
#ifndef FLOTILLA_LISTING_H
#define FLOTILLA_LISTING_H

#include <time.h>

#include "lib/history/track.h"

/* The caller zeroes it, sets track's dir and db and either life or last_serial, and closes track. */
struct listing
{
    struct track track, own; /* own: the files of this life */
    uint64_t life;
    uint32_t last_serial; /* not 0: the list ends with this segment, whose life counts */

    char folder[TRACK_PATH_BYTES];
    struct timespec folder_time;
    uint64_t settles_ms;
    bool is_settled; /* the list is current until folder_time changes */
};

/* Costs one stat while the folder stays the same. FLO_IO, with why. */
int listing_refresh(struct listing *l, char *why);

/* The listed file with f's name, or NULL. */
const struct track_file *listing_find(const struct listing *l, const struct track_file *f);

/* Has this life's track yet to begin, or its last run yet to get the copy that txid needs? */
bool listing_awaits_base(const struct listing *l, uint64_t txid);

#endif
