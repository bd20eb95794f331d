/* flotilla verify --integrity: does SQLite find each node's replica sound? */
#ifndef FLOTILLA_CLI_VERIFY_INTEGRITY_H
#define FLOTILLA_CLI_VERIFY_INTEGRITY_H

#include <jansson.h>

#include "cli/base/cli.h"

/* Returns the exit code. Unless it could not begin, *replicas is the caller's array with an object
 * for each database on each node:
 *
 *   database, http
 *   node_id, txid    null if not known
 *   result           "ok", "damaged", "incomplete" or "unchecked"
 *   messages         what SQLite found, or why it could not look */
int verify_integrity(const struct args *a, json_t **replicas);

void verify_integrity_show(json_t *replicas);

#endif
