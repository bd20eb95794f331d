/* May an order about the members begin? See membership.h. */
#include "daemon/leader/membership_impl.h"

#include <stdio.h>
#include <string.h>

#include "lib/wire/address.h"
#include "lib/base/error.h"
#include "daemon/base/node.h"
#include "daemon/db/db.h"
#include "daemon/members/lacks.h"
#include "daemon/members/members.h"
#include "daemon/members/voters.h"

int membership_refuse(char *text, size_t n, int rc, const char *why)
{
    snprintf(text, n, "%s", why);
    return rc;
}

int membership_refuse_lacking(const struct node *n, uint32_t id, char *text, size_t text_n)
{
    char lack[LACK_TEXT_BYTES];

    snprintf(text, text_n, "node %u %s; repeat the command when it is ready", id, lacks_text(n, id, lack));
    return FLO_BUSY;
}

/* Would a majority of the voters that are left without id count for commits? *lacking: one of these
 * voters that lacks pages, or 0. */
static bool quorum_without(const struct node *n, uint32_t id, uint32_t *lacking)
{
    const struct raft_configuration *c = &n->raft.configuration;
    unsigned voters = 0, there = 0;

    *lacking = 0;
    for (unsigned i = 0; i < c->n; i++) {
        uint32_t other = (uint32_t)c->servers[i].id;

        if (c->servers[i].role == RAFT_VOTER && other != id) {
            voters++;
            there += voters_counts(n, other);
            *lacking = voters_lacks_pages(n, other) ? other : *lacking;
        }
    }
    return voters > 0 && there > voters / 2;
}

/* Each machine takes a loopback address for its own. */
static bool means_another_machine(const struct node *n, const struct member_order *o)
{
    for (unsigned i = 0; address_is_loopback(o->address) && i < n->members->n; i++) {
        const struct member_record *r = &n->members->list[i].rec;

        if (!r->removed && r->id != o->id && !address_is_loopback(r->address) && !address_is_unknown(r->address)) {
            return !o->force;
        }
    }
    return false;
}

static int refuse_loopback(const struct member_order *o, char *text, size_t text_n)
{
    snprintf(text, text_n, "that is a loopback address: give the one by which the other members reach the node%s",
             o->is_early ? "" : ", or use --force");
    return FLO_INVALID;
}

static int check_add(const struct node *n, const struct member_order *o,
                     char *text, size_t text_n)
{
    const struct known_member *k = members_live(n->members, o->id);
    char host[ADDRESS_MAX + 1], port[ADDRESS_MAX + 1];
    unsigned live = 0;

    if (o->id < 1 || o->id > 65535 ||
        address_split(o->address, host, port) != FLO_OK) {
        return membership_refuse(text, text_n, FLO_INVALID,
                                 "a member is a number from 1 to 65535 and host:port");
    }
    if (o->verb == MEMBER_ADD && k != NULL && voters_role(n, o->id) >= 0 &&
        strcmp(k->rec.address, o->address) != 0) {
        return membership_refuse(text, text_n, FLO_EXISTS,
                                 "that number is a member already; choose another. If that node has moved with "
                                 "its directory, use 'member address NUMBER=HOST:PORT'; if it has lost its "
                                 "directory, 'member replace NUMBER=HOST:PORT'");
    }
    for (unsigned i = 0; i < n->members->n; i++) {
        const struct member_record *r = &n->members->list[i].rec;
        live += r->removed ? 0 : 1;
        if (!r->removed && r->id != o->id &&
            strcmp(r->address, o->address) == 0) {
            return membership_refuse(text, text_n, FLO_EXISTS,
                                     "another member has that address");
        }
    }
    if (means_another_machine(n, o)) {
        return refuse_loopback(o, text, text_n);
    }
    if (k == NULL && live >= MEMBERS_MAX) {
        return membership_refuse(text, text_n, FLO_TOOBIG,
                                 "the cluster has as many members as it can have (9)");
    }
    return FLO_OK;
}

/* Members that have swapped their addresses would otherwise block each other. */
static bool has_left_its_address(const struct node *n, const struct known_member *k)
{
    const char *now = k->rec.id == n->settings.id ? n->found_address : k->reached;

    return now[0] != '\0' && strcmp(now, k->rec.address) != 0;
}

