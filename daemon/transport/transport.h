/* The one TCP port between nodes, and the one place where a connection becomes
 * trusted.
 *
 * With certificates (daemon/base/credentials.h) a connection begins with TLS, and
 * all that follows is inside of it. A node without them is spoken to openly, unless
 * this one is "tls-only".
 *
 * raft's streams, the peer links and the guest links come in on the same port;
 * the handshake tells them apart.
 *
 * Who connects sends a hello of 128 bytes, the other side answers with 16
 * (handshake.h); on an error the connection is closed after it, and both sides
 * log one line that names the reason.
 *
 * Limits: a handshake must be complete within 5 s; at most 64 connections may
 * be in their handshake at once, and 100 a second may begin TLS. These budgets
 * and the log are shared among addresses (daemon/base/fair.h). TCP_NODELAY and
 * keepalive are set on every connection, and TCP_USER_TIMEOUT on all but peer links. */
#ifndef FLOTILLA_TRANSPORT_H
#define FLOTILLA_TRANSPORT_H

#include <stdint.h>
#include <uv.h>

#include "lib/wire/address.h"
#include "lib/wire/handshake.h"
#include "lib/wire/wire.h"
#include "daemon/base/channel.h"
#include "lib/trust/signature.h"

#define TRANSPORT_COPY_RETRY_MS 1000 /* after FLO_DUPLICATE: each attempt costs the original a handshake */
#define TRANSPORT_ANYBODY 0 /* as the id of a probe: any member may answer it */

struct credentials;
struct transport;

/* What other users of this machine than root and the daemon's may be, without encryption. Unless
 * they may be anything, they are told no identity, and must know the one that they claim. */
enum other_users {
    OTHERS_ARE_GUESTS,
    OTHERS_ARE_MEMBERS, /* too: a tunnel, or a daemon of another user */
    OTHERS_ARE_ANYTHING
};

/* The databases that a guest may use; zeroed: all. */
struct guest_scope
{
    char database[ADDRESS_BYTES]; /* secure_database_tag of the one that its key opens */
    bool of_group;                  /* those that the directory's group may write */
};

struct transport_hooks
{
    void *data;
    /* May this node take part under this number with this directory identity?
     * Called for both directions. FLO_OK; FLO_BUSY: not yet; FLO_IDENTITY. */
    int (*check_identity)(void *data, uint32_t id, uint64_t identity);
    /* The same for another user, of whom nothing is remembered: FLO_BUSY while the node's
     * identity is not known. NULL: it never is. */
    int (*knows_identity)(void *data, uint32_t id, uint64_t identity);
    /* Has the other side of this channel shown more than a removed machine could? NULL: it need not. */
    bool (*trusts)(void *data, uint32_t id, const struct channel *ch);
    /* Who comes in says this of itself; nothing is proven yet. May be NULL. */
    void (*heard_of)(void *data, const struct hello *hello);
    /* Writes what this node presents to a member that has refused it. False, or NULL: it has nothing. */
    bool (*present)(void *data, uint8_t record[PRESENTED_BYTES]);
    /* A caller presents that. FLO_OK: check_identity decides; FLO_BUSY: not yet. May be NULL. */
    int (*presented)(void *data, const struct hello *hello, const uint8_t record[PRESENTED_BYTES]);
    /* Is an identity remembered for that node? May be NULL. */
    bool (*has_met)(void *data, uint32_t id);
    /* Are both this node and that one at different addresses than the log says? May be NULL. */
    bool (*are_relocated)(void *data, uint32_t id);
    /* A peer link came in, which speaks that version of lib/wire/wire.h. The channel
     * is now the callee's. */
    void (*peer_accepted)(void *data, uint32_t id, struct channel *channel,
                          uint16_t version);
    /* A guest link (client_links.h) from a client of that node's directory, which
     * check_identity knows: FLO_OK, or FLO_BUSY: too many. NULL: none is
     * taken. */
    int (*check_guest)(void *data, uint32_t id);
    void (*guest_accepted)(void *data, uint32_t id, struct channel *channel,
                           uint16_t version, const struct guest_scope *scope);
    /* For counting: the transport logs it. May be NULL. */
    void (*guest_refused)(void *data, uint32_t id, int rc);
    /* Where to look for a node, attempt after attempt; NULL: it is no member. */
    const char *(*address_of)(void *data, uint32_t id, unsigned attempt);
    /* It was there, and is who it should be. May be NULL. */
    void (*reached)(void *data, uint32_t id, const char *address);
    /* It has answered, also to a call back, at this IP address of a name; "": it was no name. May be NULL. */
    void (*resolved)(void *data, uint32_t id, const char *ip);
    /* A call back has found the caller there. has_moved: it is let in at an address from its own log. May be NULL. */
    void (*found)(void *data, uint32_t id, const char *address, bool has_moved);
    /* That node does not accept this directory (FLO_IDENTITY). Or it has called back, and reached another
     * daemon with this identity (FLO_DUPLICATE), or none (FLO_NOTFOUND). Or its release is too old
     * (FLO_VERSION), whichever side called. May be NULL. */
    void (*refused)(void *data, uint32_t id, int rc);
};

