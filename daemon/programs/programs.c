/* Drives the rules of ledger.h; see programs.h.
 *
 *  - a report comes to the leader, from a member or a guest
 *  - a change that the rules want goes into Raft's log, and comes back through programs_apply
 *  - an answer to a holder waits for a round of confirmation, as a linearizable read does
 *
 * Failure modes: nothing is retried here, because the runner reports again in a moment. */
#include "daemon/programs/programs.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/base/module.h"
#include "daemon/members/confirmation.h"
#include "daemon/members/peers.h"
#include "daemon/members/voters.h"

#define UNCONFIRMED_MAX (4 * LEDGER_RUNNERS)
#define LATE_QUIET_MS 10000

/* ---- The log ------------------------------------------------------------------------------- */

/* Call this before the record is applied. */
static void tell_of_record(struct node *n, const struct program_lease *r)
{
    bool was_stopped = ledger_is_stopped(&n->programs->ledger, r->name);
    const char *event = "program_lease_ended";

    if (r->node == 0 && !program_follows_leader(r->name)) {
        event = "program_forgotten";
    } else if (r->is_stopped != was_stopped) {
        event = r->is_stopped ? "program_stop_ordered" : "program_start_ordered";
    } else if (r->runner != 0) {
        event = "program_lease_granted";
        events_add(&n->events, wall_ms(), EVENT_PROGRAM_STARTED, NULL, "program %s starts on node %u", r->name, r->node);
    }
    if (r->is_stopped && r->runner == 0 && r->node != 0) {
        events_add(&n->events, wall_ms(), EVENT_PROGRAM_STOPPED, NULL, "program %s was stopped by an administrator",
                   r->name);
    }
    log_info(event, "program=%s lease=%u holder=%u", r->name, r->number, r->node);
}

bool programs_apply(struct node *n, const struct program_lease *record)
{
    if (n->replayed) {
        tell_of_record(n, record);
    }
    return ledger_apply(&n->programs->ledger, record, node_now_ms());
}

int programs_encode(const struct node *n, struct buf *out)
{
    const struct ledger *l = &n->programs->ledger;
    int rc = buf_put_u32(out, l->last_number);

    if (rc == FLO_OK) {
        rc = buf_put_u32(out, l->n_leases);
    }
    for (unsigned i = 0; i < l->n_leases && rc == FLO_OK; i++) {
        rc = program_lease_encode(out, &l->leases[i].is);
    }
    return rc;
}

bool programs_decode(struct node *n, struct cursor *c)
{
    struct ledger *l = &n->programs->ledger;
    struct program_lease record;

    l->n_leases = l->last_number = 0;
    if (c->n < 8) {
        return true;
    }
    l->last_number = cursor_u32(c);
    for (uint32_t left = cursor_u32(c); left > 0; left--) {
        if (program_lease_decode(c, &record) != FLO_OK || !ledger_apply(l, &record, node_now_ms())) {
            return false;
        }
    }
    return l->last_number != 0 || c->n >= 8; /* an empty list stands only before the settings */
}

static void change_done(struct raft_guard_apply *apply, int rc)
{
    struct node *n = apply->data;

    n->programs->is_applying = n->programs->ledger.is_changing = false;
    if (rc == FLO_OK) {
        raft_guard_announce(n->guard);
    }
}

static void submit_change(struct node *n)
{
    struct programs *p = n->programs;
    struct buf record;
    void *entry;
    size_t entry_n;

    if (!p->ledger.is_changing || p->is_applying) {
        return;
    }
    buf_init(&record, WIRE_BODY_MAX);
    p->apply.data = n;
    p->is_applying = record_encode_program(&record, &p->ledger.change) == FLO_OK &&
                     entry_wrap(record.data, record.len, 1, voters_format(n), &entry, &entry_n) == FLO_OK &&
                     raft_guard_apply(n->guard, &p->apply, entry, entry_n, change_done) == FLO_OK;
    p->ledger.is_changing = p->is_applying;
    buf_close(&record);
}

/* After changes of the voters, today's majority may share no node with the one that last confirmed a lease.
 * So its word counts only back to the latest change. */
