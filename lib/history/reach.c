/* See reach.h. */
#include "lib/history/reach.h"

#include <inttypes.h>

#include "lib/base/error.h"
#include "lib/history/segment.h"

/* Moves *at over the transactions up to that index. True: a later entry follows, so none of them is missing. */
static bool read_until(struct segment *s, uint64_t index, struct moment *at)
{
    struct segment_frame f;
    int rc;

    while ((rc = segment_next(s, &f)) == FLO_OK && f.index <= index) {
        if (f.last.kind == RECORD_TRANSACTION && record_is_last(&f.last)) {
            *at = (struct moment){{f.last.txid, f.last.after}, f.time_us};
        }
    }
    return rc == FLO_OK;
}

/* It goes backwards, because after --recover older segments may name later indexes. */
int reach_check(const struct track *t, uint64_t index, uint64_t txid, struct moment *earliest, char *why)
{
    struct moment reached = {}; /* the database had come at least so far at that index */
    bool has_passed = false;

    for (size_t i = t->n; i-- > 0 && !has_passed && txid < earliest->position.txid;) {
        char path[TRACK_PATH_BYTES];
        struct segment s;

        if (!track_is_segment(&t->files[i]) ||
            segment_open(&s, track_path(t->dir, t->db, &t->files[i], path)) != FLO_OK) {
            continue;
        }
        has_passed = s.index <= index;
        if (!has_passed) {
            *earliest = s.start;
        } else {
            reached = s.start;
            if (read_until(&s, index, &reached) || reached.position.txid == earliest->position.txid) {
                *earliest = reached;
            }
        }
        segment_close(&s);
    }
    if (txid >= earliest->position.txid) {
        return FLO_OK;
    }
    if (txid >= reached.position.txid) {
        return fail_with(why, FLO_NOTFOUND, "this node's history of %s does not show that this token may read back to "
                         "transaction %" PRIu64, db_label(t->db), txid);
    }
    return fail_with(why, FLO_BEFORE_TOKEN, "this token does not read what was there before it was made: begin at "
                     "transaction %" PRIu64 " or later, or " REACH_REMEDY, earliest->position.txid);
}
