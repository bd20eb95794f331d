/* What is no error, and should not stay so: below the table of `flotilla status`. */
#ifndef FLOTILLA_CLI_WARNINGS_H
#define FLOTILLA_CLI_WARNINGS_H

#include "cli/base/fetch.h"

/* Nodes that strangers can use, certificates that expire, and writers that queue, with what to do.
 * f: n answers to /status. */
void warnings_show(const struct fetch *f, unsigned n);

/* On stderr, after that node was removed or replaced. leader: its HTTP address. */
void warn_of_kept_keys(unsigned node, const char *leader);

#endif
