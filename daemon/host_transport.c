/* The connections between nodes, and the parts that decide who may make one. */
#include <stdio.h>

#include "lib/base/error.h"
#include "daemon/base/module.h"
#include "daemon/leader/client_links.h"
#include "daemon/members/encryption.h"
#include "daemon/members/home.h"
#include "daemon/members/members.h"
#include "daemon/members/peers.h"
#include "daemon/members/removal.h"
#include "daemon/members/standing.h"
#include "daemon/members/vouch.h"
#include "daemon/transport/transport.h"

static void heard_of(void *data, const struct hello *hello)
{
    struct node *n = data;

    members_heard_of(n->members, hello);
    standing_called(n, hello);
}

static bool has_met(void *data, uint32_t id)
{
    const struct node *n = data;
    const struct known_member *k = members_live(n->members, id);

    return k != NULL && k->index > 0;
}

static bool are_relocated(void *data, uint32_t id)
{
    const struct node *n = data;
    const struct known_member *k = members_live(n->members, id);

    return k != NULL && k->is_relocated && members_are_relocated(n->members) && !n->refusals.is_copy;
}

static int check_identity(void *data, uint32_t id, uint64_t identity)
{
    struct node *n = data;

    return members_check(n->members, id, identity);
}

static int knows_identity(void *data, uint32_t id, uint64_t identity)
{
    const struct node *n = data;

    return members_know(n->members, id, identity);
}

static const char *address_of(void *data, uint32_t id, unsigned attempt)
{
    const struct node *n = data;

    return members_address(n->members, id, attempt);
}

static void reached(void *data, uint32_t id, const char *address)
{
    struct node *n = data;

    members_reached(n->members, id, address);
    standing_accepted(n, id);
}

static void resolved(void *data, uint32_t id, const char *ip)
{
    const struct node *n = data;

    members_resolved(n->members, id, ip);
}

static void found(void *data, uint32_t id, const char *address, bool has_moved)
{
    const struct node *n = data;

    if (has_moved) {
        members_reached(n->members, id, address); /* raft's answers must find it too */
    }
    members_found(n->members, id, address);
}

static void refused(void *data, uint32_t id, int rc)
{
    standing_refused(data, id, rc);
}

static void peer_accepted(void *data, uint32_t id, struct channel *channel,
                          uint16_t version)
{
    struct node *n = data;

    peers_accept(n->peers, id, channel, version);
}

static int check_guest(void *data, uint32_t id)
{
    struct node *n = data;

    (void)id;
    return client_links_check(n->client_links);
}

static void guest_accepted(void *data, uint32_t id, struct channel *channel,
                           uint16_t version, const struct guest_scope *scope)
{
    struct node *n = data;

    client_links_accept(n->client_links, id, channel, version, scope);
}

static void guest_refused(void *data, uint32_t id, int rc)
{
    struct node *n = data;

    (void)id;
    (void)rc;
    n->counters.guest_refused++;
}

static int start_transport(struct node *n)
{
    const struct settings *s = &n->settings;
    struct transport_hooks hooks = {.data = n,
                                    .check_identity = check_identity,
                                    .knows_identity = knows_identity,
                                    .trusts = removal_trusts,
                                    .heard_of = heard_of,
                                    .present = vouch_present,
                                    .presented = vouch_presented,
                                    .has_met = has_met,
                                    .are_relocated = are_relocated,
                                    .peer_accepted = peer_accepted,
                                    .check_guest = check_guest,
                                    .guest_accepted = guest_accepted,
                                    .guest_refused = guest_refused,
                                    .address_of = address_of,
                                    .reached = reached,
                                    .resolved = resolved,
                                    .found = found,
                                    .refused = refused};
    int rc = transport_init(n->transport, n->loop, s->id, s->cluster, n->identity, node_address(n),
                            s->listen[0] != '\0' ? s->listen : node_address(n), &hooks);

    if (rc == FLO_OK) {
        n->transport->run = n->run;
        n->transport->credentials = n->credentials;
        n->transport->other_users = encryption_other_users(n);
        n->transport->http = s->http;
        rc = transport_bind(n->transport);
    }
    if (rc != FLO_OK) {
        snprintf(n->errmsg, sizeof n->errmsg,
                 "cannot listen for peers: %.300s; %s", n->transport->errmsg,
                 home_is_copy(s->dir) ? "this directory is a copy: if its original runs there, see 'flotilla fork'"
                                      : "change --listen, or this node's address in --members");
    }
    return rc;
}

const struct module transport_module = {MODULE_STATE(transport), .start[START_MEMBERS] = start_transport};
