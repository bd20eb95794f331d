/* The schedule of figure 8 in the raft paper (section 5.4.2), on five nodes.
 *
 *   (a) S1 leads in term T and gets the entry X to S2 only
 *   (b) S1 crashes; S5 leads with the votes of S3 and S4, and gets its own
 *       entry Y, at the same index, to nobody
 *   (c) S5 crashes; S1 leads again, and gets X to S3, but nothing of its own
 *       term: X is on a majority, and not committed
 *   (d) S1 crashes; S5 leads with the votes of S2, S3 and S4, and replaces X
 *
 * A libraft that commits entries of an earlier term by counting (0.15) holds X
 * for committed in (c), and check.c finds Y, or S5's log, against it in (d).
 * Random seeds are unlikely to reach this order of events, so it is scripted.
 * The schedule is made by cutting links and filtering messages: only the node
 * whose turn it is may ask for votes, and in (c) messages lose the entries of
 * the new term, as if each had gone in a message of its own. */
#include <stdio.h>
#include <stdlib.h>

#include "lib/format/entry.h"
#include "lib/base/error.h"
#include "daemon/leader/membership.h"
#include "daemon/members/voters.h"
#include "tests/sim/sim.h"

static int candidate = -1; /* the only one that may ask for votes */
static bool mute_appends;  /* a leader's entries reach nobody but `friend_` */
static int friend_ = -1;
static uint64_t newest_term; /* (c): entries of this term or later are cut off */

static void filter(int from, int to, struct raft_message *m, bool *drop)
{
    struct raft_append_entries *a = &m->append_entries;

    if (m->type == RAFT_REQUEST_VOTE && from != candidate) {
        *drop = true;
    }
    if (m->type != RAFT_APPEND_ENTRIES) {
        return;
    }
    if (mute_appends && to != friend_ && a->n_entries > 0) {
        *drop = true;
    }
    while (newest_term != 0 && a->n_entries > 0 &&
           a->entries[a->n_entries - 1].term >= newest_term) {
        a->n_entries--;
    }
}

static void wait_for(bool (*condition)(int), int i, const char *what)
{
    uint64_t deadline = sim.now + 30000000;

    while (!condition(i)) {
        if (sim.now > deadline) {
            broken("figure 8: %s of node %d did not happen", what, i + 1);
        }
        run_until(sim.now + 1000);
    }
}

static bool leads(int i)
{
    return nodes[i].node->raft_started &&
           raft_state(&nodes[i].node->raft) == RAFT_LEADER;
}

static bool stored(int i)
{
    return raft_log_stored(i, raft_last_index(&nodes[i].node->raft));
}

static void proposed(struct raft_guard_apply *req, int rc)
{
    (void)rc; /* it is lost with its leader */
    free(req);
}

/* An entry that tells its proposer: the creation of a database. */
static void propose(int i, const char *name)
{
    struct raft_guard_apply *req = calloc(1, sizeof *req);
    struct buf record;
    void *entry;
    size_t n;

    buf_init(&record, 4096);
    if (record_encode_simple(&record, RECORD_CREATE, name) != FLO_OK ||
        entry_wrap(record.data, record.len, 1, voters_format(nodes[i].node),
                   &entry, &n) != FLO_OK) {
        broken("figure 8: no entry");
    }
    sim.cur = nodes[i].daemon;
    if (raft_guard_apply(nodes[i].node->guard, req, entry, n, proposed) !=
        FLO_OK) {
        broken("figure 8: node %d does not take an entry", i + 1);
    }
    buf_close(&record);
}

static void elect(int i)
{
    candidate = i;
    wait_for(leads, i, "the election");
    note("figure 8: node %d leads in term %llu", i + 1,
         (unsigned long long)raft_current_term(&nodes[i].node->raft));
}

static void down(int i)
{
    for (int k = 0; k < (int)sim.n; k++) {
        net_set_cut(i, k, true);
        net_set_cut(k, i, true);
    }
    node_kill(i);
}

static void back(int i)
{
    for (int k = 0; k < (int)sim.n; k++) {
        net_set_cut(i, k, false);
        net_set_cut(k, i, false);
    }
    node_up(i);
}

static uint64_t at_index; /* where X and Y are */
static struct log_view x; /* X */

static bool has_x(int i)
{
    struct log_view v;

    return raft_log_entry(i, at_index, &v) && v.term == x.term;
}

static void step_a(void)
{
    elect(0);
    run_until(sim.now + 500000);
    mute_appends = true;
    friend_ = 1;
    propose(0, "x");
    run_until(sim.now + 200000);
    wait_for(stored, 0, "storing X");
    at_index = raft_last_index(&nodes[0].node->raft);
    if (!raft_log_entry(0, at_index, &x) || !has_x(1) ||
        raft_log_stored(2, at_index)) {
        broken("figure 8: X is not on S1 and S2 alone");
    }
}

/* Y is what a leader writes first: its barrier. */
static uint64_t step_b(void)
{
    struct log_view y;

    friend_ = -1;
    down(0);
    net_set_cut(4, 1, true);
    net_set_cut(1, 4, true);
    elect(4);
    run_until(sim.now + 20000);
    wait_for(stored, 4, "storing Y");
    if (!raft_log_entry(4, at_index, &y) || y.term <= x.term) {
        broken("figure 8: S5 has no entry in X's place");
    }
    return y.term;
}

static void step_c(uint64_t y_term)
{
    down(4);
    mute_appends = false;
    newest_term = y_term + 1;
    back(0);
    elect(0);
    run_until(sim.now + 400000);
    if (!raft_log_stored(2, at_index) || !has_x(2)) {
        broken("figure 8: X is not on S3");
    }
}

static void step_d(void)
{
    down(0);
    newest_term = 0;
    back(4);
    elect(4);
    run_until(sim.now + 1000000);
    candidate = -1;
    back(0);
    run_until(sim.now + 3000000);
    for (int i = 0; i < 5; i++) {
        if (has_x(i) || !raft_log_stored(i, at_index)) {
            broken("figure 8: node %d still has X", i + 1);
        }
    }
}

void figure8_run(void)
{
    raft_filter = filter;
    step_a();
    step_c(step_b());
    step_d();
    raft_filter = NULL;
}
