/* How long a batch waits for more transactions (daemon/writers/gather.h). */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "daemon/writers/gather.h"

static struct gather after_commits(uint64_t first_ms, uint64_t second_ms)
{
    struct gather g = {0};

    gather_committed(&g, first_ms);
    gather_committed(&g, second_ms);
    return g;
}

static void patience_grows_with_commits_but_not_with_one_stall(void **state)
{
    struct gather far = after_commits(20, 20), stalled = after_commits(0, 900),
                  slow = after_commits(900, 900);

    (void)state;
    assert_int_equal(gather_patience_ms(&far, false, 100), 5);
    assert_int_equal(gather_patience_ms(&far, true, 100), 40);
    assert_int_equal(gather_patience_ms(&stalled, true, 100), GATHER_LEAST_MS);
    assert_int_equal(gather_patience_ms(&slow, false, 100), GATHER_MOST_MS);
    gather_returned(&far, &(struct gather_client){0}, 99);
    assert_int_equal(gather_patience_ms(&far, false, 100), 10);
}

static void only_clients_that_came_back_promptly_are_expected(void **state)
{
    struct gather g = after_commits(20, 20);
    struct gather_client quick = {0}, slow = {0};

    (void)state;
    gather_answered(&g, &quick, 100);
    gather_answered(&g, &slow, 100);
    assert_false(gather_expects(&g, 100));
    gather_returned(&g, &quick, 101);
    gather_returned(&g, &slow, 150);

    gather_answered(&g, &quick, 200);
    gather_answered(&g, &slow, 200);
    assert_true(gather_expects(&g, 204));
    assert_false(gather_expects(&g, 205));
    gather_returned(&g, &quick, 201);
    assert_false(gather_expects(&g, 201));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(patience_grows_with_commits_but_not_with_one_stall),
        cmocka_unit_test(only_clients_that_came_back_promptly_are_expected),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
