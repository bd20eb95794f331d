/* What the parts of the database module share:
 *
 *   db.c              its life, its state, who waits for it
 *   db_row.c          it is made, woken, and put back into the catalog
 *   db_sleep.c        when that happens
 *   db_owner.c        who may use the replica, and when
 *   db_apply.c        what raft committed, on its way to the replica
 *   db_lack.c         pages that the log names, and the disk does not have
 *   db_ahead.c        a replica that has more than the log
 *   db_entry.c        a replica of another history than the log's
 *   log_reset.c       a replica that the log has to follow
 *   db_empty.c        transactions without a page
 *   seed.c            a replica whose content goes to the other nodes
 *   db_new_file.c     a file that somebody put in the place of an empty database
 *   db_perms.c        who may use it, on all nodes
 *   db_remove.c       which database the files belong to, and how they are deleted
 *   db_restore.c      files that somebody else removed
 *   db_missing.c      the same while they were closed
 *   db_overwritten.c  files that somebody else wrote to */
#ifndef FLOTILLA_DB_IMPL_H
#define FLOTILLA_DB_IMPL_H

#include "daemon/db/db.h"

/* What a worker's job does for a database. */
struct db_job
{
    struct job job;
    struct db *db;
    struct db_record *records; /* apply: taken from pending */
    struct db_record *stopped_at;
    struct position identity;
    const char *unfinished; /* open: the file is */
    bool replayed; /* open: raft's log was, before */
    bool repeats;  /* open, remove: db_repeats_log */
    bool is_wanted;  /* open: as in struct db */
    bool is_unwritten; /* open: the cluster has no transaction of it */
    bool awaits_sync; /* open: a manifest or the gate waits for these files to be on the disk */
    bool has_source; /* open: other nodes have its content */
    bool had_files, is_gone; /* open: db_had_files, and db_file_is_gone */
    bool begins_wal; /* apply: upkeep_begins_wal */
    bool strayed;  /* open, remove: db_has_strayed */
    char kept[DB_NAME_MAX + 32]; /* remove: the name of what was set aside */
    uint64_t writing; /* overwritten: replica_writing() */
    bool copied;      /* the same: replica_let_go() */
    bool is_denied;   /* look */
    uint64_t perms_hash; /* look */
    struct perms_step *perms; /* open, and db_perms.c; owned */
    enum files_state files; /* look, apply */
    int rc;
};

static inline uint64_t db_now(const struct db *db)
{
    return uv_now(db->node->loop);
}

/* Is the node applying entries that it may have applied before it was restarted? */
bool db_repeats_log(const struct db *db);

/* True if the files under this name are a replica, not a user's files or copy. Worker thread. */
bool db_has_own_files(const struct db *db);

/* Memory, or a job; zeroed. Out of memory stops the node. */
void *db_allocate(const struct db *db, size_t bytes);
struct db_job *db_job_new(struct db *db, void (*run)(struct job *),
                          void (*done)(struct job *));

/* Change the state, with a line in the log; not once it is DROPPED. */
void db_set_state(struct db *db, enum db_state state);

/* Copy what the loop needs from the replica, while no job runs. */
void db_refresh(struct db *db);

/* Call all waiters. */
void db_tell(struct db *db);

void db_records_free(struct db_record *list);
void db_pending_drop(struct db *db);

/* After the files were opened or resynced: if pending does not follow the replica, and the recent
 * records do, take those. A transaction's first fragments may be nowhere else. */
void db_pending_refill(struct db *db);

/* DESYNCED, if nothing that raft will say follows the replica, or it is where raft is
 * with another content. */
void db_check_gap(struct db *db);

/* At each tick: DESYNCED, if it has what the cluster never committed. */
void db_check_ahead(struct db *db);

/* After an apply, and at each tick: note which entry of raft's log the replica has. */
void db_note_entry(struct db *db);

/* Is there no other node that it could be repaired from? */
bool db_is_only_copy(const struct db *db);

/* If raft's log has to follow this replica (log_reset.c), have it do so. True: that is
 * under way, or is tried again by the next call. */
bool db_reset_log(struct db *db);

/* SUSPECT: if the cluster has nothing yet, or a part of this content, the others get it.
 * True: that is under way, or is tried again by the next call. */
bool db_seed(struct db *db);

/* It is not SUSPECT any more, or goes away. */
void db_seed_end(struct db *db);

/* Its replica is closed, at the log's position: the row takes over, and db goes away. */
void db_become_row(struct db *db);

/* A database without a row and without files, which opens none. */
int db_new(struct node *n, const char *name, struct db **out);

/* OPENING, with the files closed: open them, now or at a later tick. */
void db_open(struct db *db);

/* On the worker, in this job: open the files, if they are this database's. FLO_EXISTS: they
 * are of a later one of its name, which raft's log will come to. */
int db_open_files(struct db *db, const struct db_job *j);

/* Of a dropped one: delete the files, or go on with that. open: it was GOOD. */
void db_remove_files(struct db *db, bool open);

/* The same as db_open_files, unless somebody is still writing a new file there: then FLO_BUSY, and
 * j->unfinished says why. */
int db_open_finished(struct db *db, struct db_job *j);

/* True if it was empty and somebody has filled its file. It is then reopened, now or soon. */
bool db_reopen_if_filled(struct db *db);

/* Has the cluster nothing of it yet, or only parts of an adoption? */
bool db_lacks_content(const struct db *db);

/* At each tick: are the files still there? If not, put them back. */
void db_look_for_files(struct db *db);

/* On the worker, before the files are closed: put them back if somebody has just removed them. They
 * may be closed afterwards. */
void db_save_files(struct db *db);

/* Say that somebody has removed the files: in the log, from any thread; or in the events, too. */
void db_log_removed(const struct db *db);
void db_report_removed(struct db *db);

/* Before it is opened: has this node had its files? And, on the worker, are they gone? */
bool db_had_files(const struct db *db);
bool db_file_is_gone(const struct db *db);

/* At each tick: report what opening has found, and a database that no node has. */
void db_report_missing(struct db *db);

/* For want of space, as a rule: says so once, and has it tried again later. */
void db_restore_failed(struct db *db, int rc);

/* Somebody may have written to them, or surely has: see db_overwritten.c. */
void db_check_touched(struct db *db);
void db_overwritten(struct db *db);

/* At each tick while it is overwritten: open the files again once nobody writes. */
void db_await_writer(struct db *db);

/* A SUSPECT replica was not found in the log: it waits until it is known what the copies
 * of all members are, and is repaired as soon as one of them is good. */
void db_undecided(struct db *db);

/* A DESYNCED one that somebody changed waits, too, if there is no good copy any more. */
void db_reconsider(struct db *db);

/* Of a desynced replica: is it the only copy, and from a time that the log no longer continues? */
bool db_is_old_backup(const struct db *db);

/* The suspect content is that of txid. Does nothing unless the replica can be claimed for that. */
void db_identify(struct db *db, uint64_t txid);

#endif
