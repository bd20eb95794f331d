/* Carries out the steps of a script; see script.h. */
#include "tests/sim/script.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "lib/replica/replica.h"
#include "daemon/db/log/gate.h"
#include "daemon/leader/guest_check.h"
#include "daemon/raft/raft_guard.h"
#include "daemon/writers/lease_impl.h"

#define PATIENCE_US 60000000 /* for one step */
#define PAUSE_US 1000        /* a paused process's events are put off by so much at a time */
#define PARTIES CLIENT(SIM_NODES_MAX + 1, 0)

static struct party
{
    const struct step *order; /* until it is carried out */
    int result;
    bool is_paused;
    uint64_t deaf_until;
    struct step failures[2]; /* text is NULL in a free one */
} parties[PARTIES];

static const struct script *script;
static const struct step *step, *awaited;

static int node_of(int who)
{
    return (who < 10 ? who : who / 10) - 1;
}

static struct proc *proc_of(int who)
{
    return who < 10 ? nodes[node_of(who)].daemon : nodes[node_of(who)].clients[who % 10];
}

static struct party *current_party(void)
{
    return &parties[sim.cur->daemon ? sim.cur->node + 1 : CLIENT(sim.cur->node + 1, sim.cur->slot)];
}

/* ---- In the daemons and applications ------------------------------------------------------- */

void script_obey(struct app *a)
{
    struct party *p = current_party();

    if (p->order != NULL) {
        app_open(a);
        p->result = p->order->operation != NULL ? p->order->operation(a) : sql_run(a->db, p->order->text);
        p->order = NULL;
    }
}

void script_hear(const char *line)
{
    if (awaited != NULL && strncmp(line, awaited->text, strlen(awaited->text)) == 0) {
        awaited = NULL;
        if (coro_current() != NULL && !sim.cur->daemon) {
            coro_sleep(1);
        }
    }
}

int script_failure(const char *call)
{
    for (int i = 0; i < 2 && step != NULL; i++) {
        struct step *f = &current_party()->failures[i];

        if (f->text != NULL && strcmp(f->text, call) == 0 && f->skip-- == 0) {
            f->text = NULL;
            note("%s fails", call);
            return f->value;
        }
    }
    return 0;
}

WRAP(int, replica_collect_pending, struct replica *r, uint32_t *last_frame, uint32_t origin, uint64_t max_bytes,
     struct txn_builder *b, struct commit_batch *batch)
{
    return FALLIBLE(replica_collect_pending, r, last_frame, origin, max_bytes, b, batch);
}

WRAP(int, replica_forget_pending, struct replica *r)
{
    return FALLIBLE(replica_forget_pending, r);
}

WRAP(int, replica_settle, struct replica *r, const struct txn_builder *b)
{
    return FALLIBLE(replica_settle, r, b);
}

WRAP(int, record_decode, const void *bytes, size_t n, struct record *out)
{
    return FALLIBLE(record_decode, bytes, n, out);
}

WRAP(int, raft_guard_apply, struct raft_guard *g, struct raft_guard_apply *req, void *entry, size_t n,
     void (*cb)(struct raft_guard_apply *, int))
{
    return FALLIBLE(raft_guard_apply, g, req, entry, n, cb);
}

WRAP(bool, connection_set_changes, sqlite3 *db, sqlite3_int64 changes, sqlite3_int64 total)
{
    return script_failure("connection_set_changes") == 0 && __real_connection_set_changes(db, changes, total);
}

WRAP(bool, gate_admits_own, const struct node *n, const struct record *rec)
{
    return script_failure("gate_admits_own") == 0 && __real_gate_admits_own(n, rec);
}

/* A transaction that is offered no parcel goes into the log in fragments. */
WRAP(uint64_t, lease_parcel_offer, struct lease *l)
{
    return script_failure("lease_parcel_offer") == 0 ? __real_lease_parcel_offer(l) : UINT64_MAX;
}

/* As for a guest whose daemon drains, or has lost its link: the leader does not ask that daemon. */
WRAP(void, guest_check_begin, struct guest_check *c, struct node *n, uint32_t guest, uint32_t member,
     const struct wire_msg *lock)
{
    __real_guest_check_begin(c, n, guest, member == sim.unasked ? 0 : member, lock);
}

/* ---- Steps --------------------------------------------------------------------------------- */

static void run_a_moment(void)
{
    for (int who = 0; who < PARTIES; who++) {
        if (parties[who].is_paused && proc_of(who) != NULL) {
            proc_of(who)->stopped_until = sim.now + 2 * PAUSE_US;
        }
    }
    run_one(sim.now + PAUSE_US);
}

static void run_until_done(const struct step *const *pending)
{
    uint64_t deadline = sim.now + PATIENCE_US;

    while (*pending != NULL) {
        if (sim.now > deadline) {
            broken("%s: step %td does not end", script->name, step - script->steps);
        }
        run_a_moment();
    }
}

