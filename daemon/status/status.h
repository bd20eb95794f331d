/* What a node knows about itself and its cluster, as plain data: filled by
 * daemon/clients/node_status.c, judged in this folder, and printed as JSON, metrics and rows. */
#ifndef FLOTILLA_STATUS_H
#define FLOTILLA_STATUS_H

#include <stdint.h>

#include "lib/wire/address.h"
#include "lib/directory/local_files.h"
#include "lib/base/position.h"
#include "lib/format/program.h"
#include "lib/wire/wire.h"
#include "daemon/status/node_verdict.h"
#include "daemon/status/replica_verdict.h"

#define STATUS_FILES_MAX 64
#define STATUS_RESYNCS_MAX 16
#define STATUS_MEMBERS_MAX 16 /* MEMBERS_MAX, and those that come and go */

/* What the members' copies of an undecided database are; db_copies.h. */
#define DB_COPIES_MAX 16

enum copy_kind {
    COPY_UNHEARD, /* its node is away, starting or drained */
    COPY_GOOD,    /* is what the log says, or will be by itself */
    COPY_CHANGED, /* somebody wrote to it: of no position that the log knows */
    COPY_USELESS  /* cannot be read, or of the past */
};

struct db_copy
{
    uint32_t node;
    enum copy_kind kind;
    uint64_t txid, checksum;
};

struct db_copies
{
    unsigned n; /* members that keep copies; 0: nothing is undecided */
    struct db_copy of[DB_COPIES_MAX];
};

/* A transaction that is too large for raft's log, on its way to a majority. */
struct large_status
{
    uint64_t bytes, sent; /* bytes 0: there is none */
    int64_t ms_left;      /* -1: not known yet */
};

struct db_status
{
    char name[DB_NAME_MAX + 1]; /* as people call it: catalog_label */
    char file[DB_NAME_MAX + 1];
    bool is_closed, has_open_error;
    bool is_unchecked; /* its files were not looked at yet; that is no fault */
    struct position position; /* of the local (or that follower's) replica */
    uint32_t page_size;
    uint32_t n_pages;
    uint32_t wal_frames;
    struct replica_verdict verdict; /* of another node's: only health and state */
    uint32_t lock_waiters;   /* clients here; at the leader also other nodes */
    uint32_t lock_holder;    /* leader only: node id, 0 none */
    uint64_t lock_held_ms;   /* leader only */
    uint32_t lock_pid;       /* a client of this node that has the lock, 0 none */
    struct large_status large; /* of a client of this node */
    uint64_t queued_bytes;   /* waiting to be applied */
    uint32_t stuck_pid;      /* a client that keeps the fence, 0 none */
    uint32_t held_pid;       /* a client whose commit is held until it is decided, 0 none */
    uint64_t held_ms;
    int64_t scrub_last_ms;   /* end of the last whole check, UTC; 0: none yet */
    uint64_t scrub_round_pages; /* checked in the one that is running */
    uint64_t scrub_pages, corrupt_pages; /* checked, found corrupt; in all */
    uint32_t unrepaired_page; /* the number of a corrupt page that awaits its repair; 0: none */
    struct db_copies copies; /* of an undecided one; else none */
    int64_t modified_ms;     /* undecided: when its files were written, UTC */
    uint64_t lacks; /* undecided: transactions that were committed and are not in it */
};

/* All databases of a node. */
struct db_summary
{
    uint64_t total, open, unchecked, behind, sick;
    uint64_t opening;   /* of the unchecked: were in use, so a power loss may have torn them */
    uint64_t unguarded; /* closed, and programs without the extension could write to them */
    uint64_t bytes;
    uint64_t unready;                      /* resting or unusable */
    char why_unready[READY_REASON_BYTES]; /* about one of them */
};

/* A file in the node's directory that the cluster does not have; new_files.h. */
struct file_status
{
    char name[2 * DB_NAME_MAX]; /* of the file */
    bool is_local;     /* it cannot be replicated, and state is the reason */
    const char *state; /* "being written", "set aside" … */
    uint64_t bytes;
};

/* What is wrong with a member whose machine answers; members/health.h. */
enum ailment {
    AILMENT_NONE,
    AILMENT_CERTIFICATE, /* expired: it keeps its connections, but can make no new one */
    AILMENT_BEHIND,      /* it does not store in time what the leader sends, and its disk is fast */
    AILMENT_DISK_SLOW,   /* the same, and its disk is slow */
    AILMENT_DISK_HANGS,
    AILMENT_SILENT       /* its machine answers, but its daemon does not */
};

