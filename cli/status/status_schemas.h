/* The part of `flotilla status` that lists the schemas which a node's SQLite cannot parse. */
#ifndef FLOTILLA_CLI_STATUS_SCHEMAS_H
#define FLOTILLA_CLI_STATUS_SCHEMAS_H

#include "cli/base/fetch.h"

void status_schemas_show(const struct fetch *f, unsigned n);

#endif
