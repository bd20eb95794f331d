/* Wire messages (lib/wire/wire.h) over a socket, for who has no event loop: what
 * the connection to the own daemon (client.h) and a guest link (leader_link.h)
 * share.
 *
 * The socket does not block: every wait is a poll() with what is left of the
 * caller's time. Sending is complete or the connection is closed, so a message
 * is never half sent on a connection that is used again. What is received is
 * at most one message and what came with it.
 *
 * With frames_encrypt() all that follows is encrypted (lib/wire/secure.h).
 *
 * After fork() the child must not speak on the socket it inherited: each use
 * compares the process id. Whoever uses it holds its owner's mutex. */
#ifndef FLOTILLA_FRAMES_H
#define FLOTILLA_FRAMES_H

#include <stdint.h>
#include <sys/types.h>

#include "lib/base/buf.h"
#include "lib/base/clock.h"
#include "lib/wire/wire.h"

struct secure;

struct frames
{
    int fd;           /* -1 while not connected; owned */
    pid_t pid;        /* the process that connected */
    uint16_t version; /* of what is sent; 0: the newest */
    struct buf in;    /* received, not yet decoded */
    struct buf out;   /* scratch for encoding */
    struct secure *secure; /* owned; NULL: as it is */
    struct buf sealed_in, sealed_out;
    bool asked;       /* nothing was received since the last message was sent */
    uint64_t n_received; /* bytes, even of messages that are incomplete */
    size_t at;        /* the first byte of in that was not handed out */
    size_t used;      /* bytes from there on that the caller still uses */
    const char *what; /* why the last call failed: a literal */
    int err;          /* and its errno, or 0 */
};

/* Wait for events on a descriptor: 1 ready, 0 the deadline passed. */
int frames_wait(int fd, short events, int64_t deadline);

/* The kernel's estimate of a TCP socket's round trip; negative for any other descriptor. */
double frames_round_trip_ms(int fd);

void frames_init(struct frames *f);

/* From now on this connected, non-blocking socket is spoken on. */
void frames_attach(struct frames *f, int fd);

/* Everything from now on is encrypted; the other side has sent nothing beyond what was read.
 * secure is malloc'd and this connection's now. */
void frames_encrypt(struct frames *f, struct secure *secure);

/* Close the connection. Safe in a forked child: the parent's stays. */
void frames_drop(struct frames *f);
void frames_close(struct frames *f);

/* Connected, by this process? */
bool frames_usable(const struct frames *f);

/* All bytes, or FLO_IO: not complete within 2 s, or lost. */
int frames_write(struct frames *f, const void *bytes, size_t n);

/* Exactly n bytes; they stay valid until the next call. FLO_TIMEOUT, FLO_IO,
 * FLO_NOMEM. */
int frames_read(struct frames *f, size_t n, const uint8_t **bytes,
                int64_t deadline);

/* Encode and write; on failure the connection is closed. FLO_IO: lost, and the
 * message was not sent completely (so it was not understood either).
 * wire_encode's errors leave the connection as it is. */
int frames_send(struct frames *f, const struct wire_msg *m);

/* The next message; its blobs are valid until the next call. FLO_TIMEOUT: not
 * yet, may be called again. FLO_IO, FLO_NOMEM, FLO_PROTOCOL, FLO_VERSION: the
 * connection is closed. */
int frames_next(struct frames *f, struct wire_msg *m, int64_t deadline);

#endif
