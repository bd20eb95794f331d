/* The events of doc/reference/changes.md, and the lines of lib/wire/changes_ask.h, from what the differ reports.
 *
 * Members continue each other's streams in the middle of an event. So a release that writes other bytes
 * has to use new numbers for its forms, or mark the places that differ, as REVISED does. */
#ifndef FLOTILLA_CHANGES_EVENT_H
#define FLOTILLA_CHANGES_EVENT_H

#include "workers/changes/output.h"
#include "lib/worker/query.h"
#include "workers/changes/table_watch.h"
#include "lib/history/versions.h"

/* Write the events of a transaction or a snapshot, from this place inside it. Returns the differ's or the
 * output's error. FLO_MISMATCH: it has no such place. */
int event_write_all(struct output *o, const struct changes_query *q, struct differ *differ,
                    const struct versions_step *step, const struct changes_place *from,
                    struct unknown_tables *unknown);

#endif
