/* Which transactions are expected to write. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/replica/forecast.h"

#define KIND 0x80000001u
#define RUNS 100000

static void test_kind_ignores_values_and_comments(void **state)
{
    uint32_t kind = forecast_kind("SELECT a FROM t1 WHERE b IN (?)");

    (void)state;
    assert_int_equal(forecast_kind("/* trace 7f */ SELECT a\nFROM t1 WHERE b IN (-1.5, 'x''y', ?3); -- z"), kind);
    assert_int_not_equal(forecast_kind("SELECT a FROM t2 WHERE b IN (?)"), kind);
    assert_int_not_equal(forecast_kind("SELECT b FROM t1 WHERE a IN (?)"), kind);
}

static void test_memos_change_no_kind(void **state)
{
    unsigned short seed[3] = {1, 2, 3};
    struct forecast_memos memos = {0};
    char sql[64];

    (void)state;
    for (unsigned i = 0; i < RUNS; i++) {
        (void)snprintf(sql, sizeof sql, "SELECT a FROM t%ld", nrand48(seed) % 200);
        assert_int_equal(forecast_recall_kind(&memos, sql), forecast_kind(sql));
    }
}

static unsigned guesses_if_writes(long percent)
{
    unsigned short seed[3] = {1, 2, 3};
    struct forecasts f = {0};
    unsigned n = 0;

    for (unsigned i = 0; i < RUNS; i++) {
        n += forecast_of(&f, KIND).writes >= WRITES_OFTEN;
        if (nrand48(seed) % 100 < percent) {
            forecast_wrote(&f, KIND, 0, i);
        } else {
            forecast_only_read(&f, KIND);
        }
    }
    return n;
}

static void test_guesses_follow_the_share_of_writes(void **state)
{
    (void)state;
    assert_int_equal(guesses_if_writes(0), 0);
    assert_in_range(guesses_if_writes(5), 0, RUNS / 100);
    assert_in_range(guesses_if_writes(50), RUNS - RUNS / 1000, RUNS);
    assert_int_equal(guesses_if_writes(100), RUNS - 1);
}

static void test_few_readers_wait_in_vain(void **state)
{
    struct forecasts f = {0};

    (void)state;
    for (unsigned i = 0; i < 1000; i++) {
        forecast_wrote(&f, KIND, 0, i);
    }
    assert_int_equal(forecast_of(&f, KIND).writes, WRITES_ALWAYS);
    forecast_only_read(&f, KIND);
    assert_int_equal(forecast_of(&f, KIND).writes, WRITES_OFTEN);
    for (unsigned i = 0; i < 3; i++) {
        forecast_waited_in_vain(&f, KIND);
    }
    assert_int_equal(forecast_of(&f, KIND).writes, WRITES_RARELY);
}

/* A table that is full of anything makes room for the kinds in use, and mistakes no other for them. */
static void test_a_full_table_learns(void **state)
{
    unsigned short seed[3] = {1, 2, 3};
    struct forecasts f;

    (void)state;
    memset(&f, 0xff, sizeof f);
    for (unsigned i = 0; i < 20 * 200; i++) {
        forecast_wrote(&f, KIND + i % 200, 300, (unsigned)nrand48(seed));
    }
    for (unsigned i = 0; i < 400; i++) {
        assert_int_equal(forecast_of(&f, KIND + i).writes, i < 200 ? WRITES_ALWAYS : WRITES_NEVER);
    }
    assert_int_equal(forecast_of(&f, KIND).think_ms, 300);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_kind_ignores_values_and_comments),
        cmocka_unit_test(test_memos_change_no_kind),
        cmocka_unit_test(test_guesses_follow_the_share_of_writes),
        cmocka_unit_test(test_few_readers_wait_in_vain),
        cmocka_unit_test(test_a_full_table_learns),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
