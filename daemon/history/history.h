/* A node's history, as the event loop sees it.
 *
 *   raft --history_entry--> queue --a round, each second--> recorder (its own thread) --> tracks
 *   replica --backup--> copier.c --------------------------^                               |
 *   other nodes' tracks --mender.c ------------------------^                               |
 *   tracks --moments.c (another thread)--> a file for a client                             |
 *   the leader's archiver.c --where each database is-----> flotilla-archiver <-------------+
 *
 * purge.c has a name's past erased from all of these.
 *
 * A commit pays for one memcpy. If the recorder falls behind by QUEUE_MAX, entries are dropped, and
 * the tracks go on from new copies. Zeroed, it is off. Loop thread only. */
#ifndef FLOTILLA_DAEMON_HISTORY_H
#define FLOTILLA_DAEMON_HISTORY_H

#include "daemon/base/worker.h"
#include "daemon/db/catalog.h"
#include "daemon/history/archiver.h"
#include "daemon/history/copier.h"
#include "daemon/history/memo.h"
#include "daemon/history/mender.h"
#include "daemon/history/moments.h"
#include "daemon/history/purge.h"
#include "daemon/history/recorder.h"

/* What the settings ask for; all 0 if the history is off. */
struct history_wish
{
    int64_t window_us, copy_every_us;
    uint64_t bytes;         /* 0: as the disk allows */
    uint64_t reserve_bytes; /* of the disk */
};

/* One job of the recorder: what it is given, and what comes of it. */
struct round
{
    struct job job;
    struct buf items, changed, purged;
    struct history_wish wish;
    uint64_t room_bytes; /* that the disk would have free without the history */
    int64_t began_us;    /* uptime; all that was committed here before is in it */
    int64_t queued_us;
    struct memo memo;
    bool saves_memo; /* and afterwards: that has failed */
    bool lists_changes, lost_tracks;
    uint64_t index;    /* of raft's log; all entries up to it are in this round or an earlier one */
    bool is_returning, asks_again, syncs;
    bool knows_gaps; /* it finds all that this node has missed before it started */
    bool knows_purges; /* else a purged track seems to be shortened */
    struct recorder_plan plan;
    struct history_status status;
};

struct history
{
    struct node *node;
    struct worker worker;
    bool is_running, is_closing;
    bool is_on;
    struct recorder recorder; /* the worker's */

    struct buf queue;
    size_t flushed_bytes; /* that have left it since the last full round */
    bool has_parcel; /* the queue names one */
    bool is_behind;  /* logged: entries were dropped */
    int64_t log_us;  /* the time of the last entry, or a later one */

    struct memo memo;
    int64_t boot_us;           /* the clock's time at uptime 0 */
    int64_t aged_us, saved_us; /* the uptimes of the memo, and of its file; 0: save it now */

    struct round round;
    uint64_t n_begun, n_done; /* rounds */
    uint64_t round_at;        /* uv_now() when the last one began */
    bool is_urgent, wants_flush, wants_sync;
    int64_t queued_us; /* the uptime of the oldest change since the last full round; 0: none */
    int64_t due_us; /* the uptime of the next round, if there are no entries */

    bool needs_roll_call, is_calling;
    struct catalog_walk called;

    uint64_t written_index; /* of the last round */
    bool is_returning;      /* it has not yet asked for all that it missed before it started */
    bool has_skipped;       /* a manifest has moved the databases since then */
    bool is_partial;        /* as the members were told in HISTORY */
    uint64_t ask_at;        /* uv_now() at which missing transactions are asked for again */

    struct history_status status;
    struct copier copier;
    struct mender mender;
    struct moments moments;
    struct archiver archiver;
    struct purges purges;
};

static inline uint64_t history_life(const struct db_row *row)
{
    return row->created_exact ? row->created : LIFE_ANCIENT;
}

/* A node that began from a manifest of b32abfb does not know the lives that the others may know. */
static inline bool life_may_equal(uint64_t a, uint64_t b)
{
    return a == b || a == LIFE_ANCIENT || b == LIFE_ANCIENT;
}

/* The database's last transaction that the history was given. */
uint64_t history_txid(const struct db_row *row);

struct entry_facts
{
    uint64_t index;
    uint64_t life; /* LIFE_UNKNOWN: it is about no database */
    bool has_parcel;
};

/* Raft has committed it. */
void history_entry(struct history *h, const struct entry_facts *facts, const void *entry, size_t n);

/* The memo has news of the archive. */
void history_save_memo(struct history *h);

/* Raft is about to forget entries. Its manifest waits until they are synced here, because all nodes may stop at once. */
void history_sync(struct history *h);

/* A round is to begin at once; a manifest has moved the databases. */
void history_hurry(struct history *h);
void history_roll_call(struct history *h);

/* Have the queue written, without a round's other work. It is in the tracks once n_done reaches the
 * result. */
uint64_t history_flush(struct history *h);

/* As recorder_distrust. */
void history_distrust(struct history *h, const char *db, uint32_t serial);

/* As recorder_set_purge. False: there is no recorder. */
bool history_purge(struct history *h, const char *db, struct purge_point point);

void history_status(const struct history *h, struct node_status *s);

#endif
