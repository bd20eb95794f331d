/* flotilla token revoke NAME: tell the nodes, and wait until all members have stored the name. */
#ifndef FLOTILLA_CLI_REVOKE_H
#define FLOTILLA_CLI_REVOKE_H

#include "cli/base/cli.h"

/* authority: the file in which the name is noted, too; NULL: none is at hand. option: see trusted.h.
 * Returns the exit code. */
int revoke_tokens(const struct args *a, const char *name, const char *authority, const char *option);

#endif
