/* What the drivers that speak a protocol of their own have in common. */
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "tests/bench/peers/client.h"

int tcp_dial(const char *target)
{
    struct timeval wait = {.tv_sec = settings.request_ms / 1000,
                           .tv_usec = settings.request_ms % 1000 * 1000};
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM}, *address;
    const char *colon = strrchr(target, ':');
    char host[64];
    int fd, on = 1;

    snprintf(host, sizeof host, "%.*s", (int)(colon - target), target);
    if (getaddrinfo(host, colon + 1, &hints, &address) != 0) {
        return -1;
    }
    fd = socket(address->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd >= 0) {
        setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &wait, sizeof wait);
        setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &wait, sizeof wait);
        setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
        if (connect(fd, address->ai_addr, address->ai_addrlen) != 0) {
            close(fd);
            fd = -1;
        }
    }
    freeaddrinfo(address);
    return fd;
}

bool tcp_send(int fd, const void *bytes, size_t n)
{
    const char *p = bytes;
    ssize_t rc;

    for (; n > 0; p += rc, n -= (size_t)rc) {
        rc = send(fd, p, n, MSG_NOSIGNAL);
        if (rc <= 0) {
            return false;
        }
    }
    return true;
}
