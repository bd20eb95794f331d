/* Who votes, and who of them is there; see voters.h. */
#include "daemon/members/voters.h"

#include "lib/format/entry.h"
#include "daemon/base/node.h"
#include "daemon/members/peers.h"

int voters_role(const struct node *n, uint32_t id)
{
    const struct raft_configuration *c = &n->raft.configuration;

    for (unsigned i = 0; n->raft_started && i < c->n; i++) {
        if (c->servers[i].id == id) {
            return c->servers[i].role;
        }
    }
    return -1;
}

uint32_t voters_format(const struct node *n)
{
    const struct raft_configuration *c = &n->raft.configuration;
    uint32_t known = n->log_format > ENTRY_FORMAT_FLOOR ? n->log_format : ENTRY_FORMAT_FLOOR;
    uint32_t least = n->raft_closed ? known : ENTRY_FORMAT; /* a closed raft lists no members */

    for (unsigned i = 0; n->raft_started && i < c->n; i++) {
        const struct peer *p;
        if (c->servers[i].id == n->settings.id) {
            continue;
        }
        p = peers_find((struct peers *)n->peers, (uint32_t)c->servers[i].id);
        if (p == NULL || p->format == 0) {
            return known;
        }
        least = p->format < least ? p->format : least;
    }
    return least > known ? least : known;
}

bool voters_read_joint(const struct node *n)
{
    return voters_format(n) >= ENTRY_FORMAT_JOINT;
}

bool voters_connected(const struct node *n, uint32_t id)
{
    const struct peer *p;

    if (id == n->settings.id) {
        return true;
    }
    p = peers_find((struct peers *)n->peers, id);
    return p != NULL && p->link != NULL;
}

bool voters_takes_part(const struct node *n, uint32_t id)
{
    const struct peer *p = peers_find(n->peers, id);

    return id == n->settings.id ? !n->disk_hangs : p != NULL && peer_takes_part(p);
}

bool voters_lacks_pages(const struct node *n, uint32_t id)
{
    const struct peer *p = peers_find(n->peers, id);

    return id == n->settings.id ? n->lack.n_databases > 0 : p != NULL && p->link != NULL && p->lack.n_databases > 0;
}

bool voters_counts(const struct node *n, uint32_t id)
{
    return voters_takes_part(n, id) && !voters_lacks_pages(n, id);
}

unsigned voters_majority(const struct node *n)
{
    const struct raft_configuration *c = &n->raft.configuration;
    unsigned voters = 0;

    for (unsigned i = 0; i < c->n; i++) {
        voters += c->servers[i].role == RAFT_VOTER;
    }
    return voters / 2 + 1;
}

uint32_t voters_awaited(const struct node *n)
{
    const struct raft_configuration *c = &n->raft.configuration;
    unsigned counting = 0;
    uint32_t lacking = 0;

    for (unsigned i = 0; i < c->n; i++) {
        uint32_t id = (uint32_t)c->servers[i].id;

        if (c->servers[i].role == RAFT_VOTER) {
            counting += voters_counts(n, id);
            lacking = voters_lacks_pages(n, id) ? id : lacking;
        }
    }
    if (voters_lacks_pages(n, n->view.id)) {
        return n->view.id;
    }
    return counting < voters_majority(n) ? lacking : 0;
}

bool voters_need_this_one(const struct node *n)
{
    unsigned others = 0;

    for (unsigned i = 0; i < n->peers->n; i++) {
        const struct peer *p = &n->peers->list[i];

        others += voters_role(n, p->id) == RAFT_VOTER && peer_counts(p) && (!p->no_room || p->id == n->view.id);
    }
    return others < voters_majority(n);
}

bool voters_without_room(const struct node *n)
{
    const struct raft_configuration *c = &n->raft.configuration;
    unsigned voters = 0, there = 0, full = 0;

    for (unsigned i = 0; i < c->n; i++) {
        uint32_t id = (uint32_t)c->servers[i].id;
        const struct peer *p = peers_find((struct peers *)n->peers, id);
        if (c->servers[i].role != RAFT_VOTER) {
            continue;
        }
        voters++;
        if (voters_connected(n, id)) {
            there++;
            full += p != NULL && p->no_room ? 1 : 0; /* NULL: this node */
        }
    }
    return there > voters / 2 && there - full <= voters / 2;
}

bool voters_are_in_reach(const struct node *n)
{
    const struct raft_configuration *c = &n->raft.configuration;
    unsigned there = 0;

    for (unsigned i = 0; i < c->n; i++) {
        there += c->servers[i].role == RAFT_VOTER && voters_connected(n, (uint32_t)c->servers[i].id);
    }
    return there >= voters_majority(n);
}

bool voters_can_elect(const struct node *n)
{
    const struct raft_configuration *c = &n->raft.configuration;
    unsigned voters = 0, fit = 0;

    for (unsigned i = 0; i < c->n; i++) {
        const struct peer *p = peers_find(n->peers, (uint32_t)c->servers[i].id);

        if (c->servers[i].role == RAFT_VOTER) {
            voters++;
            fit += p != NULL && peer_is_fit(p);
        }
    }
    return fit > voters / 2;
}
