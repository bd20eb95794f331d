/* Page-difference resync: bring a replica to a peer's position by sending only
 * the pages that differ.
 *
 *   target                               source (best healthy peer)
 *     rehash (what is really there)
 *     RESYNC_BEGIN, RESYNC_HASHES …  ──>  view_open at its position
 *     replace_begin                  <──  PAGES … (window of 4)
 *     replace_page, PAGES_ACK        ──>
 *     replace_commit, GOOD           <──  RESYNC_END
 *
 * The new state becomes visible in one step. Anything that goes wrong ends the
 * attempt; the database stays DESYNCED and is tried again a second later,
 * perhaps from another source. Loop thread; hashing, reading and writing on
 * the workers. */
#ifndef FLOTILLA_RESYNC_H
#define FLOTILLA_RESYNC_H

#include <stdint.h>

#include "lib/replica/replica.h"
#include "lib/wire/wire.h"

struct node;
struct db;
struct large_status;

#define RESYNC_WINDOW 4
#define RESYNC_CHUNK_BYTES (512u << 10)
#define RESYNC_STALL_MS 60000

struct db_resync
{
    struct resync *target; /* while RESYNCING */
    uint64_t after;        /* uv_now(): not before */
    unsigned failures;     /* since the last that succeeded */
    uint32_t served_to;    /* source side: the last target, how often in a row, until when */
    unsigned served;
    uint64_t served_at;
};

/* Start resyncs of DESYNCED databases that have a source; end stalled ones. */
void resync_tick(struct node *n);

/* All databases of this node that have a source, also healthy ones. If some are repaired
 * already, only those: one that waits for its next attempt has it now. */
void resync_force(struct node *n, const char *reason);

/* A user is waiting: cut short the pause that repeated failures have made long. */
void resync_hurry(struct db *db);

/* Is there another node that db could be repaired from, as far as was heard? */
bool resync_has_source(const struct db *db);

/* Is there a source that is not behind this replica? */
bool resync_is_possible(const struct db *db);

/* How far through the database is its resync? False: none runs. */
bool resync_progress(const struct db *db, struct large_status *out);

/* RESYNC_*, PAGES, PAGES_ACK, CANCEL from a member. */
void resync_handle(struct node *n, uint32_t from, const struct wire_msg *m);

/* The member's link is gone. */
void resync_peer_down(struct node *n, uint32_t id);

/* db goes away. */
void resync_db_close(struct db *db);

/* Nothing under way (views are closed), so the node may stop. */
bool resync_idle(const struct node *n);

#endif
