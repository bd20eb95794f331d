/* Plain text and integers (lib/base/json_text.h). */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
#include <inttypes.h>
#include <stdio.h>

#include "lib/base/json_text.h"

#define COUNT(array) (sizeof(array) / sizeof(array)[0])

/* Each byte at each place of a text that is longer than two runs. */
static void test_plain_bytes(void **)
{
    for (size_t at = 0; at < 36; at++) {
        for (int c = 0; c < 256; c++) {
            char text[] = "0123456789abcdefghijklmnopqrstuvwxyz";

            text[at] = (char)c;
            assert_int_equal(json_text_plain(text, 36), c >= ' ' && c <= '~' && c != '"' && c != '\\' ? 36 : at);
            assert_int_equal(json_text_plain(text, at), at);
        }
    }
}

static void test_digits(void **)
{
    static const int64_t all[] = {0, 1, -1, 10, -100, INT64_MAX, INT64_MIN};

    for (size_t i = 0; i < COUNT(all); i++) {
        char room[JSON_DIGITS_BYTES], wanted[32];

        snprintf(wanted, sizeof wanted, "%" PRId64, all[i]);
        assert_string_equal(json_text_digits(all[i], room), wanted);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_plain_bytes),
        cmocka_unit_test(test_digits),
    };

    return cmocka_run_group_tests(tests, nullptr, nullptr);
}
