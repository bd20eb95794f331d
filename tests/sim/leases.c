/* The invariants of programs' leases. The model is built from the committed entries alone, and shares no
 * code with the daemon's ledger. */
#include <string.h>
#include <xxhash.h>

#include "lib/base/error.h"
#include "tests/sim/programs.h"

#define LEASES_MAX 2000
#define REFUSALS_MAX 8 /* of one transaction: each of a node's applications may try it, in two batches */

static struct lease_history
{
    struct program_lease granted;
    uint64_t granted_at, ended_at, unlisted_at; /* indexes of the log; UINT64_MAX: not yet */
    uint64_t term;
} leases[LEASES_MAX]; /* by number */
static uint32_t last_granted, last_ended;
static uint64_t last_index;
static struct
{
    uint32_t lease;
    uint64_t index;
} switches[LEASES_MAX]; /* each stop and start */
static unsigned n_switches;

static bool is_stopped_before(uint32_t lease, uint64_t index)
{
    unsigned n = 0;

    for (unsigned i = 0; i < n_switches; i++) {
        n += switches[i].lease == lease && switches[i].index < index;
    }
    return n % 2 == 1;
}

static bool has_ended(uint32_t lease)
{
    return lease != 0 && lease <= last_granted && leases[lease].ended_at != UINT64_MAX;
}

uint32_t leases_ended(void)
{
    return last_ended;
}

/* ---- Processes --------------------------------------------------------------------------- */

/* A program starts only under its own lease, and only when its predecessors are gone. */
void leases_check_start(const struct runner *r)
{
    uint32_t lease = r->page.permit.lease;
    int node = r->proc->node + 1;

    note("runner %d %s starts under lease %u", node, r->run.name, lease);
    sim.counters[program_follows_leader(r->run.name) ? COUNT_started_on_leader : COUNT_started_singleton]++;
    if (lease == 0 || has_ended(lease) || leases[lease].granted.node != (uint32_t)node) {
        broken("node %d starts %s without holding lease %u", node, r->run.name, lease);
    }
    for (struct runner *other = newest_runner; other != NULL; other = other->older) {
        if (strcmp(other->run.name, r->run.name) == 0 && runner_supervise(other)) {
            broken("node %d starts %s, which still runs on node %d", node, r->run.name, other->proc->node + 1);
        }
    }
}

/* A majority has confirmed a leader since the moment from which the holder counts. A daemon that is down
 * may have been part of it. */
void leases_check_renewal(const struct runner *r)
{
    int64_t since = r->page.stop_at - program_patience_ms(r->run.name);
    unsigned n_confirmed = 0;

    for (unsigned i = 0; i < sim.n; i++) {
        const struct node *n = nodes[i].node;

        n_confirmed += n == NULL || !n->raft_started || (int64_t)n->confirmation->at >= since;
    }
    if (n_confirmed <= sim.n / 2) {
        broken("node %d renews the lease of %s on the word of %u nodes", r->proc->node + 1, r->run.name, n_confirmed);
    }
}

/* ---- The log ----------------------------------------------------------------------------- */

/* Numbers count up, and no two nodes have a lease of one program. */
static void grant(const struct program_lease *lease, uint64_t term)
{
    if (lease->number != last_granted + 1 || lease->number >= LEASES_MAX) {
        broken("lease %u follows lease %u", lease->number, last_granted);
    }
    for (uint32_t k = 1; k <= last_granted; k++) {
        if (strcmp(leases[k].granted.name, lease->name) != 0 || leases[k].unlisted_at != UINT64_MAX) {
            continue;
        }
        if (is_stopped_before(k, last_index)) {
            broken("%s is stopped, and gets lease %u", lease->name, lease->number);
        } else if (has_ended(k)) {
            leases[k].unlisted_at = last_index;
        } else if (!program_follows_leader(lease->name) || leases[k].granted.node != lease->node) {
            broken("%s has the leases %u and %u", lease->name, k, lease->number);
        }
    }
    leases[++last_granted] = (struct lease_history){*lease, last_index, UINT64_MAX, UINT64_MAX, term};
}