struct transport
{
    struct transport_hooks hooks;
    uv_loop_t *loop;
    uint32_t id;
    uint64_t cluster; /* hash of its name */
    uint64_t identity;
    char address[96];  /* what we tell others */
    /* These three are for transport_callback.c. */
    uint64_t run;            /* a random number of this process; 0: it is not called back */
    char logged_address[96]; /* told to members instead of `address`, unless it is "" */
    bool is_out_of_touch;    /* members may have moved without this node hearing of it */
    const struct credentials *credentials; /* NULL: never encrypted */
    enum other_users other_users;
    const char *http; /* where HTTP is, for who mistakes this port for it; NULL: not told */
    char hidden[ADDRESS_WHY_BYTES]; /* why one of this node's ports is on loopback, although not set so; else "" */
    bool is_cut_off;                /* that matters, because another member is not on loopback */
    char errmsg[384];
    unsigned handshake_ms; /* 5000, for either side; tests lower it */
    struct transport_impl *impl;
};

/* cluster, address and listen are copied. Ignores SIGPIPE from then on. address
 * is what others are told. FLO_NOMEM, FLO_INVALID (an address that is too
 * long). */
int transport_init(struct transport *t, uv_loop_t *loop, uint32_t id,
                   const char *cluster, uint64_t identity, const char *address,
                   const char *listen, const struct transport_hooks *hooks);

/* Bind and listen at once, so that a port in use is found before anything else
 * started. FLO_IO with errmsg ("127.0.0.1:7001: address already in use").
 * Raft streams that come before transport_take_raft are refused. */
int transport_bind(struct transport *t);

/* Raft's streams that come in go to cb, and are its own; who sends: "NUMBER IDENTITY". */
typedef void (*transport_raft_cb)(void *data, uint32_t id, const char *sender,
                                  struct channel *channel);
void transport_take_raft(struct transport *t, transport_raft_cb cb, void *data);

/* Connect. cb gets a channel (its own from then on) and FLO_OK, or NULL and an error: FLO_NOTFOUND (no such host), FLO_IO (could not
 * connect, or closed), FLO_TIMEOUT, FLO_PROTOCOL, FLO_VERSION, FLO_IDENTITY,
 * FLO_OPENLY, FLO_BUSY (not ready yet). The request lives until cb, which is never called
 * from within transport_connect; transport_close cancels it with FLO_SHUTDOWN.
 * Returns FLO_OK, or without cb FLO_INVALID, FLO_IO, FLO_NOMEM or
 * FLO_SHUTDOWN. */
struct transport_connect
{
    void *data;
    /* enum handshake_kind. 0: a peer link; HANDSHAKE_RAFT: one that only we write to;
     * HANDSHAKE_PROBE: only ask who is there, whoever it is: no channel;
     * HANDSHAKE_CALLBACK: the same, and FLO_OK only if it is the process `run` */
    int kind;
    uint64_t run;
    uint64_t identity; /* out: of who answered */
    char key[NODE_KEY_BYTES]; /* out: its node key, or "" */
    uint16_t version;  /* out: the version to speak */
    char why[256];     /* out: what the system says about an error; or "" */
    void (*cb)(struct transport_connect *req, struct channel *channel, int status);
};
int transport_connect(struct transport *t, struct transport_connect *req,
                      uint32_t id, const char *address);

/* If DNS fails or is slow for that address, says so in text; else leaves text alone. */
void transport_name_trouble(const struct transport *t, const char *address, char *text, size_t size);

/* cb on the loop, later, or at once when it is closed already. Idempotent. */
void transport_close(struct transport *t, void (*cb)(void *data), void *data);

#endif
