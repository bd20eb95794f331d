/* A node's history, as the event loop sees it.
 *
 *   raft --history_entry--> queue --a round, each second--> recorder (its own thread) --> tracks
 *   replica --backup--> copier.c --------------------------^                               |
 *   tracks --moments.c (another thread)--> a file for a client                             |
 *   the leader's archiver.c --names of what has changed--> flotilla-archiver <-------------+
 *
 * A commit pays for one memcpy. If the recorder falls behind by QUEUE_MAX, entries are dropped, and
 * the tracks go on from new copies. Zeroed, it is off. Loop thread only. */
#ifndef FLOTILLA_DAEMON_HISTORY_H
#define FLOTILLA_DAEMON_HISTORY_H

#include "daemon/base/worker.h"
#include "daemon/db/catalog.h"
#include "daemon/history/archiver.h"
#include "daemon/history/copier.h"
#include "daemon/history/moments.h"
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
    struct buf items, changed;
    struct history_wish wish;
    uint64_t room_bytes; /* that the disk would have free without the history */
    int64_t began_us;    /* all that was committed here before is in it */
    bool lists_changes, lost_tracks;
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
    bool has_parcel; /* the queue names one */
    bool is_behind;  /* logged: entries were dropped */
    int64_t log_us;  /* the time of the last entry */

    struct round round;
    uint64_t n_begun, n_done; /* rounds */
    uint64_t round_at;        /* uv_now() when the last one began */
    bool is_urgent;
    int64_t due_us; /* of the next round, if there are no entries */

    bool needs_roll_call, is_calling;
    struct catalog_walk called;

    struct history_status status;
    int64_t lacking_us; /* since when some database may be without a history; 0: none is */
    struct copier copier;
    struct moments moments;
    struct archiver archiver;
};

/* FLO_NOMEM. Before raft is started, so that the replayed entries are seen. */
int history_start(struct history *h, struct node *n);
void history_stop(struct history *h);
void history_tick(struct history *h);

/* Raft has committed it. has_parcel: it names one. */
void history_entry(struct history *h, uint64_t index, const void *entry, size_t n, bool has_parcel);

/* Raft is about to forget entries; a manifest has moved the databases. */
void history_hurry(struct history *h);
void history_roll_call(struct history *h);

/* A reader could not use this database's track. */
void history_distrust(struct history *h, const char *db);

/* Is something under way that the next tick will bring on? */
bool history_is_busy(const struct history *h);

void history_status(const struct history *h, struct node_status *s);

#endif
