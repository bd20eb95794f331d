/* The parts of the daemon, in the order in which the host calls them; see base/module.h. */
#ifndef FLOTILLA_MODULES_H
#define FLOTILLA_MODULES_H

#include "daemon/base/module.h"

/* config is before history, so that a new leader archives by the current settings. The modules that connect
 * several folders are in host*.c and hooks.c. */
#define MODULES(M)                                                                                            \
    M(identity) M(host) M(db) M(standing) M(peers) M(health) M(guard) M(discovery) M(sockets) M(home)         \
    M(drops) M(folders) M(leader) M(pull) M(read_lease) M(programs) M(reach) M(prefer) M(client_links)        \
    M(guest_check) M(members) M(bootstrap) M(log_divergence) M(lacks) M(troubles) M(rollback) M(copied)       \
    M(membership) M(moved) M(proposals) M(early_commit) M(read_index) M(confirmation) M(presence)             \
    M(sessions) M(http) M(relay) M(revocation) M(registry) M(removal) M(tokens) M(vouch) M(whereabouts)       \
    M(encryption) M(transport) M(leases) M(parcels) M(resync) M(gate) M(lack_file) M(log_tail) M(backup)      \
    M(config) M(consumers) M(history) M(upkeep) M(scrub) M(db_sleep) M(schema_check) M(new_files)             \
    M(db_facts) M(node_status) M(view) M(drain) M(samples) M(top) M(sql) M(raft)

#define M(name) extern const struct module name##_module;
MODULES(M)
#undef M

/* A zeroed node with the states of all modules, in one block for free(). nullptr: out of memory. */
struct node *modules_new_node(void);

/* Each calls the modules' functions of that name. */
int modules_start(struct node *n);
void modules_stop(struct node *n, enum stop_stage stage);
void modules_tick(struct node *n);
bool modules_are_busy(const struct node *n);
void modules_greet(struct node *n, uint32_t id);
void modules_peer_down(struct node *n, uint32_t id);

/* False: no module hears this type. */
bool modules_hear(struct node *n, uint32_t from, const struct wire_msg *m);

#endif
