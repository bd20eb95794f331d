/* The sockets that the HTTP server listens on. */
#ifndef FLOTILLA_HTTP_LISTEN_H
#define FLOTILLA_HTTP_LISTEN_H

#include <stddef.h>

#include "lib/wire/address.h"

/* Bind one address of HOST:PORT; hidden is as address_hides leaves it. FLO_INVALID, FLO_IO: errmsg says why. */
int listen_on(const char *address, int *fd, char hidden[ADDRESS_WHY_BYTES], char *errmsg, size_t errmsg_n);

/* Listen on HTTP_SOCKET_FILE in dir; -1 with errno. The socket is bound as "HTTP_SOCKET_FILE@address" and then
 * renamed, so getpeername() tells a command which address it stands for. Like the port, it is open to all who can
 * reach it: access.h decides. */
int listen_in_directory(const char *dir, const char *address);

/* The numeric HOST:PORT that the socket is bound to. */
#define LISTEN_ADDRESS_BYTES 64
void listen_address(int fd, char out[LISTEN_ADDRESS_BYTES]);

/* Is the socket bound to another address than loopback? */
bool listen_is_on_network(int fd);

#endif
