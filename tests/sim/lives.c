/* The lives of side.db: a fault in which a node misses a drop and the next creation, and the invariants that
 * keep two databases of one name apart. */
#include "lib/base/error.h"
#include "daemon/db/db.h"
#include "daemon/db/files/drop.h"
#include "daemon/db/repair/resync.h"
#include "daemon/leader/leader_impl.h"
#include "daemon/members/proposal.h"
#include "tests/sim/app.h"

#define MODEL_MAX 20000

static struct
{
    uint64_t life;
    struct position at;
} positions[MODEL_MAX];
static unsigned n_positions;
static uint64_t present_life; /* the index of its CREATE; 0: there is no side.db */

/* Orders to drop, and each time that one was sent. Both count from 1. */
static struct order
{
    const struct drop *drop;
    uint64_t removed; /* that life */
} orders[MODEL_MAX];
static struct attempt
{
    struct order *order;
    uint32_t from;
    const struct peer_request *asking; /* until its number is known */
    uint64_t request;
    struct log_place entry;
} attempts[MODEL_MAX];
static unsigned n_orders, n_attempts;

static unsigned one_more(unsigned *n)
{
    if (++*n == MODEL_MAX) {
        broken("the model is full");
    }
    return *n;
}

/* ---- One order removes one life ------------------------------------------------------------ */

static void sent_drop(int node);

WRAP(struct drop *, drop_begin, struct node *n, const char *name, void *data, void (*done)(void *, int, const char *))
{
    struct drop *d = __real_drop_begin(n, name, data, done);

    orders[one_more(&n_orders)].drop = d;
    return d;
}

static bool is_drop(const struct wire_msg *m)
{
    struct record r;

    return m->type == MSG_PROPOSE && record_decode(m->propose.record.data, m->propose.record.len, &r) == FLO_OK &&
           r.kind == RECORD_DROP;
}

WRAP(void, peers_ask_leader, struct peers *p, struct peer_request *r, struct wire_msg *m)
{
    struct attempt *a = NULL;

    if (n_orders > 0 && is_drop(m)) {
        struct order *o = &orders[n_orders];

        while (o->drop != ((struct proposal *)r->data)->data) {
            o--;
        }
        a = &attempts[one_more(&n_attempts)];
        *a = (struct attempt){.order = o, .from = p->node->settings.id, .asking = r};
        sim.counters[COUNT_drop_without_lock] += m->propose.grant == 0;
        note("node %u proposes a drop", a->from);
        sent_drop(sim.cur->node);
    }
    __real_peers_ask_leader(p, r, m);
    if (a != NULL) {
        a->asking = NULL;
        a->request = m->request;
    }
}

void lives_offer_taken(struct node *leader, uint32_t from, uint64_t request, uint64_t last_before)
{
    for (unsigned i = n_attempts; i > 0 && raft_last_index(&leader->raft) > last_before; i--) {
        struct attempt *a = &attempts[i];

        if (a->from == from && (a->asking != NULL || a->request == request) && a->entry.index == 0) {
            a->entry = (struct log_place){raft_last_index(&leader->raft), raft_current_term(&leader->raft)};
            return;
        }
    }
}

/* leases.c does the same for the offers that are not deferred. */
WRAP(void, leader_take_offer, struct leader *l, const struct offer *o)
{
    uint64_t last = raft_last_index(&l->node->raft);

    __real_leader_take_offer(l, o);
    lives_offer_taken(l->node, o->from, o->request, last);
}

static void check_drop(uint64_t index)
{
    struct log_view v;

    for (unsigned i = 1; i <= n_attempts && raft_log_entry(sim.cur->node, index, &v); i++) {
        struct order *o = attempts[i].order;

        if (attempts[i].entry.index != index || attempts[i].entry.term != v.term) {
            continue;
        }
        if (o->removed != 0) {
            broken("one drop removes the databases that entries %llu and %llu created",
                   (unsigned long long)o->removed, (unsigned long long)present_life);
        }
        o->removed = present_life;
        count(drop_traced);
    }
}

/* ---- A replica has only its own life's transactions ---------------------------------------- */

void lives_record_applied(uint64_t index, const struct record *r)
{
    if (r->kind == RECORD_CREATE && present_life == 0) {
        present_life = index;
    } else if (r->kind == RECORD_DROP && present_life != 0) {
        check_drop(index);
        present_life = 0;
    } else if (r->kind == RECORD_TRANSACTION && record_is_last(r)) {
        unsigned i = one_more(&n_positions);

        positions[i].life = present_life;
        positions[i].at = (struct position){r->txid, r->after};
    }
}

