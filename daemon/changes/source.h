/* A source fills a backlog, from this node's history or, where that has a gap, from another member's.
 *
 *             it fails             all have failed, but one may succeed later
 *   LOCAL ---------------> REMOTE -------------------------------------------> PAUSED --> LOCAL
 *         <---------------   |
 *          after a while     +-- all have failed --> FAILED
 *
 * Callbacks only record, and source_step acts. Loop thread only. */
#ifndef FLOTILLA_CHANGES_SOURCE_H
#define FLOTILLA_CHANGES_SOURCE_H

#include "daemon/base/share.h"
#include "daemon/changes/backlog.h"
#include "lib/worker/query.h"
#include "lib/worker/unknown_tables.h"
#include "daemon/members/peers.h"

struct changes_source
{
    struct changes_source *next;
    struct node *node;
    struct changes_query query;
    struct backlog backlog;
    enum { SOURCE_LOCAL, SOURCE_REMOTE, SOURCE_PAUSED, SOURCE_FAILED } state;
    uint64_t state_at;    /* when the source entered its state; all times here are uv_now() */
    uint64_t progress_at; /* when it last got a frame, or owed none */
    int rc;               /* of the attempts since its last frame */
    char why[MOMENT_WHY_BYTES];

    uint64_t newest_txid;      /* in this node's log; CHANGES_ENDLESS: the database was dropped */
    uint64_t round;            /* of the recorder, which takes the track there */
    uint64_t flushed_at;
    struct buf copy;           /* with FORM_PAGES: the follower's request, until the process has it */
    struct subprocess *process; /* NULL: none runs */
    uint64_t told_round;        /* the last one that it has heard of */

    struct peer_request request; /* under way while it has a number */
    unsigned peer;               /* the index of the member that is asked */
    unsigned n_answered, n_absent; /* of those before it */

    /* For its consumers. */
    struct unknown_tables unknown; /* empty unless the state is LOCAL */
    struct claim claim;            /* of the consumer that started it */
    unsigned n_consumers;
    uint64_t n_news; /* counts frames and failures */
    uint64_t read_at, keep_until;
};

/* NULL: out of memory. */
struct changes_source *source_new(struct node *n, const struct changes_query *q, const struct changes_place *from);
void source_free(struct changes_source *s);

/* Have the recorder write what was committed since the last call. False: it is still writing what that
 * call asked for, so call again. */
bool source_look_at_log(struct changes_source *s);

void source_step(struct changes_source *s);

/* ---- Between source.c and process.c ---- */

/* Take the whole frames. False: the attempt has failed. */
bool source_take(struct changes_source *s, struct cursor *frames);

/* End the current attempt. */
void source_give_up(struct changes_source *s, int rc, const char *why);

/* Start the worker if need be, tell it the news, and read while the backlog wants more. */
void changes_process_step(struct changes_source *s);
void changes_process_stop(struct changes_source *s);

#endif
