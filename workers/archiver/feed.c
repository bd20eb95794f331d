/* A feed follows its track, and sends what has changed; see feed.h. */
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "workers/archiver/feed_impl.h"

#define FILES_IN_A_TURN 32
#define LATE_US (SECOND_US / 4)      /* from a transaction's time to its commit, mostly */
#define BACKLOG_US (60 * SECOND_US)  /* what is older goes in slices of this length */
#define COPY_AFTER_BYTES (16u << 20) /* fewer changes are no reason for a copy before its time */

static void close_draft(struct feed_work *w)
{
    if (w->is_open) {
        replay_close(&w->replay);
        draft_close(&w->draft);
    }
    w->is_open = w->is_part = false;
    w->first_us = 0;
}

void feed_rest(struct feed *f)
{
    if (f->work != NULL) {
        close_draft(f->work);
        track_close(&f->work->track);
        free(f->work);
        f->work = NULL;
    }
}

uint64_t feed_waking_bytes(const struct feed *f)
{
    const struct track *t = f->work != NULL ? &f->work->track : NULL;
    const struct track_file *base = t != NULL ? track_base_for(t, UINT32_MAX, UINT64_MAX) : NULL;
    uint64_t bytes = 0;

    for (size_t i = 0; base != NULL && i < t->n; i++) {
        bytes += t->files[i].serial >= base->serial ? t->files[i].bytes : 0;
    }
    return bytes;
}

/* An error of the track's, whose reason is in the work. */
static int track_failed(const struct feed *f, struct feed_turn *turn, int rc)
{
    return fail_with(turn->store->why, rc, "%s", f->work->why);
}

/* ---- Sending ------------------------------------------------------------------------------- */

int feed_send_copy(const struct line *l, const char *dir, const struct track_file *copy,
                   struct ltx_head *head)
{
    const struct track t = {.dir = dir, .db = l->db};
    char path[TRACK_PATH_BYTES];
    int fd = open(track_path(dir, l->db, copy, path), O_RDONLY | O_NOFOLLOW | O_CLOEXEC);
    int rc = fd >= 0 ? ltx_read_head(fd, head) : errno == ENOENT ? FLO_NOTFOUND : FLO_IO;

    rc = rc == FLO_OK ? ltx_read(fd, NULL, NULL) : rc; /* older ones will be removed for it */
    if (rc == FLO_OK) {
        rc = line_put(l, LEVEL_WHOLE, head, 0, fd);
    } else {
        track_blame(&t, copy, rc, l->store->why);
    }
    if (fd >= 0) {
        close(fd);
    }
    return rc;
}

static void note_sent(struct feed *f, struct moment m)
{
    f->sent = m;
    f->label.txid = m.position.txid > f->label.txid ? m.position.txid : f->label.txid;
    f->label.first_txid = f->label.first_txid != 0 ? f->label.first_txid : m.position.txid;
    f->work->n_files++;
}

static void note_copy(struct feed *f, struct moment m)
{
    f->offered = m;
    f->copy = m.position;
    f->merged_txid = m.position.txid;
    f->n_unmerged = 0;
    f->bytes_since_copy = 0;
}

static int send_changes(struct feed *f, struct feed_turn *turn, enum level level,
                        uint64_t after_txid)
{
    struct store *s = turn->store;
    struct line l = feed_line(f, turn);
    struct ltx_head head;
    uint64_t content = 0;
    int fd = open_temporary(s->temporary), rc;

    (void)draft_checksum_with(&f->work->draft, NULL, &content); /* else it is not known */
    if (fd < 0 || draft_write_changes(&f->work->draft, after_txid, fd, &head) != FLO_OK) {
        rc = fail_at(s->why, s->temporary);
    } else {
        rc = line_put(&l, level, &head, content, fd);
        f->bytes_since_copy += level == LEVEL_SLICE ? (uint64_t)lseek(fd, 0, SEEK_END) : 0;
    }
    if (fd >= 0) {
        close(fd);
    }
    return rc;
}

