/* Which way an application's operation takes, seen from outside of the extension.
 *
 * The linker sends here (--wrap) the messages that an application sends and receives, and the
 * calls by which it takes its daemon's files. They leave a trail in its proc. When the operation
 * ends, the trail says which counter it belongs to. On the way, ambush.c is told of the moments
 * at which a fault hurts most.
 *
 * The table flotilla_client cannot tell the same: all nodes share one process, so it would list
 * the connections of all of them.
 *
 * Nothing here knows how the extension or the daemon works inside. */
#include "lib/base/error.h"
#include "lib/replica/fence.h"
#include "lib/wire/frames.h"
#include "lib/directory/read_page.h"
#include "lib/replica/replica.h"
#include "tests/sim/sim.h"

int __real_frames_send(struct frames *f, const struct wire_msg *m);
int __wrap_frames_send(struct frames *f, const struct wire_msg *m);
int __real_frames_next(struct frames *f, struct wire_msg *m, int64_t deadline);
int __wrap_frames_next(struct frames *f, struct wire_msg *m, int64_t deadline);
int __real_replica_open_away(struct replica *r, const char *dir, const char *name, unsigned ms);
int __wrap_replica_open_away(struct replica *r, const char *dir, const char *name, unsigned ms);
int __real_replica_open_beside(struct replica *r, const char *dir, const char *name, uint64_t txid);
int __wrap_replica_open_beside(struct replica *r, const char *dir, const char *name, uint64_t txid);
int __real_replica_publish_pending(struct replica *r);
int __wrap_replica_publish_pending(struct replica *r);

static void note_step(const char *what, const char *detail)
{
    note("client %d.%d %s %s", sim.cur->node + 1, sim.cur->slot, what, detail);
}

/* How many applications of this node wait for the outcome of a shared commit? */
static unsigned waiting(int node)
{
    unsigned n = 0;

    for (int k = 0; k < SIM_CLIENTS; k++) {
        n += nodes[node].clients[k] != NULL && nodes[node].clients[k]->trail.pending != 0;
    }
    return n;
}

void trail_in_statement(void)
{
    note_step("is in", "a statement");
    if (waiting(sim.cur->node) > 0 || chance(100)) {
        ambush_at(AT_STATEMENT);
    }
}

/* ---- Messages ------------------------------------------------------------------------- */

static void sent_to_daemon(struct trail *t, const struct wire_msg *m, bool sent)
{
    if (m->type == MSG_LOCK || m->type == MSG_SHARE) {
        /* The same statement may run again, and only its last run counts. */
        *t = (struct trail){.shares = m->type == MSG_SHARE};
    } else if (m->type == MSG_COMMIT && sent) {
        t->commit_sent = true;
        ambush_at(AT_COMMIT);
    } else if (m->type == MSG_READ_FRESH) {
        t->asked_fresh = true;
    } else if (m->type == MSG_SEEN) {
        count(writer_waited);
    } else if (m->type == MSG_PENDING) {
        t->shared = true;
        t->pending = m->request;
        if (sent && waiting(sim.cur->node) > 1) {
            ambush_at(AT_PENDING);
        }
    }
}

static void sent_to_leader(struct trail *t, const struct wire_msg *m)
{
    if (m->type == MSG_PEER_LOCK) {
        t->claims = m->peer_lock.held != 0;
        ambush_at(AT_GUEST_LOCK);
    } else if (m->type == MSG_PROPOSE_ALL || (m->type == MSG_PROPOSE && m->propose.last)) {
        sim.counters[COUNT_guest_proposed_again] += t->proposed;
        sim.counters[COUNT_guest_proposed_several] += m->type == MSG_PROPOSE_ALL;
        t->proposed = true;
        ambush_at(AT_GUEST_PROPOSE);
    } else if (m->type == MSG_GUEST_READ) {
        t->read = true;
    } else if (m->type == MSG_SEEN) {
        count(guest_waited);
    } else if (m->type == MSG_OUTCOME) {
        t->asked_outcome = true;
    } else if (m->type == MSG_RESYNC_BEGIN) {
        count(guest_resync);
    }
}

int __wrap_frames_send(struct frames *f, const struct wire_msg *m)
{
    bool guest = os_is_guest_link(f->fd);
    int rc;

    swarm_preempt();
    rc = __real_frames_send(f, m);
    note_step(rc != FLO_OK ? "cannot send" : guest ? "sends as a guest" : "sends",
              wire_name(m->type));
    if (!guest) {
        sent_to_daemon(&sim.cur->trail, m, rc == FLO_OK);
    } else if (rc == FLO_OK) {
        sent_to_leader(&sim.cur->trail, m);
    }
    return rc;
}

