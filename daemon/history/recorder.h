/* The recorder: the only writer of a node's history (lib/history/track.h).
 *
 * It is given raft's entries up to a second late, and appends each to its database's track. A track needs
 * a base. A new database has one; for any other the recorder asks for a whole copy, and again when
 * the log has grown long, or once a day. When the history is too old or too large, it removes the
 * oldest base of a track, with the log up to the next one.
 *
 * The history never holds anything up. Whatever goes wrong (a full disk, a crash, entries that this
 * node never got) leaves a gap in a track, which then goes on at once and gets a new copy. The gap
 * is filled from other nodes' tracks. A log is synced only before raft forgets its entries. A copy
 * is on the disk before it has its name.
 *
 * No event loop and no clock; one thread at a time. Calls block on the disk. */
#ifndef FLOTILLA_RECORDER_H
#define FLOTILLA_RECORDER_H

#include <sys/types.h>

#include "lib/format/entry.h"
#include "lib/base/error.h"
#include "lib/base/name_list.h"
#include "daemon/status/status.h"
#include "lib/history/excerpt.h"
#include "lib/history/ltx.h"
#include "lib/history/purge_point.h"

#define RECORDER_PARCELS_MAX 32
#define RECORDER_COPY_FILE HISTORY_DIRECTORY "/copy.part"
#define RECORDER_SEGMENT_FILE HISTORY_DIRECTORY "/segment.part"
#define RECORDER_MEND_FILE HISTORY_DIRECTORY "/mend.part"

struct recorder_policy
{
    int64_t window_us;     /* moments are kept for so long */
    int64_t copy_every_us; /* of a database that changes */
    uint64_t share_bytes;  /* beyond it, moments go before their time */
    uint64_t most_bytes;   /* beyond it, also those before a recent mistake, then whole tracks */
};

/* A parcel that the log has named, and that is not whole in the track yet. */
struct awaited_parcel
{
    struct book *book;
    struct track_file file;
    int64_t since_us; /* uptime */
    bool is_absent;   /* not even its beginning has come */
};

/* An entry that raft has committed. */
struct log_entry
{
    uint64_t index;
    uint64_t life; /* of its database (lib/history/track.h) */
    int64_t time_us;
    int64_t ahead_us; /* of this node's clock, when it arrived */
    bool is_replayed; /* it may have been given before this process began */
};

/* A place where a track lacks frames or parcels of one life. */
struct gap
{
    uint32_t serial; /* it is before this one; 0: there is no gap */
    uint32_t floor;  /* of the last segment before it, whatever its life */
    uint64_t life;
    struct track_file before, after; /* the segments of this life around it; serial 0: none */
    bool is_break;    /* `after` does not go on from `before` until it is joined */
    bool is_promised; /* the cluster has recorded what it lacks, so some node should have that */
};

/* The gap that is being filled. */
struct mend
{
    struct book *book; /* NULL: none is, or it is of no use any more */
    struct gap gap;
    struct moment goal; /* the beginning of gap.after */
    uint64_t goal_index;
    struct excerpt_query query;

    struct track_file segment; /* that is being completed */
    uint64_t offset, put_at;   /* behind its frames that were checked; for the next piece */
    struct moment at;          /* behind those frames */
    bool has_time;             /* at has a transaction's time, not the time at which a run began */
    struct record parcel;      /* the last of them, without its images */
    uint64_t parcel_index;
    bool has_fetched, lacks_parcel;
};

struct recorder
{
    const char *dir; /* the node's; borrowed */

    /* The caller keeps these five up to date. */
    int64_t now_us, uptime_us;
    int64_t doubt_us; /* files may be so much younger than the clock says (lib/history/aging.h) */
    struct recorder_policy policy;
    bool is_returning; /* nobody is going to send the parcels that this node has missed */

    int64_t boot_us;        /* see recorder_set_clock */
    struct name_list books; /* owned; one for each track */
    struct book *dirty;     /* have changed since the last flush */
    uint64_t bytes;         /* of all files */
    ino_t folder;           /* of the tracks; 0: not made yet */
    bool is_new;            /* this process has made it */
    unsigned roll_call;
    struct awaited_parcel parcels[RECORDER_PARCELS_MAX];
    unsigned n_parcels;
    char why[MOMENT_WHY_BYTES]; /* the last failure */

    struct book *copying; /* NULL: no copy is under way, or it is of no use any more */
    struct ltx_writer copy;
    struct buf copy_hashes; /* lib/history/copy.h */
    struct track_file copy_segment;
    int64_t copy_us; /* when its pages were read */
    uint32_t copy_pgno;
    uint64_t copy_room, copy_checksum;

    struct mend mend;
};

/* Zeroed but for dir, it knows no track yet. */
void recorder_close(struct recorder *r);

/* Make the folders, unless they are there. True: somebody has removed them, so all databases have to
 * be shown to it again. */
