/* Writing raft's journal; see journal.h. journal_load.c reads it.
 *
 * The happy path: the frame is put together in j->out, written behind the last one with
 * O_DSYNC, and the state in memory follows it. Before a file gets too long the next one is
 * begun with a frame that holds the state.
 *
 * The next file's room is that of a file that was not needed any more, or was made by
 * journal_prepare: a file that does not grow is written to in half the time.
 *
 * Failure modes: a write that was cut short by a full disk is repeated at the same place. If
 * there is no space or descriptor for the next file, the old one gets longer. A disk that fails
 * does so once: a second sync says 0, though what the first one was for is lost. So nothing is
 * tried again, and the node ends. */
#include "daemon/journal/journal.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "lib/base/fileio.h"
#include "daemon/journal/journal_impl.h"

#define KEEP_BYTES (1u << 20)   /* of the buffer, between two writes */
#define CREATE_BYTES (4u << 20) /* of entries in one frame of a new journal */
#define PLAN_BYTES (16u * JOURNAL_BLOCK)
#define STRAY_FILES 1024 /* so far before the oldest one, a power loss may have brought deleted files back */

void journal_file_name(uint64_t file, char out[JOURNAL_NAME])
{
    snprintf(out, JOURNAL_NAME, "journal-%016" PRIx64, file);
}

int journal_fail(struct journal *j, uint64_t file, const char *what)
{
    int rc = errno == EMFILE || errno == ENFILE ? FLO_FILES : flo_file_error(errno);

    snprintf(j->errmsg, sizeof j->errmsg, "journal-%016" PRIx64 ": %s: %s", file, what,
             strerror(errno));
    return rc;
}

/* ---- Frames --------------------------------------------------------------------------- */

/* The n bytes behind the last ones are written. */
static void move_on(struct journal *j, struct journal_end *e, const uint8_t *data, size_t n)
{
    uint64_t end = e->at + n, block = end / JOURNAL_BLOCK * JOURNAL_BLOCK;

    if (block > e->at) {
        memcpy(e->tail, data + (block - e->at), end - block);
    } else {
        memcpy(e->tail + (e->at - block), data, n);
    }
    e->at = end;
    j->number++;
}

/* What is in j->out, from `begin` on a frame, is on the disk then. */
static int write_frame(struct journal *j, struct journal_end *e, size_t begin,
                       enum frame_kind kind)
{
    int rc = frame_end(&j->out, begin, kind, j->number, e->salt + e->at + begin);

    if (rc == FLO_OK && write_at(e->fd, j->out.data, j->out.len, e->at) != FLO_OK) {
        rc = journal_fail(j, e->file, "write");
        e->litter = true;
    }
    if (rc == FLO_OK) {
        e->litter = false;
        move_on(j, e, j->out.data, j->out.len);
    }
    if (j->out.cap > KEEP_BYTES) {
        buf_close(&j->out);
    }
    return rc;
}

/* ---- Files ------------------------------------------------------------------------------ */

int journal_sync_names(struct journal *j, uint64_t file)
{
    if (fsync(j->dir) != 0) {
        (void)journal_fail(j, file, "sync the directory");
        return FLO_IO; /* also on a full disk: the next sync would prove nothing */
    }
    return FLO_OK;
}

static int open_begun(struct journal *j)
{
    if (renameat(j->dir, JOURNAL_ROOM, j->dir, JOURNAL_BEGUN) != 0 && errno != ENOENT) {
        return -1;
    }
    return openat(j->dir, JOURNAL_BEGUN, O_RDWR | O_CREAT | O_CLOEXEC | O_DSYNC, 0600);
}

int journal_open_direct(const struct journal *j, const char *name)
{
    return openat(j->dir, name, O_WRONLY | O_DIRECT | O_DSYNC | O_CLOEXEC);
}

static int put_state(struct journal *j)
{
    uint8_t head[JOURNAL_HEAD] = {0};
    size_t begin;
    int rc;

    j->out.len = 0;
    rc = buf_append(&j->out, head, sizeof head);
    rc = rc != FLO_OK ? rc : frame_begin(&j->out, &begin);
    rc = rc != FLO_OK ? rc : buf_put_u64(&j->out, j->term);
    rc = rc != FLO_OK ? rc : buf_put_u64(&j->out, j->vote);
    rc = rc != FLO_OK ? rc : buf_put_u64(&j->out, j->first);
    rc = rc != FLO_OK ? rc : buf_put_u64(&j->out, j->next);
    return rc != FLO_OK ? rc : buf_append(&j->out, j->snapshot.data, j->snapshot.len);
}

