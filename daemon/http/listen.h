/* The socket that the HTTP server listens on. */
#ifndef FLOTILLA_HTTP_LISTEN_H
#define FLOTILLA_HTTP_LISTEN_H

#include <stdbool.h>
#include <stddef.h>

/* Bind the first address of HOST:PORT that can be bound. FLO_INVALID, FLO_IO: errmsg says why. */
int listen_on(const char *address, int *fd, char *errmsg, size_t errmsg_n);

/* Is the socket bound to another address than loopback? */
bool listen_is_on_network(int fd);

#endif
