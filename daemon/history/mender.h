/* Fetches from the other members what the recorder misses in a track, and answers their requests for the same. One
 * gap and one request at a time, so that commits keep most of the link. Loop thread only.
 *
 *   a round names a track --> the recorder says what it wants --> each member is asked in turn
 *                                      ^---- the pieces of an excerpt, or that nobody has it ----+ */
#ifndef FLOTILLA_MENDER_H
#define FLOTILLA_MENDER_H

#include "daemon/base/worker.h"
#include "daemon/history/recorder.h"
#include "daemon/members/peers.h"

struct history;

struct mender
{
    struct history *history;
    enum { MENDER_IDLE, MENDER_WORKING, MENDER_ASKING, MENDER_PAUSED } state;
    struct excerpt_query query;
    struct excerpt excerpt; /* of the member that is asked */
    struct peer_request request;
    unsigned peer, n_asked; /* that member's place among the peers; how many were asked before it */
    enum absence absence;   /* by their answers */
    uint32_t unlisted;      /* a bit for each place: that member is still to be asked for its drops */
    uint64_t since, sent_at; /* uv_now(): the first and the last attempt at this piece */
    uint32_t piece_bytes;
    uint64_t silent_until[PEERS_MAX]; /* uv_now(); a member that has not answered is not waited for again at once */

    /* The job's, while it is WORKING. */
    struct job job;
    enum { JOB_BEGIN, JOB_FIRST_PIECE, JOB_PIECE, JOB_NOTHING, JOB_DROPS } task;
    struct buf piece;
    enum mend_step step;
};

/* Ask for the drops, if that is due; else fill a gap of db, unless that is "". Does nothing unless it is idle. */
void mender_begin(struct mender *m, const char *db);
void mender_tick(struct mender *m);
void mender_stop(struct mender *m);

/* A member has sent EXCERPT. */
void mender_serve(struct node *n, uint32_t from, const struct wire_msg *m);

#endif
