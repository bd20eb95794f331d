/* Can this disk rebuild a database as far as the log has it? (enum row_pages in catalog.h)
 *
 *   HERE --a manifest, a record without its parcel, a desync--> LACKING <--> LOST
 *     ^------- the parcel is here, or the replica is beyond it and synced --'
 *
 * LOST: most voters lack it too, and none offers it. Waiting would not help, so it holds back neither
 * the other databases nor compaction. Nodes may disagree about that without harm: a commit to the
 * database itself, and a change of members, still need its pages or the leader's word (gate.h). */
#ifndef FLOTILLA_DB_LACK_H
#define FLOTILLA_DB_LACK_H

#include "daemon/db/catalog.h"

#define LOST_MS 2000 /* reports must say so for this long before anything is given up */

struct db_lack
{
    bool is_intact;          /* it is resynced only by order, so it keeps what is pending */
    bool keeps_log;          /* it lacks pages only in memory: the log on the disk has them */
    bool is_unopenable;      /* db_cannot_open has lasted */
    struct log_place waived; /* the leader of that term needs no pages of it up to that index */
    struct log_place drop;   /* the DROP that this node has proposed as leader */
    uint64_t sync_at, lost_since, needed_until, unopened_since; /* uv_now() */
    uint64_t held_txid;    /* OPENING: a client has the files, and they are on the disk up to there */
    uint64_t blocks_since; /* see db_blocks_commits; 0: it does not */
};

/* The replica must be synced at the log's present position before this node counts again. */
void db_lack(struct db *db);

/* The replica is on the disk up to txid. */
void db_synced(struct db *db, uint64_t txid);

/* Of a database that lacks pages: syncs its files if they have them by now. */
void db_sync_if_caught_up(struct db *db);

/* An attempt to open the files has ended. If a client has them, they were synced at this position; else txid is 0.
 * That client may be waiting for a commit, and so for this node: the node must count without getting the files. */
void db_held_synced(struct db *db, struct position at);

/* At each tick: sync what has caught up, and open what other nodes need. */
void dbs_lack_tick(struct node *n);

/* True if a drained node has to open the database, for its own repair or another node's. */
bool db_must_be_open(const struct db *db);

/* True if for some time nothing can be committed until this node has opened the database: the only majority
 * includes a node that needs its pages, which may be this one. */
bool db_blocks_commits(const struct db *db);

/* On the leader: true if a follower would wait in vain for the database's pages. */
bool db_has_no_supplier(const struct db *db);

#endif
