/* What an event has before and after its changes. workers/changes/event.h says when these bytes may change. */
#ifndef FLOTILLA_CHANGES_EVENT_ENDS_H
#define FLOTILLA_CHANGES_EVENT_ENDS_H

#include "lib/worker/query.h"

#define EVENT_END_BYTES 256

void event_head(unsigned form, const struct changes_place *p, uint64_t first_txid, char out[EVENT_END_BYTES]);
void event_tail(const struct changes_query *q, const struct changes_place *p, char out[EVENT_END_BYTES]);

/* Append an event that has only the cursor of this place, and these members, each after a comma. */
int event_without_changes(struct buf *out, const struct changes_query *q, const struct changes_place *p,
                          const char *members);

#endif
