/* Clocks that jump: which transaction a time selects, and when backups expire. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "lib/base/error.h"
#include "lib/history/aging.h"
#include "lib/history/era.h"

#define BEGIN_US (1800000000 * SECOND_US)
#define HOUR_US (3600 * SECOND_US)
#define PAUSE_US (10 * SECOND_US) /* between two transactions */
#define N 8

/* ---- Fixture ------------------------------------------------------------------------------- */

/* What the recorder has seen of the jump away, and of the jump back. */
enum knowledge { SIZE, PLACE, ONLY_IF_BACKWARDS, KNOWLEDGES };

static int64_t shown_us[N + 1]; /* by txid */
static struct era eras[3];
static size_t n_eras;

static int64_t true_us(unsigned txid)
{
    return BEGIN_US + txid * PAUSE_US;
}

/* The transactions from `first` to `last` get times that are wrong by shift_us. */
static void record(unsigned first, unsigned last, int64_t shift_us, enum knowledge away,
                   enum knowledge back)
{
    shown_us[0] = BEGIN_US;
    eras[0] = (struct era){.from_us = BEGIN_US, .to_us = BEGIN_US, .step_us = STEP_UNKNOWN};
    n_eras = 1;
    for (unsigned txid = 1; txid <= N; txid++) {
        enum knowledge known = txid == first ? away : back;
        int64_t step_us;

        shown_us[txid] = true_us(txid) + (txid >= first && txid <= last ? shift_us : 0);
        step_us = shown_us[txid] - shown_us[txid - 1] - PAUSE_US;
        if (step_us < 0 || (step_us > 0 && known != ONLY_IF_BACKWARDS)) {
            eras[n_eras++] = (struct era){.from_txid = txid - 1,
                                          .from_us = shown_us[txid],
                                          .step_us = known == SIZE ? step_us : STEP_UNKNOWN};
        }
        eras[n_eras - 1].to_txid = txid;
        eras[n_eras - 1].to_us = shown_us[txid];
    }
}

static uint64_t last_in(const struct era *e, int64_t time_us)
{
    uint64_t txid = e->from_txid;

    while (txid < e->to_txid && shown_us[txid + 1] <= time_us) {
        txid++;
    }
    return txid;
}

static struct neighbours search(void *unused, const struct era *e, int64_t time_us)
{
    uint64_t txid = last_in(e, time_us);

    (void)unused;
    return (struct neighbours){txid > e->from_txid ? shown_us[txid] : 0,
                               txid < e->to_txid ? shown_us[txid + 1] : 0};
}

/* -1: it is in doubt. */
static int64_t selected(int64_t time_us, int64_t now_us)
{
    struct moment_wanted w = {.time_us = time_us, .now_us = now_us};
    char why[MOMENT_WHY_BYTES];
    size_t k;
    int rc = era_choose(eras, n_eras, w, search, NULL, &k, &time_us, why);

    assert_true(rc == FLO_OK || rc == FLO_MISMATCH);
    return rc == FLO_OK ? (int64_t)last_in(&eras[k], time_us) : -1;
}

/* ---- Tests --------------------------------------------------------------------------------- */

static void check_all_times(bool may_refuse, int64_t now_us)
{
    for (unsigned txid = 1; txid <= N; txid++) {
        int64_t found = selected(true_us(txid) + PAUSE_US / 2, now_us);

        assert_true(found == txid || (found == -1 && may_refuse));
        assert_int_equal(selected(shown_us[txid], now_us), txid);
    }
}

static void a_time_selects_the_right_transaction_or_none(void **state)
{
    (void)state;
    for (unsigned first = 1; first < N; first++) {
        for (unsigned last = first; last < N; last++) {
            for (unsigned k = 0; k < 2 * KNOWLEDGES * KNOWLEDGES; k++) {
                enum knowledge away = k / 2 % KNOWLEDGES, back = k / 2 / KNOWLEDGES;

                record(first, last, k % 2 == 0 ? HOUR_US : -HOUR_US, away, back);
                check_all_times(away != SIZE || back != SIZE, true_us(N + 1));
                check_all_times(away != SIZE || back != SIZE, true_us(N) + 24 * HOUR_US);
            }
        }
    }
}

/* Such as a drop, after which nothing shows that the clock came back. */
static void a_last_change_under_a_clock_that_was_set_back_is_not_taken_too_early(void **state)
{
    (void)state;
    record(N, N, -PAUSE_US * 3 / 4, SIZE, SIZE);
    check_all_times(true, true_us(N + 1));
}

/* Each hour a backup is made, which bears the clock's time. */
static void nothing_expires_early_and_everything_in_the_end(void **state)
{
    enum { KEEP = 24, HOURS = 200 };

    (void)state;
    for (int64_t shift = -720; shift <= 720; shift += 60) {
        for (int64_t back = 51; back <= HOURS; back += 7) {
            int64_t made_us[HOURS];
            struct aging a = {0};

            for (int64_t hour = 0; hour < HOURS; hour++) {
                made_us[hour] = BEGIN_US + (hour + (hour >= 50 && hour < back ? shift : 0)) * HOUR_US;
                aging_advance(&a, HOUR_US, made_us[hour], KEEP * HOUR_US);
                for (int64_t young = hour; young > hour - KEEP && young >= 0; young--) {
                    assert_true(made_us[young] > a.now_us - KEEP * HOUR_US);
                }
                assert_true(hour < back + KEEP + KEEP || a.now_us == made_us[hour]);
            }
        }
    }
}

/* The backups bear the leader's times, which are right. */
static void nothing_expires_on_a_follower_whose_clock_stays_ahead(void **state)
{
    struct aging a = {0};

    (void)state;
    for (int64_t now_us = BEGIN_US; now_us < BEGIN_US + 100 * HOUR_US; now_us += HOUR_US) {
        aging_advance(&a, HOUR_US, now_us + 720 * HOUR_US, 24 * HOUR_US);
        assert_true(now_us == BEGIN_US || a.now_us <= now_us);
        aging_hold(&a, now_us);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_time_selects_the_right_transaction_or_none),
        cmocka_unit_test(a_last_change_under_a_clock_that_was_set_back_is_not_taken_too_early),
        cmocka_unit_test(nothing_expires_early_and_everything_in_the_end),
        cmocka_unit_test(nothing_expires_on_a_follower_whose_clock_stays_ahead),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
