/* A connection that locks and commits for another process's SQLite; see run.h. It never has a
 * transaction of its own meanwhile. */
#include "ext/lock/lock_impl.h"

#include <assert.h>
#include <unistd.h>

#include "lib/base/buf.h"
#include "lib/base/error.h"

#define PAGE_SIZE_LIKELY 4096 /* SQLite's default; the program's own shows only at COMMIT */
#define COPY_BYTES 65536
#define LINGER_MS 20 /* short, because the end of a read is not seen */
#define DOUBLINGS_MAX 5
#define COUNTER_AT 24 /* in SQLite's database header: the file change counter, */
#define VALID_AT 92   /* and its value when the header's size was written */

static int execute(struct replicated *r, const char *sql)
{
    return sqlite3_exec(*r->pdb, sql, NULL, NULL, NULL);
}

/* The read recovers the wal-index if need be, so the program never has to. A file without a WAL
 * is adopted now, as the program's own read lock would be in the way later. */
static int open_file(struct replicated *r)
{
    int rc;

    if (r->wal != NULL || r->create != NULL) {
        return SQLITE_OK;
    }
    sqlite3_busy_timeout(*r->pdb, BUSY_TIMEOUT_MS);
    rc = execute(r, "PRAGMA schema_version");
    if (rc == SQLITE_OK && r->wal == NULL && !create_is_empty(r)) {
        rc = execute(r, "BEGIN IMMEDIATE; ROLLBACK");
    }
    return rc;
}

static int lock_first(struct replicated *r, int ms)
{
    int rc = r->create != NULL ? SQLITE_OK : create_look(r);

    if (rc != SQLITE_OK) {
        return rc;
    }
    sqlite3_busy_timeout(*r->pdb, ms);
    rc = create_begin_first(r);
    return rc == SQLITE_OK ? create_lock(r, PAGE_SIZE_LIKELY) : rc;
}

/* On a busy machine the program may need longer than the lock is kept for it, and would never get a turn. */
static int lock_again(struct replicated *r, int ms)
{
    int64_t asked_at = uptime_ms();
    int rc = lock_for_program(r, ms);

    if (asked_at < r->kept_until) {
        r->long_queues -= r->long_queues > 0;
        r->late_turns -= r->late_turns > 0;
    } else if (r->kept_until != 0 && (rc != SQLITE_OK || lock_snapshot_is_stale(r))) {
        r->late_turns += r->late_turns < DOUBLINGS_MAX;
    }
    r->kept_until = 0;
    return rc;
}

static int lock(struct replicated *r, int ms, bool is_first)
{
    if (r->program_pads) {
        replicated_error(r, 0, "its SQLite repeats commit frames: open it without psow=0");
        return SQLITE_READONLY;
    }
    if (is_first != (r->wal == NULL)) {
        replicated_error(r, 0, "its file was truncated from outside: open the database again");
        return SQLITE_CANTOPEN;
    }
    return is_first ? lock_first(r, ms) : lock_again(r, ms);
}

static bool has_committed(struct replicated *r)
{
    return r->txn.state == TXN_COMMITTED;
}

/* Does the program's SQLite take its transaction for committed? */
static bool has_published(const struct replicated *r)
{
    return r->txn.state != TXN_BEGUN && index_frames(&r->index) > r->txn.first;
}

/* A program that has written nothing may have found its snapshot stale. */
static bool unlock(struct replicated *r)
{
    bool was_stale = r->txn.state == TXN_BEGUN && r->others_wrote;

    if (r->create != NULL) {
        create_unlock(r, SQLITE_LOCK_NONE);
        return false;
    }
    if (r->write != WRITE_NONE) {
        if (has_committed(r) != has_published(r)) {
            (void)run_unknown(r); /* its SQLite would report the opposite of the outcome */
        }
        r->program_pads = r->txn.state == TXN_COMMITTED &&
                          index_frames(&r->index) > r->txn.last_frame;
        lock_give_back(r, 0);
        index_copy(&r->index, r->read_index);
        fresh_await_own(r);
    }
    return was_stale || index_frames(&r->index) >= INDEX_FRAMES_LONG;
}

/* The program's busy timeout is not known, and its readers wait meanwhile. So the wait is short,
 * and grows only while others keep committing: then the queue moves, but is long. */
static int reserve(struct replicated *r)
{
    int linger_ms = LINGER_MS << r->late_turns;

    if (r->wal == NULL || r->write != WRITE_NONE) {
        return 0;
    }
    if (lock_guess(r, GUESS_LEAST_MS << r->long_queues, linger_ms)) {
        r->kept_until = uptime_ms() + linger_ms;
    } else if (r->others_wrote || lock_snapshot_is_stale(r)) { /* others have committed before or during the wait */
        r->long_queues += r->long_queues < DOUBLINGS_MAX;
    } else {
        r->long_queues -= r->long_queues > 0;
    }
    return r->write == WRITE_PARKED ? linger_ms : 0;
}

