/* One database on this node: where raft stands with it, where the replica
 * stands, and what lies between.
 *
 *   raft (fsm.c) --db_committed--> pending --apply job--> replica (worker)
 *
 * daemon/status/replica_state.h has the replica's states, and the moves between them.
 *
 * One that nobody uses has no struct db at all: see db_sleep.h.
 *
 * CLOSED: this node is a lame duck (drain.h). The files are let go, the fence
 * and the WAL's write lock with them, so that clients may stand in for the
 * daemon and bring the replica forward themselves. What raft commits meanwhile
 * waits in pending; what the replica has by then is skipped when it opens.
 *
 * In any state the replica has at most one owner (db_owner.h). While that is a
 * local write transaction, nothing is applied: pending grows. pending is bounded in
 * bytes, except for what the node was counted for; beyond that its content is dropped and the replica
 * is DESYNCED, to be brought forward by resync. Loop thread only; the replica itself is the
 * worker's while a job runs. */
#ifndef FLOTILLA_DB_H
#define FLOTILLA_DB_H

#include <assert.h>
#include <stdint.h>
#include <uv.h>

#include "lib/format/entry.h"
#include "lib/format/posfile.h"
#include "lib/replica/replica.h"
#include "daemon/base/holder.h"
#include "daemon/base/node.h"
#include "daemon/base/worker.h"
#include "daemon/db/catalog.h"
#include "daemon/db/db_owner.h"
#include "daemon/db/lockq.h"
#include "daemon/db/repair/scrub.h"
#include "daemon/db/traffic.h"
#include "daemon/members/peers.h"

/* Recent records that are kept for whoever asks for the lock: of one database,
 * and of all of a node together. */
#define DB_RING_MAX 4096
#define DB_RING_BYTES (16u << 20)
#define DB_RING_BYTES_ALL (64u << 20)
/* A view keeps the WAL from being started over, however long it gets. */
#define VIEW_WAL_MAX (1u << 30) /* bytes: a minute of writing at full speed */
#define VIEW_RATE_MIN (256u << 10) /* bytes of pages per second: 1 GiB takes an hour */
#define VIEW_GRACE_MS 60000 /* before a rate says anything */

struct node;
struct lease;
struct resync;
struct db_seed;

/* Why it is DESYNCED. */
#define DB_COMPACTED "log compacted"
#define DB_NO_PARCEL "missed a large transaction"
#define DB_AHEAD "ahead of the log"

/* A committed record waiting for the replica, or kept for others. */
struct db_record
{
    struct db_record *next;
    struct db_record *prev; /* in the ring */
    size_t n;
    unsigned refs; /* pending list, ring, running job */
    uint64_t txid;
    uint64_t before, after;
    bool first, last; /* fragment */
    uint64_t parcel;  /* the commit id, if its pages are in one */
    uint8_t bytes[];
};

/* Called when the replica may have moved, or its state changed. */
struct db_waiter
{
    struct db_waiter *prev, *next;
    bool due; /* db.c's */
    void *data;
    void (*cb)(struct db_waiter *w);
};

/* A transaction that raft's log has, to be noted once the replica has it. */
struct db_reached
{
    uint64_t txid, index; /* index 0: of a snapshot */
    bool waits;
};

/* The process that the last checkpoint of a large WAL found in its way; checkpoint.c. */
struct wal_reader
{
    int pid; /* as replica_oldest_reader gives them */
    uint32_t frame;
    uint64_t since; /* uv_now() */
    bool is_named;  /* it has stayed for long, and was logged */
};

struct db
{
    struct node *node;
    char name[DB_NAME_MAX + 1];
    struct db *next; /* node's list */
    struct db_row *row; /* NULL: it was dropped, or has gone to sleep */
    uint64_t created; /* raft's index of its CREATE, or of a manifest that did not say */
    uint64_t created_term;
    bool created_exact;

    /* raft's view: the chain up to last_applied */
    struct position fsm;
    uint64_t fsm_index; /* raft's, of that transaction; 0: it was in a snapshot */
    uint64_t fsm_since; /* the same, or that of the snapshot */
    uint32_t fsm_pages, page_size;
    bool fsm_open; /* the last record was not its transaction's last */
    uint64_t fsm_open_term; /* raft's term when it was applied */
    struct outcomes outcomes;

