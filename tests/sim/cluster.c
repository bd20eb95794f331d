/* The nodes: starting their daemons, and ending them the hard way. */
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/clients/drain.h"
#include "daemon/host.h"
#include "daemon/leader/leader.h"
#include "daemon/members/voters.h"
#include "tests/sim/programs.h"

struct sim_node nodes[SIM_NODES_MAX];

/* ---- Log lines become part of the trace ------------------------------------------ */

void log_init(unsigned node_id, enum log_level level)
{
    (void)node_id;
    (void)level;
}

void log_event(enum log_level level, const char *event, const char *fmt, ...)
{
    char text[500];
    va_list ap;

    (void)level;
    note("node %d %s", sim.cur->node + 1, event);
    sim.counters[COUNT_reader_barred] += strcmp(event, "reader_lags") == 0;
    if (sim.trace) {
        va_start(ap, fmt);
        vsnprintf(text, sizeof text, fmt, ap);
        va_end(ap);
        fprintf(stderr, "           %s\n", text);
    }
}

const char *log_quote(const char *s)
{
    return s;
}

/* ---- Daemons ------------------------------------------------------------------------ */

/* os.c takes the last byte for the node. */
void node_address_of(int i, char *address, size_t size)
{
    snprintf(address, size, "192.0.2.%d:7000", i + 1);
}

/* Small limits, so that what they bound happens within a minute. */
static void settings_for(int i, struct settings *s)
{
    memset(s, 0, sizeof *s);
    snprintf(s->dir, sizeof s->dir, "%s", nodes[i].dir);
    snprintf(s->cluster, sizeof s->cluster, "sim");
    s->id = (uint32_t)i + 1;
    s->join = nodes[i].joins;
    s->n_members = s->join ? sim.n : sim.n - sim.n_late;
    for (unsigned k = 0; k < s->n_members; k++) {
        s->members[k].id = k + 1;
        node_address_of((int)k, s->members[k].address, sizeof s->members[k].address);
    }
    s->heartbeat_ms = 50;
    s->election_ms = 500;
    s->max_transaction_bytes = 64u << 20;
    s->max_transaction_ms = SIM_TRANSACTION_MS;
    s->commit_timeout_ms = sim.commit_timeout_ms;
    s->min_free_bytes = 64u << 20;
    s->replica_queue_bytes = 256u << 10;
    s->snapshot_bytes = sim.snapshot_bytes;
    s->scrub_rate_bytes = 0; /* no disk rots here */
    s->scrub_interval_ms = 86400000;
    s->close_after_ms = sim.close_after_ms;
    s->history_s = sim.has_history ? 86400 : 0;
    s->read = READ_FRESH;
    s->max_clients = 512;
    s->buffer_size = 1000;
    s->drain_grace_ms = (uint32_t)rnd_below(500);
    s->drain_duration_ms = (uint32_t)rnd_below(1000);
    s->insecure = true; /* its network has no strangers */
    s->log_level = LOG_INFO;
}

static void start(void *arg, uint64_t number)
{
    struct sim_node *n = arg;
    struct settings s;

    (void)number;
    settings_for((int)(n - nodes), &s);
    if (host_start(n->node, &n->daemon->loop, &s) != 0) {
        broken("node %u does not start: %s", s.id, n->node->errmsg);
    }
}

void node_up(int i)
{
    struct sim_node *n = &nodes[i];

    if (n->daemon != NULL || n->destroyed) {
        return;
    }
    note("node %d up", i + 1);
    n->unpowered = false;
    n->daemon = proc_new(i, true);
    n->node = modules_new_node();
    at(n->daemon, 0, start, n, 0);
}

void proc_end(struct proc *p, bool silently)
{
    struct proc *cur = sim.cur;

    p->alive = false;
    sim.cur = p;
    net_proc_died(p, silently);
    vfs_proc_died(p);
    os_proc_died(p);
    sim.cur = cur;
}

static void daemon_end(int i, bool silently)
{
    struct sim_node *n = &nodes[i];

    if (n->daemon == NULL) {
        return;
    }
    proc_end(n->daemon, silently);
    raft_daemon_died(i);
    n->daemon = NULL;
    n->listens = false;
    n->node = NULL;
}

void node_kill(int i)
{
    note("node %d killed", i + 1);
    daemon_end(i, false);
    check_restarted(i, false);
}

static void stop(void *arg, uint64_t number)
{
    struct node *n = arg;

    (void)number;
    if (n->raft_started && !n->lame_duck) {
        node_stop(n);
    }
}

