/* What is no error, and should not stay so: below the table of `flotilla status`. */
#ifndef FLOTILLA_CLI_WARNINGS_H
#define FLOTILLA_CLI_WARNINGS_H

#include "cli/fetch.h"

/* Nodes that strangers can use, certificates that expire, and writers that queue, with what to do.
 * f: n answers to /status. */
void warnings_show(const struct fetch *f, unsigned n);

#endif
