/* The recorder: what goes, and which database is copied next. See recorder.h. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "lib/base/clock.h"
#include "lib/base/error.h"
#include "daemon/history/recorder_impl.h"
#include "lib/history/segment.h"

#define COPY_PAUSE_US (60 * SECOND_US) /* between two copies for the sake of a shorter log */
#define LOG_MIN_BYTES (1u << 20)       /* a shorter one is no reason for a copy */
#define LOOK_US (60 * SECOND_US)
#define RECENT_US (3600 * SECOND_US) /* the time to notice a mistake */

static struct book *book_at(const struct recorder *r, size_t i)
{
    return r->books.items[i];
}

/* ---- The files of one track ---------------------------------------------------------------- */

/* Is f a segment that does not go on from the one before it, which has that serial? */
static bool is_break(const struct track_file *f, uint32_t serial)
{
    return track_is_segment(f) && !f->is_joined && (f->kind == TRACK_START || f->serial != serial + 1);
}

/* The gap between two segments, either of which may be NULL. One that an earlier release has left, or a reset of
 * the log, has no free serials and promises nothing. */
static struct gap gap_between(const struct track *t, const struct track_file *s, const struct track_file *next,
                              bool wants_beginning)
{
    bool is_same = s != NULL && next != NULL && s->life == next->life && !track_is_birth(next);
    bool is_noted = s != NULL && track_note_of(t, s, TRACK_GAP) != NULL;

    if (is_same && (is_noted || is_break(next, s->serial))) {
        return (struct gap){next->serial, s->serial, s->life, *s, *next, is_break(next, s->serial),
                            is_noted || next->serial > s->serial + 1};
    }
    if (is_noted) {
        return (struct gap){.serial = s->serial + 1, .life = s->life, .before = *s, .is_promised = true};
    }
    if (!is_same && next != NULL && track_begins_run(next) && !track_is_birth(next) && wants_beginning) {
        return (struct gap){.serial = next->serial, .floor = s != NULL ? s->serial : 0, .life = next->life,
                            .after = *next, .is_break = true};
    }
    return (struct gap){0};
}

static struct gap find_gap(const struct recorder *r, const struct book *b, const struct track *t, uint32_t after)
{
    bool wants_beginning = !b->was_cut || r->policy.share_bytes / 2 > b->cut_share; /* or it would go again */
    const struct track_file *s = NULL;

    for (size_t i = 0; i <= t->n && b->past_serial == 0; i++) {
        const struct track_file *next = i < t->n ? &t->files[i] : NULL;
        struct gap g;

        if (next != NULL && !track_is_segment(next)) {
            continue;
        }
        g = gap_between(t, s, next, wants_beginning);
        if (g.serial > after && g.life != LIFE_UNKNOWN && !is_purged(b->purge, g.life, g.after.number - 1) &&
            (g.after.serial == 0 || g.after.time_us > recorder_horizon_us(r))) {
            return g;
        }
        s = next;
    }
    return (struct gap){0};
}

/* From when on the last life has every moment. */
static void find_since(struct book *b, const struct track *all)
{
    struct track t = track_of_life(all, track_last_life(all));
    uint32_t whole = 0, serial = 0; /* the segments from `whole` on follow each other */

    for (size_t i = 0; i < t.n; i++) {
        const struct track_file *f = &t.files[i];

        if (is_break(f, serial)) {
            whole = f->serial;
        } else if (f->kind == TRACK_GAP) {
            whole = f->serial + 1;
        }
        serial = track_is_segment(f) ? f->serial : serial;
    }
    b->since_us = 0;
    b->has_gap = false;
    b->is_cut = t.n > 0 && t.n == all->n &&
                (b->was_cut || (!track_begins_run(t.files) && b->purge.life != t.files->life));
    for (size_t i = 0; i < t.n && b->since_us == 0; i++) {
        const struct track_file *f = &t.files[i];

        if (track_is_base(f) && f->serial >= whole) {
            b->since_us = f->time_us;
            b->is_from_birth = f->kind == TRACK_START;
        } else if (track_is_base(f)) {
            b->has_gap = true;
        }
    }
}

