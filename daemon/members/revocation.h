/* Spreads and stores the names of revoked tokens (lib/trust/denylist.h).
 *
 * - A node sends its list on each new link, and to all members when the list has changed.
 * - The receiver merges it into its own, and refuses those tokens at once.
 * - A thread writes the list to DENYLIST_FILE, again and again if that fails. Then the node tells all
 *   members the digest of what it has stored.
 *
 * Raft's log is not used: a token must be revocable without a majority, and with a full disk.
 * Loop thread only. */
#ifndef FLOTILLA_REVOCATION_H
#define FLOTILLA_REVOCATION_H

#include <stdint.h>

struct node;
struct wire_msg;

/* Read the file. After an error, n->errmsg says why the node must not start. */
int revocation_open(struct node *n);

/* FLO_NOTFOUND: the node has no certificate; else as denylist_add. */
int revocation_add(struct node *n, const char *name);

/* Has that member stored this node's list? "revoked" if so; else "pending" or "unreachable". */
const char *revocation_state(struct node *n, uint32_t id);

#endif
