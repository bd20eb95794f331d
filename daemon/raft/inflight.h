/* What is on its way to one follower, so that its link carries each entry and snapshot once (G5).
 *
 * libraft repeats unanswered entries on every tick, and a snapshot every second. On a thin link the
 * copies would queue up behind the original for ever. But a stream delivers in order, so no timeout is
 * needed: a repetition becomes a heartbeat that follows the entries already sent, and the follower
 * rejects that heartbeat if they were lost.
 *
 * One loss causes a rejection for every message behind it. So after entries are sent again, such
 * rejections are ignored until the follower has accepted a message.
 *
 * No I/O and no clock. A zeroed struct has nothing in flight. */
#ifndef FLOTILLA_INFLIGHT_H
#define FLOTILLA_INFLIGHT_H

#include <raft.h>
#include <stdint.h>

/* A follower without room discards entries, and one that is storing a snapshot may reject heartbeats.
 * It gets no second copy for this long, plus the time that a slow disk needs for the first. */
#define INFLIGHT_PAUSE_MS 250

#define INFLIGHT_MESSAGE_BYTES (48u << 20) /* and one entry more */
#define INFLIGHT_ENTRIES 32
#define INFLIGHT_CATCH_UP_BYTES (4u << 20) /* more entries than those, if they are expected to fit in this */

struct inflight
{
    enum { INFLIGHT_NONE, INFLIGHT_SENT, INFLIGHT_ACCEPTED, INFLIGHT_SNAPSHOT } state;
    raft_term term;
    raft_index base, last; /* the entries after base, up to last; or the snapshot at last */
    uint64_t pause_until_ms;
};

/* Removes from a message what is in flight, and records the rest as sent. False: do not send it. */
bool inflight_send(struct inflight *f, struct raft_message *m, uint64_t now_ms);

void inflight_answered(struct inflight *f, const struct raft_append_entries_result *result,
                       uint64_t now_ms);

/* The stream broke. */
void inflight_lost(struct inflight *f);

#endif
