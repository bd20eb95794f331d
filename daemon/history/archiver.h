/* The process that sends the history to the archive (archive/main.c), as the daemon sees it. It runs
 * while this node leads, and is started again when it ends. All that it knows it finds in the archive
 * and in the tracks, so it can be killed at any moment. Loop thread only. */
#ifndef FLOTILLA_ARCHIVER_H
#define FLOTILLA_ARCHIVER_H

#include <limits.h>
#include <uv.h>

#include "core/buf.h"
#include "daemon/base/status.h"

struct history;

struct archiver
{
    struct history *history;
    char program[PATH_MAX];
    uv_process_t process;
    uv_pipe_t pipe;
    uv_timer_t timer;   /* for its last words, when the node stops */
    unsigned n_handles; /* 0: none runs */
    uint64_t term;      /* in which it was started */
    bool has_ended, is_killed;
    uint64_t start_at; /* uv_now(): not before */
    char in[2048];
    size_t n_in;

    int64_t changed_us; /* the last round that has changed a track */
    int64_t behind_us;  /* the archive lacks nothing from before; 0: it lacks nothing at all */
    int64_t sent_us;    /* when it last lacked nothing that it was told of; 0: not yet */
    char error[STATUS_ERROR_BYTES];
};

void archiver_init(struct archiver *a, struct history *h);
void archiver_tick(struct archiver *a);

/* A round is done: the tracks have all that was committed before this time. changed has a line for
 * each database that it has written to, and may be taken. */
void archiver_tell(struct archiver *a, struct buf *changed, int64_t time_us);

/* Does it wait to be told of further rounds? */
bool archiver_is_behind(const struct archiver *a);

/* It gets a moment to send what is left. */
void archiver_close(struct archiver *a);

/* The age of what the archive lacks. Never 0, which means that it lacks nothing, even if the clock
 * was set back. */
int64_t archiver_age_us(int64_t since_us);

void archiver_status(const struct archiver *a, struct archive_status *s);

#endif
