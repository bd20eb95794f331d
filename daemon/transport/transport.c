/* The port between nodes: bind and listen, close. transport_impl.h lists the other parts.
 *
 * Failure modes: the port is taken, or its name unknown: transport_bind says so
 * in errmsg. The transport is closed: every connection in its handshake is
 * closed with FLO_SHUTDOWN; the callbacks come when the last one is gone. */
#include "daemon/transport/transport_impl.h"

#include <assert.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"

#define HANDSHAKE_MS 5000
#define BACKLOG 128

void transport_unref(struct transport_impl *impl)
{
    struct transport *t = impl->t;
    void (*cb)(void *data) = impl->close_cb;
    void *data = impl->close_data;

    assert(impl->refs > 0);
    if (--impl->refs > 0) {
        return;
    }
    assert(impl->closing && impl->conns == NULL);
    free(impl);
    t->impl = NULL;
    if (cb != NULL) {
        cb(data);
    }
}

/* --- the transport -------------------------------------------------------- */

int transport_init(struct transport *t, uv_loop_t *loop, uint32_t id,
                   const char *cluster, uint64_t identity, const char *address,
                   const char *listen, const struct transport_hooks *hooks)
{
    struct transport_impl *impl;

    if (strlen(address) >= ADDRESS_BYTES || strlen(listen) > ADDRESS_MAX) {
        return FLO_INVALID;
    }
    impl = calloc(1, sizeof *impl);
    if (impl == NULL) {
        return FLO_NOMEM;
    }
    memset(t, 0, sizeof *t);
    signal(SIGPIPE, SIG_IGN); /* libuv writes with write(2) */
    t->loop = loop;
    t->id = id;
    t->cluster = handshake_cluster(cluster);
    t->identity = identity;
    t->hooks = *hooks;
    t->handshake_ms = HANDSHAKE_MS;
    snprintf(t->address, sizeof t->address, "%s", address);
    snprintf(impl->listen, sizeof impl->listen, "%s", listen);
    impl->t = t;
    impl->refs = 1;
    uv_timer_init(loop, &impl->closing_timer);
    impl->closing_timer.data = impl;
    t->impl = impl;
    return FLO_OK;
}

static void on_listener_closed(uv_handle_t *handle)
{
    struct transport_impl *impl = handle->data;

    free(handle);
    transport_unref(impl);
}

/* Listen on one address. Returns libuv's error. */
static int bind_one(struct transport_impl *impl, const struct addrinfo *ai,
                    bool only)
{
    bool v6_only = ai->ai_family == AF_INET6 && !only;
    uv_tcp_t *tcp = malloc(sizeof *tcp);
    int rc;

    if (tcp == NULL) {
        return UV_ENOMEM;
    }
    rc = uv_tcp_init(impl->t->loop, tcp);
    if (rc != 0) {
        free(tcp);
        return rc;
    }
    impl->refs++;
    tcp->data = impl;
    rc = uv_tcp_bind(tcp, ai->ai_addr, v6_only ? UV_TCP_IPV6ONLY : 0);
    if (rc == 0) {
        rc = uv_listen((uv_stream_t *)tcp, BACKLOG, transport_on_connection);
    }
    if (rc != 0) {
        uv_close((uv_handle_t *)tcp, on_listener_closed);
        return rc;
    }
    impl->listeners[impl->n_listeners++] = tcp;
    return 0;
}

static void close_listeners(struct transport_impl *impl)
{
    while (impl->n_listeners > 0) {
        uv_tcp_t *tcp = impl->listeners[--impl->n_listeners];
        uv_close((uv_handle_t *)tcp, on_listener_closed);
    }
}

/* Every address of a name, but a host without IPv6 may still have ::1 in
 * /etc/hosts: an address that does not exist here is not an error as long as
 * another one does. */
static int bind_all(struct transport_impl *impl, const char *host, const struct addrinfo *list)
{
    const struct addrinfo *ai;
    bool only = list->ai_next == NULL;
    int rc = UV_EADDRNOTAVAIL;
    int last = 0;

    for (ai = list; ai != NULL && impl->n_listeners < LISTENERS_MAX;
         ai = ai->ai_next) {
        rc = bind_one(impl, ai, only);
        if (rc != 0 && rc != UV_EADDRNOTAVAIL && rc != UV_EAFNOSUPPORT) {
            return rc;
        }
        if (rc == 0 && (impl->n_listeners == 1 || impl->t->hidden[0] != '\0')) {
            (void)address_hides(host, ai, impl->t->hidden);
        }
        last = rc != 0 ? rc : last;
    }
    return impl->n_listeners > 0 ? 0 : last;
}

void transport_take_raft(struct transport *t, transport_raft_cb cb, void *data)
{
    t->impl->raft_cb = cb;
    t->impl->raft_data = data;
}

static int bind_failed(struct transport *t, const char *why)
{
    snprintf(t->errmsg, sizeof t->errmsg, "%s: %s", t->impl->listen, why);
    return FLO_IO;
}

int transport_bind(struct transport *t)
{
    struct addrinfo hints = {.ai_family = AF_UNSPEC,
                             .ai_socktype = SOCK_STREAM,
                             .ai_flags = AI_PASSIVE};
    char host[ADDRESS_MAX + 1];
    char port[ADDRESS_MAX + 1];
    struct addrinfo *list;
    int rc;

    if (address_split(t->impl->listen, host, port) != FLO_OK) {
        return bind_failed(t, "not of the form host:port");
    }
    rc = getaddrinfo(host, port, &hints, &list);
    if (rc != 0) {
        return bind_failed(t, gai_strerror(rc));
    }
    rc = bind_all(t->impl, host, list);
    freeaddrinfo(list);
    if (rc != 0) {
        close_listeners(t->impl);
        return bind_failed(t, uv_strerror(rc));
    }
    return FLO_OK;
}

static void on_closing_timer_closed(uv_handle_t *handle)
{
    transport_unref(handle->data);
}

static void start_close(struct transport_impl *impl)
{
    struct conn *conn;

    if (impl->closing) {
        return;
    }
    impl->closing = true;
    impl->raft_cb = NULL;
    transport_cancel_lookups(impl);
    close_listeners(impl);
    for (conn = impl->conns; conn != NULL; conn = conn->next) {
        if (!conn->finished) {
            conn_finish(conn, FLO_SHUTDOWN);
        }
    }
    /* Always something to close, so that the callback never comes from within
     * this call. */
    uv_close((uv_handle_t *)&impl->closing_timer, on_closing_timer_closed);
}

void transport_close(struct transport *t, void (*cb)(void *data), void *data)
{
    if (t->impl == NULL) {
        if (cb != NULL) {
            cb(data);
        }
        return;
    }
    if (cb != NULL) {
        t->impl->close_cb = cb;
        t->impl->close_data = data;
    }
    start_close(t->impl);
}
