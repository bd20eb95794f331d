/* Shuts a removed machine out, although it keeps the cluster's secret and perhaps the authority.
 *
 * - Each member has its public key (lib/trust/signature.h) in the registry: node-NUMBER is the key, followed by
 *   " authority" if the node has ever held that.
 * - Once a node has left Raft's configuration, and so gets no more entries, its key no longer counts, and the
 *   leader writes a new pepper (lib/trust/pepper.h).
 * - From then on a certificate alone admits no node. It must be signed with that member's key, or come with a proof
 *   of the pepper. The first serves a member that has missed the removal; the second one whose key this node has missed.
 * - Guests' keys and the group's token are made with the pepper. Other tokens: tokens.h.
 *
 * All this ends when `flotilla cert rotate` has replaced the exposed secret. Loop thread only. */
#ifndef FLOTILLA_REMOVAL_H
#define FLOTILLA_REMOVAL_H

#include "lib/trust/pepper.h"

struct channel;
struct known_member;
struct node;
struct node_status;

/* The leader's progress with one machine. All zeros: it has not begun. */
struct shut_out
{
    uint32_t id;
    char pepper[PEPPER_TEXT_BYTES];
};

/* For the leader. Both return true when they are done, or cannot be done because of a member with 0.5.0. Until then,
 * call them again. key, successor: that of the machine that has the number from now on; "": none. */
bool removal_set_key(struct node *n, uint32_t id, const char *key);
bool removal_shut_out(struct node *n, struct shut_out *s, uint32_t id, const char *successor);

/* Has this member left Raft's configuration, rather than not entered it yet? */
bool removal_has_left(const struct node *n, const struct known_member *k);

/* May a removed machine have this secret of the node's? If so, may the signer (lib/trust/signature.h) still use it? */
bool removal_exposes(const struct node *n, const uint8_t secret[SECRET_BYTES]);
bool removal_trusts_signer(const struct node *n, const char *signer);

/* The transport's hook `trusts`; data is the node. */
bool removal_trusts(void *data, uint32_t id, const struct channel *ch);

/* Put the registry's pepper into effect. True: it is new, and the links of other nodes were judged again. */
bool removal_follow(struct node *n);

void removal_status(const struct node *n, struct node_status *s);

#endif
