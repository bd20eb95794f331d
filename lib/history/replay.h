/* Reading a track (track.h) forwards, one change at a time.
 *
 * A change is one transaction, with one exception. Releases up to ffbe68a put all pages of a group
 * into its first record, and none into the others. Such a group has no moments inside it, so it is
 * one change. */
#ifndef FLOTILLA_REPLAY_H
#define FLOTILLA_REPLAY_H

#include "lib/format/author.h"
#include "lib/history/draft.h"
#include "lib/history/segment.h"
#include "lib/history/track.h"

struct change
{
    struct moment before, after;
    uint32_t n_pages;  /* of the database after it */
    uint32_t n_images; /* pages that it has written; 0 if they are in a parcel */
    uint64_t bytes;
    uint32_t origin; /* the node that it was written on */
    struct author author;
    bool has_parcel;
    struct track_file parcel;
    bool is_part; /* of a file that is being adopted, and more of it follows */
};

struct replay
{
    const struct track *track; /* borrowed; it may be listed anew between two calls */
    struct track_file file;    /* the segment that is being read */
    struct segment segment;
    struct moment at;
    struct change change; /* the last one */
    struct buf records;   /* of that change, or of the next one so far */
    struct cursor unread; /* the remaining records of the segment's current frame */
    int64_t frame_us;     /* that frame's time */
    uint32_t next_fragment;
    int64_t dropped_us; /* 0: the database has not been dropped */
    char *why;          /* borrowed; what is wrong, after FLO_CORRUPT and the like */

    /* If set, this is given each record, with the offset of its images in `file`, and `records` stays
     * empty. */
    int (*take)(void *data, const struct record *rec, uint64_t images_offset);
    void *data;
};

/* Stand at the beginning of that segment. To be closed after an error, too. */
int replay_open(struct replay *r, const struct track *t, uint32_t serial, char *why);
void replay_close(struct replay *r);

/* Read the next change. FLO_NOTFOUND: the track ends here, for now. FLO_STALE: the run ends here;
 * dropped_us says whether the database did. FLO_CORRUPT: a file is damaged or missing. */
int replay_next(struct replay *r);

/* Apply that change to a draft that is at the moment before it. FLO_BUSY: its parcel is not whole
 * on this node, or not yet. */
int replay_apply(struct replay *r, struct draft *d);

/* Make an empty draft what this base is, whole or leaning on it, and open the replay there. */
int replay_from_base(struct replay *r, const struct track *t, const struct track_file *base,
                     struct draft *d, bool leans, char *why);

/* Read and apply until the draft is at this position. */
int replay_until(struct replay *r, struct draft *d, struct position p);

/* Name the file as damaged, or as what else rc and errno say. Returns FLO_CORRUPT if the file is to
 * blame, else rc. */
int track_blame(const struct track *t, const struct track_file *f, int rc, char *why);

#endif
