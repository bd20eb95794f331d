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

static void answered(struct transport_connect *req, struct channel *channel, int status)
{
    struct moved *m = req->data;
    struct node *n = m->node;

    (void)channel; /* a probe has none */
    m->asking = false;
    if (req->identity == n->identity) {
        m->next = uv_now(n->loop) + RIGHT_MS;
    } else if (status != FLO_SHUTDOWN) {
        write_down(n, n->settings.id, node_address(n));
    }
}

static void look_at_self(struct moved *m, const struct known_member *k)
{
    struct node *n = m->node;

    if (strcmp(node_address(n), k->rec.address) != 0) {
        m->self = (struct transport_connect){
            .data = m, .cb = answered, .kind = HANDSHAKE_PROBE};
        m->asking = transport_connect(n->transport, &m->self, k->rec.id, k->rec.address) ==
                    FLO_OK;
    }
}

void moved_tick(struct moved *m)
{
    struct node *n = m->node;
    uint64_t now = uv_now(n->loop);

    if (now < m->next || m->asking || !n->view.ready || n->view.id != n->settings.id) {
        return;
    }
    m->next = now + EVERY_MS;
    for (unsigned i = 0; i < n->members->n && !m->asking; i++) {
        const struct known_member *k = &n->members->list[i];
        if (k->rec.removed || k->index == 0) {
            continue;
        }
        if (k->rec.id == n->settings.id) {
            look_at_self(m, k);
        } else if (k->reached[0] != '\0' && strcmp(k->reached, k->rec.address) != 0) {
            write_down(n, k->rec.id, k->reached);
        }
    }
}

void moved_init(struct moved *m, struct node *n)
{
    *m = (struct moved){.node = n};
}