    /* the replica */
    enum db_state state; /* db_enter alone changes it */
    struct progress progress;
    char why[96]; /* of DESYNCED: "diverged", "log compacted", … */
    struct replica replica;
    struct worker worker;
    enum db_owner owner; /* db_owner.c alone changes these three */
    unsigned n_readers;
    bool checkpointing; /* one of the readers is DB_READER_CHECKPOINT */
    struct position applied; /* the loop's copy of replica.position */
    struct db_reached reached;
    uint32_t n_pages, wal_frames;
    struct db_record *pending_head, *pending_tail;
    size_t pending_bytes;
    uint64_t pending_txid; /* newest complete transaction in pending or applied */
    uint64_t n_applies;    /* jobs that have applied their records */
    bool applied_open; /* the last record applied was not its transaction's */
    bool resting;      /* to be CLOSED: nothing more is begun */
    uint64_t wanted_txid; /* a reader waits for it, so a drained node opens the replica */
    uint64_t rest_at;  /* uv_now() since when */
    struct lease *lease; /* daemon/writers/; NULL: no client has written yet */
    struct resync *resync; /* target side, while RESYNCING */
    bool checkpoint_failing; /* logged */
    struct wal_reader wal_reader;
    bool wal_bouncing; /* checkpoint.c: readers are asked to leave the WAL */
    bool wal_is_due;   /* the same: the next write is to begin a new one */
    bool wal_is_full;  /* the same: writers are to give the replica back for that */
    bool wal_is_purged; /* the same: a purge waits, so no old frame may stay in its file */
    uint32_t wal_write_outs; /* the same: so many steps of it were given to the disk */
    uint64_t quiet_txid, quiet_since; /* the same: nothing was written; uv_now() */
    uint64_t hindered_since; /* uv_now(): the daemon is in the way of clients' checkpoints; or 0 */
    uint64_t retry_at; /* disk full, or files locked: apply again then; 0: not */
    bool strayed; /* db_has_strayed was true, or the log has contradicted the replica since */
    bool proven; /* since it is open, the cluster was seen to have what it has */
    uint64_t ahead_txid, ahead_since; /* of the log; uv_now() */
    bool disk_full;
    uint64_t resync_after; /* uv_now(): not before */
    unsigned resync_failures; /* since the last that succeeded */
    uint32_t served_to;       /* source side: the last target, how often in a row, until when */
    unsigned served;
    uint64_t served_at;
    char open_error[256];   /* OPENING: why the last attempt failed; "" if the files were only busy */
    const char *unfinished; /* OPENING: why the file that is there is waited for */
    struct db_seed *seed; /* seed.c: under way */
    bool is_wanted;       /* db_new_file.c: a client waits for the file that is there */
    uint32_t sent_page_size; /* seed.c: of parts sent before the file was overwritten; or 0 */
    uint64_t inode;       /* the loop's copy of replica_inode() */
    uint64_t part_at; /* uv_now() when the log had a part of what another node
                         brings, which is not the last; 0: it had not */
    uint64_t adopt_until; /* uv_now(): by then it is to be, as ordered; 0: no order */
    char copies[160];     /* of SUSPECT, undecided: what the members have, or "" */
    uint64_t copies_since; /* uv_now() since when */
    bool copies_told;      /* it is in this node's log */
    int64_t modified_ms; /* UTC: when the files were written, before this node did */
    struct scrub_db scrub;
    uint64_t schema_check_at; /* uv_now(); UINT64_MAX while one is queued */
    uint64_t look_at; /* db_restore.c: for the files, or again after a failure */
    bool looking;
    bool displaced; /* somebody removed them; nothing is applied */
    bool is_denied; /* replica_is_denied() */
    bool was_removed; /* db_missing.c: while they were closed; not reported yet */
    bool said_lost;
    bool restore_failing; /* logged */
    bool overwritten; /* db_overwritten.c: OPENING, but the replica is still open */
    uint64_t writing, written_at; /* the same: replica_writing(), and uv_now() since when */
    bool copied; /* the same: what is in the files now is to be set aside */

    /* db_perms.c */
    uint64_t perms_version; /* the registry's, when it was last looked at */
    struct pos_perms perms_asked;
    unsigned n_perms_steps;
    bool perms_are_proposed;

