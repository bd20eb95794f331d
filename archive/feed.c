/* See feed.h. */
#include "archive/feed.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "core/error.h"
#include "history/rewind.h"

#define FILES_IN_A_TURN 32
#define LATE_US (SECOND_US / 4)      /* from a transaction's time to its commit, mostly */
#define BACKLOG_US (60 * SECOND_US)  /* what is older goes in slices of this length */
#define COPY_AFTER_BYTES (16u << 20) /* fewer changes are no reason for a copy before its time */

struct feed_work
{
    struct track track;
    bool is_open; /* the next two */
    struct replay replay;
    struct draft draft;
    int64_t first_us; /* of the first change in the draft that is not sent; 0: there is none */
    bool is_part;     /* the draft is in the middle of a file that is being adopted */
    char why[MOMENT_WHY_BYTES];
};

static struct line line_of(const struct feed *f, const struct feed_turn *turn)
{
    struct line l;

    line_init(&l, turn->store, f->db, f->number);
    return l;
}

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

/* ---- Where the line ends ------------------------------------------------------------------- */

/* The moment of the last file that can be read, if it is later. */
static int take_last(const struct line *l, const struct line_files *files, struct moment *m)
{
    for (size_t i = files->n; i-- > 0 && files->of[i].last > m->position.txid;) {
        struct ltx_head head;
        int rc = line_peek(l, &files->of[i], &head);

        if (rc != FLO_CORRUPT && rc != FLO_NOTFOUND) {
            *m = rc == FLO_OK ? head.last : *m;
            return rc;
        }
    }
    return FLO_OK;
}

static uint64_t bytes_after(const struct line_files *files, uint64_t txid)
{
    uint64_t bytes = 0;

    for (size_t i = 0; i < files->n; i++) {
        bytes += files->of[i].last > txid ? files->of[i].bytes : 0;
    }
    return bytes;
}

static int look(struct feed *f, struct feed_turn *turn)
{
    struct line_files copies = {0}, merged = {0}, slices = {0};
    struct line l = line_of(f, turn);
    int rc = FLO_OK;

    *f = (struct feed){.db = f->db, .number = f->number, .work = f->work};
    if (f->number > 0) {
        rc = line_list(&l, LEVEL_WHOLE, 0, &copies);
        rc = rc == FLO_OK ? line_list(&l, LEVEL_MERGED, 0, &merged) : rc;
        f->merged_txid = merged.n > 0 ? merged.of[merged.n - 1].last : 0;
        rc = rc == FLO_OK ? line_list(&l, LEVEL_SLICE, f->merged_txid, &slices) : rc;
        rc = rc == FLO_OK ? take_last(&l, &copies, &f->copied) : rc;
        f->sent = f->copied;
        rc = rc == FLO_OK ? take_last(&l, &slices, &f->sent) : rc;
        rc = rc == FLO_OK ? take_last(&l, &merged, &f->sent) : rc;
        rc = rc == FLO_OK ? line_dropped(&l, &f->dropped_us) : rc;
    }
    if (merged.n == 0) {
        f->merged_txid = slices.n > 0 ? slices.of[0].first - 1 : f->sent.position.txid;
    }
    f->has_files = copies.n + merged.n + slices.n > 0;
    f->n_unmerged = (unsigned)slices.n;
    f->bytes_since_copy = bytes_after(&merged, f->copied.position.txid) +
                          bytes_after(&slices, f->copied.position.txid);
    f->is_known = rc == FLO_OK;
    line_files_close(&copies);
    line_files_close(&merged);
    line_files_close(&slices);
    return rc;
}

/* ---- Sending ------------------------------------------------------------------------------- */

int feed_send_copy(const struct line *l, const char *dir, const char *db,
                   const struct track_file *copy, struct ltx_head *head)
{
    const struct track t = {.dir = dir, .db = db};
    char path[TRACK_PATH_BYTES];
    int fd = open(track_path(dir, db, copy, path), O_RDONLY | O_NOFOLLOW | O_CLOEXEC);
    int rc = fd >= 0 ? ltx_read_head(fd, head) : errno == ENOENT ? FLO_NOTFOUND : FLO_IO;

    rc = rc == FLO_OK ? ltx_read(fd, NULL, NULL) : rc; /* older ones will be removed for it */
    if (rc == FLO_OK) {
        rc = line_put(l, LEVEL_WHOLE, head, fd);
    } else {
        track_blame(&t, copy, rc, l->store->why);
    }
    if (fd >= 0) {
        close(fd);
    }
    return rc;
}