static void take_stock(struct book *b, const struct track *t)
{
    uint32_t newest = 0;

    find_since(b, t);
    b->bytes = b->newest_bytes = b->copy_bytes = 0;
    b->base_us = 0;
    b->cut_serial = 0;
    b->has_drop = false;
    for (size_t i = 0; i < t->n; i++) {
        const struct track_file *f = &t->files[i];

        if (!track_is_base(f)) {
            continue;
        }
        if (b->cut_serial == 0 && f->serial > t->files[0].serial) {
            b->cut_serial = f->serial;
            /* Without a base they are of no use, unless another node supplies one. */
            b->cut_us = newest != 0 || track_begins_run(t->files) ? f->time_us : 0;
        }
        b->cut_us = earlier(b->cut_us, f->time_us); /* a clock may have been ahead */
        b->base_txid = f->number;
        newest = f->serial;
        b->base_us = f->time_us;
        b->copy_bytes = f->kind == TRACK_COPY ? f->bytes : 0;
        if (i + 1 < t->n && f[1].kind == TRACK_HASHES) {
            b->copy_bytes += f[1].bytes;
        }
    }
    b->base_serial = newest;
    b->past_serial = track_past_end(t, b->purge);
    for (size_t i = 0; i < t->n; i++) {
        b->has_drop |= t->files[i].kind == TRACK_DROP;
        b->bytes += t->files[i].bytes;
        b->newest_bytes += t->files[i].serial >= newest ? t->files[i].bytes : 0;
    }
}

int book_survey(struct recorder *r, struct book *b)
{
    struct track t = {.dir = r->dir, .db = b->name};
    char path[TRACK_PATH_BYTES];

    if (track_list(&t) != FLO_OK) {
        return fail_at(r->why, track_path(r->dir, b->name, NULL, path));
    }
    r->bytes -= b->bytes;
    take_stock(b, &t);
    r->bytes += b->bytes;
    b->has_base |= b->has_run && track_base_for(&t, b->segment.serial, UINT64_MAX) != NULL;
    b->gap = find_gap(r, b, &t, b->asked_serial);
    if (b->missing_us != 0 && find_gap(r, b, &t, b->missing_serial - 1).serial != b->missing_serial) {
        b->missing_us = 0;
    }
    track_close(&t);
    return FLO_OK;
}

/* Copies go first: a crash then leaves a log without a base, which is known to be of no use. */
void book_cut(struct recorder *r, struct book *b, uint32_t serial)
{
    struct track t = {.dir = r->dir, .db = b->name};
    char path[TRACK_PATH_BYTES];
    bool is_stuck = track_list(&t) != FLO_OK;
    const struct track_file *first = track_segment_from(&t, serial);

    b->was_cut |= b->base_us != 0;
    b->cut_share = r->policy.share_bytes;
    if (r->mend.book == b && serial > r->mend.segment.serial) {
        r->mend.book = NULL;
    }
    if (first != NULL && first->life != LIFE_UNKNOWN) {
        book_note_life(r, b, first->serial, first->life);
    }
    for (int copies = 1; copies >= 0; copies--) {
        for (size_t i = 0; i < t.n && t.files[i].serial < serial; i++) {
            if ((t.files[i].kind == TRACK_COPY) == copies &&
                unlink(track_path(r->dir, b->name, &t.files[i], path)) != 0 && errno != ENOENT) {
                is_stuck = fail_at(r->why, path) != FLO_OK;
            }
        }
    }
    track_close(&t);
    if (serial > b->segment.serial) {
        buf_close(&b->pending);
        (void)rmdir(track_path(r->dir, b->name, NULL, path)); /* it may have others' files */
    }
    if (book_survey(r, b) != FLO_OK || is_stuck) { /* not again at once */
        b->cut_us = b->written_us = r->now_us + LOOK_US;
    }
}

/* ---- What goes ----------------------------------------------------------------------------- */

/* The time of the last moment that is lost with the files that are next to go. */
static int64_t next_loss_us(const struct book *b)
{
    if (b->cut_serial != 0) {
        return b->cut_us;
    }
    return !b->has_run && b->bytes > 0 ? b->written_us : NEVER;
}

/* False: nothing could be removed. */
static bool cut_oldest(struct recorder *r, struct book *b)
{
    uint64_t before = b->bytes;
    uint32_t serial = b->cut_serial;

    book_cut(r, b, serial != 0 ? serial : UINT32_MAX);
    return b->bytes < before || b->cut_serial != serial;
}

uint64_t recorder_bytes(const struct recorder *r)
{
    return r->bytes + r->copy.bytes + r->copy_hashes.len;
}

static int oldest_first(const void *a, const void *b)
{
    int64_t x = next_loss_us(*(struct book *const *)a), y = next_loss_us(*(struct book *const *)b);

    return (x > y) - (x < y);
}

static int largest_first(const void *a, const void *b)
{
    uint64_t x = (*(struct book *const *)a)->bytes, y = (*(struct book *const *)b)->bytes;

    return (x < y) - (x > y);
}

/* Would the next cut take the state just before the newest copy, or before a drop, while a mistake
 * may still be noticed? */
static bool is_precious(const struct recorder *r, const struct book *b)
{
    return (b->cut_serial == 0 || b->cut_us == b->base_us) &&
           next_loss_us(b) > r->now_us - r->doubt_us - RECENT_US;
}

