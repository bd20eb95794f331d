/* The client side of a node's unix socket: one request, one answer.
 *
 * A client belongs to one open database file. It connects when it is first
 * needed, says HELLO, and stays connected. Every wait has a deadline; no
 * thread and no signal handler is involved. Whoever uses it holds its owner's
 * mutex.
 *
 * After fork() the child must not speak on the socket it inherited: each use
 * compares the process id, and a child drops its copy and connects anew. */
#ifndef FLOTILLA_CLIENT_H
#define FLOTILLA_CLIENT_H

#include <stdint.h>

#include "lib/wire/wire.h"
#include "lib/wire/frames.h"

/* A healthy daemon answers what needs no waiting within this time. */
#define CLIENT_GRACE_MS 250

#define BUFFER_TIMEOUT_MS 30000 /* the default of flotilla_buffer_timeout */

struct client
{
    const char *dir; /* the node's directory; borrowed from the owner */
    struct frames frames; /* its fd is -1 while not connected */
    bool once; /* somebody else can be asked: one attempt to connect */
    bool is_run;      /* for HELLO: it is under `flotilla run`, */
    uint32_t program; /* and works for this other process; or 0 */
    uint64_t last_request, hello_request;
    uint32_t node_id;
    uint64_t max_transaction_bytes; /* 0: no limit known */
    bool joins;       /* it has said that all members read joint entries, which stays so */
    bool has_readers; /* WIRE_READERS */
    bool pipelines; /* its setting `pipeline`, as last heard */
    bool lame_duck; /* the node said so: it is about to end this connection, or
                       has done so; as last heard */
    int64_t heard_at; /* uptime_ms(): when it last said anything */
    bool (*is_interrupted)(void *arg); /* ends the wait of client_call as if it had timed out; or NULL */
    void *interrupted_arg;
    char error[256];                /* why the last call failed, or "" */
    int err;                        /* its errno, if it had one */
};

/* The name of this program; "" if it is not known. */
void client_program_name(char *name, size_t n);

void client_init(struct client *c, const char *dir);

/* Drop the connection; the daemon then forgets the session. Safe in a forked
 * child: the parent's connection stays. */
void client_disconnect(struct client *c);
void client_close(struct client *c);

/* Be connected, trying again with growing pauses until the deadline, unless
 * `once`; at least one attempt is made. FLO_IO: nobody listens. FLO_TIMEOUT: too
 * many connect at once; for that the deadline is waited for in any case.
 * FLO_VERSION: the daemon is too old. FLO_PROTOCOL, FLO_FILES. */
int client_connect(struct client *c, int64_t deadline);

/* The same in two steps, so that a request can be sent in between, which saves a round trip. False:
 * it is connected already, or client_connect has to find out why not. */
bool client_connect_ahead(struct client *c);
int client_await_welcome(struct client *c, int64_t deadline);

/* Number the message and send it on the open connection. FLO_IO: lost, and the
 * message was not sent completely (so it was not understood either). */
int client_send(struct client *c, struct wire_msg *m);

/* Wait for the answer to a request. Answers to others are dropped; a GRANT
 * among them is given back, a LAME_DUCK noted. Blobs in the answer are valid
 * until the next call. FLO_TIMEOUT: not yet; may be called again. FLO_IO: the
 * connection is lost. */
int client_receive(struct client *c, uint64_t request, struct wire_msg *answer,
                   int64_t deadline);

/* What the node said unasked since, without waiting: lame_duck is up to date if
 * the connection lives. */
void client_listen(struct client *c);

/* Connect, send, receive. The answer waits for until at least deadline. A
 * request without an answer in time loses its connection. */
int client_call(struct client *c, struct wire_msg *m, struct wire_msg *answer,
                int64_t deadline);

#endif
