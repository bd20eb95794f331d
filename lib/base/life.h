/* A database's life: the entry of raft's log that created it. A name has a new life each time that it is created.
 * The index alone does not tell lives apart, because after --recover or a restore another entry has that index. */
#ifndef FLOTILLA_LIFE_H
#define FLOTILLA_LIFE_H

#include <stdint.h>

struct life
{
    uint64_t index;
    uint64_t term; /* 0: not known, as in what releases up to acb853cb have stored */
};

/* As the term: the database existed at that index, but it is not known which entry created it. */
#define LIFE_AT_LATEST UINT64_MAX

static inline bool life_matches(struct life a, struct life b)
{
    if (a.term == LIFE_AT_LATEST || b.term == LIFE_AT_LATEST) {
        return (a.term == LIFE_AT_LATEST && b.index <= a.index) || (b.term == LIFE_AT_LATEST && a.index <= b.index);
    }
    return a.index == b.index && (a.term == b.term || a.term == 0 || b.term == 0);
}

/* May a message that names this life be applied to that one? Index 0 names none. */
static inline bool life_allows(struct life named, struct life own)
{
    return named.index == 0 || life_matches(named, own);
}

/* Do two histories have different creations at one index? */
static inline bool life_is_rival(struct life a, struct life b)
{
    return a.index == b.index && !life_matches(a, b);
}

#endif
