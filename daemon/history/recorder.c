/* The recorder: from entries to segments. See recorder.h. */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "lib/format/parcel.h"
#include "daemon/history/recorder_impl.h"
#include "lib/history/digest.h"
#include "lib/history/segment.h"

#define PENDING_BYTES (1u << 20)
#define SEND_OFF_BYTES (64u << 10)
#define PARCEL_WAIT_US (10 * SECOND_US)

/* ---- Books --------------------------------------------------------------------------------- */

void book_touch(struct recorder *r, struct book *b)
{
    if (!b->is_dirty) {
        b->is_dirty = true;
        b->next_dirty = r->dirty;
        r->dirty = b;
    }
}

void book_break(struct recorder *r, struct book *b)
{
    b->has_run = b->has_base = false;
    if (r->copying == b) {
        recorder_drop_copy(r);
    }
}

static int failed(struct recorder *r, struct book *b, const char *path)
{
    int rc = fail_at(r->why, path);

    buf_close(&b->pending);
    b->is_torn = true;
    b->retry_us = r->uptime_us + RETRY_US;
    book_break(r, b);
    return rc;
}

static void count(struct recorder *r, struct book *b, uint64_t bytes)
{
    b->bytes += bytes;
    b->newest_bytes += bytes;
    r->bytes += bytes;
}

int book_note(struct recorder *r, struct book *b, const struct track_file *note)
{
    char path[TRACK_PATH_BYTES];
    int fd = open(track_path(r->dir, b->name, note, path),
                  O_WRONLY | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0600);

    return fd >= 0 && close(fd) == 0 ? FLO_OK : failed(r, b, path);
}

int book_note_life(struct recorder *r, struct book *b, uint32_t serial, uint64_t life)
{
    return book_note(r, b, &(struct track_file){.serial = serial, .kind = TRACK_LIFE, .number = life});
}

/* ---- Parcels ------------------------------------------------------------------------------- */

/* The track cannot be replayed to the end of this segment. */
static void note_gap(struct recorder *r, struct book *b, uint32_t serial)
{
    if (b->bytes > 0) {
        b->asked_serial = 0;
        book_note(r, b, &(struct track_file){.serial = serial, .kind = TRACK_GAP});
        (void)book_survey(r, b); /* if it fails, the gap shows from the next one on */
    }
}

/* False: it is whole, or never will be. The link may be made while the parcel is still on its way. */
static bool still_awaited(struct recorder *r, struct awaited_parcel *p)
{
    char from[PARCEL_PATH_BYTES], to[TRACK_PATH_BYTES];
    struct book *b = p->book;
    struct stat st;
    bool is_there;

    parcel_path(r->dir, b->name, p->file.number, from);
    track_path(r->dir, b->name, &p->file, to);
    is_there = stat(to, &st) == 0 || (link(from, to) == 0 && stat(to, &st) == 0);
    p->is_absent = !is_there;
    if (is_there && (uint64_t)st.st_size == p->file.bytes) {
        b->is_unsynced = b->has_new_names = true;
        (void)book_survey(r, b); /* if it fails, the parcel counts from the next one on */
        book_touch(r, b);
        return false;
    }
    if (is_there ? st.st_nlink > 1 : !r->is_returning && r->uptime_us - p->since_us < PARCEL_WAIT_US) {
        return true;
    }
    if (is_there) {
        (void)unlink(to);
    }
    note_gap(r, b, p->file.serial);
    return false;
}

static void await_parcel(struct recorder *r, struct book *b, uint32_t serial, const struct record *name)
{
    struct track_file file = {.serial = serial,
                              .kind = TRACK_PARCEL,
                              .number = name->commit_id,
                              .bytes = name->parcel_bytes};
    struct awaited_parcel p = {.book = b, .file = file, .since_us = r->uptime_us};

    if (!still_awaited(r, &p)) {
        return;
    }
    if (r->n_parcels < RECORDER_PARCELS_MAX) {
        r->parcels[r->n_parcels++] = p;
    } else {
        note_gap(r, b, file.serial);
    }
}

/* ---- Segments ------------------------------------------------------------------------------ */

