/* What `flotilla status` says of the members below its table. f: the answers to /status. */
#ifndef FLOTILLA_CLI_STATUS_MEMBERS_H
#define FLOTILLA_CLI_STATUS_MEMBERS_H

#include "cli/base/targets.h"

/* The members that are not alive, whether they were asked or not: {"3": "10.0.0.3:7400"}. */
json_t *status_members_missing(const struct fetch *f, unsigned n);

/* The missing members, those that the table lacks, and the versions. */
void status_members_show(const struct targets *t, const struct fetch *f, json_t *missing);

#endif