/* True if something went. A pass ends where a track that it has cut has the oldest files again. */
static bool shed_oldest(struct recorder *r, struct book **sorted, bool spares)
{
    uint64_t bytes = spares ? r->policy.share_bytes : r->policy.most_bytes;
    int64_t until = NEVER - 1;
    bool went = false;

    qsort(sorted, r->books.n, sizeof *sorted, oldest_first);
    for (size_t i = 0;
         i < r->books.n && recorder_bytes(r) > bytes && next_loss_us(sorted[i]) <= until; i++) {
        if (!(spares && is_precious(r, sorted[i])) && cut_oldest(r, sorted[i])) {
            went = true;
            until = earlier(until, next_loss_us(sorted[i]));
        }
    }
    return went;
}

static void shed_tracks(struct recorder *r, struct book **sorted)
{
    qsort(sorted, r->books.n, sizeof *sorted, largest_first);
    for (size_t i = 0; i < r->books.n && recorder_bytes(r) > r->policy.most_bytes; i++) {
        struct book *b = sorted[i];

        b->has_base = false;
        b->needs_bytes = b->copy_bytes;
        if (r->copying == b) { /* the new base takes the place of the old one */
            book_cut(r, b, r->copy_segment.serial);
        }
        if (r->copying != b || recorder_bytes(r) > r->policy.most_bytes) {
            book_break(r, b);
            book_cut(r, b, UINT32_MAX);
        }
    }
}

static void shed(struct recorder *r)
{
    struct book **sorted;

    if (recorder_bytes(r) <= r->policy.share_bytes || r->books.n == 0) {
        return;
    }
    sorted = malloc(r->books.n * sizeof *sorted);
    if (sorted != NULL) { /* else next time */
        memcpy(sorted, r->books.items, r->books.n * sizeof *sorted);
        while (shed_oldest(r, sorted, true) || shed_oldest(r, sorted, false)) {
        }
        shed_tracks(r, sorted);
    }
    free(sorted);
}

bool book_is_awaited(const struct recorder *r, const struct book *b)
{
    for (unsigned i = 0; i < r->n_parcels; i++) {
        if (r->parcels[i].book == b) {
            return true;
        }
    }
    return false;
}

static void expire(struct recorder *r)
{
    for (size_t i = r->books.n; i-- > 0;) {
        struct book *b = book_at(r, i);

        while (next_loss_us(b) <= recorder_horizon_us(r) && cut_oldest(r, b)) {
        }
        if (b->bytes == 0 && !b->is_live && !b->is_dirty && !book_is_awaited(r, b) && b->purge.life == LIFE_UNKNOWN) {
            name_list_remove(&r->books, b);
            buf_close(&b->pending);
            free(b);
        }
    }
}

/* ---- What is copied ------------------------------------------------------------------------ */

/* A quarter stays free for the logs. */
uint64_t book_room(const struct recorder *r, const struct book *b, uint64_t newest_bytes)
{
    uint64_t all = r->policy.most_bytes / 4 * 3, others = newest_bytes - b->newest_bytes;

    return all > others ? all - others : 0;
}

static bool is_whole(const struct book *b)
{
    return b->has_base && b->since_us != 0;
}

/* A copy after a large mistake could take the room of the state before it. Such a copy waits until
 * that state is old, or the log itself needs the room. */
static bool would_evict(const struct recorder *r, const struct book *b, uint64_t newest_bytes)
{
    uint64_t copy_bytes = b->copy_bytes != 0 ? b->copy_bytes : b->newest_bytes;

    return newest_bytes + copy_bytes > r->policy.share_bytes &&
           newest_bytes < r->policy.most_bytes / 8 * 7 &&
           b->base_us > recorder_horizon_us(r) - r->policy.copy_every_us;
}

/* The uptime at which it should be copied. A moment costs its reader the base and the log behind it,
 * so that log is kept at about twice the copy; and shorter if it would crowd out the other tracks. */
static int64_t copy_due_us(const struct recorder *r, const struct book *b, uint64_t newest_bytes)
{
    uint64_t log = b->newest_bytes - b->copy_bytes;
    int64_t based_us = r->uptime_us - (r->now_us - b->base_us);

    if (b->tip.position.txid == 0 || r->copying == b) {
        return NEVER;
    }
    if (!is_whole(b) || b->is_distrusted) {
        return 0;
    }
    if (b->tip.position.txid <= b->base_txid || would_evict(r, b, newest_bytes)) {
        return NEVER;
    }
    if (b->base_us > r->now_us + CLOCKS_DIFFER_US ||
        (log > r->policy.share_bytes / 8 && log > b->copy_bytes / 2 && log > LOG_MIN_BYTES / 16)) {
        return 0;
    }
    if (log > LOG_MIN_BYTES && log > 2 * b->copy_bytes) {
        return based_us + earlier(COPY_PAUSE_US, r->policy.copy_every_us);
    }
    return based_us + r->policy.copy_every_us;
}

