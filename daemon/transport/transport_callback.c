/* A copy of a member's directory has that member's identity and certificate. What it lacks is the member's
 * address. So before a process is first let in, this node dials the addresses that it has for the member, and
 * asks for that process. Raft needs that direction anyway, so it works wherever a cluster does.
 *
 * The log's address decides. Any other counts only if no second daemon of the member answers. The one in the hello
 * is the caller's own claim: it is tried only if the caller's log has it, and this node may have missed that entry. */
#include "daemon/transport/transport_impl.h"

#include <stdio.h>
#include <string.h>

#include "lib/base/error.h"

bool conn_needs_callback(const struct conn *conn)
{
    const struct hello *h = &conn->hello;

    return (h->kind == HANDSHAKE_RAFT || h->kind == HANDSHAKE_PEER) && h->run != 0 &&
           !notes_knows_run(&conn->impl->notes, h->sender, h->run);
}

static void let_in(struct conn *conn)
{
    notes_add_run(&conn->impl->notes, conn->hello.sender, conn->hello.run);
    conn_called_back(conn, FLO_OK);
}

static void conclude(struct conn *conn)
{
    const struct transport_hooks *hooks = &conn->impl->t->hooks;
    const struct callback *c = &conn->callback;

    if (c->has_moved && !c->has_met_another && hooks->found != NULL) {
        hooks->found(hooks->data, conn->hello.sender, c->addresses[KNOWN_ADDRESSES], true);
    }
    if (!conn_needs_callback(conn) || (c->is_found && !c->has_met_another)) {
        let_in(conn);
    } else {
        conn_called_back(conn, c->has_met_another ? FLO_DUPLICATE : FLO_NOTFOUND);
    }
}

static void found(struct conn *conn, unsigned call)
{
    const struct transport_hooks *hooks = &conn->impl->t->hooks;

    conn->callback.is_found = true;
    conn->callback.has_moved |= call == KNOWN_ADDRESSES;
    if (hooks->found != NULL) {
        hooks->found(hooks->data, conn->hello.sender, conn->callback.addresses[call], false);
    }
    if (call == 0) {
        let_in(conn);
    }
}

static void answered(struct transport_connect *req, struct channel *channel, int status)
{
    struct conn *conn = req->data;
    struct callback *c = &conn->callback;

    (void)channel; /* a call back has none */
    if (status == FLO_OK) {
        found(conn, (unsigned)(req - c->calls));
    } else if (status == FLO_DUPLICATE) {
        c->has_met_another |= req->identity == conn->hello.identity;
    }
    if (--c->n_pending == 0 && !conn->impl->closing) {
        conclude(conn);
    }
    conn_unref(conn);
}

static void call(struct conn *conn, unsigned i, const char *address)
{
    struct callback *c = &conn->callback;

    if (address == NULL) {
        return;
    }
    for (unsigned k = 0; k < i; k++) {
        if (strcmp(c->addresses[k], address) == 0) {
            return;
        }
    }
    snprintf(c->addresses[i], sizeof c->addresses[i], "%s", address);
    c->calls[i] = (struct transport_connect){.data = conn, .kind = HANDSHAKE_CALLBACK, .run = conn->hello.run, .cb = answered};
    if (transport_connect(conn->impl->t, &c->calls[i], conn->hello.sender, address) == FLO_OK) {
        c->n_pending++;
        conn->refs++;
    }
}

void conn_call_back(struct conn *conn)
{
    const struct transport *t = conn->impl->t;
    const struct hello *h = &conn->hello;

    for (unsigned i = 0; i < KNOWN_ADDRESSES; i++) {
        call(conn, i, t->hooks.address_of(t->hooks.data, h->sender, KNOWN_ADDRESSES - 1 - i));
    }
    if (t->is_out_of_touch && (h->flags & HELLO_LOGGED_ADDRESS) != 0) {
        call(conn, KNOWN_ADDRESSES, h->address);
    }
    if (conn->callback.n_pending == 0) {
        conclude(conn);
    }
}
