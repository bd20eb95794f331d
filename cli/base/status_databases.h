/* All databases of a cluster, with what the nodes that were asked say of them. */
#ifndef FLOTILLA_CLI_STATUS_DATABASES_H
#define FLOTILLA_CLI_STATUS_DATABASES_H

#include "cli/base/fetch.h"

/* f: n answers to /status. Each database on a line: its size, its last transaction, and which
 * nodes do not have it as they should. */
void status_databases_show(const struct fetch *f, unsigned n);

/* The same as an array of {"name", "size_bytes", "txid", "good", "nodes": [{"id", "txid",
 * "state"}]}; the caller's. */
json_t *status_databases_json(const struct fetch *f, unsigned n);

/* For a complaint about a name that is none of them: "there are app, shop and 7 more"; malloc'd. */
char *status_databases_known(const struct fetch *f, unsigned n);

#endif
