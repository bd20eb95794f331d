/* Budgets that are shared among sources (fair.c, share.c), under random input and a clock that
 * the test sets. Prints its seed; TEST_SEED=n replays. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include <uv.h>

#include "daemon/base/fair.h"
#include "daemon/base/share.h"
#include "tests/unit/seed.h"

#define PER_S 100

static unsigned below(unsigned n)
{
    return (unsigned)random() % n;
}

static struct source address(unsigned number)
{
    return (struct source){SOURCE_IPV4, number};
}

/* ---- Sources -------------------------------------------------------------------------------- */

static struct source parse(const char *text, int port)
{
    struct sockaddr_storage a = {0};

    if (uv_ip4_addr(text, port, (struct sockaddr_in *)&a) != 0) {
        assert_int_equal(uv_ip6_addr(text, port, (struct sockaddr_in6 *)&a), 0);
    }
    return source_of_address(&a);
}

static bool one_source(const char *a, const char *b)
{
    struct source x = parse(a, 1000), y = parse(b, 2000);

    return x.kind == y.kind && x.id == y.id;
}

static void test_what_counts_as_one_source(void **state)
{
    (void)state;
    assert_true(one_source("192.0.2.1", "192.0.2.1"));
    assert_false(one_source("192.0.2.1", "192.0.2.2"));
    assert_true(one_source("192.0.2.1", "::ffff:192.0.2.1"));
    assert_false(one_source("::ffff:192.0.2.1", "::ffff:192.0.2.2"));
    assert_true(one_source("2001:db8:0:1::1", "2001:db8:0:1:ffff::2"));
    assert_false(one_source("2001:db8:0:1::1", "2001:db8:0:2::1"));
    assert_false(one_source("0.0.0.0", "::1"));
}

/* ---- Connections ---------------------------------------------------------------------------- */

#define SEATS 40

static struct guest
{
    struct fair_seat seat;
    unsigned from, since; /* since 0: not seated */
} guests[SEATS];

static unsigned held_by(unsigned from)
{
    unsigned n = 0;

    for (unsigned i = 0; i < SEATS; i++) {
        n += guests[i].since != 0 && guests[i].from == from;
    }
    return n;
}

static bool goes_before(const struct guest *a, const struct guest *b)
{
    if (held_by(a->from) != held_by(b->from)) {
        return held_by(a->from) > held_by(b->from);
    }
    return a->seat.rank != b->seat.rank ? a->seat.rank < b->seat.rank : a->since < b->since;
}

/* Against a count from scratch: most held, then lowest rank, then oldest. */
static void test_who_gives_way(void **state)
{
    struct fair_seats seats = {0};

    (void)state;
    for (unsigned step = 1; step < 5000; step++) {
        struct guest *g = &guests[below(SEATS)], *first = NULL;
        unsigned n = 0;

        fair_seat_leave(&seats, &g->seat);
        *g = (struct guest){.seat.rank = below(3), .from = below(6), .since = below(3) ? step : 0};
        if (g->since != 0) {
            fair_seat_take(&seats, &g->seat, address(g->from));
        }
        for (g = guests; g < guests + SEATS; g++) {
            n += g->since != 0;
            first = g->since != 0 && (first == NULL || goes_before(g, first)) ? g : first;
        }
        assert_null(fair_seat_over(&seats, n));
        if (first != NULL) {
            assert_ptr_equal(fair_seat_over(&seats, n - 1), &first->seat);
        }
    }
}

/* ---- Work per second ------------------------------------------------------------------------ */

static unsigned take_all(struct fair_rate *rate, unsigned from, uint64_t now)
{
    unsigned n = 0;

    while (fair_rate_allows(rate, PER_S, address(from), now)) {
        n++;
    }
    return n;
}

static void test_one_source_gets_the_whole_rate(void **state)
{
    struct fair_rate rate = {0};
    uint64_t now = below(100000), end = now + 20000;
    unsigned n = 0;

    (void)state;
    assert_int_equal(take_all(&rate, 1, now), PER_S);
    while ((now += below(20)) < end) {
        n += take_all(&rate, 1, now);
    }
    assert_in_range(n, 20 * PER_S - PER_S / 10, 20 * PER_S + PER_S / 10);
}

/* While up to eight sources take all they can, another is never refused its three a second. */
static void test_a_modest_source_is_never_refused(void **state)
{
    (void)state;
    for (unsigned greedy = 1; greedy <= 8; greedy++) {
        struct fair_rate rate = {0};

        for (uint64_t now = 0, next = 0; now < 20000; now += below(10)) {
            take_all(&rate, 1 + below(greedy), now);
            for (unsigned i = 0; now >= next && i < 3; i++) {
                assert_true(fair_rate_allows(&rate, PER_S, address(0), now));
            }
            next = now >= next ? now + 1000 + below(500) : next;
        }
    }
}

