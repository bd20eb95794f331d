/* The process that sends the history to the archive (workers/archiver/main.c), as the daemon sees it. It runs
 * while this node leads, and is started again when it ends. All that it knows it finds in the archive
 * and in the tracks, so it can be killed at any moment. Loop thread only. */
#ifndef FLOTILLA_ARCHIVER_H
#define FLOTILLA_ARCHIVER_H

#include <limits.h>
#include <uv.h>

#include "lib/base/buf.h"
#include "daemon/history/archive_probe.h"
#include "daemon/status/status.h"

struct history;
struct round;
struct wire_msg;

struct archiver
{
    struct history *history;
    char program[PATH_MAX];
    uint64_t settings_hash;
    struct archive_probe probe, trial;
    struct subprocess *child; /* NULL: none runs */
    uv_timer_t timer;   /* for its last words, when the node stops */
    uint64_t term;      /* in which it was started */
    uint64_t generation, generation_at; /* the newest roster that an archiver has told of, and uv_now() then */
    uint64_t first_round; /* it is told of those after this one */
    bool is_killed;
    uint64_t start_at; /* uv_now(): not before */

    /* Uptimes. */
    int64_t failing_us; /* since when there is an error, if there is one */
    int64_t unserved_us; /* since when the leader lacks the setting; 0: it has it */
    int64_t lost_us;    /* when files were last found missing */
    int64_t changed_us; /* the last round that has changed a track */
    int64_t behind_us;  /* the archive lacks nothing from before; 0: it lacks nothing at all */
    int64_t sent_us;    /* when it last lacked nothing that it was told of; 0: not yet */

    char error[STATUS_ERROR_BYTES];
    char others[80];            /* the ids of other clusters in the archive */
    char lost[DB_NAME_MAX + 1]; /* whose files were last found missing */
    char gap[DB_NAME_MAX + 1];  /* the database with the archive's newest gap, or empty */
    char ahead[STATUS_ERROR_BYTES]; /* a note on commits that only the archive has, or empty */
    uint64_t n_losses;
};

void archiver_locate(char program[PATH_MAX]);
void archiver_init(struct archiver *a, struct history *h);
void archiver_tick(struct archiver *a);

/* After the node's settings have changed. */
void archiver_follow_settings(struct archiver *a);

/* Has the cluster ever had an archive? Members tell each other, so this outlasts all machines. */
bool archiver_was_used(const struct archiver *a);

/* A round is done. Its lines about what has changed may be taken. */
void archiver_tell(struct archiver *a, struct round *round);

/* The link to a member is new; a member has sent ARCHIVE. */
void archiver_greet(struct archiver *a, uint32_t id);
void archiver_hear(struct archiver *a, uint32_t from, const struct wire_msg *m);

/* Does it wait to be told of further rounds? */
bool archiver_is_behind(const struct archiver *a);

/* It gets a moment to send what is left. */
void archiver_close(struct archiver *a);

void archiver_status(const struct archiver *a, struct node_status *all);

#endif