    /* db_lack.h */
    bool is_intact; /* it is resynced only by order, so it keeps what is pending */
    bool keeps_log; /* it lacks pages only in memory: the log on the disk has them */
    bool has_later_files; /* OPENING: the files belong to a later database of this name */
    struct log_place waived; /* the leader of that term needs no pages of it up to that index */
    struct log_place drop;   /* the DROP that this node has proposed as leader */
    uint64_t sync_at, lost_since, needed_until, unopened_since; /* uv_now() */
    uint64_t held_txid;    /* OPENING: a client has the files, and they are on the disk up to there */
    uint64_t blocks_since; /* see db_blocks_commits; 0: it does not */
    bool is_unopenable; /* db_cannot_open has lasted */

    /* db_sleep.c */
    struct replica_guard guard; /* until the replica is open; the worker's while a job runs */
    uint64_t used_at; /* uv_now() */
    uint32_t heat;    /* its transactions, the older ones counting less */
    bool is_used;     /* by more than the sweep */
    bool is_awaited;  /* a client has asked for it */
    bool is_routine;  /* OPENING only because it was asleep, or is new */
    bool has_slept;
    bool was_in_use;  /* when the node last ended: the log has woken it at the start */
    bool has_room;    /* it counts among the catalog's n_open */
    bool unsynced;    /* the replica has changed since it woke */

    /* the leader's part */
    struct traffic traffic;
    uint64_t successor_txid; /* of the replica that was last granted the lock early */
    struct lockq lockq;
    struct peer_request probe; /* is the lock's holder writing? */
    uint64_t probed_at;
    struct holder holder; /* at the leader: the last answer, */
    uint64_t holder_grant; /* and the grant that it was about */
    struct holder_line holder_line;
    struct proposed *proposed; /* leader.c: the proposal under way */
    struct db_record *ring_head, *ring_tail; /* recent records, for grants */
    size_t ring_bytes;
    unsigned ring_n;

    struct db_waiter *waiters;
    bool dropped;
    bool leaving;    /* db_remove.c: dropped, and its files are still there */
    bool keeps_files; /* they may be the last copy, and are marked so (db_damage.h) */
    bool removing;   /* a job is removing them */
    bool unknown;    /* to the cluster: there are only its files */
    bool keeps_content; /* the same: SQLite's own files stay */
    bool spares_copies; /* the DROP is replayed after a restart, so it leaves copied files alone */
    bool has_leftovers; /* such files were found, and are cleared away once the DROP is done */
};

/* Find it for somebody who is about to use it, or NULL. One that is asleep is woken: it is OPENING
 * then. catalog_find wakes none. */
struct db *db_find(struct node *n, const char *name);

/* Wake it for the log or the sweep: its files are opened when there is room. */
struct db *db_wake_row(struct node *n, struct db_row *row);

/* Without the log line and the news of db_set_state. */
static inline void db_enter(struct db *db, enum db_state state)
{
    assert(db_state_may_move(db->state, state));
    db->state = state;
    db->progress = (struct progress){0};
}

/* It is in use. */
static inline void db_touch(struct db *db)
{
    db->used_at = uv_now(db->node->loop);
    db->is_used = true;
}

/* Its files are about to be opened, and nothing is known to be wrong with them. */
static inline bool db_is_waking(const struct db *db)
{
    return db->state == DB_IS_OPENING && db->is_routine && db->why[0] == '\0' &&
           db->unfinished == NULL;
}

/* The same, and nothing is known to be right, either. */
static inline bool db_is_unchecked(const struct db *db)
{
    return db_is_waking(db) && db->row->files != ROW_GOOD;
}

static inline bool db_cannot_open(const struct db *db)
{
    return db->state == DB_IS_OPENING && (db->open_error[0] != '\0' || db->unfinished != NULL || db->overwritten);
}

/* Has the log since it woke nothing for it? Then a snapshot takes nothing from it. */
static inline bool db_needs_no_log(const struct db *db)
{
    return db->fsm_index == 0 && (db->has_slept || db->is_routine);
}

static inline struct life db_life(const struct db *db)
{
    return (struct life){db->created, db->created_exact ? db->created_term : LIFE_AT_LATEST};
}

/* What a member has of the database: see peer_has. */
static inline bool db_on_peer(const struct peer *p, const struct db *db, bool is_hopeful, struct peer_db *out)
{
    return peer_has(p, db->name, db_life(db), db->fsm, db->fsm_since, is_hopeful, out);
}