static int write_pending_to(struct recorder *r, struct book *b, const char *path, int flags)
{
    size_t n = b->pending.len;
    int fd = open(path, O_WRONLY | O_NOFOLLOW | O_CLOEXEC | flags, 0600);
    int rc = fd >= 0 ? write_at(fd, b->pending.data, n, b->segment.bytes) : FLO_IO;

    if (rc != FLO_OK) {
        rc = failed(r, b, path);
    } else {
        if (n >= SEND_OFF_BYTES) { /* or it would pile up, and one day delay a commit's sync */
            (void)sync_file_range(fd, (off_t)b->segment.bytes, (off_t)n, SYNC_FILE_RANGE_WRITE);
        }
        b->segment.bytes += n;
        b->is_unsynced = true;
        count(r, b, n);
        buf_close(&b->pending);
    }
    if (fd >= 0) {
        close(fd);
    }
    return rc;
}

static int write_pending(struct recorder *r, struct book *b)
{
    char path[TRACK_PATH_BYTES];

    return b->pending.len == 0
               ? FLO_OK
               : write_pending_to(r, b, track_path(r->dir, b->name, &b->segment, path), 0);
}

/* Under another name first: readers would take a segment without its header for damaged. */
static int create_segment(struct recorder *r, struct book *b, const char *path)
{
    char part[TRACK_PATH_BYTES];
    int rc;

    if (segment_put_header(&b->pending, b->tip, b->index) != FLO_OK) {
        return failed(r, b, path);
    }
    snprintf(part, sizeof part, "%s/" RECORDER_SEGMENT_FILE, r->dir);
    rc = write_pending_to(r, b, part, O_CREAT | O_TRUNC);
    return rc == FLO_OK && rename(part, path) != 0 ? failed(r, b, path) : rc;
}

static uint32_t next_serial(const struct book *b, enum track_kind kind)
{
    bool leaves_room = kind == TRACK_START && !b->is_reset && b->segment.serial < UINT32_MAX / 2;

    return b->segment.serial + (leaves_room ? GAP_SERIALS : 1);
}

/* A log goes on from what is on the disk, so only the end of a run can be lost. */
int book_next_segment(struct recorder *r, struct book *b, enum track_kind kind)
{
    char path[TRACK_PATH_BYTES], folder[TRACK_PATH_BYTES];
    uint32_t serial = b->segment.serial;
    int rc = write_pending(r, b);

    track_path(r->dir, b->name, NULL, folder);
    if (kind == TRACK_LOG && rc == FLO_OK && book_is_awaited(r, b)) {
        rc = book_note(r, b, &(struct track_file){.serial = b->segment.serial, .kind = TRACK_WAIT});
    }
    if (kind == TRACK_LOG && rc != FLO_OK) {
        return rc;
    }
    if (kind == TRACK_LOG && sync_path(track_path(r->dir, b->name, &b->segment, path)) != FLO_OK) {
        return failed(r, b, path);
    }
    if (kind == TRACK_LOG ? sync_path(folder) != FLO_OK
                          : mkdir(folder, 0700) != 0 && errno != EEXIST) {
        return failed(r, b, folder);
    }
    b->segment = (struct track_file){.serial = next_serial(b, kind),
                                     .kind = kind,
                                     .time_us = b->tip.time_us,
                                     .number = b->tip.position.txid};
    b->is_torn = b->is_reset = false;
    b->has_run = b->has_new_names = true;
    rc = create_segment(r, b, track_path(r->dir, b->name, &b->segment, path));
    if (rc != FLO_OK && kind == TRACK_START) { /* or a failing disk would use the serials up */
        b->segment.serial = serial;
    } else if (kind == TRACK_START) {
        return book_note_life(r, b, b->segment.serial, b->life);
    }
    return rc == FLO_OK && sync_path(path) != FLO_OK ? failed(r, b, path) : rc;
}

static void append(struct recorder *r, struct book *b, const struct segment_frame *f)
{
    bool is_full = b->segment.bytes + b->pending.len >= SEGMENT_BYTES && f->first.fragment == 0;
    struct track_file last = b->segment;

    if ((is_full || b->is_torn) && book_next_segment(r, b, TRACK_LOG) != FLO_OK) {
        return;
    }
    if (is_full) {
        count(r, b, digest_write(r->dir, b->name, last));
    }
    if (segment_put_frame(&b->pending, f) != FLO_OK) {
        failed(r, b, b->name);
        return;
    }
    b->written_us = f->time_us;
    if (f->first.parcel_bytes != 0) {
        await_parcel(r, b, b->segment.serial, &f->first);
    }
    if (b->pending.len >= PENDING_BYTES) {
        (void)write_pending(r, b); /* a failure has broken the track */
    }
}

