/* See listen.h. */
#include "daemon/http/listen.h"

#include <errno.h>
#include <fcntl.h>
#include <netdb.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "lib/directory/nodefile.h"
#include "daemon/base/owner_of.h"

#define BACKLOG 1024

static int try_listen(const struct addrinfo *ai)
{
    int on = 1;
    int fd = socket(ai->ai_family,
                    ai->ai_socktype | SOCK_CLOEXEC | SOCK_NONBLOCK,
                    ai->ai_protocol);
    int saved;

    if (fd < 0) {
        return -1;
    }
    setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
    if (bind(fd, ai->ai_addr, ai->ai_addrlen) == 0 &&
        listen(fd, BACKLOG) == 0) {
        return fd;
    }
    saved = errno;
    close(fd);
    errno = saved;
    return -1;
}

int listen_on(const char *address, int *fd, char hidden[ADDRESS_WHY_BYTES], char *errmsg, size_t errmsg_n)
{
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM,
                             .ai_flags = AI_PASSIVE};
    char host[ADDRESS_MAX + 1], port[ADDRESS_MAX + 1];
    struct addrinfo *list = NULL;
    const char *why = NULL;
    bool is_taken = false;
    int rc = address_split(address, host, port);

    if (rc != FLO_OK) {
        snprintf(errmsg, errmsg_n, "%s: not an address; use HOST:PORT",
                 address);
        return rc;
    }
    rc = getaddrinfo(host[0] != '\0' ? host : NULL, port, &hints, &list);
    if (rc != 0) {
        why = rc == EAI_SYSTEM ? strerror(errno) : gai_strerror(rc);
    }
    *fd = -1;
    /* Loopback is the last resort, for a name whose other addresses are not this machine's. */
    for (int round = 0; round < 2 && !is_taken; round++) {
        for (struct addrinfo *ai = list; ai != NULL && *fd < 0; ai = ai->ai_next) {
            if (address_hides(host, ai, hidden) == (round == 1)) {
                *fd = try_listen(ai);
                is_taken |= *fd < 0 && errno == EADDRINUSE;
                why = *fd < 0 ? strerror(errno) : NULL;
            }
        }
    }
    if (list != NULL) {
        freeaddrinfo(list);
    }
    if (*fd < 0) {
        snprintf(errmsg, errmsg_n, "%s: %s; choose another with --http",
                 address, why != NULL ? why : "no such address");
        return FLO_IO;
    }
    return FLO_OK;
}

int listen_in_directory(const char *dir, const char *address)
{
    struct sockaddr_un a = {.sun_family = AF_UNIX};
    const struct addrinfo ai = {
        .ai_family = AF_UNIX, .ai_socktype = SOCK_STREAM, .ai_addr = (struct sockaddr *)&a, .ai_addrlen = sizeof a};
    int at = open(dir, O_PATH | O_DIRECTORY | O_CLOEXEC), fd;

    if (at < 0) {
        return -1;
    }
    /* The directory's own path may be too long for a socket's address. */
    snprintf(a.sun_path, sizeof a.sun_path, "/proc/self/fd/%d/" HTTP_SOCKET_FILE "@%.63s", at, address);
    unlink(a.sun_path);
    fd = try_listen(&ai);
    if (fd >= 0 && (chmod(a.sun_path, 0666) != 0 || renameat(AT_FDCWD, a.sun_path, at, HTTP_SOCKET_FILE) != 0)) {
        close(fd);
        fd = -1;
    }
    close(at);
    return fd;
}

void listen_address(int fd, char out[LISTEN_ADDRESS_BYTES])
{
    struct sockaddr_storage own = {};
    socklen_t n = sizeof own;
    char host[LISTEN_ADDRESS_BYTES - 8] = "", port[6] = "";

    if (getsockname(fd, (struct sockaddr *)&own, &n) == 0) {
        getnameinfo((struct sockaddr *)&own, n, host, sizeof host, port, sizeof port, NI_NUMERICHOST | NI_NUMERICSERV);
    }
    snprintf(out, LISTEN_ADDRESS_BYTES, own.ss_family == AF_INET6 ? "[%s]:%s" : "%s:%s", host, port);
}

bool listen_is_on_network(int fd)
{
    struct sockaddr_storage own = {0};
    socklen_t n = sizeof own;

    return getsockname(fd, (struct sockaddr *)&own, &n) == 0 && !connection_end_is_loopback(&own);
}
