/* The seed of a test with random input: $TEST_SEED, or else 1, so that a run can be repeated. */
#ifndef FLOTILLA_TESTS_UNIT_SEED_H
#define FLOTILLA_TESTS_UNIT_SEED_H

#include <stdio.h>
#include <stdlib.h>

/* Prints it, too. */
static inline unsigned test_seed(void)
{
    const char *given = getenv("TEST_SEED");
    char *rest;
    unsigned seed = (unsigned)strtoul(given != NULL && given[0] != '\0' ? given : "1", &rest, 10);

    if (rest[0] != '\0') {
        fprintf(stderr, "TEST_SEED=%s is not a number\n", given);
        exit(EXIT_FAILURE);
    }
    printf("TEST_SEED=%u\n", seed);
    return seed;
}

#endif