static inline bool row_on_peer(const struct peer *p, const struct db_row *row, bool is_hopeful, struct peer_db *out)
{
    return peer_has(p, row->name, row_life(row), row->fsm, row->fsm_since, is_hopeful, out);
}

/* Copy what the row says from its database, if that is awake. */
void db_update_row(struct db_row *row);

/* Can the cluster take one more of this name, beside `more` that are on their way?
 * FLO_TOOBIG, FLO_INVALID: *why says why not. */
int db_cluster_takes(const struct node *n, const char *name, unsigned more, const char **why);

/* Before a CREATE is proposed: does this node know of a reason against it? FLO_INVALID; or
 * FLO_FULL: it could not make the files. */
int db_may_create(const struct node *n, const char *name, const char **why);

/* What the leader means by refusing a CREATE with this; or "". */
const char *db_why_not_created(int rc);

/* Make it known, and leave it asleep. NULL: out of memory. */
struct db_row *db_add_row(struct node *n, const char *name, struct life life);

/* Make it known and open its files. FLO_EXISTS, FLO_NOMEM. */
int db_create(struct node *n, const char *name, struct db **out);

/* The same, with its life. */
int db_create_at(struct node *n, const char *name, struct life life, struct db **out);

/* End it, deleting its files. Asynchronous; the object goes away by itself. Another
 * database may have its name at once, and is opened when these files are gone. */
void db_drop(struct db *db);
void db_drop_row(struct node *n, struct db_row *row);

/* Remove what is left of a database that the cluster does not know. For a node that has replayed
 * its log. keeps_content: SQLite's own files stay. */
void db_remove_left(struct node *n, const char *name, bool keeps_content);

/* The database of this name whose files are being removed, or NULL. */
const struct db *db_leaving(const struct node *n, const char *name);

/* A client waits for it. If somebody has put a file in its place while it was empty, open that
 * now. True: that file is not open yet. */
bool db_want_file(struct db *db);

/* True if this file was renamed from a database that still has it open. Opening it under its new
 * name would share that one's locks, and closing it would drop them. */
bool db_holds_file(const struct node *n, const char *name);

/* Close everything without deleting. To be called again while the replica has an owner or
 * readers; node_stop waits for n->n_workers == 0. */
void db_close(struct db *db);
void dbs_close(struct node *n);

/* raft committed this record (bytes are copied): it waits for db_pump, unless it belongs to
 * the writer, which publishes it itself. */
void db_committed(struct db *db, const struct record *rec, const void *bytes,
                  size_t n);

/* The writer gives its transaction up, made of these records. The first n_in_log, which
 * raft has committed already, wait for the rest like anybody's. */
void db_given_up(struct db *db, const struct txn_builder *b, size_t n_in_log);

/* The same, learnt ahead of raft: it is sent before the leader's grant. */
void db_learn(struct db *db, const struct record *rec, const void *bytes,
              size_t n);

/* raft's snapshot says that the database is here. */
void db_restored(struct db *db, struct position p, uint32_t n_pages,
                 uint32_t page_size);

/* All of the log as it was when the leader became ready is applied: what could
 * not be identified by now is desynced. */
void db_replayed(struct db *db);

/* Transactions that were committed, and that this replica did not have when somebody
 * changed it. */
uint64_t db_lacks(const struct db *db);

/* Did the log follow another copy since this replica's position? Then what this one has
 * may be nowhere else any more. */
bool db_is_overruled(const struct db *db);

/* Has this replica an entry that is not in raft's log? Then the node came back from a later
 * copy than those that the cluster went on from, and what this one has may be nowhere else. */
bool db_has_strayed(const struct db *db);

/* Somebody says that of all copies of an undecided database this node's is right; raft's
 * log follows it within some seconds, and the others are resynced. FLO_OK: begun;
 * FLO_NOTFOUND; FLO_NOLEADER; FLO_INVALID: it is not undecided; FLO_DESYNCED: this copy
 * cannot be read. text gets one line. */
int db_order_adoption(struct node *n, const char *name, char *text, size_t text_n);

/* Propose to the leader a transaction without a page, which takes the log from where it is to
 * this checksum, if nobody has the write lock. ask is answered, maybe at once, unless this
 * returns an error. */
int db_propose_empty(struct db *db, uint64_t commit_id, uint32_t n_pages, uint64_t checksum,
                     struct peer_request *ask);

/* Apply what waits, if that is possible now. */
void db_pump(struct db *db);