static inline bool ailment_stops_storing(enum ailment a)
{
    return a >= AILMENT_BEHIND;
}

/* A client whose write transaction has kept others waiting, and is older than max-transaction-ms or
 * on a disk that hangs. */
struct blocker
{
    uint32_t pid;  /* 0: there is none */
    bool is_stuck; /* it has lost the write lock, and holds up only its own node */
    char database[DB_NAME_MAX + 1];
};

/* Pages that a node's log names and its disk does not have, so that it counts for no commit
 * (daemon/db/log/gate.h). The numbers of the steps travel in LACK. */
enum lack_step { LACK_WAITS, LACK_RESYNC, LACK_PARCEL, LACK_WRITES, LACK_STEPS };

struct lack
{
    uint32_t n_databases;           /* 0: it lacks nothing */
    char database[DB_NAME_MAX + 1]; /* the database that the next fields describe; "" if all are closed */
    enum lack_step step;
    uint64_t bytes; /* of the database or the parcel; 0 in other steps */
    uint8_t percent;
};

/* "lacks pages of app: its resync is at 40 % of 220 MB" */
#define LACK_TEXT_BYTES (136 + DB_NAME_MAX)
const char *lack_text(const struct lack *l, char out[LACK_TEXT_BYTES]);

/* Why a node cannot make files or processes. The numbers travel in TROUBLES. */
enum shortage {
    SHORTAGE_NONE,
    SHORTAGE_INODES,
    SHORTAGE_ACCESS,
    SHORTAGE_DESCRIPTORS,
    SHORTAGE_PROCESSES,
    SHORTAGE_DISK_FAILS, /* if the next write to raft's log fails too, the daemon ends */
    SHORTAGE_PROGRAM,
    SHORTAGES
};

static inline bool shortage_is_of_processes(enum shortage s)
{
    return s == SHORTAGE_PROCESSES || s == SHORTAGE_PROGRAM;
}

/* What a node knows of itself that the others need for their verdict (daemon/members/troubles.h). */
struct troubles
{
    bool is_known; /* false until the node has told them; the rest is 0 then */
    uint64_t min_free_bytes;
    bool disk_is_low;
    enum shortage shortage;
    /* Fingerprints: of its certificate's authority, and of one more that it accepts. 0: none. */
    uint64_t authority, other_authority;
    uint32_t n_stuck, n_set_aside; /* replicas; files with commits that the cluster has lost */
    wire_str stuck, set_aside;     /* one of each */
};

#define DISK_HYSTERESIS (16u << 20) /* bytes */

/* Is there enough free space to take writes again, or to be handed leadership? */
static inline bool disk_is_roomy(uint64_t free_bytes, uint64_t min_free_bytes)
{
    return free_bytes >= min_free_bytes + DISK_HYSTERESIS;
}

/* daemon/members/rollback.c */
enum rollback { ROLLBACK_NONE, ROLLBACK_BEHIND, ROLLBACK_CAUGHT_UP };

#define STATUS_VERSION_BYTES 48

struct member_status
{
    uint32_t id;
    char address[ADDRESS_MAX + 1];
    char http[ADDRESS_MAX + 1]; /* one port above */
    char version[STATUS_VERSION_BYTES]; /* when it was last connected; "": not known */
    int64_t last_seen_ms; /* UTC; 0: it is connected, or was not seen since this node started */
    bool self, leader, connected; /* connected: the peer link is up */
    bool lame_duck;
    bool votes;
    bool no_room;         /* it takes no more of raft's log */
    bool disk_low;
    bool disk_roomy;      /* enough to be handed leadership */
    uint64_t leader_term; /* of the ready leader that it follows, or is; 0: none */
    enum ailment ailment;
    struct troubles troubles;
    enum rollback rollback;
    struct lack lack;
    bool reports_lack; /* it is this node, or connected */
    struct blocker blocker; /* one of them */
    unsigned cut_from;      /* bit i: it has no link to members[i], although both run */
    bool encrypted; /* the link to it */
    uint64_t identity;  /* of its directory; 0: never seen */
    const char *role;   /* "voter", "stand-by", "spare", "none", "unknown" */
    enum db_health health;
    uint64_t last_replicated_index; /* leader: match index; else as reported */
    uint64_t applied_index;         /* as it reported */
    uint64_t lag;                   /* leader's last index − applied_index */
    uint64_t last_contact_ms;       /* since the last raft message; ~0: never */
    double last_latency_ms;         /* peer link round trip; < 0 unknown */
    uint32_t pending_count;         /* requests without an answer yet */
    uint32_t consecutive_failures;  /* connection attempts since last success */
    uint64_t free_bytes;
    unsigned n_databases;
    struct db_status *databases; /* owned by the status; name, position,
                                    health only, for other nodes */
};