/* ---- Following the log --------------------------------------------------------------------- */

/* A transaction without pages that changes the checksum: raft's log has followed a copy that somebody
 * wrote to (daemon/db/log/log_reset.c). */
static bool is_reset(const struct record *rec)
{
    return rec->n_images == 0 && rec->parcel_bytes == 0 && rec->n_fragments == 1 &&
           rec->before != rec->after;
}

static bool follows(const struct book *b, const struct record *rec)
{
    return rec->txid == b->tip.position.txid + 1 && rec->before == b->tip.position.checksum &&
           (rec->fragment == 0 || rec->fragment == b->next_fragment) && !is_reset(rec);
}

static void advance(struct book *b, const struct segment_frame *f)
{
    bool is_whole = f->first.kind == RECORD_DROP || record_is_last(&f->last);

    b->index = f->index;
    b->next_fragment = is_whole ? 0 : f->first.fragment + 1;
    if (is_whole) {
        b->tip = (struct moment){{f->last.txid, f->last.after}, f->time_us};
    }
    if (f->first.kind == RECORD_DROP) {
        b->has_run = b->has_base = false;
    }
}

/* ---- Finding a track as it was left -------------------------------------------------------- */

static void read_last_segment(struct recorder *r, struct book *b, const struct track *t)
{
    const struct track_file *jump = track_note_of(t, track_last_segment(t), TRACK_JUMP);
    char path[TRACK_PATH_BYTES];
    uint64_t whole_index; /* of the last entry before the transaction that is half there */
    struct segment s;
    struct segment_frame f;

    if (segment_open(&s, track_path(r->dir, b->name, &b->segment, path)) != FLO_OK) {
        return;
    }
    b->has_run = true;
    b->has_base = track_base_for(t, b->segment.serial, UINT64_MAX) != NULL;
    b->tip = s.start;
    b->index = whole_index = s.index;
    b->written_us = s.start.time_us;
    b->latest_us = jump != NULL ? jump->time_us : s.start.time_us;
    while (segment_next(&s, &f) == FLO_OK) {
        whole_index = f.first.fragment == 0 ? b->index : whole_index;
        advance(b, &f);
        b->written_us = b->latest_us = f.time_us;
        if (f.first.parcel_bytes != 0) {
            await_parcel(r, b, b->segment.serial, &f.first);
        }
    }
    b->is_torn = s.in.offset != b->segment.bytes;
    if (b->is_torn && b->next_fragment != 0) { /* the next segment must have all of it */
        b->index = whole_index;
        b->next_fragment = 0;
    }
    segment_close(&s);
}

/* The last process may have ended while it waited for a parcel of an earlier segment. If nobody
 * noted that gap, no copy would follow it. */
static void resume_waits(struct recorder *r, struct book *b, const struct track *t)
{
    char path[TRACK_PATH_BYTES];
    struct segment s;
    struct segment_frame f;

    for (size_t i = 0; i < t->n && t->files[i].serial < b->segment.serial; i++) {
        const struct track_file *file = &t->files[i];

        if (!track_is_segment(file) || track_note_of(t, file, TRACK_WAIT) == NULL ||
            track_note_of(t, file, TRACK_GAP) != NULL) {
            continue;
        }
        if (segment_open(&s, track_path(r->dir, b->name, file, path)) != FLO_OK) {
            book_break(r, b);
            continue;
        }
        while (segment_next(&s, &f) == FLO_OK) {
            if (f.first.parcel_bytes != 0) {
                await_parcel(r, b, file->serial, &f.first);
            }
        }
        segment_close(&s);
    }
}

/* A power loss may have come before a new segment's header was on the disk. */
static bool remove_stillborn(const struct track *t)
{
    const struct track_file *last = track_last_segment(t);
    char path[TRACK_PATH_BYTES];
    struct segment s;
    int rc;

    if (last == NULL || last->bytes > SEGMENT_HEADER) {
        return false;
    }
    rc = segment_open(&s, track_path(t->dir, t->db, last, path));
    segment_close(&s);
    return rc == FLO_CORRUPT && unlink(path) == 0;
}

