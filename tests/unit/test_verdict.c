/* Whether writes work and how many nodes may fail, for each state that a node can see. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>

#include "daemon/status/writes.h"

#define TERM 7

static struct node_status s;
static struct db_status db;
static struct member_status *const self = &s.members[0];

/* As node 1 sees it. All are well. */
static void cluster(unsigned voters, unsigned standbys, uint32_t leader)
{
    db = (struct db_status){.name = "app", .verdict = judge_replica((struct replica_facts){.state = DB_IS_GOOD})};
    s = (struct node_status){.id = 1, .leader_id = leader, .leader_ready = leader != 0, .term = TERM,
                             .n_members = voters + standbys, .n_databases = 1, .databases = &db};
    for (unsigned i = 0; i < s.n_members; i++) {
        s.members[i] = (struct member_status){
            .id = i + 1, .self = i == 0, .leader = i + 1 == leader, .connected = true,
            .votes = i < voters, .disk_roomy = true, .leader_term = leader != 0 ? TERM : 0};
    }
}

static int setup(void **state)
{
    (void)state;
    cluster(3, 0, 2);
    return 0;
}

static void make_low(struct member_status *m)
{
    m->disk_low = true;
    m->disk_roomy = false;
    s.disk_low |= m->self;
}

static void expect(const char *name, int may_fail, const char *words)
{
    struct writes_verdict v;

    judge_writes(&s, &v);
    assert_string_equal(v.name, name);
    assert_int_equal(v.may_fail, may_fail);
    if (strstr(v.why, words) == NULL) {
        fail_msg("no '%s' in '%s'", words, v.why);
    }
}

static void test_sizes(void **state)
{
    static const int may_fail[] = {0, 0, 1, 1, 2, 2, 3, 3, 4};

    (void)state;
    for (unsigned n = 1; n <= 9; n++) {
        cluster(n, 0, n);
        expect("work", may_fail[n - 1], "");
    }
}

static void test_standbys_do_not_count(void **state)
{
    (void)state;
    cluster(3, 2, 2);
    expect("work", 1, "3 of 3");
    s.members[2].connected = false;
    expect("work", 0, "2 of 3");
    cluster(3, 2, 0);
    s.members[1].connected = s.members[2].connected = false;
    expect("fail_here", -1, "reaches 1 of 3 voters");
}

static void test_lame_ducks_count(void **state)
{
    (void)state;
    s.lame_duck.on = self->lame_duck = s.members[2].lame_duck = true;
    db.verdict = judge_replica((struct replica_facts){.state = DB_IS_CLOSED});
    expect("work", 1, "out of service");
}

/* It answers this node, but the leader does not reach it. */
static void test_a_voter_that_follows_nobody(void **state)
{
    (void)state;
    s.members[2].leader_term = 0;
    expect("work", 0, "2 of 3");
}

static void test_a_follower_that_sees_too_few(void **state)
{
    (void)state;
    cluster(5, 0, 2);
    s.members[2].connected = s.members[3].connected = s.members[4].connected = false;
    expect("unknown", -1, "only 2 of 5");
}

static void test_without_a_leader(void **state)
{
    (void)state;
    cluster(3, 0, 0);
    expect("wait", -1, "being elected");
    s.members[2].leader_term = TERM;
    expect("wait", -1, "Node 3 says that it has one");
    s.leader_id = 2;
    expect("wait", -1, "not caught up");
    s.standing = STANDING_REFUSED;
    expect("fail_here", -1, "not part of");
    cluster(0, 3, 0);
    expect("fail_here", -1, "not part of");
}

static void test_a_majority_without_room(void **state)
{
    (void)state;
    cluster(3, 0, 1);
    s.members[1].no_room = true;
    expect("work", 0, "2 of 3");
    s.members[2].no_room = true;
    expect("fail", -1, "Only 1 of 3");
}

/* The last node that could lead must not fail. */
static void test_low_disks(void **state)
{
    (void)state;
    make_low(self);
    expect("fail_here", 1, "a node that has room");
    make_low(&s.members[2]);
    expect("fail_here", 0, "a node that has room");
    make_low(&s.members[1]);
    expect("fail_here", -1, "seem to have no more room");
}

