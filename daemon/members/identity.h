/* The node's directory: who owns it, and whether it is the one that the others
 * remember.
 *
 *   flotilla.id    who it is (lib/directory/nodefile.h): the identity is a random number
 *                  made once. Also marks the directory for the extension.
 *   flotilla.lock  locked by the daemon that uses the directory
 *   peers          whom it knows (lib/directory/nodefile.h, daemon/members/members.h)
 *
 * A voter that comes back with another identity was wiped: it has forgotten
 * what it acknowledged and must not be counted (raft dissertation, section
 * 11.7.2 on disk loss). So its handshakes are refused by all who remember. */
#ifndef FLOTILLA_IDENTITY_H
#define FLOTILLA_IDENTITY_H

#include <stdint.h>

struct node;

/* Make and lock the directory, read or make its identity. Nonzero: n->errmsg
 * has one line. */
int identity_open(struct node *n);

/* Give the open directory a new identity. Errors as above. */
int identity_make(struct node *n);

/* This directory's raft log has begun: an empty one later is an error, not a
 * fresh start. Synced: not on the loop once the node runs. */
int identity_joined(struct node *n);

/* The start failed: if this start made the directory's identity and raft has not
 * joined, take it away again. */
void identity_undo(struct node *n);

#endif