/* Called at each tick: open or apply again after a failure, and apply records that nothing else would. */
void db_retry(struct db *db);

/* Close the files, and open them again: they are not what they were. Does nothing unless
 * the replica can be claimed for that. */
void db_reopen(struct db *db);

/* A look at the files has found this: begin their repair, if they need one. */
void db_files_found(struct db *db, enum files_state files);

/* Has somebody removed or replaced the files, and are they about to be put back? */
bool db_awaits_files(struct db *db);

enum db_loss {
    DB_NOT_LOST,
    DB_MISSING, /* most nodes lack its files or their newest pages, and the others do not answer */
    DB_LOST     /* all nodes lack them */
};
enum db_loss db_loss(const struct db *db);

/* Does another node bring the content of this database, and is not done? Nobody is to
 * write to it then. */
bool db_is_coming(const struct db *db);

/* The content is only here, and on its way to the others; and is on this disk, so that
 * raft's log need not have it. */
bool db_is_durable_part(const struct db *db);

/* Let the files of a GOOD one go as soon as nothing uses them: CLOSED. To be
 * called again until it is. */
void db_rest(struct db *db);

/* Open them again, if they were; no more rest. To be called again until it is
 * not CLOSED. */
void db_wake(struct db *db);

/* Mark DESYNCED (why: short, for sync-status) and drop what waits. */
void db_desync(struct db *db, const char *why);

/* The same on an operator's order. If a GOOD replica turns out to be the only copy, db_retry puts it back. */
void db_order_resync(struct db *db, const char *why);

/* The replica has moved by other means than apply jobs: by a client's transaction
 * or a resync. What is DESYNCED stays so until it was repaired. */
void db_moved(struct db *db);

/* What the other nodes are told of it. */
enum db_health db_health(const struct db *db);

/* This transaction is committed: by raft's log here, or by what the leader said,
 * which may be before it comes in the log. */
void db_note_outcome(struct db *db, uint64_t txid, uint64_t commit_id);

/* The commit id of the newest transaction. False: there is none, or it is not known. */
static inline bool db_newest_commit(const struct db *db, uint64_t *commit_id)
{
    const struct outcome *o = outcomes_find(&db->outcomes, db->fsm.txid);

    *commit_id = o != NULL ? o->commit_id : 0;
    return o != NULL;
}

/* Outcome of a commit: FLO_OK, FLO_NOTFOUND (certainly not), FLO_UNKNOWN: not yet,
 * too long ago, or adopted, and so anybody's. */
int db_outcome(const struct db *db, uint64_t txid, uint64_t commit_id);

/* The same for a transaction that may be of another database, or of an earlier one with this name. */
int db_token_outcome(const struct db *db, uint64_t txid, uint64_t commit_id);

/* Does the id say that it is of such a transaction? */
bool db_disowns(const struct db *db, uint64_t commit_id);

/* Databases can share an origin (lib/format/commit_id.h). True if each one with this id's origin has another transaction
 * at txid. A dropped database denies nothing. */
bool dbs_all_deny(const struct node *n, uint64_t txid, uint64_t commit_id);
void db_note_dropped_origins(const struct db *db);

/* Shall this view be closed, since the WAL is over VIEW_WAL_MAX and whoever reads is
 * slower than VIEW_RATE_MIN? It is open for so long, and so many pages are done with. */
static inline bool db_view_too_slow(const struct db *db, uint64_t open_ms,
                                    uint64_t pages)
{
    return (uint64_t)db->wal_frames * db->page_size > VIEW_WAL_MAX &&
           open_ms > VIEW_GRACE_MS &&
           pages * db->page_size < open_ms * VIEW_RATE_MIN / 1000;
}

/* Why a client does not get the write lock now; db_why_locked: because somebody else has it. */
const char *db_why_busy(const struct db *db, wire_str text);
const char *db_why_locked(const struct db *db, wire_str text);

void db_wait(struct db *db, struct db_waiter *w);
void db_unwait(struct db *db, struct db_waiter *w);

/* Forget the recent records. */
void db_ring_drop(struct db *db);

/* Records in the ring after txid, oldest first, which end with those of
 * db->fsm.txid, or fragments of the next one; NULL when it does not reach back
 * that far (ok is false) or there are none (ok is true). */
struct db_record *db_ring_after(struct db *db, uint64_t txid, bool *ok);

#endif