static void load(struct recorder *r, struct book *b)
{
    struct track t = {.dir = r->dir, .db = b->name};
    const struct track_file *last;
    bool is_surveyed;

    if (track_list(&t) == FLO_OK && remove_stillborn(&t)) {
        (void)track_list(&t); /* a track that cannot be listed has no base */
    }
    /* Reading a segment may find a gap, and note_gap ignores a track that has no size yet. */
    is_surveyed = t.n > 0 && book_survey(r, b) == FLO_OK;
    last = track_last_segment(&t);
    if (last != NULL) {
        b->segment = *last;
        b->life = last->life;
        read_last_segment(r, b, &t);
        resume_waits(r, b, &t); /* last, because a failure here must clear has_base */
    }
    if (t.n > 0 && t.files[t.n - 1].serial > b->segment.serial) { /* its segment is lost */
        b->segment.serial = t.files[t.n - 1].serial;
        book_break(r, b);
    }
    b->has_base = b->has_base && is_surveyed;
    track_close(&t);
}

struct book *book_of(struct recorder *r, const char *name)
{
    struct book *b = name_list_find(&r->books, name);

    if (b != NULL) {
        return b;
    }
    b = calloc(1, sizeof *b + strlen(name) + 1);
    if (b == NULL) {
        return NULL;
    }
    b->name = memcpy(b->letters, name, strlen(name) + 1);
    b->roll_call = r->roll_call - 1;
    b->boot_us = b->former_boot_us = r->boot_us;
    b->heard_us = r->uptime_us;
    buf_init(&b->pending, 2 * (size_t)INPUT_LOOK_MAX);
    if (!name_list_add(&r->books, b)) {
        free(b);
        return NULL;
    }
    load(r, b);
    return b;
}

/* ---- What it is told ----------------------------------------------------------------------- */

/* ffbe68a wrote no notes, and a crash may have come before one. */
static void note_old_runs(struct recorder *r, struct book *b, uint64_t life)
{
    struct track t = {.dir = r->dir, .db = b->name}, own;

    (void)track_list(&t); /* if it fails, a new run begins */
    track_assume_life(&t, life);
    own = track_of_life(&t, life);
    for (size_t i = 0; i < own.n; i++) {
        if (i == 0 || own.files[i].kind == TRACK_START) {
            book_note_life(r, b, own.files[i].serial, life);
        }
    }
    b->life = track_last_life(&t);
    track_close(&t);
}

/* The log says that the name has this life now. False: the book was about another one. */
static bool meet(struct recorder *r, struct book *b, uint64_t life)
{
    bool is_same;

    if (b->life == LIFE_UNKNOWN && b->bytes > 0) {
        note_old_runs(r, b, life);
    }
    is_same = b->life == life;
    b->life = life;
    b->is_live = true;
    b->roll_call = r->roll_call;
    book_touch(r, b);
    return is_same;
}

/* The database is at this moment, and the track does not lead there. */
static void skip_to(struct recorder *r, struct book *b, struct moment m, uint64_t index)
{
    book_break(r, b);
    b->tip = m;
    b->index = index;
    b->next_fragment = 0;
    b->latest_us = 0;
    b->boot_us = b->former_boot_us = r->boot_us;
    b->is_clock_foreign = false;
}

static void begin_life(struct recorder *r, struct book *b, int64_t time_us, uint64_t index)
{
    skip_to(r, b, (struct moment){.time_us = time_us}, index);
    b->written_us = b->latest_us = time_us;
    if (r->policy.most_bytes > 0 && book_next_segment(r, b, TRACK_START) == FLO_OK) {
        b->has_base = book_survey(r, b) == FLO_OK;
        b->needs_bytes = 0;
        b->is_distrusted = false;
    }
}

/* A run begins without waiting for its copy. Otherwise this node would count for commits that it does not record. */
static void begin_run(struct recorder *r, struct book *b)
{
    bool has_failed = b->is_torn && r->uptime_us < b->retry_us;

    if (!b->has_run && b->tip.position.txid > 0 && r->policy.most_bytes > 0 && !b->lacks_room && !has_failed &&
        book_next_segment(r, b, TRACK_START) == FLO_OK) {
        b->written_us = b->tip.time_us;
        (void)book_survey(r, b); /* if it fails, the gap shows from the next one on */
    }
}

/* Bring the book to the position before this transaction. */
static void line_up(struct recorder *r, struct book *b, const struct segment_frame *f)
{
    const struct record *rec = &f->first;

    if (!follows(b, rec)) {
        skip_to(r, b, (struct moment){{rec->txid - 1, rec->before}, f->time_us - 1}, f->index - 1);
    }
    if (rec->txid == 1 && rec->fragment == 0 && !b->has_base && follows(b, rec)) {
        begin_life(r, b, f->time_us - 1, f->index - 1);
    } else if (rec->fragment == 0 && follows(b, rec)) {
        begin_run(r, b);
    }
    b->is_reset |= is_reset(rec);
}

