/* The seed of a test with random input: $TEST_SEED, or else 1, so that a run can be repeated. */
#ifndef FLOTILLA_TESTS_UNIT_SEED_H
#define FLOTILLA_TESTS_UNIT_SEED_H

#include <stdio.h>
#include <stdlib.h>

/* Prints it, too. */
static inline unsigned test_seed(void)
{
    const char *given = getenv("TEST_SEED");
    unsigned seed = given != NULL ? (unsigned)strtoul(given, NULL, 10) : 1;

    printf("TEST_SEED=%u\n", seed);
    return seed;
}

#endif
