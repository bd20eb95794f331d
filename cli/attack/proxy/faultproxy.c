/* A proxy between real nodes that injures their connections on command.
 *
 *     flotilla-faultproxy CONTROL SEED 1=PORT:REAL 2=PORT:REAL …
 *     flotilla-faultproxy --stay DIR SEED 1=PORT:REAL 2=PORT:REAL …
 *
 * The first form is what tests run, the second `flotilla cluster start
 * --proxied`: in the directory DIR, with the control socket DIR/proxy.sock.
 *
 * For each node it listens on PORT, where --members sends the others, and
 * forwards to REAL, where the node's --listen is; all on 127.0.0.1. Who
 * connects is read from the handshake (128 bytes, drawn where the daemon parses
 * it: "FLOH" at 0, the sender's number at 8), or, if that is encrypted, from the server
 * name in TLS's first message ("node2.flotilla"), so each connection belongs to a
 * pair of nodes and each of its two directions to a link A>B. Prints "ready"
 * when it listens. Ends on SIGTERM, and without --stay when its standard input
 * closes: it outlives no test.
 *
 * CONTROL is a unix socket. One command per line, one line of answer: "ok",
 * "error: …", or JSON. A and B are node numbers.
 *
 *   cut A B             nothing passes between A and B. Connections stay open;
 *                       new ones are accepted, as the kernel does, and get no
 *                       answer
 *   cut-one-way A B     what A sends to B vanishes; B to A flows
 *   half-open A B       A lost its connections with B without telling: A's ends
 *                       are reset, B's stay open and silent; new ones as in cut
 *   reset A B           reset the connections between them, once
 *   refuse A B          new connections between them are reset
 *   latency A B MS [J]  both directions are late by MS ± J (in order)
 *   slow A B N          both directions carry N bytes a second each
 *   heal [A B]          take back all rules, or those of one pair
 *   stats               hits per link, as JSON; hit_names below
 *
 * Rules add up; a later one for the same link and fault replaces the earlier.
 * A vanishing byte (cut-one-way, half-open) wins over a held one (cut).
 *
 * FAULT MODEL. TCP promises a stream without gaps, so no fault may make one:
 *
 *  - cut holds. A real partition loses packets, and TCP sends them again: after
 *    it ends, a connection that both sides kept goes on and delivers what is
 *    old by then. So here: nothing is lost, and after heal the bytes arrive.
 *  - cut-one-way and half-open lose. A connection that lost a byte, or an end,
 *    is marked and delivers nothing more in that direction; on heal it is
 *    reset on both sides. It never goes on behind a gap.
 *  - An end (FIN or RST) is a packet like others: held, late or lost as they
 *    are. A connection that was never forwarded and whose maker is gone is
 *    forgotten.
 *
 * What is not like a network: the kernel here acknowledges what a daemon sends
 * until the buffers are full, so TCP_USER_TIMEOUT and keepalive never fire;
 * what the receiving kernel already has is delivered after a cut.
 *
 * Bounds: 256 KiB wait per direction, then the sender is not read; 512
 * connections, more are closed; a handshake has 5 s; a command 127 bytes. */
#include "cli/attack/proxy/faultproxy.h"

#include <arpa/inet.h>
#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define CONTROL "proxy.sock"

uv_loop_t *loop;
struct node nodes[NODES_MAX + 1];
struct link links[NODES_MAX + 1][NODES_MAX + 1];
struct conn *conns;
unsigned n_conns;
uint64_t strangers, turned_away;
static uv_pipe_t control_listener;
static uint64_t random_state;

uint64_t now_us(void)
{
    return uv_hrtime() / 1000;
}

/* xorshift64: the jitter has to be repeatable, not good. */
uint64_t random_next(void)
{
    random_state ^= random_state << 13;
    random_state ^= random_state >> 7;
    random_state ^= random_state << 17;
    return random_state;
}

void must(int rc, const char *what)
{
    if (rc != 0) {
        fprintf(stderr, "faultproxy: %s: %s\n", what, uv_strerror(rc));
        exit(1);
    }
}

void *must_alloc(size_t n)
{
    void *p = calloc(1, n);

    if (p == NULL) {
        must(UV_ENOMEM, "memory");
    }
    return p;
}

