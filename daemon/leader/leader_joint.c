/* A joint commit is one transaction over several databases (ext/commit/joint.h). Each part comes as a proposal of its
 * own, under its database's write lock. The leader keeps the parts in memory until it has all, checks each
 * once more, and appends them as one entry. So the log has all of them or none.
 *
 * A database has at most one part here, and only for as long as its sender has the lock.
 *
 * Failure modes: a part never comes: the others go when their locks are given back or revoked. Leadership is
 * lost: all go, and are sent to the next leader like any proposal. A part that goes is answered with FLO_BUSY,
 * so its sender asks again and hears the true reason. */
#include "daemon/leader/leader_impl.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "daemon/db/db.h"
#include "daemon/leader/client_links.h"

struct kept_part
{
    struct kept_part *next;
    struct db *db;
    uint64_t renewed_until; /* then its lock can be revoked like an idle holder's */
    struct offer offer;     /* its decoded records have no images */
    uint8_t bytes[];        /* the record */
};

bool joint_is_part(const struct offer *o)
{
    return o->part.n_parts > 1 && o->part.n_parts <= WIRE_PARTS_MAX && o->n == 1 &&
           o->first.kind == RECORD_TRANSACTION && o->first.n_fragments == 1 && o->first.commit_id != 0;
}

/* The place in the list that points to the database's part, or to NULL. */
static struct kept_part **find(struct leader *l, const struct db *db)
{
    struct kept_part **link = &l->parts;

    while (*link != NULL && (*link)->db != db) {
        link = &(*link)->next;
    }
    return link;
}

static struct kept_part *take_out(struct leader *l, const struct db *db)
{
    struct kept_part **link = find(l, db), *k = *link;

    assert(k != NULL);
    *link = k->next;
    return k;
}

/* For a part that is out of the list: the answer may come straight back with another offer. */
static void refuse(struct leader *l, struct kept_part *k, int rc)
{
    if (k->offer.request != UNASKED) {
        leader_reply(l, k->offer.from, k->offer.request, rc, 0, "");
    }
    free(k);
}

void joint_forget(struct db *db, uint32_t id)
{
    struct leader *l = db->node->leader;
    const struct kept_part *k = *find(l, db);

    if (k != NULL && (id == 0 || k->offer.from == id)) {
        refuse(l, take_out(l, db), FLO_BUSY);
    }
}

void joint_replace(struct db *db, const struct offer *o)
{
    struct kept_part *k = *find(db->node->leader, db);

    if (k != NULL && k->offer.first.commit_id == o->first.commit_id) {
        if (k->offer.from == o->from) {
            k->offer.request = UNASKED; /* only the newer request is awaited */
        }
        joint_forget(db, 0);
    }
}

void joint_tick(struct leader *l, struct db *db)
{
    const struct kept_part *k = *find(l, db);

    if (k != NULL && db->lockq.holder != k->offer.grant) {
        joint_forget(db, 0);
    } else if (k != NULL && leader_clock(l) < k->renewed_until) {
        lockq_adopt(&db->lockq, k->offer.from, k->offer.grant, leader_clock(l));
    }
}

/* True: they are submitted or refused. False: a part is missing. */
static bool submit_if_complete(struct leader *l, struct commit_part joint)
{
    struct kept_part *parts[WIRE_PARTS_MAX];
    const struct offer *offers[WIRE_PARTS_MAX];
    struct db *dbs[WIRE_PARTS_MAX];
    unsigned n = 0;
    int rc;

    for (struct kept_part *k = l->parts; k != NULL && n < joint.n_parts; k = k->next) {
        if (k->offer.part.joint != joint.joint || k->offer.part.n_parts != joint.n_parts) {
            continue;
        }
        if (k->db->lockq.holder != k->offer.grant || !leader_takes_part(k->db, &k->offer)) {
            joint_forget(k->db, 0);
            return false;
        }
        dbs[n] = k->db;
        offers[n++] = &k->offer;
    }
    if (n < joint.n_parts) {
        return false;
    }
    for (unsigned i = 0; i < n; i++) {
        parts[i] = take_out(l, dbs[i]);
    }
    rc = leader_submit_joint(l, dbs, offers, n);
    for (unsigned i = 0; i < n; i++) {
        if (rc != FLO_OK) {
            refuse(l, parts[i], rc);
        } else {
            free(parts[i]);
        }
    }
    return true;
}

int joint_take(struct leader *l, struct db *db, const struct offer *o)
{
    struct kept_part *k = malloc(sizeof *k + o->records.len);

    if (k == NULL) {
        return FLO_NOMEM;
    }
    joint_forget(db, 0); /* an earlier holder's */
    *k = (struct kept_part){.next = l->parts, .db = db, .renewed_until = leader_clock(l) + o->part.wait_ms, .offer = *o};
    k->offer.records.data = memcpy(k->bytes, o->records.data, o->records.len);
    l->parts = k;
    lockq_adopt(&db->lockq, o->from, o->grant, leader_clock(l));
    if (submit_if_complete(l, o->part) || !is_guest(o->from)) {
        return FLO_OK;
    }
    k = *find(l, db);
    if (k != NULL) {
        k->offer.request = UNASKED;
        leader_reply(l, o->from, o->request, FLO_UNKNOWN, 0, "");
    }
    return FLO_OK;
}
