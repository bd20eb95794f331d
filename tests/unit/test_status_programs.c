/* What a node says about a program in each state, and that none of it counts against the node. */
#include <jansson.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "daemon/http/status_json.h"

static struct program_status p;
static struct node_status s;

/* Node 1 leads three healthy nodes. */
static int setup(void **state)
{
    (void)state;
    p = (struct program_status){.name = "wiki", .state = PROGRAM_NOWHERE};
    s = (struct node_status){.id = 1, .leader_id = 1, .is_leader = true, .live = true, .has_replayed = true, .leader_ready = true,
                             .n_members = 3, .n_programs = 1, .programs = &p};
    for (unsigned i = 0; i < s.n_members; i++) {
        s.members[i] = (struct member_status){.id = i + 1, .self = i == 0, .connected = true, .health = DB_HEALTHY};
    }
    return 0;
}

static json_t *first(json_t *v, const char *list, const char *key)
{
    return json_object_get(json_array_get(json_object_get(v, list), 0), key);
}

/* command: of the problem; NULL if there must be no problem. */
static void expect(const char *summary, const char *command)
{
    judge_node(&s, &s.verdict);

    json_t *v = status_node_json(&s, &(struct site){.has_systemd = true});
    json_t *problem = json_array_get(json_object_get(v, "problems"), 0);
    char *ready = status_ready_text(&s, WHAT_FAILS);

    assert_string_equal(json_string_value(first(v, "programs", "summary")), summary);
    assert_int_equal(json_is_true(first(v, "programs", "problem")), command != NULL);
    assert_int_equal(problem != NULL, command != NULL);
    if (command != NULL) {
        assert_string_equal(json_string_value(first(problem, "commands", "command")), command);
    }
    assert_string_equal(ready, "ok\n");
    assert_string_equal(s.verdict.word, "healthy");
    free(ready);
    json_decref(v);
}

static void test_only_a_silent_holder_is_a_problem(void **state)
{
    (void)state;
    p.node = 2;
    p.state = PROGRAM_RUNNING;
    expect("runs on node 2; no node stands by to take over", NULL);
    s.n_members = 1;
    expect("runs on node 2", NULL);
    p.state = PROGRAM_STOPPING;
    expect("is stopping on node 2", NULL);
    p.standby = (struct node_ids){2, {1, 3}};
    p.state = PROGRAM_SILENT;
    expect("has stopped reporting from node 2; nodes 1, 3 stand by", "flotilla program list");
    p.failed = (struct node_ids){1, {3}};
    p.state = PROGRAM_STARTING;
    expect("is starting on node 2; nodes 1, 3 stand by; it has failed on node 3", NULL);
}

static void test_why_a_singleton_runs_nowhere(void **state)
{
    (void)state;
    expect("runs nowhere: no node has a runner for it", "flotilla program forget wiki");
    p.standby = (struct node_ids){2, {2, 3}};
    expect("runs nowhere: no runner has taken over yet; nodes 2, 3 stand by", "flotilla program list");
    p.failed = p.standby;
    expect("runs nowhere: it has failed on nodes 2, 3", "flotilla program list");
}

static void test_why_the_leaders_program_runs_nowhere(void **state)
{
    (void)state;
    p = (struct program_status){.name = "sh@leader", .state = PROGRAM_NOWHERE, .standby = {1, {3}}};
    expect("runs nowhere: node 1 leads, and has no runner for it; node 3 stands by", "flotilla transfer --node 3");
    p.standby = (struct node_ids){2, {1, 3}};
    expect("runs nowhere: node 1 leads, and its runner is waiting for its turn", "flotilla program list");
}

/* A node that is cut off must not raise the alarm for a program that may be running. */
static void test_an_unknown_state_is_no_problem_and_has_no_metrics(void **state)
{
    char *text = status_metrics_text(&s, &(struct process_usage){0});

    (void)state;
    assert_non_null(strstr(text, "flotilla_program_running{program=\"wiki\"} 0\n"));
    free(text);
    p.state = PROGRAM_UNKNOWN;
    s.counters.late_commits = 7;
    expect("may or may not run: no leader has said where it is", NULL);
    text = status_metrics_text(&s, &(struct process_usage){0});
    assert_null(strstr(text, "wiki"));
    assert_non_null(strstr(text, "flotilla_late_commits_total 7\n"));
    free(text);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(test_only_a_silent_holder_is_a_problem, setup),
        cmocka_unit_test_setup(test_why_a_singleton_runs_nowhere, setup),
        cmocka_unit_test_setup(test_why_the_leaders_program_runs_nowhere, setup),
        cmocka_unit_test_setup(test_an_unknown_state_is_no_problem_and_has_no_metrics, setup),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
