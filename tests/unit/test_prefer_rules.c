/* When a leader hands over to a preferred node (daemon/leader/prefer_rules.h). */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "daemon/leader/prefer_rules.h"

static uint64_t now;

static uint64_t ms_until_due(struct prefer_watch *w)
{
    uint64_t began = now;

    while (!prefer_is_due(w, 2, now)) {
        now += 100;
    }
    return now - began;
}

static void a_node_that_keeps_failing_never_gets_it(void **state)
{
    struct prefer_watch w = {0};

    (void)state;
    for (now = 0; now < 60000; now += 100) {
        assert_false(prefer_is_due(&w, now % PREFER_WELL_MS == 0 ? 0 : 2, now));
    }
}

static void handovers_become_rarer_until_one_lasts(void **state)
{
    struct prefer_watch w = {0};

    (void)state;
    for (unsigned i = 0; i < 20; i++) {
        assert_int_equal(ms_until_due(&w), PREFER_WELL_MS << (i < PREFER_DOUBLINGS ? i : PREFER_DOUBLINGS));
    }
    now += PREFER_FORGET_MS;
    assert_false(prefer_is_due(&w, 0, now));
    assert_int_equal(ms_until_due(&w), PREFER_WELL_MS);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_node_that_keeps_failing_never_gets_it),
        cmocka_unit_test(handovers_become_rarer_until_one_lasts),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
