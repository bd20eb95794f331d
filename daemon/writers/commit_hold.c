/* A commit whose client cannot be told that its outcome is unknown: a program under `flotilla run`.
 *
 *  - while it is in doubt, it is proposed to each new leader, with no deadline. After HELD_MS the
 *    wait is in the log and in status
 *  - once raft's log has passed its txid, no leader can commit it, and the deadline counts again
 *  - if its clients are gone, it is given up after HELD_MS, or at once without a leader. The
 *    program may be running on another node by now, and its old write must not arrive later */
#include "lib/worker/log.h"
#include "daemon/writers/lease_impl.h"

#define HELD_MS 1000

/* One of the clients that wait for an outcome, a patient one if there is any. */
static const struct turn *waiter(const struct lease *l)
{
    const struct turn *found = NULL;

    for (const struct turn *t = l->holders; t != NULL; t = t->next) {
        found = t->txid != 0 && (found == NULL || t->is_patient) ? t : found;
    }
    return found;
}

void lease_hold_begin(struct lease *l)
{
    const struct turn *t = waiter(l);

    l->commit.proposal.is_patient = t != NULL && t->is_patient;
    l->commit.held_pid = 0;
}

void lease_hold_look(struct lease *l)
{
    struct lease_commit *c = &l->commit;
    struct proposal *p = &c->proposal;
    const struct turn *t = waiter(l);
    bool is_long = lease_now(l) - c->proposed_at >= HELD_MS;

    if (!p->active) {
        return;
    }
    if (t == NULL && p->is_patient && (is_long || !l->node->view.ready)) {
        p->deadline = 0;
        p->is_patient = false;
    } else if (t != NULL) {
        p->is_patient = t->is_patient && l->db->fsm.txid < c->batch.txid;
    }
    if (t != NULL && p->is_patient && is_long && c->held_pid == 0) {
        c->held_pid = t->pid;
        log_warn("commit_held", "db=%s txid=%llu pid=%u hint=%s", log_db(l->db->name),
                 (unsigned long long)c->batch.txid, t->pid,
                 log_quote("the program waits until the outcome is known: is there a majority of "
                           "nodes?"));
    }
}

void lease_hold_end(struct lease *l, int rc)
{
    if (l->commit.held_pid != 0) {
        log_info("commit_decided", "db=%s txid=%llu pid=%u outcome=%s", log_db(l->db->name),
                 (unsigned long long)l->commit.batch.txid, l->commit.held_pid,
                 rc == FLO_OK ? "committed" : rc == FLO_UNKNOWN ? "unknown" : "failed");
    }
}

uint32_t lease_held_pid(const struct db *db, uint64_t *ms)
{
    const struct lease *l = db->lease;

    if (l == NULL || !l->commit.proposal.active) {
        return 0;
    }
    *ms = lease_now(l) - l->commit.proposed_at;
    return l->commit.held_pid;
}
