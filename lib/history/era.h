/* Which part of a database's past a time refers to, although clocks jump.
 *
 * The log gives the order; times are only labels. An *era* is a stretch of the log in which they
 * ascend. A new one begins where a clock has jumped, after a gap, and with each life of a name:
 *
 *   10:00 10:01 | 11:02 11:03 | 10:04 10:05
 *            step +1 h     step -1 h
 *
 * Steps that cancel out show how wrong the clock was in between, so 10:02 is found under 11:02.
 * Without that knowledge a time may fit two places, and is then refused. No I/O and no clock. */
#ifndef FLOTILLA_ERA_H
#define FLOTILLA_ERA_H

#include <stddef.h>

#include "lib/base/moment.h"

#define STEP_UNKNOWN INT64_MIN
#define STEP_MIN_US SECOND_US /* two readings of a clock that differ by less show no step */

struct era
{
    uint64_t from_txid, to_txid; /* where the database is at its beginning and at its end */
    int64_t from_us, to_us;
    int64_t step_us; /* of the clock, since the era before */
    size_t place;    /* the caller's */
    int64_t error_us; /* set by era_choose: how far its clock was ahead */
};

static inline bool is_step(int64_t difference_us)
{
    return difference_us >= STEP_MIN_US || difference_us <= -STEP_MIN_US;
}

/* The times of an era's last moment that is not after some time, and of the next one; 0: none. */
struct neighbours
{
    int64_t before_us, after_us;
};

typedef struct neighbours era_search(void *data, const struct era *e, int64_t time_us);

/* The era in which the wanted moment is the last one not after *time_us. FLO_NOTFOUND: all eras are
 * later. With why: FLO_MISMATCH: a clock's jump leaves it in doubt; FLO_INVALID: it is in the
 * future. */
int era_choose(struct era *eras, size_t n, struct moment_wanted w, era_search *search,
               void *data, size_t *chosen, int64_t *time_us, char *why);

#endif
