/* When a link counts as slow. No I/O and no clock; times are in ms. */
#ifndef FLOTILLA_REACH_RULES_H
#define FLOTILLA_REACH_RULES_H

#include <stdint.h>

/* A link is slow if its round trips were late for this long, and less than this was committed
 * meanwhile. Otherwise it may merely be full, as any other leader's would be. A thin link is late in
 * bursts, so a quick stretch takes back only a quarter of its length. */
#define LINK_SLOW_AFTER_MS 1000
#define LINK_FULL_BYTES (256u << 10)

/* A leader's own traffic may still be the cause. If its links counted as quick again as soon as it
 * had handed over, leadership would go round in circles. */
#define LINK_SLOW_FOR_MS 300000

/* Begins as zeros. */
struct link_watch
{
    uint64_t noted_at; /* 0: no round trip has ended on this connection */
    uint64_t late_ms;
    uint64_t bytes; /* committed when that was last 0 */
    uint64_t slow_until;
};

/* A round trip has ended at that time; the same one may be noted again. bytes: committed so far. */
static inline void link_watch_note(struct link_watch *w, bool is_late, uint64_t at, uint64_t bytes)
{
    uint64_t ms = w->noted_at != 0 ? at - w->noted_at : 0;

    w->noted_at = at;
    if (bytes - w->bytes >= LINK_FULL_BYTES || (!is_late && w->late_ms <= ms / 4)) {
        w->late_ms = 0;
        w->bytes = bytes;
    } else if (!is_late) {
        w->late_ms -= ms / 4;
    } else if (w->late_ms + ms < LINK_SLOW_AFTER_MS) {
        w->late_ms += ms;
    } else {
        w->late_ms = LINK_SLOW_AFTER_MS;
        w->slow_until = at + LINK_SLOW_FOR_MS;
    }
}

#endif
