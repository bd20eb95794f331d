/* A node, as each part of it sees the others.
 *
 * Each folder uses only those before it in this list; tests/layers checks that:
 *
 *   status/    what is healthy: pure rules over plain data
 *   base/      links, settings, certificates, local users, budgets, threads, watchdog; this file
 *   journal/   raft's log, term, vote and snapshots on the disk
 *   migrate/   raft's files of the first release, read once
 *   transport/ the connections between nodes
 *   raft/      libraft, its guards, and its messages
 *   members/   who they are, their health, and requests to them and to the leader
 *   db/        the catalog, replicas, large transactions, resync, who counts for a commit, checkpoints, adoption
 *   history/   what the databases were: tracks, moments, the archiver
 *   config/    the cluster's settings, and changes of settings while the node runs
 *   programs/  the leases of programs that run on one node at a time
 *   leader/    what the leader does: the write locks, proposals, changes of members, guests
 *   sql/       the queues of SQL over HTTP and of the key-value API, and their worker processes
 *   changes/   streams of changed rows: their worker processes, cursors and consumers
 *   writers/   this node's leases of write locks, its clients' turns, and their commits
 *   clients/   sessions of the extension; draining
 *   http/      HTTP
 *
 * The files in daemon/ itself start and connect these (modules.h, host*.c, hooks.c), apply Raft's
 * entries (fsm.c), and work on a stopped node's directory (recover*.c, fork.c, leave.c).
 *
 * A part includes the headers of earlier folders. The later ones are opaque
 * pointers here, and are called through node_hooks.
 *
 * All of it runs on one libuv loop; workers for what may block. */
#ifndef FLOTILLA_NODE_H
#define FLOTILLA_NODE_H

#include <raft.h>
#include <stdint.h>
#include <time.h>
#include <uv.h>

#include "lib/base/clock.h"
#include "lib/format/entry.h"
#include "lib/wire/wire.h"
#include "daemon/base/contention.h"
#include "daemon/base/events.h"
#include "daemon/base/samples.h"
#include "daemon/base/settings/settings.h"
#include "daemon/status/status.h"
#include "daemon/base/worker.h"
#include "lib/trust/token.h"

struct db;
struct node;
struct peer;

/* Who leads, as this node knows it. ready: it may be asked, and this node has
 * applied all that was in the log when that leader began. */
struct leader_view
{
    uint32_t id; /* 0: nobody known */
    uint64_t term;
    bool ready;
};

/* members/standing.h */
struct refusals
{
    bool of_directory;        /* by a member; and no leader has been ready for us since */
    bool is_copy;             /* another daemon with this identity has answered, perhaps before a restart */
    uint32_t misplaced_by;    /* the member that last failed to call this daemon back */
    uint64_t misplaced_until; /* uv_now() */
    uint32_t former_peer;     /* it has called this cluster of one as a member of its own; 0: none has */
};

struct node_hooks
{
    /* The raft state, a member's report or a replica changed. */
    void (*changed)(struct node *n);
    /* This process may have stood still; see node_look_for_stall. */
    void (*look_for_stall)(struct node *n);

    /* Called by members/: a link was made, was lost; a member has reported; a
     * message that is not an answer came from a member (or this node). */
    void (*peer_up)(struct node *n, uint32_t id);
    void (*peer_down)(struct node *n, uint32_t id);
    void (*peer_reported)(struct node *n);
    void (*peer_message)(struct node *n, uint32_t from,
                         const struct wire_msg *m);
    /* What this node reports; whether it takes more of raft's log; an answer to a
     * client that stands in for a member; a member was removed. */
    int (*report)(struct node *n, struct wire_msg *m, struct buf *databases, struct buf *lives);
    bool (*takes_entries)(const struct node *n);
    int (*answer_guest)(struct node *n, uint32_t to, const struct wire_msg *m);
    void (*member_left)(struct node *n, uint32_t id);

