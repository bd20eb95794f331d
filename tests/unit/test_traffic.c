/* When writes over HTTP go to the leader (daemon/db/traffic.h). */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "daemon/db/traffic.h"

#define PERIOD_MS 100

static struct traffic traffic;
static uint64_t now;

/* Each ms brings a request, and so many commits of other nodes and of other local clients. Returns
 * whether the last request was forwarded. */
static bool forwards(unsigned n_open, unsigned foreign, unsigned local)
{
    bool forwarded = false;

    for (uint64_t end = now + 3 * PERIOD_MS; now < end; now++) {
        forwarded = traffic_request(&traffic, n_open, PERIOD_MS, now);
        traffic.foreign_commits += foreign + forwarded;
        traffic.own_commits += local + !forwarded;
    }
    return forwarded;
}

static void forwarding_ends_with_each_of_its_reasons(void **state)
{
    (void)state;
    assert_true(forwards(8, 1, 0));
    assert_false(forwards(8, 0, 0));
    assert_true(forwards(8, 1, 0));
    assert_false(forwards(0, 1, 0));
    assert_true(forwards(8, 1, 0));
    assert_false(forwards(8, 1, 1));
    assert_true(forwards(8, 1, 0));
    assert_false(traffic_request(&traffic, 8, PERIOD_MS, now + 2 * PERIOD_MS));
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(forwarding_ends_with_each_of_its_reasons)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}
