/* Streams (client sockets, peer links and guest links) and what lies between the nodes.
 *
 * A stream is two ends; what one sends comes out of the other in order and
 * complete, later, in pieces of any size, as with TCP. While the direction is
 * cut nothing comes through; what was sent is tried again, until TCP_USER_TIMEOUT
 * resets the connection. Closing an end is seen by the other after all that was
 * sent before. When a host loses power nobody says so: its peers see a reset
 * only later.
 *
 * transport.h's part that peers.c needs is here too: a peer link is a pair of
 * ends, once both sides have looked at the other's identity. A caller that is
 * refused presents its record within the same attempt. */
#include "daemon/transport/transport.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/wire/handshake.h"
#include "tests/sim/sim.h"

#define BUFFER_MAX (256u << 10) /* a socket's */
#define RETRANSMIT_US 200000
#define USER_TIMEOUT_US 10000000
#define HANDSHAKE_US 5000000

struct end
{
    struct end *next; /* all of them */
    struct proc *proc;
    struct end *peer;
    uint8_t *in; /* delivered */
    size_t in_n;
    uint8_t *way; /* on the way to this end */
    size_t way_n;
    size_t slow_n;   /* the last of these, which a slow or long link still holds */
    bool way_closed; /* … and then the end of it */
    bool finished;   /* the other side closed, or reset */
    bool closed;     /* by its owner */
    bool coming;     /* a delivery is under way */
    uint64_t cut_since, delayed_until;
    void (*on_data)(void *);
    void *arg;
};

static struct end *all;
static bool cuts[SIM_NODES_MAX][SIM_NODES_MAX];
static uv_pipe_t *listeners[SIM_NODES_MAX];

bool net_cut(int from, int to)
{
    return from != to && (cuts[from][to] || sick.links[from][to].cut);
}

void net_set_cut(int from, int to, bool cut)
{
    cuts[from][to] = cut;
}

void net_mend(void)
{
    memset(cuts, 0, sizeof cuts);
}

void net_delay(const struct proc *from, uint64_t us)
{
    for (struct end *e = all; e != NULL; e = e->next) {
        if (e->peer->proc == from && e->proc->node != from->node) {
            e->delayed_until = sim.now + us;
        }
    }
}

/* ---- Streams ---------------------------------------------------------------------- */

static struct end *end_new(struct proc *p)
{
    struct end *e = calloc(1, sizeof *e);

    e->proc = p;
    e->next = all;
    all = e;
    return e;
}

void net_pair(struct proc *a, struct proc *b, struct end **ea, struct end **eb)
{
    *ea = end_new(a);
    *eb = end_new(b);
    (*ea)->peer = *eb;
    (*eb)->peer = *ea;
}

static void tell(struct end *e)
{
    if (e->on_data != NULL && !e->closed) {
        e->on_data(e->arg);
    }
}

static void finish(struct end *e)
{
    e->finished = true;
    e->way_n = 0;
    e->coming = false;
    tell(e);
}

static void later(struct end *e, uint64_t us);

/* True when nothing comes through now. */
static bool is_cut(struct end *e)
{
    if (!net_cut(e->peer->proc->node, e->proc->node)) {
        e->cut_since = 0;
        return false;
    }
    count(stream_cut);
    sim.counters[COUNT_guest_link_cut] += !e->proc->daemon || !e->peer->proc->daemon;
    if (e->cut_since == 0) {
        e->cut_since = sim.now;
    }
    if (sim.now - e->cut_since >= USER_TIMEOUT_US) {
        finish(e->peer);
        finish(e);
    } else {
        later(e, RETRANSMIT_US);
    }
    return true;
}

static void arrive(void *arg, uint64_t number)
{
    struct end *e = arg;
    size_t n;

    (void)number;
    e->coming = false;
    if (e->closed || e->finished || is_cut(e)) {
        return;
    }
    if (sim.now < e->delayed_until) {
        later(e, e->delayed_until - sim.now);
        return;
    }
    n = e->way_n - e->slow_n;
    if (n > 1 && chance(30)) {
        count(stream_fragmented);
        n = rnd_between(1, n - 1);
    }
    if (n > 0) {
        e->in = realloc(e->in, e->in_n + n);
        memcpy(e->in + e->in_n, e->way, n);
        e->in_n += n;
        e->way_n -= n;
        memmove(e->way, e->way + n, e->way_n);
    }
    if (e->way_n > e->slow_n) {
        later(e, rnd_between(10, 1000));
    } else if (e->way_n == 0 && e->way_closed) {
        e->finished = true;
    }
    tell(e);
}

static void later(struct end *e, uint64_t us)
{
    if (!e->coming) {
        e->coming = true;
        at(e->proc, us, arrive, e, 0);
    }
}

static uint64_t distance_us(const struct end *e)
{
    return e->proc->node == e->peer->proc->node ? 0 : sim.distance_us;
}

/* Beside the distance. Bytes that are sent meanwhile arrive together with the first. */
static uint64_t latency(const struct end *e)
{
    if (e->proc->node == e->peer->proc->node) {
        return rnd_between(5, 40);
    }
    return chance(sim.delay) ? rnd_between(1000, 300000) : rnd_between(50, 400);
}

