/* A scripted schedule: a node that has just started is elected, and hands over before it is ready.
 *
 * During a handover, libraft names no leader. The node is paused and the handover fails, so it
 * commits a second barrier. It must then serve its own clients like any leader. */
#include "daemon/leader/leader.h"
#include "daemon/members/handover.h"
#include "tests/sim/sim.h"

#define PATIENCE_US 10000000

static void filter(int from, int to, struct raft_message *m, bool *drop)
{
    (void)to;
    *drop |= m->type == RAFT_TIMEOUT_NOW || (m->type == RAFT_REQUEST_VOTE && from != 0);
}

static bool leads(struct node *n)
{
    return n->raft_started && raft_state(&n->raft) == RAFT_LEADER;
}

static bool has_committed(struct node *n)
{
    return n->leader->ready_term != 0;
}

static bool serves(struct node *n)
{
    return n->view.ready;
}

static void wait_for(bool (*condition)(struct node *), const char *what)
{
    uint64_t deadline = sim.now + PATIENCE_US;

    while (!condition(nodes[0].node)) {
        if (sim.now > deadline) {
            broken("handover: node 1 does not %s", what);
        }
        run_until(sim.now + 10);
    }
}

void handover_run(void)
{
    struct node *n;

    raft_filter = filter;
    wait_for(serves, "found the cluster");
    run_until(sim.now + 500000); /* its own disk must have the whole log, too */
    node_kill(0);
    node_up(0);
    wait_for(leads, "lead again");
    n = nodes[0].node;
    sim.cur = nodes[0].daemon;
    if (n->replayed || !handover_begin(n, HANDOVER_ORDERED, ANY_PEER)) {
        broken("handover: it did not begin before the log was replayed");
    }
    wait_for(has_committed, "commit its barrier");
    sim.cur = nodes[0].daemon;
    leader_stood_still(n->leader, n->settings.election_ms, 0);
    wait_for(serves, "serve after its handover failed");
    raft_filter = NULL;
}
