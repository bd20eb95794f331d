/* The problems that have a cause, from /status or sync-status: sick disks and links, expired
 * certificates, and processes that hold others up. Nodes report each other's, so many repeat. */
#ifndef FLOTILLA_CLI_SICKNESS_H
#define FLOTILLA_CLI_SICKNESS_H

#include <jansson.h>

/* Adds a document's problems to the list, without duplicates. The document may be NULL. */
void sickness_gather(json_t *list, json_t *doc);

void sickness_show(json_t *list);

#endif
