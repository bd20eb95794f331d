/* libmicrohttpd on the daemon's own loop, without a thread: one server for plain connections,
 * one for TLS. It does not listen; connections are brought to it. */
#ifndef FLOTILLA_SERVER_H
#define FLOTILLA_SERVER_H

#include <microhttpd.h>
#include <uv.h>

#include "daemon/http/arrivals.h"
#include "lib/trust/bundle.h"

struct server_calls
{
    void *data;
    void *(*url)(void *data, const char *url, struct MHD_Connection *c); /* before it is decoded */
    MHD_AccessHandlerCallback answer;
    MHD_RequestCompletedCallback completed;
    MHD_NotifyConnectionCallback connection;
};

struct server;

/* bundle: its certificate and key, for TLS; has to stay. NULL: plain. NULL: it cannot be
 * started. */
struct server *server_start(uv_loop_t *loop, const struct server_calls *calls,
                            const struct bundle *bundle);

/* c->fd is the server's, also if it does not take it (false). server_run() has to follow. */
bool server_take(struct server *s, const struct caller *c);

/* Something can go on that waited. Also from within its calls. */
void server_wake(struct server *s);
void server_run(struct server *s);

unsigned server_connections(const struct server *s);

/* Ends all connections at once. closed: later. Not from within its calls, and not while a
 * connection is suspended. */
void server_stop(struct server *s, void (*closed)(void *data), void *data);

#endif
