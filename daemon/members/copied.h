/* A node that starts in a copied directory may have forgotten entries, terms and votes. So until it has caught up,
 * it goes by what the others have said since it started: their terms, and where their logs end (WITNESS).
 *
 *  - It helps to elect a node, itself included, only if it hears all voters and none has a later log.
 *  - It answers a leader only if it hears all voters, or a majority without copies, and none is in a later term.
 *
 * The voters are those of the latest log. The directory stays a copy until the node is ready (home.c). */
#ifndef FLOTILLA_COPIED_H
#define FLOTILLA_COPIED_H

#include "daemon/base/node.h"

struct testimony
{
    uint32_t missing, waiting; /* a voter that is not heard; a copy whose vote the others lack. 0: none */
    bool has_quorum, has_all_logs;
    uint64_t term;             /* the latest */
    struct log_place newest;   /* of the logs' ends */
};
struct testimony copied_testimony(const struct node *n);

/* True on a node that is no copy, or has caught up. */
bool copied_trusts_term(const struct node *n, uint64_t term);
bool copied_heeds(void *node, const struct raft_message *m);
bool copied_has_log_of(const struct node *n, uint32_t leader);

void copied_hear(struct node *n, uint32_t from, const struct wire_msg *m);

#endif
