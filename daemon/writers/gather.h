/* How long a batch waits for more transactions. No I/O and no clock; times are in ms.
 *
 * Unless batches overlap (commit_overlap.c), a transaction that just misses one waits for
 * two commits. The slower commits are, the longer it pays to wait for:
 *
 *  - clients that are writing, or queue for the fence
 *  - clients that have just been answered, if they came back promptly last time. Otherwise they
 *    would split into two groups that take turns for ever */
#ifndef FLOTILLA_GATHER_H
#define FLOTILLA_GATHER_H

#include <stdint.h>

#define GATHER_LEAST_MS 2
#define GATHER_MOST_MS 50

/* Both begin as zeros. */
struct gather
{
    uint64_t last_ms;   /* that the last commit took */
    uint64_t commit_ms; /* the shorter of the last two, so that one stall changes nothing */
    uint64_t answered_at, returned_at;
    unsigned n_expected; /* of the clients that were answered then */
};

struct gather_client
{
    uint64_t answered_at; /* 0: it has come back since */
    bool is_prompt;
};

void gather_committed(struct gather *g, uint64_t took_ms);
void gather_answered(struct gather *g, struct gather_client *c, uint64_t now);
void gather_returned(struct gather *g, struct gather_client *c, uint64_t now);

/* Is a client that was just answered about to write again? */
bool gather_expects(const struct gather *g, uint64_t now);

/* How long the first transaction of a batch may wait. That is longer while clients keep coming, and
 * longer still if the lock goes to another node afterwards (is_last), which a second batch would hold up. */
uint64_t gather_patience_ms(const struct gather *g, bool is_last, uint64_t now);

#endif