static void watch_configuration(struct node *n)
{
    raft_index pending = n->raft.configuration_uncommitted_index;
    raft_index latest = pending != 0 ? pending : n->raft.configuration_committed_index;

    if (n->programs->configuration != latest) {
        n->programs->configuration = latest;
        n->programs->configured_at = node_now_ms();
    }
}

/* True if this node leads, in which case the ledger is brought up to its term. */
static bool take_lead(struct node *n)
{
    struct programs *p = n->programs;

    watch_configuration(n);
    if (n->closing || !n->view.ready || n->view.id != n->settings.id || raft_state(&n->raft) != RAFT_LEADER ||
        raft_current_term(&n->raft) != n->view.term) {
        return false;
    }
    if (p->term != n->view.term) {
        p->term = n->view.term;
        p->led_since = node_now_ms();
        ledger_lead(&p->ledger, n->settings.id, p->led_since);
    } else if (node_now_ms() - p->led_at >= RUNNER_FRESH_MS) {
        p->ledger.listens_since = node_now_ms();
    }
    p->led_at = node_now_ms();
    if (n->confirmation->majority_term == p->term) {
        uint64_t at = n->confirmation->majority_at;

        ledger_inherit(&p->ledger, at > p->configured_at ? at : p->configured_at);
    }
    return true;
}

void programs_tick(struct node *n)
{
    if (take_lead(n)) {
        ledger_tick(&n->programs->ledger, node_now_ms());
        submit_change(n);
        programs_announce(n);
    }
}

/* ---- Commits ------------------------------------------------------------------------------- */

int programs_admit(const struct node *n, uint32_t lease)
{
    return ledger_admits(&n->programs->ledger, lease);
}

void programs_count_late(struct node *n, const char *db)
{
    if (n->counters.late_commits++ == 0 || node_now_ms() - n->programs->late_logged_at >= LATE_QUIET_MS) {
        n->programs->late_logged_at = node_now_ms();
        log_warn("late_commit", "db=%s hint=%s", log_db(db),
                 log_quote("refused a commit of a program whose lease has ended; its machine stood still or "
                           "was cut off"));
    }
}

/* ---- Reports ------------------------------------------------------------------------------- */

struct unconfirmed
{
    struct peer_request round;
    struct node *node;
    uint32_t to;
    uint64_t request;
    struct runner_answer answer;
};

static void refuse(struct node *n, uint32_t to, uint64_t request, int rc)
{
    struct wire_msg m = {.type = MSG_RESULT, .request = request, .result.code = (uint32_t)rc};

    peers_send(n->peers, to, &m);
}

static void send_answer(struct node *n, uint32_t to, uint64_t request, const struct runner_answer *a)
{
    struct wire_msg m = {.type = MSG_ORDER, .request = request, .order = {(uint8_t)a->order, a->lease, a->node}};

    peers_send(n->peers, to, &m);
}

static void confirmed(struct peer_request *r, const struct wire_msg *m, int rc)
{
    struct unconfirmed *u = r->data;

    if (m != NULL && m->type == MSG_READ_INDEX_IS) {
        send_answer(u->node, u->to, u->request, &u->answer);
    } else if (rc != FLO_SHUTDOWN) {
        refuse(u->node, u->to, u->request, FLO_NOTLEADER);
    }
    u->node->programs->n_unconfirmed--;
    free(u);
}

static void confirm_answer(struct node *n, uint32_t to, uint64_t request, const struct runner_answer *a)
{
    struct wire_msg m = {.type = MSG_READ_INDEX, .read_index.timeout_ms = WIRE_TERM_ONLY};
    struct unconfirmed *u = n->programs->n_unconfirmed < UNCONFIRMED_MAX ? malloc(sizeof *u) : NULL;

    if (u == NULL) {
        refuse(n, to, request, FLO_BUSY);
        return;
    }
    *u = (struct unconfirmed){{.data = u, .cb = confirmed}, n, to, request, *a};
    n->programs->n_unconfirmed++;
    peers_ask_leader(n->peers, &u->round, &m);
}