/* The leader's present or last change of the members. */
struct member_change_status
{
    bool any, running;
    const char *verb; /* "add", "remove" … */
    uint32_t id;
    char address[ADDRESS_MAX + 1]; /* "": the order has none */
    const char *step; /* what it waits for; "" when it is over */
    int rc;           /* when it is over */
    char text[256];
};

/* One resync, finished or not. Times are UTC milliseconds since the epoch. */
struct resync_record
{
    char db[DB_NAME_MAX + 1];
    char reason[64]; /* "forced", "log compacted", "diverged", "new" … */
    uint32_t source, target; /* node ids */
    int64_t started_ms, finished_ms; /* finished_ms 0: running */
    uint64_t pages_compared, pages_sent, bytes_sent;
    int rc;
};

struct resync_stats
{
    uint64_t started, finished, failed;
    uint64_t pages_compared, pages_sent, bytes_sent;
    struct resync_record last[STATUS_RESYNCS_MAX]; /* newest first */
    unsigned n_last;
};

/* The key-value API of this node; daemon/sql/service.h. */
struct kv_status
{
    bool enabled; /* the rest is empty without --kv */
    char database[DB_NAME_MAX + 1];
    bool ready; /* the worker has the table open */
    char why[256]; /* it is not */
    uint32_t pid;  /* of the worker; 0: none runs */
    uint64_t restarts;
    uint64_t served, refused, unknown, failed; /* answers: below 500, 503, 504,
                                                  500 */
    uint32_t queued, running; /* requests, now */
};

#define STATUS_ERROR_BYTES 512

/* daemon/history/history.h. Times are UTC microseconds since the epoch. */
struct history_status
{
    bool is_on; /* the rest is empty otherwise */
    int64_t window_us;
    int64_t since_us; /* all that have a history go back to here or to their birth; 0: none has */
    uint64_t bytes, share_bytes;
    uint64_t n_without, n_too_large; /* databases that have none; the second are among the first */
    char too_large[DB_NAME_MAX + 1]; /* one of them */
    uint64_t n_with_gap, n_shortened; /* databases that have less than the window, and one of each */
    char with_gap[DB_NAME_MAX + 1], shortened[DB_NAME_MAX + 1];
    uint64_t n_filling, n_missing; /* databases with a gap that is being asked for; that no member has filled */
    char filling[DB_NAME_MAX + 1], missing[DB_NAME_MAX + 1];
    bool is_in_minority; /* no majority of the voters keeps a history of every database */
    bool is_returning;   /* it has not yet asked for all that it missed before it started */
    char error[STATUS_ERROR_BYTES];
};

#define HISTORY_MISSING_REMEDY \
    "start any node that is down, and check this one's disk and history-bytes. If no node has those " \
    "transactions, this passes when they are older than the setting 'history'"

struct archive_status
{
    const char *url; /* NULL: there is none */
    int64_t keep_us, interval_us;
    uint64_t n_losses;
    bool is_checked;   /* this node has tried the archive since its settings changed, or has no vote */
    bool is_sender;    /* else the rest is empty, unless nobody sends */
    bool is_ahead;     /* it has commits that the cluster has lost; a note names them */
    uint64_t cluster;  /* its id there */
    int64_t behind_us; /* the age of the oldest transaction that it may lack */
    int64_t sent_us;   /* it has all from before; 0: not known yet */
    char error[STATUS_ERROR_BYTES];
    char notes[4][STATUS_ERROR_BYTES];
    unsigned n_notes;
};

