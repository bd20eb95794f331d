/* The consumers of changes on this node, and the sources that they share.
 *
 *   track --> worker --> source's backlog --> consumer --> HTTP (http_changes.c)
 *   another member ------^                    consumer --> a client or a member (pull.h)
 *
 * A consumer is only a query and a place. Each time it reads, it takes the oldest source that has that place,
 * or starts one. So consumers that keep up share one worker, one that falls behind gets its own, and it
 * rejoins the others when it has caught up. A source without consumers ends. Loop thread only. */
#ifndef FLOTILLA_CHANGES_CONSUMERS_H
#define FLOTILLA_CHANGES_CONSUMERS_H

#include <uv.h>

#include "daemon/base/share.h"
#include "lib/worker/query.h"

#define SOURCES_MAX 256
#define SOURCES_FOR_ADMINS 64 /* of those */

struct node;
struct unknown_tables;

struct consumer
{
    /* Set by the caller, with the rest zeroed. */
    struct changes_query query; /* life may be 0, for the database that has the name */
    struct changes_place place; /* its txid may be CHANGES_TO_NOW */
    uint64_t to;
    struct buf *copy; /* with FORM_PAGES: the follower's request, whose bytes its source takes over */
    struct claim claim;
    bool is_admin;
    bool is_pull; /* it ends at the newest transaction at the latest, and may be closed to come back */
    void (*wake)(void *data); /* after FLO_STALE: at news, and once a second. It may close the consumer */
    void *data;

    enum { CONSUMER_CATCHING_UP, CONSUMER_SEEKING, CONSUMER_READING } state;
    char why[MOMENT_WHY_BYTES];
    struct node *node;
    struct consumer *next;
    struct changes_source *source;
    uint64_t n_news;    /* of that source, when it was last read */
    uint64_t since;     /* uv_now() when it began to wait without a source */
    uint64_t wake_at;   /* uv_now(); 0: it does not wait */
    uint64_t log_index; /* to catch up with; 0: not known */
};

/* Zeroed, it has none. */
struct consumers
{
    struct consumer *list;
    struct changes_source *sources; /* the oldest first */
    uv_timer_t alarm;     /* only wakes the loop */
    uint64_t log_index;   /* that all sources know of */
    uint64_t look_at;     /* uv_now(): no news is fetched before */
    uint64_t started_at;  /* uv_now() when the newest source was started */
};

/* Before the loop waits. */
void consumers_step(struct node *n);

void consumer_open(struct consumer *c, struct node *n);
void consumer_close(struct consumer *c);

/* Append the next frames, until out has `enough` bytes; it must take one frame more. The first frame of
 * all is empty and confirms the place. FLO_STALE: there are none yet. Other errors are final, with a sentence
 * in why:
 *
 *   FLO_INVALID    there is no such database
 *   FLO_UNKNOWN    this node keeps no history
 *   FLO_MISMATCH   the place is of another database, or this one was dropped
 *   FLO_BEFORE_TOKEN   the place lies before the caller's reach
 *   FLO_NOTFOUND   no member's history has what follows; FLO_LOST: too few have answered to be sure
 *   FLO_BUSY, FLO_BUFFER_FULL, FLO_NOLEADER, FLO_DESYNCED (the disk hangs), and the worker's errors */
int consumer_read(struct consumer *c, struct buf *out, size_t enough);

/* NULL if there are none, or until the consumer has read all that it can get now. */
const struct unknown_tables *consumer_unknown_tables(const struct consumer *c);

static inline bool consumer_is_done(const struct consumer *c)
{
    return c->state == CONSUMER_READING && changes_place_is_past(&c->place, c->to);
}

#endif