static bool fits(const struct recorder *r, const struct book *b, uint64_t newest_bytes)
{
    return b->needs_bytes + b->needs_bytes / 8 + SEGMENT_HEADER + LTX_HEADER <
           book_room(r, b, newest_bytes);
}

static void count_as(uint64_t *n, char example[DB_NAME_MAX + 1], const struct book *b)
{
    if ((*n)++ == 0) {
        snprintf(example, DB_NAME_MAX + 1, "%s", db_label(b->name));
    }
}

static void count_book(const struct recorder *r, const struct book *b, struct history_status *s, int64_t *oldest_us)
{
    bool is_short = !b->is_from_birth && b->since_us > r->now_us - r->policy.window_us;

    if (b->missing_us != 0 && b->missing_us > recorder_horizon_us(r)) {
        count_as(&s->n_missing, s->missing, b);
    }
    if (b->gap.serial > (b->missing_us != 0 ? b->missing_serial : 0)) { /* it was never asked for */
        count_as(&s->n_filling, s->filling, b);
    }
    if (is_whole(b)) {
        *oldest_us = earlier(*oldest_us, b->since_us);
        s->since_us = !b->is_from_birth && b->since_us > s->since_us ? b->since_us : s->since_us;
        if (is_short && b->has_gap) {
            count_as(&s->n_with_gap, s->with_gap, b);
        } else if (is_short && b->is_cut) {
            count_as(&s->n_shortened, s->shortened, b);
        }
    } else if (b->tip.position.txid > 0) {
        s->n_without++;
        if (b->lacks_room) {
            count_as(&s->n_too_large, s->too_large, b);
        }
    }
}

void recorder_ask_again(struct recorder *r)
{
    for (size_t i = 0; i < r->books.n; i++) {
        struct book *b = book_at(r, i);

        if (b->missing_us != 0) {
            b->asked_serial = 0;
            (void)book_survey(r, b); /* if it fails, next time */
        }
    }
}

static void check_room(struct recorder *r, struct book *b, uint64_t newest_bytes)
{
    b->lacks_room = !fits(r, b, newest_bytes);
    if (b->lacks_room && !b->has_base && r->copying != b) {
        book_break(r, b);
    }
}

void recorder_tidy(struct recorder *r, struct recorder_plan *plan, struct history_status *status)
{
    const struct book *next = NULL;
    int64_t next_us = NEVER, oldest_us = NEVER;
    uint64_t newest_bytes = 0;

    expire(r);
    shed(r);
    *status = (struct history_status){.bytes = recorder_bytes(r),
                                      .share_bytes = r->policy.share_bytes};
    plan->mend[0] = '\0';
    plan->due_us = r->uptime_us + (r->n_parcels > 0 ? SECOND_US : LOOK_US);
    for (size_t i = 0; i < r->books.n; i++) {
        newest_bytes += book_at(r, i)->newest_bytes;
    }
    for (size_t i = 0; i < r->books.n; i++) {
        struct book *b = book_at(r, i);
        int64_t due_us, loss_us;

        check_room(r, b, newest_bytes);
        due_us = b->lacks_room ? NEVER : copy_due_us(r, b, newest_bytes);
        loss_us = next_loss_us(b);
        if (b->gap.serial != 0 && plan->mend[0] == '\0') {
            snprintf(plan->mend, sizeof plan->mend, "%s", b->name);
        }
        due_us = due_us > b->retry_us ? due_us : b->retry_us;
        /* Of those that are due at once, the one that was written to last. */
        if (due_us < next_us ||
            (next != NULL && due_us == next_us && b->heard_us > next->heard_us)) {
            next = b;
            next_us = due_us;
        }
        if (loss_us != NEVER) {
            plan->due_us = earlier(plan->due_us, r->uptime_us + (loss_us - recorder_horizon_us(r)));
        }
        count_book(r, b, status, &oldest_us);
    }
    for (unsigned i = 0; i < r->n_parcels && status->n_filling == 0; i++) {
        if (r->parcels[i].is_absent) { /* it is asked for unless it comes soon */
            count_as(&status->n_filling, status->filling, r->parcels[i].book);
        }
    }
    status->since_us = status->since_us == 0 && oldest_us != NEVER ? oldest_us : status->since_us;
    if (status->n_without == status->n_too_large) {
        r->why[0] = '\0';
    }
    snprintf(status->error, sizeof status->error, "%.*s", (int)sizeof status->error - 1, r->why);
    snprintf(plan->copy, sizeof plan->copy, "%s",
             next != NULL && next_us <= r->uptime_us ? next->name : "");
    plan->due_us = earlier(plan->due_us, next_us);
}
