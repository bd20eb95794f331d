/* Where the time of one database's commits on this node went, in the last minute and the last hour. Each period has
 * six parts, of which the newest is not over yet. No I/O and no clock: times are passed in, in microseconds. */
#ifndef FLOTILLA_TALLY_H
#define FLOTILLA_TALLY_H

#include <stdint.h>

#define TALLY_PARTS 6

/* The steps of a commit, in their order. */
enum step {
    STEP_LOCK,        /* it waits for the write lock */
    STEP_STATEMENTS,  /* the application has the lock */
    STEP_QUEUE,       /* its pages are read, and wait for their group */
    STEP_REPLICATION, /* the network, and the disks of a majority */
    STEP_READERS,     /* it waits for the nodes that are being read */
    STEPS
};

enum period { PERIOD_MINUTE, PERIOD_HOUR, PERIODS };

struct times
{
    uint64_t n_commits, us[STEPS];
};

/* Begins as zeros. */
struct tally
{
    struct tally_part
    {
        int64_t number; /* since the clock began */
        struct times times;
    } parts[PERIODS][TALLY_PARTS];
};

/* *t is made when it is first needed, for free(). Without memory nothing is counted. */
void tally_add(struct tally **t, int64_t now_us, const struct times *more);

struct times tally_sum(const struct tally *t, enum period period, int64_t now_us);

uint64_t times_total(const struct times *t);

#endif
