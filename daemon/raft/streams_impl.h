/* What the two directions of raft's messages share: streams.c, which sends, and
 * streams_in.c. */
#ifndef FLOTILLA_STREAMS_IMPL_H
#define FLOTILLA_STREAMS_IMPL_H

#include "daemon/raft/streams.h"

/* Something that had to be closed is. */
void streams_unref(struct streams *s);

/* A stream came in. */
void streams_accept(void *data, uint32_t id, const char *sender,
                    struct channel *channel);

/* may_stay NULL: all. */
void streams_close_incoming(struct streams *s, streams_may_stay *may_stay, void *data);

#endif
