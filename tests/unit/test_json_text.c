/* core/json_text.h gives what jansson gives, for any text. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "core/buf.h"
#include "core/error.h"
#include "core/json_text.h"

#define COUNT(array) (sizeof(array) / sizeof(array)[0])
#define ONE_OF(array) (array)[draw(COUNT(array))]

static size_t draw(size_t n)
{
    static uint64_t state = 1;

    state = state * 6364136223846793005u + 1442695040888963407u;
    return (state >> 33) % n;
}

static void put(struct buf *b, const char *text)
{
    assert_int_equal(buf_append(b, text, strlen(text)), FLO_OK);
}

static void put_string(struct buf *b)
{
    static const char *const parts[] = {"a", "b", "0123456789abcdefg", "é", "\xf0\x9f\x98\x80", "\x7f", "\\\"", "\\\\", "\\n", "\\r",
                                        "\\t", "\\b", "\\f", "\\/", "\\u00e9", "\\u0000", "\\ud83d\\ude00", ",]}"};

    put(b, "\"");
    for (size_t n = draw(4); n > 0; n--) {
        put(b, ONE_OF(parts));
    }
    put(b, "\"");
}

static void put_value(struct buf *b, unsigned depth)
{
    static const char *const words[] = {"0", "7", "-0", "-12", "999999999999999", "9007199254740993", "9223372036854775807",
                                        "9223372036854775808", "1.5", "1e3", "1e999", "null", "true", "false"};
    static const char *const blanks[] = {"", "", "", " ", "\r\n\t"};
    size_t kind = depth == 0 ? 0 : depth > 3 ? 2 + draw(2) : draw(4);

    put(b, depth > 0 ? ONE_OF(blanks) : "");
    put(b, kind == 0 ? "{" : kind == 1 ? "[" : kind == 2 ? ONE_OF(words) : "");
    for (size_t n = kind < 2 ? draw(4) : 0; n > 0; n--) {
        if (kind == 0) {
            draw(4) == 0 ? put_string(b) : put(b, ONE_OF(((const char *[]){"\"a\"", "\"b\" ", "\"c\"", "\"d\""})));
            put(b, ":");
        }
        put_value(b, depth + 1);
        put(b, n > 1 ? "," : "");
    }
    kind == 3 ? put_string(b) : put(b, kind == 0 ? "}" : kind == 1 ? "]" : "");
    put(b, ONE_OF(blanks));
}

/* The text is a copy, so that the sanitizer sees a read beyond it. Returns whether it is JSON. */
static bool compare(const void *bytes, size_t n, size_t flags)
{
    char *text = memcpy(malloc(n > 0 ? n : 1), bytes, n);
    json_error_t ours, theirs;
    json_auto_t *a = json_text_read(text, n, flags, &ours), *b = json_loadb(text, n, flags, &theirs);
    char *x = json_dumps(a, JSON_ENCODE_ANY), *y = json_dumps(b, JSON_ENCODE_ANY);

    if (b != nullptr ? x == nullptr || strcmp(x, y) != 0 : a != nullptr || strcmp(ours.text, theirs.text) != 0) {
        fail_msg("read differently: %.*s", (int)n, text);
    }
    free(x);
    free(y);
    free(text);
    return b != nullptr;
}

/* Also texts that are cut short, or have a wrong byte. */
static void test_reads_as_jansson_does(void **)
{
    static const size_t flags[] = {0, JSON_REJECT_DUPLICATES, JSON_REJECT_DUPLICATES | JSON_ALLOW_NUL | JSON_DECODE_ANY,
                                   JSON_ALLOW_NUL | JSON_DECODE_INT_AS_REAL};
    static const char wrong[] = "{}[],:\"\\ 0-.eu\n\f\x01\x80\xff"; /* and NUL */
    struct buf b = {.max = SIZE_MAX};
    unsigned valid = 0, invalid = 0;

    for (unsigned i = 0; i < 100000; i++) {
        b.len = 0;
        put_value(&b, 0);
        valid += compare(b.data, b.len, ONE_OF(flags));
        compare(b.data, draw(b.len), ONE_OF(flags));
        b.data[draw(b.len)] = (uint8_t)ONE_OF(wrong);
        invalid += !compare(b.data, b.len, ONE_OF(flags));
    }
    assert_true(valid > 50000 && invalid > 50000);
    buf_close(&b);
}

static void test_any_depth(void **)
{
    for (unsigned depth = 1; depth < 1000000; depth *= 4) {
        struct buf b = {.max = SIZE_MAX};

        for (unsigned i = 0; i < 2 * depth; i++) {
            put(&b, i < depth ? "{\"a\":[" : "]}");
        }
        assert_int_equal(compare(b.data, b.len, 0), depth <= 1024);
        buf_close(&b);
    }
}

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
        cmocka_unit_test(test_reads_as_jansson_does),
        cmocka_unit_test(test_any_depth),
        cmocka_unit_test(test_plain_bytes),
        cmocka_unit_test(test_digits),
    };

    return cmocka_run_group_tests(tests, nullptr, nullptr);
}