/* A history that was just turned on finds old entries in raft's log, but not their parcels. It has promised none. */
static bool is_before_history(const struct recorder *r, const struct log_entry *e, const struct record *rec)
{
    char path[PARCEL_PATH_BYTES];

    if (!r->is_new || !e->is_replayed || rec->parcel_bytes == 0) {
        return false;
    }
    parcel_path(r->dir, rec->db, rec->commit_id, path);
    return access(path, F_OK) != 0;
}

void recorder_entry(struct recorder *r, const struct log_entry *e, const void *bytes, size_t n)
{
    struct segment_frame f = {.index = e->index, .time_us = e->time_us};
    struct book *b;

    if (e->life == LIFE_UNKNOWN || segment_decode_entry(bytes, n, &f) != FLO_OK ||
        (f.first.kind == RECORD_CREATE && e->life != e->index)) {
        return;
    }
    b = book_of(r, f.first.db);
    if (b == NULL) {
        return;
    }
    b->is_unsynced = true; /* also if a process that was killed has written it */
    if (e->is_replayed && e->index <= b->index) {
        return;
    }
    if (!meet(r, b, e->life)) {
        book_break(r, b);
    }
    b->heard_us = r->uptime_us;
    if (f.first.kind == RECORD_CREATE) {
        begin_life(r, b, e->time_us, e->index);
        return;
    }
    if (f.first.kind == RECORD_TRANSACTION) {
        line_up(r, b, &f);
    }
    if (is_before_history(r, e, &f.first)) {
        book_break(r, b);
        b->is_reset = true;
    }
    if (f.first.fragment == 0) {
        book_check_time(r, b, e);
    }
    if (b->has_run && f.first.kind == RECORD_DROP && book_next_segment(r, b, TRACK_LOG) == FLO_OK) {
        b->has_drop |= book_note(r, b, &(struct track_file){.serial = b->segment.serial, .kind = TRACK_DROP}) == FLO_OK;
    }
    if (b->has_run) {
        append(r, b, &f);
    }
    advance(b, &f);
    if (f.first.kind == RECORD_DROP) {
        book_break(r, b);
        b->is_live = false;
    }
}

void recorder_begin_roll_call(struct recorder *r)
{
    r->roll_call++;
}

void recorder_show(struct recorder *r, const char *db, uint64_t life, struct position p,
                   uint64_t index)
{
    struct book *b = book_of(r, db);

    if (b != NULL && (!meet(r, b, life) || !position_equal(b->tip.position, p))) {
        skip_to(r, b, (struct moment){p, r->now_us}, index);
    }
    if (b != NULL && b->next_fragment == 0) {
        begin_run(r, b);
    }
}

void recorder_end_roll_call(struct recorder *r)
{
    char path[TRACK_PATH_BYTES], db[DB_NAME_MAX + 1];
    const struct dirent *e;
    DIR *d;

    snprintf(path, sizeof path, "%s/" TRACKS_DIRECTORY, r->dir);
    d = opendir(path);
    while (d != NULL && (e = readdir(d)) != NULL) {
        if (track_database(e->d_name, db)) {
            book_of(r, db);
        }
    }
    if (d != NULL) {
        closedir(d);
    }
    for (size_t i = 0; i < r->books.n; i++) {
        struct book *b = r->books.items[i];

        if (b->roll_call != r->roll_call) {
            book_break(r, b);
            book_touch(r, b);
            b->tip = (struct moment){0};
            b->is_live = false;
            b->roll_call = r->roll_call;
        }
    }
}

void recorder_distrust(struct recorder *r, const char *db, uint32_t serial)
{
    struct book *b = name_list_find(&r->books, db);

    if (b == NULL || (serial != 0 && book_is_awaited(r, b))) { /* its parcel may still come */
        return;
    }
    if (serial != 0) {
        note_gap(r, b, serial);
    } else {
        b->is_distrusted = true;
    }
}

static int tell(const struct book *b, struct buf *changed)
{
    char line[DB_NAME_MAX + 80];
    int n = snprintf(line, sizeof line, "%d %d %" PRIu64 " %" PRIu64 " %" PRIu64 " %s\n", b->is_live,
                     b->has_base, b->life, b->tip.position.txid, b->tip.position.checksum, b->name);

    return buf_append(changed, line, (size_t)n);
}

