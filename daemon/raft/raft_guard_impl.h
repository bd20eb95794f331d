/* What the parts of the guard share:
 *
 *   raft_guard.c           set-up, start, recv and tick, proposals (G1, G6, G8)
 *   raft_guard_append.c    the end of raft's writes
 *   raft_guard_early.c     commits that are known before raft's message comes (G22, G25)
 *   raft_guard_forgotten.c a follower whose disk was rolled back (G27)
 *   raft_guard_found.c     the first entry of a new cluster
 *   raft_guard_gate.c      entries that may not be stored yet (G24)
 *   raft_guard_history.c   a leader of another history (G18)
 *   raft_guard_terms.c     a leader's term is the time (G17); old pre-votes (G20)
 *   raft_guard_requests.c  the end of proposals
 *   raft_guard_send.c      what goes out (G5)
 *   raft_guard_snapshot.c  snapshots: held, gated (G1)
 *   raft_guard_votes.c     promotions and demotions that not all have heard of (G29, G30)
 *
 * Functions named as those of struct raft_io (guard_send) stand in for them;
 * all of it runs on the loop's thread. */
#ifndef FLOTILLA_RAFT_GUARD_IMPL_H
#define FLOTILLA_RAFT_GUARD_IMPL_H

#include "daemon/raft/inflight.h"
#include "daemon/raft/raft_guard.h"

/* G27: those below one match index. */
struct rejections
{
    raft_term term;
    raft_index match;
    raft_time first_at, last_at;
};

struct follower
{
    raft_id id; /* 0: free */
    size_t bytes;
    bool dropping;          /* logged that it is over its bound */
    uint64_t contact_ns;    /* last message from it */
    raft_index told_commit; /* the highest it was sent */
    bool installing;        /* was sent a snapshot and has not accepted since */
    unsigned waiting;       /* messages with a body, not in the stream yet */
    size_t entry_bytes;     /* the average in the last message with entries; 0: there was none */
    struct inflight inflight;
    struct raft_append_entries_result answer; /* its last one */
    struct rejections rejections;
};

/* raft has at most one at a time: local ones and installed ones exclude each
 * other, the latter thanks to G1. */
enum put_state { PUT_NONE, PUT_WAITING, PUT_WRITING };
struct put
{
    enum put_state state;
    bool local;
    struct raft_io_snapshot_put req;
    struct raft_io_snapshot_put *orig;
    raft_io_snapshot_put_cb cb;
    unsigned trailing;
    const struct raft_snapshot *snapshot; /* raft's, until cb */
};

/* G24. The rest means nothing while head is NULL. */
struct entry_queue
{
    struct queued_entry *head, **tail; /* owned */
    raft_index last;
    size_t bytes;
    struct raft_message heartbeat; /* follows the entry before head; has the leader's commit index */
    char *address;                 /* owned; heartbeat.server_address points to it */
};

struct raft_guard_impl
{
    struct raft_guard *guard;
    struct raft_guard *next; /* in the thread's list */
    uv_prepare_t prepare;
    struct follower peers[GUARD_PEERS_MAX];
    struct put put;
    struct entry_queue queue;
    bool has_held; /* G1, G24 */
    struct raft_message held;
    char *held_address; /* owned; held.server_address points to it */
    raft_id lost; /* G15: a leader whose connection was closed; 0: none */
    raft_time lost_at, stands_at;
    struct raft_message handover; /* G28: a TimeoutNow, held until this node has stored the entries before it */
    raft_time handover_until;     /* when that message expires; 0: none is held */
    raft_index announced;
    bool announcing;
    bool mutes_answer; /* G22 */
    uv_timer_t entry_follows; /* runs while the commit index waits for an entry */
    bool closing;
};

/* ---- raft_guard.c ---- */

/* The guard of an io of this thread's. */
struct raft_guard *guard_of(const struct raft_io *io);

bool guard_closing(const struct raft_guard *g);

/* Give raft a message. */
void guard_deliver(struct raft_guard *g, struct raft_message *message);

/* Free what a message owns. */
void guard_drop(struct raft_message *message);

/* hooks.changed, unless raft has not returned yet. */
void guard_notify(struct raft_guard *g);

/* ---- raft_guard_forgotten.c ---- */

/* f->answer is new. */
void guard_watch_rejections(const struct raft_guard *g, struct follower *f);

/* ---- raft_guard_gate.c ---- */

/* guard_deliver for AppendEntries. */
void guard_take_entries(struct raft_guard *g, struct raft_message *m);
void guard_run_queue(struct raft_guard *g);
void guard_clear_queue(struct entry_queue *q);

/* ---- raft_guard_terms.c ---- */

/* Before a message is sent, and before raft is given one. */
void guard_open_pre_vote(const struct raft_guard *g, struct raft_message *message);
void guard_date_term(struct raft_guard *g, struct raft_message *message);

/* ---- raft_guard_votes.c ---- */

void guard_recv(struct raft_guard *g, struct raft_message *message); /* in place of g->recv */
void guard_forget_silent_leader(struct raft_guard *g);
bool guard_is_early_demotion(const struct raft_guard *g, const struct raft_arrival *a);

/* ---- raft_guard_history.c ---- */

/* Does a leader show other entries than those that are committed here? */
bool guard_contradicts(const struct raft_guard *g, const struct raft_message *message);

/* ---- raft_guard_append.c ---- */

int guard_append(struct raft_io *io, struct raft_io_append *req,
                 const struct raft_entry entries[], unsigned n,
                 raft_io_append_cb cb);

/* ---- raft_guard_requests.c ---- */

/* The callbacks of all requests that are done; they may make more. */
void guard_call_back(struct raft *r);

/* ---- raft_guard_send.c ---- */

struct follower *guard_find_peer(const struct raft_guard *g, raft_id id);

/* Made if need be; NULL when the table is full. */
struct follower *guard_get_peer(struct raft_guard *g, raft_id id);

int guard_send(struct raft_io *io, struct raft_io_send *req,
               const struct raft_message *message, raft_io_send_cb cb);

/* ---- raft_guard_snapshot.c ---- */

int guard_snapshot_put(struct raft_io *io, unsigned trailing,
                       struct raft_io_snapshot_put *req,
                       const struct raft_snapshot *snapshot,
                       raft_io_snapshot_put_cb cb);

/* Keep an InstallSnapshot (a copy of its address, the rest is taken over). */
void guard_hold(struct raft_guard_impl *impl,
                const struct raft_message *message);

/* Deliver the held InstallSnapshot, unless it still has to wait. */
void guard_release_held(struct raft_guard *g);
void guard_free_held(struct raft_guard_impl *impl);
void guard_free_install(struct raft_message *message);

#endif
