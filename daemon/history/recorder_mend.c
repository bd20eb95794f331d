/* The recorder: a gap in a track is filled with excerpts of other nodes' tracks. See recorder.h.
 *
 *   - the segment before the gap is read to its end, and the parcels that it lacks are asked for
 *   - the frames behind that end are asked for, appended, and read in the same way
 *   - if nobody has them, or nothing is before the gap, a base in the gap is asked for, and begins a run
 *   - once the frames lead to the segment after the gap, they are synced, and that segment is noted as joined
 *
 * Each step leaves a valid track, so the next process goes on from what it finds. */
#include <fcntl.h>
#include <stdio.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "lib/format/parcel.h"
#include "daemon/history/recorder_impl.h"
#include "lib/history/era.h"
#include "lib/history/segment.h"

#define OVERLONG_BYTES (1u << 31) /* readers have 32 bits for an offset in a segment */

/* Of a file of the track, or of the one that is being fetched if f is NULL. */
static const char *path_of(const struct recorder *r, const struct track_file *f, char out[TRACK_PATH_BYTES])
{
    snprintf(out, TRACK_PATH_BYTES, "%s/" RECORDER_MEND_FILE, r->dir);
    return f != NULL ? track_path(r->dir, r->mend.query.db, f, out) : out;
}

static int put(const struct recorder *r, const struct track_file *f, const void *bytes, size_t n, uint64_t offset)
{
    char path[TRACK_PATH_BYTES];
    int fd = open(path_of(r, f, path), O_WRONLY | O_NOFOLLOW | O_CLOEXEC | (f == NULL ? O_CREAT : 0), 0600);
    int rc = fd >= 0 && ftruncate(fd, (off_t)offset) == 0 ? write_at(fd, bytes, n, offset) : FLO_IO;

    if (fd >= 0) { /* or the pages would pile up, and delay a commit's sync */
        (void)sync_file_range(fd, (off_t)offset, (off_t)n, SYNC_FILE_RANGE_WRITE);
        close(fd);
    }
    return rc;
}

/* The file that was fetched becomes f. */
static bool install(const struct recorder *r, const struct track_file *f)
{
    char part[TRACK_PATH_BYTES], path[TRACK_PATH_BYTES];

    return sync_path(path_of(r, NULL, part)) == FLO_OK && rename(part, path_of(r, f, path)) == 0 &&
           sync_name(path) == FLO_OK;
}

static bool note(const struct recorder *r, struct track_file f)
{
    char path[TRACK_PATH_BYTES];

    return write_unsynced(path_of(r, &f, path), "", 0) == FLO_OK;
}

static enum mend_step end(struct recorder *r, enum gap_fate fate)
{
    struct mend *m = &r->mend;
    struct book *b = m->book;
    char path[TRACK_PATH_BYTES];

    (void)unlink(path_of(r, NULL, path));
    if (fate == GAP_MISSING) {
        b->asked_serial = b->missing_serial = m->gap.serial;
        b->missing_us = m->gap.after.serial != 0 ? m->gap.after.time_us : b->written_us;
    } else if (!m->has_fetched) { /* else whatever is left of it is asked for anew */
        b->asked_serial = m->gap.serial;
        b->missing_us = b->missing_serial == m->gap.serial ? 0 : b->missing_us;
    }
    m->book = NULL;
    b->gap.serial = 0;
    (void)book_survey(r, b); /* if it fails, the next one shows what was gained */
    book_touch(r, b);
    return MEND_OVER;
}

/* ---- Segments ------------------------------------------------------------------------------ */

/* Its note of a gap stays unless the damage was found and repaired. */
static bool leave_segment(struct recorder *r)
{
    struct mend *m = &r->mend;
    struct track_file gap = {.serial = m->segment.serial, .kind = TRACK_GAP};
    char path[TRACK_PATH_BYTES];

    if (sync_path(path_of(r, &m->segment, path)) != FLO_OK || (m->lacks_parcel && !note(r, gap))) {
        return false;
    }
    if (m->has_fetched && !m->lacks_parcel) {
        (void)unlink(path_of(r, &gap, path)); /* most segments have none */
    }
    m->lacks_parcel = false; /* the note makes it a gap of its own */
    return true;
}

