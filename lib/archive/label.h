/* A line's label: whose database it has, and which life of that name (lib/base/life.h). It is the
 * file `name`, which has the database's name and then a *record*: one line with a JSON object, a blank
 * and the object's XXH3-64. ffbe68a wrote only the name.
 *
 * A cluster writes to a line, and prunes it, only if the label has its id and the expected life.
 * Errors are those of line.h. */
#ifndef FLOTILLA_ARCHIVE_LABEL_H
#define FLOTILLA_ARCHIVE_LABEL_H

#include <stdio.h>

#include "lib/archive/line.h"
#include "lib/base/life.h"

#define RECORD_MAX 8192
#define JUMPS_MAX 48
#define SKIPS_MAX 16
#define TIME_MAX_US (INT64_MAX / 4)

struct json_t;

enum line_state {
    LINE_OPEN,
    LINE_DROPPED,
    LINE_CUT_OFF,  /* dropped before dropped_us, and its last transactions may be missing */
    LINE_DIVERGED, /* the cluster lacks this state, and no drop is proven. It is never pruned */
    LINE_STATES
};

/* The leader's history did not have the changes between these txids, so it sent a whole copy. */
struct skip
{
    uint64_t from_txid, to_txid;
};

struct label
{
    struct line_id id;
    uint64_t cluster; /* 0: ffbe68a wrote the line, and nothing else is known */
    uint64_t life, term; /* the index and term of its creation; term 0: not known */
    uint64_t seen_term;  /* the latest one whose leader is known to have had the database; 0: none */
    enum line_state state;
    int64_t born_us, dropped_us; /* 0: not known */
    struct moment origin;        /* its first state with a table; txid 0: not known */
    uint64_t origin_content;     /* its checksum without the header's counters (lib/history/draft.h) */
    uint32_t origin_pages;
    bool is_written;             /* else the database is empty, and needs no file */
    bool is_inherited;           /* ffbe68a began the line */
    uint64_t first_txid, txid;   /* the oldest copy and the last file that were seen in it */
    struct skip skips[SKIPS_MAX]; /* the newest ones, in order */
    unsigned n_skips;
    int64_t gap_us; /* the time of the copy that follows the newest gap; 0: there is no gap */
    int64_t lost_us;       /* it began then, after a line that diverged; 0: no, or that line's end was restored */
    uint64_t lost_content; /* of that end, like origin_content; 0: not known */
};

/* Where eras begin (lib/history/era.h); the newest ones. */
struct jumps
{
    struct jump
    {
        uint64_t txid; /* the last one before it */
        int64_t before_us, after_us, step_us;
    } of[JUMPS_MAX];
    unsigned n;
};

static inline bool label_is_dropped(const struct label *label)
{
    return label->state == LINE_DROPPED || label->state == LINE_CUT_OFF;
}

/* Are they of one database? */
static inline bool label_matches(const struct label *a, const struct label *b)
{
    return a->cluster == b->cluster &&
           (a->life == LIFE_ANCIENT || b->life == LIFE_ANCIENT ||
            life_matches((struct life){a->life, a->term}, (struct life){b->life, b->term}));
}

void label_add_skip(struct label *label, struct skip skip);

/* False: it has that jump, or a later one. */
bool jumps_add(struct jumps *jumps, struct jump jump);

/* Here and below, jumps may be NULL. */
int label_read(const struct line *l, struct label *out, struct jumps *jumps);
int label_write(const struct line *l, const struct label *label, const struct jumps *jumps);

/* Write it unless the line has a label. Afterwards *label is the one that the line has. */
int label_claim(const struct line *l, struct label *label);

/* Complete it by the file `dropped`, which is all that ffbe68a writes after a drop. */
int label_read_drop(const struct line *l, struct label *label);

/* ---- Records, also for rosters. False: out of memory or space; damaged ---- */

bool label_print(FILE *f, const char *db, const struct label *label, const struct jumps *jumps);
bool label_parse(const char *record, char db[DB_NAME_MAX + 1], struct label *out,
                 struct jumps *jumps);

static inline bool is_time(int64_t time_us)
{
    return time_us >= 0 && time_us < TIME_MAX_US;
}

/* record_print takes the object; record_parse gives one, or NULL. */
bool record_print(FILE *f, struct json_t *object);
struct json_t *record_parse(const char *record);

#endif
