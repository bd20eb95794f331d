/* Is what a healthy node says of the cluster true? Its status and its verdict are compared with
 * what the simulation has done to the nodes, and with what their journals hold. */
#include "lib/base/error.h"
#include "daemon/clients/node_status.h"
#include "daemon/status/writes.h"
#include "tests/sim/sim.h"

#define LATELY_US 5000000
#define ELECTION_US 200000

static struct
{
    uint64_t next, at; /* the journal's next index, and when that last changed */
} stored[SIM_NODES_MAX];

static uint64_t term, term_since; /* the newest among the healthy nodes */

void truth_observe(void)
{
    for (unsigned i = 0; i < sim.n; i++) {
        uint64_t next = nodes[i].node->backend->store.journal.next;

        if (next != stored[i].next) {
            stored[i].next = next;
            stored[i].at = sim.now;
        }
        if (!sick.nodes[i] && nodes[i].node->view.term > term) {
            term = nodes[i].node->view.term;
            term_since = sim.now;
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
    struct writes_verdict v;

    judge_writes(s, &v);
    if (v.state != WRITES_WORK) {
        broken("healthy node %u says \"%s. %s\" Its replica is %s", s->id, v.headline, v.why,
               s->databases[0].verdict.state);
    }
    if (!s->verdict.is_ready) {
        broken("healthy node %u is not ready: %s", s->id, s->verdict.reason);
    }
    for (int i = 0; i < (int)sim.n; i++) {
        spare -= is_useless(i, (int)s->leader_id - 1);
    }
    if (v.may_fail < 0 || v.may_fail > spare) {
        broken("healthy node %u says that %d more may fail, but %d may", s->id, v.may_fail, spare);
    }
    count(verdict_checked);
}

/* A cut link is named by its two ends, since nobody can tell which of them is at fault. */
static void check_links(const struct node_status *s, const struct member_status *m)
{
    for (unsigned k = 0; k < s->n_members; k++) {
        const struct member_status *other = &s->members[k];
        int a = (int)m->id - 1, b = (int)other->id - 1;
        bool is_named = (m->cut_from >> k & 1) != 0;

        if (is_named && !sick.nodes[a] && !sick.nodes[b]) {
            broken("healthy node %u blames the good link from %u to %u", s->id, m->id, other->id);
        }
        if (!is_named && is_cut(a, b) && !sick.nodes[a] && other->connected) {
            broken("healthy node %u does not name the cut from %u to %u", s->id, m->id, other->id);
        }
        sim.counters[COUNT_named_link] += is_named;
    }
}

/* A slow node that keeps up need not be named. One whose loop is blocked cannot tell why. */
static void check_member(const struct node_status *s, const struct member_status *m)
{
    int i = (int)m->id - 1;
    const struct sick_disk *disk = &sick.disks[i];
    const char *said = m->connected ? ailment_name(m->ailment) : "not connected";
    bool blames_disk = m->ailment == AILMENT_DISK_HANGS || m->ailment == AILMENT_DISK_SLOW;

    if ((said != NULL && !sick.nodes[i]) || (blames_disk && disk->state == DISK_IS_WELL)) {
        broken("healthy node %u wrongly says of node %u: %s", s->id, m->id, said);
    }
    if (m->blocker.pid != 0 && !sick.nodes[i]) {
        broken("healthy node %u blames a client of healthy node %u", s->id, m->id);
    }
    if (said == NULL && m->cut_from == 0 && is_useless(i, (int)s->leader_id - 1)) {
        broken("healthy node %u does not name node %u, which stores nothing", s->id, m->id);
    }
    if (sick_disk_hangs(i) && !disk->blocks_loop && m->ailment != AILMENT_DISK_HANGS) {
        broken("healthy node %u does not say that the disk of node %u hangs", s->id, m->id);
    }
    sim.counters[COUNT_named_disk] += blames_disk;
}

void truth_check(int i)
{
    struct node_status s;

    if (sim.now - term_since < ELECTION_US) {
        return; /* a thin link may cause a late handover, and writes do wait for that */
    }
    sim.cur = nodes[i].daemon;
    if (node_status_get(nodes[i].node, &s) != FLO_OK) {
        broken("node %d has no status", i + 1);
    }
    check_verdict(&s);
    for (unsigned k = 0; k < s.n_members; k++) {
        check_member(&s, &s.members[k]);
        check_links(&s, &s.members[k]);
    }
    node_status_close(&s);
}
