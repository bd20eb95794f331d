/* A leader grants the lock only during its mandate, and commits only after those of its predecessors
 * (daemon/leader/mandate.h). The test is the four other voters and the clock. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "lib/base/error.h"
#include "daemon/leader/leader_impl.h"
#include "tests/unit/node_fixture.h"

#define TERM 7
#define VOTERS 5
#define LONGEST_MS 1000
#define WAITS (-1)

/* ======== fixture ============================================================= */

static struct fixture *f;
static struct leader *l;
static struct peer_request request;
static int answer;

static int set_up(void **state)
{
    static struct raft_server servers[VOTERS];
    struct node *n;

    setup(state);
    f = *state;
    n = f->n;
    l = n->leader;
    n->settings.election_ms = 1U << 30; /* it is never in doubt */
    node_is_alive(n);
    leader_init(n);
    for (unsigned i = 0; i < VOTERS; i++) {
        servers[i] = (struct raft_server){.id = i + 1, .role = RAFT_VOTER};
    }
    for (n->peers->n = 0; n->peers->n < VOTERS - 1; n->peers->n++) {
        n->peers->list[n->peers->n] = (struct peer){.id = n->peers->n + 2, .version = WIRE_VERSION};
    }
    n->raft.configuration = (struct raft_configuration){servers, VOTERS};
    n->raft.id = 1;
    n->raft_started = true;
    n->upkeep->node = n;
    n->guard->raft = &n->raft;
    n->raft.state = RAFT_LEADER;
    n->raft.current_term = l->ready_term = TERM;
    mandate_tick(l);
    return 0;
}

static int tear_down(void **state)
{
    f->n->raft_started = false;
    return teardown(state);
}

/* ======== helpers ============================================================= */

static void pledge(uint32_t from, uint64_t sent_at, uint32_t bound_ms)
{
    mandate_handle(l, from, &(struct wire_msg){.type = MSG_PLEDGE, .pledge = {TERM, sent_at, 300, bound_ms}});
}

static void answered(struct peer_request *r, const struct wire_msg *m, int rc)
{
    (void)r;
    assert_int_equal(rc, FLO_OK);
    answer = m->type == MSG_RESULT ? (int)m->result.code : FLO_OK;
}

static void ask(struct wire_msg m)
{
    answer = WAITS;
    request = (struct peer_request){.cb = answered};
    peers_request(f->n->peers, &request, 1, &m);
}

static void pass(unsigned ms)
{
    f->loop.time += ms;
    leader_heard(l);
}

/* ======== tests =============================================================== */

static void it_counts_from_the_canvass_that_a_majority_has_answered(void **state)
{
    uint64_t start = leader_clock(l);

    (void)state;
    pass(200);
    pledge(2, start + 100, 0);
    assert_int_equal(mandate_until(l), 0);
    pledge(3, start, 0);
    assert_int_equal(mandate_until(l), start + 270);
    pledge(4, start + 150, 0);
    assert_int_equal(mandate_until(l), start + 370);
    f->n->raft.current_term++;
    assert_int_equal(mandate_until(l), 0);
}

static void delayed_pledges_bring_no_grant(void **state)
{
    uint64_t start = leader_clock(l);

    (void)state;
    pass(271);
    ask((struct wire_msg){.type = MSG_PEER_LOCK, .peer_lock.db = "app"});
    pledge(2, start, 0);
    pledge(3, start, 0);
    assert_int_equal(answer, WAITS);
    pass(100);
    pledge(2, start + 1, 0);
    pledge(3, start + 1, 0);
    assert_int_equal(answer, FLO_OK);
}

static void a_restart_forgets_no_pledge(void **state)
{
    (void)state;
    pledge(2, 0, 0);
    pledge(3, 0, 0);
    pass(LONGEST_MS - 1);
    assert_false(mandate_is_sole(l));
    pass(1);
    assert_true(mandate_is_sole(l));
}

/* This one is refused in the end, which shows when it is looked at. */
static void a_proposal_waits_until_a_majority_is_free(void **state)
{
    struct txn_builder b;

    (void)state;
    pass(LONGEST_MS);
    takeover_begin(l);
    assert_int_equal(replica_make_first(&f->db->replica, 4096, 0, 7, 2, &b), FLO_OK);
    f->db->fsm.txid = 1;
    db_note_outcome(f->db, 1, 8);
    ask((struct wire_msg){.type = MSG_PROPOSE,
                          .propose = {TERM, 42, true, {b.records[0].data, (uint32_t)b.records[0].len}}});
    txn_builder_close(&b);
    pledge(2, 0, 0);
    pledge(3, 0, 600);
    pass(599);
    assert_int_equal(answer, WAITS);
    pass(1);
    assert_int_equal(answer, FLO_LOST);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(it_counts_from_the_canvass_that_a_majority_has_answered, set_up, tear_down),
        cmocka_unit_test_setup_teardown(delayed_pledges_bring_no_grant, set_up, tear_down),
        cmocka_unit_test_setup_teardown(a_restart_forgets_no_pledge, set_up, tear_down),
        cmocka_unit_test_setup_teardown(a_proposal_waits_until_a_majority_is_free, set_up, tear_down),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
