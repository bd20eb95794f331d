/* Members behind one name: --members 1-3=name:port, where the name has the addresses of all three,
 * as a headless service of Kubernetes or a service of Docker Compose has.
 *
 * The name does not tell which address is whose. So each node picks its own at the start, and while
 * it misses a member, it greets all the others with a probe that says who and where it is
 * (members_heard_of). From there on, the log has an address for each member, as always.
 *
 * The range says how many belong to a new cluster. The name cannot: its addresses appear one by
 * one, and the first node would found a cluster alone. Loop thread only. */
#include <netdb.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>

#include "lib/base/clock.h"
#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/base/module.h"
#include "daemon/members/peers.h"
#include "lib/wire/address.h"
#include "lib/directory/nodefile.h"
#include "daemon/transport/transport.h"

#define EVERY_MS 1000
#define OWN_WAIT_MS 45000 /* the DNS of Kubernetes takes up to 30 s to list a new pod */

#define DISCOVERY_ADDRESSES_MAX (2 * MEMBERS_MAX) /* IPv4 and IPv6 */


struct discovery_greeting
{
    struct transport_connect connect;
    char address[ADDRESS_MAX + 1]; /* "": none is under way */
};

struct discovery
{
    struct node *node;
    const char *name;               /* of the settings; NULL: there is nothing to discover */
    char own[ADDRESS_MAX + 1];      /* this node's address, in digits */
    uv_getaddrinfo_t lookup;
    bool looking_up;
    bool failing;                   /* the name was not found, and that was logged */
    uint64_t next;                  /* uv_now() */
    struct discovery_greeting greetings[DISCOVERY_ADDRESSES_MAX];
};

static const struct addrinfo streams = {.ai_socktype = SOCK_STREAM};

/* ---- Addresses ------------------------------------------------------------------------------ */

/* "host:port"; flags: getnameinfo's. False: there is no such name, or it is too long. */
static bool address_text(const struct addrinfo *a, int flags, char out[ADDRESS_MAX + 1])
{
    char host[NI_MAXHOST], port[NI_MAXSERV];
    int n;

    if (getnameinfo(a->ai_addr, a->ai_addrlen, host, sizeof host, port, sizeof port,
                    flags | NI_NUMERICSERV) != 0) {
        return false;
    }
    n = snprintf(out, ADDRESS_MAX + 1, strchr(host, ':') != NULL ? "[%s]:%s" : "%s:%s", host, port);
    return n > 0 && n <= MEMBER_ADDRESS_MAX;
}

/* Returns getaddrinfo's error. */
static int resolve(const char *address, struct addrinfo **list)
{
    char host[ADDRESS_MAX + 1], port[ADDRESS_MAX + 1];

    return address_split(address, host, port) == FLO_OK ? getaddrinfo(host, port, &streams, list)
                                                        : EAI_NONAME;
}

/* Is a among the addresses that `address` stands for? Ports do not matter. */
static bool stands_for(const char *address, const struct addrinfo *a)
{
    char wanted[NI_MAXHOST] = "", one[NI_MAXHOST] = "";
    struct addrinfo *list;
    bool found = false;

    if (resolve(address, &list) != 0) {
        return false;
    }
    (void)uv_ip_name(a->ai_addr, wanted, sizeof wanted);
    for (const struct addrinfo *b = list; b != NULL && !found; b = b->ai_next) {
        found = uv_ip_name(b->ai_addr, one, sizeof one) == 0 && strcmp(one, wanted) == 0;
    }
    freeaddrinfo(list);
    return found;
}

