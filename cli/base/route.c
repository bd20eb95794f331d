/* See route.h. Connecting a datagram socket sends nothing, but makes the kernel choose the route. */
#include "cli/base/route.h"

#include <netdb.h>
#include <string.h>
#include <unistd.h>

#include "lib/base/error.h"

bool route_find(struct route *r, const char *address)
{
    char host[ADDRESS_MAX + 1], port[ADDRESS_MAX + 1];
    struct addrinfo hints = {.ai_socktype = SOCK_DGRAM}, *to;
    struct sockaddr_storage own;
    socklen_t n = sizeof own;
    bool found;
    int fd;

    if (address_split(address, host, port) != FLO_OK || getaddrinfo(host, port, &hints, &to) != 0) {
        return false;
    }
    fd = socket(to->ai_family, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    found = fd >= 0 && connect(fd, to->ai_addr, to->ai_addrlen) == 0 &&
            getsockname(fd, (struct sockaddr *)&own, &n) == 0 &&
            getnameinfo((struct sockaddr *)&own, n, r->from, sizeof r->from, NULL, 0, NI_NUMERICHOST) == 0 &&
            getnameinfo(to->ai_addr, to->ai_addrlen, r->to, sizeof r->to, NULL, 0, NI_NUMERICHOST) == 0;
    if (fd >= 0) {
        close(fd);
    }
    freeaddrinfo(to);
    return found;
}

bool route_stays_here(const char *address)
{
    struct route r;

    return route_find(&r, address) && (strcmp(r.from, r.to) == 0 || address_is_loopback(r.to));
}