static void pass_slow_link(void *arg, uint64_t n)
{
    struct end *e = arg;

    e->slow_n -= n;
    later(e, latency(e));
}

size_t end_room(const struct end *e)
{
    size_t used = e->peer->way_n + e->peer->in_n;

    return used >= BUFFER_MAX ? 0 : BUFFER_MAX - used;
}

size_t end_send(struct end *e, const void *data, size_t n)
{
    struct end *to = e->peer;
    size_t room = end_room(e);

    if (n > room) {
        n = room;
    }
    if (to->closed) {
        return n; /* the reset is on its way */
    }
    if (n > 0) {
        uint64_t slow_us = distance_us(e) + sick_link_us(e->proc->node, to->proc->node, n);

        to->way = realloc(to->way, to->way_n + n);
        memcpy(to->way + to->way_n, data, n);
        to->way_n += n;
        if (slow_us > 0) {
            to->slow_n += n;
            at(to->proc, slow_us, pass_slow_link, to, n);
        } else {
            later(to, latency(to));
        }
    }
    return n;
}

size_t end_peek(const struct end *e, void *data, size_t n)
{
    if (n > e->in_n) {
        n = e->in_n;
    }
    if (n > 0) {
        memcpy(data, e->in, n);
    }
    return n;
}

size_t end_receive(struct end *e, void *data, size_t n)
{
    n = end_peek(e, data, n);
    if (n > 0) {
        e->in_n -= n;
        memmove(e->in, e->in + n, e->in_n);
    }
    return n;
}

size_t end_readable(const struct end *e)
{
    return e->in_n;
}

bool end_finished(const struct end *e)
{
    return e->finished && e->in_n == 0;
}

static void tell_later(void *arg, uint64_t number)
{
    (void)number;
    tell(arg);
}

void end_on_data(struct end *e, void (*fn)(void *arg), void *arg)
{
    e->on_data = fn;
    e->arg = arg;
    if (fn != NULL && (e->in_n > 0 || e->finished)) {
        at(e->proc, 1, tell_later, e, 0);
    }
}

void end_close(struct end *e)
{
    if (e->closed) {
        return;
    }
    e->closed = true;
    free(e->in);
    free(e->way);
    e->in = e->way = NULL;
    e->in_n = e->way_n = 0;
    e->peer->way_closed = true;
    later(e->peer, distance_us(e) + latency(e->peer));
}

static void reset(void *arg, uint64_t number)
{
    struct end *e = arg;

    (void)number;
    if (!e->closed && !e->finished) {
        sim.counters[COUNT_guest_link_reset] += !e->proc->daemon;
        finish(e);
    }
}

void net_reset(int a, int b)
{
    for (struct end *e = all; e != NULL; e = e->next) {
        if (e->proc->node == a && e->peer->proc->node == b && !e->closed &&
            e->proc->alive && e->peer->proc->alive) {
            at(e->proc, rnd_below(1000), reset, e, 0);
            at(e->peer->proc, rnd_below(1000), reset, e->peer, 0);
        }
    }
}

void net_proc_died(struct proc *p, bool silently)
{
    for (struct end *e = all; e != NULL; e = e->next) {
        if (e->proc != p || e->closed) {
            continue;
        }
        if (silently) {
            e->closed = true;
            at(e->peer->proc, rnd_between(1000, 5000000), reset, e->peer, 0);
        } else {
            end_close(e);
        }
    }
    if (p->daemon) {
        listeners[p->node] = NULL;
    }
}

/* ---- Client sockets ------------------------------------------------------------------ */

void net_listen(struct proc *p, uv_pipe_t *listener)
{
    listeners[p->node] = listener;
}

static void incoming(void *arg, uint64_t number)
{
    struct end *e = arg;

    (void)number;
    if (listeners[e->proc->node] == NULL) {
        end_close(e);
    } else {
        uv_incoming(listeners[e->proc->node], e);
    }
}

int net_connect_client(int node, struct end **out)
{
    struct end *theirs;

    if (nodes[node].daemon == NULL || listeners[node] == NULL) {
        return -1;
    }
    net_pair(sim.cur, nodes[node].daemon, out, &theirs);
    at(nodes[node].daemon, rnd_between(5, 60), incoming, theirs, 0);
    return 0;
}

/* ---- Peer links ------------------------------------------------------------------------ */

int transport_init(struct transport *t, uv_loop_t *loop, uint32_t id,
                   const char *cluster, uint64_t identity, const char *address,
                   const char *listen, const struct transport_hooks *hooks)
{
    (void)listen;
    memset(t, 0, sizeof *t);
    t->loop = loop;
    t->id = id;
    t->cluster = handshake_cluster(cluster);
    t->identity = identity;
    t->hooks = *hooks;
    snprintf(t->address, sizeof t->address, "%s", address);
    return FLO_OK;
}

void transport_name_trouble(const struct transport *t, const char *address, char *text, size_t size)
{
    (void)t, (void)address;
    memset(text, 0, size);
}