static bool begin_segment(struct recorder *r, uint32_t serial, enum track_kind kind)
{
    struct mend *m = &r->mend;
    struct buf header;
    bool ok;

    m->segment = (struct track_file){
        .serial = serial, .kind = kind, .time_us = m->at.time_us, .number = m->at.position.txid};
    m->offset = SEGMENT_HEADER;
    buf_init(&header, SEGMENT_HEADER);
    ok = segment_put_header(&header, m->at, m->query.life) == FLO_OK &&
         put(r, NULL, header.data, header.len, 0) == FLO_OK && install(r, &m->segment);
    buf_close(&header);
    return ok;
}

static bool note_jump(const struct recorder *r, uint32_t serial, int64_t time_us)
{
    return note(r, (struct track_file){
                       .serial = serial, .kind = TRACK_JUMP, .time_us = time_us, .number = (uint64_t)STEP_UNKNOWN});
}

/* Times ascend within a segment, so frames that begin with an earlier one need a new segment. */
static bool make_room(struct recorder *r, int64_t time_us)
{
    struct mend *m = &r->mend;
    struct track_file digest = m->segment;
    uint32_t serial = m->segment.serial + 1;
    bool jumps = m->has_time && time_us < m->at.time_us;
    char path[TRACK_PATH_BYTES];

    digest.kind = TRACK_DIGEST;
    (void)unlink(path_of(r, &digest, path)); /* only a damaged segment has one */
    if (serial == m->gap.serial || (!jumps && m->offset < SEGMENT_BYTES)) {
        return !jumps && m->offset < OVERLONG_BYTES;
    }
    return leave_segment(r) && (!jumps || note_jump(r, serial, time_us)) && begin_segment(r, serial, TRACK_LOG);
}

/* ---- Reading, and what to ask for next ----------------------------------------------------- */

static bool is_whole_parcel(const char *path, const struct record *name)
{
    struct parcel_reader p;
    struct record rec;
    int rc = parcel_open_file(&p, path, name);
    bool is_there = rc == FLO_OK;

    while (rc == FLO_OK) {
        rc = parcel_next(&p, &rec);
    }
    parcel_reader_close(&p);
    return is_there && rc == FLO_NOTFOUND;
}

static struct track_file parcel_file(const struct mend *m)
{
    return (struct track_file){.serial = m->segment.serial, .kind = TRACK_PARCEL, .number = m->parcel.commit_id};
}

static enum mend_step ask(struct mend *m, enum track_kind kind)
{
    m->query.kind = kind;
    m->query.index = kind == TRACK_PARCEL ? m->parcel_index : m->goal_index;
    m->query.from = m->at.position;
    m->query.from.txid += kind == TRACK_COPY && m->segment.serial != 0;
    if (kind == TRACK_COPY && is_purged(m->book->purge, m->query.life, m->query.from.txid)) {
        m->query.from.txid = m->book->purge.txid;
    }
    m->query.commit_id = m->parcel.commit_id;
    m->query.bytes = m->parcel.parcel_bytes;
    return MEND_ASK;
}

/* The segment after the gap began without knowing the time before it. */
static enum mend_step join(struct recorder *r)
{
    struct mend *m = &r->mend;
    uint32_t serial = m->gap.after.serial;
    bool was_lacking = m->lacks_parcel;

    if (m->book->latest_us == 0 && position_equal(m->book->tip.position, m->at.position)) {
        m->book->latest_us = m->at.time_us;
    }
    if (!leave_segment(r) ||
        (m->gap.is_break && m->has_time && m->goal.time_us < m->at.time_us && !note_jump(r, serial, m->goal.time_us)) ||
        (m->gap.is_break && !note(r, (struct track_file){.serial = serial, .kind = TRACK_JOIN}))) {
        return end(r, GAP_MISSING);
    }
    return end(r, was_lacking ? GAP_MISSING : GAP_SETTLED);
}