/* What is in the draft. The first file of a database has all of its pages, and so is a copy. */
static int send_slice(struct feed *f, struct feed_turn *turn)
{
    struct draft *d = &f->work->draft;
    uint64_t from = f->merged_txid > d->copy_txid ? f->merged_txid : d->copy_txid;
    bool is_first = f->sent.position.txid == 0;
    int rc;

    if (f->work->first_us == 0) {
        return FLO_OK;
    }
    rc = send_changes(f, turn, is_first ? LEVEL_WHOLE : LEVEL_SLICE, f->sent.position.txid);
    if (rc != FLO_OK) {
        return rc;
    }
    f->work->first_us = 0;
    note_sent(f, d->at);
    if (is_first) {
        note_copy(f, d->at);
    } else if (++f->n_unmerged >= MERGED_FILES && from < d->at.position.txid) {
        rc = send_changes(f, turn, LEVEL_MERGED, from);
        f->merged_txid = d->at.position.txid;
        f->n_unmerged = 0;
    }
    return rc;
}

/* ---- Finding the place in the track -------------------------------------------------------- */

static int open_draft(struct feed *f, struct feed_turn *turn, const struct track_file *base)
{
    struct feed_work *w = f->work;
    int rc = draft_open(&w->draft, turn->store->temporary);

    if (rc != FLO_OK) {
        rc = fail_at(w->why, turn->store->temporary);
        draft_close(&w->draft);
        return rc;
    }
    w->is_open = true;
    rc = replay_from_base(&w->replay, &w->life, base, &w->draft, true, w->why);
    rc = rc == FLO_OK ? replay_until(&w->replay, &w->draft, f->sent.position) : rc;
    if (rc != FLO_OK) {
        close_draft(w);
    }
    return rc;
}

/* Record in the label that a whole copy was sent instead of the changes after this txid. */
static int label_skip(struct feed *f, struct feed_turn *turn, uint64_t txid)
{
    struct label label = f->label;

    label_add_skip(&label, (struct skip){txid, f->sent.position.txid});
    if (f->sent.position.txid > txid + 1) {
        label.gap_us = f->sent.time_us;
    }
    return feed_relabel(f, turn, label);
}

/* Go on from this copy, of which the line has nothing yet. */
static int skip_to(struct feed *f, struct feed_turn *turn, const struct track_file *copy)
{
    uint64_t txid = f->sent.position.txid;
    bool is_repair = feed_is_repairing(f);
    struct line l = feed_line(f, turn);
    struct ltx_head head;
    int rc = feed_send_copy(&l, turn->dir, copy, &head);

    if (rc != FLO_OK) {
        return rc;
    }
    if (is_purged(turn->purge, f->label.life, f->copy.txid)) { /* all before this copy is about to go */
        txid = 0;
    }
    if (txid > 0) {
        turn->needs_pruning = true;
        fail_with(turn->note, FLO_OK,
                  "this node's history of %s does not continue from transaction %" PRIu64 ", where "
                  "the archive ends; the archive restarts from a full copy",
                  db_label(f->db), txid);
    }
    note_sent(f, head.last);
    note_copy(f, head.last);
    return txid > 0 && !is_repair ? label_skip(f, turn, txid) : FLO_OK;
}

static uint64_t last_txid(const struct feed *f, const struct feed_turn *turn)
{
    return feed_is_live(f, turn) ? turn->goal.position.txid : UINT64_MAX;
}

/* The line cannot go on, for the reason rc. A live database will get a new copy. */
static int give_up(struct feed *f, struct feed_turn *turn, int rc)
{
    if (!feed_is_live(f, turn)) {
        /* Only a drop removes what the log has created. After --recover, the log may not have created it. */
        return feed_end_line(f, turn, feed_was_created(f, turn) ? LINE_CUT_OFF : LINE_DIVERGED, turn->mark_us);
    }
    turn->is_damaged = rc != FLO_BUSY && turn->goal.is_recorded;
    if (rc == FLO_CORRUPT || rc == FLO_BUSY) {
        return track_failed(f, turn, rc);
    }
    return fail_with(turn->store->why, FLO_BUSY, "this node's history has no copy of %s yet",
                     db_label(f->db));
}

/* The track cannot be followed from the end of the line in this segment, for the reason rc. */
static int cross_gap(struct feed *f, struct feed_turn *turn, uint32_t serial, int rc)
{
    const struct track *t = &f->work->life;

    close_draft(f->work);
    if (rc != FLO_STALE && rc != FLO_BUSY && !line_is_fault(rc)) {
        return track_failed(f, turn, rc);
    }
    for (size_t i = 0; i < t->n; i++) {
        const struct track_file *base = &t->files[i];
        int sent;

        if (!track_is_base(base) || base->serial < serial || base->number > last_txid(f, turn)) {
            continue;
        }
        /* A gap in which nothing was written is none. */
        if (base->number == f->sent.position.txid && base->serial > serial &&
            open_draft(f, turn, base) == FLO_OK) {
            return FLO_OK;
        }
        if (base->number > f->sent.position.txid) {
            if (!line_is_fault(sent = skip_to(f, turn, base))) {
                return sent;
            }
            rc = track_blame(t, base, sent, f->work->why);
        }
    }
    return give_up(f, turn, rc);
}

