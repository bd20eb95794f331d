/* How far a long copy, or a load, is, on one line of stderr that is written over; nothing
 * when that is no terminal. */
#ifndef FLOTILLA_CLI_PROGRESS_H
#define FLOTILLA_CLI_PROGRESS_H

#include <stdint.h>

struct progress
{
    const char *what;
    bool shown; /* stderr is a terminal */
    uint64_t began_at, told_at;
};

void progress_begin(struct progress *p, const char *what);

/* done of total bytes; tells a few times a second. */
void progress_tell(struct progress *p, uint64_t done, uint64_t total);

/* The same for what is no copy: done of total (of anything), and how many
 * operations that was. */
void progress_count(struct progress *p, uint64_t done, uint64_t total,
                    uint64_t operations);
void progress_databases(struct progress *p, uint64_t done, uint64_t total);
void progress_end(struct progress *p);

/* Since the beginning. */
double progress_seconds(const struct progress *p);

#endif
