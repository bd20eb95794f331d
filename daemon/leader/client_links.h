/* Guest links: clients of a node's directory whose daemon is away. The client,
 * in the application's process, stands in for its node: it takes the write
 * lock here, is sent what its replica lacks, and commits through this node.
 *
 * A link comes in through the transport (handshake kind 4), which has judged
 * it as it judges the node itself: same number, same directory identity. It
 * speaks lib/wire/wire.h:
 *
 *   guest                              this node
 *                                 <--  WELCOME; or RESULT FLO_NOTLEADER: text
 *                                      is the leader's "host:port", txid its
 *                                      number; "" and 0 when none is known
 *   PEER_LOCK, CANCEL, PROPOSE,   -->  the leader (leader.h), as a member's
 *     PEER_RELEASE, GUEST_READ
 *   RESYNC_BEGIN, RESYNC_HASHES,  -->  the source of a resync (resync.h), as a
 *     PAGES_ACK                        member's
 *   RUNNER                        -->  programs.h, as from that node
 *   OUTCOME                       -->  answered from the chain, as a session's
 *                                 <--  ALIVE, while the guest waits or holds a lock
 *
 * A request for a database outside of the link's scope (transport.h) is refused.
 * So is a PEER_LOCK from a copy of the directory (guest_check.h).
 * Anything else ends it, with one line in the log. To leader.c and resync.c a
 * guest link is a number that no node has, and that is never used twice while
 * the process lives; peers_send() routes what is said to such a number here.
 * With the link ends all that the number asked for and holds.
 *
 * Limits: GUESTS_MAX links; of PEER_LOCK, GUEST_READ and RESYNC_BEGIN one each
 * may be without an answer on a link (more: FLO_BUSY); GUEST_OUT_MAX bytes that
 * a link did not take yet, GUESTS_OUT_MAX of all together: the link that goes
 * beyond is closed, as is one that takes nothing of it for 10 s (transport.h).
 * One on which nothing came for GUEST_IDLE_MS is closed, unless it waits for an
 * answer or holds the write lock. Loop thread only. */
#ifndef FLOTILLA_CLIENT_LINKS_H
#define FLOTILLA_CLIENT_LINKS_H

#include <stdint.h>
#include <uv.h>

#include "lib/wire/wire.h"
#include "daemon/base/holder.h"

#define GUESTS_MAX 256
#define GUEST_IDLE_MS 30000
#define GUEST_OUT_MAX (24u << 20) /* a whole ring (db.h) and some more */
#define GUESTS_OUT_MAX (128u << 20)
#define GUEST_NOTES 16

struct channel;
struct node;
struct guest_link;
struct guest_scope;

/* When a line about that node's guests was last written. */
struct guest_note
{
    uint32_t member; /* 0: all that have no place of their own */
    uint64_t opened_at; /* uv_now(); 0: never */
};

struct client_links
{
    struct node *node;
    struct guest_link *list;
    unsigned n;
    uint32_t next_number; /* 0: used up */
    uint64_t look_at;     /* uv_now(): when to look for idle ones */
    struct guest_note notes[GUEST_NOTES];
    bool closing;
};

/* Is there room for one more? FLO_OK, FLO_BUSY, FLO_SHUTDOWN. */
int client_links_check(const struct client_links *g);

/* A channel whose handshake is done; this module's now. */
void client_links_accept(struct client_links *g, uint32_t member, struct channel *channel,
                         uint16_t version, const struct guest_scope *scope);

/* Send to the link of that number. FLO_NOLEADER: it is gone. Else
 * link_send's. */
int client_links_send(struct client_links *g, uint32_t number, const struct wire_msg *m);

/* The node whose directory the guest of that number uses, 0 if it is gone; a
 * node's own number is its own. */
uint32_t client_links_member(const struct client_links *g, uint32_t number);

/* The same node, and a guest's process. */
struct holder client_links_holder(const struct client_links *g, uint32_t number);

/* That node, as it was, is no member any more: nor are its clients. 0: all nodes' clients. */
void client_links_cut(struct client_links *g, uint32_t member);

/* Somebody is known to lead: those who wait for that are told. */
void client_links_greet(struct client_links *g);

#endif
