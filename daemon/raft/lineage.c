/* See lineage.h. libraft keeps the same of the entries that are in the log: struct raft_trail, a
 * ring of (last index, term). */
#include "daemon/raft/lineage.h"

#include <string.h>

static void forget_oldest(struct lineage *l)
{
    l->of[1].term = 0;
    l->n--;
    memmove(&l->of[0], &l->of[1], l->n * sizeof l->of[0]);
}

bool lineage_add(struct lineage *l, uint64_t last, uint64_t term)
{
    struct term_end *newest = l->n > 0 ? &l->of[l->n - 1] : NULL;

    if (last <= (newest != NULL ? newest->last : 0)) {
        return false;
    }
    if (newest != NULL && newest->term == term) {
        newest->last = last;
        return true;
    }
    if (l->n == LINEAGE_MAX) {
        forget_oldest(l);
    }
    l->of[l->n++] = (struct term_end){last, term};
    return true;
}

void lineage_follow(struct lineage *l, const struct raft *r, uint64_t index)
{
    const struct raft_trail *t = &r->trail;

    (void)lineage_add(l, t->offset < index ? t->offset : index, 0); /* unless it is known */
    for (unsigned i = t->front; i != t->back; i = (i + 1) % t->size) {
        uint64_t last = t->records[i].index;
        (void)lineage_add(l, last < index ? last : index, t->records[i].term);
    }
}

uint64_t lineage_end(const struct raft *r)
{
    const struct raft_trail *t = &r->trail;

    return t->front != t->back ? t->records[(t->back + t->size - 1) % t->size].index
                               : t->snapshot.index;
}

static uint64_t term_in_log(const struct raft_trail *t, uint64_t index)
{
    for (unsigned i = t->front; i != t->back && index > t->offset; i = (i + 1) % t->size) {
        if (index <= t->records[i].index) {
            return t->records[i].term;
        }
    }
    return index == t->snapshot.index ? t->snapshot.term : 0;
}

uint64_t lineage_listed_term(const struct lineage *l, uint64_t index)
{
    for (unsigned i = 0; i < l->n; i++) {
        if (index <= l->of[i].last) {
            return l->of[i].term;
        }
    }
    return 0;
}

uint64_t lineage_term(const struct lineage *l, const struct raft *r, uint64_t index)
{
    uint64_t term = term_in_log(&r->trail, index);

    return term != 0 ? term : lineage_listed_term(l, index);
}

uint64_t lineage_forgotten(const struct lineage *l)
{
    return l->n == LINEAGE_MAX && l->of[0].term == 0 ? l->of[0].last : 0;
}
