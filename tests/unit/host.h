/* A node with the states of its parts, but without their modules, so that a test can replace any part. */
#ifndef FLOTILLA_TEST_HOST_H
#define FLOTILLA_TEST_HOST_H

#include "daemon/base/credentials.h"
#include "daemon/host.h"
#include "daemon/changes/consumers.h"
#include "daemon/clients/drain.h"
#include "daemon/config/config.h"
#include "daemon/db/db.h"
#include "daemon/db/log/gate.h"
#include "daemon/db/log/lack_file.h"
#include "daemon/db/log/log_tail.h"
#include "daemon/db/files/new_files.h"
#include "daemon/db/parcels/parcels.h"
#include "daemon/db/read_lease.h"
#include "daemon/db/repair/scrub.h"
#include "daemon/db/upkeep.h"
#include "daemon/history/history.h"
#include "daemon/leader/client_links.h"
#include "daemon/leader/leader.h"
#include "daemon/leader/membership.h"
#include "daemon/members/confirmation.h"
#include "daemon/members/read_index.h"
#include "daemon/programs/programs.h"
#include "daemon/members/bootstrap.h"
#include "daemon/members/log_divergence.h"
#include "daemon/members/health.h"
#include "daemon/members/home.h"
#include "daemon/members/members.h"
#include "daemon/members/peers.h"
#include "daemon/members/registry.h"
#include "daemon/raft/backend.h"
#include "daemon/raft/raft_guard.h"
#include "daemon/transport/transport.h"

struct host
{
    struct node node;
    struct credentials credentials;
    struct transport transport;
    struct backend backend;
    struct raft_guard guard;
    struct members members;
    struct membership membership;
    struct bootstrap bootstrap;
    struct health health;
    struct home home;
    struct log_divergence log_divergence;
    struct read_index read_index;
    struct confirmation confirmation;
    struct config config;
    struct programs programs;
    struct peers peers;
    struct registry registry;
    struct catalog catalog;
    struct new_files new_files;
    struct gate gate;
    struct read_lease read_lease;
    struct lack_file lack_file;
    struct log_tail log_tail;
    struct parcels parcels;
    struct history history;
    struct consumers consumers;
    struct scrub scrub;
    struct upkeep upkeep;
    struct leader leader;
    struct client_links client_links;
    struct drain drain;
};

/* The node knows its parts. */
static inline void host_connect(struct host *h)
{
    h->node.credentials = &h->credentials;
    h->node.transport = &h->transport;
    h->node.backend = &h->backend;
    h->node.guard = &h->guard;
    h->node.members = &h->members;
    h->node.membership = &h->membership;
    h->node.bootstrap = &h->bootstrap;
    h->node.health = &h->health;
    h->node.home = &h->home;
    h->node.log_divergence = &h->log_divergence;
    h->node.read_index = &h->read_index;
    h->node.confirmation = &h->confirmation;
    h->node.config = &h->config;
    h->node.programs = &h->programs;
    h->node.peers = &h->peers;
    h->node.registry = &h->registry;
    h->node.catalog = &h->catalog;
    h->node.new_files = &h->new_files;
    h->node.gate = &h->gate;
    h->node.read_lease = &h->read_lease;
    h->node.lack_file = &h->lack_file;
    h->node.log_tail = &h->log_tail;
    h->node.parcels = &h->parcels;
    h->node.history = &h->history;
    h->node.consumers = &h->consumers;
    h->node.scrub = &h->scrub;
    h->node.upkeep = &h->upkeep;
    h->node.leader = &h->leader;
    h->node.client_links = &h->client_links;
    h->node.drain = &h->drain;
}

#endif
