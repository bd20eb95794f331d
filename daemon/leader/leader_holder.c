/* What the leader asks of the write lock's holder while others wait, and what it tells those.
 *
 * WANTED makes a lease pass the lock on soon. As a *probe* it is answered, with HOLDER and whether that client is
 * writing. A request for a lock that is free is then refused. But it waits for a mere guess
 * (ext/lock/lock_reserve.c), because a reader must not make a write fail. */
#include "daemon/leader/leader_impl.h"

#include "lib/base/error.h"
#include "daemon/db/db.h"
#include "daemon/leader/client_links.h"

#define PROBE_MS 50       /* between two probes, plus a round trip */
#define GUESS_WAIT_MS 150 /* plus two round trips: until the next probe is answered */

static void probed(struct peer_request *r, const struct wire_msg *m, int rc)
{
    struct db *db = r->data;

    (void)rc;
    if (m != NULL && m->type == MSG_RESULT && m->result.code == FLO_BUSY) {
        lockq_in_use(&db->lockq);
    }
}

struct holder leader_holder(const struct db *db)
{
    const struct lockq *q = &db->lockq;
    struct holder h;

    if (q->holder == 0) {
        return (struct holder){0};
    }
    if (q->holder == db->leading.holder_grant && q->holder_node == db->leading.holder.node) {
        return db->leading.holder;
    }
    h = client_links_holder(db->node->client_links, q->holder_node);
    h.ms = leader_clock(db->node->leader) - q->holder_since;
    return h;
}

static void tell_waiters(struct db *db)
{
    struct node *n = db->node;
    struct holder h = leader_holder(db);
    struct wire_msg m = holder_message(&h, db->name);

    for (const struct lock_waiter *w = db->lockq.head; w != NULL; w = w->next) {
        if (w->node != db->lockq.holder_node && !is_guest(w->node)) {
            peers_send(n->peers, w->node, &m);
        }
    }
}

void leader_say_wanted(struct db *db, bool probes)
{
    const struct lockq *q = &db->lockq;
    const struct node *n = db->node;
    struct wire_msg m = {.type = MSG_WANTED, .wanted = {n->leader->ready_term, q->holder}};

    if (is_guest(q->holder_node)) { /* a guest is sent no WANTED */
        if (probes) {
            tell_waiters(db);
        }
        return;
    }
    if (probes) {
        peers_forget(n->peers, &db->leading.probe);
        db->leading.probe.data = db;
        db->leading.probe.cb = probed;
        peers_request(n->peers, &db->leading.probe, q->holder_node, &m);
    } else {
        peers_send(n->peers, q->holder_node, &m);
    }
}

void leader_probe_at_times(struct leader *l, struct db *db)
{
    const struct lockq *q = &db->lockq;
    uint64_t now = leader_clock(l);

    if (q->holder != 0 && q->head != NULL && now - q->head->since >= PROBE_MS + leader_trip_ms(l) &&
        now - db->leading.probed_at >= PROBE_MS + leader_trip_ms(l)) {
        db->leading.probed_at = now;
        leader_say_wanted(db, true);
    }
}

bool leader_hear_holder(struct leader *l, struct db *db, uint32_t from, const struct holder *h)
{
    if (db->lockq.holder == 0 || db->lockq.holder_node != from) {
        return false;
    }
    db->leading.holder = *h;
    db->leading.holder_grant = db->lockq.holder;
    if (h->is_guess) {
        lockq_await_guess(&db->lockq, leader_clock(l) + GUESS_WAIT_MS + 2 * leader_trip_ms(l));
    }
    tell_waiters(db);
    return true;
}
