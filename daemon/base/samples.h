/* The last five minutes of this node, a sample for each second, for the curves of the
 * page at "/" (daemon/http/page/). Plain data of a fixed size; loop thread only. */
#ifndef FLOTILLA_SAMPLES_H
#define FLOTILLA_SAMPLES_H

#include <stdint.h>

struct node;

#define SAMPLES_MAX 300

/* What is not known is NAN. */
struct sample
{
    float commits; /* a second: transactions of the whole cluster, as they arrive here */
    float mean_ms, slowest_ms; /* from COMMIT to its answer, of this node's clients */
    uint32_t leader; /* 0: nobody known */
};

struct samples
{
    uint64_t newest; /* its second, by the loop's clock; 0: there is none yet */
    struct sample of[SAMPLES_MAX]; /* second s at s % SAMPLES_MAX */
    uint64_t at_ms; /* when these were read: */
    uint64_t txn_seen, answered;
    double answered_seconds;
};

/* To be called several times a second; does something in the first call of each. */
void samples_tick(struct node *n);

/* The first second after that one which is still here, or newest + 1. */
uint64_t samples_after(const struct samples *s, uint64_t second);

#endif
