/* Which address a new node gets. An address is hard to change later, so it is checked before anything is
 * written, and guessed only where there is one answer. */
#include <arpa/inet.h>
#include <errno.h>
#include <ifaddrs.h>
#include <net/if.h>
#include <netdb.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/base/layout.h"
#include "cli/base/route.h"
#include "cli/setup/setup.h"
#include "lib/base/error.h"

#define HOST_BYTES (ADDRESS_MAX + 1)
#define PORTS_TRIED 20

/* ---- As text ----------------------------------------------------------------------------- */

char *address_join(const char *host, unsigned port)
{
    return strchr(host, ':') != NULL ? format("[%s]:%u", host, port) : format("%s:%u", host, port);
}

unsigned address_parts(const char *address, char host[HOST_BYTES])
{
    char port[HOST_BYTES];

    host[0] = '\0';
    return address_split(address, host, port) == FLO_OK ? (unsigned)strtoul(port, NULL, 10) : 0;
}

static bool is_wildcard(const char *host)
{
    return strcmp(host, "0.0.0.0") == 0 || strcmp(host, "::") == 0;
}

static bool is_loopback(const char *host)
{
    return address_is_loopback(host) || strcmp(host, "::1") == 0;
}

char *address_own_http(const struct setup *s)
{
    char named[HOST_BYTES];
    unsigned port = s->http != NULL ? address_parts(s->http, named) : address_parts(s->settings.address, named) + 1;
    const char *host = s->http == NULL && s->settings.listen[0] != '\0' ? s->settings.listen : named;

    if (is_wildcard(host)) {
        host = host[0] == ':' ? "::1" : "127.0.0.1";
    }
    return address_join(host, port);
}

char *address_http_list(const char *members)
{
    char *list = format("%s", ""), address[HOST_BYTES], host[HOST_BYTES];

    for (const char *at = strchr(members, '='); at != NULL; at = strchr(at, '=')) {
        char *http, *longer;

        at++;
        snprintf(address, sizeof address, "%.*s", (int)strcspn(at, ", "), at);
        http = address_join(host, address_parts(address, host) + 1);
        longer = format("%s%s%s", list, list[0] != '\0' ? "," : "", http);
        free(http);
        free(list);
        list = longer;
    }
    return list;
}

/* HOST or HOST:PORT; *port is 0 without one. */
static bool parse_option(const char *text, char host[HOST_BYTES], unsigned *port)
{
    size_t n = strlen(text);
    struct in6_addr v6;

    if (strspn(text, ADDRESS_CHARACTERS) != n || n > MEMBER_ADDRESS_MAX - sizeof "[]:65535") {
        return false;
    }
    *port = address_parts(text, host);
    if (*port == 0) {
        int brackets = text[0] == '[' && text[n - 1] == ']';

        snprintf(host, HOST_BYTES, "%.*s", (int)n - 2 * brackets, text + brackets);
    }
    return *port < 65535 && host[0] != '\0' && (strpbrk(host, ":[]") == NULL || inet_pton(AF_INET6, host, &v6) == 1);
}

/* ---- Finding the host -------------------------------------------------------------------- */

static bool print_host(const struct sockaddr *a, char host[HOST_BYTES])
{
    socklen_t size = a->sa_family == AF_INET ? sizeof(struct sockaddr_in) : sizeof(struct sockaddr_in6);

    return getnameinfo(a, size, host, HOST_BYTES, NULL, 0, NI_NUMERICHOST) == 0;
}

static int find_host_towards(const char *member, char host[HOST_BYTES])
{
    struct route r;

    if (!route_find(&r, member)) {
        complain("cannot tell by which address %s reaches this machine: give it with --address", member);
        return CLI_USAGE;
    }
    memcpy(host, r.from, HOST_BYTES);
    return CLI_OK;
}

