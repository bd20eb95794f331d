/* When a disk or a follower counts as sick, under a clock of the test's own. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "daemon/status/health_rules.h"

#define TICK_MS 20
#define MINUTE_MS 60000

static uint64_t now, n_writes;
static struct disk_watch disk;
static struct follower_watch follower;

static int setup(void **state)
{
    (void)state;
    now = 1;
    disk = (struct disk_watch){0};
    follower = (struct follower_watch){0};
    return 0;
}

/* Returns a bit for each pace that was seen. */
static unsigned look_for(uint64_t ms, uint64_t journal, uint64_t probe)
{
    unsigned seen = 0;

    for (uint64_t end = now + ms; now < end; now += TICK_MS) {
        seen |= 1U << disk_watch_look(&disk, journal, probe, now, SICK_MS);
    }
    return seen;
}

static unsigned write_for_a_minute(uint64_t each_ms)
{
    unsigned seen = 0;

    for (uint64_t end = now + MINUTE_MS; now < end;) {
        n_writes++;
        seen |= look_for(each_ms, n_writes, n_writes);
    }
    return seen;
}

/* Neither an unbroken series of writes nor a long pause is a wait, and no verdict flickers. */
static void test_a_steady_disk_has_a_steady_pace(void **state)
{
    static const uint64_t write_ms[] = {
        [DISK_QUICK] = 40, [DISK_BUSY] = 900, [DISK_SLOW] = 2900, [DISK_HANGS] = 3100};

    (void)state;
    assert_int_equal(look_for(MINUTE_MS, 0, 0), 1U << DISK_QUICK);
    for (unsigned before = DISK_QUICK; before <= DISK_HANGS; before++) {
        for (unsigned pace = DISK_QUICK; pace <= DISK_HANGS; pace++) {
            write_for_a_minute(write_ms[before]);
            write_for_a_minute(write_ms[pace]);
            assert_int_equal(write_for_a_minute(write_ms[pace]), 1U << pace);
        }
    }
}

/* The journal may be on a disk of its own. */
static void test_either_write_can_hang(void **state)
{
    (void)state;
    assert_true(look_for(SICK_MS, 0, 1) < 1U << DISK_HANGS);
    assert_int_equal(look_for(TICK_MS, 1, 1), 1U << DISK_HANGS);
    look_for(SICK_MS, 1, 0);
    for (uint64_t probe = 2; probe < 10; probe++) {
        assert_int_equal(look_for(TICK_MS, 1, probe), 1U << DISK_HANGS);
    }
}

/* After a stall of all disks, the first one to recover must not look fit to take over. */
static void test_a_disk_stays_slow_after_it_hung(void **state)
{
    (void)state;
    look_for(MINUTE_MS, 1, 1);
    assert_int_equal(look_for(TICK_MS, 0, 2), 1U << DISK_HANGS);
    assert_int_equal(look_for(SICK_MS - 2 * TICK_MS, 0, 0), 1U << DISK_SLOW);
    assert_int_equal(look_for(TICK_MS, 0, 0), 1U << DISK_QUICK);
}

/* One entry is sent each ms. Returns for how many ms the follower counted as behind. */
static uint64_t follow_for_a_minute(uint64_t lag_ms, bool answers)
{
    uint64_t behind_ms = 0;

    for (uint64_t end = now + MINUTE_MS; now < end; now += TICK_MS) {
        struct follower_progress p = {
            .sent = MINUTE_MS + now, .stored = MINUTE_MS + now - lag_ms, .contact = answers ? now : 0};

        follower_watch_look(&follower, p, now, SICK_MS);
        behind_ms += follower.is_behind ? TICK_MS : 0;
    }
    return behind_ms;
}

static void test_a_follower_is_behind_by_time_not_by_entries(void **state)
{
    (void)state;
    assert_int_equal(follow_for_a_minute(SICK_MS - 100, true), 0);
    assert_true(follow_for_a_minute(SICK_MS + 100, true) >= MINUTE_MS - SICK_MS);
    assert_int_equal(follow_for_a_minute(SICK_MS + 100, true), MINUTE_MS);
    assert_true(follow_for_a_minute(0, true) <= TICK_MS);
}

static void test_a_follower_that_lacks_nothing_must_still_answer(void **state)
{
    (void)state;
    assert_int_equal(follow_for_a_minute(0, false), MINUTE_MS - SICK_MS);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(test_a_steady_disk_has_a_steady_pace, setup),
        cmocka_unit_test_setup(test_either_write_can_hang, setup),
        cmocka_unit_test_setup(test_a_disk_stays_slow_after_it_hung, setup),
        cmocka_unit_test_setup(test_a_follower_is_behind_by_time_not_by_entries, setup),
        cmocka_unit_test_setup(test_a_follower_that_lacks_nothing_must_still_answer, setup),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
