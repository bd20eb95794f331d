/* A database's life: the entry of raft's log that created it. A name has a new life each time that it is created.
 * The index alone does not tell lives apart, because after --recover or a restore another entry has that index. */
#ifndef FLOTILLA_LIFE_H
#define FLOTILLA_LIFE_H

#include <stdbool.h>
#include <stdint.h>

struct life
{
    uint64_t index;
    uint64_t term; /* 0: not known, as in what releases up to acb853cb have stored */
};

static inline bool life_matches(struct life a, struct life b)
{
    return a.index == b.index && (a.term == b.term || a.term == 0 || b.term == 0);
}

#endif
