/* See excerpt.h. */
#include "lib/history/excerpt.h"

#include <unistd.h>

#include "lib/base/error.h"
#include "lib/history/segment.h"

static bool is_wanted(const struct excerpt_query *q, const struct track_file *f)
{
    switch (q->kind) {
        case TRACK_LOG:
            return track_is_segment(f) && f->number <= q->from.txid;
        case TRACK_COPY:
            return track_is_base(f) && f->number >= q->from.txid && f->number < q->to_txid;
        default:
            return f->kind == TRACK_PARCEL && f->number == q->commit_id && f->bytes == q->bytes;
    }
}

static int find_frames(const char *dir, const struct excerpt_query *q, struct excerpt *x)
{
    char path[TRACK_PATH_BYTES];
    struct segment s = {0};
    struct segment_frame f;
    int rc = segment_open(&s, track_path(dir, q->db, &x->file, path));
    struct position at = s.start.position;

    while (rc == FLO_OK && at.txid < q->from.txid) {
        rc = segment_follow(&s, &at, &f);
    }
    x->at = x->end = s.in.offset;
    rc = rc == FLO_OK && !position_equal(at, q->from) ? FLO_NOTFOUND : rc;
    while (rc == FLO_OK && at.txid < q->to_txid && (rc = segment_follow(&s, &at, &f)) == FLO_OK) {
        x->end = s.in.offset;
    }
    segment_close(&s);
    return x->end > x->at ? FLO_OK : rc == FLO_IO ? rc : FLO_NOTFOUND;
}

int excerpt_find(const char *dir, const struct excerpt_query *q, struct excerpt *out)
{
    struct track all = {.dir = dir, .db = q->db};
    int rc = track_list(&all);
    struct track t = track_of_life(&all, q->life);

    *out = (struct excerpt){0};
    for (size_t i = 0; i < t.n; i++) {
        if (is_wanted(q, &t.files[i]) && (out->file.serial == 0 || q->kind == TRACK_LOG)) {
            *out = (struct excerpt){t.files[i], 0, track_is_segment(&t.files[i]) ? 0 : t.files[i].bytes};
        }
    }
    track_close(&all);
    if (rc != FLO_OK || out->file.serial == 0) {
        return rc != FLO_OK ? rc : q->kind == TRACK_LOG ? FLO_STALE : FLO_NOTFOUND;
    }
    return q->kind == TRACK_LOG ? find_frames(dir, q, out) : FLO_OK;
}

int excerpt_read(const char *dir, const char *db, const struct excerpt *x, void *out, size_t n)
{
    int fd, rc = track_open_file(&(struct track){.dir = dir, .db = db}, &x->file, &fd);

    if (rc == FLO_OK) {
        rc = read_at(fd, out, n, x->at);
        close(fd);
    }
    return rc;
}
