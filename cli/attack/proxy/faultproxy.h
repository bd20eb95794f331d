/* What the parts of the proxy share; faultproxy.c says what it does.
 *
 *   faultproxy.c   start and end
 *   connect.c      a connection begins: whose is it?
 *   flow.c         what passes it, and what the rules do to that; its end
 *   commands.c     the control socket */
#ifndef FLOTILLA_FAULTPROXY_H
#define FLOTILLA_FAULTPROXY_H

#include <stddef.h>
#include <stdint.h>
#include <uv.h>

#define NODES_MAX 9
#define HELLO_BYTES 128
#define FIRST_BYTES_MAX 4096 /* of a connection that begins with TLS */
#define US_PER_MS 1000ull

/* What is counted per link; every fault counts where it really hit. */
enum hit {
    CONNECTIONS, BYTES, HELD_CONNECTIONS, HELD_BYTES, DROPPED_CONNECTIONS,
    DROPPED_BYTES, HALF_OPEN_CONNECTIONS, HALF_OPEN_BYTES, RESET_CONNECTIONS,
    REFUSED_CONNECTIONS, DELAYED_BYTES, SLOWED_BYTES, RESET_BY_HEAL,
    UNREACHABLE, N_HITS
};

/* One direction between two nodes: its rules and its counts. */
struct link
{
    bool hold, drop, refuse;
    uint64_t latency_us, jitter_us, bytes_per_s;
    uint64_t free_at; /* slow: when what was taken so far has passed */
    uint64_t hits[N_HITS];
};

struct chunk
{
    struct chunk *next;
    uint64_t due; /* µs */
    size_t n;
    char data[];
};

/* One direction of a connection. */
struct flow
{
    struct conn *conn;
    int from; /* the end that is read */
    struct link *link;
    struct chunk *head, *tail; /* owned; the head may be in a write */
    size_t queued;             /* bytes of them, their heads included */
    uint64_t last_due;
    bool writing;
    bool eof;       /* the end has come… */
    bool eof_reset; /* …as a reset */
    bool ended;     /* …and was delivered, or vanished */
    uv_timer_t timer;
    uv_write_t write;
    uv_shutdown_t shutdown;
};

/* end 0 is who connected, end 1 the node that was wanted; flow i is read from
 * end i and written to the other. */
struct conn
{
    struct conn *prev, *next;
    unsigned node[2];
    uv_tcp_t end[2];
    bool end_closed[2];
    struct flow flow[2];
    char hello[FIRST_BYTES_MAX];
    size_t n_hello, hello_wanted;
    bool known; /* the hello is complete */
    bool connecting, connected; /* to the real node */
    bool severed; /* half-open: one end is gone, the other was not told */
    bool lossy;   /* must not go on after heal */
    bool closing;
    unsigned refs; /* open handles */
    uv_connect_t connect;
};

struct node
{
    bool used;
    unsigned number, port, real;
    uv_tcp_t listener;
};

extern uv_loop_t *loop;
extern struct node nodes[NODES_MAX + 1];                /* by number */
extern struct link links[NODES_MAX + 1][NODES_MAX + 1]; /* from, to */
extern struct conn *conns;
extern unsigned n_conns;
extern uint64_t strangers, turned_away;

/* ---- faultproxy.c -------------------------------------------------------- */

uint64_t now_us(void);
uint64_t random_next(void); /* repeatable, for the jitter */
void must(int rc, const char *what); /* ends the program */
void *must_alloc(size_t n);
void hit(struct link *l, enum hit what, uint64_t n);

/* ---- flow.c -------------------------------------------------------------- */

/* reset: the other side sees an RST, not an end. */
void end_close(struct conn *c, int i, bool reset);
void conn_close(struct conn *c, bool reset);
/* Bytes that have arrived: when they go on is for the rules to say. */
void take(struct flow *f, const char *data, size_t n);
void on_alloc(uv_handle_t *handle, size_t suggested, uv_buf_t *buf);
void read_again(struct flow *f);
void pump(struct flow *f); /* deliver what is due */

/* ---- connect.c ----------------------------------------------------------- */

void connect_real(struct conn *c);
void on_connection(uv_stream_t *listener, int status);

/* ---- commands.c ---------------------------------------------------------- */

void on_control_closed(uv_handle_t *handle);
void on_control(uv_stream_t *listener, int status);

#endif
