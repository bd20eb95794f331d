/* See health_rules.h. */
#include "daemon/status/health_rules.h"

#include <assert.h>

static uint64_t waited_ms(struct disk_write *w, uint64_t number, uint64_t now)
{
    if (number != w->number || number == 0) {
        *w = (struct disk_write){number, now};
    }
    return now - w->since;
}

enum disk_pace disk_watch_look(struct disk_watch *w, uint64_t journal, uint64_t probe, uint64_t now,
                               uint64_t limit_ms)
{
    bool probe_passed =
        w->probe.number != 0 && probe != w->probe.number && now - w->probe.since < limit_ms;
    uint64_t journal_ms = waited_ms(&w->journal, journal, now);
    uint64_t probe_ms = waited_ms(&w->probe, probe, now);
    uint64_t ms = journal_ms > probe_ms ? journal_ms : probe_ms;

    assert(limit_ms >= SICK_MS);
    if (ms >= DISK_BUSY_MS) {
        w->busy_until = now + limit_ms;
    }
    if (ms >= DISK_SLOW_MS) {
        w->slow_until = now + limit_ms;
    }
    w->hangs = ms >= limit_ms || (w->hangs && !probe_passed);
    if (w->hangs) {
        return DISK_HANGS;
    }
    if (now < w->slow_until) {
        return DISK_SLOW;
    }
    return now < w->busy_until ? DISK_BUSY : DISK_QUICK;
}

void follower_watch_look(struct follower_watch *w, struct follower_progress p, uint64_t now,
                         uint64_t limit_ms)
{
    bool is_late = w->since != 0 && now - w->since >= limit_ms;

    assert(now != 0);
    if (w->since == 0 || (p.stored >= w->goal && p.contact != w->contact)) {
        *w = (struct follower_watch){.since = now, .goal = p.sent, .contact = p.contact};
    }
    w->is_behind = w->is_behind || is_late;
}