/* daemon/programs/programs.h */
enum program_state {
    PROGRAM_UNKNOWN, /* this node has no leader to tell it */
    PROGRAM_NOWHERE, /* no runner has the lease */
    PROGRAM_STOPPED, /* the same, by an administrator's order */
    PROGRAM_SILENT,  /* the holder has stopped reporting, and its lease is running out */
    PROGRAM_STOPPING,
    PROGRAM_STARTING,
    PROGRAM_FAILING, /* its check no longer passes */
    PROGRAM_RUNNING
};

struct node_ids
{
    unsigned n;
    uint32_t ids[STATUS_MEMBERS_MAX]; /* ascending */
};

struct program_status
{
    char name[PROGRAM_NAME_MAX + 1];
    enum program_state state;
    uint32_t node, lease, grace_ms; /* of the holder; 0 if there is none */
    struct node_ids standby;        /* have a runner without the lease */
    struct node_ids failed;         /* of these: the program kept failing when it was last there */
    uint64_t served_ms;             /* the holder's time in service without a break; 0 on followers */
    bool stop_ordered;
    bool awaits_check; /* it is starting, and only its check is still to pass */
    bool has_failed;   /* the program has failed on this holder, and not run steadily since */
    bool keeps_ending; /* on every node that has a runner */
};

/* Lame duck mode; drain.h. */
struct lame_duck_status
{
    bool on;
    unsigned number; /* enum drain_phase */
    const char *phase;
    int64_t since_ms;  /* UTC */
    bool exits;        /* it was ordered to stop */
    uint32_t leaving;  /* clients that are still to be let go */
};

#define CERTIFICATE_WARN_DAYS 42 /* before it expires, status and log begin to warn */

/* members/encryption.h */
struct encryption_status
{
    bool certificate; /* it has one, and encrypts with whoever can */
    bool required;    /* and speaks to nobody without */
    bool open; /* it speaks to strangers without */
    bool has_expired, is_rotating;
    int64_t expires_ms; /* UTC; 0: no certificate */
    int64_t authority_expires_ms; /* never earlier; if it is the same, a new certificate does not help */
};

/* LOCK requests of this node; waiting.h. */
struct buffer_status
{
    uint32_t waiting, size;
    uint64_t longest_ms, refused;
};

/* Upper bounds, in milliseconds, of node_counters.commit_ms_bucket (status.c);
 * ascending, the last one is +Inf. Bucket i counts every commit that took at
 * most bound i, so the last one counts all of them. */
#define COMMIT_BUCKETS 12
extern const double commit_bounds_ms[COMMIT_BUCKETS];

struct node_counters
{
    uint64_t txn_committed, txn_rejected, txn_unknown;
    uint64_t elections; /* terms, also those that nobody led in */
    uint64_t leader_changes, proposals_committed, proposals_failed;
    uint64_t early_commits, early_grants, lease_renewals, overlapping_commits, forwarded_writes;
    uint64_t snapshots, checkpoints;
    uint64_t record_bytes; /* of transactions that raft committed, seen here */
    uint64_t clients_accepted, protocol_errors;
    uint64_t guest_commits, guest_refused;
    uint64_t corrupt_pages; /* found in any replica */
    uint64_t late_commits; /* refused by this leader, because their program's lease had ended */
    uint64_t waiting_refused, waited_longest_ms; /* of turns that no longer wait */
    /* commit latency as seen by this daemon, COMMIT to answer: cumulative
     * buckets of bounds_ms in status.c */
    uint64_t commit_ms_bucket[COMMIT_BUCKETS];
    double commit_seconds_sum;
    double commit_ms_slowest; /* since the last sample; see samples.h */
    uint64_t txn_seen; /* of the whole cluster, as raft's log brings them */
};

/* daemon/members/standing.h */
enum standing {
    STANDING_MEMBER,
    STANDING_SECOND_CLUSTER, /* it has founded a cluster, although another one has it as a member */
    STANDING_MISPLACED,      /* the members do not find it at its address: it is a copy, or has moved */
    STANDING_REFUSED,
    STANDING_DISOWNED, /* refused, although this directory has been a member's */
    STANDING_TOO_NEW, /* this node has no leader, and a member's release is too old for it */
    STANDING_COPY_WAITS, /* no leader, because a voter is a copy and another is missing */
    STANDING_NOT_ADDED,
    STANDING_FOUNDING
};

