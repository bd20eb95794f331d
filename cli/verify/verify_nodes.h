/* flotilla verify, the nodes' part: do all nodes hold the same data? */
#ifndef FLOTILLA_CLI_VERIFY_NODES_H
#define FLOTILLA_CLI_VERIFY_NODES_H

#include <jansson.h>

#include "cli/base/cli.h"

/* Judge the databases of the nodes that a names. The exit code; *databases, if
 * something could be judged, is an array with an object for each database (the
 * caller's; its members are named in verify_nodes.c). */
int verify_nodes(const struct args *a, json_t **databases);

void verify_nodes_show(json_t *databases);

#endif
