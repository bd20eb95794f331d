/* See moved.h. An address in the log stays as long as its member answers there, whatever the
 * settings say: they may be older than the log. */
#include "daemon/leader/moved.h"

#include <stdio.h>
#include <string.h>

#include "core/error.h"
#include "core/handshake.h"
#include "daemon/base/node.h"
#include "daemon/leader/membership.h"
#include "daemon/members/members.h"
#include "daemon/members/voters.h"

#define EVERY_MS 2000
#define RIGHT_MS 60000

static void write_down(struct node *n, uint32_t id, const char *address)
{
    struct member_order o = {.verb = MEMBER_ADDRESS, .id = id,
                             .force = id == n->settings.id}; /* it may not reach itself there */
    char text[256];

    snprintf(o.address, sizeof o.address, "%.*s", MEMBER_ADDRESS_MAX, address);
    if (!n->membership->active) { /* it would take the place of what somebody ordered */
        (void)membership_order(n->membership, &o, text, sizeof text); /* else the next time */
    }
}

static void self_answered(struct transport_connect *req, struct channel *channel, int status)
{
    struct moved *m = req->data;
    struct node *n = m->node;

    (void)channel; /* a probe has none */
    m->probed = 0;
    if (req->identity == n->identity) {
        m->self_at = uv_now(n->loop) + RIGHT_MS;
    } else if (status != FLO_SHUTDOWN) {
        write_down(n, n->settings.id, node_address(n));
    }
}

/* A node that replays the log may learn an address that is older than its connections to the member. */
static bool is_in_doubt(const struct node *n, const struct known_member *k)
{
    return k->former[0] != '\0' && voters_connected(n, k->rec.id);
}

static void member_answered(struct transport_connect *req, struct channel *channel, int status)
{
    struct moved *m = req->data;
    const struct known_member *k = members_live(m->node->members, m->probed);

    (void)channel; /* a probe has none */
    m->probed = 0;
    if (status != FLO_SHUTDOWN && k != NULL && is_in_doubt(m->node, k)) {
        members_reached(m->node->members, k->rec.id, req->identity == k->rec.identity ? k->rec.address : k->former);
    }
}

static void probe(struct moved *m, const struct known_member *k)
{
    bool is_self = k->rec.id == m->node->settings.id;

    m->probe = (struct transport_connect){
        .data = m, .cb = is_self ? self_answered : member_answered, .kind = HANDSHAKE_PROBE};
    if (transport_connect(m->node->transport, &m->probe, k->rec.id, k->rec.address) == FLO_OK) {
        m->probed = k->rec.id;
    }
}

/* Other members come first: this node may have taken the address that the log still has for one of them. */
void moved_tick(struct moved *m)
{
    struct node *n = m->node;
    const struct known_member *self = NULL;
    uint64_t now = uv_now(n->loop);

    if (now < m->next || m->probed != 0 || !n->view.ready || n->view.id != n->settings.id) {
        return;
    }
    m->next = now + EVERY_MS;
    for (unsigned i = 0; i < n->members->n; i++) {
        const struct known_member *k = &n->members->list[i];

        if (k->rec.removed || k->index == 0) {
            continue;
        }
        if (k->rec.id == n->settings.id) {
            self = k;
        } else if (is_in_doubt(n, k) && m->probed == 0) {
            probe(m, k);
        } else if (k->reached[0] != '\0' && strcmp(k->reached, k->rec.address) != 0) {
            write_down(n, k->rec.id, k->reached);
        }
    }
    if (self != NULL && m->probed == 0 && now >= m->self_at && strcmp(node_address(n), self->rec.address) != 0) {
        probe(m, self);
    }
}

void moved_init(struct moved *m, struct node *n)
{
    *m = (struct moved){.node = n};
}