static enum mend_step read_on(struct recorder *r)
{
    struct mend *m = &r->mend;
    char path[TRACK_PATH_BYTES];
    struct segment_frame f;
    struct segment s;
    bool lacks = false;
    int rc = segment_open(&s, path_of(r, &m->segment, path));

    if (rc != FLO_OK) {
        return end(r, GAP_MISSING);
    }
    m->at = m->offset == SEGMENT_HEADER ? s.start : m->at;
    s.in.offset = m->offset;
    while (!lacks && (rc = segment_follow(&s, &m->at.position, &f)) == FLO_OK) {
        m->offset = s.in.offset;
        m->at.time_us = f.time_us;
        m->has_time = true;
        m->parcel = f.last;
        m->parcel_index = f.index;
        lacks = f.last.parcel_bytes != 0 &&
                !is_whole_parcel(path_of(r, (struct track_file[]){parcel_file(m)}, path), &m->parcel);
    }
    segment_close(&s);
    if (lacks) {
        return ask(m, TRACK_PARCEL);
    }
    if (m->gap.after.serial == 0 ? rc == FLO_NOTFOUND : position_equal(m->at.position, m->goal.position)) {
        return join(r);
    }
    /* Else the track has not gone on yet; or it has gone back, after --recover for example. */
    return m->at.position.txid < m->goal.position.txid ? ask(m, TRACK_LOG) : end(r, GAP_SETTLED);
}

static bool read_goal(struct recorder *r)
{
    struct mend *m = &r->mend;
    char path[TRACK_PATH_BYTES];
    struct segment_frame f;
    struct segment s;

    if (segment_open(&s, path_of(r, &m->gap.after, path)) != FLO_OK) {
        return false;
    }
    m->goal = s.start;
    m->goal_index = s.index;
    m->query.to_txid = s.start.position.txid;
    if (segment_next(&s, &f) == FLO_OK) {
        m->goal.time_us = f.time_us < m->goal.time_us ? f.time_us : m->goal.time_us;
        m->query.to_txid += f.first.kind == RECORD_DROP; /* that run gets no copy, so one of its last state helps */
    }
    segment_close(&s);
    return true;
}

enum mend_step recorder_begin_mend(struct recorder *r, const char *db)
{
    struct book *b = name_list_find(&r->books, db);
    struct mend *m = &r->mend;

    if (b == NULL || (book_survey(r, b) == FLO_OK && b->gap.serial == 0)) { /* else the gap is as it was last seen */
        return MEND_OVER;
    }
    *m = (struct mend){.book = b, .gap = b->gap, .segment = b->gap.before, .offset = SEGMENT_HEADER};
    m->has_time = m->segment.kind == TRACK_LOG;
    m->query.life = b->gap.life;
    snprintf(m->query.db, sizeof m->query.db, "%s", db);
    if (m->gap.after.serial != 0 && !read_goal(r)) {
        return end(r, GAP_MISSING);
    }
    return m->segment.serial != 0 ? read_on(r) : ask(m, TRACK_COPY);
}

/* ---- Answers ------------------------------------------------------------------------------- */

/* In the middle of the free serials, because there may be gaps on both sides of a base. */
static uint32_t base_serial(const struct mend *m)
{
    uint32_t floor = m->segment.serial > m->gap.floor ? m->segment.serial : m->gap.floor;

    return m->gap.serial - floor > 1 ? floor + (m->gap.serial - floor) / 2 : 0;
}

static enum mend_step take_base(struct recorder *r, struct track_file base)
{
    struct mend *m = &r->mend;
    struct ltx_head head = {.last.time_us = base.time_us};
    char path[TRACK_PATH_BYTES];
    int fd = open(path_of(r, NULL, path), O_RDONLY | O_NOFOLLOW | O_CLOEXEC);
    bool is_copy = base.kind == TRACK_COPY;
    bool is_good = !is_copy || (ltx_read_head(fd, &head) == FLO_OK && ltx_read(fd, NULL, NULL) == FLO_OK);

