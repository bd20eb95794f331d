/* The addresses of members' names. A slow or failing name server must not keep nodes apart:
 *
 * - each name has at most one lookup under way, which outlives the connections that wait for it
 * - if that fails or is late, the addresses of the last answer are used
 * - the handshake's time begins only afterwards */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "daemon/transport/transport_impl.h"

#define LATE_MS 200
#define SLOW_MS 1000     /* status names it */
#define GIVE_UP_MS 60000 /* the wait for a name with no known address */

static struct name *find(struct transport_impl *impl, const char *address)
{
    for (struct name *n = impl->names; n < impl->names + NAMES_MAX; n++) {
        if (strcmp(n->address, address) == 0) {
            return n;
        }
    }
    return NULL;
}

/* Evicts the name that was asked for longest ago. NULL: all names are being looked up. */
static struct name *add(struct transport_impl *impl, const char *address)
{
    struct name *oldest = NULL;

    for (struct name *n = impl->names; n < impl->names + NAMES_MAX; n++) {
        if (!n->is_pending && (oldest == NULL || n->asked_at < oldest->asked_at)) {
            oldest = n;
        }
    }
    if (oldest != NULL) {
        *oldest = (struct name){.impl = impl};
        snprintf(oldest->address, sizeof oldest->address, "%s", address);
    }
    return oldest;
}

static void stop_waiting(struct conn *conn)
{
    const struct name *n = conn->name;

    conn->name = NULL;
    if (n->known.n == 0) {
        snprintf(conn->req->why, sizeof conn->req->why, "look up %.150s: %s", conn->address,
                 uv_strerror(n->is_pending ? UV_ETIMEDOUT : n->error));
        conn_finish(conn, FLO_NOTFOUND);
        return;
    }
    conn->addresses = n->known;
    conn->has_old_addresses = n->is_pending || n->error != 0;
    conn_try_addresses(conn);
}

static void on_late(uv_timer_t *timer)
{
    stop_waiting(timer->data);
}

static void on_answer(uv_getaddrinfo_t *req, int status, struct addrinfo *list)
{
    struct name *n = req->data;

    n->is_pending = false;
    n->error = status;
    if (status == 0) {
        n->known.n = 0;
    }
    for (const struct addrinfo *a = list; a != NULL && n->known.n < NAME_ADDRESSES_MAX; a = a->ai_next) {
        if (a->ai_addrlen <= sizeof *n->known.of) {
            memcpy(&n->known.of[n->known.n++], a->ai_addr, a->ai_addrlen);
        }
    }
    uv_freeaddrinfo(list);
    for (struct conn *conn = n->impl->conns; conn != NULL; conn = conn->next) {
        if (conn->name == n && !conn->finished) {
            stop_waiting(conn);
        }
    }
    transport_unref(n->impl);
}

int conn_look_up(struct conn *conn, const char *host, const char *port)
{
    static const struct addrinfo hints = {.ai_socktype = SOCK_STREAM};
    struct transport_impl *impl = conn->impl;
    struct name *n = find(impl, conn->address);

    n = n != NULL ? n : add(impl, conn->address);
    if (n == NULL) {
        return FLO_IO;
    }
    if (!n->is_pending) {
        n->lookup.data = n;
        if (uv_getaddrinfo(impl->t->loop, &n->lookup, on_answer, host, port, &hints) != 0) {
            return FLO_IO;
        }
        n->is_pending = true;
        n->asked_at = uv_now(impl->t->loop);
        impl->refs++;
    }
    conn->name = n;
    uv_timer_start(&conn->deadline, on_late, n->known.n > 0 ? LATE_MS : GIVE_UP_MS, 0);
    return FLO_OK;
}

void transport_cancel_lookups(struct transport_impl *impl)
{
    for (struct name *n = impl->names; n < impl->names + NAMES_MAX; n++) {
        if (n->is_pending) {
            uv_cancel((uv_req_t *)&n->lookup);
        }
    }
}

void transport_name_trouble(const struct transport *t, const char *address, char *text, size_t size)
{
    const struct name *n = t->impl != NULL ? find(t->impl, address) : NULL;

    if (n != NULL && n->error != 0) {
        snprintf(text, size, "it cannot look up %s (%s)", address, uv_strerror(n->error));
    } else if (n != NULL && n->is_pending && uv_now(t->loop) - n->asked_at > SLOW_MS) {
        snprintf(text, size, "the name server has not answered for %s", address);
    }
}
