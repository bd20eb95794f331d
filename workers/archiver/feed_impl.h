/* What the parts of a feed share. A turn is a series of steps; each returns FLO_OK if another one is
 * to follow. */
#ifndef FLOTILLA_ARCHIVE_FEED_IMPL_H
#define FLOTILLA_ARCHIVE_FEED_IMPL_H

#include "workers/archiver/feed.h"
#include "lib/base/error.h"
#include "lib/history/rewind.h"

#define FEED_DONE (-1) /* a step's result: there is nothing more to do in this turn */

struct feed_work
{
    struct track track;
    struct track life; /* the line's part of it */
    bool is_open;      /* the next two */
    struct replay replay;
    struct draft draft;
    int64_t first_us; /* of the first change in the draft that is not sent; 0: there is none */
    bool is_part;     /* the draft is in the middle of a file that is being adopted */
    unsigned n_files; /* that this turn has sent */
    char why[MOMENT_WHY_BYTES];
};

static inline struct line feed_line(const struct feed *f, const struct feed_turn *turn)
{
    struct line l;

    line_init(&l, turn->store, f->db, f->label.id);
    return l;
}

/* Is the line that of the database that has the name now? */
static inline bool feed_is_live(const struct feed *f, const struct feed_turn *turn)
{
    return turn->goal.is_live && turn->goal.life == f->label.life;
}

/* FLO_FULL unless the node's disk has room for a draft and a file of this size. */
int feed_check_disk(struct feed_turn *turn, uint64_t bytes);

/* ---- feed_line.c ---- */

/* Does that log have the entry that created the line's database? False if that is not certain. */
bool feed_was_created(const struct feed *f, const struct feed_turn *turn);

int feed_next_line(struct feed *f, struct feed_turn *turn);
int feed_end_line(struct feed *f, struct feed_turn *turn, enum line_state state, int64_t time_us);

/* Store this as the line's label, with the track's jumps. */
int feed_relabel(struct feed *f, struct feed_turn *turn, struct label label);

/* The segment of the life's last jump up to this segment; 0: there is none. */
uint32_t feed_last_jump(const struct feed_work *w, uint32_t serial);

/* The life in which the track or the log was at this moment of a line. */
bool feed_recognise(struct feed *f, const struct feed_turn *turn, struct moment m, uint64_t *life);

/* ---- feed_look.c ---- */

/* Find out whose the line is, and what it has. */
int feed_look(struct feed *f, struct feed_turn *turn);

/* CHECK_COPY. If that fails, the line is not known any more. */
int feed_glance(struct feed *f, struct feed_turn *turn);

#endif
