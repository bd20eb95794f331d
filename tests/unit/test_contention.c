/* When status advises pipelining (daemon/base/contention.h). */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "daemon/base/contention.h"

#define NOW 123000
#define LATER (NOW + CONTENTION_SECONDS * 1000)

/* n commits of 20 ms each. */
static void commit(struct contention *c, unsigned n, uint64_t now, bool others_wait,
                   uint64_t locked_ms)
{
    for (unsigned i = 0; i < n; i++) {
        contention_note(c, now, others_wait, locked_ms, 20);
    }
}

static void it_takes_enough_blocking_commits_and_most_of_all(void **state)
{
    struct contention c = {0};

    (void)state;
    commit(&c, CONTENTION_LEAST - 1, NOW, true, 21);
    assert_false(contention_is_high(&c, NOW));
    commit(&c, 1, NOW + 1000, true, 21);
    commit(&c, CONTENTION_LEAST - 1, NOW + 2000, false, 21);
    assert_true(contention_is_high(&c, NOW + 2000));
    commit(&c, 1, NOW + 2000, false, 21);
    assert_false(contention_is_high(&c, NOW + 2000));
}

static void waiting_for_slow_statements_does_not_count(void **state)
{
    struct contention c = {0};

    (void)state;
    commit(&c, 100, NOW, true, 100);
    assert_false(contention_is_high(&c, NOW));
}

static void it_is_forgotten_with_or_without_new_commits(void **state)
{
    struct contention c = {0};

    (void)state;
    commit(&c, 100, NOW, true, 21);
    assert_true(contention_is_high(&c, LATER - 1));
    assert_false(contention_is_high(&c, LATER));
    commit(&c, 1, LATER, true, 21);
    assert_false(contention_is_high(&c, LATER));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(it_takes_enough_blocking_commits_and_most_of_all),
        cmocka_unit_test(waiting_for_slow_statements_does_not_count),
        cmocka_unit_test(it_is_forgotten_with_or_without_new_commits),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
