/* What the parts of the transport share:
 *
 *   transport.c          the port: listen, close
 *   transport_conn.c     the life of a connection in its handshake
 *   transport_accept.c   connections that come in: judged and answered
 *   transport_callback.c is the caller the member, or a copy of it?
 *   transport_connect.c  connections that go out: name, address, hello, answer
 *   transport_names.c    the addresses of names
 *   transport_notes.c    what is remembered about others
 *   tls.c, guest_seal.c  what encrypts them
 *   lib/wire/handshake.c     the bytes
 *
 * Ownership: a conn owns its channel until it is handed over. It is freed
 * when its handles are closed (refs == 0);
 * the impl when the last of them is gone. Requests' callbacks are called
 * exactly once and never from within the call that made them. */
#ifndef FLOTILLA_TRANSPORT_IMPL_H
#define FLOTILLA_TRANSPORT_IMPL_H

#include <netdb.h>

#include "lib/wire/handshake.h"
#include "lib/wire/secure.h"
#include "daemon/base/credentials.h"
#include "daemon/base/fair.h"
#include "daemon/base/settings/settings.h"
#include "daemon/transport/tls.h"
#include "daemon/transport/transport.h"
#include "daemon/transport/transport_notes.h"

#define LISTENERS_MAX 4
#define NAMES_MAX 32
#define NAME_ADDRESSES_MAX 16

struct address_list
{
    unsigned n;
    struct sockaddr_in6 of[NAME_ADDRESSES_MAX]; /* or IPv4 */
};

struct name
{
    struct transport_impl *impl;
    char address[ADDRESS_MAX + 1]; /* host:port */
    uv_getaddrinfo_t lookup;
    bool is_pending;
    uint64_t asked_at;         /* uv_now() */
    int error;                 /* libuv's, of the last lookup */
    struct address_list known; /* from the last lookup that succeeded */
};

struct transport_impl
{
    struct transport *t;
    char listen[ADDRESS_MAX + 1];
    uv_tcp_t *listeners[LISTENERS_MAX]; /* owned */
    unsigned n_listeners;
    transport_raft_cb raft_cb; /* NULL until raft takes them */
    void *raft_data;
    struct conn *conns;          /* all that are not freed yet */
    struct fair_seats incoming;  /* in their handshake */
    struct fair_rate tls_rate;   /* of those that begin with TLS */
    struct fair_rate guest_rate; /* of guests that encrypt */
    struct notes notes;
    struct name names[NAMES_MAX];
    unsigned refs; /* conns, listeners, lookups, and the closing timer */
    uv_timer_t closing_timer;
    bool closing;
    void (*close_cb)(void *data);
    void *close_data;
};

struct user_question
{
    uv_work_t work;
    struct sockaddr_storage from, to;
    bool is_ours; /* the answer */
};

#define KNOWN_ADDRESSES 3 /* hooks.address_of repeats itself after that many attempts; the last gives the log's */

struct callback
{
    struct transport_connect calls[KNOWN_ADDRESSES + 1]; /* first to the log's address, last to the hello's */
    char addresses[KNOWN_ADDRESSES + 1][ADDRESS_BYTES];  /* "": no such call */
    unsigned n_pending;
    bool has_met_another, is_found, has_moved;
};