/* The file that comes next, with the state of now, but without its name. */
static int begin_file(struct journal *j, struct journal_end *e)
{
    uint64_t file = j->end.file + 1;
    int rc;

    *e = (struct journal_end){.fd = open_begun(j), .direct = -1};
    if (e->fd < 0) {
        return journal_fail(j, file, "begin");
    }
    /* It may be an old file with a new name: the old one must be gone for good before what the
     * file holds is replaced. */
    rc = journal_sync_names(j, file);
    if (rc == FLO_OK && getrandom(&e->salt, sizeof e->salt, 0) != sizeof e->salt) {
        rc = journal_fail(j, file, "begin");
    }
    rc = rc != FLO_OK ? rc : put_state(j);
    if (rc == FLO_OK) {
        journal_put_head(j->out.data, e->salt);
        rc = write_frame(j, e, JOURNAL_HEAD, FRAME_BASE);
    }
    if (rc == FLO_OK) {
        e->direct = journal_open_direct(j, JOURNAL_BEGUN);
    } else {
        close(e->fd);
    }
    return rc;
}

static void close_end(struct journal_end *e)
{
    if (e->fd >= 0) {
        close(e->fd);
    }
    if (e->direct >= 0) {
        close(e->direct);
    }
}

/* From here on it counts. */
static int name_file(struct journal *j, uint64_t file)
{
    char name[JOURNAL_NAME];

    journal_file_name(file, name);
    return renameat(j->dir, JOURNAL_BEGUN, j->dir, name) == 0 ? journal_sync_names(j, file)
                                                              : journal_fail(j, file, "name");
}

static int note_older(struct journal *j)
{
    struct journal_older *more = realloc(j->older, (j->n_older + 1) * sizeof *more);

    if (more == NULL) {
        return FLO_NOMEM;
    }
    j->older = more;
    more[j->n_older] = (struct journal_older){.file = j->end.file, .end = j->next};
    return FLO_OK;
}

/* What was never acknowledged must not count when the next file goes on from here. */
static int clean_up(struct journal *j, struct journal_end *e)
{
    static const uint8_t none[FRAME_HEAD];

    if (e->litter && write_at(e->fd, none, sizeof none, e->at) != FLO_OK) {
        return journal_fail(j, e->file, "write");
    }
    e->litter = false;
    return FLO_OK;
}

static int next_file(struct journal *j)
{
    uint64_t number = j->number;
    struct journal_end e;
    int rc = clean_up(j, &j->end);

    rc = rc != FLO_OK ? rc : note_older(j);
    if (rc != FLO_OK) {
        return rc;
    }
    rc = begin_file(j, &e);
    if (rc == FLO_OK) {
        rc = name_file(j, j->end.file + 1);
        if (rc != FLO_OK) {
            close_end(&e);
        }
    }
    if (rc != FLO_OK) {
        j->number = number;
        return rc == FLO_IO ? rc : FLO_OK; /* short of something: the old one will do for now */
    }
    close_end(&j->end);
    e.file = j->end.file + 1;
    j->end = e;
    j->n_older++;
    return FLO_OK;
}

int journal_renew(struct journal *j)
{
    uint64_t oldest = j->n_older > 0 ? j->older[0].file : j->end.file;
    char name[JOURNAL_NAME];

    for (uint64_t file = oldest - 1; file > 0 && oldest - file <= STRAY_FILES; file--) {
        journal_file_name(file, name);
        (void)unlinkat(j->dir, name, 0);
    }
    (void)unlinkat(j->dir, JOURNAL_ROOM, 0);
    (void)unlinkat(j->dir, JOURNAL_BEGUN, 0);
    j->fresh_file = j->end.file + 1;
    return next_file(j);
}

