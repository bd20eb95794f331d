/* What the tick and the members tell this node's leases (lease.h). */
#include "lib/base/error.h"
#include "daemon/base/module.h"
#include "daemon/db/db.h"
#include "daemon/leader/leader.h"
#include "daemon/writers/lease.h"

static void tick(struct node *n)
{
    leases_kick(n);
    leases_renew(n);
}

static bool is_busy(const struct node *n)
{
    return n->n_waiting > 0 || leases_in_use(n);
}

/* A grant that nobody waits for any more. It stays if a lease has that lock: it claimed it
 * twice, as the leader changed, and waits for the second answer only. */
static void return_grant(struct node *n, uint32_t from,
                         const struct wire_msg *grant)
{
    struct wire_msg m = {.type = MSG_PEER_RELEASE};

    if (leases_have(n, grant->peer_grant.grant)) {
        return;
    }
    m.peer_release.term = grant->peer_grant.term;
    m.peer_release.grant = grant->peer_grant.grant;
    peers_send(n->peers, from, &m);
}

static void wanted(struct node *n, uint32_t from, const struct wire_msg *m)
{
    struct wire_msg answer = {.type = MSG_RESULT, .request = m->request};
    bool in_use = leases_wanted(n, m->wanted.term, m->wanted.grant, m->request != 0);

    if (m->request != 0) {
        answer.result.code = (uint32_t)(in_use ? FLO_BUSY : FLO_OK);
        peers_send(n->peers, from, &answer);
    }
}

static void hear_holder(struct node *n, uint32_t from, const struct wire_msg *m)
{
    struct db *db = db_find(n, m->holder.db);
    struct holder h = holder_of_message(m);

    if (db != NULL && !leader_hear_holder(n->leader, db, from, &h)) {
        lease_hear_holder(db, &h);
    }
}

static void hear_fresh(struct node *n, uint32_t, const struct wire_msg *m)
{
    leases_hear_fresh(n, m->fresh.asked, m->fresh.ms);
}

static void hear_revoked(struct node *n, uint32_t, const struct wire_msg *m)
{
    leases_revoked(n, m->revoked.term, m->revoked.grant);
}

const struct module leases_module = {
    .tick = tick, .is_busy = is_busy, .hear[MSG_FRESH] = hear_fresh, .hear[MSG_PEER_GRANT] = return_grant,
    .hear[MSG_WANTED] = wanted, .hear[MSG_HOLDER] = hear_holder, .hear[MSG_REVOKED] = hear_revoked};
