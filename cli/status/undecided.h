/* Databases that were changed outside the cluster and that somebody has to decide on: what
 * `flotilla status` says of them, and the order that ends it. */
#ifndef FLOTILLA_CLI_UNDECIDED_H
#define FLOTILLA_CLI_UNDECIDED_H

#include "cli/base/fetch.h"
#include "cli/base/layout.h"

/* Does this node's /status name one? */
bool undecided_any(json_t *status);

/* For each such database of the n nodes asked, a table of its copies: who has the same, how
 * large, when written, and the command that makes it the right one. */
void undecided_show(const struct fetch *f, unsigned n, const struct args *a);

/* flotilla resync --from N DATABASE. The exit code. */
int undecided_decide(const struct args *a, unsigned timeout_s);

#endif
