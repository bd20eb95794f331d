/* Is what a healthy node says of the cluster true? Its status and its verdict are compared with
 * what the simulation has done to the nodes, and with what their journals hold. */
#include "core/error.h"
#include "daemon/clients/node_status.h"
#include "daemon/http/verdict.h"
#include "tests/sim/sim.h"

#define LATELY_US 5000000

static struct
{
    uint64_t next, at; /* the journal's next index, and when that last changed */
} stored[SIM_NODES_MAX];

void truth_observe(void)
{
    for (unsigned i = 0; i < sim.n; i++) {
        uint64_t next = nodes[i].host->backend.store.journal.next;

        if (next != stored[i].next) {
            stored[i].next = next;
            stored[i].at = sim.now;
        }
    }
}

static bool is_cut(int a, int b)
{
    return net_cut(a, b) || net_cut(b, a);
}

/* It stores nothing, or the leader cannot learn that it does. */
static bool is_useless(int i, int leader)
{
    return sick_disk_hangs(i) || is_cut(i, leader) || sim.now - stored[i].at > LATELY_US;
}

static void check_verdict(const struct node_status *s)
{
    int spare = (int)sim.n / 2;
    struct verdict v;

    verdict_of(s, &v);
    if (v.state != WRITES_WORK) {
        broken("healthy node %u says \"%s. %s\"", s->id, v.headline, v.why);
    }
    if (!s->ready) {
        broken("healthy node %u is not ready: %s", s->id, s->ready_reason);
    }
    for (int i = 0; i < (int)sim.n; i++) {
        spare -= is_useless(i, (int)s->leader_id - 1);
    }
    if (v.may_fail < 0 || v.may_fail > spare) {
        broken("healthy node %u says that %d more may fail, but %d may", s->id, v.may_fail, spare);
    }
    count(verdict_checked);
}

void truth_check(int i)
{
    struct node_status s;

    sim.cur = nodes[i].daemon;
    if (node_status_get(nodes[i].node, &s) != FLO_OK) {
        broken("node %d has no status", i + 1);
    }
    check_verdict(&s);
    node_status_close(&s);
}