void lives_check_node(int node)
{
    static struct position checked[SIM_NODES_MAX];
    const struct db_row *row = catalog_find(nodes[node].node->catalog, "side");
    const struct db *db = row != NULL ? row->db : NULL;
    uint64_t other = 0;

    if (db == NULL || db->state != DB_IS_GOOD || db->applied.txid == 0 || !nodes[node].node->replayed) {
        checked[node] = (struct position){0};
        return;
    }
    for (unsigned i = n_positions; i > 0 && !position_equal(db->applied, checked[node]); i--) {
        if (position_equal(positions[i].at, db->applied)) {
            other = positions[i].life;
            checked[node] = other == db->created ? db->applied : checked[node];
        }
    }
    if (other != 0 && other != db->created) {
        broken("node %d: the database that entry %llu created has the content of that of entry %llu", node + 1,
               (unsigned long long)db->created, (unsigned long long)other);
    }
}

/* ---- The fault ----------------------------------------------------------------------------- */

static struct proc *const fate = &(struct proc){.node = -1, .alive = true};
static const char *errands[SIM_NODES_MAX]; /* a letter for each step: drop, write, or resync the leader */
static int dropper = -1;                   /* is cut off when it proposes a drop */

static void send_on_errand(int node, const char *steps)
{
    errands[node] = steps;
    clients_wake(node);
}

static void force_resync(void *arg, uint64_t number)
{
    (void)number;
    resync_force(arg, "ordered");
}

void lives_resync(int node)
{
    if (node >= 0 && nodes[node].daemon != NULL) {
        at(nodes[node].daemon, 0, force_resync, nodes[node].node, 0);
    }
}

bool lives_run_errand(struct app *a)
{
    const char *steps = a->k == SIM_REGULARS ? errands[a->node] : NULL;

    if (steps == NULL || steps[0] == '\0') {
        return false;
    }
    errands[a->node]++;
    app_open(a);
    a->proc->trail = (struct trail){0};
    a->proc->lease = 0;
    if (steps[0] == 'd') {
        (void)side_drop(a);
    } else if (steps[0] == 'r') {
        lives_resync(leader_now());
    } else if (side_write(a) != SQLITE_OK) {
        pause_ms(50, 300);
    }
    side_close(a);
    return true;
}

static int other_than(int node)
{
    return (node + (int)rnd_between(1, sim.n - 1)) % (int)sim.n;
}

static void free_disks(void *arg, uint64_t number)
{
    (void)arg;
    (void)number;
    for (unsigned i = 0; i < sim.n; i++) {
        nodes[i].low_disk = nodes[i].full_disk = false;
    }
}

static void cut_dropper(void *arg, uint64_t node)
{
    if (!sim.healing) {
        free_disks(arg, 0);
        plan_partition((int)node, (int)node, rnd_between(2000000, 4000000));
        send_on_errand(other_than((int)node), "wwwww");
    }
}

static void sent_drop(int node)
{
    if (node == dropper && !sim.healing) {
        dropper = -1;
        count(dropper_cut_off);
        for (int k = 0; k < (int)sim.n; k++) {
            net_set_cut(k, node, k != node);
        }
        at(fate, 2 * sim.distance_us + 20000, cut_dropper, NULL, (uint64_t)node);
    }
}

static void order_drop(void *arg, uint64_t node)
{
    (void)arg;
    dropper = (int)node;
    send_on_errand(dropper, "d");
}

static void lower_disks(void *arg, uint64_t number)
{
    (void)arg;
    (void)number;
    for (unsigned i = 0; i < sim.n && !sim.healing; i++) {
        nodes[i].low_disk = true;
    }
}

static void remake_without(void *arg, uint64_t node)
{
    (void)arg;
    if (sim.healing) {
        return;
    }
    count(side_remade_unseen);
    if (chance(500)) {
        nodes[node].full_disk = true; /* it stays connected, and takes no more of the log */
    } else {
        plan_partition((int)node, (int)node, rnd_between(2000000, 6000000));
    }
    send_on_errand((int)node, "www");
    send_on_errand(other_than((int)node), chance(500) ? "wwdwwrw" : "wwwwwwwwdwrww");
}

void lives_strike(int node)
{
    note("node %d shall miss a new side.db", node + 1);
    send_on_errand(node, "www");
    if (chance(500)) {
        at(fate, 300000, remake_without, NULL, (uint64_t)node);
    } else {
        if (chance(700)) { /* a drop needs no lock then */
            at(fate, 300000, lower_disks, NULL, 0);
        }
        at(fate, 1500000, order_drop, NULL, (uint64_t)node);
    }
    at(fate, rnd_between(3000000, 6000000), free_disks, NULL, 0);
}
