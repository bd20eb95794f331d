/* The sockets on which this machine's nodes serve HTTP. There the kernel names the caller, who then
 * needs no token. A node tells its users in an answer on its port where the socket is. Thread-safe. */
#ifndef FLOTILLA_CLI_LOCAL_SOCKET_H
#define FLOTILLA_CLI_LOCAL_SOCKET_H

#include <curl/curl.h>

/* Before threads start: a directory to try as well, since a container may see the node's under another path. */
void local_socket_consider(const char *dir);

/* c has got the headers of an answer from base. True: they have named a socket, which is used from now on. */
bool local_socket_learn(CURL *c, const char *base);

/* The path of base's socket, valid until the process ends. NULL: none is known. */
const char *local_socket_of(const char *base);

#endif
