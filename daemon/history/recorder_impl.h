/* What the parts of the recorder share. */
#ifndef FLOTILLA_RECORDER_IMPL_H
#define FLOTILLA_RECORDER_IMPL_H

#include "daemon/history/recorder.h"

#define RETRY_US (2 * SECOND_US)
#define NEVER INT64_MAX
#define GAP_SERIALS (1u << 16)    /* are left free before a start */
#define SEGMENT_BYTES (16u << 20) /* finding a moment reads one segment */

/* A gap is settled when it is filled, or if nothing is to be expected in it. */
enum gap_fate { GAP_SETTLED, GAP_MISSING };

/* What the recorder knows of one track. */
struct book
{
    const char *name; /* first */
    struct book *next_dirty;
    bool is_dirty;
    unsigned roll_call; /* the last one that it was heard of in */

    /* Where the database is. Entries are followed also while they are not written. */
    uint64_t life; /* its last one */
    bool is_live;
    struct moment tip;
    uint64_t index;
    uint32_t next_fragment; /* 0: no transaction is half there */
    int64_t heard_us;       /* the uptime at the last entry */

    /* recorder_clock.c's. */
    int64_t latest_us; /* an earlier time is a jump; 0: not known */
    int64_t boot_us, former_boot_us; /* by the clock of the last entry, and before its last step */
    bool is_clock_foreign;           /* that clock has jumped, and was not this node's */

    /* The last segment. */
    struct track_file segment;
    struct buf pending;
    int64_t written_us; /* the time of its last entry */
    bool is_unsynced, has_new_names; /* its bytes; the track's folder */
    bool is_torn;       /* it ends with something else than a frame: the next one needs another */

    bool has_run;  /* the last run reaches the tip, so entries are written */
    bool has_base; /* and it has one */
    bool is_reset; /* no track needs to have the transaction that led to the tip */
    bool lacks_room; /* for a copy, as of the last round */
    bool is_distrusted;
    uint64_t needs_bytes; /* for a copy, as far as known; 0: not known */
    int64_t retry_us;     /* no copy before this uptime */

    bool was_cut;          /* by this process */
    uint64_t cut_share;    /* the history's share of the disk then */
    uint32_t asked_serial; /* the other nodes were asked for the gaps up to this one */
    uint32_t missing_serial; /* the last of them that they could not fill */
    int64_t missing_us;      /* where that one ends; 0: there is none */

    /* recorder_purge.c's. */
    struct purge_point purge;
    bool is_purging, has_new_purge; /* the loop, and the archiver, are yet to be told */
    int64_t purge_us;               /* no file goes for it before this uptime */

    /* As book_survey has found; the sizes are kept up to date. */
    uint64_t bytes;
    uint64_t newest_bytes, copy_bytes; /* from the newest base on; of that base alone */
    int64_t base_us, since_us;         /* of the newest base; of the first after all gaps, or 0 */
    bool is_from_birth;                /* that first one is the empty database */
    uint64_t base_txid;
    uint32_t base_serial, past_serial; /* of the newest base; as track_past_end */
    bool has_gap;                      /* in its last life, before since_us */
    bool has_drop;                     /* of any life */
    bool is_cut;                       /* the beginning of its history has been removed */
    struct gap gap;                    /* the first one after asked_serial */
    uint32_t cut_serial;               /* the files before this one are the next to go; 0: none */
    int64_t cut_us;                    /* they are needed for moments before this time */
    char letters[];
};

/* Moments before this time need not be kept. */
static inline int64_t recorder_horizon_us(const struct recorder *r)
{
    return r->now_us - r->doubt_us - r->policy.window_us;
}

/* NULL: out of memory; the next entry or roll call finds the gap. */
struct book *book_of(struct recorder *r, const char *name);

/* FLO_IO and the like, with r->why. */
int book_survey(struct recorder *r, struct book *b);
void book_touch(struct recorder *r, struct book *b);

/* Write what is pending, and begin a segment at the tip. */
int book_next_segment(struct recorder *r, struct book *b, enum track_kind kind);

/* Add a note (lib/history/track.h). A failure breaks the track. */
int book_note(struct recorder *r, struct book *b, const struct track_file *note);
int book_note_life(struct recorder *r, struct book *b, uint32_t serial, uint64_t life);

/* Before the first entry of a change is appended. */
void book_check_time(struct recorder *r, struct book *b, const struct log_entry *e);

/* The track does not reach the tip any more. */
void book_break(struct recorder *r, struct book *b);

/* Remove the files before this serial. */
void book_cut(struct recorder *r, struct book *b, uint32_t serial);

/* The room that the policy has for a copy of this one, if all tracks together have so many bytes from
 * their newest bases on. */
uint64_t book_room(const struct recorder *r, const struct book *b, uint64_t newest_bytes);

/* Is one of its parcels on its way? */
bool book_is_awaited(const struct recorder *r, const struct book *b);

/* Append the line "!LIFE TXID NAME" with its purge point. */
int book_tell_purge(const struct book *b, struct buf *out);

void recorder_drop_copy(struct recorder *r);

#endif
