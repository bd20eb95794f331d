/* Slow work in the background: checkpoints, making replicas durable before a
 * raft snapshot is written, free disk space; and when raft compacts its log. */
#ifndef FLOTILLA_UPKEEP_H
#define FLOTILLA_UPKEEP_H

#include <stddef.h>
#include <stdint.h>
#include <uv.h>

#include "lib/base/db_name.h"
#include "daemon/base/worker.h"
#include "daemon/db/log/log_reach.h"

struct journal_content;
struct node;
struct node_status;
struct db;
struct upkeep_sync;
struct upkeep_wal_note;

#define CHECKPOINT_FRAMES 1000 /* SQLite's own default */
/* The WAL is this long: the replica's worker itself finishes the checkpoint. */
#define CHECKPOINT_FRAMES_URGENT (4 * CHECKPOINT_FRAMES)
#define CHECKPOINT_RETRY_MS 1000
#define DISK_CHECK_MS 1000
#define DISK_CHECK_NEAR_MS 100 /* below four times min_free */
#define TRAILING_MIN 4 /* entries that stay in the log, however large */
#define LOG_FULL_SNAPSHOTS 16 /* times snapshot_bytes; see compaction.c */

/* The job that starts to write a WAL to the disk, up to `end`. */
struct upkeep_write_out
{
    struct job job; /* first */
    const char *dir; /* borrowed */
    char name[DB_NAME_MAX + 1];
    uint64_t end; /* 0: it is not posted */
};

/* The process that the last checkpoint of a large WAL found in its way. */
struct wal_reader
{
    int pid; /* as replica_oldest_reader gives them */
    uint32_t frame;
    uint64_t since; /* uv_now() */
    bool is_named;  /* it has stayed for long, and was logged */
};

enum wal_restart {
    WAL_STAYS,
    WAL_BOUNCES, /* readers are asked to leave it */
    WAL_IS_DUE   /* the next write is to begin a new one */
};

/* Of one database; checkpoint.c. */
struct db_checkpoint
{
    enum wal_restart restart;
    bool wal_is_full;   /* writers are to give the replica back for a restart */
    bool wal_is_purged; /* a purge waits, so no old frame may stay in its file */
    bool is_failing;    /* logged */
    struct wal_reader reader;
    uint32_t write_outs;              /* so many steps of the WAL were given to the disk */
    uint64_t quiet_txid, quiet_since; /* nothing was written; uv_now() */
    uint64_t hindered_since;          /* uv_now(): the daemon is in the way of clients' checkpoints; or 0 */
};

struct upkeep
{
    struct node *node;
    uint64_t next_disk_check;
    bool checking_disk;
    struct job disk_job;
    bool disk_known;     /* free_bytes was found out at least once */
    uint64_t disk_found; /* the job's: bytes */
    int disk_errno;      /* the job's */
    bool disk_failing;   /* logged */
    uint64_t free_bytes;
    uint64_t bytes_since_disk; /* upkeep_wrote(), since that was found out */
    uint64_t bytes_at_look;    /* as it was when the job was posted */
    bool disk_low;
    bool disk_tight; /* less than half of min_free, or so it must be assumed */
    struct log_reach reach;
    uint64_t bytes_since_snapshot; /* with LOG_ENTRY_OVERHEAD for each entry */
    bool log_full;
    unsigned threshold; /* as raft was told; 0: not yet */
    unsigned trailing;  /* the same */
    uint64_t forget_index, forget_at; /* see upkeep_forget_before; uv_now() from which no member is waited for */
    /* raft waits for durability */
    bool snapshot_waiting;
    uint64_t syncing_index, synced_index; /* the replicas have the log up to there */
    struct upkeep_sync *syncs;     /* owned */
    struct upkeep_wal_note *notes; /* owned; checkpoints not to be tried yet */
    struct upkeep_write_out write_out;
};

/* Does this node lead with too little disk or too long a log, and somebody else has
 * disk enough? */
bool upkeep_handing_over(const struct upkeep *u);

/* Is there space for more of raft's log, or for pages by resync? */
bool upkeep_has_room(const struct upkeep *u);

/* The free disk space above min_free; UINT64_MAX while it is not known. */
uint64_t upkeep_spare_bytes(const struct upkeep *u);

/* Is db's WAL overdue for a restart, and larger than the space that the disk can still spare? Then
 * readers that are no administrators must let go of it, before writes fail. */
bool upkeep_wal_crowds_disk(const struct upkeep *u, const struct db *db);

/* Sets the notice for a process that keeps a large WAL from being checkpointed, if there is one. */
void upkeep_wal_status(const struct upkeep *u, struct node_status *s);

/* Are entries of raft's log taken from a leader? */
bool upkeep_takes_entries(const struct upkeep *u);

/* Does a full log still take entries? A leader that needs it for a majority grants no lock. So few
 * entries still come, and one may be the DROP that frees the log. */
bool upkeep_takes_last_entries(const struct upkeep *u);

/* Does this database keep the node from making a manifest? */
bool upkeep_keeps_log_for(const struct upkeep *u, const struct db *db);

/* Does this node lead with a log that is twice as long as that, because nobody else can? */
bool upkeep_log_is_over(const struct upkeep *u);

/* This many bytes of entries or pages are about to be written: with their copies
 * they count as taken until the disk is looked at again. */
void upkeep_wrote(struct upkeep *u, size_t bytes);

/* Before raft_start: the entries up to the manifest are not applied again, but they take memory. */
void upkeep_log_found(struct upkeep *u, const struct journal_content *log);

/* Compact the log as soon as it can begin at this index. 0: no longer. */
void upkeep_forget_before(struct upkeep *u, uint64_t index);

/* fsm.c applied an entry of this many bytes. */
void upkeep_entry(struct upkeep *u, size_t bytes);

/* The manifest was made (raft's snapshot callback), or one was restored. */
void upkeep_snapshot_taken(struct upkeep *u);

/* raft_guard's before_snapshot: sync every replica once it has applied what is
 * applied now, then raft_guard_snapshot_go: later, never from within this. */
void upkeep_before_snapshot(struct upkeep *u);

/* The same before the leader's manifest is installed. False: ask again later. */
bool upkeep_log_may_go(struct upkeep *u);

/* A database whose sync a manifest waits for, or NULL. */
const char *upkeep_unsynced(const struct upkeep *u);

/* The WAL of db grew, or its writer is done: checkpoint it in the background
 * if it is time. */
void upkeep_wal(struct db *db);

/* Try once to copy and truncate the WAL, however short it is. Readers may make that hold up writes for a quarter of
 * a second. False: not now. */
bool upkeep_restart_wal(struct db *db);

/* A checkpoint for a client has ended with rc. The upkeep takes its turn now, because such
 * checkpoints may follow each other without a pause. */
void upkeep_after_client(struct db *db, int rc);

/* Somebody is about to write, and has no old snapshot to lose. True once: the job that lets it
 * happen calls replica_restart_wal_now first. */
bool upkeep_begins_wal(struct db *db);

#endif