static void note_copy(struct feed *f, struct moment m)
{
    f->copied = f->sent = m;
    f->merged_txid = m.position.txid;
    f->n_unmerged = 0;
    f->bytes_since_copy = 0;
}

static int send_changes(struct feed *f, struct feed_turn *turn, enum level level,
                        uint64_t after_txid)
{
    struct store *s = turn->store;
    struct line l = line_of(f, turn);
    struct ltx_head head;
    int fd = open_temporary(s->temporary), rc;

    if (fd < 0 || draft_write_changes(&f->work->draft, after_txid, fd, &head) != FLO_OK) {
        rc = fail_at(s->why, s->temporary);
    } else {
        rc = line_put(&l, level, &head, fd);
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
    f->sent = d->at;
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
    rc = replay_from_base(&w->replay, &w->track, base, &w->draft, true, w->why);
    rc = rc == FLO_OK ? replay_until(&w->replay, &w->draft, f->sent.position) : rc;
    if (rc != FLO_OK) {
        close_draft(w);
    }
    return rc;
}

/* Go on from this base, of which the line has nothing yet. */
static int jump(struct feed *f, struct feed_turn *turn, const struct track_file *base,
                bool is_another)
{
    uint64_t txid = f->sent.position.txid;
    struct ltx_head head = {0};
    struct line l;
    int rc;

    close_draft(f->work);
    is_another = is_another || f->dropped_us != 0 || (txid > 0 && base->number <= txid);
    if (txid > 0 && f->dropped_us == 0) {
        fail_with(turn->note, FLO_OK,
                  is_another
                      ? "the archive has another database named %s, up to transaction %" PRIu64
                        "; that one stays, and this one gets a new folder"
                      : "this node's history of %s does not go on from transaction %" PRIu64
                        ", where the archive ends; the archive goes on from a whole copy",
                  db_label(f->db), txid);
    }
    f->number += is_another || f->number == 0;
    f->dropped_us = 0;
    f->has_files = false;
    turn->needs_pruning = txid > 0;
    l = line_of(f, turn);
    rc = line_begin(&l, f->db);
    rc = rc == FLO_OK && base->kind == TRACK_COPY
             ? feed_send_copy(&l, turn->dir, f->db, base, &head)
             : rc;
    if (rc != FLO_OK) {
        turn->is_damaged = rc == FLO_CORRUPT;
        return rc;
    }
    note_copy(f, head.last);
    rc = open_draft(f, turn, base);
    turn->is_damaged = rc == FLO_CORRUPT;
    return rc == FLO_OK ? rc : track_failed(f, turn, rc);
}

static bool is_whole(const struct track *t, const struct track_file *base)
{
    char path[TRACK_PATH_BYTES];
    int fd, rc;

    if (base->kind != TRACK_COPY) {
        return true;
    }
    fd = open(track_path(t->dir, t->db, base, path), O_RDONLY | O_NOFOLLOW | O_CLOEXEC);
    rc = fd >= 0 ? ltx_read(fd, NULL, NULL) : FLO_IO; /* other errors are found again */
    if (fd >= 0) {
        close(fd);
    }
    return rc != FLO_CORRUPT;
}

/* The track cannot be followed any further from this segment, for the reason rc. Without a later base
 * there is nothing to do; the daemon's status tells of a track that has none. */
static int jump_on(struct feed *f, struct feed_turn *turn, uint32_t serial, int rc)
{
    const struct track *t = &f->work->track;

    close_draft(f->work);
    if (rc != FLO_STALE && rc != FLO_CORRUPT && rc != FLO_BUSY) {
        return track_failed(f, turn, rc);
    }
    for (size_t i = 0; i < t->n; i++) {
        const struct track_file *base = &t->files[i];
        bool is_later = track_run_of(t, base->serial) > serial ||
                        (base->serial >= serial && base->number > f->sent.position.txid);

        if (!track_is_base(base) ||
            !(f->dropped_us != 0 ? base->time_us >= f->dropped_us - 1 : is_later)) {
            continue;
        }
        if (!is_whole(t, base)) {
            rc = track_blame(t, base, FLO_CORRUPT, f->work->why);
            continue;
        }
        /* A gap in which nothing was written is none. */
        if (f->dropped_us == 0 && base->kind == TRACK_COPY &&
            base->number == f->sent.position.txid && open_draft(f, turn, base) == FLO_OK) {
            return FLO_OK;
        }
        return jump(f, turn, base, false);
    }
    turn->is_damaged = rc == FLO_CORRUPT;
    return rc == FLO_STALE ? FLO_OK : track_failed(f, turn, rc);
}

/* The time of the track's last change. */
static int64_t end_of(struct feed_work *w)
{
    struct replay r;
    int rc = replay_open(&r, &w->track, track_last_segment(&w->track)->serial, w->why);

    while (rc == FLO_OK) {
        rc = replay_next(&r);
    }
    replay_close(&r);
    return r.at.time_us;
}

/* Leaves the work open at the end of the line, unless there is nothing to send. */
static int find_place(struct feed *f, struct feed_turn *turn)
{
    struct feed_work *w = f->work;
    const struct track *t = &w->track;
    const struct track_file *newest = track_base_for(t, UINT32_MAX, UINT64_MAX), *base;
    struct moment_wanted wanted = {.by_txid = true, .txid = f->sent.position.txid};
    struct spot s;
    int rc;

    if (f->dropped_us != 0 || track_last_segment(t) == NULL) {
        return jump_on(f, turn, 0, FLO_STALE);
    }
    if (wanted.txid == 0) {
        return newest != NULL ? jump(f, turn, newest, f->has_files) : FLO_OK;
    }
    rc = rewind_find(t, wanted, 0, &s, w->why);
    if (rc == FLO_OK && position_equal(s.moment.position, f->sent.position)) {
        base = track_base_for(t, s.serial, f->merged_txid);
        base = base != NULL ? base : track_base_for(t, s.serial, wanted.txid);
        rc = base != NULL ? open_draft(f, turn, base) : FLO_STALE;
        if (rc == FLO_CORRUPT && base != track_base_for(t, s.serial, wanted.txid)) {
            rc = open_draft(f, turn, track_base_for(t, s.serial, wanted.txid));
        }
        return rc == FLO_OK ? rc : jump_on(f, turn, s.serial, rc);
    }
    if (rc != FLO_OK && rc != FLO_NOTFOUND && rc != FLO_INVALID) {
        return jump_on(f, turn, s.serial, rc);
    }
    /* If the line ends later than the track, another node knows more than this one. */
    if (newest == NULL || (end_of(w) <= f->sent.time_us && newest->number <= wanted.txid)) {
        return FLO_OK;
    }
    return jump(f, turn, newest, rc != FLO_NOTFOUND);
}

/* ---- A turn -------------------------------------------------------------------------------- */

static int64_t slice_end(int64_t time_us, int64_t mark_us)
{
    int64_t length = time_us < mark_us - 2 * BACKLOG_US ? BACKLOG_US : SLICE_US;

    return (time_us / length + 1) * length;
}

/* A time far ahead is of a leader whose clock was wrong. */
static bool is_slice_over(const struct feed_work *w, int64_t mark_us)
{
    return mark_us >= slice_end(w->first_us, mark_us) + LATE_US || w->first_us > mark_us + SLICE_US;
}

/* The draft may grow by what is applied to it, and the file that is sent is written first. */
static int check_disk(struct feed_turn *turn, uint64_t bytes)
{
    struct statvfs v;

    if (statvfs(turn->dir, &v) == 0 &&
        (uint64_t)v.f_bavail * v.f_frsize < turn->min_free_bytes + 2 * bytes) {
        return fail_with(turn->store->why, FLO_FULL,
                         "this node's disk has no room for what is to be sent");
    }
    return FLO_OK;
}

/* The replay has ended with rc. */
static int end_run(struct feed *f, struct feed_turn *turn, int rc)
{
    struct feed_work *w = f->work;
    struct line l = line_of(f, turn);
    int64_t dropped_us = w->replay.dropped_us;
    int sent = send_slice(f, turn);

    if (sent == FLO_OK && dropped_us != 0) { /* later than its bases, whatever the clocks say */
        const struct track_file *base = track_base_for(&w->track, w->replay.file.serial,
                                                       UINT64_MAX);

        f->dropped_us = base != NULL && base->time_us + 2 > dropped_us ? base->time_us + 2
                                                                       : dropped_us;
        sent = line_mark_dropped(&l, f->dropped_us);
        turn->needs_pruning = true;
    }
    return sent == FLO_OK ? jump_on(f, turn, w->replay.file.serial, rc) : sent;
}

static int follow(struct feed *f, struct feed_turn *turn)
{
    struct feed_work *w = f->work;
    const struct change *c = &w->replay.change;
    unsigned n_files = 0;
    int rc = FLO_OK;

    while (rc == FLO_OK && w->is_open && n_files < FILES_IN_A_TURN) {
        rc = replay_next(&w->replay);
        if (rc == FLO_NOTFOUND) {
            return !w->is_part && is_slice_over(w, turn->mark_us) ? send_slice(f, turn) : FLO_OK;
        }
        if (rc != FLO_OK) {
            rc = end_run(f, turn, rc);
            continue;
        }
        /* A parcel may be missing, and that must not cost what came before it. */
        if (w->first_us != 0 && !w->is_part &&
            (c->has_parcel || c->after.time_us >= slice_end(w->first_us, turn->mark_us))) {
            rc = send_slice(f, turn);
            n_files++;
        }
        rc = rc == FLO_OK && (c->has_parcel || w->first_us == 0) ? check_disk(turn, c->bytes) : rc;
        if (rc == FLO_OK && (rc = replay_apply(&w->replay, &w->draft)) != FLO_OK) {
            rc = jump_on(f, turn, w->replay.file.serial, rc);
        } else if (rc == FLO_OK) {
            w->first_us = w->first_us != 0 ? w->first_us : c->after.time_us;
            w->is_part = c->is_part;
        }
    }
    turn->has_more = rc == FLO_OK && w->is_open;
    return rc;
}

/* A restore fetches a copy and all changes since, and only a copy lets older files go. */
static void offer_copy(struct feed *f, struct feed_turn *turn)
{
    struct feed_work *w = f->work;
    const struct track_file *copy = track_base_for(&w->track, w->replay.file.serial,
                                                   f->sent.position.txid);
    int64_t due_us = f->copied.time_us + turn->copy_every_us;

    if (copy != NULL && copy->kind == TRACK_COPY && copy->number > f->copied.position.txid) {
        if (turn->mark_us < due_us && f->bytes_since_copy < 2 * copy->bytes + COPY_AFTER_BYTES) {
            turn->again_us = due_us;
        } else {
            turn->copy = *copy;
            f->copied = (struct moment){{copy->number, 0}, copy->time_us};
            f->bytes_since_copy = 0;
        }
    }
    /* On a newer base the draft is smaller, and the old one's space is given back. */
    if (copy != NULL && copy->number > w->draft.copy_txid && copy->number <= f->merged_txid &&
        w->first_us == 0) {
        close_draft(w);
    }
}

/* The recorder removes what is old, and begins anew when a track has been removed altogether. */
static bool has_lost_its_place(const struct feed_work *w)
{
    const struct track_file *f = track_segment_from(&w->track, w->replay.file.serial);

    return f == NULL || f->serial != w->replay.file.serial || f->time_us != w->replay.file.time_us;
}

int feed_send(struct feed *f, struct feed_turn *turn)
{
    struct feed_work *w = f->work = f->work != NULL ? f->work : calloc(1, sizeof *w);
    char path[TRACK_PATH_BYTES];
    int rc;

    if (w == NULL) {
        return fail_with(turn->store->why, FLO_NOMEM, "%s", flo_strerror(FLO_NOMEM));
    }
    w->track.dir = turn->dir;
    w->track.db = f->db;
    rc = track_list(&w->track) == FLO_OK
             ? FLO_OK
             : fail_at(turn->store->why, track_path(turn->dir, f->db, NULL, path));
    if (w->is_open && has_lost_its_place(w)) {
        close_draft(w);
    }
    rc = rc == FLO_OK && !f->is_known ? look(f, turn) : rc;
    rc = rc == FLO_OK && !w->is_open ? find_place(f, turn) : rc;
    rc = rc == FLO_OK ? follow(f, turn) : rc;
    turn->unsent_us = w->is_part ? 0 : w->first_us;
    if (rc == FLO_OK && w->is_open) {
        offer_copy(f, turn);
    }
    if (rc != FLO_OK || !w->is_open) {
        f->is_known = rc == FLO_OK;
        feed_rest(f);
    }
    return rc;
}