/* A lease ends once, and only when its program is gone. */
static void end(const struct node *n, const struct program_lease *lease)
{
    const struct ledger *l = &n->programs->ledger;

    if (lease->number > last_granted || has_ended(lease->number)) {
        broken("lease %u ends, and is not held", lease->number);
    }
    for (struct runner *r = newest_runner; r != NULL; r = r->older) {
        if (r->page.permit.lease == lease->number && runner_supervise(r)) {
            broken("lease %u ends while %s may run on node %d for another %d ms", lease->number, lease->name,
                   r->proc->node + 1, (int)(r->page.permit.until - run_now()));
        }
    }
    for (const struct ledger_lease *e = l->leases; e < l->leases + l->n_leases && l->is_changing; e++) {
        sim.counters[e->is_given_back  ? COUNT_lease_given_back
                     : e->is_inherited ? COUNT_inherited_expired
                                       : COUNT_lease_expired] += e->is.number == lease->number;
    }
    last_ended = lease->number;
    leases[last_ended].ended_at = last_index;
    leases[last_ended].unlisted_at = lease->node == 0 ? last_index : UINT64_MAX;
}

/* A stop or start changes nothing else about the lease. */
static void stop_or_start(const struct program_lease *lease)
{
    if (lease->number > last_granted || has_ended(lease->number) != (lease->runner == 0) || n_switches == LEASES_MAX) {
        broken("a stop or start of %s begins or ends lease %u", lease->name, lease->number);
    }
    switches[n_switches].lease = lease->number;
    switches[n_switches++].index = last_index;
}

static uint64_t hash_lease(const struct program_lease *l, uint64_t runner)
{
    return mix(mix(mix(mix(XXH3_64bits(l->name, strlen(l->name)), l->number), l->node), l->grace_ms), runner);
}

/* A node has the leases of the log before `index`, whether from the entries or from a manifest. */
static void check_ledger(const struct node *n, uint64_t index)
{
    const struct ledger *l = &n->programs->ledger;
    uint64_t difference = 0;
    uint32_t k;

    for (k = 1; k <= last_granted && leases[k].granted_at < index; k++) {
        if (leases[k].unlisted_at >= index) {
            difference += hash_lease(&leases[k].granted, leases[k].ended_at < index ? 0 : leases[k].granted.runner);
            difference += is_stopped_before(k, index);
        }
    }
    for (unsigned i = 0; i < l->n_leases; i++) {
        difference -= hash_lease(&l->leases[i].is, l->leases[i].is.runner) + l->leases[i].is.is_stopped;
    }
    if (difference != 0 || l->last_number != k - 1) {
        broken("node %u has other leases than the log before entry %llu", n->settings.id, (unsigned long long)index);
    }
}

/* No record of a transaction follows the end of its lease. */
static void check_transaction(const struct node *n, const struct record *r)
{
    uint32_t lease = commit_id_lease(r->commit_id);

    if (has_ended(lease)) {
        broken("transaction %llu is in the log behind the end of its lease %u", (unsigned long long)r->txid, lease);
    }
    if (lease != 0) {
        sim.counters[COUNT_leased_fragment] += r->fragment > 0;
        sim.counters[COUNT_lease_outlived_term] += raft_current_term(&n->raft) > leases[lease].term;
    }
}

