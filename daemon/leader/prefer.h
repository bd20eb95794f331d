/* The setting prefer-leader: a leader that it does not name hands over to a voter that it names.
 *
 * Each node looks only for its own number there, and tells the others (members/health.h). A preferred
 * leader never hands over for this reason, so settings that disagree cannot make leadership go round.
 * Nor is a node chosen that would give it back, for its disk or its links (reach.h). */
#ifndef FLOTILLA_PREFER_H
#define FLOTILLA_PREFER_H

#include "daemon/leader/prefer_rules.h"

struct node;

/* Begins as zeros. */
struct prefer
{
    struct prefer_watch watch;
    uint32_t unmet;  /* a preferred node, while this one leads and is not; or 0 */
    const char *why; /* that node does not lead; a literal */
};

#endif
