/* What a node says is wrong, and what to do, for each state that it can be in. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>
#include <jansson.h>

#include "daemon/http/status_json.h"

static struct db_status own, theirs;
static struct node_status s;
static char found[2000];

/* Node 1 of two, which is well. */
static int setup(void **state)
{
    (void)state;
    own = (struct db_status){.name = "app", .verdict = judge_replica((struct replica_facts){.state = DB_IS_GOOD})};
    theirs = own;
    s = (struct node_status){.id = 1,
                             .raft_state = "follower",
                             .leader_id = 2,
                             .live = true,
                             .has_replayed = true,
                             .leader_ready = true,
                             .n_databases = 1,
                             .databases = &own,
                             .n_members = 2};
    s.members[0] = (struct member_status){.id = 1, .self = true, .connected = true};
    s.members[1] = (struct member_status){
        .id = 2, .leader = true, .connected = true, .n_databases = 1, .databases = &theirs};
    return 0;
}

static void add(void *data, const struct problem *p)
{
    size_t n = strlen(found);

    (void)data;
    assert_true(p->remedy == NULL || p->fix.kind != FIX_NONE);
    snprintf(found + n, sizeof found - n, "%s%s %s; %s\n", p->serious ? "serious: " : "", p->check,
             p->why, p->remedy != NULL ? p->remedy : "-");
}

static void expect(const char *problems)
{
    found[0] = '\0';
    judge_node(&s, &s.verdict);
    status_each_problem(&s, add, NULL);
    assert_string_equal(found, problems);
}

static void test_all_is_well(void **state)
{
    (void)state;
    expect("");
}

/* What the check of the leader says is not said again by the node's reason. */
static void test_no_leader(void **state)
{
    (void)state;
    s.leader_id = 0;
    s.term = 7;
    s.members[1].connected = false;
    expect("serious: leader unknown: this node is follower in term 7, and no leader was heard from; "
           "if this lasts more than a few seconds, start the nodes that are down: more than half must "
           "run. If they are lost for good, see 'No majority' in troubleshooting.md\n"
           "node 2 does not answer; start it, or check its log\n");
    s.members[1].connected = true;
    s.standing = STANDING_NOT_ADDED;
    snprintf(s.standing_text, sizeof s.standing_text, "waiting to be added: flotilla member add");
    expect("serious: node waits: waiting to be added: flotilla member add; -\n");
}

static void test_own_reason(void **state)
{
    (void)state;
    s.has_replayed = false;
    s.last_applied = 5;
    expect("serious: node waits: replaying the log: 5 applied; -\n");
}

static void test_databases(void **state)
{
    (void)state;
    own.verdict = judge_replica((struct replica_facts){.state = DB_IS_RESYNCING});
    s.summary.unready = 1;
    snprintf(s.summary.why_unready, sizeof s.summary.why_unready, "database app: resync");
    expect("serious: database app desynced: resync; it repairs itself from another node\n");
    own.copies.n = 2; /* somebody has to decide: the reason has the command */
    own.verdict = judge_replica((struct replica_facts){.state = DB_IS_SUSPECT, .elsewhere = ELSEWHERE_UNDECIDED});
    snprintf(s.summary.why_unready, sizeof s.summary.why_unready, "database app was changed: flotilla resync");
    expect("serious: database app desynced: undecided; -\n"
           "serious: node waits: database app was changed: flotilla resync; -\n");
}

static void test_what_should_be_looked_at(void **state)
{
    (void)state;
    own.stuck_pid = 77;
    s.disk_low = true;
    s.free_bytes = 9;
    expect("database app held by process 77; resume or kill that process\n"
           "disk low: 9 bytes free, writes are refused; free some space outside the node's "
           "directory\n");
}

static void test_other_members(void **state)
{
    (void)state;
    theirs.verdict.health = DB_DESYNCED;
    expect("node 2 cannot use its copy of app now; it repairs itself from another node; if not, its "
           "own status says why\n");
    s.members[1].lame_duck = true;
    expect("node 2 is out of service (lame duck); to put it back in service: flotilla drain --node 2 --off\n");
}

static void test_members_without_room(void **state)
{
    (void)state;
    s.members[1].disk_low = true;
    expect("node 2 has less free space than its min-free; free some space outside its "
           "directory\n");
    s.members[1].no_room = true;
    expect("node 2 has no room for more writes, and falls behind; free some space outside its "
           "directory, or end a client that is stuck there\n");
}

static void test_history_and_archive(void **state)
{
    (void)state;
    s.history = (struct history_status){.is_on = true, .n_too_large = 1, .too_large = "app"};
    s.archive = (struct archive_status){.is_sender = true, .error = "403"};
    expect("history has no room for app; free some disk space, or raise history-bytes\n"
           "archive fails: 403; writes continue, and the archive catches up once the cause is fixed\n");
}

static json_int_t behind_ms(int64_t behind_us)
{
    json_int_t ms = -1;
    json_t *status;

    s.archive = (struct archive_status){.url = "file:///a", .is_sender = true, .behind_us = behind_us};
    judge_node(&s, &s.verdict);
    status = status_node_json(&s, &(struct site){0});
    assert_int_equal(json_unpack(status, "{s:{s:I}}", "archive", "behind_ms", &ms), 0);
    json_decref(status);
    return ms;
}

static void test_an_archive_that_lacks_anything_is_behind(void **state)
{
    (void)state;
    assert_int_equal(behind_ms(0), 0);
    assert_int_equal(behind_ms(1), 1);
    assert_int_equal(behind_ms(2000), 2);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(test_all_is_well, setup),
        cmocka_unit_test_setup(test_no_leader, setup),
        cmocka_unit_test_setup(test_own_reason, setup),
        cmocka_unit_test_setup(test_databases, setup),
        cmocka_unit_test_setup(test_what_should_be_looked_at, setup),
        cmocka_unit_test_setup(test_other_members, setup),
        cmocka_unit_test_setup(test_members_without_room, setup),
        cmocka_unit_test_setup(test_history_and_archive, setup),
        cmocka_unit_test_setup(test_an_archive_that_lacks_anything_is_behind, setup),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
