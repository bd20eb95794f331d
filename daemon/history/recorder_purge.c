/* The recorder: a track loses its purged past. See recorder.h.
 *
 * A book keeps its purge point, and each survey looks for files before it. So the past goes again if an old disk or
 * another node brings it back. */
#include <inttypes.h>
#include <stdio.h>
#include <unistd.h>

#include "daemon/history/recorder_impl.h"

#define GRACE_US (3 * SECOND_US / 2) /* for streams of changes and the archiver to reach the new copy */

void recorder_set_purge(struct recorder *r, const char *db, struct purge_point point)
{
    struct book *b = book_of(r, db);

    if (b != nullptr) {
        b->purge = point;
        b->is_purging = b->has_new_purge = true;
        b->purge_us = r->uptime_us + GRACE_US;
        (void)book_survey(r, b); /* erase_past repeats it */
        book_touch(r, b);
    }
}

int book_tell_purge(const struct book *b, struct buf *out)
{
    char line[DB_NAME_MAX + 64];
    int n = snprintf(line, sizeof line, "!%" PRIu64 " %" PRIu64 " %s\n", b->purge.life, b->purge.txid, b->name);

    return buf_append(out, line, (size_t)n);
}

/* The old files of a live database stay until a new copy has replaced them, if there is room for one. */
static bool may_erase(struct recorder *r, struct book *b)
{
    if (b->roll_call != r->roll_call || book_is_awaited(r, b) ||
        (b->is_live && is_purged(b->purge, b->life, b->tip.position.txid))) {
        return false;
    }
    if (r->copying == b && r->copy_segment.serial < b->past_serial) {
        recorder_drop_copy(r);
    }
    if (b->is_live && b->life == b->purge.life && b->base_serial < b->past_serial && !b->lacks_room) {
        b->is_distrusted |= r->copying != b;
        b->purge_us = r->uptime_us + GRACE_US;
    }
    return r->uptime_us >= b->purge_us;
}

/* True if nothing of it is left. */
static bool erase_past(struct recorder *r, struct book *b)
{
    char path[TRACK_PATH_BYTES];
    bool was_cut = b->was_cut;

    if (book_survey(r, b) != FLO_OK || (b->past_serial != 0 && !may_erase(r, b))) {
        return false;
    }
    if (b->past_serial == 0) {
        return true;
    }
    b->has_base &= b->base_serial >= b->past_serial;
    if (b->segment.serial < b->past_serial) {
        book_break(r, b);
    }
    if (r->mend.book == b || r->mend.book == nullptr) {
        r->mend.book = nullptr;
        snprintf(path, sizeof path, "%s/" RECORDER_MEND_FILE, r->dir);
        (void)unlink(path);
    }
    book_cut(r, b, b->past_serial);
    book_touch(r, b);
    b->was_cut = was_cut; /* it was not for lack of room */
    return book_survey(r, b) == FLO_OK && b->past_serial == 0;
}

void recorder_purge(struct recorder *r, struct buf *purged)
{
    for (size_t i = 0; i < r->books.n; i++) {
        struct book *b = r->books.items[i];

        if ((b->is_purging || b->past_serial != 0) && erase_past(r, b)) {
            b->is_purging = book_tell_purge(b, purged) != FLO_OK;
        }
    }
}
