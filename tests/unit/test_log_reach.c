/* When raft's log is compacted, and how far back it reaches then (daemon/db/log/log_reach.h). */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <limits.h>

#include "daemon/db/upkeep.h"
#include "tests/unit/node_fixture.h"

#define STEP (16u << 20)
#define ENTRIES 1000000u

static struct log_wish wish(uint64_t shared)
{
    return (struct log_wish){.first = 1, .shared = shared, .base = STEP / 2, .extra = log_reach_extra(STEP)};
}

/* Every thousandth entry is large. */
static uint64_t size_of(uint64_t index)
{
    return index % 1000 == 0 ? 600000 : 40;
}

static uint64_t memory_of_newest(uint64_t n)
{
    uint64_t bytes = 0;

    for (uint64_t i = ENTRIES - n + 1; i <= ENTRIES; i++) {
        bytes += size_of(i) + LOG_ENTRY_OVERHEAD;
    }
    return bytes;
}

static void test_it_keeps_what_is_lacked_within_the_bound(void **state)
{
    static struct log_reach r;
    struct log_wish w;
    uint64_t spare;

    (void)state;
    for (uint64_t i = 1; i <= ENTRIES; i++) {
        log_reach_note(&r, STEP, i, size_of(i));
    }
    for (uint64_t lacked = 0; lacked < ENTRIES; lacked += 9973) {
        unsigned kept = log_reach_trailing(&r, wish(ENTRIES - lacked), &spare);
        uint64_t needed = memory_of_newest(lacked);

        assert_true(kept > lacked || needed > 8 * (uint64_t)STEP);
        assert_in_range(memory_of_newest(kept), STEP / 4, 8 * (uint64_t)STEP + STEP / 2);
        assert_true(memory_of_newest(kept) <= needed + STEP);
    }
    w = wish(0);
    w.first = ENTRIES - 49999;
    assert_int_equal(log_reach_trailing(&r, w, &spare), 50000);
    assert_int_equal(spare, 0);
    w.shared = ENTRIES;
    assert_true(log_reach_trailing(&r, w, &spare) < 50000);
    assert_true(spare >= memory_of_newest(50000) - STEP);
}

static void test_bytes_decide_when_small_entries_are_compacted(void **state)
{
    struct node *n = ((struct fixture *)*state)->n;

    n->settings.snapshot_bytes = STEP;
    n->upkeep->node = n;
    for (; n->raft.last_applied < 30000; n->raft.last_applied++) {
        upkeep_entry(n->upkeep, 200);
        assert_int_equal(n->upkeep->threshold, UINT_MAX);
    }
    assert_true(n->upkeep->bytes_since_snapshot > STEP / 2); /* their overhead counts */
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_it_keeps_what_is_lacked_within_the_bound),
        cmocka_unit_test_setup_teardown(test_bytes_decide_when_small_entries_are_compacted, setup, teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