/* Other machines reach neither link-local addresses nor the bridges of containers. */
static bool is_candidate(const struct ifaddrs *i, int family, char host[HOST_BYTES])
{
    static const char *const bridges[] = {"docker", "podman", "virbr", "lxcbr", "lxdbr"};

    for (size_t k = 0; k < sizeof bridges / sizeof bridges[0]; k++) {
        if (strncmp(i->ifa_name, bridges[k], strlen(bridges[k])) == 0) {
            return false;
        }
    }
    return i->ifa_addr != NULL && i->ifa_addr->sa_family == family &&
           (i->ifa_flags & (IFF_UP | IFF_LOOPBACK)) == IFF_UP && print_host(i->ifa_addr, host) &&
           strncmp(host, "169.254.", 8) != 0 && strncmp(host, "fe80:", 5) != 0;
}

static int find_only_host(char host[HOST_BYTES])
{
    static const int families[] = {AF_INET, AF_INET6};
    struct ifaddrs *all = NULL;
    char list[400] = "", one[HOST_BYTES];
    unsigned n = 0;

    if (getifaddrs(&all) != 0) {
        complain("cannot list this machine's addresses (%s): give one with --address", strerror(errno));
        return CLI_USAGE;
    }
    for (size_t k = 0; k < 2 && n == 0; k++) {
        for (const struct ifaddrs *i = all; i != NULL; i = i->ifa_next) {
            if (is_candidate(i, families[k], one)) {
                snprintf(list + strlen(list), sizeof list - strlen(list), "%s%s", n++ > 0 ? ", " : "", one);
                memcpy(host, one, HOST_BYTES);
            }
        }
    }
    freeifaddrs(all);
    if (n == 0) {
        complain("this machine has no network address; for a cluster on it alone, give --address 127.0.0.1");
    } else if (n > 1) {
        complain("this machine has several addresses (%s): choose the one for the cluster with --address", list);
    }
    return n == 1 ? CLI_OK : CLI_USAGE;
}

/* The value of --listen for all of this machine's addresses. */
static const char *wildcard_for(const char *host)
{
    struct ifaddrs *all = NULL;
    char one[HOST_BYTES];
    bool has_v4 = false, has_v6 = false;

    if (getifaddrs(&all) == 0) {
        for (const struct ifaddrs *i = all; i != NULL; i = i->ifa_next) {
            has_v4 |= is_candidate(i, AF_INET, one);
            has_v6 |= is_candidate(i, AF_INET6, one);
        }
        freeifaddrs(all);
    }
    return strchr(host, ':') != NULL || (has_v6 && !has_v4) ? "::" : "0.0.0.0";
}

/* ---- Finding the port -------------------------------------------------------------------- */

/* A listening socket, or -1 with errno. */
static int occupy(const struct addrinfo *at, unsigned port)
{
    int fd = socket(at->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0), on = 1, error;

    if (fd < 0) {
        return -1;
    }
    ((struct sockaddr_in *)at->ai_addr)->sin_port = htons((uint16_t)port); /* the same place in IPv6 */
    if (setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on) == 0 &&
        bind(fd, at->ai_addr, at->ai_addrlen) == 0 && listen(fd, 1) == 0) {
        return fd;
    }
    error = errno;
    close(fd);
    errno = error;
    return -1;
}

/* Returns 0 or errno. Only the HTTP port stays held: the leader must not find the other one open. */
static int hold_ports(struct setup *s, const struct addrinfo *at, unsigned port)
{
    int fd = occupy(at, port);

    if (fd < 0) {
        return errno;
    }
    close(fd);
    s->held_port = s->http == NULL ? occupy(at, port + 1) : -1;
    return s->http == NULL && s->held_port < 0 ? errno : 0;
}

static bool is_taken(const char *taken, const char *host, unsigned port)
{
    char *http = address_join(host, port + 1), *item = format(",%s,", http), *list = format(",%s,", taken);
    bool yes = strstr(list, item) != NULL;

    free(http);
    free(item);
    free(list);
    return yes;
}

