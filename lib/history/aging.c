/* See aging.h. */
#include "lib/history/aging.h"

void aging_advance(struct aging *a, int64_t elapsed_us, int64_t wall_us, int64_t keep_us)
{
    a->now_us = a->now_us != 0 ? a->now_us + elapsed_us : wall_us;
    aging_hold(a, wall_us);
    a->waited_us += elapsed_us;
    if (a->waited_us >= keep_us) {
        a->now_us += a->lag_us;
        a->lag_us = wall_us - a->now_us;
        a->waited_us = 0;
    }
}

void aging_hold(struct aging *a, int64_t time_us)
{
    if (time_us < a->now_us) {
        a->now_us = time_us;
    }
    if (time_us - a->now_us < a->lag_us) {
        a->lag_us = time_us - a->now_us;
    }
}
