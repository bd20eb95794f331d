/* See tally.h. */
#include "daemon/base/tally.h"

#include <stdlib.h>

static int64_t part_of(enum period period, int64_t now_us)
{
    return period == PERIOD_MINUTE ? now_us / (60'000'000 / TALLY_PARTS) : now_us / (3'600'000'000 / TALLY_PARTS);
}

static void add(struct times *sum, const struct times *more)
{
    sum->n_commits += more->n_commits;
    for (unsigned step = 0; step < STEPS; step++) {
        sum->us[step] += more->us[step];
    }
}

void tally_add(struct tally **t, int64_t now_us, const struct times *more)
{
    *t = *t != nullptr ? *t : calloc(1, sizeof **t);
    for (enum period period = 0; period < PERIODS && *t != nullptr; period++) {
        int64_t number = part_of(period, now_us);
        struct tally_part *p = &(*t)->parts[period][number % TALLY_PARTS];

        if (p->number != number) {
            *p = (struct tally_part){.number = number};
        }
        add(&p->times, more);
    }
}

struct times tally_sum(const struct tally *t, enum period period, int64_t now_us)
{
    struct times sum = {};

    for (unsigned i = 0; i < TALLY_PARTS; i++) {
        if (part_of(period, now_us) - t->parts[period][i].number < TALLY_PARTS) {
            add(&sum, &t->parts[period][i].times);
        }
    }
    return sum;
}

uint64_t times_total(const struct times *t)
{
    uint64_t us = 0;

    for (unsigned step = 0; step < STEPS; step++) {
        us += t->us[step];
    }
    return us;
}
