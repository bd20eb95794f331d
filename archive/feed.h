/* A feed: from a database's track on this node (history/track.h) to its line in the archive
 * (line.h).
 *
 *   - it asks the archive where the line ends, and finds that position in the track
 *   - it replays the track from there into a draft, and sends the pages that have changed
 *   - now and then it offers one of the track's whole copies
 *
 * Files end where the leader's times cross a multiple of SLICE_US. So two nodes make the same files
 * of the same transactions, and it does no harm if both send one while the lead changes hands.
 *
 * If the track does not reach back to the end of the line, the line goes on with a whole copy. If
 * the track is of another database, a new line begins: nothing in the archive is ever written over
 * with something else. After any error the feed asks the archive again. One thread at a time. */
#ifndef FLOTILLA_ARCHIVE_FEED_H
#define FLOTILLA_ARCHIVE_FEED_H

#include "archive/line.h"

/* One turn of a feed: what it is given, and what comes of it. */
struct feed_turn
{
    struct store *store; /* its why explains an error */
    const char *dir;     /* the node's */
    int64_t mark_us;     /* the tracks have all that was committed before */
    int64_t copy_every_us;
    uint64_t min_free_bytes; /* of the node's disk */

    int64_t unsent_us;  /* the time of the first transaction that is not sent; 0: there is none */
    bool has_more;      /* it has stopped to let others have their turn */
    bool is_damaged;    /* the track cannot be used until it has a new base */
    bool needs_pruning; /* a line has ended, or got a copy */
    struct track_file copy;      /* to be given to feed_send_copy; serial 0: none */
    int64_t again_us;            /* when it needs a turn although nothing changes; 0: never */
    char note[MOMENT_WHY_BYTES]; /* for the log */
};

struct feed
{
    const char *db;  /* first; borrowed */
    unsigned number; /* of its newest line; 0: it has none */

    /* What that line has. */
    bool is_known;
    bool has_files; /* also if none can be read */
    struct moment sent;
    int64_t dropped_us;
    uint64_t merged_txid;
    unsigned n_unmerged;
    struct moment copied;
    uint64_t bytes_since_copy;

    struct feed_work *work; /* owned; NULL: it rests */
};

/* FLO_BUSY: the track does not have all of a parcel, or not yet. */
int feed_send(struct feed *f, struct feed_turn *turn);

/* Give back its descriptors and its temporary file. The next turn replays the track from a base. */
void feed_rest(struct feed *f);

/* How much that next turn would have to read. */
uint64_t feed_waking_bytes(const struct feed *f);

/* Send a whole copy from a track. Takes long, and may run beside the feed's turns. FLO_NOTFOUND: it
 * has been removed; FLO_CORRUPT: it is damaged. */
int feed_send_copy(const struct line *l, const char *dir, const char *db,
                   const struct track_file *copy, struct ltx_head *head);

#endif
