/* libraft's struct raft_io for a node: its disk (store.h), its messages to the others
 * (streams.h), its clock.
 *
 * Raft's term and vote may not be on the disk yet when it answers: then the answer waits. */
#ifndef FLOTILLA_BACKEND_H
#define FLOTILLA_BACKEND_H

#include <raft.h>

#include "daemon/raft/begin.h"
#include "daemon/raft/store.h"
#include "daemon/raft/streams.h"

struct held;

struct backend
{
    struct raft_io io; /* for raft_guard_init and raft_init */
    struct store store;
    struct streams streams;
    struct journal_content content; /* until raft has loaded it */
    uv_timer_t ticker;
    unsigned tick_ms;           /* as raft asked for */
    bool slow;                  /* see backend_slow_down */
    unsigned phase_ms;          /* random, less than tick_ms; see on_heartbeat */
    uint64_t ticked_at;         /* uv_now() */
    void (*ticked)(void *data); /* the user's to set, or NULL: after each of raft's ticks */
    void *data;
    struct held *held, **last_held; /* owned: messages that wait for a vote */
    raft_io_tick_cb tick;
    raft_io_recv_cb recv;
    raft_io_close_cb closed;
    unsigned n_open; /* parts */
};

/* What the node left when it ended, or a new log (journal_begin has the arguments). The
 * error, with b->store.journal.errmsg. */
int backend_open(struct backend *b, uv_loop_t *loop, const char *dir, struct transport *t,
                 const struct raft_configuration *first, format1_covers covers);

/* While slow, raft ticks half as often, so a leader sends half as many heartbeats. When that
 * ends, the next tick comes within tick_ms. */
void backend_slow_down(struct backend *b, bool slow);

#endif
