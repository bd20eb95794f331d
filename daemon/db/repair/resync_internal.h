/* What the two sides of a resync share: resync.c is the target, and the face
 * to the rest of the daemon; resync_source.c is the source; resync_records.c is
 * what is remembered of both. */
#ifndef FLOTILLA_RESYNC_INTERNAL_H
#define FLOTILLA_RESYNC_INTERNAL_H

#include <stdint.h>

#include "lib/wire/wire.h"
#include "daemon/status/status.h"

struct node;
struct db;

#define RESYNC_SOURCES_MAX 4 /* served at once; more are told FLO_BUSY */
#define RESYNC_TARGETS_MAX 4 /* of this node at once */
#define RESYNC_HASHES_CHUNK (4u << 10) /* hashes in a message */
#define RESYNC_FLIGHT_FIRST (4u << 10) /* bytes */
#define RESYNC_QUEUE_MS 400
#define RESYNC_RETRY_MS 1000
#define RESYNC_DOUBLINGS 6 /* of that pause: 64 s at most */

/* The record of a resync lives in its own object, and a copy in the node's
 * statistics, which is brought up to date by these. start sets started_ms. */
void resync_record_start(struct node *n, struct resync_record *rec);
void resync_record_update(struct node *n, const struct resync_record *rec);
void resync_record_finish(struct node *n, struct resync_record *rec, int rc);

/* This node's last attempt to resync db, or NULL. */
const struct resync_record *resync_record_last(const struct node *n,
                                               const struct db *db);

/* RESYNC_BEGIN, RESYNC_HASHES, PAGES_ACK, CANCEL. */
void source_handle(struct node *n, uint32_t from, const struct wire_msg *m);
void source_tick(struct node *n);
void source_peer_down(struct node *n, uint32_t id);
void source_db_close(struct db *db);
bool source_idle(const struct node *n);

/* ---- resync_plan.c ---- */

/* The leader, whose replica is never behind the others' by more than its
 * reports are old; else the source with the newest state, of equals rather not
 * the one that failed last time. Going back behind what the chain and
 * this replica both have would show readers an older database. 0: nobody. */
uint32_t resync_pick_source(const struct db *db);

/* After so many failures in a row, the last one for that reason. What another node or a client is
 * the reason of may be over soon. */
uint64_t resync_pause_after(int rc, unsigned failures);

/* Limits the pages in flight so that they queue for RESYNC_QUEUE_MS. All other messages wait behind
 * them, and once a thin link's queue overflows, TCP pauses until the link seems dead. */
struct resync_pace
{
    size_t flight_bytes;  /* the limit; even at 0, one page is sent at a time */
    uint64_t quickest_ms; /* of all answers: the delay that sending less would not cure */
};
#define RESYNC_PACE_FIRST ((struct resync_pace){RESYNC_FLIGHT_FIRST, UINT64_MAX})

/* A batch was acknowledged. bytes: what was in flight once it had been sent. */
void resync_pace_note(struct resync_pace *p, size_t bytes, uint64_t took_ms);

/* Of the same again and again, the first, the second, the fourth, the eighth … is an event. */
static inline bool resync_is_event(unsigned times)
{
    return (times & (times - 1)) == 0;
}

#endif
