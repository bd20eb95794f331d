/* The option --at MOMENT. */
#ifndef FLOTILLA_CLI_AT_H
#define FLOTILLA_CLI_AT_H

#include "cli/base/cli.h"

/* Read a->at, if it was given, and say on stderr which time it means. a->at becomes a txid, "now" or
 * an exact time: those mean the same whenever they are read. Call it once.
 * Returns NULL, or what is wrong with the text. */
const char *at_resolve(struct args *a);

#endif
