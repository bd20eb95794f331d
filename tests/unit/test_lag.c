/* How long a replica that is not ready keeps the write lock (daemon/writers/lag.h). */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "daemon/writers/lag.h"

#define TICK_MS 10
#define MB UINT64_C(1000000)

/* ======== fixture ============================================================= */

static struct lag lag;
static uint64_t now;

static int set_up(void **state)
{
    (void)state;
    lag = (struct lag){0};
    return 0;
}

/* ======== helpers ============================================================= */

/* Each tick is like s, until the lock is given back or nothing is missing (LAG_KEEP). */
static void expect(struct lag_sample s, enum lag_verdict wanted, uint64_t after_ms)
{
    enum lag_verdict verdict = LAG_KEEP;
    uint64_t begun = now;

    s.ms = TICK_MS;
    while (verdict == LAG_KEEP && s.txns_missing + s.bytes_missing > 0) {
        s.txns_missing -= s.txns_arrived;
        s.bytes_missing -= s.bytes_arrived;
        s.granted_ms += TICK_MS;
        now += TICK_MS;
        verdict = lag_judge(&lag, &s, now);
    }
    assert_int_equal(verdict, wanted);
    assert_int_equal(now - begun, after_ms);
}

/* ======== tests =============================================================== */

static void a_replica_that_moves_again_may_pause_longer(void **state)
{
    const struct lag_sample still = {.txns_missing = 1};

    (void)state;
    for (uint64_t ms = LAG_GRACE_MS; ms <= LAG_STILL_MS; ms *= 2) {
        expect(still, LAG_STALLED, ms);
    }
    expect(still, LAG_STALLED, LAG_STILL_MS);
}

static void a_large_transaction_has_time_to_arrive(void **state)
{
    (void)state;
    expect((struct lag_sample){.awaits_entries = true, .txns_missing = 1}, LAG_STALLED, LAG_STILL_MS);
    lag = (struct lag){0};
    expect((struct lag_sample){.bytes_missing = MB}, LAG_STALLED, LAG_ARRIVAL_MS);
}

static void many_transactions_are_waited_for_only_if_they_arrive_soon(void **state)
{
    (void)state;
    expect((struct lag_sample){.moved = true, .txns_arrived = 1, .txns_missing = 110}, LAG_FAR,
           LAG_GRACE_MS);
    expect((struct lag_sample){.moved = true, .txns_arrived = 1, .txns_missing = 90}, LAG_KEEP, 900);
}

static void a_parcel_is_waited_for_only_if_it_arrives_within_the_budget(void **state)
{
    struct lag_sample s = {.moved = true, .bytes_arrived = MB / 100, .bytes_missing = 11 * MB};

    (void)state;
    expect(s, LAG_FAR, LAG_ARRIVAL_MS);
    s.bytes_missing = 2 * MB;
    expect(s, LAG_KEEP, 2000);
}

static void the_others_get_turns_and_a_spent_budget_returns_later(void **state)
{
    struct lag_sample s = {.moved = true, .txns_missing = 1};

    (void)state;
    for (int i = 0; i < LAG_BUDGET_MS / LAG_SLICE_MS; i++) {
        expect(s, LAG_REQUEUE, LAG_SLICE_MS);
    }
    expect(s, LAG_FAR, LAG_BUDGET_MS % LAG_SLICE_MS);
    expect(s, LAG_FAR, LAG_GRACE_MS);
    now += LAG_PERIOD_MS;
    s.queued_ms = 2000;
    expect(s, LAG_REQUEUE, LAG_SLICE_MS + 2000);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(a_replica_that_moves_again_may_pause_longer, set_up),
        cmocka_unit_test_setup(a_large_transaction_has_time_to_arrive, set_up),
        cmocka_unit_test_setup(many_transactions_are_waited_for_only_if_they_arrive_soon, set_up),
        cmocka_unit_test_setup(a_parcel_is_waited_for_only_if_it_arrives_within_the_budget, set_up),
        cmocka_unit_test_setup(the_others_get_turns_and_a_spent_budget_returns_later, set_up),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
