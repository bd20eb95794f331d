/* When a leader of an earlier term was last confirmed (CONFIRM_TERM).
 *
 * A program's lease runs from such a confirmation (lib/format/program.h). Each voter tells a new leader how long
 * ago it last gave one, and any two majorities share a voter. So the new leader can count from about
 * the time when the old one died, however long the election took.
 *
 * No I/O and no clock: times are node_now_ms(). */
#ifndef FLOTILLA_CONFIRMATION_H
#define FLOTILLA_CONFIRMATION_H

#include <stdint.h>

struct confirmation
{
    /* The latest term that this node has confirmed, and when it last confirmed any. At first, `at` is the
     * start of this process, because the previous one may have done so until then. */
    uint64_t term, at;
    uint64_t earlier_at; /* when it last confirmed an earlier term than that */

    /* As the leader of majority_term: every majority for an earlier term began before majority_at. */
    uint64_t majority_term, majority_at;
};

/* This node confirms `term`. Returns for how long it has not confirmed an earlier one; or 0 if it still
 * might, because it is not in that term yet. */
static inline uint64_t confirmation_give(struct confirmation *c, uint64_t term, uint64_t own_term, uint64_t now)
{
    if (term > c->term) {
        c->term = term;
        c->earlier_at = c->at;
    } else if (term < c->term) {
        c->earlier_at = now;
    }
    c->at = now;
    return term == own_term ? now - c->earlier_at : 0;
}

#endif
