/* The programs that run on one node at a time, as the commands show them. `programs` is the list of
 * that name in /status, or NULL, which counts as empty. */
#ifndef FLOTILLA_CLI_STATUS_PROGRAMS_H
#define FLOTILLA_CLI_STATUS_PROGRAMS_H

#include "cli/base/cli.h"
#include "cli/base/fetch.h"

/* Of two nodes' /status, the one that knows more about the programs. Either may be NULL. */
json_t *programs_better_source(json_t *a, json_t *b);

/* The best list in these answers to /status; borrowed. */
json_t *programs_among(const struct fetch *f, unsigned n);

/* Borrowed; NULL if there is no such program. */
json_t *programs_find(json_t *programs, const char *name);

bool programs_have_problem(json_t *programs);

/* A sentence for each program, and the remedies. Scripts pick the rows of the nodes' table by their
 * columns, so a second table in the same output would mislead them. */
void programs_write(FILE *f, json_t *programs);

/* A table, and the problems below it. */
void programs_show_table(json_t *programs);

#endif