static void lapse(struct replicated *r)
{
    if (r->write == WRITE_PARKED) {
        lock_give_back(r, 0);
    }
}

/* Without the daemon, a checkpoint needs the files that a kept lock has. */
static int checkpoint(struct replicated *r, enum run_checkpoint step)
{
    lapse(r);
    return checkpoint_step(r, step);
}

/* The length of the header or page that begins at this offset of the WAL; 0 if none does. */
static int piece_at(const struct replicated *r, int64_t at)
{
    int64_t in_frame = (at - WAL_HEADER) % (FRAME_HEADER + r->txn.page_size);

    if (at < WAL_HEADER || r->txn.page_size == 0) {
        return at == 0 ? WAL_HEADER : 0;
    }
    if (in_frame == 0) {
        return FRAME_HEADER;
    }
    return in_frame == FRAME_HEADER ? (int)r->txn.page_size : 0;
}

/* walfile.c recognizes a commit only if each header and page is a write of its own. The sync does
 * something only behind a new WAL header. */
static int write_wal(struct replicated *r, const void *data, int n, int64_t at)
{
    sqlite3_file *f = r->wal->file;

    if (has_published(r)) {
        replicated_error(r, 0, "it has begun a transaction without asking for the write lock");
        return SQLITE_IOERR_WRITE;
    }
    for (int done = 0, piece; done < n; done += piece) {
        int rc;

        piece = r->txn.state == TXN_COMMITTED ? n - done : piece_at(r, at + done);
        if (piece == 0 || piece > n - done) {
            replicated_error(r, 0, "a write does not match the frames of the WAL: open the "
                             "database again, with SQLite's default VFS");
            return SQLITE_IOERR_WRITE;
        }
        piece = piece < COPY_BYTES ? piece : COPY_BYTES;
        rc = f->pMethods->xWrite(f, (const uint8_t *)data + done, piece, at + done);
        if (rc == SQLITE_OK) {
            rc = f->pMethods->xSync(f, SQLITE_SYNC_NORMAL);
        }
        if (rc != SQLITE_OK) {
            return rc;
        }
    }
    return SQLITE_OK;
}

/* The program has page 1 in its cache as that of a database without a WAL. Another change counter
 * makes it read the page again. */
static void count_change(uint8_t *page)
{
    uint32_t counter = load_u32_be(page + COUNTER_AT) + 1;

    store_u32_be(page + COUNTER_AT, counter);
    store_u32_be(page + VALID_AT, counter);
}

static int commit_first(struct replicated *r, int fd, int64_t size)
{
    uint8_t *buf = sqlite3_malloc(COPY_BYTES);
    int rc = buf != NULL ? SQLITE_OK : SQLITE_NOMEM;
    int64_t at = 0;
    ssize_t n = 0;

    assert(r->create != NULL);
    while (rc == SQLITE_OK && at < size && (n = pread(fd, buf, COPY_BYTES, at)) > 0) {
        if (at == 0) {
            count_change(buf);
        }
        rc = create_pages_write(&r->create->pages, buf, (int)n, at);
        at += n;
    }
    sqlite3_free(buf);
    if (rc == SQLITE_OK && at < size) {
        replicated_error(r, 0, "some pages of its first transaction are missing");
        return SQLITE_IOERR_READ;
    }
    rc = rc == SQLITE_OK ? create_pages_truncate(&r->create->pages, size) : rc;
    rc = rc == SQLITE_OK ? create_commit(r) : rc;
    fresh_await_own(r);
    return rc;
}

static int confirm(struct replicated *r, int ms, bool *has_moved)
{
    uint8_t before[INDEX_HEADER];
    wire_str why = "";
    int rc;

    index_copy(&(struct index){.seen = r->index.shared}, before);
    rc = lock_confirm_within(r, true, ms, why);
    *has_moved = r->index.shared != NULL && !index_is_published(&r->index, before);
    if (rc != FLO_OK) {
        replicated_error(r, 0, "a fresh read could not be confirmed: %.110s", why[0] != '\0' ? why : flo_strerror(rc));
    }
    return rc == FLO_OK ? SQLITE_OK : SQLITE_BUSY;
}

static int fence(struct replicated *r, uint64_t *serial)
{
    *serial = r->fence_serial;
    return r->fence.fd;
}

static const char *error(struct replicated *r)
{
    return r->error;
}

static uint32_t frames(struct replicated *r)
{
    return index_frames(&r->index);
}

int run_control(struct replicated *r, struct run_control *c)
{
    static const struct run_methods methods = {
        open_file, lock, unlock, reserve, lapse, write_wal, commit_first, fence, error,
        checkpoint, frames, has_committed, confirm};

    client_disconnect(&r->client); /* HELLO names the program */
    r->client.program = c->pid;
    r->level = READ_LOCAL; /* its own reads are not the program's */
    c->methods = &methods;
    c->r = r;
    return SQLITE_OK;
}
