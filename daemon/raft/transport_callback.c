/* A copy of a member's directory has that member's identity and certificate. What it lacks is the member's
 * address. So before a process is first let in, this node dials the addresses that it has for the member, and
 * asks for that process. Raft needs that direction anyway, so it works wherever a cluster does.
 *
 * The address in the hello is the caller's own claim. It counts only if the caller's log has it, this node may
 * have missed that entry, and no other daemon of the member answers.
 *
 * Older releases name no process, and are let in as they are. */
#include "daemon/raft/transport_impl.h"

#include <string.h>

#include "core/error.h"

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
    const struct callback *c = &conn->callback;

    if (!conn_needs_callback(conn) || (c->is_where_it_says && !c->has_met_another)) {
        let_in(conn);
    } else {
        conn_called_back(conn, c->has_met_another ? FLO_DUPLICATE : FLO_NOTFOUND);
    }
}

static void answered(struct transport_connect *req, struct channel *channel, int status)
{
    struct conn *conn = req->data;
    struct callback *c = &conn->callback;

    (void)channel; /* a call back has none */
    if (status == FLO_OK && req == &c->calls[KNOWN_ADDRESSES]) {
        c->is_where_it_says = true;
    } else if (status == FLO_OK) {
        let_in(conn);
    } else if (status == FLO_DUPLICATE || status == FLO_PROTOCOL) { /* the latter from an older release */
        c->has_met_another |= req->identity == conn->hello.identity;
    }
    if (--c->n_pending == 0 && !conn->impl->closing) {
        conclude(conn);
    }
    conn_unref(conn);
}

static bool is_listed(const char *address, const char *const *list, unsigned n)
{
    for (unsigned i = 0; i < n; i++) {
        if (list[i] != NULL && strcmp(list[i], address) == 0) {
            return true;
        }
    }
    return false;
}

void conn_call_back(struct conn *conn)
{
    struct transport *t = conn->impl->t;
    const struct hello *h = &conn->hello;
    struct callback *c = &conn->callback;
    const char *addresses[KNOWN_ADDRESSES + 1];

    for (unsigned i = 0; i < KNOWN_ADDRESSES; i++) {
        addresses[i] = t->hooks.address_of(t->hooks.data, h->sender, i);
    }
    addresses[KNOWN_ADDRESSES] = t->is_out_of_touch && (h->flags & HELLO_LOGGED_ADDRESS) != 0 ? h->address : NULL;
    for (unsigned i = 0; i <= KNOWN_ADDRESSES; i++) {
        c->calls[i] =
            (struct transport_connect){.data = conn, .kind = HANDSHAKE_CALLBACK, .run = h->run, .cb = answered};
        if (addresses[i] != NULL && !is_listed(addresses[i], addresses, i) &&
            transport_connect(t, &c->calls[i], h->sender, addresses[i]) == FLO_OK) {
            c->n_pending++;
            conn->refs++;
        }
    }
    if (c->n_pending == 0) {
        conclude(conn);
    }
}
