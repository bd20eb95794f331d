/* Which terms raft's log has had, and the last index of each. It outlives the entries: every
 * manifest has it (daemon/fsm.h). An entry is known by its index and term, as no two leaders have
 * the same term. So a node can tell of any entry that it once had whether it is part of the log
 * that counts now, or of another history: that of a copy which was taken later than those that the
 * cluster went on from.
 *
 *   of[0]            of[1]            of[2]
 *   last 40 term 0   last 90 term 7   last 95 term 9
 *   1 ............40 41 ...........90 91 ..........95     term 0: not known
 */
#ifndef FLOTILLA_LINEAGE_H
#define FLOTILLA_LINEAGE_H

#include <raft.h>
#include <stdint.h>

#define LINEAGE_MAX 128 /* terms; of earlier ones nothing is known */

struct lineage
{
    struct term_end
    {
        uint64_t last, term;
    } of[LINEAGE_MAX];
    unsigned n;
};

/* It continues up to this index with that term. False: not behind what is there. */
bool lineage_add(struct lineage *l, uint64_t last, uint64_t term);

/* Take over from raft's log what is committed up to this index. */
void lineage_follow(struct lineage *l, const struct raft *r, uint64_t index);

/* The index of the last entry in raft's log. */
uint64_t lineage_end(const struct raft *r);

/* The term of that entry of raft's log, be it compacted; 0: not known, or not there yet. */
uint64_t lineage_term(const struct lineage *l, const struct raft *r, uint64_t index);

/* The same by the lineage alone. */
uint64_t lineage_listed_term(const struct lineage *l, uint64_t index);

/* The last index whose term was forgotten for lack of room; 0: none was. */
uint64_t lineage_forgotten(const struct lineage *l);

#endif
