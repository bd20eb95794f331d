/* Bringing a parcel (lib/format/parcel.h) to the other members, before raft's log names it.
 *
 *   FILLING --all is written--> SPREADING    what is there already is sent meanwhile
 *   SPREADING --a majority of voters that count has it on disk, the leader included--> done(FLO_OK)
 *   SPREADING --no majority can have it, or nothing moves--> done(error)
 *   done(FLO_OK) --the others have it, or do not move any more--> gone
 *
 * Each member gets it piece by piece, at its own pace, and after a lost link from where it
 * was. Loop thread only; the pieces are read by the parcels' worker. */
#ifndef FLOTILLA_PARCEL_REPLICATE_H
#define FLOTILLA_PARCEL_REPLICATE_H

#include <stdint.h>

#include "lib/format/parcel.h"
#include "daemon/status/status.h"

struct node;
struct replication;

/* Begin with the parcel that this record names, which is in this node's directory: done is
 * called once, later. NULL: it is not there, or out of memory. */
struct replication *replication_begin(struct node *n, const struct record *name, void *data,
                                      void (*done)(void *data, int rc));

/* The same with one that is still being written: this is how far. To be ended by
 * replication_filled, after which done may be called, or by replication_cancel. */
struct replication *replication_begin_early(struct node *n, const char *db, struct parcel *source);
void replication_filled(struct replication *s, uint64_t bytes, void *data,
                        void (*done)(void *data, int rc));

/* done is not called any more. The others throw it away; or, if its transaction may be
 * committed all the same, keep what they have until that is decided. */
void replication_cancel(struct replication *s);
void replication_leave(struct replication *s);

/* Send the parcel to that member again, whatever it has answered before. False: the file is gone. */
bool replication_repeat(struct node *n, const struct record *name, uint32_t to);

/* Its transaction will never be committed, or the database is closed. */
void replication_forget(struct node *n, const char *db, uint64_t commit_id);

/* Is somebody still to get it from here? */
bool replication_is_reading(const struct node *n, const char *db, uint64_t commit_id);

/* How far is a client's large transaction of this database? False: there is none. */
bool replication_progress(const struct node *n, const char *db, struct large_status *out);

void spreads_tick(struct node *n);
void spreads_close(struct node *n);

#endif
