/* The clients of this node: the extension in applications, on the unix socket
 * flotilla.sock in the node's directory.
 *
 * A session serves one open database file. It has at most one write
 * transaction (daemon/writers/turn.h) and one other request under way, because the extension
 * is blocking. Loop thread only. */
#ifndef FLOTILLA_SESSION_H
#define FLOTILLA_SESSION_H

#include <stdint.h>

struct node;
struct sessions;

/* Look again at what clients wait for: raft or a replica moved. */
void sessions_kick(struct node *n);

/* No new clients; the socket's name is gone. */
void sessions_stop_listening(struct node *n);

/* The socket's file is gone. One call closes the old socket; the next, in a later turn of the loop, makes a new one. */
void sessions_listen_again(struct node *n);

/* session_drain.c. A session that is this node's own, the key-value worker's,
 * is none of these. */

/* LAME_DUCK to all; if it is over, nobody has to leave any more. */
void sessions_tell(struct node *n, bool lame_duck);

/* How many there are that ever wrote, or hold or wait for something. */
uint32_t sessions_users(const struct node *n);

/* All that there are now are to leave: how many; how many are still here; and
 * let go of so many, idle ones first. */
uint32_t sessions_leave(struct node *n);
uint32_t sessions_leaving(const struct node *n);
void sessions_let_go(struct node *n, uint32_t count);

uint32_t sessions_count(const struct node *n);

#endif
