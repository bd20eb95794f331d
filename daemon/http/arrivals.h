/* Connections to the HTTP port or socket, from accept() to the first byte: does it begin with TLS, and, on
 * this machine, whose is it? Then libmicrohttpd gets them.
 *
 * Limits, which hold before a caller has shown a token: ARRIVALS_MAX may wait here, and
 * ARRIVALS_TLS_PER_S a second may begin TLS, which costs processor time; the others wait their turn.
 * Both limits are shared among sources (daemon/base/fair.h). Loop thread only. */
#ifndef FLOTILLA_ARRIVALS_H
#define FLOTILLA_ARRIVALS_H

#include <sys/socket.h>
#include <uv.h>

#include "daemon/base/fair.h"
#include "daemon/base/user.h"

#define ARRIVALS_MAX 512 /* fewer if the process has few descriptors */
#define ARRIVALS_TLS_PER_S 100
#define ARRIVALS_TURN_MS 120000 /* the longest wait for a turn; a busy machine manages far fewer handshakes */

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
    struct source source; /* the user if it is local, else the address */
};

struct arrivals_calls
{
    void *data;
    void (*take)(void *data, const struct caller *c); /* owns c->fd from then on */
};

/* listening: a socket, which is closed with the arrivals. calls are copied. NULL: out of memory. */
struct arrivals *arrivals_start(uv_loop_t *loop, int listening, const struct credentials *c,
                                const struct arrivals_calls *calls);

/* A connection's caller has proved to be no stranger, so its handshake does not count. */
void arrivals_refund_handshake(struct arrivals *a, struct source source);

/* closed: later, once. */
void arrivals_close(struct arrivals *a, void (*closed)(void *data), void *data);

#endif
