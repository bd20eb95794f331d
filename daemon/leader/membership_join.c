/* Which number a machine gets that asks to join, and which order it needs; see membership.h. */
#include "daemon/leader/membership_impl.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "lib/base/error.h"
#include "daemon/base/node.h"
#include "daemon/members/members.h"
#include "daemon/members/peers.h"
#include "daemon/members/voters.h"

static const struct known_member *live_with_identity(const struct members *m, uint64_t identity)
{
    for (unsigned i = 0; identity != 0 && i < m->n; i++) {
        if (m->list[i].rec.identity == identity && !m->list[i].rec.removed) {
            return &m->list[i];
        }
    }
    return NULL;
}

/* The numbers of removed members are skipped: their machines may still have certificates. */
static uint32_t unused_number(const struct members *m)
{
    uint32_t id = 1;

    while (members_known(m, id) != NULL) {
        id++;
    }
    return id;
}

static int choose_number(const struct membership *m, struct applicant *a, char *text, size_t text_n)
{
    struct node *n = m->node;
    const struct known_member *there = members_named(n->members, a->address);
    const struct peer *old = peers_find(n->peers, a->replaces);

    if (a->has_joined) {
        return membership_refuse(text, text_n, FLO_NOTFOUND, "this node was removed or replaced, and can join "
                                 "again only with an empty directory: stop it, and move its directory aside");
    }
    if (a->replaces == n->settings.id || (old != NULL && old->link != NULL)) {
        snprintf(text, text_n, "node %" PRIu32 " is running: check the number with 'flotilla status' on a "
                 "member, or stop that node first", a->replaces);
        return FLO_EXISTS;
    }
    if (there != NULL && there->rec.id != a->replaces) {
        snprintf(text, text_n, "%s is the address of node %" PRIu32 ": if that node has lost its directory, use "
                 "--replace %" PRIu32 "; otherwise give another --address", a->address, there->rec.id, there->rec.id);
        return FLO_EXISTS;
    }
    a->id = a->replaces != 0 ? a->replaces : unused_number(n->members);
    return FLO_OK;
}

int membership_join(struct membership *m, struct applicant *a, char *text, size_t text_n)
{
    const struct known_member *k = live_with_identity(m->node->members, a->identity);
    struct member_order o = {.verb = a->replaces != 0 && k == NULL ? MEMBER_REPLACE : MEMBER_ADD,
                             .standby = a->standby, .is_early = true};
    int rc = membership_check_leader(m->node, text, text_n);

    if (rc == FLO_OK && k == NULL) {
        rc = choose_number(m, a, text, text_n);
    }
    if (rc != FLO_OK) {
        return rc;
    }
    if (k != NULL) {
        int role = voters_role(m->node, k->rec.id);

        a->id = k->rec.id;
        a->is_done = (role == RAFT_VOTER || (role == RAFT_STANDBY && a->standby)) &&
                     !(m->active && m->order.id == a->id);
    }
    if (a->is_done) {
        return FLO_OK;
    }
    if (m->active && strcmp(m->order.address, a->address) != 0) {
        return membership_refuse_another(m, text, text_n);
    }
    o.id = a->id;
    snprintf(o.address, sizeof o.address, "%s", a->address);
    return membership_order(m, &o, text, text_n);
}