bool recorder_look(struct recorder *r);

/* Entries that are about no database are ignored. */
void recorder_entry(struct recorder *r, const struct log_entry *e, const void *bytes, size_t n);

/* This node's clock has been set: by it, the uptime was 0 at this time. */
void recorder_set_clock(struct recorder *r, int64_t boot_us);

/* A roll call: each database is shown with its position after all entries so far. At its end, the
 * tracks that were not shown are known to be of databases that are gone. */
void recorder_begin_roll_call(struct recorder *r);
void recorder_show(struct recorder *r, const char *db, uint64_t life, struct position p,
                   uint64_t index);
void recorder_end_roll_call(struct recorder *r);

/* A reader could not build a moment in this segment. With serial 0, the track only needs a new copy. */
void recorder_distrust(struct recorder *r, const char *db, uint32_t serial);

/* Write what was given. Appends to `changed`, unless that is NULL, a line for the archiver about each
 * database that has changed or was shown (workers/archiver/main.c). False: out of memory for those. */
bool recorder_flush(struct recorder *r, struct buf *changed);

/* Only write it. The next recorder_flush does the rest. */
void recorder_write(struct recorder *r);

/* After recorder_flush: sync what was written. */
void recorder_sync(struct recorder *r);

/* ---- Keeping within the policy (recorder_trim.c) ---- */

struct recorder_plan
{
    char copy[DB_NAME_MAX + 1]; /* the database that needs a copy most; "": none */
    char mend[DB_NAME_MAX + 1]; /* one with a gap that the other nodes were not asked for */
    int64_t due_us;             /* the uptime at which there is work without a new entry */
};

/* Of the tracks that it knows, and of the copy that is under way. */
uint64_t recorder_bytes(const struct recorder *r);

/* Remove what is too old or too much, and say how things stand. */
void recorder_tidy(struct recorder *r, struct recorder_plan *plan, struct history_status *status);

/* ---- Whole copies, one at a time (recorder_copy.c) ----
 * After an error there is nothing to end, and the plan asks again later. */

/* *txid: the pages have to be of this transaction, or of a later one. */
int recorder_begin_copy(struct recorder *r, const char *db, uint64_t *txid);

/* m's time is that of an entry at or after its transaction. */
int recorder_copy_head(struct recorder *r, struct moment m, uint32_t page_size, uint32_t n_pages);

/* The next whole pages, the lock page among them. The last one completes the copy. FLO_STALE: the
 * track has had a gap meanwhile. FLO_TOOBIG: the policy has no room for it. */
int recorder_copy_pages(struct recorder *r, const uint8_t *pages, size_t n);

/* The database cannot be read now, whether or not its copy has begun. */
void recorder_put_off_copy(struct recorder *r, const char *db);

/* ---- Filling gaps, one at a time (recorder_mend.c) ---- */

enum mend_step {
    MEND_OVER,
    MEND_ASK,    /* for mend.query */
    MEND_MORE,   /* of the same excerpt */
    MEND_REFUSED /* the excerpt is damaged: ask another node */
};

enum mend_step recorder_begin_mend(struct recorder *r, const char *db);

/* The piece is at x->at. */
enum mend_step recorder_mend_with(struct recorder *r, const struct excerpt *x, bool is_first, struct wire_blob piece);

/* Why no node has given an excerpt. Of several nodes' reasons, the last one here counts. */
enum absence {
    ABSENT_UNASKED, /* there is no other node with a history */
    ABSENT_EXPIRED, /* its history begins later */
    ABSENT_LOST,
    ABSENT_FOR_NOW /* it has not answered */
};

static inline enum absence absence_of(int rc)
{
    return rc == FLO_STALE ? ABSENT_EXPIRED : rc == FLO_NOTFOUND ? ABSENT_LOST : ABSENT_FOR_NOW;
}

enum mend_step recorder_mend_without(struct recorder *r, enum absence why);

/* The plan is to name the gaps that could not be filled once more. */
void recorder_ask_again(struct recorder *r);

/* ---- Purges (recorder_purge.c) ---- */

/* The track is to have nothing before this point, from now on. The next recorder_flush tells the archiver. */
void recorder_set_purge(struct recorder *r, const char *db, struct purge_point point);

/* Remove what can go. Appends a line like the archiver's for each of those calls that is done now. */
void recorder_purge(struct recorder *r, struct buf *purged);

/* ---- Dropped databases (recorder_drops.c) ---- */

/* Append the drops of the names after this one, until the list has enough bytes, and at most about twice that. */
int recorder_list_drops(const struct recorder *r, const char *after, struct buf *out, size_t enough);

/* Each drop in another node's list that this one has missed, up to that index of the log, becomes a gap. `last` gets
 * the last name. False: the list is damaged. */
bool recorder_take_drops(struct recorder *r, struct cursor list, uint64_t index, char last[DB_NAME_MAX + 1]);

#endif