static void pass(int ms)
{
    for (uint64_t until = sim.now + 1000 * (uint64_t)ms; sim.now < until;) {
        run_a_moment();
    }
}

static void expect(const struct party *p, int result)
{
    run_until_done(&p->order);
    if (result != ANY_RESULT && p->result != result) {
        broken("%s: step %td gets %d, not %d", script->name, step - script->steps, p->result, result);
    }
}

static void cut(int from, int to)
{
    for (int k = 0; k < (int)sim.n; k++) {
        if (k == to || to < 0) {
            net_set_cut(from, k, true);
        }
        if (to < 0) {
            net_set_cut(k, from, true);
        }
    }
}

static void kill_party(int who)
{
    parties[who].is_paused = false;
    if (who < 10) {
        node_kill(node_of(who));
    } else {
        client_kill(node_of(who), who % 10, false);
    }
}

static void empty_file(int node, const char *name)
{
    char path[160];

    snprintf(path, sizeof path, "%.96s/%s", nodes[node].dir, name);
    if (truncate(path, 0) != 0) {
        broken("cannot empty %s", path);
    }
}

static void take(const struct step *s)
{
    struct party *p = &parties[s->who];
    int node = node_of(s->who);

    switch (s->verb) {
        case START:
            p->order = s;
            clients_wake(node);
            break;
        case AWAIT:
            awaited = s;
            run_until_done(&awaited);
            break;
        case EXPECT: expect(p, s->value); break;
        case PASS: pass(s->value); break;
        case INTERRUPT: client_interrupt(proc_of(s->who)); break;
        case PAUSE: p->is_paused = true; break;
        case RESUME: p->is_paused = false; break;
        case SUSPEND: machine_suspend(node, 1000 * (uint64_t)s->value, false); break;
        case FREEZE: machine_suspend(node, 1000 * (uint64_t)s->value, true); break;
        case KILL: kill_party(s->who); break;
        case LEAVE: plan_leave(node); break;
        case RESTART: node_up(node); break;
        case COPY: copy_take(node); break;
        case RESTORE: copy_restore(node); node_up(node); break;
        case TRANSFER: node_transfer(node, s->value - 1); break;
        case CUT: cut(node, s->value - 1); break;
        case DELAY: net_delay(proc_of(s->who), 1000 * (uint64_t)s->value); break;
        case DEAFEN: p->deaf_until = sim.now + 1000 * (uint64_t)s->value; break;
        case RESET: net_reset(node, s->value - 1); break;
        case MEND: net_mend(); break;
        case FAIL: p->failures[p->failures[0].text != NULL] = *s; break;
        case FILL_DISK: nodes[node].full_disk = true; break;
        case LOW_DISK: nodes[node].low_disk = s->value != 0; break;
        case RESYNC: lives_resync(node); break;
        case EMPTY: empty_file(node, s->text); break;
        case LIMIT: nodes[node].node->settings.max_transaction_bytes = (uint64_t)s->value; break;
        case UNASKED: sim.unasked = (uint32_t)s->who; break;
        case CHANGE: members_change((enum member_verb)s->value, node, false); break;
        case STANDBY: members_change(MEMBER_ADD, node, true); break;
        case ORDER: members_order((enum member_verb)s->value, node, false); break;
        case WIPE: members_wipe(node); break;
        case READS: reader_begin(node, PATIENCE_US); break;
        case DRIFT: machine_drift(node, s->value); break;
        case SLOW_JOBS: nodes[node].slow_jobs_until = sim.now + 1000 * (uint64_t)s->value; break;
        case DISTANCE: sim.distance_us = 1000 * (uint64_t)s->value; break;
        case PARCELS: sim.cut_early = 1000; break;
        case END: break;
    }
}

/* Node 1 wins the first election. */
static void filter(int from, int to, struct raft_message *m, bool *drop)
{
    *drop |= sim.now < parties[to + 1].deaf_until || (step == NULL && m->type == RAFT_REQUEST_VOTE && from != 0);
}

void script_run(const struct script *s)
{
    script = s;
    sim.scripted = true;
    sim.commit_timeout_ms = 5000;
    sim.close_after_ms = 30000;
    sim.snapshot_bytes = 1u << 20;
    raft_filter = filter;
    clients_setup();
    pass(500); /* the nodes tell each other which formats they read */
    for (step = s->steps; step->verb != END; step++) {
        note("step %td", step - s->steps);
        take(step);
    }
    for (int who = 0; who < PARTIES; who++) {
        if (parties[who].failures[0].text != NULL || parties[who].failures[1].text != NULL) {
            broken("%s: a call that was to fail never came", s->name);
        }
    }
}