struct conn
{
    struct transport_impl *impl;
    struct conn *prev, *next;
    unsigned refs; /* open handles, the question and the calls back */
    bool incoming;
    bool finished; /* handed over or failed; only cleaning up is left */
    enum handshake_kind kind;
    uint32_t peer;  /* outgoing: whom we connect to */
    struct channel *channel; /* owned; NULL after it was handed over */
    struct tls *tls;         /* the channel's; NULL: it does not speak TLS */
    uv_timer_t deadline;
    size_t n_read, n_wanted;
    void (*complete)(struct conn *conn); /* called when so much has come */
    uint8_t bytes[HELLO_BYTES + SECURE_PROOF_BYTES + PRESENTED_BYTES]; /* a hello, and either of these */
    char address[ADDRESS_MAX + 1]; /* of the other side; incoming: without a port */
    /* incoming only */
    struct fair_seat seat;
    struct source source;
    struct hello hello;
    bool has_key;       /* a guest that has shown the key of the directory that it names */
    struct user_question question;
    struct callback callback;
    bool asking;
    bool is_ours;       /* the kernel says that it is root's, or the daemon's user's */
    unsigned n_ignored; /* HTTP: reads since the answer */
    /* outgoing only */
    bool openly; /* the other side does not speak TLS */
    bool presents; /* this is the second attempt, with the record that is behind the hello in `bytes` */
    int status; /* enum flo_error, for the request */
    const struct name *name; /* whose lookup it waits for; or NULL */
    struct address_list addresses;
    unsigned n_tried;
    bool has_old_addresses;
    uv_connect_t connect;
    struct transport_connect *req; /* NULL once called */
};

/* ---- transport.c ---- */

/* A conn or a handle is gone. */
void transport_unref(struct transport_impl *impl);

/* ---- transport_conn.c ---- */

struct conn *conn_new(struct transport_impl *impl, bool incoming);
void conn_unref(struct conn *conn);
int conn_open_channel(struct conn *conn);
void conn_close_channel(struct conn *conn);

/* Failures only cost latency or a slower detection, so they are ignored. */
void conn_set_options(const struct channel *ch);

void conn_start_deadline(struct conn *conn);

/* Encrypt what comes from now on; peer: as tls_new. FLO_NOMEM. */
int conn_begin_tls(struct conn *conn, uint32_t peer);

/* Read until n bytes are there, with what is there already, and not one more; then call
 * complete. */
void conn_read(struct conn *conn, size_t n, void (*complete)(struct conn *conn));

#define UNTRUSTED "it lacks the key that the cluster has recorded for that node, as a removed machine would"
bool conn_is_trusted(const struct conn *conn, uint32_t id);

/* The handshake is over; start cleaning up. */
void conn_finish(struct conn *conn, int status);

/* Take the channel out of a finished handshake. */
struct channel *conn_release(struct conn *conn);

/* Tell whoever asked for an outgoing connection; exactly once. */
void conn_report(struct conn *conn, struct channel *channel);

/* ---- transport_user.c ---- */

/* Set is_ours, then call complete, unless the conn has finished meanwhile. */
void conn_find_user(struct conn *conn, void (*complete)(struct conn *conn));

/* ---- transport_callback.c ---- */

bool conn_needs_callback(const struct conn *conn);

/* Ends with conn_called_back, also if the conn has finished meanwhile. */
void conn_call_back(struct conn *conn);

/* ---- transport_accept.c ---- */

/* FLO_OK, FLO_DUPLICATE or FLO_NOTFOUND, as for hooks.refused. */
void conn_called_back(struct conn *conn, int rc);

void transport_on_connection(uv_stream_t *listener, int status);

/* It begins with TLS. */
void conn_incoming_tls(struct conn *conn);

/* It begins with an HTTP request. */
bool conn_is_http(const struct conn *conn);
void conn_incoming_http(struct conn *conn);

/* The other side ended it, or is none that TLS lets in. */
void conn_incoming_ended(struct conn *conn);

/* May a line about it be logged now? what: as for fair_log_allows. */
bool conn_may_log(const struct conn *conn, const char *what);

/* ---- transport_connect.c ---- */

void conn_outgoing_ended(struct conn *conn);
void conn_try_addresses(struct conn *conn);

/* ---- transport_names.c ---- */

/* Ends later, with conn_try_addresses or conn_finish; or at once with FLO_IO. */
int conn_look_up(struct conn *conn, const char *host, const char *port);
void transport_cancel_lookups(struct transport_impl *impl);

#endif
