/* The time by which backups expire. A clock that jumps must erase nothing, so this time advances
 * only while its process runs, and is never later than the clock or than a new entry's time. What it
 * loses that way it makes up only after both have stayed ahead for as long as backups are kept.
 * No I/O and no clock. Zeroed, it believes the first time that it is given. */
#ifndef FLOTILLA_AGING_H
#define FLOTILLA_AGING_H

#include <stdint.h>

struct aging
{
    int64_t now_us;
    int64_t lag_us;    /* the least that it has been behind them in this period */
    int64_t waited_us; /* of this period */
};

void aging_advance(struct aging *a, int64_t elapsed_us, int64_t wall_us, int64_t keep_us);

/* Something new bears this time. */
void aging_hold(struct aging *a, int64_t time_us);

/* The latest time that it may leap to. A stored copy that reaches further would let backups expire early. */
static inline int64_t aging_reach(const struct aging *a)
{
    return a->now_us != 0 ? a->now_us + a->lag_us : INT64_MAX;
}

#endif
