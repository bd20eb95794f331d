/* A connection begins: its hello says whose it is. */
#include "cli/attack/proxy/faultproxy.h"

#include <arpa/inet.h>
#include <string.h>

#define CONNS_MAX 512
#define HELLO_MS 5000

/* ---- The beginning of a connection --------------------------------------- */

static void on_connected(uv_connect_t *req, int status)
{
    struct conn *c = req->data;

    if (c->closing) {
        return;
    }
    c->connecting = false;
    if (status != 0 || c->end_closed[1]) {
        hit(c->flow[0].link, UNREACHABLE, 1);
        conn_close(c, true);
        return;
    }
    c->connected = true;
    uv_tcp_nodelay(&c->end[1], 1);
    read_again(&c->flow[1]);
    pump(&c->flow[0]);
}

void connect_real(struct conn *c)
{
    struct sockaddr_in a;

    uv_ip4_addr("127.0.0.1", (int)nodes[c->node[1]].real, &a);
    c->connecting = true;
    c->connect.data = c;
    if (uv_tcp_connect(&c->connect, &c->end[1], (struct sockaddr *)&a,
                       on_connected) != 0) {
        hit(c->flow[0].link, UNREACHABLE, 1);
        conn_close(c, true);
    }
}

/* 0: of nobody that we know. */
static uint32_t sender(const struct conn *c)
{
    const uint8_t *p = (const uint8_t *)c->hello;
    const char *name;

    if (memcmp(p, "FLOH", 4) == 0) {
        return p[8] | (uint32_t)p[9] << 8 | (uint32_t)p[10] << 16 |
               (uint32_t)p[11] << 24;
    }
    name = memmem(c->hello, c->n_hello, ".flotilla", 9);
    return name != NULL && name - c->hello > 5 && memcmp(name - 5, "node", 4) == 0
               ? (uint32_t)(name[-1] - '0')
               : 0;
}

/* The hello is complete: whose connection is it? */
static void introduce(struct conn *c)
{
    uint32_t from = sender(c);
    unsigned to = c->node[1];
    struct link *l;

    if (from == 0 || from > NODES_MAX || !nodes[from].used || from == to) {
        strangers++;
        conn_close(c, true);
        return;
    }
    c->known = true;
    c->node[0] = from;
    c->flow[0].link = l = &links[from][to];
    c->flow[1].link = &links[to][from];
    hit(l, CONNECTIONS, 1);
    if (l->refuse) {
        hit(l, REFUSED_CONNECTIONS, 1);
        conn_close(c, true);
        return;
    }
    hit(l, HELD_CONNECTIONS, l->hold);
    hit(l, DROPPED_CONNECTIONS, l->drop);
    take(&c->flow[0], c->hello, c->n_hello);
    read_again(&c->flow[0]);
}

static void on_hello_alloc(uv_handle_t *handle, size_t suggested, uv_buf_t *buf)
{
    struct conn *c = handle->data;

    (void)suggested;
    *buf = uv_buf_init(c->hello + c->n_hello,
                       (unsigned)(c->hello_wanted - c->n_hello));
}

/* A record of TLS has its length in the two bytes at 3. */
static size_t first_message(const struct conn *c)
{
    const uint8_t *p = (const uint8_t *)c->hello;
    size_t n = 5 + (size_t)(p[3] << 8 | p[4]);

    return p[0] != 0x16 ? HELLO_BYTES : n < FIRST_BYTES_MAX ? n : FIRST_BYTES_MAX;
}

static void on_hello(uv_stream_t *stream, ssize_t n, const uv_buf_t *buf)
{
    struct conn *c = stream->data;

    (void)buf;
    if (n < 0) {
        strangers++;
        conn_close(c, true);
        return;
    }
    c->n_hello += (size_t)n;
    if (c->n_hello == HELLO_BYTES) {
        c->hello_wanted = first_message(c);
    }
    if (c->n_hello == c->hello_wanted) {
        uv_read_stop(stream);
        uv_timer_stop(&c->flow[0].timer);
        introduce(c);
    }
}

static void on_hello_late(uv_timer_t *timer)
{
    strangers++;
    conn_close(timer->data, true);
}

static struct conn *conn_new(unsigned to)
{
    struct conn *c = must_alloc(sizeof *c);

    c->node[1] = to;
    c->hello_wanted = HELLO_BYTES;
    for (int i = 0; i < 2; i++) {
        c->flow[i].conn = c;
        c->flow[i].from = i;
        must(uv_tcp_init(loop, &c->end[i]), "socket");
        uv_timer_init(loop, &c->flow[i].timer);
        c->end[i].data = c->flow[i].timer.data = c;
    }
    c->refs = 4;
    c->next = conns;
    if (c->next != NULL) {
        c->next->prev = c;
    }
    conns = c;
    n_conns++;
    return c;
}

void on_connection(uv_stream_t *listener, int status)
{
    const struct node *node = listener->data;
    struct conn *c;

    if (status != 0) {
        return; /* the maker gave up before it was accepted */
    }
    c = conn_new(node->number);
    if (uv_accept(listener, (uv_stream_t *)&c->end[0]) != 0 ||
        n_conns > CONNS_MAX) {
        turned_away++;
        conn_close(c, true);
        return;
    }
    uv_tcp_nodelay(&c->end[0], 1);
    uv_timer_start(&c->flow[0].timer, on_hello_late, HELLO_MS, 0);
    uv_read_start((uv_stream_t *)&c->end[0], on_hello_alloc, on_hello);
}
