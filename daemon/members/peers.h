/* The peer links: one framed connection to each other member, requests with
 * answers over it, and what each member last reported about itself.
 *
 * The member with the smaller number connects, the other accepts, so there is
 * one link per pair. One that has no link at all connects to smaller ones, too:
 * they may not know it (any more), and then it learns that it is refused. A link over which nothing came for PEER_SILENCE_MS is
 * closed (half-open connections end that way) and made anew.
 *
 * A request to this very node is delivered without a socket, so callers need
 * not know whether they are the leader. Loop thread only. */
#ifndef FLOTILLA_PEERS_H
#define FLOTILLA_PEERS_H

#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/position.h"
#include "daemon/base/link.h"
#include "daemon/base/settings/settings.h"
#include "daemon/status/health_rules.h"
#include "daemon/status/status.h"
#include "daemon/transport/transport.h"
#include "lib/trust/signature.h"

#define PEER_TICK_MS 100
#define PEER_IDLE_MS 500 /* between the reports of an idle node */
#define PEER_SILENCE_MS 3000
#define PEER_CONGESTED_MS 10000 /* the same, after peers_expect_congestion */
#define PEER_FAR_MS 1
#define PEER_FAR_TRIPS 8 /* fewer may be due to a busy machine */
/* least_far_ms may grow by this factor with each measurement, so that it follows a slower route
 * within seconds but hardly moves during a short delay. */
#define PEER_FAR_GROWTH 1.03
#define PEER_RETRY_MS 100
#define PEER_REFUSED_MS 5000 /* refused for what it is: ask less often */
#define PEER_OUT_MAX (96u << 20)
#define PEERS_MAX 32 /* other members, and those that were until lately */

struct node;

/* Whoever stands in for a node has a number from here; nodes have 16 bits. */
#define GUEST_FIRST (1u << 24)

static inline bool is_guest(uint32_t number)
{
    return number >= GUEST_FIRST;
}

struct peer_db
{
    char name[DB_NAME_MAX + 1];
    struct position position;
    enum db_health health;
    struct life life;
};

struct id_list
{
    unsigned n;
    uint8_t ids[PEERS_MAX][4]; /* as in a message */
};

/* HEALTH in lib/wire/wire.h. */
struct health_report
{
    bool is_known;
    bool disk_is_slow, disk_hangs, has_expired, wants_to_lead;
    uint8_t slow_links;
    struct blocker blocker;
    struct id_list linked, behind;
};

/* The STORED messages between this node and a member (early_commit.h). */
struct peer_early
{
    uint64_t awaits; /* the index that the member waits for, while this node leads */
    struct log_place told, heard;
    struct log_place owed; /* to be sent before the next message */
};

/* A voter's last PLEDGE to this node (daemon/leader/mandate.h). Times are node_clock(). */
struct peer_pledge
{
    uint64_t term, until;
    uint64_t free_at; /* from its pledges to earlier leaders */
};

/* How much of the log a member has had on its disk (rollback.c). */
struct peer_extent
{
    uint64_t identity, run;
    uint64_t durable_index;
    enum rollback rollback;
    uint64_t told_index, told_at; /* this node's own, as the member last heard it */
};

/* A member's last WITNESS on its present link (copied.h). */
struct witness
{
    bool is_known, is_copy;
    struct log_place end;
    struct id_list voters;
};

