/* The commit ids of a database's newest transactions, so that an unknown outcome can be told later.
 * A ring that grows with what it is given. Zeroed, it is empty. */
#ifndef FLOTILLA_OUTCOMES_H
#define FLOTILLA_OUTCOMES_H

#include <stdint.h>

#define DB_OUTCOMES 65536 /* at most: a minute's worth of busy writers, 1 MiB */

struct outcome
{
    uint64_t txid, commit_id;
};

struct outcomes
{
    struct outcome *of; /* owned; by txid % size */
    uint32_t size;      /* 0, or a power of two */
};

/* Without memory, an older one is forgotten, or this one. */
void outcomes_note(struct outcomes *o, uint64_t txid, uint64_t commit_id);

/* NULL: not known. */
const struct outcome *outcomes_find(const struct outcomes *o, uint64_t txid);

/* Keep the newest n at most, a power of two. */
void outcomes_shrink(struct outcomes *o, uint32_t n);

void outcomes_close(struct outcomes *o);

#endif
