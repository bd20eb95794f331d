/* A leader's mandate: the time until which no later leader takes a transaction.
 *
 * A transaction that changes nothing, or fails, makes no proposal that would reveal stale data. So the
 * write lock itself must be current, and a leader grants it only for requests that came during its mandate.
 *
 *     leader       CANVASS at t ------------- 9/10 of ms ------------> the mandate ends
 *     voter              PLEDGE ------------------- ms --------------------> free
 *     next leader                      elected --- waits for a majority that is free ---> takes transactions
 *
 * Any two majorities share a voter, so the clocks need only run at about the same rate. The leader
 * canvasses all the time, so that a write need not wait for it.
 *
 * A new leader also waits for WIRE_CLAIM_MS (leader_takeover.c). So anything else that a
 * majority has answered, a commit or a read, gives a mandate of WIRE_FRESH_MS.
 *
 * Times are node_clock(). Loop thread only. */
#ifndef FLOTILLA_MANDATE_H
#define FLOTILLA_MANDATE_H

#include <stdint.h>

#define MANDATE_MISSING "the other voters do not answer the leader: is there a majority of nodes?"

struct leader;
struct wire_msg;

struct mandate
{
    uint64_t until, canvassed_at; /* while this node leads */

    /* This node's own pledges: the latest term, when all of them end, and when those to earlier terms do. */
    uint64_t pledged_term, pledged_until, free_at;
};

void mandate_init(struct leader *l);

/* 0 unless this node leads. */
uint64_t mandate_until(const struct leader *l);

/* A majority has answered something that this leader sent at that time. */
void mandate_confirm(struct leader *l, uint64_t sent_at);

/* False just after a change of members: an earlier mandate may rest on another majority, and a removed node may have
 * a read lease. */
bool mandate_knows_members(const struct leader *l);

/* Have the mandates of all earlier leaders ended, as far as they rest on pledges? */
bool mandate_is_sole(const struct leader *l);

/* While this node leads: canvass, if that is due. */
void mandate_tick(struct leader *l);

/* CANVASS or PLEDGE. */
void mandate_handle(struct leader *l, uint32_t from, const struct wire_msg *m);

#endif
