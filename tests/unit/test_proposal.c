/* A proposal ends exactly once, and says no more than is known (daemon/members/proposal.h).
 * The node is its own leader, and the leader keeps silent. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>

#include <cmocka.h>
#include <uv.h>

#include "lib/base/error.h"
#include "daemon/base/node.h"
#include "daemon/members/peers.h"
#include "daemon/members/proposal.h"

#define TIMEOUT_MS 20

struct fixture
{
    uv_loop_t loop;
    struct node node;
    struct peers peers;
    struct proposal proposal;
    struct buf record;
    unsigned n_sent, n_ended;
    int rc;
};

static struct fixture *fixture;

static void keep_silent(struct node *n, uint32_t from, const struct wire_msg *m)
{
    (void)n;
    (void)from;
    fixture->n_sent += m->type == MSG_PROPOSE;
}

static bool take_entries(const struct node *n)
{
    (void)n;
    return true;
}

static void ended(struct proposal *p, int rc, uint64_t txid)
{
    (void)p;
    (void)txid;
    fixture->n_ended++;
    fixture->rc = rc;
}

static int set_up(void **state)
{
    static const struct node_hooks hooks = {.peer_message = keep_silent,
                                            .takes_entries = take_entries};
    struct fixture *f = calloc(1, sizeof *f);

    assert_non_null(f);
    assert_int_equal(uv_loop_init(&f->loop), 0);
    f->node.hooks = &hooks;
    f->node.loop = &f->loop;
    f->node.settings.id = 1;
    f->node.peers = &f->peers;
    f->peers.node = &f->node;
    f->proposal = (struct proposal){
        .node = &f->node, .records = &f->record, .n_records = 1, .done = ended};
    *state = fixture = f;
    return 0;
}

static int tear_down(void **state)
{
    struct fixture *f = *state;

    assert_int_equal(uv_loop_close(&f->loop), 0);
    free(f);
    return 0;
}

static void start(struct fixture *f, bool ready)
{
    f->node.view = (struct leader_view){.id = ready ? 1 : 0, .term = 1, .ready = ready};
    proposal_start(&f->proposal, TIMEOUT_MS);
    proposals_tick(&f->node);
    assert_int_equal(f->n_sent, ready ? 1 : 0);
    assert_int_equal(f->n_ended, 0);
}

static void it_ended(struct fixture *f, int rc)
{
    assert_int_equal(f->n_ended, 1);
    assert_int_equal(f->rc, rc);
    assert_null(f->node.proposals);
    assert_null(f->peers.requests);
    proposals_tick(&f->node);
    assert_int_equal(f->n_ended, 1);
}

static void pass_the_deadline(struct fixture *f)
{
    uv_sleep(TIMEOUT_MS + 1);
    uv_update_time(&f->loop);
    proposals_tick(&f->node);
}

static void without_a_leader_it_ends_at_its_deadline(void **state)
{
    struct fixture *f = *state;

    start(f, false);
    pass_the_deadline(f);
    it_ended(f, FLO_NOLEADER);
}

static void without_an_answer_its_outcome_is_unknown(void **state)
{
    struct fixture *f = *state;

    start(f, true);
    pass_the_deadline(f);
    it_ended(f, FLO_UNKNOWN);
}

/* A node that closes waits for whoever made the proposal, and would never end. */
static void a_node_that_closes_ends_what_was_not_sent(void **state)
{
    struct fixture *f = *state;

    start(f, false);
    f->node.closing = true;
    proposals_tick(&f->node);
    it_ended(f, FLO_NOLEADER);
}

static void a_node_that_closes_does_not_know_what_became_of_the_rest(void **state)
{
    struct fixture *f = *state;

    start(f, true);
    f->node.closing = true;
    proposals_tick(&f->node);
    it_ended(f, FLO_UNKNOWN);
}

/* As with a leader of the previous release, nothing would keep it from the next database of that name. */
static void a_drop_in_doubt_is_not_repeated_without_its_life(void **state)
{
    struct fixture *f = *state;

    f->proposal.repeats_by_life = true;
    start(f, true);
    f->node.view.term = 2;
    peers_leader_is(&f->peers, 2);
    proposals_kick(&f->node);
    assert_int_equal(f->n_sent, 1);
    it_ended(f, FLO_LOST);
}

int main(void)
{
#define T(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)
    const struct CMUnitTest tests[] = {
        T(without_a_leader_it_ends_at_its_deadline),
        T(without_an_answer_its_outcome_is_unknown),
        T(a_drop_in_doubt_is_not_repeated_without_its_life),
        T(a_node_that_closes_ends_what_was_not_sent),
        T(a_node_that_closes_does_not_know_what_became_of_the_rest),
    };
#undef T

    return cmocka_run_group_tests(tests, NULL, NULL);
}
