/* Connections to the HTTP port, from accept() to the first byte: does it begin with TLS, and, on
 * this machine, whose is it? Then libmicrohttpd gets them.
 *
 * Limits, which hold before anybody has said who he is: HTTP_CONNECTIONS_MAX in all, of which
 * ARRIVALS_MAX may be silent (the oldest makes room); ARRIVALS_TLS_PER_S handshakes a second, as
 * they cost time of the processor. Loop thread only. */
#ifndef FLOTILLA_ARRIVALS_H
#define FLOTILLA_ARRIVALS_H

#include <stdbool.h>
#include <sys/socket.h>
#include <uv.h>

#include "daemon/base/user.h"

#define ARRIVALS_MAX 64
#define ARRIVALS_TLS_PER_S 100

struct credentials;
struct arrivals;

struct caller
{
    int fd;
    struct sockaddr_storage from;
    socklen_t from_n;
    bool tls;
    bool local; /* both ends are on this machine */
    bool known; /* and the kernel has named the user */
    struct user user;
};

/* listening: a socket, which is closed with the arrivals. take owns c->fd from then on. NULL: out
 * of memory. */
struct arrivals *arrivals_start(uv_loop_t *loop, int listening, const struct credentials *c,
                                void (*take)(void *data, const struct caller *c), void *data);

/* While it is full, nobody is let in: they wait in the kernel. */
void arrivals_hold(struct arrivals *a, bool full);

/* closed: later, once. */
void arrivals_close(struct arrivals *a, void (*closed)(void *data), void *data);

#endif