    /* Who keeps others from writing here (members/health.h); how many clients and guests are connected. */
    struct blocker (*blocker)(const struct node *n);
    unsigned (*count_clients)(const struct node *n);

    /* Called by db/: a database begins, is closed; did its writer make this record;
     * raft has applied one of its writer's; send those away that wait for the lock,
     * so that they come back with a new snapshot. */
    void (*db_opened)(struct db *db);
    void (*db_closed)(struct db *db);
    bool (*db_applied)(struct db *db, const struct record *rec);
    void (*db_send_back)(struct db *db);

    /* Called by db/: does a client of this node have the lock, or wait for it? Is it kept for
     * one whose transaction has begun? */
    bool (*db_has_clients)(const struct db *db);
    bool (*db_is_reserved)(const struct db *db);

    /* Called by clients/: all clients are gone, and the node was told to stop. */
    void (*drained)(struct node *n);
};

struct node
{
    const struct node_hooks *hooks;
    struct settings settings;
    uv_loop_t *loop;
    struct worker background;
    bool background_running;
    struct node_counters counters;
    struct contention contention;
    struct samples samples;
    struct events events;
    char errmsg[512];
    char hidden_http[ADDRESS_WHY_BYTES]; /* as transport.hidden */
    int lock_fd; /* the directory's lock */
    uint64_t identity;
    uint64_t run; /* a random number of this process; never 0 */
    char found_address[ADDRESS_MAX + 1]; /* see node_address */
    bool fresh; /* the identity was made by this start */
    bool was_copied; /* it has started in a copy of its directory: members/copied.h */
    bool joined;    /* it had a log once */
    bool must_join; /* identity_joined() is due once it is a member */
    int64_t started_ms;
    uint64_t started_at; /* uv_now() */
    uint64_t alive_at;     /* node_now_ms(), the last tick */
    uint64_t suspended_ms; /* of the machine, since it has booted; see node_clock */
    uint64_t alive_cpu_ns; /* node_cpu_ns() then */
    bool disk_is_busy; /* so the loop leaves even short jobs to workers; members/health.h */
    bool disk_hangs;
    bool disk_is_full; /* a write to raft's log waits for room */
    bool is_sick; /* its disk hangs while another's is well; if all are that slow, all go on working */
    enum shortage shortage; /* disk_probe.h */
    enum shortage start_shortage; /* why workers fail to start; sql/services.c */
    struct troubles troubles; /* as the members were last told */
    bool closing;

    struct credentials *credentials;
    struct transport *transport;
    struct backend *backend;
    struct raft_guard *guard;
    struct raft_fsm fsm;
    struct raft raft;
    bool raft_started;
    bool raft_closed;
    uint8_t slow_links; /* leader/reach.h */
    bool wants_to_lead; /* leader/prefer.h */
    struct raft_transfer transfer;
    bool transferring;
    uint64_t transfer_at; /* uv_now(): see members/handover.c */

    struct members *members;
    struct membership *membership;
    struct moved *moved;
    struct bootstrap *bootstrap;
    struct discovery *discovery;
    struct health *health;
    struct home *home;
    struct log_divergence *log_divergence;
    struct read_index *read_index;
    struct confirmation *confirmation;
    struct peers *peers;
    struct registry *registry;
    struct proposal *proposals;
    struct leader_view view;
    uint64_t led_until; /* uv_now() when the last ready leader was lost sight of */
    uint64_t start_index; /* the end of raft's log when this process started */
    bool replayed; /* has applied what a ready leader had, when first heard */
    uint64_t replay_to; /* that index; 0: none was heard yet */
    bool is_stalled; /* the leader has not become ready in an election timeout: pages may be lacking */
    uint32_t log_format; /* the newest one in raft's log: all members read that */
    struct refusals refusals;

