/* The recorder: where times jump, a segment begins, with a note (lib/history/era.h). See recorder.h.
 *
 * The size of a step is known only if this node's own clock made it. Another node's step cannot be
 * told from a delay of its entries. */
#include "lib/base/error.h"
#include "daemon/history/recorder_impl.h"
#include "lib/history/era.h"

#define AGREE_US (2 * SECOND_US) /* an entry's time and this node's clock, when the entry arrives */
#define AHEAD_US (5 * SECOND_US) /* more, so that a constant difference makes no series of jumps */

static void note_jump(struct recorder *r, struct book *b, int64_t time_us, int64_t step_us)
{
    b->latest_us = time_us;
    if (b->has_run && book_next_segment(r, b, TRACK_LOG) == FLO_OK) {
        book_note(r, b,
                  &(struct track_file){.serial = b->segment.serial,
                                       .kind = TRACK_JUMP,
                                       .time_us = time_us,
                                       .number = (uint64_t)step_us});
        book_touch(r, b);
    }
}

static void follow_own_clock(struct recorder *r, struct book *b, int64_t time_us)
{
    if (b->is_clock_foreign) {
        note_jump(r, b, time_us, STEP_UNKNOWN);
    } else if (is_step(r->boot_us - b->boot_us)) {
        note_jump(r, b, time_us, r->boot_us - b->boot_us);
        b->former_boot_us = is_step(r->boot_us - b->former_boot_us) ? b->boot_us : r->boot_us;
    }
    b->boot_us = r->boot_us;
    b->is_clock_foreign = false;
}

void book_check_time(struct recorder *r, struct book *b, const struct log_entry *e)
{
    int64_t boot_us = r->boot_us + e->ahead_us;
    bool agrees = e->ahead_us > -AGREE_US && e->ahead_us < AGREE_US;

    if (agrees) {
        follow_own_clock(r, b, e->time_us);
    }
    if (e->time_us < b->latest_us || boot_us > b->boot_us + AHEAD_US) {
        note_jump(r, b, e->time_us, STEP_UNKNOWN);
        b->is_clock_foreign = !agrees;
        b->boot_us = agrees ? r->boot_us : boot_us;
    }
    b->latest_us = e->time_us;
}

/* A database that is not written again would never show that the clock has come back. */
void recorder_set_clock(struct recorder *r, int64_t boot_us)
{
    r->boot_us = boot_us;
    for (size_t i = 0; i < r->books.n; i++) {
        struct book *b = r->books.items[i];

        if (!b->is_clock_foreign && b->next_fragment == 0 && b->latest_us != 0 &&
            !is_step(boot_us - b->former_boot_us)) {
            follow_own_clock(r, b, b->latest_us + boot_us - b->boot_us);
        }
    }
}
