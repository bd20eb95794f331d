/* Moments as people type them (lib/base/moment.h). */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include "lib/base/moment.h"

#define NOW_US (1800000000 * SECOND_US) /* Friday, 2027-01-15 08:00:00 UTC */

static void assert_means(const char *text, const char *time)
{
    char shown[MOMENT_TIME_BYTES];
    struct moment_wanted w = {0};
    const char *why = moment_parse(text, NOW_US, &w);

    if (why != NULL || strncmp(moment_time(w.time_us, shown), time, strlen(time)) != 0) {
        fail_msg("'%s': %s", text, why != NULL ? why : shown);
    }
    assert_true(!w.by_txid && w.now_us == NOW_US);
    assert_true(strchr(time, '.') != NULL || w.time_us % SECOND_US == 0);
}

static void ages_and_times_are_read_as_people_write_them(void **state)
{
    static const char *const cases[][2] = {
        {"10 minutes ago", "2027-01-15 07:50:00"},
        {"1h30m", "2027-01-15 06:30:00"},
        {"2 Days AGO", "2027-01-13 08:00:00"},
        {"45s", "2027-01-15 07:59:15"},
        {"1 week 1 sec ago", "2027-01-08 07:59:59"},
        {"2 hrs ago", "2027-01-15 06:00:00"},
        {"an hour ago", "2027-01-15 07:00:00"},
        {"\t a day ago\r\n", "2027-01-14 08:00:00"},
        {"2027-01-15 08:01", "2027-01-15 08:01:00"},
        {"2027-01-15t07:59:53z", "2027-01-15 07:59:53"},
        {"2027-01-15 07:00:00.5 UTC", "2027-01-15 07:00:00.500000"},
        {"2027-01-15T02:30:00-0530", "2027-01-15 08:00:00"},
        {"2027-01-15", "2027-01-15 00:00:00"},
        {"January 3, 2027", "2027-01-03 00:00:00"},
        {"yesterday 14:00", "2027-01-14 14:00:00"},
        {"Yesterday at 2pm", "2027-01-14 14:00:00"},
        {"12 pm yesterday", "2027-01-14 12:00:00"},
        {"yesterday 14:00 -10:00", "2027-01-14 00:00:00"}, /* there it is still the 14th */
        {"today 7:05", "2027-01-15 07:05:00"},
        {"8:00", "2027-01-15 08:00:00"},
        {"12:30am", "2027-01-15 00:30:00"},
        {"2pm JST", "2027-01-15 05:00:00"},
        {"@1790000000", "2026-09-21 14:13:20"},
        {"@1790000000.25", "2026-09-21 14:13:20.250000"}};
    struct moment_wanted w;

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        assert_means(cases[i][0], cases[i][1]);
    }
    assert_null(moment_parse(" 5120\n", NOW_US, &w));
    assert_true(w.by_txid && w.txid == 5120);
    assert_null(moment_parse("now ", NOW_US, &w));
    assert_true(!w.by_txid && w.time_us == INT64_MAX);
}

static void the_output_of_date_is_read(void **state)
{
    static const char *const cases[] = {
        "Fri Jul  3 13:04:05 UTC 2026",     "Fri Jul  3 10:04:05 -03 2026",
        "Fri Jul  3 18:49:05 +0545 2026",   "Fri Jul  3 09:04:05 AM EDT 2026",
        "Fri 03 Jul 2026 03:04:05 PM CEST", "Fri  3 Jul 14:04:05 BST 2026",
        "Sat, 04 Jul 2026 01:04:05 +1200",  "2026-07-03T15:04:05+02:00",
        "2026-07-03 15:04:05+02:00",        "2026-07-03T13:04:05,000000999+00:00"};

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        assert_means(cases[i], "2026-07-03 13:04:05");
    }
}

static void wrong_or_ambiguous_text_is_told_what_to_type(void **state)
{
    static const char *const cases[][2] = {
        {" ", "a moment is"},
        {"-5", "a moment is"},
        {"10 ms ago", "a moment is"},
        {"1.5 hours ago", "a moment is"},
        {"ago", "a moment is"},
        {"am", "a moment is"},
        {"5 parsecs", "a moment is"},
        {"99999999999999999999999", "a moment is"},
        {"12:0123456789abcdef", "a moment is"},
        {"2027-01-14-09:41", "a moment is"},
        {"2027-01-14 09", "a moment is"},
        {"7:00 UTC+01", "a moment is"},
        {"yesterday 2027-01-14", "a moment is"},
        {"1969-12-31", "1970"},
        {"2026-02-30 10:00", "no such date"},
        {"2027-01-14 24:00", "no such time"},
        {"yesterday 14pm", "no such time"},
        {"03/04/2026", "year-month-day"},
        {"3.4.2026 14:00", "year-month-day"},
        {"Jan 14 14:00", "incomplete"},
        {"Monday 7:00", "incomplete"},
        {"Thu Jan 14 07:00:00 CST 2027", "+08:00 (China)"},
        {"7:00 IST", "+05:30 (India)"},
        {"Wed Jan 14 07:00:00 UTC 2027", "weekday"},
        {"2pm", "put 'yesterday' before it"},
        {"yesterday", "add a time"},
        {"@1790000000000", "seconds since 1970"},
        {"@-1", "seconds since 1970"},
        {"today 9:05", MOMENT_IN_FUTURE},
        {"2027-01-15 08:02:00.12345", MOMENT_IN_FUTURE},
        {"2027-01-15 08:02:00.1234567", MOMENT_IN_FUTURE}};
    struct moment_wanted w;

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        const char *why = moment_parse(cases[i][0], NOW_US, &w);

        if (why == NULL || strstr(why, cases[i][1]) == NULL) {
            fail_msg("'%s': %s", cases[i][0], why != NULL ? why : "accepted");
        }
    }
}

static void a_shown_time_is_read_back_exactly_even_in_the_future(void **state)
{
    char text[MOMENT_TIME_BYTES];

    (void)state;
    assert_means(moment_time(NOW_US - 7, text), "2027-01-15 07:59:59.999993 UTC");
    assert_means(moment_time(NOW_US + 3600 * SECOND_US, text), "2027-01-15 09:00:00.000000 UTC");
    assert_means(moment_exact_time(NOW_US + 3600 * SECOND_US + 1, text),
                 "2027-01-15 09:00:00.000001 UTC");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(ages_and_times_are_read_as_people_write_them),
        cmocka_unit_test(the_output_of_date_is_read),
        cmocka_unit_test(wrong_or_ambiguous_text_is_told_what_to_type),
        cmocka_unit_test(a_shown_time_is_read_back_exactly_even_in_the_future),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
