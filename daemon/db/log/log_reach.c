/* See log_reach.h. */
#include "daemon/db/log/log_reach.h"

void log_reach_note(struct log_reach *r, uint64_t snapshot_bytes, uint64_t index, uint64_t bytes)
{
    if (r->n_marks == 0 || r->bytes - r->marks[(r->n_marks - 1) % LOG_MARKS].bytes >= snapshot_bytes / 16) {
        r->marks[r->n_marks++ % LOG_MARKS] = (struct log_mark){index, r->bytes};
    }
    r->bytes += bytes + LOG_ENTRY_OVERHEAD;
    r->last = index;
}

unsigned log_reach_trailing(const struct log_reach *r, struct log_wish w, uint64_t *spare)
{
    uint64_t at = r->last + 1, cut = at, size = 0, lacked = 0, kept = 0;

    for (uint64_t i = r->n_marks; i > 0 && r->n_marks - i < LOG_MARKS && at > w.first; i--) {
        const struct log_mark *m = &r->marks[(i - 1) % LOG_MARKS];

        size = r->bytes - m->bytes;
        lacked = at > w.shared ? size : lacked;
        at = m->index > w.first ? m->index : w.first;
        if (size <= w.base + (lacked < w.extra ? lacked : w.extra)) {
            cut = at;
            kept = size;
        }
    }
    *spare = size - kept;
    return (unsigned)(r->last + 1 - cut);
}
