/* Members that have got other addresses, all at once maybe: each node also tries what its own
 * --members say (members_address), and who leads then writes into the log where it found them.
 *
 * If the settings give all members new addresses, and this daemon does not answer at its old one, the
 * leader also writes down those of absent members. So a copied cluster forgets where its original is.
 * A member that the settings lack gets ADDRESS_UNKNOWN, until it calls and says where it is.
 * If the original answers there, this is certainly a copy, and takes no writes. A cluster of one
 * makes that test at each start.
 *
 * An address in the log stays as long as its member answers there, whatever the settings say: they may be older
 * than the log. */
#include <stdio.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/wire/handshake.h"
#include "daemon/base/module.h"
#include "daemon/leader/membership.h"
#include "daemon/members/members.h"
#include "daemon/members/standing.h"
#include "daemon/members/voters.h"
#include "daemon/transport/transport.h"

#define EVERY_MS 2000
#define RIGHT_MS 60000

struct moved
{
    struct node *node;
    struct transport_connect probe; /* does a member answer where the log says? */
    uint32_t probed;                /* that member; 0: no probe is under way */
    bool has_moved;                 /* this daemon did not answer where the log says */
    uint64_t next, self_at;         /* uv_now(): the next round; the next probe of this node */
};

static bool leads(const struct node *n)
{
    return n->view.ready && n->view.id == n->settings.id;
}

static void write_down(struct node *n, uint32_t id, const char *address, bool is_reached)
{
    struct member_order o = {.verb = MEMBER_ADDRESS, .id = id, .force = !is_reached, .is_untested = !is_reached};
    char text[256];

    snprintf(o.address, sizeof o.address, "%.*s", MEMBER_ADDRESS_MAX, address);
    if (!n->membership->active) { /* it would take the place of what somebody ordered */
        (void)membership_order(n->membership, &o, text, sizeof text); /* else the next time */
    }
}

static void write_down_absent(struct node *n)
{
    for (const struct known_member *k = n->members->list; k < n->members->list + n->members->n; k++) {
        char unknown[MEMBER_ADDRESS_MAX + 1];
        const char *address = members_address(n->members, k->rec.id, 0);

        if (address == NULL || k->rec.id == n->settings.id || k->reached[0] != '\0' || voters_connected(n, k->rec.id)) {
            continue;
        }
        if (k->is_relocated) {
            write_down(n, k->rec.id, address, false);
        } else if (k->may_have_moved && members_are_relocated(n->members) && k->index <= n->start_index &&
                   !address_is_unknown(k->rec.address)) {
            snprintf(unknown, sizeof unknown, "node%u" ADDRESS_UNKNOWN, k->rec.id);
            write_down(n, k->rec.id, unknown, false);
        }
    }
}

static bool has_new_address(const struct node *n)
{
    const struct known_member *self = members_live(n->members, n->settings.id);

    return self != NULL && strcmp(node_address(n), self->rec.address) != 0;
}

static void self_answered(struct transport_connect *req, struct channel *channel, int status)
{
    struct moved *m = req->data;
    struct node *n = m->node;

    (void)channel; /* a probe has none */
    m->probed = 0;
    m->has_moved = status != FLO_OK;
    if (status == FLO_DUPLICATE && req->identity == n->identity) {
        standing_refused(n, n->settings.id, FLO_DUPLICATE);
    } else if (status == FLO_OK || !has_new_address(n)) {
        m->self_at = uv_now(n->loop) + RIGHT_MS;
        members_have_stayed(n->members);
    } else if (status != FLO_SHUTDOWN && leads(n)) {
        write_down_absent(n);
        write_down(n, n->settings.id, node_address(n), false); /* it may not reach itself there */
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
    int rc;

    if (k->rec.id == m->node->settings.id) {
        m->probe = (struct transport_connect){
            .data = m, .cb = self_answered, .kind = HANDSHAKE_CALLBACK, .run = m->node->run};
    } else {
        m->probe = (struct transport_connect){.data = m, .cb = member_answered, .kind = HANDSHAKE_PROBE};
    }
    m->probed = k->rec.id;
    rc = transport_connect(m->node->transport, &m->probe, k->rec.id, k->rec.address);
    if (rc != FLO_OK) {
        m->probe.cb(&m->probe, NULL, rc);
    }
}

static void look_at_others(struct moved *m)
{
    struct node *n = m->node;

    if (m->has_moved) {
        write_down_absent(n);
    }
    for (const struct known_member *k = n->members->list; k < n->members->list + n->members->n; k++) {
        if (k->rec.removed || k->index == 0 || k->rec.id == n->settings.id) {
            continue;
        }
        if (is_in_doubt(n, k) && m->probed == 0) {
            probe(m, k);
        } else if (k->reached[0] != '\0' && strcmp(k->reached, k->rec.address) != 0) {
            write_down(n, k->rec.id, k->reached, true);
        }
    }
}

/* Other members come first: this node may have taken the address that the log still has for one of them. */
static void moved_tick(struct node *n)
{
    struct moved *m = n->moved;
    const struct known_member *self = members_live(n->members, n->settings.id);
    uint64_t now = uv_now(n->loop);

    if (now < m->next || m->probed != 0 || self == NULL || n->refusals.is_copy ||
        (!leads(n) && !self->is_relocated)) {
        return;
    }
    m->next = now + EVERY_MS;
    if (leads(n) && (m->has_moved || !self->is_relocated)) {
        look_at_others(m);
    }
    if (self->index > 0 && m->probed == 0 && now >= m->self_at && (self->is_relocated || has_new_address(n))) {
        probe(m, self);
    }
}

static int moved_init(struct node *n)
{
    *n->moved = (struct moved){.node = n};
    return FLO_OK;
}

const struct module moved_module = {MODULE_STATE(moved), .start[START_STATE] = moved_init, .tick = moved_tick};