void recorder_write(struct recorder *r)
{
    for (struct book *b = r->dirty; b != NULL; b = b->next_dirty) {
        (void)write_pending(r, b); /* a failure has broken the track */
    }
}

bool recorder_flush(struct recorder *r, struct buf *changed)
{
    bool has_told_all = true;

    for (unsigned i = r->n_parcels; i-- > 0;) {
        if (!still_awaited(r, &r->parcels[i])) {
            r->parcels[i] = r->parcels[--r->n_parcels];
        }
    }
    while (r->dirty != NULL) {
        struct book *b = r->dirty;

        r->dirty = b->next_dirty;
        b->is_dirty = false;
        (void)write_pending(r, b); /* a failure has broken the track */
        if (changed != NULL && b->has_new_purge && book_tell_purge(b, changed) != FLO_OK) {
            has_told_all = false;
        }
        b->has_new_purge = false;
        if (changed != NULL && b->roll_call == r->roll_call && tell(b, changed) != FLO_OK) {
            has_told_all = false;
        }
    }
    return has_told_all;
}

void recorder_sync(struct recorder *r)
{
    char path[TRACK_PATH_BYTES];

    for (size_t i = 0; i < r->books.n; i++) {
        struct book *b = r->books.items[i];

        if (b->is_unsynced && b->bytes > 0 &&
            (sync_path(track_path(r->dir, b->name, &b->segment, path)) != FLO_OK ||
             (b->has_new_names && sync_name(path) != FLO_OK))) {
            failed(r, b, path);
        }
        b->is_unsynced = b->has_new_names = false;
    }
}

/* ---- Its life ------------------------------------------------------------------------------ */

void recorder_close(struct recorder *r)
{
    recorder_drop_copy(r);
    for (size_t i = 0; i < r->books.n; i++) {
        buf_close(&((struct book *)r->books.items[i])->pending);
    }
    name_list_free(&r->books);
    r->dirty = r->mend.book = NULL;
    r->bytes = 0;
    r->n_parcels = 0;
}

/* What the last process has left: half a copy, segment or excerpt, and the files of moments. */
static void remove_strays(const struct recorder *r)
{
    char path[TRACK_PATH_BYTES];
    const struct dirent *e;
    DIR *d;

    snprintf(path, sizeof path, "%s/" RECORDER_COPY_FILE, r->dir);
    (void)unlink(path);
    snprintf(path, sizeof path, "%s/" RECORDER_SEGMENT_FILE, r->dir);
    (void)unlink(path);
    snprintf(path, sizeof path, "%s/" RECORDER_MEND_FILE, r->dir);
    (void)unlink(path);
    snprintf(path, sizeof path, "%s/" MOMENTS_DIRECTORY, r->dir);
    d = opendir(path);
    while (d != NULL && (e = readdir(d)) != NULL) {
        if (e->d_name[0] != '.') {
            (void)unlinkat(dirfd(d), e->d_name, 0);
        }
    }
    if (d != NULL) {
        closedir(d);
    }
}

/* The tracks have all that was ever deleted, so they are the owner's alone. Others may open a moment
 * whose name they were told. */
bool recorder_look(struct recorder *r)
{
    static const char *const folders[] = {HISTORY_DIRECTORY, MOMENTS_DIRECTORY, TRACKS_DIRECTORY};
    static const mode_t modes[] = {0711, 0711, 0700};
    char path[TRACK_PATH_BYTES];
    bool was_there = r->folder != 0;
    struct stat st;

    snprintf(path, sizeof path, "%s/" TRACKS_DIRECTORY, r->dir);
    if (was_there && stat(path, &st) == 0 && st.st_ino == r->folder) {
        return false;
    }
    if (was_there) {
        recorder_close(r);
    }
    r->folder = 0;
    r->is_new = access(path, F_OK) != 0;
    for (size_t i = 0; i < sizeof folders / sizeof *folders; i++) {
        snprintf(path, sizeof path, "%s/%s", r->dir, folders[i]);
        if ((mkdir(path, modes[i]) != 0 && errno != EEXIST) || chmod(path, modes[i]) != 0 ||
            stat(path, &st) != 0) {
            fail_at(r->why, path);
            return was_there;
        }
    }
    r->folder = st.st_ino;
    remove_strays(r);
    return was_there;
}
