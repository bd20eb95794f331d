/* What a terminal would obey is shown as something else; letters of all languages stay. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "lib/base/plain_text.h"
#include "lib/worker/log.h"

static void becomes(const char *text, const char *plain)
{
    char s[64];

    snprintf(s, sizeof s, "%s", text);
    assert_int_equal(plain_text(s, '?'), strlen(plain));
    assert_string_equal(s, plain);
}

static void obeyed(void **state)
{
    (void)state;
    becomes("", "");
    becomes("a\033[31mb\n\r\t\b\177c", "a?[31mb?????c");
    becomes("\xc2\x9b" "31m\xc2\x80\xc2\x9f", "?31m??");                     /* C1 */
    becomes("\xe2\x80\xae \xe2\x80\xaa \xe2\x81\xa6 \xe2\x81\xa9", "? ? ? ?"); /* directions */
    becomes("\xd8\x9c\xe2\x80\x8e\xe2\x80\x8f\xe2\x80\xa8\xe2\x80\xa9", "?????");
}

static void letters(void **state)
{
    static const char text[] = "~ \xc2\xa0\xc3\xa9 \xd7\x90 \xe2\x80\xa6 \xe4\xb8\xad \xf0\x9f\x98\x80";

    (void)state;
    becomes(text, text);
}

/* Each byte alone: 0x9b is an escape sequence's beginning in other encodings. */
static void not_utf8(void **state)
{
    (void)state;
    becomes("a\x9b" "b\xff", "a?b?");
    becomes("\xc3", "?");
    becomes("\xe2\x80", "??");
    becomes("\xc0\x9b\xe0\x80\x9b", "?????");  /* longer than need be */
    becomes("\xed\xa0\x80\xf4\x90\x80\x80", "???????"); /* no characters */
}

static void in_the_log(void **state)
{
    char line[512];
    int ends[2], real = dup(STDERR_FILENO);
    ssize_t n;

    (void)state;
    assert_int_equal(pipe(ends), 0);
    dup2(ends[1], STDERR_FILENO);
    log_event(LOG_ERROR, "x", "file=%s", log_quote("a\033b\xc2\x9b" "c\xe2\x80\xae\xc3\xa9\n"));
    dup2(real, STDERR_FILENO);
    n = read(ends[0], line, sizeof line - 1);
    assert_true(n > 0);
    line[n] = '\0';
    assert_non_null(strstr(line, "event=x file=\"a b c \xc3\xa9\\n\"\n"));
    close(ends[0]);
    close(ends[1]);
    close(real);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(obeyed),
        cmocka_unit_test(letters),
        cmocka_unit_test(not_utf8),
        cmocka_unit_test(in_the_log),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