int journal_prepare(int dir, uint64_t bytes)
{
    static const uint8_t zeros[65536];
    int fd, rc = 0, error = 0;

    if (faccessat(dir, JOURNAL_ROOM, F_OK, 0) == 0) {
        return FLO_OK;
    }
    fd = openat(dir, JOURNAL_ZEROS, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    if (fd < 0) {
        return flo_file_error(errno);
    }
    /* Written, not only allocated: else each frame would change the file system's own
     * records, too. */
    for (uint64_t at = 0; at < bytes && rc == 0; at += sizeof zeros) {
        rc = write_at(fd, zeros, sizeof zeros, at);
    }
    if (rc != 0 || fsync(fd) != 0 || renameat(dir, JOURNAL_ZEROS, dir, JOURNAL_ROOM) != 0) {
        error = errno;
        unlinkat(dir, JOURNAL_ZEROS, 0);
    }
    /* Else each write past the system's cache would have to empty that first. */
    (void)posix_fadvise(fd, 0, 0, POSIX_FADV_DONTNEED);
    close(fd);
    errno = error;
    return error == 0 ? FLO_OK : flo_file_error(error);
}

/* ---- What raft says ---------------------------------------------------------------------- */

/* The next file repeats the snapshot. With many databases that is megabytes, so a file takes at
 * least as much again. */
static bool is_full(const struct journal *j)
{
    return j->end.at >= j->file_bytes && j->end.at >= 2 * (uint64_t)j->snapshot.len;
}

static int begin(struct journal *j, size_t *at)
{
    int rc = j->end.file != 0 && is_full(j) ? next_file(j) : FLO_OK;

    j->out.len = 0;
    return rc != FLO_OK ? rc : frame_begin(&j->out, at);
}

static int finish(struct journal *j, int rc, size_t begin, enum frame_kind kind)
{
    return rc != FLO_OK ? rc : write_frame(j, &j->end, begin, kind);
}

int journal_vote(struct journal *j, uint64_t term, uint64_t vote)
{
    size_t at;
    int rc = begin(j, &at);

    rc = rc != FLO_OK ? rc : buf_put_u64(&j->out, term);
    rc = rc != FLO_OK ? rc : buf_put_u64(&j->out, vote);
    rc = finish(j, rc, at, FRAME_VOTE);
    if (rc == FLO_OK) {
        j->term = term;
        j->vote = vote;
    }
    return rc;
}

/* The state once more, twice. The first frame is as long as the rest of its block, so that the
 * second stands in another one than what was written before. */
int journal_seal(struct journal *j)
{
    static const uint8_t zeros[JOURNAL_BLOCK];
    size_t at;
    int rc = begin(j, &at);

    rc = rc != FLO_OK ? rc : buf_put_u64(&j->out, j->term);
    rc = rc != FLO_OK ? rc : buf_put_u64(&j->out, j->vote);
    rc = rc != FLO_OK ? rc
                      : buf_append(&j->out, zeros,
                                   JOURNAL_BLOCK - (j->end.at + j->out.len) % JOURNAL_BLOCK);
    rc = finish(j, rc, at, FRAME_VOTE);
    return rc != FLO_OK ? rc : journal_vote(j, j->term, j->vote);
}

static int put_entries(struct buf *out, const struct journal_run *runs, unsigned n_runs)
{
    int rc = FLO_OK;

    for (unsigned r = 0; r < n_runs; r++) {
        for (unsigned i = 0; i < runs[r].n && rc == FLO_OK; i++) {
            const struct raft_entry *e = &runs[r].entries[i];
            rc = buf_put_u64(out, e->term);
            rc = rc != FLO_OK ? rc : buf_put_u32(out, e->type);
            rc = rc != FLO_OK ? rc : buf_put_u32(out, (uint32_t)e->buf.len);
        }
    }
    for (unsigned r = 0; r < n_runs; r++) {
        for (unsigned i = 0; i < runs[r].n && rc == FLO_OK; i++) {
            const struct raft_entry *e = &runs[r].entries[i];
            rc = buf_append(out, e->buf.base, e->buf.len);
        }
    }
    return rc;
}

int journal_append(struct journal *j, uint64_t first, const struct journal_run *runs,
                   unsigned n_runs)
{
    uint64_t n = 0;
    size_t at;
    int rc = begin(j, &at);

    for (unsigned r = 0; r < n_runs; r++) {
        n += runs[r].n;
    }
    rc = rc != FLO_OK ? rc : buf_put_u64(&j->out, first);
    rc = rc != FLO_OK ? rc : buf_put_u64(&j->out, n);
    rc = rc != FLO_OK ? rc : put_entries(&j->out, runs, n_runs);
    rc = finish(j, rc, at, FRAME_ENTRIES);
    if (rc == FLO_OK) {
        j->next = first + n;
    }
    return rc;
}

bool journal_plan(struct journal *j, uint64_t first, const struct journal_run *runs,
                  unsigned n_runs, struct journal_write *out)
{
    size_t begin, before = j->end.at % JOURNAL_BLOCK, n = before + FRAME_HEAD + 16;
    uint64_t next = first;

    for (unsigned r = 0; r < n_runs; r++) {
        next += runs[r].n;
        for (unsigned i = 0; i < runs[r].n; i++) {
            n += runs[r].entries[i].buf.len + 16;
        }
    }
    if (j->end.direct < 0 || n > PLAN_BYTES || is_full(j) ||
        (j->blocks == NULL &&
         posix_memalign((void **)&j->blocks, JOURNAL_BLOCK, PLAN_BYTES) != 0)) {
        return false;
    }
    j->out.len = 0;
    if (frame_begin(&j->out, &begin) != FLO_OK || buf_put_u64(&j->out, first) != FLO_OK ||
        buf_put_u64(&j->out, next - first) != FLO_OK ||
        put_entries(&j->out, runs, n_runs) != FLO_OK ||
        frame_end(&j->out, begin, FRAME_ENTRIES, j->number, j->end.salt + j->end.at) !=
            FLO_OK) {
        return false;
    }
    *out = (struct journal_write){.fd = j->end.direct,
                                  .data = j->blocks,
                                  .n = (before + j->out.len + JOURNAL_BLOCK - 1) /
                                       JOURNAL_BLOCK * JOURNAL_BLOCK,
                                  .at = j->end.at - before};
    memcpy(j->blocks, j->end.tail, before);
    memcpy(j->blocks + before, j->out.data, j->out.len);
    memset(j->blocks + before + j->out.len, 0, out->n - before - j->out.len);
    j->planned = next;
    return true;
}

int journal_planned(struct journal *j, int error)
{
    if (error != 0) {
        errno = error;
        return journal_fail(j, j->end.file, "write");
    }
    move_on(j, &j->end, j->out.data, j->out.len);
    j->next = j->planned;
    return FLO_OK;
}

/* The next file can have its room, unless it got too long. */
static int forget_file(const struct journal *j, uint64_t file)
{
    char name[JOURNAL_NAME];
    struct stat st;

    journal_file_name(file, name);
    if (file >= j->fresh_file && faccessat(j->dir, JOURNAL_ROOM, F_OK, 0) != 0 &&
        fstatat(j->dir, name, &st, 0) == 0 &&
        (uint64_t)st.st_size <= 2 * j->file_bytes) {
        return renameat(j->dir, name, j->dir, JOURNAL_ROOM);
    }
    return unlinkat(j->dir, name, 0);
}

/* next: of the log before. What was cut off its end since a file was written counts no more. */
static void drop_older(struct journal *j, uint64_t next)
{
    size_t n = 0;

    for (size_t i = j->n_older; i-- > 0;) {
        next = j->older[i].end < next ? j->older[i].end : next;
        j->older[i].end = next;
    }
    while (n < j->n_older && j->older[n].end <= j->first &&
           (forget_file(j, j->older[n].file) == 0 || errno == ENOENT)) {
        n++; /* the others: again with the next snapshot */
    }
    j->n_older -= n;
    if (n > 0) {
        memmove(j->older, j->older + n, j->n_older * sizeof *j->older);
    }
}

static int encode_snapshot(const struct raft_snapshot *s, struct buf *out)
{
    struct journal_snapshot view = {.index = s->index,
                                    .term = s->term,
                                    .conf_index = s->configuration_index,
                                    .data = s->bufs[0].base,
                                    .data_len = s->bufs[0].len};
    struct raft_buffer conf;
    int rc;

    if (raft_configuration_encode(&s->configuration, &conf) != 0) {
        return FLO_NOMEM;
    }
    view.conf = conf.base;
    view.conf_len = conf.len;
    rc = journal_put_snapshot(out, &view);
    raft_free(conf.base);
    return rc;
}

int journal_snapshot(struct journal *j, const struct raft_snapshot *s, uint64_t first)
{
    uint64_t next = j->next;
    struct buf stored;
    size_t at;
    int rc = begin(j, &at);

    first = first > j->first ? first : j->first;
    buf_init(&stored, FRAME_BODY_MAX);
    rc = rc != FLO_OK ? rc : encode_snapshot(s, &stored);
    rc = rc != FLO_OK ? rc : buf_put_u64(&j->out, first);
    rc = rc != FLO_OK ? rc : buf_append(&j->out, stored.data, stored.len);
    rc = finish(j, rc, at, FRAME_SNAPSHOT);
    if (rc != FLO_OK) {
        buf_close(&stored);
        return rc;
    }
    buf_close(&j->snapshot);
    j->snapshot = stored;
    j->first = first;
    j->next = first > s->index || first > next ? first : next;
    drop_older(j, next);
    return FLO_OK;
}

/* ---- Beginning and end --------------------------------------------------------------------- */

int journal_init(struct journal *j, const char *dir)
{
    *j = (struct journal){.end = {.fd = -1, .direct = -1},
                          .number = 1,
                          .first = 1,
                          .next = 1,
                          .file_bytes = JOURNAL_FILE_BYTES};
    buf_init(&j->snapshot, FRAME_BODY_MAX);
    buf_init(&j->out, FRAME_BODY_MAX + 2 * FRAME_HEAD);
    j->dir = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (j->dir < 0) {
        int rc = flo_file_error(errno);
        snprintf(j->errmsg, sizeof j->errmsg, "%.300s: %s", dir, strerror(errno));
        return rc;
    }
    return FLO_OK;
}

static int append_all(struct journal *j, const struct journal_content *c)
{
    size_t done = 0;
    int rc = FLO_OK;

    while (done < c->n && rc == FLO_OK) {
        struct journal_run run = {.entries = c->entries + done};
        size_t bytes = 0;
        while (done < c->n && bytes < CREATE_BYTES) {
            bytes += c->entries[done++].buf.len;
            run.n++;
        }
        rc = journal_append(j, j->next, &run, 1);
    }
    return rc;
}

int journal_create(struct journal *j, const char *dir, const struct journal_content *c)
{
    char name[JOURNAL_NAME];
    int rc = journal_init(j, dir);

    assert(c->first > 0);
    if (rc != FLO_OK) {
        return rc;
    }
    j->term = c->term;
    j->vote = c->vote;
    j->first = j->next = c->first;
    rc = c->snapshot != NULL ? encode_snapshot(c->snapshot, &j->snapshot)
                             : buf_put_u64(&j->snapshot, 0);
    if (rc == FLO_OK && journal_prepare(j->dir, j->file_bytes) != FLO_OK) {
        rc = journal_fail(j, 1, "make room");
        rc = rc == FLO_IO ? rc : FLO_OK; /* without it this is slower */
    }
    rc = rc != FLO_OK ? rc : begin_file(j, &j->end);
    rc = rc != FLO_OK ? rc : append_all(j, c);
    if (rc == FLO_OK) {
        rc = name_file(j, 1);
        if (rc != FLO_OK) { /* the next start must not rely on a name that the disk may lack */
            journal_file_name(1, name);
            (void)unlinkat(j->dir, name, 0);
        }
    }
    j->end.file = 1;
    return rc;
}

void journal_close(struct journal *j)
{
    close_end(&j->end);
    if (j->dir >= 0) {
        close(j->dir);
    }
    buf_close(&j->snapshot);
    buf_close(&j->out);
    free(j->older);
    free(j->blocks);
    *j = (struct journal){.dir = -1, .end = {.fd = -1, .direct = -1}};
}

void journal_content_free(struct journal_content *c)
{
    void *batch = NULL;

    for (size_t i = 0; i < c->n; i++) {
        if (c->entries[i].batch != batch) {
            batch = c->entries[i].batch;
            raft_free(batch);
        }
    }
    raft_free(c->entries);
    if (c->snapshot != NULL) {
        raft_configuration_close(&c->snapshot->configuration);
        raft_free(c->snapshot->bufs[0].base);
        raft_free(c->snapshot->bufs);
        raft_free(c->snapshot);
    }
    *c = (struct journal_content){0};
}