static void test_the_total_holds_with_any_number_of_sources(void **state)
{
    (void)state;
    for (unsigned sources = 1; sources < 100000; sources *= 7) {
        struct fair_rate rate = {0};
        unsigned n = 0;

        for (uint64_t now = 0; now < 10000; now += below(10)) {
            n += take_all(&rate, below(sources), now);
            assert_true(n <= 2 * PER_S + now * PER_S / 1000);
        }
        assert_true(n >= 10 * PER_S);
    }
}

/* ---- Lines in the log ----------------------------------------------------------------------- */

/* A line is written exactly if neither its source nor FAIR_SOURCES others had one just before. */
static void test_one_line_for_each_source_and_a_bound_for_all(void **state)
{
    (void)state;
    for (unsigned sources = 1; sources <= 256; sources *= 4) {
        struct fair_log log = {0};
        uint64_t quiet_until[256] = {0};
        uint32_t node = 0;

        for (uint64_t now = 0; now < 100000; now += below(100)) {
            unsigned from = below(sources), recent = 0;
            bool due;

            for (unsigned i = 0; i < sources; i++) {
                recent += now < quiet_until[i];
            }
            due = now >= quiet_until[from] && recent < FAIR_SOURCES;
            assert_int_equal(fair_log_allows(&log, address(from), "refused", node++, now), due);
            quiet_until[from] = due ? now + FAIR_LOG_MS : quiet_until[from];
        }
    }
}

/* So a steady nuisance does not hide other news from the same address. */
static void test_a_repetition_waits_longer(void **state)
{
    static const char garbage[] = "garbage", refused[] = "refused";
    struct fair_log log = {0};
    uint64_t now = 0;

    (void)state;
    assert_true(fair_log_allows(&log, address(1), garbage, 0, now));
    assert_false(fair_log_allows(&log, address(1), garbage, 0, now += FAIR_LOG_MS));
    assert_true(fair_log_allows(&log, address(1), refused, 2, now));
    assert_false(fair_log_allows(&log, address(1), refused, 2, now += FAIR_REPEAT_MS - 1));
    assert_true(fair_log_allows(&log, address(1), refused, 2, ++now));
    fair_log_forget(&log, 2);
    assert_false(fair_log_allows(&log, address(1), refused, 2, now += FAIR_LOG_MS - 1));
    assert_true(fair_log_allows(&log, address(1), refused, 2, ++now));
}

/* Claims are drawn from so many callers and databases, and take all that they are allowed. */
static unsigned taken_by_crowd(unsigned callers, unsigned databases, unsigned total)
{
    struct claim held[100];
    unsigned n = 0;

    for (unsigned attempt = 0; attempt < 1000; attempt++) {
        struct share s = {.claim = {address(below(callers)), address(below(databases))}};

        for (unsigned i = 0; i < n; i++) {
            share_count(&s, &held[i], 1);
        }
        if (share_allows(&s, 1, total)) {
            assert_true(n < total);
            held[n++] = s.claim;
        }
    }
    return n;
}

static void test_only_a_crowd_takes_all(void **state)
{
    (void)state;
    for (unsigned total = 4; total <= 100; total += 2) {
        assert_int_equal(taken_by_crowd(1, 1, total), total / 2);
        assert_in_range(taken_by_crowd(1, 1 + below(100), total), total / 2, (2 * total + 2) / 3);
        assert_in_range(taken_by_crowd(1 + below(100), 1, total), total / 2, (2 * total + 2) / 3);
        assert_int_equal(taken_by_crowd(1000, 1000, total), total);
        assert_true(share_allows(&(struct share){0}, total / 2, total));
        assert_false(share_allows(&(struct share){0}, total / 2 + 1, total));
    }
}

static void test_refunded_work_does_not_count(void **state)
{
    struct fair_rate rate = {0};

    (void)state;
    for (unsigned i = 0; i < 10 * PER_S; i++) {
        assert_true(fair_rate_allows(&rate, PER_S, address(1), 0));
        fair_rate_refund(&rate, address(1));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_what_counts_as_one_source),
        cmocka_unit_test(test_who_gives_way),
        cmocka_unit_test(test_one_source_gets_the_whole_rate),
        cmocka_unit_test(test_a_modest_source_is_never_refused),
        cmocka_unit_test(test_the_total_holds_with_any_number_of_sources),
        cmocka_unit_test(test_one_line_for_each_source_and_a_bound_for_all),
        cmocka_unit_test(test_a_repetition_waits_longer),
        cmocka_unit_test(test_only_a_crowd_takes_all),
        cmocka_unit_test(test_refunded_work_does_not_count),
    };
    unsigned seed = test_seed();
    int failed;

    srandom(seed);
    failed = cmocka_run_group_tests(tests, NULL, NULL);
    printf("seed %u\n", seed);
    return failed;
}
