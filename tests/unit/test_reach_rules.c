/* When a link counts as slow (daemon/leader/reach_rules.h). The simulation tests the handover. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "daemon/leader/reach_rules.h"
#include "daemon/status/health_rules.h"

static void a_slow_link_is_remembered(void **state)
{
    struct link_watch w = {0};

    (void)state;
    link_watch_note(&w, true, 1, 0);
    link_watch_note(&w, true, LINK_SLOW_AFTER_MS, 100);
    assert_int_equal(w.slow_until, 0);
    link_watch_note(&w, true, 1 + LINK_SLOW_AFTER_MS, 200);
    link_watch_note(&w, false, 2 + LINK_SLOW_AFTER_MS, 300);
    assert_int_equal(w.slow_until, 1 + LINK_SLOW_AFTER_MS + LINK_SLOW_FOR_MS);
}

static void a_link_is_slow_only_if_it_is_often_late(void **state)
{
    struct link_watch w = {0};

    (void)state;
    for (uint64_t at = 100; at < 60000; at += 100) {
        link_watch_note(&w, at % 5000 < 500, at, 0);
    }
    assert_int_equal(w.slow_until, 0);
    for (uint64_t at = 60000; at < 64000; at += 100) {
        link_watch_note(&w, at % 1000 < 500, at, 0);
    }
    assert_int_not_equal(w.slow_until, 0);
}

static void a_full_link_is_not_slow(void **state)
{
    struct link_watch w = {0};

    (void)state;
    for (uint64_t at = 100; at < 60000; at += 100) {
        link_watch_note(&w, true, at, at * LINK_FULL_BYTES / LINK_SLOW_AFTER_MS);
    }
    assert_int_equal(w.slow_until, 0);
}

static void a_slow_link_beats_none_and_equals_stay(void **state)
{
    struct link_count cut = {1, 0}, slow = {2, 2}, quicker = {2, 1};

    (void)state;
    assert_true(link_count_is_better(slow, cut));
    assert_false(link_count_is_better(cut, slow));
    assert_true(link_count_is_better(quicker, slow));
    assert_false(link_count_is_better(slow, slow));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_slow_link_is_remembered),
        cmocka_unit_test(a_link_is_slow_only_if_it_is_often_late),
        cmocka_unit_test(a_full_link_is_not_slow),
        cmocka_unit_test(a_slow_link_beats_none_and_equals_stay),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
