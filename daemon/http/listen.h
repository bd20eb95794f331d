/* The socket that the HTTP server listens on. */
#ifndef FLOTILLA_HTTP_LISTEN_H
#define FLOTILLA_HTTP_LISTEN_H

#include <stddef.h>

#include "core/address.h"

/* Bind one address of HOST:PORT; hidden is as address_hides leaves it. FLO_INVALID, FLO_IO: errmsg says why. */
int listen_on(const char *address, int *fd, char hidden[ADDRESS_WHY_BYTES], char *errmsg, size_t errmsg_n);

/* Is the socket bound to another address than loopback? */
bool listen_is_on_network(int fd);

#endif
