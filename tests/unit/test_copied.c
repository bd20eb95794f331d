/* Whom a node heeds that has started from a copy (daemon/members/copied.h). It is node 1 of five voters, and
 * the test is the others. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "daemon/leader/leader_impl.h"
#include "daemon/members/copied.h"
#include "tests/unit/node_fixture.h"

#define TERM 7
#define VOTERS 5
#define OWN_END 10

/* ======== fixture ============================================================= */

static struct node *n;
static struct link link_of_all;

static int set_up(void **state)
{
    static struct raft_server servers[VOTERS];

    setup(state);
    n = ((struct fixture *)*state)->n;
    for (unsigned i = 0; i < VOTERS; i++) {
        servers[i] = (struct raft_server){.id = i + 1, .role = RAFT_VOTER};
    }
    for (n->peers->n = 0; n->peers->n < VOTERS; n->peers->n++) { /* node 6 has joined since */
        n->peers->list[n->peers->n] = (struct peer){.id = n->peers->n + 2, .version = WIRE_VERSION};
    }
    n->raft.configuration = (struct raft_configuration){servers, VOTERS};
    n->raft.current_term = n->raft.trail.snapshot.term = TERM;
    n->raft.last_stored = n->raft.trail.snapshot.index = OWN_END;
    n->raft_started = n->was_copied = true;
    leader_init(n);
    return 0;
}

static int tear_down(void **state)
{
    n->peers->n = 0;
    n->raft_started = false;
    return teardown(state);
}

static struct peer *connect_to(uint32_t id)
{
    struct peer *p = peers_find(n->peers, id);

    p->link = &link_of_all;
    p->reported_at = 1;
    p->term = TERM;
    return p;
}

/* Its voters are the nodes from 1 to n_voters. */
static struct peer *hear(uint32_t id, uint64_t end, uint32_t n_voters)
{
    uint8_t ids[PEERS_MAX + 1][4];

    for (uint32_t i = 0; i < n_voters; i++) {
        store_u32(ids[i], i + 1);
    }
    copied_hear(n, id, &(struct wire_msg){.witness = {end, TERM, false, {(uint8_t *)ids, 4 * n_voters}}});
    return connect_to(id);
}

static void hear_up_to(uint32_t last)
{
    for (uint32_t id = 2; id <= last; id++) {
        hear(id, OWN_END, VOTERS);
    }
}

static bool votes_for(uint32_t id, uint64_t end)
{
    return copied_heeds(n, &(struct raft_message){
                               .type = RAFT_REQUEST_VOTE,
                               .server_id = id,
                               .request_vote = {.term = TERM + 1, .last_log_index = end, .last_log_term = TERM}});
}

static bool stands(void)
{
    bool counts_votes = copied_heeds(
        n, &(struct raft_message){.type = RAFT_REQUEST_VOTE_RESULT, .request_vote_result.term = TERM + 1});

    assert_int_equal(counts_votes,
                     copied_heeds(n, &(struct raft_message){.type = RAFT_TIMEOUT_NOW, .timeout_now.term = TERM}));
    return counts_votes;
}

/* It takes entries and snapshots, confirms reads and pledges, or does none of it. */
static bool follows(uint64_t term)
{
    bool appends = copied_heeds(n, &(struct raft_message){.type = RAFT_APPEND_ENTRIES, .append_entries.term = term});

    assert_int_equal(appends, copied_heeds(n, &(struct raft_message){.type = RAFT_INSTALL_SNAPSHOT,
                                                                     .install_snapshot.term = term}));
    n->raft.current_term = term;
    n->confirmation->term = n->leader->mandate.pledged_term = 0;
    n->hooks->peer_message(n, 6, &(struct wire_msg){.type = MSG_CONFIRM_TERM, .confirm_term.term = term});
    n->hooks->peer_message(n, 6, &(struct wire_msg){.type = MSG_CANVASS, .canvass.term = term});
    assert_int_equal(appends, n->confirmation->term == term);
    assert_int_equal(appends, n->leader->mandate.pledged_term == term);
    return appends;
}

/* ======== tests =============================================================== */

static void it_elects_only_the_latest_log_of_all_voters(void **state)
{
    (void)state;
    hear_up_to(4);
    assert_false(votes_for(2, 99) || stands());
    connect_to(5);
    assert_false(votes_for(2, 99) || stands());
    hear(5, OWN_END, VOTERS);
    assert_true(votes_for(2, OWN_END) && stands());
    hear(5, 20, VOTERS);
    assert_false(votes_for(2, 19) || stands());
    assert_true(votes_for(5, 20));
}

static void the_voters_are_those_of_the_latest_log(void **state)
{
    (void)state;
    hear_up_to(5);
    hear(2, 20, 6);
    assert_false(votes_for(2, 20));
    assert_int_equal(copied_testimony(n).missing, 6);
    peers_find(n->peers, 5)->link = NULL;
    hear(2, 20, 4);
    assert_true(votes_for(2, 20));
    assert_int_equal(hear(2, 20, PEERS_MAX + 1)->witness.voters.n, PEERS_MAX);
}

static void it_follows_no_leader_that_may_be_deposed(void **state)
{
    (void)state;
    hear_up_to(2);
    assert_int_equal(copied_testimony(n).waiting, 0); /* there is no majority anyway */
    hear_up_to(3);
    assert_int_equal(copied_testimony(n).waiting, 1);
    assert_false(follows(TERM));
    hear(4, OWN_END, VOTERS)->witness.is_copy = true;
    assert_false(follows(TERM));
    hear(4, OWN_END, VOTERS);
    assert_true(follows(TERM));
    connect_to(4)->term = TERM + 1;
    assert_false(follows(TERM));
    assert_true(follows(TERM + 1));
}

static void it_has_caught_up_once_it_has_stored_the_leaders_log(void **state)
{
    (void)state;
    hear(2, OWN_END + 1, VOTERS);
    assert_false(copied_has_log_of(n, 2));
    n->raft.last_stored = ++n->raft.trail.snapshot.index;
    assert_true(copied_has_log_of(n, 2));
    n->replayed = true;
    assert_true(votes_for(3, 1) && stands() && follows(TERM));
}

static void the_previous_release_shows_its_log_by_standing(void **state)
{
    (void)state;
    hear_up_to(4);
    connect_to(5)->version = WIRE_WITNESS_VERSION - 1;
    assert_true(follows(TERM));
    assert_false(votes_for(2, 19));
    assert_true(votes_for(5, 20));
    assert_false(votes_for(2, 19));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(it_elects_only_the_latest_log_of_all_voters, set_up, tear_down),
        cmocka_unit_test_setup_teardown(the_voters_are_those_of_the_latest_log, set_up, tear_down),
        cmocka_unit_test_setup_teardown(it_follows_no_leader_that_may_be_deposed, set_up, tear_down),
        cmocka_unit_test_setup_teardown(it_has_caught_up_once_it_has_stored_the_leaders_log, set_up, tear_down),
        cmocka_unit_test_setup_teardown(the_previous_release_shows_its_log_by_standing, set_up, tear_down),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