bool programs_read_report(const struct wire_msg *m, uint32_t node, struct runner_report *r)
{
    if (!program_name_valid(m->runner.name) || m->runner.runner == 0 || m->runner.state > RUNNER_FAILS_CHECK ||
        m->runner.host > HOST_WITHOUT_DAEMON || m->runner.grace_ms > PROGRAM_GRACE_MAX_MS || node == 0) {
        return false;
    }
    *r = (struct runner_report){.runner = m->runner.runner, .serial = m->runner.serial, .node = node,
                                .grace_ms = m->runner.grace_ms, .lease = m->runner.lease, .state = m->runner.state,
                                .host = m->runner.host, .failures = m->runner.failures};
    memcpy(r->name, m->runner.name, strlen(m->runner.name));
    return true;
}

void programs_hear(struct node *n, uint32_t from, uint32_t member, const struct wire_msg *m)
{
    struct runner_report report;
    struct runner_answer answer;
    int rc;

    if (!programs_read_report(m, member, &report)) {
        rc = FLO_INVALID;
    } else if (!take_lead(n)) {
        rc = FLO_NOTLEADER;
    } else {
        struct ledger *l = &n->programs->ledger;
        uint32_t times = endings_get(&l->endings, report.name, member);

        rc = ledger_hear(l, &report, node_now_ms(), &answer);
        if (endings_get(&l->endings, report.name, member) > times) {
            programs_note_failure(n, report.name, member);
        }
    }
    if (rc != FLO_OK) {
        refuse(n, from, m->request, rc);
        return;
    }
    /* A term's first round also tells how old the inherited leases are. */
    if (answer.order >= ORDER_RUN || runner_has_lease(report.state) || n->confirmation->majority_term != n->view.term) {
        confirm_answer(n, from, m->request, &answer);
    } else {
        send_answer(n, from, m->request, &answer);
    }
    submit_change(n);
}

/* ---- Orders -------------------------------------------------------------------------------- */

static int takes_order(struct node *n, const char *name, wire_str why)
{
    why[0] = '\0';
    if (!take_lead(n)) {
        return FLO_NOTLEADER;
    }
    if (program_follows_leader(name)) {
        snprintf(why, sizeof(wire_str), "a program under --where-leads moves with 'flotilla transfer', and "
                                        "runs and is listed only while it has runners");
        return FLO_INVALID;
    }
    return node_now_ms() - n->programs->led_since < RUNNER_FRESH_MS ? FLO_BUSY : FLO_OK; /* not all have reported */
}

int programs_move(struct node *n, const char *name, uint32_t *to, wire_str why)
{
    int rc = takes_order(n, name, why);

    if (rc != FLO_OK) {
        return rc;
    }
    rc = ledger_move(&n->programs->ledger, name, to, node_now_ms());
    if (rc == FLO_INVALID && ledger_is_stopped(&n->programs->ledger, name)) {
        snprintf(why, sizeof(wire_str), "it is stopped: first run 'flotilla program start %s'", name);
    } else if (rc == FLO_INVALID && *to != 0) {
        snprintf(why, sizeof(wire_str), "node %u cannot take it: that node must be healthy, not drained, and have "
                                        "'flotilla run --singleton %s' standing by", *to, name);
    } else if (rc == FLO_INVALID) {
        snprintf(why, sizeof(wire_str), "no healthy node stands by: start 'flotilla run --singleton %s' on another "
                                        "node. A node where it has just failed must be named as the target", name);
    }
    return rc;
}

int programs_set_stopped(struct node *n, const char *name, bool is_stopped, wire_str why)
{
    int rc = takes_order(n, name, why);

    if (rc != FLO_OK) {
        return rc;
    }
    rc = ledger_set_stopped(&n->programs->ledger, name, is_stopped);
    submit_change(n);
    return rc;
}

int programs_forget(struct node *n, const char *name, wire_str why)
{
    uint32_t node = 0;
    int rc = takes_order(n, name, why);

    if (rc != FLO_OK) {
        return rc;
    }
    rc = ledger_forget(&n->programs->ledger, name, &node);
    if (rc == FLO_EXISTS) {
        snprintf(why, sizeof(wire_str), "it has a runner on node %u: first stop 'flotilla run --singleton %s' on "
                                        "all nodes", node, name);
        return FLO_INVALID;
    }
    submit_change(n);
    return rc;
}

const struct module programs_module = {MODULE_STATE(programs), .tick = programs_tick};
