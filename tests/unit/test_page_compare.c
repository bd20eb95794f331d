/* Comparing the pages of several nodes by what they send: cli/verify/page_compare.c
 * against all of it held in memory and compared at once. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "cli/verify/page_compare.h"

/* ---- Helpers ------------------------------------------------------------- */

static void line_of(char *out, uint64_t hash)
{
    char text[COMPARE_LINE + 1];

    snprintf(text, sizeof text, "%016llx\n", (unsigned long long)hash);
    memcpy(out, text, COMPARE_LINE);
}

/* Lines for pages 1 to n, each with its own hash. */
static char *lines(uint32_t n)
{
    char *text = malloc((size_t)n * COMPARE_LINE + 1);

    assert_non_null(text);
    for (uint32_t p = 1; p <= n; p++) {
        line_of(text + (size_t)(p - 1) * COMPARE_LINE, p * 0x9e3779b97f4a7c15u);
    }
    return text;
}

static char *line_at(char *text, uint32_t pgno)
{
    return text + (size_t)(pgno - 1) * COMPARE_LINE;
}

/* Feed three nodes in pieces of up to 16 KiB, in an order that a seed decides,
 * each only when it has room. Returns false if one did not get to its end. */
static bool feed_all(struct page_compare *c, char *const *text,
                     const uint32_t *n_pages, unsigned seed)
{
    size_t at[3] = {0}, total[3];
    unsigned idle = 0;

    for (unsigned i = 0; i < 3; i++) {
        total[i] = (size_t)n_pages[i] * COMPARE_LINE;
    }
    while (idle < 1000) {
        unsigned i = (unsigned)rand_r(&seed) % 3;
        size_t n = 1 + (size_t)rand_r(&seed) % 16384;

        n = n < total[i] - at[i] ? n : total[i] - at[i];
        if (n == 0 || !compare_has_room(c, i, n)) {
            idle++;
            continue;
        }
        idle = 0;
        if (!compare_feed(c, i, text[i] + at[i], n)) {
            return false;
        }
        at[i] += n;
    }
    return compare_complete(c, 0) && compare_complete(c, 1) &&
           compare_complete(c, 2);
}

/* ---- Tests --------------------------------------------------------------- */

/* Equal pages are equal, whatever the order and the pieces that they come in,
 * and all of them are compared; the sum is the XOR of the hashes. */
static void test_equal(void **state)
{
    const uint32_t n[3] = {200000, 200000, 200000}; /* three windows */
    char *text = lines(n[0]), *all[3] = {text, text, text};
    uint64_t sum = 0;

    (void)state;
    for (uint32_t p = 1; p <= n[0]; p++) {
        sum ^= p * 0x9e3779b97f4a7c15u;
    }
    for (unsigned seed = 1; seed <= 5; seed++) {
        struct page_compare c;

        compare_init(&c, 3, n);
        assert_true(feed_all(&c, all, n, seed));
        assert_int_equal(c.n_compared, n[0]);
        assert_int_equal(c.n_differ, 0);
        for (unsigned i = 0; i < 3; i++) {
            assert_true(c.node[i].sum == sum);
        }
        compare_close(&c);
    }
    free(text);
}

/* Every page that differs is named with what each node has, at the beginning,
 * at the end and on both sides of a window's edge. */
static void test_each_difference_is_named(void **state)
{
    static const uint32_t pages[] = {1, 2, COMPARE_WINDOW, COMPARE_WINDOW + 1,
                                     150000};
    const unsigned n_pages = sizeof pages / sizeof pages[0];
    const uint32_t n[3] = {150000, 150000, 150000};
    char *text = lines(n[0]), *other = lines(n[0]);
    char *all[3] = {text, other, text};
    struct page_compare c;

    (void)state;
    for (unsigned i = 0; i < n_pages; i++) {
        line_of(line_at(other, pages[i]), 7);
    }
    compare_init(&c, 3, n);
    assert_true(feed_all(&c, all, n, 1));
    assert_int_equal(c.n_differ, n_pages);
    for (unsigned i = 0; i < n_pages; i++) {
        const struct page_difference *d = &c.differ[i];

        assert_int_equal(d->pgno, pages[i]);
        assert_int_equal(d->seen[1].what, SEEN_HASH);
        assert_true(d->seen[1].hash == 7);
        assert_true(d->seen[0].hash == pages[i] * 0x9e3779b97f4a7c15u);
        assert_true(d->seen[2].hash == d->seen[0].hash);
    }
    compare_close(&c);
    free(text);
    free(other);
}

