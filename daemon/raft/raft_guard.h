/* What an application of libraft 0.22 must do so that it is safe and fast:
 * the guards. The file named here gives each one's fault, remedy and test; some numbers are unused. A test that is
 * named without a file is in tests/unit/test_raft_guard.c.
 *
 *   G1   raft_guard_snapshot.c        a crash when the leader's snapshot arrives during a local one
 *   G3   daemon/fsm.c                 mislabelled snapshots after the commit index has moved back
 *   G4   store.h                      memory and disk that differ after a failed write
 *   G5   raft_guard_send.c            lost commits, endless copies and elections on a bad link
 *   G6   raft_guard.c                 a corrupt log and an unbounded queue in raft_apply
 *   G8   raft_guard.c                 commits that wait for the next heartbeat
 *   G10  daemon/fsm.h                 a server that an error of the state machine disables for good
 *   G11  daemon/leader/leader_read.c  stale reads from a leader that is cut off
 *   G13  raft_guard.c                 a change of members that a follower reverts
 *   G14  daemon/fsm.c                 a finished write that is never counted
 *   G15  raft_guard.c                 a full election timeout after the leader's process has ended
 *   G17  raft_guard_terms.c           terms that restored nodes reuse
 *   G18  raft_guard_history.c         a follower from a later copy that stops for good
 *   G19  raft_guard.c                 endless elections on slow disks
 *   G20  raft_guard_terms.c           old pre-votes that unseat a new leader
 *   G21  raft_guard.c                 a stale snapshot whose answer acknowledges the whole log
 *   G22  raft_guard_early.c           a needless round trip before a follower learns of a commit
 *   G23  raft_guard_terms.c           an only voter that reuses its term after a restart
 *   G24  raft_guard_gate.c            acknowledgements of entries whose pages the node lacks
 *   G25  raft_guard_early.c           a commit index that is lost in a restart
 *   G26  raft_guard.c                 a follower that gets no more entries after a late rejection
 *   G27  raft_guard_forgotten.c       a follower that is never repaired after its disk was rolled back
 *   G28  raft_guard.c                 a handover that leaves nobody leading
 *   G29  raft_guard_votes.c           a node that withholds its vote because it has not heard of its promotion
 *   G30  raft_guard_votes.c           a demoted node that neither votes nor stands, while the others still need it
 *
 * The guard wraps functions of struct raft_io before raft_init. All of it runs on the loop's thread.
 * A node calls, in this order:
 *
 *   transport_init, transport_bind
 *   backend_open                      reads the journal, or begins one
 *   raft_guard_init
 *   raft_init
 *   raft_guard_configure, raft_set_snapshot_threshold, raft_set_snapshot_trailing (not 0)
 *   raft_start, raft_guard_started, and in a new cluster raft_guard_found
 *   …
 *   raft_close; in its callback raft_guard_close. The loop then runs until nothing is open
 *
 *  - Call raft_close from a fresh callback, never from inside raft. It fails all requests in flight with
 *    FLO_UNKNOWN, cancels a waiting snapshot, and closes the transport.
 *  - The request of raft_transfer must outlive its callback, because libraft touches it afterwards.
 *  - The handshake must carry the address that the configuration has for this node, or libraft keeps
 *    reconnecting.
 *  - libraft may silently triple short timeouts. raft_guard_configure sets them in an order that avoids this,
 *    and warns if it happens anyway. */
#ifndef FLOTILLA_RAFT_GUARD_H
#define FLOTILLA_RAFT_GUARD_H

#include <raft.h>
#include <stddef.h>
#include <stdint.h>
#include <uv.h>

#include "lib/base/position.h"
#include "daemon/raft/lineage.h"

#define GUARD_PEERS_MAX 16

/* G5: what may be on its way to one peer before messages to it are dropped;
 * one message may exceed it. */
#define GUARD_PEER_BYTES (16u << 20)

/* G6: entries under way from raft_guard_apply. */
#define GUARD_WINDOW_COUNT 256
#define GUARD_WINDOW_BYTES (80u << 20)

struct raft_guard;