void hit(struct link *l, enum hit what, uint64_t n)
{
    l->hits[what] += n;
}

/* ---- Start and end ------------------------------------------------------- */

static void close_any(uv_handle_t *handle, void *unused)
{
    (void)unused;
    if (!uv_is_closing(handle)) {
        uv_close(handle, handle->type == UV_NAMED_PIPE && handle->data != NULL
                             ? on_control_closed : NULL);
    }
}

/* A connection is closed by conn_close, the rest here. */
static void stop(void)
{
    while (conns != NULL) {
        conn_close(conns, true);
    }
    uv_walk(loop, close_any, NULL);
}

static void on_signal(uv_signal_t *handle, int number)
{
    (void)handle;
    (void)number;
    stop();
}

static void on_stdin(uv_stream_t *stream, ssize_t n, const uv_buf_t *buf)
{
    (void)buf;
    if (n < 0) {
        uv_read_stop(stream);
        stop();
    }
}

static void parse_node(const char *text)
{
    struct node node = {.used = true};
    char rest;

    if (sscanf(text, "%1u=%5u:%5u%c", &node.number, &node.port, &node.real,
               &rest) != 3 || node.number == 0 || node.port - 1 > 65534 ||
        node.real - 1 > 65534 || nodes[node.number].used) {
        fprintf(stderr, "faultproxy: %s is not NODE=PORT:REAL\n", text);
        exit(2);
    }
    nodes[node.number] = node;
}

static void listen_for(struct node *node)
{
    struct sockaddr_in a;
    char what[32];

    snprintf(what, sizeof what, "127.0.0.1:%u", node->port);
    uv_ip4_addr("127.0.0.1", (int)node->port, &a);
    must(uv_tcp_init(loop, &node->listener), what);
    node->listener.data = node;
    must(uv_tcp_bind(&node->listener, (struct sockaddr *)&a, 0), what);
    must(uv_listen((uv_stream_t *)&node->listener, 128, on_connection), what);
}

static void listen_control(const char *path)
{
    must(uv_pipe_init(loop, &control_listener, 0), path);
    must(uv_pipe_bind(&control_listener, path), path);
    must(uv_listen((uv_stream_t *)&control_listener, 8, on_control), path);
}

/* --stay: a socket that a killed one has left there is in the way. */
static const char *stay_in(const char *dir)
{
    if (chdir(dir) != 0 || (unlink(CONTROL) != 0 && errno != ENOENT)) {
        fprintf(stderr, "faultproxy: %s: %s\n", dir, strerror(errno));
        exit(2);
    }
    return CONTROL;
}

static void end_with_stdin(void)
{
    static uv_pipe_t in;

    must(uv_pipe_init(loop, &in, 0), "standard input");
    must(uv_pipe_open(&in, 0), "standard input");
    must(uv_read_start((uv_stream_t *)&in, on_alloc, on_stdin),
         "standard input");
}

int main(int argc, char **argv)
{
    static uv_signal_t term;
    bool stays = argc > 1 && strcmp(argv[1], "--stay") == 0;
    int first = stays ? 2 : 1;

    if (argc < first + 4) {
        fprintf(stderr, "usage: flotilla-faultproxy CONTROL SEED "
                        "NODE=PORT:REAL …\n"
                        "       flotilla-faultproxy --stay DIR SEED "
                        "NODE=PORT:REAL …\n");
        return 2;
    }
    signal(SIGPIPE, SIG_IGN); /* a write to who is gone fails, no more */
    loop = uv_default_loop();
    random_state = strtoull(argv[first + 1], NULL, 10) | 1; /* never 0 */
    for (int i = first + 2; i < argc; i++) {
        parse_node(argv[i]);
    }
    for (unsigned i = 1; i <= NODES_MAX; i++) {
        if (nodes[i].used) {
            listen_for(&nodes[i]);
        }
    }
    listen_control(stays ? stay_in(argv[first]) : argv[first]);
    uv_signal_init(loop, &term);
    uv_signal_start(&term, on_signal, SIGTERM);
    if (!stays) {
        end_with_stdin();
    }
    puts("ready");
    fflush(stdout);
    uv_run(loop, UV_RUN_DEFAULT);
    return uv_loop_close(loop) == 0 ? 0 : 1;
}