/* A page that a node cannot read differs, even if no node can; one that a node
 * does not have at all is absent there. */
static void test_unreadable_and_absent(void **state)
{
    const uint32_t n[3] = {100, 98, 100};
    char *text = lines(100), *all[3] = {text, text, text};
    struct page_compare c;

    (void)state;
    memset(line_at(text, 50), '-', COMPARE_LINE - 1);
    line_of(line_at(text, 99), 0); /* there, and of no content */
    compare_init(&c, 3, n);
    assert_true(feed_all(&c, all, n, 3));
    assert_int_equal(c.n_compared, 100);
    assert_int_equal(c.n_differ, 3);
    assert_int_equal(c.differ[0].pgno, 50);
    assert_int_equal(c.differ[0].seen[0].what, SEEN_UNREADABLE);
    assert_int_equal(c.node[2].n_unreadable, 1);
    assert_int_equal(c.differ[1].pgno, 99);
    assert_int_equal(c.differ[1].seen[1].what, SEEN_ABSENT);
    assert_int_equal(c.differ[2].seen[0].what, SEEN_HASH);
    compare_close(&c);
    free(text);
}

/* Beyond COMPARE_NAMED_MAX they are counted only. */
static void test_many_differences(void **state)
{
    const uint32_t n[3] = {5000, 5000, 5000};
    char *text = lines(5000), *other = lines(5000);
    char *all[3] = {text, text, other};
    struct page_compare c;

    (void)state;
    for (uint32_t p = 1; p <= 5000; p++) {
        line_of(line_at(other, p), 7);
    }
    compare_init(&c, 3, n);
    assert_true(feed_all(&c, all, n, 2));
    assert_int_equal(c.n_differ, 5000);
    assert_int_equal(c.differ[COMPARE_NAMED_MAX - 1].pgno, COMPARE_NAMED_MAX);
    compare_close(&c);
    free(text);
    free(other);
}

/* One that runs ahead has to wait after COMPARE_WINDOW pages, and goes on when
 * the others have caught up: memory does not grow. */
static void test_window(void **state)
{
    const uint32_t n[2] = {100000, 100000};
    char *text = lines(100000);
    struct page_compare c;
    size_t at = 0, behind = 0;

    (void)state;
    compare_init(&c, 2, n);
    while (compare_has_room(&c, 0, 1700)) {
        assert_true(compare_feed(&c, 0, text + at, 1700));
        at += 1700;
    }
    assert_in_range(at / COMPARE_LINE, COMPARE_WINDOW - 200, COMPARE_WINDOW);
    assert_int_equal(c.n_compared, 0);
    while (!compare_has_room(&c, 0, 1700)) {
        assert_true(compare_has_room(&c, 1, 1700));
        assert_true(compare_feed(&c, 1, text + behind, 1700));
        behind += 1700;
    }
    assert_int_equal(c.n_compared, behind / COMPARE_LINE);
    compare_close(&c);
    free(text);
}

/* What is no line, or one too many, is refused, and half a line is no end. */
static void test_malformed(void **state)
{
    static const char *const bad[] = {
        "0123456789abcdeg\n", "0123456789ABCDEF\n", "0123456789abcdef0",
        "---------------0\n", "0123456789abcdef\r", "----------------0"};
    const uint32_t one[1] = {1};
    struct page_compare c;

    (void)state;
    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        compare_init(&c, 1, one);
        assert_false(compare_feed(&c, 0, bad[i], COMPARE_LINE));
        compare_close(&c);
    }
    compare_init(&c, 1, one);
    assert_true(compare_feed(&c, 0, "0123456789abcdef", 16));
    assert_false(compare_complete(&c, 0));
    assert_true(compare_feed(&c, 0, "\n", 1));
    assert_true(compare_complete(&c, 0));
    assert_false(compare_feed(&c, 0, "0123456789abcdef\n", 17));
    compare_close(&c);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_equal),
        cmocka_unit_test(test_each_difference_is_named),
        cmocka_unit_test(test_unreadable_and_absent),
        cmocka_unit_test(test_many_differences),
        cmocka_unit_test(test_window),
        cmocka_unit_test(test_malformed),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