/* An entry that a leader has sent, and that is next in the log. */
struct raft_arrival
{
    raft_term term; /* the leader's */
    raft_index index;
    bool is_committed;
    const struct raft_entry *entry;
};

struct raft_guard_hooks
{
    void *data;
    /* A message from that server came in, over a connection that the transport
     * has accepted as `accepted`. False: drop it; the server was removed, or is
     * not the one any more that it was then. Otherwise *label is what raft is
     * told as its address, valid until the next message. NULL: all are let in.
     */
    bool (*admit)(void *data, raft_id id, const char *accepted,
                  const char **label);
    /* False: drop this message, which was admitted. NULL: none is. */
    bool (*heeds)(void *data, const struct raft_message *message);
    /* May entries come into the log? False: a message is taken without those
     * that it brings. The leader sends them again. NULL: always. */
    bool (*has_room)(void *data);
    /* G24: may this entry be stored; may this snapshot replace the log? Otherwise it waits, and the
     * question is repeated each time before the loop waits. NULL: always. */
    bool (*may_store)(void *data, const struct raft_arrival *arrival);
    bool (*may_install)(void *data, const struct raft_install_snapshot *snapshot);
    /* G19: may an election still be waiting for disks? May be NULL. */
    bool (*is_voting)(void *data);
    /* G18: a leader's log has other entries than those that are committed here. Called for each
     * of its messages, which are dropped. May be NULL. */
    void (*contradicted)(void *data);
    /* After every tick, received message, finished log write and finished
     * snapshot: raft's state may differ. raft's functions may be called from
     * it, except raft_close. May be NULL. */
    void (*changed)(void *data);
    /* A local snapshot is about to be written: make everything up to it
     * durable, then call raft_guard_snapshot_go(), now or later. Not for
     * installed ones. Called from within raft: do not call it. May be NULL. */
    void (*before_snapshot)(void *data);
    /* The loop is about to wait, and raft has said all that it had to say. May be NULL. */
    void (*before_waiting)(void *data);
};

struct raft_guard
{
    struct raft *raft;
    struct raft_io *io;      /* wrapped in place */
    struct raft_io inner;    /* the functions as they were */
    struct lineage lineage;  /* of the log, as in the newest manifest: the caller's */
    struct log_place committed; /* in the log, and known from before a restart too: the caller's */
    struct raft_guard_hooks hooks;
    raft_io_tick_cb tick;
    raft_io_recv_cb recv;
    unsigned heartbeat_ms;
    unsigned depth;       /* > 0: somewhere inside raft */
    unsigned apply_count; /* G6: under way */
    size_t apply_bytes;
    struct raft_guard_impl *impl;
};

/* raft before raft_init (its address only). Wraps, in io:
 *  send          G5: a message over the peer's queue bound (bytes) is dropped
 *  recv          hooks.admit, hooks.has_room, hooks.may_store, hooks.may_install
 *  recv, tick    G1 InstallSnapshot waits while a snapshot is being taken;
 *                G8 every tick of a leader is a heartbeat; last contact per
 *                peer; hooks.changed
 *  append        hooks.changed
 *  snapshot_put  waits for hooks.before_snapshot (local ones); cancelled with
 *                RAFT_CANCELED when io is closed meanwhile
 *  close         cancels what the guard holds back
 * All guards of a thread's loops are found through their io: the guard belongs
 * to the thread that made it. FLO_NOMEM. */
int raft_guard_init(struct raft_guard *g, uv_loop_t *loop, struct raft *raft,
                    struct raft_io *io, unsigned heartbeat_ms,
                    const struct raft_guard_hooks *hooks);

/* After raft_init, before raft_start: timeouts (checks what took effect),
 * pre-vote, entries in flight (G5). The caller sets snapshot threshold and trailing;
 * trailing must not be 0, which tells an installed snapshot from a local one. */
void raft_guard_configure(struct raft_guard *g, unsigned election_ms);

/* After raft_start, with an empty log: begin a new cluster of these, two or more. Its other
 * members do the same. FLO_NOMEM. */
int raft_guard_found(struct raft_guard *g, const struct raft_configuration *first);

