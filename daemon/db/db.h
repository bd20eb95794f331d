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
#include "daemon/base/node.h"
#include "daemon/base/worker.h"
#include "daemon/db/catalog.h"
#include "daemon/db/db_apply.h"
#include "daemon/db/db_entry.h"
#include "daemon/db/db_owner.h"
#include "daemon/db/db_sleep.h"
#include "daemon/db/files/db_perms.h"
#include "daemon/db/files/db_remove.h"
#include "daemon/db/files/seed.h"
#include "daemon/db/leading.h"
#include "daemon/db/lockq.h"
#include "daemon/db/log/db_lack.h"
#include "daemon/db/repair/db_copies.h"
#include "daemon/db/repair/db_files.h"
#include "daemon/db/repair/resync.h"
#include "daemon/db/repair/scrub.h"
#include "daemon/db/schema_check.h"
#include "daemon/db/traffic.h"
#include "daemon/db/upkeep.h"

/* A view keeps the WAL from being started over, however long it gets. */
#define VIEW_WAL_MAX (1u << 30) /* bytes: a minute of writing at full speed */
#define VIEW_RATE_MIN (256u << 10) /* bytes of pages per second: 1 GiB takes an hour */
#define VIEW_GRACE_MS 60000 /* before a rate says anything */

struct node;
struct lease;

/* Why it is DESYNCED. */
#define DB_COMPACTED "log compacted"
#define DB_NO_PARCEL "missed a large transaction"
#define DB_AHEAD "ahead of the log"

/* Called when the replica may have moved, or its state changed. */
struct db_waiter
{
    struct db_waiter *prev, *next;
    bool due; /* db.c's */
    void *data;
    void (*cb)(struct db_waiter *w);
};

/* Why it is still OPENING. */
struct db_opening
{
    char error[256];        /* why the last attempt failed; "" if the files were only busy */
    const char *unfinished; /* why the file that is there is waited for */
    bool is_wanted;         /* a client waits for that file */
    bool has_later_files;   /* the files belong to a later database of this name */
};

/* See db_rest. */
struct db_rest
{
    bool is_due;          /* to be CLOSED: nothing more is begun */
    uint64_t since;       /* uv_now() */
    uint64_t wanted_txid; /* a reader waits for it, so a drained node opens the replica */
};

/* The plain fields are those of db.c, db_row.c and db_apply.c. Each struct belongs to the part whose header
 * declares it. */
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

    /* the replica */
    enum db_state state; /* db_enter alone changes it */
    char why[96]; /* of DESYNCED: "diverged", "log compacted", … */
    struct position applied; /* the loop's copy of replica.position */
    uint32_t n_pages, wal_frames;
    uint64_t inode;       /* the loop's copy of replica_inode() */
    int64_t modified_ms; /* UTC: when the files were written, before this node did */
    uint64_t retry_at; /* disk full, or files locked: apply again then; 0: not */
    struct db_waiter *waiters;
    struct db_opening opening;
    struct db_rest rest;

    struct replica replica;
    struct worker worker;
    struct progress progress;
    struct db_use use;
    struct db_pending pending;
    struct db_ring ring;
    struct outcomes outcomes;
    struct db_entry entry;
    struct db_checkpoint checkpoint;
    struct db_sleep sleep;
    struct db_schema_check schema_check;
    struct db_lack lack;
    struct db_undecided undecided;
    struct db_resync resync;
    struct scrub_db scrub;
    struct db_files files;
    struct db_adoption adoption;
    struct db_perms perms;
    struct db_removal removal;
    struct traffic traffic;
    struct lockq lockq;
    struct db_leading leading;
    struct lease *lease; /* daemon/writers/; NULL: no client has written yet */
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

static inline bool db_is_dropped(const struct db *db)
{
    return db->removal.stage != REMOVAL_NONE;
}

/* The same, and its files are still there. */
static inline bool db_is_leaving(const struct db *db)
{
    return db->removal.stage == REMOVAL_WAITS || db->removal.stage == REMOVAL_RUNS;
}

/* It is in use. */
static inline void db_touch(struct db *db)
{
    db->sleep.used_at = uv_now(db->node->loop);
    db->sleep.is_used = true;
}

/* Its files are about to be opened, and nothing is known to be wrong with them. */
static inline bool db_is_waking(const struct db *db)
{
    return db->state == DB_IS_OPENING && db->sleep.is_routine && db->why[0] == '\0' &&
           db->opening.unfinished == NULL;
}

/* The same, and nothing is known to be right, either. */
static inline bool db_is_unchecked(const struct db *db)
{
    return db_is_waking(db) && db->row->files != ROW_GOOD;
}

static inline bool db_cannot_open(const struct db *db)
{
    return db->state == DB_IS_OPENING &&
           (db->opening.error[0] != '\0' || db->opening.unfinished != NULL || db->files.overwritten);
}

/* Has the log since it woke nothing for it? Then a snapshot takes nothing from it. */
static inline bool db_needs_no_log(const struct db *db)
{
    return db->fsm_index == 0 && (db->sleep.has_slept || db->sleep.is_routine);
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

/* For copies outside the cluster: an entry that includes the database's last transaction, with term 0 if that is
 * forgotten. And is an entry part of the log that counts? */
struct log_place db_last_entry(const struct node *n, const struct db_row *row);
bool db_log_has(const struct node *n, struct log_place e);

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