void leases_check_entry(const struct node *n, uint64_t index, const struct raft_buffer *entry)
{
    const void *bytes;
    struct record r;
    struct cursor c;
    size_t len;

    check_ledger(n, index);
    if (!sim.programs || index <= last_index || entry_open(entry->base, entry->len, &c) != FLO_OK) {
        return;
    }
    last_index = index;
    while (entry_next(&c, &bytes, &len) == FLO_OK && record_decode(bytes, len, &r) == FLO_OK) {
        if (r.kind == RECORD_TRANSACTION) {
            check_transaction(n, &r);
        } else if (r.kind == RECORD_PROGRAM && r.lease.is_stopped != is_stopped_before(r.lease.number, index)) {
            stop_or_start(&r.lease);
        } else if (r.kind == RECORD_PROGRAM && r.lease.runner != 0) {
            grant(&r.lease, raft_current_term(&n->raft));
        } else if (r.kind == RECORD_PROGRAM) {
            end(n, &r.lease);
        }
    }
}

/* ---- Proposals --------------------------------------------------------------------------- */

/* A driver that keeps proposing a late transaction keeps its node's other writers waiting. */
static void note_refusal(const struct record *r)
{
    static uint64_t ids[SIM_NODES_MAX + 1];
    static unsigned times[SIM_NODES_MAX + 1];

    times[r->origin] = ids[r->origin] == r->commit_id ? times[r->origin] + 1 : 1;
    ids[r->origin] = r->commit_id;
    if (times[r->origin] > REFUSALS_MAX) {
        broken("node %u keeps proposing transaction %llu, whose lease has ended", r->origin,
               (unsigned long long)r->txid);
    }
}

bool leases_find_late(const struct node *n, struct wire_blob records, struct record *late)
{
    struct cursor c = cursor_of(records.data, records.len);
    const void *bytes;
    size_t len;

    while (sim.programs && entry_next(&c, &bytes, &len) == FLO_OK && record_decode(bytes, len, late) == FLO_OK) {
        if (programs_admit(n, commit_id_lease(late->commit_id)) != FLO_OK) {
            return true;
        }
    }
    return false;
}

WRAP(void, leader_propose, struct leader *l, uint32_t from, const struct wire_msg *m)
{
    struct wire_blob records = m->type == MSG_PROPOSE_ALL ? m->propose_all.records : m->propose.record;
    uint64_t refused = l->node->counters.late_commits, last = raft_last_index(&l->node->raft);
    struct record first, late;
    bool is_late = leases_find_late(l->node, records, &late) &&
                   record_decode(records.data, load_u32(records.data), &first) == FLO_OK;

    __real_leader_propose(l, from, m);
    lives_offer_taken(l->node, from, m->request, last);
    if (is_late && l->node->counters.late_commits > refused) {
        sim.counters[is_guest(from) ? COUNT_late_from_guest : COUNT_late_from_daemon]++;
        sim.counters[is_guest(from) ? COUNT_mixed_from_guest : COUNT_mixed_from_daemon] += late.txid > first.txid;
        sim.counters[COUNT_late_fragment] += late.fragment > 0;
        note_refusal(&late);
    } else if (is_late) {
        sim.counters[COUNT_late_while_ending] += !has_ended(commit_id_lease(late.commit_id));
    }
}

/* ---- Counting ---------------------------------------------------------------------------- */

void leases_count_write(bool is_committed)
{
    const struct trail *t = &sim.cur->trail;

    if (is_committed && sim.cur->lease != 0) {
        sim.counters[t->took_over ? COUNT_leased_taken_over
                     : t->shared  ? COUNT_leased_shared
                     : t->proposed ? COUNT_leased_as_guest
                                   : COUNT_leased_held]++;
    } else if (has_ended(sim.cur->lease)) {
        sim.counters[COUNT_late_taken_over] += t->took_over;
    }
}

WRAP(void, programs_hear, struct node *n, uint32_t from, uint32_t member, const struct wire_msg *m)
{
    sim.counters[COUNT_reported_as_guest] += is_guest(from);
    __real_programs_hear(n, from, member, m);
}

WRAP(bool, programs_decode, struct node *n, struct cursor *c)
{
    bool is_valid = __real_programs_decode(n, c);

    sim.counters[COUNT_leases_restored] += n->programs->ledger.n_leases > 0;
    return is_valid;
}