void node_leave(int i)
{
    at(nodes[i].daemon, 0, stop, nodes[i].node, 0);
}

static void order_drain(void *arg, uint64_t on)
{
    struct node *n = arg;
    char text[256];

    note("node %u: drain %d, phase %s", n->settings.id, (int)on,
         drain_phase_name(n->drain->phase));
    if (n->raft_started && (on == 0 || !sim.healing)) {
        drain_order(n, on != 0, DRAIN_AS_SET, DRAIN_AS_SET, text, sizeof text);
    }
}

void node_drain(int i, bool on)
{
    if (nodes[i].daemon != NULL) {
        at(nodes[i].daemon, 0, order_drain, nodes[i].node, on);
    }
}

/* One of the others loses its vote, or the one that has none gets it back. */
static void order_members(void *arg, uint64_t number)
{
    struct node *n = arg;
    struct member_order o = {.verb = MEMBER_DEMOTE, .id = (uint32_t)number + 1};
    char text[256];

    for (uint32_t id = 1; id <= sim.n; id++) {
        if (voters_role(n, id) == RAFT_STANDBY || voters_role(n, id) == RAFT_SPARE) {
            o = (struct member_order){.verb = MEMBER_PROMOTE, .id = id};
        }
    }
    if (o.verb == MEMBER_DEMOTE && doom_is_near()) {
        return; /* the survivors must remain a majority */
    }
    if (membership_order(n->membership, &o, text, sizeof text) == FLO_OK) {
        note("node %d: %s %u", (int)n->settings.id, member_verb_name(o.verb), o.id);
        count(members_changed);
    }
}

void node_change_members(int leader, int other)
{
    if (nodes[leader].daemon != NULL) {
        at(nodes[leader].daemon, 0, order_members, nodes[leader].node, (uint64_t)other);
    }
}

/* Unlike a drain, it leaves the old leader willing to grant the lock. */
static void order_transfer(void *arg, uint64_t other)
{
    char text[256];
    int rc = membership_transfer(arg, (uint32_t)other + 1, text, sizeof text);

    sim.counters[COUNT_leader_transferred] += rc == FLO_OK;
}

void node_transfer(int leader, int other)
{
    note("node %d shall hand over to %d", leader + 1, other + 1);
    at(nodes[leader].daemon, 0, order_transfer, nodes[leader].node, (uint64_t)other);
}

bool node_left(int i)
{
    struct node *n = nodes[i].node;

    if (n == NULL) {
        return true;
    }
    if (!n->finished || !n->raft_closed || n->background_running) {
        return false;
    }
    if (nodes[i].daemon->files != NULL) {
        broken("node %d has stopped with files open", i + 1);
    }
    note("node %d has stopped", i + 1);
    daemon_end(i, false);
    check_restarted(i, false);
    return true;
}

void node_power_loss(int i)
{
    note("node %d loses power", i + 1);
    for (int k = 0; k < SIM_CLIENTS; k++) {
        client_kill(i, k, true);
    }
    reader_lose_power(i);
    runners_lose_power(i);
    daemon_end(i, true);
    nodes[i].boot++;
    nodes[i].unpowered = true;
    disk_power_loss(nodes[i].dir);
    check_restarted(i, true);
    rebuild_check("a node has lost power");
}

void cluster_start(void)
{
    sim.commit_timeout_ms = (uint32_t)rnd_between(1000, 6000);
    sim.close_after_ms = chance(500) ? (uint32_t)rnd_between(1, 200) : 30000;
    sim.snapshot_bytes = (uint32_t)rnd_between(8, chance(300) ? 2000 : 60)
                         << (chance(700) ? 6 : 10); /* the log is 9 times as long for a node that is away */
    for (unsigned i = 0; i < sim.n; i++) {
        snprintf(nodes[i].dir, sizeof nodes[i].dir, "%s/%u", sim.dir, i + 1);
        if (mkdir(nodes[i].dir, 0700) != 0) {
            broken("cannot make %s", nodes[i].dir);
        }
        nodes[i].joins = nodes[i].is_outside = i >= sim.n - sim.n_late;
        node_up((int)i);
    }
}

int leader_now(void)
{
    int found = -1;
    uint64_t term = 0;

    for (unsigned i = 0; i < sim.n; i++) {
        struct node *n = nodes[i].node;
        if (nodes[i].daemon != NULL && n->raft_started &&
            raft_state(&n->raft) == RAFT_LEADER &&
            n->leader->ready_term == raft_current_term(&n->raft) &&
            n->leader->ready_term > term) {
            found = (int)i;
            term = n->leader->ready_term;
        }
    }
    return found;
}
