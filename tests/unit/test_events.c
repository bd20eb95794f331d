/* The last events: what is kept, what is merged, and in which order. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>

#include "lib/base/error.h"
#include "daemon/base/events.h"

static struct events e;
static const struct node_event *list[EVENTS_MAX];

static int setup(void **state)
{
    (void)state;
    memset(&e, 0, sizeof e);
    return 0;
}

/* Also a flood that cannot be merged. */
static void test_a_flood_pushes_no_leader_out(void **state)
{
    (void)state;
    events_add(&e, 1, EVENT_LEADER, NULL, "node 1 leads");
    for (int i = 0; i < 1000; i++) {
        events_add(&e, 2, EVENT_WRITE_REFUSED, "app", "reason %d", i);
        events_add(&e, 2, EVENT_RESYNC, "app", "resync %d", i);
    }
    assert_int_equal(events_list(&e, list), 2 * EVENTS_PER_TOPIC + 1);
    assert_string_equal(list[0]->text, "resync 999");
    assert_string_equal(list[1]->text, "reason 999");
    assert_string_equal(list[(size_t)2 * EVENTS_PER_TOPIC]->text, "node 1 leads");
}

static void test_what_repeats_is_counted(void **state)
{
    (void)state;
    events_add_write(&e, 10, "app", FLO_BUSY, "a large transaction: 1 MB");
    events_add(&e, 15, EVENT_LEADER, NULL, "node 1 leads");
    events_add_write(&e, 20, "app", FLO_BUSY, "a large transaction: 2 MB");
    assert_int_equal(events_list(&e, list), 2);
    assert_string_equal(list[0]->text, "write refused: a large transaction");
    assert_true(list[0]->count == 2 && list[0]->first_ms == 10 && list[0]->last_ms == 20);
    assert_false(list[0]->other_databases);
    events_add_write(&e, 30, "./db.sqlite3", FLO_BUSY, "a large transaction");
    assert_true(list[0]->count == 3 && list[0]->other_databases);
    assert_string_equal(list[0]->database, "db.sqlite3");
    events_add_write(&e, 31 + EVENTS_REPEAT_MS, "app", FLO_BUSY, "a large transaction");
    assert_int_equal(events_list(&e, list), 3);
}

/* Even if the clock is set back between them. */
static void test_leaders_keep_their_order(void **state)
{
    (void)state;
    events_add(&e, 30, EVENT_LEADER, NULL, "node 1 leads");
    events_add(&e, 20, EVENT_LEADER, NULL, "node 2 leads");
    events_add(&e, 40, EVENT_LEADER, NULL, "node 1 leads");
    assert_int_equal(events_list(&e, list), 3);
    assert_string_equal(list[1]->text, "node 2 leads");
}

static void test_an_unknown_outcome_is_no_refusal(void **state)
{
    (void)state;
    events_add_write(&e, 1, "app", FLO_UNKNOWN, "");
    events_add_write(&e, 1, "app", FLO_LOST, "");
    assert_int_equal(events_list(&e, list), 2);
    assert_string_equal(list[0]->text, "write refused: write lock lost");
    assert_string_equal(event_kind_name(list[1]->kind), "write_unknown");
}

static void test_a_leader_that_stays_is_no_event(void **state)
{
    (void)state;
    events_see_leader(&e, 1, 2, 1);
    events_see_leader(&e, 2, 2, 1);
    events_see_leader(&e, 3, 0, 1);
    events_see_leader(&e, 4, 2, 1);
    assert_int_equal(events_list(&e, list), 1);
    assert_string_equal(list[0]->text, "node 1 started, and follows node 2");
    events_see_leader(&e, 1000, 0, 1);
    events_see_leader(&e, 2000, 0, 1);
    events_see_leader(&e, 9000, 2, 1);
    events_see_leader(&e, 9001, 3, 1);
    assert_int_equal(events_list(&e, list), 3);
    assert_string_equal(list[1]->text, "no leader was known for 8 s; then node 2 led again");
    assert_string_equal(list[0]->text, "node 3 leads");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(test_a_flood_pushes_no_leader_out, setup),
        cmocka_unit_test_setup(test_what_repeats_is_counted, setup),
        cmocka_unit_test_setup(test_leaders_keep_their_order, setup),
        cmocka_unit_test_setup(test_an_unknown_outcome_is_no_refusal, setup),
        cmocka_unit_test_setup(test_a_leader_that_stays_is_no_event, setup),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