static int check_address(const struct node *n, const struct member_order *o,
                         char *text, size_t text_n)
{
    char host[ADDRESS_MAX + 1], port[ADDRESS_MAX + 1];
    const struct known_member *k = members_named(n->members, o->address);

    if (address_split(o->address, host, port) != FLO_OK) {
        return membership_refuse(text, text_n, FLO_INVALID, "an address is host:port");
    }
    if (k != NULL && k->rec.id != o->id && !has_left_its_address(n, k)) {
        return membership_refuse(text, text_n, FLO_EXISTS,
                                 "another member has that address");
    }
    return means_another_machine(n, o) ? refuse_loopback(o, text, text_n) : FLO_OK;
}

/* A database that most voters lack, unless that member is known to have no more of it. NULL: none. */
static const struct db *last_copy_on(const struct node *n, uint32_t id)
{
    const struct peer *p = peers_find(n->peers, id);

    for (const struct db *db = n->dbs; db != NULL && p != NULL; db = db->next) {
        const struct peer_db *d = p->link != NULL ? peer_report(p, db->name, db_life(db)) : NULL;

        if (db->row != NULL && db->row->pages == PAGES_LOST && db->fsm.txid > 0 &&
            (d == NULL || d->health != DB_DESYNCED || d->position.txid > db->applied.txid)) {
            return db;
        }
    }
    return NULL;
}

static int check_leaving(const struct node *n, const struct member_order *o,
                         char *text, size_t text_n)
{
    const struct db *last = o->verb == MEMBER_REMOVE && !o->force ? last_copy_on(n, o->id) : NULL;
    uint32_t lacking;

    if (o->id == n->settings.id) {
        return membership_refuse(text, text_n, FLO_IDENTITY,
                                 "that node leads: transfer leadership first");
    }
    if (last != NULL) {
        snprintf(text, text_n, "node %u may have the last copy of %.100s: bring it back first, or give that "
                 "copy up with --force", o->id, catalog_label(n->catalog, last->name));
        return FLO_MISMATCH;
    }
    if (voters_role(n, o->id) == RAFT_VOTER && !o->force &&
        !quorum_without(n, o->id, &lacking)) {
        if (lacking != 0) {
            return membership_refuse_lacking(n, lacking, text, text_n);
        }
        return membership_refuse(text, text_n, FLO_MISMATCH,
                                 "the remaining voters would have no majority that is "
                                 "connected and healthy, so all writes would stop; bring "
                                 "other nodes back first, or use --force");
    }
    return FLO_OK;
}

/* Also of a member that was removed: an order that was interrupted between "it
 * left" and "it is back" looks like that after CLEANUP_MS. */
static int check_replace(const struct node *n, struct member_order *o,
                         char *text, size_t text_n)
{
    const struct known_member *k = members_known(n->members, o->id);
    uint32_t lacking;

    if (k == NULL) {
        return membership_refuse(text, text_n, FLO_NOTFOUND, "no member has that number");
    }
    if (o->id == n->settings.id) {
        return membership_refuse(text, text_n, FLO_IDENTITY,
                                 "that node leads, so it was not wiped");
    }
    if (voters_role(n, o->id) == RAFT_VOTER && !o->force && !quorum_without(n, o->id, &lacking) && lacking != 0) {
        return membership_refuse_lacking(n, lacking, text, text_n);
    }
    if (o->address[0] != '\0') {
        return check_add(n, o, text, text_n);
    }
    snprintf(o->address, sizeof o->address, "%s", k->rec.address);
    return k->rec.removed ? check_add(n, o, text, text_n) : FLO_OK;
}

int membership_check(const struct node *n, struct member_order *o, char *text, size_t text_n)
{
    const struct membership *m = n->membership;
    bool coming = m->active && m->order.id == o->id;

    if (o->verb == MEMBER_ADD) {
        return check_add(n, o, text, text_n);
    }
    if (o->verb == MEMBER_REPLACE) {
        return check_replace(n, o, text, text_n);
    }
    if (members_live(n->members, o->id) == NULL && !(coming && o->verb == MEMBER_REMOVE)) {
        return membership_refuse(text, text_n, FLO_NOTFOUND, "no member has that number");
    }
    switch (o->verb) {
        case MEMBER_DEMOTE:
        case MEMBER_REMOVE:
            return check_leaving(n, o, text, text_n);
        case MEMBER_ADDRESS:
            return check_address(n, o, text, text_n);
        default:
            return FLO_OK;
    }
}
