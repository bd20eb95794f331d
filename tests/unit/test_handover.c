/* To whom a leader hands over, for each reason. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "daemon/base/node.h"
#include "daemon/members/handover.h"

static struct raft_server servers[2];
static struct peers peers;
static struct node node;
static struct link link_up;
static struct peer *const two = &peers.list[0], *const three = &peers.list[1];

/* Node 2 has far more room than node 3, and both have enough. */
static void begin(void)
{
    node = (struct node){.peers = &peers, .raft_started = true, .raft.configuration = {.servers = servers, .n = 2}};
    peers.n = 2;
    for (unsigned i = 0; i < 2; i++) {
        servers[i] = (struct raft_server){.id = 2 + i, .role = RAFT_VOTER};
        peers.list[i] = (struct peer){.id = 2 + i, .link = &link_up, .free_bytes = 1ull << (40 - 10 * i)};
        peers.list[i].health.is_known = true;
    }
}

static void expect_always(const struct peer *successor, uint32_t candidates)
{
    for (enum handover_reason r = HANDOVER_ORDERED; r <= HANDOVER_PREFERRED; r++) {
        assert_ptr_equal(handover_successor(&node, r, candidates), successor);
    }
    begin();
}

static void test_a_node_that_counts_for_no_commit_never_leads(void **state)
{
    (void)state;
    begin();
    expect_always(two, 1);
    two->link = NULL;
    expect_always(NULL, 1);
    two->lame_duck = true;
    expect_always(NULL, 1);
    two->lack.n_databases = 1;
    expect_always(NULL, 1);
    two->ailment = AILMENT_DISK_HANGS;
    expect_always(NULL, 1);
    two->extent.rollback = ROLLBACK_BEHIND;
    expect_always(NULL, 1);
    servers[0].role = RAFT_STANDBY;
    expect_always(NULL, 1);
}

static void test_all_reasons_agree_on_the_better_node(void **state)
{
    (void)state;
    begin();
    two->health.disk_is_slow = two->health.wants_to_lead = true;
    expect_always(three, ANY_PEER);
    two->troubles.n_stuck = 1;
    expect_always(three, ANY_PEER);
    two->troubles = (struct troubles){.is_known = true, .min_free_bytes = two->free_bytes};
    expect_always(three, ANY_PEER);
    two->health.wants_to_lead = true;
    three->health.linked.n = 1;
    expect_always(three, ANY_PEER);
    three->health.wants_to_lead = true;
    expect_always(three, ANY_PEER);
}

static void test_an_unfit_node_takes_over_only_if_the_leader_must_go(void **state)
{
    (void)state;
    begin();
    two->health.disk_is_slow = true;
    assert_null(handover_successor(&node, HANDOVER_DISK_LOW, 1));
    assert_ptr_equal(handover_successor(&node, HANDOVER_STOPPING, 1), two);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_node_that_counts_for_no_commit_never_leads),
        cmocka_unit_test(test_all_reasons_agree_on_the_better_node),
        cmocka_unit_test(test_an_unfit_node_takes_over_only_if_the_leader_must_go),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
