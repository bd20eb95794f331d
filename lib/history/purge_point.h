/* Where a purge (daemon/history/purge.h) divides a name's history. Its *past* is all earlier lives, and this life
 * before that transaction.
 *
 * The transaction itself is the VACUUM, or a later one. A log has it as a difference from the old pages, so only the
 * state after it may be kept. */
#ifndef FLOTILLA_PURGE_POINT_H
#define FLOTILLA_PURGE_POINT_H

#include "lib/history/track.h"

/* Zeroed, nothing is past. */
struct purge_point
{
    uint64_t life, txid;
};

static inline bool is_purged(struct purge_point p, uint64_t life, uint64_t txid)
{
    return life < p.life || (life == p.life && txid < p.txid);
}

/* The serial behind the track's last file with something of the past; 0: it has none. An interrupted removal may
 * have left files without their segment, and a full disk a run without the note of its life. */
static inline uint32_t track_past_end(const struct track *t, struct purge_point p)
{
    uint64_t life = LIFE_UNKNOWN;
    bool has_segment = false;
    uint32_t end = 0;

    for (size_t i = 0; i < t->n && p.life != LIFE_UNKNOWN; i++) {
        const struct track_file *f = &t->files[i];

        life = f->life != LIFE_UNKNOWN ? f->life : life;
        has_segment |= track_is_segment(f);
        if (!has_segment || (track_is_segment(f) && is_purged(p, life, f->number))) {
            end = f->serial + 1;
        }
    }
    return end;
}

#endif