    struct catalog *catalog; /* all databases */
    struct db *dbs;          /* those that are awake, or on their way out */
    bool has_due_leases;     /* may have: see leases_go_on */
    unsigned n_workers; /* that still run, of databases and others */
    size_t ring_bytes; /* recent records of all databases (db.h) */
    uint64_t recent_from; /* raft's index of the first that is worth keeping at start */
    struct drop *drops; /* drop.h */
    struct gone_folder *gone_folders; /* folders.h */
    struct new_files *new_files;
    struct backup *backups;
    struct scrub *scrub;
    struct upkeep *upkeep;
    struct resync_stats resync_stats;
    struct gate *gate;
    struct read_lease *read_lease;
    struct lack_file *lack_file;
    struct log_tail *log_tail;
    struct lack lack;     /* as the members were last told */
    uint64_t lacks_since; /* node_clock() */
    struct parcels *parcels;
    struct top *top;
    uint64_t history_awaited_until; /* uv_now(); so long a manifest waits for the history to be synced */
    bool holds_parcels; /* none is deleted: the history is about to link one */
    struct history *history;
    struct consumers *consumers;

    struct config *config;
    struct programs *programs;

    struct leader *leader;
    struct client_links *client_links;

    struct sql_service *kv;                  /* NULL: without --kv */
    struct sql_service *sql[ROLE_ADMIN + 1]; /* SQL over HTTP, by role; NULL below ROLE_READ */
    struct relayed *relayed;        /* its requests that other nodes have passed on */
    struct relay_out *held_relays;  /* forwarded ones whose answers wait for a replica */

    struct sessions *sessions;
    unsigned n_waiting; /* turns, for the write lock of any database */
    unsigned n_guessing; /* of those */
    uint64_t next_grant;
    struct drain *drain;
    bool lame_duck; /* it drains, and all were told */
    bool refuses;   /* new transactions: it drains */
    bool exits;     /* it was ordered to stop */

    struct http *http;

    uv_timer_t tick;
    uv_timer_cb on_tick; /* NULL: it has not started */
    uint64_t busy_at;    /* uv_now() when something was last under way */
    uint64_t busy_index; /* raft's last one then */
    bool idle;           /* that is a while ago: it ticks and reports less often */
    uv_signal_t sigterm, sigint, sighup;
    bool finished;
};

/* Where the others reach this node: as its settings say, or as members/discovery.c found. */
static inline const char *node_address(const struct node *n)
{
    return n->found_address[0] != '\0' ? n->found_address : settings_self(&n->settings)->address;
}

/* Say in errmsg why the node cannot start. Each returns the error: rc, or FLO_NOMEM. */
int node_fail(struct node *n, int rc, const char *what, const char *why);
int node_fail_thread(struct node *n, const char *what);

/* The raft state, a peer's report or a replica changed. */
void node_changed(struct node *n);

/* Runs a job that normally touches only cached pages: on the loop, which saves two thread switches,
 * unless the worker or the disk is busy. */
static inline void node_run_short(const struct node *n, struct worker *w, struct job *job)
{
    (n->disk_is_busy ? worker_post : worker_run_or_post)(w, job);
}

/* The next tick comes in a millisecond. */
void node_tick_soon(struct node *n);

/* To be called before anything else on whatever may give somebody the lock: it may
 * find that this process has stood still (SIGSTOP, a suspended machine), and that what
 * was granted before need not be true any more. */
void node_look_for_stall(struct node *n);

/* How long the calling thread has had a processor. */
uint64_t node_cpu_ns(void);

/* A stall is counted from now on. */
void node_is_alive(struct node *n);

/* The clock of mandates and write leases. It is as cheap as uv_now(), and as steady during a callback, but it also
 * counts the machine's suspensions, up to the last node_set_clock. node_look_for_stall calls that. */
static inline uint64_t node_clock(const struct node *n)
{
    return uv_now(n->loop) + n->suspended_ms;
}

void node_set_clock(struct node *n);

/* The same clock, but never older than the message that is being handled. */
static inline uint64_t node_now_ms(void)
{
    return (uint64_t)boot_ms();
}

#endif
