/* Raft's disk: what struct raft_io has to keep, over a journal (journal.h).
 *
 * All is written in order; entries that gather during a write are the next one. A short
 * write is given to the kernel (aio.h), all others are for a thread. Raft goes on before its
 * term and its vote are on the disk: nobody may hear of them until hooks.voted.
 *
 * G4: a failed write would leave libraft's memory and the disk inconsistent. So it ends the process, as a
 * lack of memory does, which leaves a clean prefix on the disk. A full disk is the exception: the write is
 * repeated until there is room, and raft is told of nothing meanwhile. The node then hands over leadership,
 * and the window of G6 bounds the memory. Test: test_store.c. */
#ifndef FLOTILLA_STORE_H
#define FLOTILLA_STORE_H

#include <uv.h>

#include "lib/base/position.h"
#include "daemon/base/worker.h"
#include "daemon/journal/journal.h"
#include "daemon/raft/aio.h"

struct store_hooks
{
    void *data;
    void (*voted)(void *data); /* n_votes is 0 again */
};

struct store_op;

struct store
{
    struct journal journal; /* the job's while it is under way */
    uv_loop_t *loop;
    struct worker worker;
    struct job job;
    struct aio aio;
    bool busy;                       /* with either of them */
    bool avoids_aio;                 /* the user's: io_submit may wait for a busy disk */
    uint64_t n_writes;
    bool full;                       /* the disk is: nothing is tried until the timer */
    bool was_full;                   /* at the last write that has ended */
    int rc;                          /* the job's */
    struct store_op *ops, **last_op; /* owned, in order */
    unsigned n_taken;                /* of ops, by the job */
    unsigned n_votes;                /* terms and votes that are not on the disk yet */
    uint64_t voting_since, voted_at; /* uv_now() when n_votes last rose from 0, and fell to it */
    uint64_t term;                   /* that raft set last */
    uint64_t next;                   /* index of the entry that raft appends next */
    struct log_place stored;         /* the last entry that this process has brought to the disk */
    struct raft_snapshot *snapshot;  /* owned: the newest that raft knows of */
    uv_timer_t timer;                /* try again, or seal the last frame */
    bool sealed;
    enum { RENEWAL_NONE, RENEWAL_ASKED, RENEWAL_BEGUN, RENEWAL_DONE } renewal;
    uint64_t renewed_index;
    uv_work_t room;
    bool making_room;
    int room_error;       /* errno */
    uint64_t full_logged; /* uv_now() */
    bool closing;
    struct store_hooks hooks;
    void (*closed)(struct store *s, void *data);
    void *closed_data;
};

/* s->journal is open; content is what it held. FLO_NOMEM. */
int store_start(struct store *s, uv_loop_t *loop, const struct journal_content *content,
                const struct store_hooks *hooks);

/* Begins to write what has gathered, unless a write is under way. Called when the loop is about
 * to wait: a leader's messages are on their way by then, and its followers write meanwhile. */
void store_write(struct store *s);

/* The number of the write in progress, or 0. */
static inline uint64_t store_writing(const struct store *s)
{
    return s->busy ? s->n_writes : 0;
}

/* As in struct raft_io, but for who begins the writing. */
void store_set_term(struct store *s, uint64_t term);
void store_set_vote(struct store *s, uint64_t id);
void store_truncate(struct store *s, uint64_t index);
void store_append(struct store *s, struct raft_io_append *req,
                  const struct raft_entry *entries, unsigned n, raft_io_append_cb cb);
void store_put_snapshot(struct store *s, unsigned trailing, struct raft_io_snapshot_put *req,
                        const struct raft_snapshot *snapshot, raft_io_snapshot_put_cb cb);

/* As journal_renew. It is BEGUN, or NONE if that has failed, and DONE when a snapshot has let the log begin at
 * renewed_index or later. */
void store_renew(struct store *s);

/* A copy of the newest snapshot. */
struct raft_snapshot *store_get_snapshot(const struct store *s);

/* The write that is under way is finished, and the rest cancelled. */
void store_close(struct store *s, void (*closed)(struct store *s, void *data), void *data);

#endif
