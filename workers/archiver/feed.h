/* A feed: from a name's track on this node (lib/history/track.h) to its lines in the archive (line.h).
 *
 *   - each life of the name gets a line, in the order of the log (feed_line.c)
 *   - it asks the archive how far that line can be restored (feed_look.c)
 *   - it finds that position in the track, replays it from there into a draft, and sends the pages
 *     that have changed, until the line is where the log is (feed.c)
 *   - now and then it offers one of the track's whole copies, and at once when the recipients have changed
 *
 * Files end where the leader's times cross a multiple of the interval. So two nodes make the same
 * files of the same transactions, and it does no harm if both send one while the lead changes hands.
 *
 * If the track does not reach back to the end of the line, the line goes on with a whole copy. Files
 * that the archive has lost are sent again in the same way. Nothing in it is ever written over with
 * something else. After any error the feed asks the archive again. One thread at a time. */
#ifndef FLOTILLA_ARCHIVE_FEED_H
#define FLOTILLA_ARCHIVE_FEED_H

#include "lib/archive/roster.h"
#include "lib/history/purge_point.h"

/* What the log says of a name. The track may be further, but nothing beyond this is sent. */
struct feed_goal
{
    bool is_live;
    bool is_recorded; /* the track leads to the position */
    uint64_t life;    /* its last one */
    struct position position;
};

/* A term of the leader's log, and its last index; term 0: not known. */
struct feed_term
{
    uint64_t last, term;
};

enum feed_check {
    CHECK_NOTHING,
    CHECK_COPY, /* the newest one: of the files that are needed, it expires first */
    CHECK_ALL   /* every file since that copy */
};

/* One turn of a feed: what it is given, and what comes of it. */
struct feed_turn
{
    struct store *store; /* its why explains an error */
    const char *dir;     /* the node's */
    struct roster_name writer;
    const struct feed_term *terms; /* in order; the leader's own comes last, and ends at UINT64_MAX */
    struct feed_goal goal;
    struct purge_point purge;
    enum feed_check check;
    int64_t mark_us;    /* the goal has all that was committed before */
    int64_t horizon_us; /* earlier moments may have been pruned */
    int64_t interval_us, copy_every_us;
    uint64_t min_free_bytes; /* of the node's disk */
    uint64_t expired_life;   /* as in the roster */
    enum spelling spelling;  /* of a new line */
    bool is_last;            /* it does not wait for the end of an interval */
    void (*labelled)(void *data, const struct label *label); /* a label was read or has changed */
    void *data;

    int64_t unsent_us; /* the time of the first transaction that is not sent; 0: there is none */
    int64_t due_us;    /* the mark at which that will be sent */
    bool has_more;     /* it has stopped to let others have their turn */
    bool is_damaged;   /* the track needs a new base */
    bool has_lost;     /* the archive has lost files */
    bool needs_pruning;          /* a line has ended, or got a copy */
    struct track_file copy;      /* to be given to feed_send_copy; serial 0: none */
    char note[MOMENT_WHY_BYTES]; /* for the log */
};

struct feed
{
    const char *db;     /* borrowed */
    struct label label; /* of this cluster's newest line; number 0: it has none */
    unsigned n_lines;   /* the highest number of any cluster's */
    struct line_id unowned; /* a later line of ffbe68a, which may be this cluster's; number 0: none */

    /* What the line has. */
    bool is_known;
    struct moment sent; /* it can be restored up to here */
    struct position copy; /* its newest one */
    uint64_t merged_txid;
    size_t n_listed; /* about so many files */
    unsigned n_unmerged;
    struct moment offered; /* the last copy, which may be on its way */
    uint64_t bytes_since_copy;
    uint64_t rekey_txid;  /* files up to here have other recipients, so it needs a copy from here on; 0: none */
    uint32_t jump_serial; /* the label has the track's jumps up to this segment */

    struct feed_work *work; /* owned; NULL: it rests */
};

/* The term of this entry of the leader's log; 0: not known. */
uint64_t feed_term_at(const struct feed_turn *turn, uint64_t index);

/* Before the first turn: each line of the name, in ascending order. */
void feed_meet(struct feed *f, const struct label *label, uint64_t cluster);

/* FLO_BUSY: the track lacks a copy or a parcel, which may still come. FLO_NOTLEADER: the cluster has a
 * newer archiver. */
int feed_send(struct feed *f, struct feed_turn *turn);

static inline bool feed_has_line(const struct feed *f)
{
    return f->label.id.number != 0 && f->label.state == LINE_OPEN;
}

/* Has the line lost files that its last state needs, and not got them again? */
static inline bool feed_is_repairing(const struct feed *f)
{
    return feed_has_line(f) && f->is_known && f->sent.position.txid < f->label.txid;
}

/* Give back its descriptors and its temporary file. The next turn replays the track from a base. */
void feed_rest(struct feed *f);

/* How much that next turn would have to read. */
uint64_t feed_waking_bytes(const struct feed *f);

/* Send a whole copy from a track. Takes long, and may run beside the feed's turns. FLO_NOTFOUND: it
 * has been removed; FLO_CORRUPT: it is damaged. */
int feed_send_copy(const struct line *l, const char *dir, const struct track_file *copy,
                   struct ltx_head *head);

#endif
