/* The nodes' TCP port, as applications meet it whose daemon is away (ext/guest/leader_link.h).
 *
 * A guest link is a stream of net.c between an application and another node's daemon, so it is
 * cut, reset and delayed like the links between daemons. Here is what transport_accept.c does
 * with it before client_links.c takes over: the hello is read, judged and answered. Nothing is
 * encrypted, and every guest is the directory's owner.
 *
 * The kernel accepts for a daemon that is stopped. A port without a daemon refuses. Across a
 * partition, and from a node without power, there is no answer at all. */
#include <errno.h>
#include <stdlib.h>

#include "lib/base/error.h"
#include "lib/wire/handshake.h"
#include "daemon/transport/transport.h"
#include "tests/sim/sim.h"

static int judge(const struct transport *t, const struct hello *h)
{
    const char *reason;
    int rc = handshake_judge_hello(h, t->id, t->cluster, &reason);

    if (rc == FLO_OK) {
        rc = t->hooks.check_identity(t->hooks.data, h->sender, h->identity);
    }
    return rc == FLO_OK ? t->hooks.check_guest(t->hooks.data, h->sender) : rc;
}

/* In the daemon, whenever some bytes of the hello have come. */
static void read_hello(void *arg)
{
    static const struct guest_scope all_databases;
    const struct transport *t = nodes[sim.cur->node].node->transport;
    struct answer a = {.identity = t->identity};
    struct end *e = arg;
    uint8_t bytes[HELLO_BYTES];
    struct hello h;

    if (end_readable(e) < HELLO_BYTES) {
        return;
    }
    end_on_data(e, NULL, NULL);
    end_receive(e, bytes, HELLO_BYTES);
    if (!handshake_decode_hello(bytes, &h) || h.kind != HANDSHAKE_GUEST) {
        broken("node %u: an application does not greet as a guest", t->id);
    }
    a.version = handshake_version(&h);
    a.code = (uint16_t)judge(t, &h);
    handshake_encode_answer(&a, bytes);
    end_send(e, bytes, ANSWER_BYTES);
    if (a.code != FLO_OK) {
        end_close(e);
        return;
    }
    t->hooks.guest_accepted(t->hooks.data, h.sender,
                            channel_new((uv_stream_t *)uv_stream_of(sim.cur, e)), a.version,
                            &all_databases);
}

int guest_connect(int node, struct end **out)
{
    int from = sim.cur->node;
    struct end *theirs;

    if (net_cut(from, node) || net_cut(node, from) || nodes[node].unpowered) {
        count(guest_unanswered);
        return EINPROGRESS;
    }
    coro_sleep(rnd_between(100, 800));
    if (nodes[node].daemon == NULL || !nodes[node].listens) {
        return ECONNREFUSED;
    }
    net_pair(sim.cur, nodes[node].daemon, out, &theirs);
    end_on_data(theirs, read_hello, theirs);
    return 0;
}