/* The put that hooks.before_snapshot was told of may proceed. No-op when there
 * is none (any more). */
void raft_guard_snapshot_go(struct raft_guard *g);
bool raft_guard_taking_snapshot(const struct raft_guard *g);

/* G8: on the leader, tell followers the commit index at once: before the loop
 * waits for events again, and only those that were not told yet. The guard
 * does so by itself whenever the commit index moved; safe from anywhere. */
void raft_guard_announce(struct raft_guard *g);

/* Another entry of this node's own is about to follow, and will tell the commit index along with
 * it: the guard announces it by itself only if none came within a millisecond or two. */
void raft_guard_entry_follows(struct raft_guard *g);

/* G22, on a follower: this entry of the current term is committed. Not from within raft. */
void raft_guard_committed(struct raft_guard *g, raft_index index);

/* G22: that server has stored the log up to this entry. If this one leads that term, whatever is
 * committed by now is applied and called back before this returns. Not from within raft. */
void raft_guard_acknowledged(struct raft_guard *g, raft_id id, raft_term term, raft_index index);

/* G24: is an entry waiting to be stored? Is the leader's snapshot waiting to be installed? */
bool raft_guard_entries_wait(const struct raft_guard *g);
bool raft_guard_snapshot_waits(const struct raft_guard *g);

/* G25: this node's log is committed up to index, whatever raft has heard. It is applied before this
 * returns. A leader has to step down for that, and stands again. Not from within raft. */
void raft_guard_learn(struct raft_guard *g, raft_index index);

/* G27: does this leader need a new term to bring that follower up to date? */
bool raft_guard_has_forgotten(const struct raft_guard *g, raft_id id);

/* A leader ends its term, and stands for the next one. Not from within raft. */
void raft_guard_stand_again(struct raft_guard *g);

/* Is this entry in the log, or known to be in its snapshot? */
static inline bool raft_guard_has(const struct raft_guard *g, struct log_place entry)
{
    return entry.term != 0 && lineage_term(&g->lineage, g->raft, entry.index) == entry.term;
}

/* G15: the connection with that server was closed. If it leads, its process has most
 * likely ended: unless it is heard of again, this one stands for election two heartbeats
 * later, and two more for each `turn`, and rejects nobody else's on its behalf. Those
 * that lost it should have different turns, from 0. */
void raft_guard_lost(struct raft_guard *g, raft_id id, unsigned turn);

/* G23: call it right after raft_start. */
void raft_guard_started(struct raft_guard *g);

/* 0: unknown. The sender of a log's first entry in term 1 is made up (raft_guard_found). But a node
 * of an earlier release that began alone does lead in term 1, and sends further entries. */
raft_id raft_guard_leader(const struct raft_guard *g);

/* uv_hrtime() of the last message from that server, 0: never. */
uint64_t raft_guard_last_contact(const struct raft_guard *g, raft_id id);

/* G6: propose one entry; the only way to raft_apply. Takes the malloc'd entry
 * (length a multiple of 8) in every case. At most GUARD_WINDOW entries and
 * bytes are under way at once: FLO_BUSY beyond. FLO_NOTLEADER, FLO_FULL,
 * FLO_SHUTDOWN after raft_close. Not from within fsm->apply and the like.
 * cb, only after FLO_OK was returned, and later: FLO_OK; FLO_UNKNOWN
 * (leadership lost, or raft_close); FLO_SHUTDOWN.
 * cb runs after fsm->apply, in the same loop iteration and in index order. Proposing the next entry
 * from it saves an announcement. */
struct raft_guard_apply
{
    struct raft_apply raft;
    void *data;
    void (*cb)(struct raft_guard_apply *req, int rc);
    struct raft_guard *guard;
    size_t bytes;
};
int raft_guard_apply(struct raft_guard *g, struct raft_guard_apply *req,
                     void *entry, size_t n,
                     void (*cb)(struct raft_guard_apply *req, int rc));

/* Free what the guard owns, after raft_close's callback; the loop must turn once
 * more. Idempotent. */
void raft_guard_close(struct raft_guard *g);

#endif
