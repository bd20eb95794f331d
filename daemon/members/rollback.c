/* Members whose disks were rolled back.
 *
 * Such a node cannot know that itself. So each tells the others how much of the committed log it has on its disk,
 * and with how much its process began. A process that began with less than its predecessor had was rolled back.
 * The others remember that only while they run.
 *
 * Its leader still believes the old acknowledgements, and needs a new term (G27). Loop thread only. */
#include <inttypes.h>

#include "lib/worker/log.h"
#include "daemon/base/module.h"
#include "daemon/members/handover.h"
#include "daemon/members/members.h"
#include "daemon/raft/raft_guard.h"

#define TELL_MS 500

static uint64_t durable_index(const struct node *n)
{
    return n->raft.commit_index < n->raft.last_stored ? n->raft.commit_index : n->raft.last_stored;
}

static void tell(struct node *n, struct peer *p)
{
    const struct wire_msg m = {
        .type = MSG_EXTENT, .extent = {.run = n->run, .start_index = n->start_index, .durable_index = durable_index(n)}};

    p->extent.told_index = m.extent.durable_index;
    p->extent.told_at = uv_now(n->loop);
    (void)peers_send(n->peers, p->id, &m); /* else on its next link */
}

static void rollback_greet(struct node *n, uint32_t id)
{
    tell(n, peers_find(n->peers, id));
}

static void name_it(struct node *n, struct peer *p)
{
    p->extent.rollback = ROLLBACK_BEHIND;
    events_add(&n->events, wall_ms(), EVENT_NODE_ROLLED_BACK, NULL,
               "node %" PRIu32 " has lost writes that it had acknowledged: its disk was rolled back", p->id);
    log_warn("member_rolled_back", "peer=%" PRIu32 " hint=%s", p->id,
             log_quote("it catches up by itself; keep the other nodes running until then. Unless somebody has "
                       "restored a snapshot or a copy there, its disk loses synced writes"));
}

/* A process that began without a log has set its own aside: log_divergence.h. */
static void rollback_hear(struct node *n, uint32_t from, const struct wire_msg *m)
{
    const struct known_member *k = members_live(n->members, from);
    struct peer *p = peers_find(n->peers, from);
    struct peer_extent *e = &p->extent;

    if (k != NULL && k->rec.identity != e->identity) {
        *e = (struct peer_extent){.identity = k->rec.identity};
    }
    if (m->extent.run != e->run && m->extent.start_index != 0 && m->extent.start_index < e->durable_index) {
        name_it(n, p);
    } else if (m->extent.run != e->run && e->rollback == ROLLBACK_CAUGHT_UP) {
        e->rollback = ROLLBACK_NONE;
    }
    e->run = m->extent.run;
    e->durable_index = m->extent.durable_index;
}

static void begin_new_term(struct node *n)
{
    if (handover_successor(n, HANDOVER_NEW_TERM, ANY_PEER) != NULL) {
        (void)handover_begin(n, HANDOVER_NEW_TERM, ANY_PEER); /* else at a later tick */
    } else if (!n->transferring) {
        raft_guard_stand_again(n->guard);
    }
}

/* A member reports a leader's term once it has applied all that this leader had when they met. */
static void rollback_tick(struct node *n)
{
    for (struct peer *p = n->peers->list; p < n->peers->list + n->peers->n; p++) {
        struct peer_extent *e = &p->extent;

        if (p->link == NULL) {
            continue;
        }
        if (e->told_index != durable_index(n) && (n->lame_duck || uv_now(n->loop) >= e->told_at + TELL_MS)) {
            tell(n, p);
        }
        if (raft_guard_has_forgotten(n->guard, p->id)) {
            if (e->rollback != ROLLBACK_BEHIND) {
                name_it(n, p);
            }
            begin_new_term(n);
        } else if (e->rollback == ROLLBACK_BEHIND && p->reported_at > p->linked_at && p->leader_term != 0) {
            e->rollback = ROLLBACK_CAUGHT_UP;
        }
    }
}

const struct module rollback_module = {
    .tick = rollback_tick, .greet = rollback_greet, .hear[MSG_EXTENT] = rollback_hear};