int __wrap_frames_next(struct frames *f, struct wire_msg *m, int64_t deadline)
{
    struct trail *t = &sim.cur->trail;
    int rc = __real_frames_next(f, m, deadline);

    if (rc != FLO_OK || m->type == MSG_ENTRY) {
        return rc;
    }
    if (script_failure("connection") != 0) {
        frames_drop(f);
        return FLO_IO;
    }
    if (m->type == MSG_RESULT) {
        m->request += (uint64_t)script_failure("number of a result");
        m->type += (unsigned)script_failure("type of a result");
    }
    note_step("hears", m->type == MSG_RESULT ? flo_strerror((int)m->result.code)
                                             : wire_name(m->type));
    if (m->type == MSG_GRANT && !t->shares) {
        ambush_at(AT_GRANT);
    } else if (m->type == MSG_PEER_GRANT && t->claims) {
        count(lock_claimed);
    } else if (m->type == MSG_RESULT && m->request == t->pending && !os_is_guest_link(f->fd)) {
        t->pending = 0;
    }
    swarm_preempt();
    return rc;
}

WRAP(void, commit_collected, struct commit *c, const struct commit_batch *batch, int rc)
{
    sim.cur->trail.commit_id = batch->ids[0];
    if (sim.cur->side_write != 0 && batch->txid > 1) { /* txid 1 is the empty page 1 */
        side_commit_named(batch->ids[0]);
    }
    __real_commit_collected(c, batch, rc);
}

/* ---- The daemon's files --------------------------------------------------------------- */

WRAP(bool, read_page_was_taken, const char *dir)
{
    bool was_taken = __real_read_page_was_taken(dir);

    sim.cur->trail.found_copy |= !was_taken;
    return was_taken;
}

int __wrap_replica_open_away(struct replica *r, const char *dir, const char *name, unsigned ms)
{
    int rc = FALLIBLE(replica_open_away, r, dir, name, ms);

    if (rc == FLO_OK) {
        note_step("takes over", "from its daemon");
        sim.cur->trail.took_over = true;
        sim.counters[COUNT_guest_met_foreign] +=
            replica_baton(r) != NULL && replica_baton(r)->foreign_txid > r->position.txid;
        ambush_at(AT_TAKE_OVER);
    }
    return rc;
}

int __wrap_replica_open_beside(struct replica *r, const char *dir, const char *name, uint64_t txid)
{
    int rc = __real_replica_open_beside(r, dir, name, txid);

    if (rc == FLO_OK) {
        note_step("goes on", "beside its daemon");
        sim.cur->trail.beside = true;
    }
    return rc;
}

int __wrap_replica_publish_pending(struct replica *r)
{
    if (!sim.cur->daemon) {
        note_step("publishes", "what is pending");
        sim.counters[COUNT_pending_found_committed] += !sim.cur->trail.proposed;
        ambush_at(AT_PUBLISH);
    }
    return FALLIBLE(replica_publish_pending, r);
}

/* ---- The end of an operation ------------------------------------------------------------ */

static void count_shared(const struct trail *t)
{
    count(write_shared);
    if (t->pending == 0) {
        return; /* the daemon has answered */
    }
    sim.counters[COUNT_pending_proposed] += t->proposed;
    sim.counters[COUNT_pending_learned] += !t->proposed && t->asked_outcome;
    sim.counters[COUNT_pending_after_finisher] += t->finisher_killed;
}

void trail_committed(void)
{
    const struct trail *t = &sim.cur->trail;
    const struct node *n = nodes[sim.cur->node].node;

    if (t->shared) {
        count_shared(t);
    } else if (t->took_over && t->commit_sent) {
        count(taken_over_after_commit);
    } else if (t->took_over) {
        count(taken_over_before_commit);
    } else if (t->beside) {
        count(write_beside);
    } else if (t->commit_sent) {
        sim.counters[COUNT_outcome_beside] += t->asked_outcome;
    } else if (t->proposed && n != NULL && n->lame_duck) {
        count(write_while_drained);
    } else if (t->proposed) {
        count(write_without_daemon);
    }
}

void trail_killed(const struct proc *p)
{
    if (!p->trail.took_over || p->trail.pending == 0 || waiting(p->node) == 0) {
        return;
    }
    count(finisher_killed);
    for (int k = 0; k < SIM_CLIENTS; k++) {
        struct proc *other = nodes[p->node].clients[k];

        if (other != NULL && other->trail.pending != 0) {
            other->trail.finisher_killed = true;
        }
    }
}
