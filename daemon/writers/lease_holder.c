/* Who has the lock while turns wait for it.
 *
 * The leader asks the holder's node, and passes the answer on to the nodes that wait (daemon/leader/leader_holder.c).
 * Each turn remembers the longest transaction that it has waited for. */
#include "daemon/writers/lease_impl.h"

#define HEARD_MS 200 /* until the leader tells again */

struct turn *lease_writer(const struct lease *l)
{
    struct turn *t = l->holders;

    while (t != NULL && l->loan.shared && t->said_pid != lease_baton(l)->pid) {
        t = t->next;
    }
    return t;
}

static struct holder describe(const struct lease *l, const struct turn *t, uint64_t since)
{
    struct holder h = {.node = l->node->settings.id, .pid = t->pid, .uid = t->uid, .ms = lease_now(l) - since,
                       .is_guess = t->guesses};

    holder_set_name(h.program, t->program);
    holder_find_user(&h);
    return h;
}

/* Clients pass a shared grant on without telling, so their time counts from when the watch noticed them. */
struct holder lease_own_holder(const struct lease *l)
{
    const struct turn *t = l->reserved != NULL ? l->reserved : lease_writer(l);

    if (t == NULL) {
        return (struct holder){0};
    }
    if (!l->loan.shared) {
        return describe(l, t, l->loan.since != 0 ? l->loan.since : lease_now(l));
    }
    return describe(l, t, l->watch.grant == l->loan.grant && l->loan.pid == t->pid ? l->watch.since : lease_now(l));
}

void turn_note_holder(struct turn *t, struct holder h)
{
    if (h.node != 0 && h.ms >= t->waited_for.ms) {
        t->waited_for = h;
    }
}

void lease_note_holder(struct lease *l, struct holder h)
{
    for (struct turn *t = l->queue; t != NULL; t = t->next) {
        turn_note_holder(t, h);
    }
}

/* Until the fence is lent, the lock counts as that of the turn that is next. */
void lease_tell_holder(struct lease *l)
{
    struct holder h = lease_own_holder(l);

    if (h.node == 0 && l->queue != NULL) {
        h = describe(l, l->queue, lease_now(l));
    }
    if (h.node != 0) {
        struct wire_msg m = holder_message(&h, l->db->name);

        peers_send(l->node->peers, l->lock.leader, &m);
    }
}

void lease_hear_holder(struct db *db, const struct holder *h)
{
    struct lease *l = db->lease;

    if (l != NULL && l->state == LEASE_ASKING) {
        lease_note_holder(l, *h);
        l->writer_heard_at = h->is_guess ? l->writer_heard_at : lease_now(l);
        l->guess_heard_until = h->is_guess ? lease_now(l) + HEARD_MS : 0;
        lease_set_due(l);
    }
}
