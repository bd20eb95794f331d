/* Raft's messages between nodes (messages.h): one stream to each of the others, which only
 * we write to, and one from each, which only they write to.
 *
 * Failure modes: a node that cannot be reached is tried again every RETRY_MS, and only the
 * newest WAITING_MAX messages to it are kept meanwhile; who sends what is no message of
 * raft's is disconnected, with a line in the log. */
#ifndef FLOTILLA_STREAMS_H
#define FLOTILLA_STREAMS_H

#include <raft.h>
#include <uv.h>

#include "daemon/transport/transport.h"

struct incoming;
struct outgoing;

struct streams
{
    uv_loop_t *loop;
    struct transport *transport;
    /* The message, its entries and their bytes are the callee's. */
    void (*recv)(void *data, struct raft_message *m);
    void *data;
    struct incoming *in; /* owned */
    struct outgoing *out; /* owned */
    unsigned refs;       /* what has to be closed before `closed` */
    uint64_t tolerant_until; /* uv_now(); see heartbeat_in_body */
    bool closing;
    void (*closed)(struct streams *s);
};

/* Take what others send from now on. The fields up to data are set. */
void streams_start(struct streams *s);

/* The message's entries, or its data, stay until cb, which is called once; from within, if
 * it can go nowhere. */
void streams_send(struct streams *s, struct raft_io_send *req, const struct raft_message *m,
                  raft_io_send_cb cb);

/* Messages gather until this is called, before the loop waits. */
void streams_flush(struct streams *s);

/* Call it often. It opens a second connection beside one whose packets are being lost, as behind a
 * firewall that has forgotten it, and keeps the one that works first. */
void streams_tick(struct streams *s);

/* Make the connections anew that may not stay: raft sends again what is lost. */
typedef bool streams_may_stay(void *data, uint32_t id, const struct channel *ch);
void streams_renew(struct streams *s, streams_may_stay *may_stay, void *data);

/* Closes the transport, too. closed: later, when all callbacks were called. */
void streams_close(struct streams *s, void (*closed)(struct streams *s));

#endif
