/* Until when the lease's position includes all that the cluster has acknowledged.
 *
 * A transaction is given the fence only if its client asked by then, however much later that is done. Each
 * proof counts from when this node sent something, so no delay or pause can stretch it:
 *
 *   a grant or a claim           from the request for it, for as long as the leader's FRESH says
 *   a commit that kept the lock  from its proposal, for WIRE_FRESH_MS
 *   on the leader                its mandate (daemon/leader/mandate.h)
 *
 * For a later client the lock is given back, and requested anew. Clients that share a grant do not ask
 * for each transaction, so they find the time in the baton. */
#include "daemon/leader/mandate.h"
#include "daemon/writers/lease_impl.h"

uint64_t lease_fresh_until(const struct lease *l)
{
    const struct node *n = l->node;
    bool leads = l->lock.leader == n->settings.id && l->lock.term == n->view.term;
    uint64_t mandate = leads ? mandate_until(n->leader) : 0;

    if (l->lock.number == 0) {
        return 0;
    }
    return mandate > l->lock.fresh_until ? mandate : l->lock.fresh_until;
}

bool lease_covers(const struct lease *l, const struct turn *t)
{
    return t->since <= lease_fresh_until(l) || t->resumes;
}

/* Clients read the two numbers in the opposite order, so that a mix of old and new gives too early a time. */
void lease_show_fresh(const struct lease *l)
{
    if (l->loan.open) {
        uint64_t until = lease_fresh_until(l), suspended_ms = l->node->suspended_ms;

        lease_baton(l)->fresh_until = until > suspended_ms ? until - suspended_ms : 0;
        lease_baton(l)->suspended_ms = suspended_ms;
    }
}

/* A later leader does not wait for a node that already follows it. */
void lease_prove_fresh(struct lease *l, uint64_t sent_at, uint64_t ms)
{
    uint64_t until = l->lock.term == l->node->view.term ? sent_at + ms : sent_at;

    if (until > l->lock.fresh_until) {
        l->lock.fresh_until = until;
    }
}

void lease_end_fresh(struct lease *l)
{
    if (l->lock.fresh_until >= lease_now(l)) {
        l->lock.fresh_until = lease_now(l) - 1;
    }
    lease_show_fresh(l);
}