/* A life whose birth is known is sent whole. Otherwise the present comes first. */
static int begin_line(struct feed *f, struct feed_turn *turn)
{
    const struct track *t = &f->work->life;
    const struct track_file *base = track_base_for(t, UINT32_MAX, last_txid(f, turn));

    if (!feed_is_live(f, turn) || (f->label.born_us != 0 && !feed_is_repairing(f))) {
        return cross_gap(f, turn, 0, FLO_NOTFOUND);
    }
    if (base == NULL || !turn->goal.is_recorded) {
        return give_up(f, turn, FLO_NOTFOUND);
    }
    if (base->kind == TRACK_START && open_draft(f, turn, base) == FLO_OK) {
        return FLO_OK;
    }
    return cross_gap(f, turn, base->serial, FLO_NOTFOUND);
}

/* Opens the work at the end of the line, or brings the line to where that can be done. */
static int find_place(struct feed *f, struct feed_turn *turn)
{
    struct feed_work *w = f->work;
    struct moment_wanted wanted = {.by_txid = true, .txid = f->sent.position.txid};
    const struct track_file *older, *newer;
    struct spot s;
    int rc;

    if (feed_is_live(f, turn) && position_equal(f->sent.position, turn->goal.position) &&
        !feed_is_repairing(f)) {
        return FEED_DONE;
    }
    if (wanted.txid >= last_txid(f, turn) || f->label.txid > last_txid(f, turn)) {
        return feed_end_line(f, turn, LINE_DIVERGED, 0);
    }
    if (wanted.txid == 0) {
        return begin_line(f, turn);
    }
    rc = rewind_find(&w->life, wanted, 0, &s, w->why);
    if (rc == FLO_INVALID || (rc == FLO_OK && !position_equal(s.moment.position, f->sent.position))) {
        return feed_end_line(f, turn, LINE_DIVERGED, 0);
    }
    newer = rc == FLO_OK ? track_base_for(&w->life, s.serial, wanted.txid) : NULL;
    if (newer == NULL) {
        return cross_gap(f, turn, 0, rc == FLO_OK ? FLO_NOTFOUND : rc);
    }
    /* From an older base, the next merged file can begin where the last one has ended. */
    older = track_base_for(&w->life, s.serial, f->merged_txid);
    if (older != NULL && older != newer && open_draft(f, turn, older) == FLO_OK) {
        return FLO_OK;
    }
    rc = open_draft(f, turn, newer);
    return rc == FLO_OK ? rc : cross_gap(f, turn, newer->serial, rc);
}

/* ---- Following the track ------------------------------------------------------------------- */

static int64_t slice_end(int64_t time_us, const struct feed_turn *turn)
{
    bool is_backlog = time_us < turn->mark_us - 2 * BACKLOG_US && turn->interval_us < BACKLOG_US;
    int64_t length = is_backlog ? BACKLOG_US : turn->interval_us;

    return (time_us / length + 1) * length;
}

/* A time far ahead is of a leader whose clock was wrong. */
static bool is_slice_over(const struct feed *f, const struct feed_turn *turn)
{
    int64_t first_us = f->work->first_us;

    return turn->is_last || feed_is_repairing(f) || first_us > turn->mark_us + SECOND_US ||
           turn->mark_us >= slice_end(first_us, turn) + LATE_US;
}

/* The draft may grow by what is applied to it, and the file that is sent is written first. */
int feed_check_disk(struct feed_turn *turn, uint64_t bytes)
{
    struct statvfs v;

    if (statvfs(turn->dir, &v) == 0 &&
        (uint64_t)v.f_bavail * v.f_frsize < turn->min_free_bytes + 2 * bytes) {
        return fail_with(turn->store->why, FLO_FULL,
                         "this node's disk has no room to prepare the upload: free some space");
    }
    return FLO_OK;
}