/* One other member. Everything below progress is as it last reported. */
struct peer
{
    struct node *node;
    uint32_t id;
    char address[ADDRESS_MAX + 1];
    bool gone; /* no member any more; the place is free once link is NULL */
    struct link *link; /* NULL while not connected */
    uint64_t linked_at; /* uv_now() */
    uint64_t congested_until; /* uv_now() */
    uint16_t version; /* of the protocol, on its last link; 0: there was none */
    struct life about; /* of the next message on its link */
    uint64_t too_old_until; /* uv_now(); it was refused for its release: standing.h */
    char program[STATUS_VERSION_BYTES]; /* its version, on its last link; "": not known */
    bool is_present, was_member; /* as the events last said: presence.h */
    int64_t last_seen_ms;        /* UTC, if it was present and is not; else 0 */
    bool connecting;
    bool is_attempt_outdated; /* the members have changed since `connect` began, so its refusal may be obsolete */
    bool brief; /* its last link ended before anything came over it */
    struct transport_connect connect;
    bool renew; /* its link, as soon as it is its turn */
    uint64_t retry_at; /* uv_now() */
    unsigned failures; /* since the last success */
    double latency_ms; /* < 0: not measured yet */
    uint64_t measured_at; /* uv_now(); while the way to the peer is clogged, its reports have no echo */
    unsigned n_far;    /* round trips in a row that took PEER_FAR_MS or more */
    double least_far_ms; /* the shortest of those round trips; see PEER_FAR_GROWTH */
    struct peer_early early;
    struct peer_pledge pledge;
    uint64_t echo_us;  /* the peer's sent_us, to be echoed */
    uint64_t echo_at;  /* when it came, µs */
    uint64_t reported_at; /* uv_now() */
    uint64_t term, index, ready_term, ready_index, leader_term, free_bytes;
    bool lame_duck, no_room;
    struct health_report health;
    struct lack lack;
    struct troubles troubles;
    struct peer_extent extent;
    struct witness witness;
    uint64_t testify_at; /* uv_now(); 0: this link has had no WITNESS from here */
    bool knows_copy;     /* it was last told that this node is a copy */
    bool is_mute;         /* its daemon fell silent while its machine still answered */
    enum ailment ailment; /* as health.c judges it */
    bool has_partial_history;
    bool has_archive; /* the setting */
    uint64_t used_url; /* the hash of the archive URL in the peer's memo (daemon/history/memo.h) */
    uint64_t stored_denylist; /* its digest; see revocation.h */
    uint32_t format; /* of log entries that it reads; 0: not heard yet */
    char key[NODE_KEY_BYTES]; /* that it has last shown, or "": removal.h */
    struct peer_db *dbs; /* owned; in the order of their names */
    unsigned n_dbs;
    bool leaves_out;     /* the databases that it has closed: see peer_has */
    uint32_t n_unsure, n_behind; /* of these */
};

/* Is a round trip to it worth saving? False for NULL, which is this node. */
static inline bool peer_is_far(const struct peer *p)
{
    return p != NULL && p->n_far >= PEER_FAR_TRIPS;
}

/* True if the peer is connected and stores what it is sent. */
static inline bool peer_takes_part(const struct peer *p)
{
    return p->link != NULL && !ailment_stops_storing(p->ailment);
}

/* True if it also has all pages, so that it counts for a commit. */
static inline bool peer_counts(const struct peer *p)
{
    return peer_takes_part(p) && p->lack.n_databases == 0;
}

/* True if the peer is also well enough to lead, or to vote without delay. */
static inline bool peer_is_fit(const struct peer *p)
{
    return peer_counts(p) && p->ailment == AILMENT_NONE && !p->health.disk_is_slow && !p->no_room;
}

/* The peer's min-free, or this node's until the peer has told its own. */
static inline uint64_t peer_min_free_bytes(const struct peer *p, const struct settings *own)
{
    return p->troubles.is_known ? p->troubles.min_free_bytes : own->min_free_bytes;
}

static inline struct link_count peer_links(const struct peer *p)
{
    return (struct link_count){p->health.linked.n, p->health.slow_links};
}

/* A request under way. Embed it; it lives until cb was called. cb is called
 * exactly once: with the answer, or with NULL and FLO_NOLEADER (link lost or
 * never there) or FLO_SHUTDOWN. */
struct peer_request
{
    uint64_t number;
    uint32_t to;
    uint64_t term; /* asked is the leader of that term; 0: a member */
    void *data;
    void (*cb)(struct peer_request *r, const struct wire_msg *answer, int rc);
    struct peer_request *prev, *next;
};

struct peers
{
    struct node *node;
    struct peer list[PEERS_MAX]; /* places stay; links point to them */
    unsigned n;
    struct peer_request *requests;
    unsigned n_requests;
    uint64_t next_number;
    uint64_t alone_since; /* uv_now() when the last link went */
    uint64_t changed_at;  /* uv_now() when a member was last removed, or the size of a majority changed */
    uint64_t tick_at, announced_at; /* uv_now() */
    bool knows_members; /* was_member has been set from a current log */
    bool closing;
};