static void test_a_leader_without_room(void **state)
{
    (void)state;
    cluster(3, 0, 1);
    make_low(self);
    expect("fail_here", 1, "");
    s.members[1].lame_duck = true;
    make_low(&s.members[2]);
    expect("fail", -1, "its disk is full");
    cluster(1, 0, 1);
    s.log_is_over = true;
    expect("fail", -1, "its log");
    cluster(2, 0, 2);
    make_low(&s.members[1]);
    self->disk_roomy = false;
    expect("unknown", -1, "low on disk space");
    cluster(3, 0, 2);
    s.members[1].no_room = true;
    expect("unknown", -1, "has not handed over");
}

static void test_a_database_that_takes_no_writes(void **state)
{
    (void)state;
    db.verdict = judge_replica((struct replica_facts){.state = DB_IS_GOOD, .is_held = true});
    expect("work_partly", 1, "");
    db.verdict = judge_replica((struct replica_facts){.state = DB_IS_DESYNCED});
    expect("work_partly", 1, "");
    db.verdict = judge_replica((struct replica_facts){.state = DB_IS_OPENING, .access = ACCESS_UNCHECKED});
    expect("work", 1, "");
}

static void test_only_voters_that_store_count(void **state)
{
    (void)state;
    s.members[2].ailment = AILMENT_BEHIND;
    expect("work", 0, "Node 3 is seconds behind: its link with the leader, node 2");
    s.members[2].ailment = AILMENT_DISK_SLOW;
    expect("work", 0, "Node 3 is seconds behind: its disk is slow");
    s.members[2].ailment = AILMENT_DISK_HANGS;
    expect("work", 0, "2 of 3 voters take part, and writes need 2. Node 3 stores nothing: its disk hangs");
    s.members[1].ailment = AILMENT_DISK_HANGS;
    expect("fail", -1, "Only 1 of 3");
    cluster(3, 0, 2);
    self->ailment = AILMENT_DISK_HANGS;
    expect("fail_here", 0, "Node 1 stores nothing");
}

static void test_an_election_needs_disks(void **state)
{
    (void)state;
    cluster(3, 0, 0);
    s.members[1].ailment = AILMENT_DISK_HANGS;
    expect("wait", -1, "being elected");
    s.members[2].connected = false;
    expect("fail_here", -1, "No majority");
}

static void cut(unsigned a, unsigned b)
{
    s.members[a - 1].cut_from |= 1U << (b - 1);
    s.members[b - 1].cut_from |= 1U << (a - 1);
}

/* The leader reaches all, but those that outlive it must reach each other. */
static void test_links_between_followers(void **state)
{
    (void)state;
    cluster(3, 0, 1);
    cut(2, 3);
    expect("work", 0, "Node 2 has no link with node 3");
    cluster(5, 0, 1);
    cut(2, 3);
    expect("work", 2, "");
    cut(2, 4);
    expect("work", 1, "");
}

static void test_expired_certificates_leave_no_margin(void **state)
{
    (void)state;
    for (unsigned i = 0; i < 3; i++) {
        s.members[i].ailment = AILMENT_CERTIFICATE;
        expect("work", 0, "expired");
    }
}

static void test_a_process_on_another_node(void **state)
{
    (void)state;
    s.members[2].blocker = (struct blocker){.pid = 77, .database = "app"};
    expect("work_partly", 1, "Node 3 keeps other writers of app waiting: its process 77");
    s.members[2].blocker.is_stuck = true;
    expect("work", 1, "Node 3 cannot update app: process 77");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(test_sizes, setup),
        cmocka_unit_test_setup(test_standbys_do_not_count, setup),
        cmocka_unit_test_setup(test_lame_ducks_count, setup),
        cmocka_unit_test_setup(test_a_voter_that_follows_nobody, setup),
        cmocka_unit_test_setup(test_a_follower_that_sees_too_few, setup),
        cmocka_unit_test_setup(test_without_a_leader, setup),
        cmocka_unit_test_setup(test_a_majority_without_room, setup),
        cmocka_unit_test_setup(test_low_disks, setup),
        cmocka_unit_test_setup(test_a_leader_without_room, setup),
        cmocka_unit_test_setup(test_a_database_that_takes_no_writes, setup),
        cmocka_unit_test_setup(test_only_voters_that_store_count, setup),
        cmocka_unit_test_setup(test_an_election_needs_disks, setup),
        cmocka_unit_test_setup(test_links_between_followers, setup),
        cmocka_unit_test_setup(test_expired_certificates_leave_no_margin, setup),
        cmocka_unit_test_setup(test_a_process_on_another_node, setup),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
