/* A test that asserts a deadline on the real clock has a name that ends in _in_time, and ./check runs no
 * other test beside it. Its program calls choose_by_kind(), by which local.mk finds it. */
#ifndef FLOTILLA_TESTS_UNIT_KIND_H
#define FLOTILLA_TESTS_UNIT_KIND_H

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

/* Follows $TEST_KIND, as tests/cluster/suite.py does. */
static inline void choose_by_kind(void)
{
    const char *kind = getenv("TEST_KIND");

    if (kind != NULL && strcmp(kind, "alone") == 0) {
        cmocka_set_test_filter("*_in_time");
    } else if (kind != NULL && strcmp(kind, "shared") == 0) {
        cmocka_set_skip_filter("*_in_time");
    } else if (kind != NULL && kind[0] != '\0') {
        print_error("TEST_KIND=%s: the kinds of unit tests are shared and alone\n", kind);
        exit(EXIT_FAILURE);
    }
}

#endif