int peers_start(struct node *n);
void peers_tick(struct node *n);

/* The members or their addresses changed (members.h). */
void peers_sync(struct peers *p);

/* Make the links anew that are not encrypted, one after the other: raft's connections go on
 * meanwhile, so that nobody takes the leader for dead. */
void peers_renew(struct peers *p);

/* Call it at each tick of a transfer that fills the link to this member and would have to start over
 * without it. TCP can pause for seconds on a congested link, so that one may be silent for longer. */
void peers_expect_congestion(struct peers *p, uint32_t id);

/* Close the link to it; a new one is made. */
void peers_cut(struct peers *p, uint32_t id);

/* NULL when there is none with that number. */
struct peer *peers_find(struct peers *p, uint32_t id);

/* A channel from transport_hooks.peer_accepted. */
void peers_accept(struct peers *p, uint32_t id, struct channel *channel,
                  uint16_t version);

/* Send m (its request number is set here) and wait for the answer. cb may be
 * called before this returns only when `to` is this node. */
void peers_request(struct peers *p, struct peer_request *r, uint32_t to,
                   struct wire_msg *m);

/* The same, of who leads now (node->view). The request ends, as with the link,
 * when another leads: a leader of the past may have fallen silent. */
void peers_ask_leader(struct peers *p, struct peer_request *r,
                      struct wire_msg *m);

/* Are all connected members far, and is there one? */
bool peers_are_far(const struct peers *p);

/* The leader of that term is ready. */
void peers_leader_is(struct peers *p, uint64_t term);

/* Forget a request: its cb is not called. Idempotent. */
void peers_forget(struct peers *p, struct peer_request *r);

/* Send without waiting; the answer to a request has its number in m->request.
 * to may be a guest link's number (client_links.h). FLO_NOLEADER when not connected. */
int peers_send(struct peers *p, uint32_t to, const struct wire_msg *m);

/* Messages to members gather until this is called, before the loop waits. */
void peers_flush(struct peers *p);

/* Replace peer->dbs with the databases that a PROGRESS message lists. After FLO_PROTOCOL or FLO_NOMEM, the old
 * list stays. */
int peer_take_databases(struct peer *peer, const struct wire_msg *m);

static inline int peer_db_order(const void *a, const void *b)
{
    return strcmp(a, b); /* the name is first */
}

static inline const struct peer_db *peer_report_by_name(const struct peer *p, const char *db)
{
    return p->n_dbs > 0 ? bsearch(db, p->dbs, p->n_dbs, sizeof *p->dbs, peer_db_order) : NULL;
}

/* What this member has reported of a database, or NULL. */
static inline const struct peer_db *peer_report(const struct peer *p, const char *db, struct life life)
{
    const struct peer_db *d = peer_report_by_name(p, db);

    return d != NULL && life_allows(d->life, life) ? d : NULL;
}

/* What a member has of the database. One that has many leaves the closed ones out of its reports:
 * they are where the log is. If it is not sure of all of these, that counts only for the hopeful.
 * False: not known, or it has another database of that name. */
static inline bool peer_has(const struct peer *p, const char *name, struct life life, struct position fsm,
                            uint64_t fsm_since, bool is_hopeful, struct peer_db *out)
{
    const struct peer_db *listed = peer_report_by_name(p, name);

    *out = (struct peer_db){.position = fsm, .health = DB_HEALTHY};
    if (listed != NULL && life_allows(listed->life, life)) {
        *out = *listed;
        return true;
    }
    return listed == NULL && p->leaves_out && p->index >= fsm_since && (is_hopeful || p->n_unsure == 0);
}

/* Is a member that is connected and well more than `most` transactions behind txid? */
bool peers_lag(const struct peers *p, const char *db, struct life life, uint64_t txid, unsigned most);

/* Report to all members, now. */
void peers_announce(struct peers *p);

#endif
