/* How far back raft's log reaches after a compaction.
 *
 * It keeps half of snapshot-bytes. On top of that, it keeps what the slowest member lacks, up to log_reach_extra(),
 * so that a short absence needs no resync. No I/O and no clock. A zeroed struct knows no entry. */
#ifndef FLOTILLA_LOG_REACH_H
#define FLOTILLA_LOG_REACH_H

#include <stdint.h>

#define LOG_ENTRY_OVERHEAD 256 /* bytes: libraft's two tables, which grow by doubling, and malloc's header */
#define LOG_EXTRA_MAX (256u << 20)
#define LOG_MARKS 256 /* 16 for each snapshot-bytes */

struct log_reach
{
    struct log_mark
    {
        uint64_t index, bytes; /* an entry at which the log may be cut, and the memory of all before it */
    } marks[LOG_MARKS];        /* a ring */
    uint64_t n_marks, bytes, last;
};

static inline uint64_t log_reach_extra(uint64_t snapshot_bytes)
{
    return 8 * snapshot_bytes < LOG_EXTRA_MAX ? 8 * snapshot_bytes : LOG_EXTRA_MAX;
}

void log_reach_note(struct log_reach *r, uint64_t snapshot_bytes, uint64_t index, uint64_t bytes);

struct log_wish
{
    uint64_t first;       /* where the log begins now */
    uint64_t shared;      /* every member has the entries up to here */
    uint64_t base, extra; /* bytes that always stay, and at most how many more for a member */
};

/* How many of the newest entries stay. *spare gets the memory that the others take. */
unsigned log_reach_trailing(const struct log_reach *r, struct log_wish w, uint64_t *spare);

#endif