int transport_bind(struct transport *t)
{
    nodes[t->id - 1].listens = true;
    return FLO_OK;
}

struct handshake
{
    struct transport_connect *req;
    struct proc *from;
    struct transport *t; /* of who connects */
    uint64_t identity;   /* of who connects, then of who answers */
    int to;
    bool is_probe, done;
    struct end *end; /* of who connects */
};

static void connect_failed(void *arg, uint64_t number)
{
    struct handshake *h = arg;

    if (!h->done) {
        h->done = true;
        h->req->cb(h->req, NULL, (int)number);
    }
}

/* Back at the connecting node. */
static void connect_done(void *arg, uint64_t number)
{
    struct handshake *h = arg;
    int rc;

    (void)number;
    if (h->done) {
        end_close(h->end);
        return;
    }
    h->done = true;
    rc = h->t->hooks.check_identity(h->t->hooks.data, (uint32_t)h->to + 1,
                                    h->identity);
    h->req->identity = h->identity;
    h->req->version = WIRE_VERSION;
    if (rc == FLO_OK) {
        h->req->cb(h->req, channel_new((uv_stream_t *)uv_stream_of(h->from, h->end)), FLO_OK);
    } else {
        end_close(h->end);
        h->req->cb(h->req, NULL, rc);
    }
}

/* What `t` answers to the caller, as transport_connect.c and transport_accept.c arrive at it. */
static int judge(const struct transport *t, const struct transport *caller)
{
    const struct hello hello = {.sender = caller->id, .identity = caller->identity};
    uint8_t record[PRESENTED_BYTES];
    int rc = t->hooks.check_identity(t->hooks.data, caller->id, caller->identity);

    if (rc == FLO_OK || caller->hooks.knows_identity(caller->hooks.data, t->id, t->identity) != FLO_OK ||
        !caller->hooks.present(caller->hooks.data, record)) {
        return rc;
    }
    rc = t->hooks.presented(t->hooks.data, &hello, record);
    rc = rc != FLO_OK ? rc : t->hooks.check_identity(t->hooks.data, caller->id, caller->identity);
    sim.counters[COUNT_record_presented] += rc == FLO_OK;
    return rc;
}

/* The message of a daemon that has ended came over an older stream, so only the guard judges it. */
bool net_admits(int from, int to, uint64_t identity)
{
    const struct transport *t = nodes[to].node->transport;
    const struct transport *caller = nodes[from].listens ? nodes[from].node->transport : NULL;

    return caller == NULL || caller->identity != identity ||
           (judge(t, caller) == FLO_OK &&
            caller->hooks.knows_identity(caller->hooks.data, t->id, t->identity) != FLO_IDENTITY);
}

static void probe_done(void *arg, uint64_t identity)
{
    struct handshake *h = arg;

    if (!h->done) {
        h->req->identity = identity;
        connect_failed(h, FLO_OK); /* without a channel */
    }
}

/* At the node that listens. */
static void connect_accept(void *arg, uint64_t number)
{
    struct handshake *h = arg;
    struct transport *t = nodes[h->to].node->transport;
    struct end *theirs;
    int rc = judge(t, h->t);

    (void)number;
    if (!h->from->alive) {
        return;
    }
    if (rc != FLO_OK) {
        at(h->from, 200, connect_failed, h, (uint64_t)rc);
        return;
    }
    if (h->is_probe) {
        at(h->from, 200, probe_done, h, t->identity);
        return;
    }
    net_pair(h->from, nodes[h->to].daemon, &h->end, &theirs);
    h->identity = t->identity;
    at(h->from, rnd_between(50, 400) + sick_link_us(h->to, h->from->node, ANSWER_BYTES),
       connect_done, h, 0);
    t->hooks.peer_accepted(t->hooks.data, h->t->id,
                           channel_new((uv_stream_t *)uv_stream_of(nodes[h->to].daemon, theirs)),
                           WIRE_VERSION);
}

static void connect_try(void *arg, uint64_t number)
{
    struct handshake *h = arg;
    int from = (int)h->t->id - 1;

    (void)number;
    if (nodes[h->to].daemon == NULL || net_cut(from, h->to) ||
        net_cut(h->to, from) || nodes[h->to].daemon->stopped_until > sim.now) {
        at(h->from, rnd_between(1000, 500000), connect_failed, h, FLO_IO);
    } else {
        at(nodes[h->to].daemon, rnd_between(50, 400) + sick_link_us(from, h->to, HELLO_BYTES),
           connect_accept, h, 0);
    }
}

int transport_connect(struct transport *t, struct transport_connect *req,
                      uint32_t id, const char *address)
{
    struct handshake *h = calloc(1, sizeof *h);

    (void)address;
    h->req = req;
    h->t = t;
    h->from = t->loop->data;
    h->identity = t->identity;
    h->to = (int)id - 1;
    h->is_probe = req->kind == HANDSHAKE_PROBE;
    at(h->from, rnd_between(100, 800), connect_try, h, 0);
    at(h->from, HANDSHAKE_US, connect_failed, h, FLO_TIMEOUT);
    return FLO_OK;
}
