/* A link: wire messages over one channel, for clients and peers alike.
 *
 * Bounds: what is received is at most one message; what waits to be sent is at
 * most out_max bytes. A peer that sends garbage is cut off with one log line.
 * Loop thread only. */
#ifndef FLOTILLA_LINK_H
#define FLOTILLA_LINK_H

#include <stdint.h>
#include <uv.h>

#include "lib/wire/wire.h"
#include "daemon/base/channel.h"

struct pending_write;

struct link
{
    struct channel *channel; /* owned */
    struct buf in;
    struct pending_write *gathered; /* by link_gather; owned */
    size_t out_bytes; /* queued, not yet written */
    size_t out_max;
    uint64_t last_in; /* uv_now() of the last message */
    bool any_in;      /* a message has come */
    uint16_t version; /* spoken on it; 0: that of the first message received */
    bool closing;
    void *data; /* the user's */
    void (*on_message)(struct link *l, const struct wire_msg *m);
    /* The channel is gone, whoever ended it; called exactly once, from the
     * loop, never from within link_send. reason: enum flo_error. */
    void (*on_close)(struct link *l, int reason);
    int reason;
};

/* Take over a channel and start reading. on_message, on_close, data and out_max
 * must be set. Never fails: problems arrive through on_close. */
void link_start(struct link *l, struct channel *channel);

/* Queue a message. FLO_TOOBIG over out_max (the link is then closed),
 * FLO_SHUTDOWN when closing, FLO_NOMEM (it may be closed then). */
int link_send(struct link *l, const struct wire_msg *m);

/* From here to link_flush, messages are kept, and then sent together: many short ones, each
 * with a system call of its own, would delay the last one. */
void link_gather(struct link *l);
void link_flush(struct link *l);

/* Close; on_close follows. Idempotent. */
void link_close(struct link *l, int reason);

#endif
