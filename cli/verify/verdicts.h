/* A list of verdicts (cli/checker/check.h), and how it is shown: 'verify', and 'load'
 * and 'chaos' at their end. */
#ifndef FLOTILLA_VERDICTS_H
#define FLOTILLA_VERDICTS_H

#include <jansson.h>

#include "cli/checker/check.h"

#define VERDICTS_MAX 16u

struct verdicts
{
    struct verdict list[VERDICTS_MAX]; /* owned */
    unsigned n;
};

/* The next one, not initialised; the list is never full. */
struct verdict *verdicts_new(struct verdicts *all);
void verdicts_close(struct verdicts *all);

/* CLI_OK if all are valid. Invalid (CLI_REFUSED) outweighs undecided
 * (CLI_TIMEOUT): what was found stays found. */
int verdicts_exit_code(const struct verdicts *all);

/* A table, and below it what was found. */
void verdicts_show(const struct verdicts *all);

/* An array, the caller's. */
json_t *verdicts_json(const struct verdicts *all);

#endif
