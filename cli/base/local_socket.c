/* See local_socket.h. */
#include "cli/base/local_socket.h"

#include <fcntl.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/un.h>
#include <unistd.h>

#include "cli/base/cli.h"
#include "lib/wire/address.h"
#include "lib/base/error.h"
#include "lib/directory/nodefile.h"

struct known
{
    struct known *next;
    char *base, *path;
};

static struct known *_Atomic all; /* it only grows */
static char *home;

void local_socket_consider(const char *dir)
{
    home = dir != nullptr ? format("%s", dir) : nullptr;
}

/* Is it the socket of the node that c is connected to? At the far end of a tunnel, another node may have the same
 * directory, and whoever holds a port may name any. The socket's first name has its node's address (daemon/http/listen.h). */
static bool stands_for(const struct sockaddr_un *socket_address, CURL *c)
{
    char host[ADDRESS_MAX + 1], port[ADDRESS_MAX + 1], *remote = nullptr, *local = nullptr;
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    struct sockaddr_un bound = {};
    socklen_t n = sizeof bound - 1;
    long remote_port = 0;
    const char *at = nullptr;

    if (fd < 0) {
        return false;
    }
    if (connect(fd, (const struct sockaddr *)socket_address, sizeof *socket_address) == 0 &&
        getpeername(fd, (struct sockaddr *)&bound, &n) == 0) {
        at = strchr(bound.sun_path, '@');
    }
    close(fd);
    curl_easy_getinfo(c, CURLINFO_PRIMARY_IP, &remote);
    curl_easy_getinfo(c, CURLINFO_PRIMARY_PORT, &remote_port);
    curl_easy_getinfo(c, CURLINFO_LOCAL_IP, &local);
    if (at == nullptr || remote == nullptr || local == nullptr || address_split(at + 1, host, port) != FLO_OK ||
        strtol(port, nullptr, 10) != remote_port) {
        return false;
    }
    if (strcmp(host, "0.0.0.0") == 0 || strcmp(host, "::") == 0) {
        return strcmp(remote, local) == 0 || address_is_loopback(remote);
    }
    return strcmp(host, remote) == 0;
}

/* The directory stays open: its own path may be too long for a socket's address. */
static bool try_directory(CURL *c, const char *base, const char *dir)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    int fd = dir != nullptr ? open(dir, O_PATH | O_DIRECTORY | O_CLOEXEC) : -1;
    struct known *k;

    if (fd < 0) {
        return false;
    }
    (void)snprintf(address.sun_path, sizeof address.sun_path, "/proc/self/fd/%d/" HTTP_SOCKET_FILE, fd);
    if (!stands_for(&address, c)) {
        close(fd);
        return false;
    }
    k = must(malloc(sizeof *k));
    *k = (struct known){.next = all, .base = format("%s", base), .path = format("%s", address.sun_path)};
    while (!atomic_compare_exchange_weak(&all, &k->next, k)) {
    }
    return true;
}

bool local_socket_learn(CURL *c, const char *base)
{
    struct curl_header *told;

    return curl_easy_header(c, HTTP_SOCKET_HEADER, 0, CURLH_HEADER, -1, &told) == CURLHE_OK &&
           (local_socket_of(base) != nullptr || try_directory(c, base, told->value) || try_directory(c, base, home));
}

const char *local_socket_of(const char *base)
{
    const struct known *k = all;

    while (k != nullptr && strcmp(k->base, base) != 0) {
        k = k->next;
    }
    return k != nullptr ? k->path : nullptr;
}