/* The replay has ended with rc. */
static int end_run(struct feed *f, struct feed_turn *turn, int rc)
{
    struct feed_work *w = f->work;
    int64_t dropped_us = w->replay.dropped_us;
    int sent = w->is_part ? FLO_OK : send_slice(f, turn);

    if (sent != FLO_OK) {
        return sent;
    }
    if (dropped_us == 0) {
        return cross_gap(f, turn, w->replay.file.serial, rc);
    }
    close_draft(w);
    return feed_end_line(f, turn, LINE_DROPPED, dropped_us);
}

/* The draft has all that the log has. */
static int arrive(struct feed *f, struct feed_turn *turn)
{
    struct feed_work *w = f->work;
    int rc = FLO_OK;

    if (!position_equal(w->replay.at.position, turn->goal.position)) {
        close_draft(w);
        return feed_end_line(f, turn, LINE_DIVERGED, 0);
    }
    if (!w->is_part && is_slice_over(f, turn)) {
        rc = send_slice(f, turn);
    }
    return rc == FLO_OK ? FEED_DONE : rc;
}

/* A file ends with the origin, so that no time falls between the empty database and its first file. */
static int send_origin(struct feed *f, struct feed_turn *turn)
{
    struct label label = f->label;
    int rc;

    if (draft_checksum_with(&f->work->draft, NULL, &label.origin_content) != FLO_OK) {
        return fail_at(turn->store->why, turn->store->temporary);
    }
    label.origin = f->work->draft.at;
    label.origin_pages = f->work->draft.n_pages;
    label.is_written = true;
    rc = feed_relabel(f, turn, label);
    return rc == FLO_OK ? send_slice(f, turn) : rc;
}

/* One change. */
static int follow(struct feed *f, struct feed_turn *turn)
{
    struct feed_work *w = f->work;
    const struct change *c = &w->replay.change;
    uint32_t serial = w->replay.file.serial;
    bool was_blank = w->draft.n_pages <= 1 || w->is_part;
    uint64_t content;
    int rc = replay_next(&w->replay);

    if (rc != FLO_OK) {
        return end_run(f, turn, rc);
    }
    /* A parcel may be missing, and that must not cost what came before it. */
    if (w->first_us != 0 && !w->is_part &&
        (c->has_parcel || c->after.time_us >= slice_end(w->first_us, turn) ||
         (w->replay.file.serial > serial && feed_last_jump(w, w->replay.file.serial) > serial))) {
        rc = send_slice(f, turn);
    }
    if (rc == FLO_OK && (c->has_parcel || w->first_us == 0)) {
        rc = feed_check_disk(turn, c->bytes);
    }
    if (rc != FLO_OK) {
        return rc;
    }
    rc = replay_apply(&w->replay, &w->draft);
    if (rc != FLO_OK) {
        return cross_gap(f, turn, w->replay.file.serial, rc);
    }
    w->first_us = w->first_us != 0 ? w->first_us : c->after.time_us;
    w->is_part = c->is_part;
    if (f->label.lost_us != 0 && !c->is_part && c->n_pages > 0 &&
        draft_checksum_with(&w->draft, NULL, &content) == FLO_OK && content == f->label.lost_content) {
        f->label.lost_us = 0;
        rc = feed_relabel(f, turn, f->label);
    }
    if (rc == FLO_OK && was_blank && c->n_pages > 1 && !c->is_part && !f->label.is_inherited &&
        (f->label.origin.position.txid == 0 || f->sent.position.txid == 0)) {
        return send_origin(f, turn);
    }
    return rc;
}

/* ---- A turn -------------------------------------------------------------------------------- */

/* A restore fetches a copy and all changes since, and only a copy lets older files go. */
static void offer_copy(struct feed *f, struct feed_turn *turn)
{
    struct feed_work *w = f->work;
    const struct track_file *copy = track_base_for(&w->life, UINT32_MAX, f->sent.position.txid);

    if (copy == NULL || !turn->goal.is_recorded) {
        return;
    }
    if (f->rekey_txid != 0 && copy->number < f->rekey_txid) {
        turn->is_damaged |= track_base_for(&w->life, UINT32_MAX, UINT64_MAX)->number < f->rekey_txid;
    } else if (f->rekey_txid != 0 ||
               (copy->number > f->offered.position.txid &&
                (llabs(turn->mark_us - f->offered.time_us) >= turn->copy_every_us ||
                 f->bytes_since_copy >= 2 * copy->bytes + COPY_AFTER_BYTES))) {
        f->rekey_txid = 0;
        turn->copy = *copy;
        f->offered = (struct moment){{copy->number, 0}, copy->time_us};
        f->bytes_since_copy = 0;
    }
    /* On a newer base the draft is smaller, and the old one's space is given back. */
    if (copy->number > w->draft.copy_txid && copy->number <= f->merged_txid && w->first_us == 0) {
        close_draft(w);
    }
}

