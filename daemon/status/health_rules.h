/* When a disk or a follower counts as sick. No I/O and no clock: the caller looks every few
 * milliseconds and passes in the time, in ms. All structs begin as zeros. */
#ifndef FLOTILLA_HEALTH_RULES_H
#define FLOTILLA_HEALTH_RULES_H

#include <stdint.h>

#define DISK_BUSY_MS 50
#define DISK_SLOW_MS 1000
#define SICK_MS 3000 /* the least limit_ms */

/* The first two degrees last for limit_ms after the write that caused them. */
enum disk_pace {
    DISK_QUICK,
    DISK_BUSY, /* a write took DISK_BUSY_MS */
    DISK_SLOW, /* a write took DISK_SLOW_MS */
    DISK_HANGS /* a write took limit_ms, and no probe has been faster since */
};

struct disk_write
{
    uint64_t number; /* 0: none is in progress */
    uint64_t since;
};

struct disk_watch
{
    struct disk_write journal, probe;
    uint64_t busy_until, slow_until;
    bool hangs;
};

/* journal, probe: the numbers of their writes in progress, or 0. */
enum disk_pace disk_watch_look(struct disk_watch *w, uint64_t journal, uint64_t probe, uint64_t now,
                               uint64_t limit_ms);

/* The leader times one round after another. A round ends when the follower has answered, and has
 * stored all that was in the leader's log when the round began. */
struct follower_watch
{
    uint64_t since; /* 0: no round has begun */
    uint64_t goal, contact;
    bool is_behind; /* a round took limit_ms, and none has been faster since */
};

struct follower_progress
{
    uint64_t sent, stored; /* indexes */
    uint64_t contact;      /* changes with each of its answers */
};

void follower_watch_look(struct follower_watch *w, struct follower_progress p, uint64_t now,
                         uint64_t limit_ms);

struct link_count
{
    unsigned all, slow;
};

static inline bool link_count_is_better(struct link_count a, struct link_count b)
{
    return a.all != b.all ? a.all > b.all : a.slow < b.slow;
}

#endif