    if (fd >= 0) {
        close(fd);
    }
    if (!is_good || head.last.position.txid != base.number || base.number < m->query.from.txid ||
        base.number >= m->query.to_txid) {
        return MEND_REFUSED;
    }
    base.serial = base_serial(m);
    m->at = head.last;
    if ((m->segment.serial != 0 && !leave_segment(r)) ||
        !note(r, (struct track_file){.serial = base.serial, .kind = TRACK_LIFE, .number = m->query.life}) ||
        (is_copy && !install(r, &base)) || !begin_segment(r, base.serial, TRACK_START)) {
        return end(r, GAP_MISSING);
    }
    m->has_fetched = true;
    return end(r, GAP_SETTLED);
}

static enum mend_step take_whole(struct recorder *r, const struct excerpt *x)
{
    struct mend *m = &r->mend;
    uint64_t txid = m->at.position.txid;
    char path[TRACK_PATH_BYTES];
    enum mend_step step;

    if (m->query.kind == TRACK_COPY) {
        return take_base(r, x->file);
    }
    if (m->query.kind == TRACK_PARCEL && !is_whole_parcel(path_of(r, NULL, path), &m->parcel)) {
        return MEND_REFUSED;
    }
    m->has_fetched = true;
    if (m->query.kind == TRACK_PARCEL) {
        return install(r, (struct track_file[]){parcel_file(m)}) ? read_on(r) : end(r, GAP_MISSING);
    }
    step = read_on(r);
    return step == MEND_ASK && m->at.position.txid == txid ? MEND_REFUSED : step;
}

/* What would be removed again at once is not fetched. Frames may displace older moments, but a base may not. */
static bool has_room(const struct recorder *r, uint64_t bytes)
{
    bool fits = recorder_bytes(r) + bytes <= r->policy.share_bytes;

    return r->mend.query.kind == TRACK_COPY ? fits && base_serial(&r->mend) != 0
                                            : fits || bytes <= r->policy.share_bytes / 2;
}

enum mend_step recorder_mend_with(struct recorder *r, const struct excerpt *x, bool is_first, struct wire_blob piece)
{
    struct mend *m = &r->mend;
    bool is_log = m->query.kind == TRACK_LOG;

    if (m->book == NULL) {
        return MEND_OVER;
    }
    if (is_log && is_first && piece.len < SEGMENT_FRAME_HEADER) {
        return MEND_REFUSED;
    }
    if (is_first && !has_room(r, x->end - x->at)) {
        bool follows_base = m->segment.kind == TRACK_START && m->offset == SEGMENT_HEADER; /* it is only shortened */

        m->has_fetched = false;
        return end(r, m->gap.is_promised && !follows_base ? GAP_MISSING : GAP_SETTLED);
    }
    if (is_log && is_first && !make_room(r, (int64_t)load_u64(piece.data + 8))) {
        return end(r, GAP_MISSING);
    }
    m->put_at = !is_first ? m->put_at : is_log ? m->offset : 0;
    if (put(r, is_log ? &m->segment : NULL, piece.data, piece.len, m->put_at) != FLO_OK) {
        return end(r, GAP_MISSING);
    }
    m->put_at += piece.len;
    r->bytes += piece.len;
    m->book->bytes += piece.len;
    return x->at + piece.len < x->end ? MEND_MORE : take_whole(r, x);
}

enum mend_step recorder_mend_without(struct recorder *r, enum absence why)
{
    struct mend *m = &r->mend;
    bool may_come = why == ABSENT_FOR_NOW;

    if (m->book == NULL) {
        return MEND_OVER;
    }
    if (m->query.kind == TRACK_PARCEL) {
        m->lacks_parcel = true;
        return read_on(r);
    }
    m->gap.is_promised &= m->query.kind != TRACK_LOG || why != ABSENT_EXPIRED;
    if (m->query.kind == TRACK_LOG && !may_come && base_serial(m) != 0) {
        return ask(m, TRACK_COPY);
    }
    return end(r, may_come || m->gap.is_promised || m->lacks_parcel ? GAP_MISSING : GAP_SETTLED);
}