/* The recorder removes what is old, and begins anew when a track has been removed altogether. */
static bool has_lost_its_place(const struct feed_work *w)
{
    const struct track_file *f = track_segment_from(&w->life, w->replay.file.serial);

    return f == NULL || f->serial != w->replay.file.serial || f->time_us != w->replay.file.time_us;
}

/* A loss ends the turn, so that it is reported before its repair. */
static int look(struct feed *f, struct feed_turn *turn)
{
    struct position was = f->sent.position;
    int rc = feed_look(f, turn);

    if (!feed_has_line(f) || !position_equal(was, f->sent.position)) {
        close_draft(f->work);
    }
    if (turn->has_lost) {
        f->work->n_files = FILES_IN_A_TURN;
    }
    return rc;
}

static int step(struct feed *f, struct feed_turn *turn)
{
    struct feed_work *w = f->work;
    struct label label = f->label;
    struct life logged = {label.life, feed_term_at(turn, label.life)};
    int rc = FLO_OK;

    w->life = track_of_life(&w->track, label.life);
    if (!feed_has_line(f)) {
        return feed_next_line(f, turn);
    }
    if (!f->is_known || turn->check == CHECK_ALL) {
        return look(f, turn);
    }
    if (turn->check == CHECK_COPY) {
        return feed_glance(f, turn);
    }
    if (!life_matches(logged, (struct life){label.life, label.term})) {
        close_draft(w);
        return feed_end_line(f, turn, LINE_DIVERGED, 0);
    }
    if (feed_is_live(f, turn)) { /* no reason to write the label: the roster will have these */
        f->label.term = label.term = label.term != 0 ? label.term : logged.term;
        f->label.seen_term = label.seen_term = feed_term_at(turn, UINT64_MAX);
    }
    label.is_written |= label.txid > 0 || (feed_is_live(f, turn) && turn->goal.position.txid > 0);
    if (label.is_written != f->label.is_written || feed_last_jump(w, UINT32_MAX) > f->jump_serial) {
        return feed_relabel(f, turn, label);
    }
    if (!w->is_open || has_lost_its_place(w)) {
        close_draft(w);
        return find_place(f, turn);
    }
    while (rc == FLO_OK && w->is_open && w->n_files < FILES_IN_A_TURN) {
        rc = w->replay.at.position.txid < last_txid(f, turn) ? follow(f, turn) : arrive(f, turn);
    }
    return rc;
}

int feed_send(struct feed *f, struct feed_turn *turn)
{
    struct feed_work *w = f->work = f->work != NULL ? f->work : calloc(1, sizeof *w);
    char path[TRACK_PATH_BYTES];
    int rc = FLO_OK;

    if (w == NULL) {
        return fail_with(turn->store->why, FLO_NOMEM, "%s", flo_strerror(FLO_NOMEM));
    }
    w->track.dir = turn->dir;
    w->track.db = f->db;
    w->n_files = 0;
    if (track_list(&w->track) != FLO_OK) {
        rc = fail_at(turn->store->why, track_path(turn->dir, f->db, NULL, path));
    }
    /* Changes are of no use without their copy. */
    if (turn->check == CHECK_NOTHING && f->copy.txid > 0 && w->first_us == 0 &&
        !position_equal(f->sent.position, turn->goal.position)) {
        turn->check = CHECK_COPY;
    }
    while (rc == FLO_OK && w->n_files < FILES_IN_A_TURN) {
        rc = step(f, turn);
    }
    turn->has_more = rc == FLO_OK;
    turn->unsent_us = w->first_us;
    turn->due_us = slice_end(w->first_us, turn) + LATE_US;
    if (feed_has_line(f)) {
        turn->labelled(turn->data, &f->label);
    }
    if (rc == FEED_DONE && feed_has_line(f)) {
        offer_copy(f, turn);
    }
    rc = rc == FEED_DONE ? FLO_OK : rc;
    if (rc != FLO_OK || !w->is_open) {
        f->is_known = f->is_known && (rc == FLO_OK || rc == FLO_BUSY || turn->is_damaged);
        feed_rest(f);
    }
    return rc;
}
