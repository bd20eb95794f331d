/* The parcels (lib/format/parcel.h) of this node: those that other members send, and what becomes
 * of all.
 *
 *   COMING --all of it is on the disk--> WHOLE
 *   any --its transaction is in the replica, and that on the disk--> deleted
 *   any --another transaction has its txid, or its sender says so, and the log does not name it--> deleted
 *
 * A parcel is kept for as long as raft's log may name it. If its sender is gone, nobody can
 * tell; then this node makes sure that it never will, by an empty transaction in its place.
 *
 * Failure modes: the disk is full: the sender is told, and this node gets the pages by a
 * resync. The same if the log names a parcel that is not here. Loop thread only. */
#ifndef FLOTILLA_PARCELS_H
#define FLOTILLA_PARCELS_H

#include <stdint.h>

#include "lib/format/parcel.h"
#include "daemon/status/status.h"
#include "daemon/base/worker.h"

struct db;
struct node;
struct replication;
struct wire_msg;

struct parcels
{
    struct node *node;
    struct worker worker; /* reads, writes and deletes them */
    bool running;
    struct kept_parcel *list; /* owned */
    struct arrival *spares;   /* owned; for the next pieces */
    struct replication *spreads;   /* parcel_replicate.c's */
    uint32_t refused_from; /* the last member whose parcel this disk did not take; leader_need.c clears it */
    uint64_t wanted; /* the commit id of the parcel that an entry waits for; or 0 */
};

/* Find those that are there. FLO_NOMEM. */
int parcels_start(struct node *n);
void parcels_close(struct node *n);
void parcels_tick(struct node *n);

/* PARCEL, PARCEL_OFF */
void parcels_handle(struct parcels *p, uint32_t from, const struct wire_msg *m);

/* This node has made a parcel for a client. The second call follows its sync. */
void parcels_note(struct parcels *p, const char *db, uint64_t txid, uint64_t commit_id);
void parcels_note_synced(struct parcels *p, const char *db, uint64_t commit_id, uint64_t bytes);

/* Is the record's parcel on the disk? True also for a record that has none. */
bool parcels_has(const struct parcels *p, const struct record *rec);

/* The record comes into the log as this entry. Its parcel then stays, or is awaited. False: not now. */
bool parcels_name(struct parcels *p, const struct record *rec, struct log_place entry);

/* The same for a record that is in the log at the start. */
void parcels_found_in_log(struct parcels *p, const struct record *rec, struct log_place entry);

/* Is the parcel of a committed transaction after this txid still awaited? */
bool parcels_are_awaited(const struct db *db, uint64_t after);

/* This record waits for its parcel before it comes into the log. NULL: no record waits. */
void parcels_want(struct parcels *p, const struct record *rec);
bool parcels_wanted_is_arriving(const struct parcels *p, const char *db);

/* Its transaction will never be committed. */
void parcels_drop(struct parcels *p, const char *db, uint64_t commit_id);

/* How far is a large transaction of this database that another node sends? False: none does. */
bool parcels_progress(const struct parcels *p, const char *db, struct large_status *out);

/* How much of this database's parcels is known to be still on its way here. */
uint64_t parcels_missing_bytes(const struct parcels *p, const char *db);

/* Has it one of this name that is for a transaction up to that txid, or that an entry up to that index names? */
bool parcels_has_any(const struct parcels *p, const char *db, uint64_t txid, uint64_t index);

/* Is it still on its way here? */
bool parcels_is_coming(const struct parcels *p, const char *db, uint64_t commit_id);

#endif