#define STATUS_UNREADABLE_MAX 8

/* The node's SQLite, and the databases whose schema it cannot parse. */
struct sqlite_status
{
    char version[16];
    size_t n_unreadable, n_listed;
    struct unreadable_status
    {
        char name[DB_NAME_MAX + 1], why[256];
    } listed[STATUS_UNREADABLE_MAX];
};

/* daemon/status/notices.h */
enum notice {
    NOTICE_RELOAD,
    NOTICE_SETTINGS_IGNORED,
    NOTICE_SETTINGS_UNCLEAR,
    NOTICE_SETTINGS_UNSAVED,
    NOTICE_ARCHIVE_ABSENT,
    NOTICE_ARCHIVE_UNWRITABLE,
    NOTICE_ARCHIVE_CLEAR,
    NOTICE_DNS,
    NOTICE_LOOPBACK,
    NOTICE_CLOCK,
    NOTICE_AUTHORITY_EXPOSED,
    NOTICE_WAL_HELD,
    NOTICE_MEMBER_TOO_OLD,
    NOTICE_HISTORY_FILLING,
    NOTICE_HISTORY_MISSING,
    NOTICE_HISTORY_MINORITY,
    NOTICES
};

struct node_status
{
    const char *version;
    const char *cluster;
    uint32_t id;
    char address[ADDRESS_MAX + 1]; /* its own, also while it is no member */
    const char *raft_state; /* "leader", "follower", "candidate", … */
    bool is_leader;         /* and has applied its own barrier */
    uint32_t leader_id;     /* 0: none known */
    bool leader_ready;      /* this node can ask it for a write lock */
    char leader_address[ADDRESS_MAX + 1];
    char leader_http[ADDRESS_MAX + 1]; /* its HTTP address: one port above */
    uint64_t term, commit_index, last_applied, last_index;
    int64_t started_ms;
    uint64_t uptime_ms;
    uint64_t free_bytes;
    bool disk_low;
    bool log_is_over; /* too long to give write locks, and it cannot be compacted */
    uint32_t n_clients;
    uint32_t n_guests; /* guest links */
    bool live;  /* restart me? */
    bool has_replayed, disk_hangs, disk_fails, no_room;
    enum shortage shortage, start_shortage; /* the one that the members are told; why it cannot start processes */
    struct lack lack;
    enum standing standing;
    char standing_text[READY_REASON_BYTES];
    struct node_verdict verdict; /* of all the rest */
    unsigned n_members;
    struct member_status members[STATUS_MEMBERS_MAX]; /* self included */
    struct member_change_status change;
    uint32_t format; /* of log entries, that all members read */
    unsigned n_databases;
    struct db_status *databases; /* owned; of many, the sick ones and the busiest */
    struct db_summary summary;
    unsigned n_files;
    struct file_status files[STATUS_FILES_MAX];
    struct local_files local_files;
    struct sqlite_status sqlite;
    unsigned n_programs;
    struct program_status *programs; /* owned */
    struct resync_stats resync;
    struct node_counters counters;
    struct kv_status kv;
    struct history_status history;
    struct archive_status archive;
    struct lame_duck_status lame_duck;
    struct buffer_status buffer;
    uint32_t preferred; /* on the leader: a node that should lead instead, or 0 */
    const char *why_not_preferred; /* a literal */
    bool pipeline, is_contended; /* the setting; and contention.h */
    struct encryption_status encryption;
    char notices[NOTICES][STATUS_ERROR_BYTES]; /* the detail of each that applies */
};

/* Count one commit that took ms, from COMMIT to its answer. */
void commit_latency_add(struct node_counters *c, double ms);

void node_status_close(struct node_status *s);

/* "is 5 min behind: …", if the archive needs looking at; else "". Returns out. */
#define STATUS_PROBLEM_BYTES (STATUS_ERROR_BYTES + 64)
const char *status_archive_problem(const struct archive_status *a, char out[STATUS_PROBLEM_BYTES]);

/* True if one of the two would refuse the other's certificate on a new connection. */
bool members_distrust(const struct member_status *a, const struct member_status *b);

/* "disk_hangs" and so on; NULL for AILMENT_NONE. */
const char *ailment_name(enum ailment a);

/* "healthy", "lagging", "desynced", "unknown" */
const char *db_health_name(enum db_health h);

#endif