static bool is_on_this_machine(const struct addrinfo *a)
{
    struct sockaddr_storage any_port;
    int fd = socket(a->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    bool yes;

    if (fd < 0) {
        return false;
    }
    memcpy(&any_port, a->ai_addr, a->ai_addrlen);
    if (a->ai_family == AF_INET6) {
        ((struct sockaddr_in6 *)&any_port)->sin6_port = 0;
    } else {
        ((struct sockaddr_in *)&any_port)->sin_port = 0;
    }
    yes = bind(fd, (struct sockaddr *)&any_port, a->ai_addrlen) == 0;
    close(fd);
    return yes;
}

/* ---- This node's own ------------------------------------------------------------------------ */

static bool is_own(const struct settings *s, const struct addrinfo *a)
{
    bool everywhere = strncmp(s->listen, "0.0.0.0:", 8) == 0 || strncmp(s->listen, "[::]:", 5) == 0;

    return is_on_this_machine(a) && (everywhere || stands_for(s->listen, a));
}

/* A name that leads to other machines, too, is no better than the shared one. */
static bool is_only_ours(const char *address)
{
    struct addrinfo *list;
    bool yes = true;

    if (resolve(address, &list) != 0) {
        return false;
    }
    for (const struct addrinfo *a = list; a != NULL && yes; a = a->ai_next) {
        yes = is_on_this_machine(a);
    }
    freeaddrinfo(list);
    return yes;
}

static int find_own(struct discovery *d)
{
    struct node *n = d->node;
    char named[ADDRESS_MAX + 1];
    struct addrinfo *list, *a;
    int rc = resolve(d->name, &list);

    if (rc != 0) {
        snprintf(n->errmsg, sizeof n->errmsg,
                 "%s: %s; create that DNS name, or correct --members", d->name, gai_strerror(rc));
        return FLO_IO;
    }
    for (a = list; a != NULL; a = a->ai_next) {
        if (is_own(&n->settings, a) && address_text(a, NI_NUMERICHOST, d->own)) {
            bool has_name = address_text(a, NI_NAMEREQD, named) && strcasecmp(named, d->name) != 0 &&
                            stands_for(named, a) && is_only_ours(named);

            snprintf(n->found_address, sizeof n->found_address, "%s", has_name ? named : d->own);
            break;
        }
    }
    freeaddrinfo(list);
    if (n->found_address[0] == '\0') {
        snprintf(n->errmsg, sizeof n->errmsg, "this node cannot listen on any address of %s: add "
                 "this machine to that DNS name, or correct --listen", d->name);
        return FLO_IO;
    }
    return FLO_OK;
}

/* Sets the node's found_address if it is in the range: the name of its own address if that has
 * one, so that it outlasts a new address and fits a certificate. Blocks, for up to 45 s, until one
 * of the name's addresses is on this machine; then FLO_IO, with the node's errmsg. */
static int discovery_start(struct node *n)
{
    struct discovery *d = n->discovery;
    uint64_t deadline;

    *d = (struct discovery){.node = n, .name = settings_shared_name(&n->settings)};
    if (!settings_self(&n->settings)->shared || find_own(d) == FLO_OK) {
        return FLO_OK;
    }
    log_warn("members_not_found", "name=%s reason=%s hint=\"waiting for up to %d s\"",
             log_quote(d->name), log_quote(n->errmsg), OWN_WAIT_MS / 1000);
    for (deadline = now_ms() + OWN_WAIT_MS; now_ms() < deadline;) {
        sleep_ms(EVERY_MS);
        if (find_own(d) == FLO_OK) {
            n->errmsg[0] = '\0';
            uv_update_time(n->loop);
            return FLO_OK;
        }
    }
    return FLO_IO;
}

/* ---- The others ----------------------------------------------------------------------------- */

/* The transport logs a refusal, and a member that stays away is logged as missing. */
static void greeted(struct transport_connect *req, struct channel *channel, int status)
{
    struct discovery_greeting *g = req->data;

    (void)channel; /* a probe has none */
    (void)status;
    g->address[0] = '\0';
}

static void greet(struct discovery *d, const char *address)
{
    struct discovery_greeting *free_one = NULL;

    for (unsigned i = 0; i < DISCOVERY_ADDRESSES_MAX; i++) {
        struct discovery_greeting *g = &d->greetings[i];

        if (strcmp(g->address, address) == 0) {
            return;
        }
        free_one = g->address[0] == '\0' ? g : free_one;
    }
    if (free_one == NULL) {
        return;
    }
    free_one->connect =
        (struct transport_connect){.data = free_one, .cb = greeted, .kind = HANDSHAKE_PROBE};
    if (transport_connect(d->node->transport, &free_one->connect, TRANSPORT_ANYBODY, address) ==
        FLO_OK) {
        snprintf(free_one->address, sizeof free_one->address, "%s", address);
    }
}

static void looked_up(uv_getaddrinfo_t *req, int status, struct addrinfo *list)
{
    struct discovery *d = req->data;
    char address[ADDRESS_MAX + 1];

    d->looking_up = false;
    if (status != 0 && !d->failing) {
        log_warn("members_not_found", "name=%s reason=%s hint=%s", log_quote(d->name),
                 log_quote(uv_strerror(status)), log_quote("check the name server; retrying"));
    }
    d->failing = status != 0;
    for (const struct addrinfo *a = list; a != NULL && !d->node->closing; a = a->ai_next) {
        if (address_text(a, NI_NUMERICHOST, address) && strcmp(address, d->own) != 0) {
            greet(d, address);
        }
    }
    uv_freeaddrinfo(list);
}

static bool misses_a_member(const struct peers *p)
{
    for (unsigned i = 0; i < p->n; i++) {
        if (!p->list[i].gone && p->list[i].link == NULL) {
            return true;
        }
    }
    return false;
}

static void discovery_tick(struct node *n)
{
    struct discovery *d = n->discovery;
    char host[ADDRESS_MAX + 1], port[ADDRESS_MAX + 1];

    if (d->name == NULL || d->looking_up || uv_now(n->loop) < d->next ||
        !misses_a_member(n->peers) || address_split(d->name, host, port) != FLO_OK) {
        return;
    }
    d->next = uv_now(n->loop) + EVERY_MS;
    d->lookup.data = d;
    d->looking_up = uv_getaddrinfo(n->loop, &d->lookup, looked_up, host, port, &streams) == 0;
}

const struct module discovery_module = {
    MODULE_STATE(discovery), .start[START_MEMBERS] = discovery_start, .tick = discovery_tick};