/* With --dir, several nodes may share a machine: unless a port is given, they take the first free ones. */
static int find_port(struct setup *s, const char *host, const struct addrinfo *at, const char *taken, unsigned *port)
{
    unsigned first = *port != 0 ? *port : LAYOUT_BASE_PORT, tries = *port != 0 || s->is_service ? 1 : PORTS_TRIED;
    int error = EADDRINUSE;

    for (unsigned i = 0; i < tries && error == EADDRINUSE; i++) {
        *port = first + i * LAYOUT_PORT_STEP;
        if (tries == 1 || !is_loopback(host) || !is_taken(taken, host, *port)) {
            error = hold_ports(s, at, *port);
        }
    }
    if (error == EADDRNOTAVAIL && s->settings.listen[0] != '\0') {
        complain("%s is not an address of this machine: correct --listen", s->settings.listen);
    } else if (error == EADDRNOTAVAIL) {
        complain("%s is not an address of this machine: correct --address, or behind NAT add --listen %s", host,
                 wildcard_for(host));
    } else if (error != 0) {
        complain("port %u or %u: %s; choose two others with --address HOST:PORT", first, first + 1, strerror(error));
    }
    return error == 0 ? CLI_OK : CLI_USAGE;
}

static int check_and_take(struct setup *s, const char *host, unsigned port, const char *taken)
{
    bool has_listen = s->settings.listen[0] != '\0';
    const char *local = has_listen ? s->settings.listen : host;
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM}, *list = NULL, *at;
    char why[ADDRESS_WHY_BYTES];
    int rc = CLI_USAGE, rv = getaddrinfo(local, NULL, &hints, &list);

    if (rv != 0) {
        complain("%s: %s; check the name, or give an IP address", local, gai_strerror(rv));
        return rc;
    }
    for (at = list; address_hides(local, at, why) && at->ai_next != NULL; at = at->ai_next) {
    }
    if (!has_listen && why[0] != '\0') {
        complain("%s: correct /etc/hosts, give an IP address with --address, or add --listen %s", why, wildcard_for(host));
    } else if (strcmp(local, "0.0.0.0") == 0 && !address_is_loopback(host) && strcmp(wildcard_for(host), local) != 0) {
        complain("--listen 0.0.0.0 takes only IPv4 connections, and this node is reached by IPv6: use --listen ::");
    } else {
        rc = find_port(s, host, at, taken != NULL ? taken : "", &port);
    }
    if (rc == CLI_OK) {
        char *address = address_join(host, port);

        snprintf(s->settings.address, sizeof s->settings.address, "%s", address);
        free(address);
    }
    freeaddrinfo(list);
    return rc;
}

/* ---- Both -------------------------------------------------------------------------------- */

static bool agrees_with_stored(const struct setup *s, const char *host, unsigned port)
{
    char stored[HOST_BYTES];
    unsigned stored_port = address_parts(s->stored.address, stored);

    return (host[0] == '\0' || strcmp(host, stored) == 0) && (port == 0 || port == stored_port) &&
           strcmp(s->settings.listen, s->stored.listen) == 0;
}

int address_choose(struct setup *s, const char *member, const char *taken)
{
    const struct args *a = s->args;
    char host[HOST_BYTES] = "";
    unsigned port = 0;
    int rc;

    if (a->listen != NULL && (!parse_option(a->listen, s->settings.listen, &port) || port != 0)) {
        complain("--listen takes a host without a port, such as 0.0.0.0 or ::");
        return CLI_USAGE;
    }
    if (a->address != NULL && (!parse_option(a->address, host, &port) || is_wildcard(host))) {
        complain("--address takes HOST or HOST:PORT by which the other machines reach this one, such as 10.0.0.1");
        return CLI_USAGE;
    }
    if (s->identity.identity != 0 && agrees_with_stored(s, host, port)) {
        return CLI_OK;
    }
    if (s->identity.joined) {
        complain("this is node %u at %s already: leave out --address and --listen. To move the node, see "
                 "\"Members\" in operations.md", s->identity.node, s->stored.address);
        return CLI_USAGE;
    }
    if (a->listen == NULL) {
        s->settings.listen[0] = '\0';
    }
    rc = service_stop(s); /* the daemon of an earlier attempt would hold the ports */
    if (rc == CLI_OK && host[0] == '\0') {
        rc = member != NULL ? find_host_towards(member, host) : find_only_host(host);
    }
    return rc == CLI_OK ? check_and_take(s, host, port, taken) : rc;
}
