/* SQLite writes the first transaction of an empty database to the file itself, and not to a WAL.
 * So when it takes the RESERVED lock, its descriptor becomes a read-only one of a temporary file,
 * which the supervisor writes for it. The journal is a temporary file, too.
 *
 * The cluster must have the transaction before COMMIT returns. With synchronous=OFF there is no
 * sync, and in exclusive mode no unlock, so it is committed at the earliest of these:
 *
 *   - the file is synced or unlocked
 *   - the journal is deleted, truncated or zeroed
 *   - without a journal: the last page is written. COMMIT writes pages in order, beginning with
 *     page 1, which has their number
 *
 * A transaction for which none of these is certain to come is refused.
 *
 * The connection goes on in the temporary file until it unlocks, and may commit again: in exclusive
 * mode, or while another of its statements reads. */
#include "cli/run/supervisor/first.h"

#include <assert.h>
#include <errno.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cli/base/cli.h"
#include "lib/base/buf.h"
#include "cli/run/supervisor/advice.h"
#include "cli/run/supervisor/session.h"

/* https://sqlite.org/fileformat2.html */
#define PAGE_SIZE_AT 16
#define VERSION_AT 18 /* 2 is WAL */
#define COUNTER_AT 24
#define PAGES_AT 28
#define ZEROS_AT 72
#define ZEROS 20
#define JOURNAL_HEADER 28

static const uint8_t zeros[JOURNAL_HEADER];

static int file_failure(const struct session *s)
{
    int error = errno;

    complain("%s: cannot write the temporary file for its first transaction in /tmp: %s", s->path,
             strerror(error));
    return -error;
}

int first_end(struct session *s, const struct call *c)
{
    int rc = s->first_at >= 0 ? call_give_file(c, s->path, O_RDONLY, 0, s->first_at) : 0;

    if (s->first.file != NULL) {
        (void)s->ext.methods->unlock(s->ext.r);
        fclose(s->first.file);
        s->committer = 0;
    }
    s->first = (struct first){0};
    s->first_at = s->journal_at = -1;
    return rc < 0 ? rc : 0;
}

int first_begin(struct session *s, struct call *c, int fd)
{
    char link[32];
    int read_only;

    assert(s->first.file == NULL && s->lock_at < 0);
    s->first.file = tmpfile();
    if (s->first.file == NULL) {
        return file_failure(s);
    }
    snprintf(link, sizeof link, "/proc/self/fd/%d", fileno(s->first.file));
    read_only = open(link, O_RDONLY | O_CLOEXEC);
    if (read_only < 0) {
        (void)file_failure(s);
    } else {
        if (session_lock(s, c) && call_give(c, read_only, fd) == fd) {
            s->first_at = fd;
        }
        close(read_only);
    }
    if (s->first_at < 0) {
        (void)first_end(s, c);
        return -EAGAIN;
    }
    s->first.is_reserved = s->first.is_announced = true;
    return 0;
}

static int commit(struct session *s, struct call *c)
{
    struct first *f = &s->first;
    int rc;

    if (f->error == 0 && f->commit_size == 0 && f->written_to > 0 && !f->has_committed) {
        complain("%s: nothing was committed: the program wrote no valid database header", s->path);
        f->error = -EIO;
    }
    if (f->error != 0 || f->commit_size == 0) {
        return f->error;
    }
    call_may_wait(c);
    call_forbid_repeat(c);
    rc = s->ext.methods->commit_first(s->ext.r, fileno(f->file), f->commit_size);
    f->commit_size = 0;
    if (rc != SQLITE_OK) {
        f->error = session_failure(s, rc);
        if (!f->has_committed && ftruncate(fileno(f->file), 0) != 0) { /* exclusive mode reads on */
            (void)file_failure(s);
        }
        return f->error;
    }
    s->committer = c->n.pid;
    f->has_committed = true;
    f->is_announced = false;
    return 0;
}

/* ---- The database -------------------------------------------------------------------------- */

/* The size that the header states. 0 before the first COMMIT, which raises the change counter:
 * ROLLBACK TO may write page 1 earlier. */
static int64_t size_by_header(const uint8_t *header)
{
    int64_t page_size = load_u16_be(header + PAGE_SIZE_AT);

    if (load_u32_be(header + COUNTER_AT) == 0) {
        return 0;
    }
    return (page_size == 1 ? 65536 : page_size) * load_u32_be(header + PAGES_AT);
}

/* Some ciphers leave the start of the header readable. */
static bool is_plain_header(const uint8_t *header)
{
    return memcmp(header, DB_MAGIC, sizeof DB_MAGIC) == 0 &&
           memcmp(header + ZEROS_AT, zeros, ZEROS) == 0;
}

static int store(struct session *s, const struct request *q)
{
    struct first *f = &s->first;
    uint8_t header[DB_HEADER] = {0};
    int64_t end = q->at + (int64_t)q->n;

    errno = ENOSPC; /* if the write is short */
    if (pwrite(fileno(f->file), q->data, q->n, q->at) != (ssize_t)q->n ||
        pread(fileno(f->file), header, sizeof header, 0) < 0) {
        return file_failure(s);
    }
    if (q->at == 0 && !is_plain_header(header)) {
        advise(s->path, ADVICE_ENCRYPTED_NEW);
        return -EIO;
    }
    f->commit_size = size_by_header(header);
    f->asks_for_wal = header[VERSION_AT] == 2;
    if (end > f->written_to) {
        f->written_to = end;
    }
    return 0;
}

/* As when the kernel repeats the write that committed. */
static bool changes_nothing(const struct first *f, const struct request *q)
{
    uint8_t there[4096];

    for (size_t done = 0, n; done < q->n; done += n) {
        n = q->n - done < sizeof there ? q->n - done : sizeof there;
        if (pread(fileno(f->file), there, n, q->at + (off_t)done) != (ssize_t)n ||
            memcmp(there, q->data + done, n) != 0) {
            return false;
        }
    }
    return true;
}

static int write_pages(struct session *s, struct call *c, const struct request *q)
{
    struct first *f = &s->first;
    int64_t written_before = f->written_to;
    int rc;

    if (!f->is_announced) {
        if (changes_nothing(f, q)) {
            return 0;
        }
        advise(s->path, ADVICE_EXCLUSIVE);
        if (!f->has_journal) {
            return -EIO;
        }
    }
    rc = store(s, q);
    if (rc != 0 || f->has_journal || f->has_committed || f->commit_size == 0) {
        return rc;
    }
    if (!f->asks_for_wal) {
        advise(s->path, ADVICE_NO_JOURNAL);
    }
    if (written_before >= f->commit_size) { /* the last page has left the cache before COMMIT */
        complain("%s: nothing was committed: without a journal, its first transaction must fit in "
                 "SQLite's cache. Set journal_mode=WAL in the program", s->path);
        return -EIO;
    }
    return f->written_to >= f->commit_size ? commit(s, c) : 0;
}

static int resize(struct session *s, int64_t size)
{
    struct first *f = &s->first;

    if (ftruncate(fileno(f->file), size) != 0) {
        return file_failure(s);
    }
    if (size < f->written_to) {
        f->written_to = size;
    }
    if (size == 0) { /* a rollback */
        f->commit_size = 0;
    }
    return 0;
}

static int lock(struct session *s, struct call *c, const struct request *q)
{
    struct first *f = &s->first;
    int rc;

    if (q->lock.l_type == F_WRLCK) {
        if (q->lock.l_start == DB_RESERVED) {
            if (!session_lock(s, c)) {
                return -EAGAIN;
            }
            f->is_reserved = f->is_announced = true;
        }
        return 0;
    }
    if (f->has_journal && f->error == 0 && (f->commit_size != 0 || s->committer != 0)) {
        return session_kill(c); /* it has failed to end the journal */
    }
    rc = commit(s, c);
    s->committer = 0;
    f->is_reserved = false;
    if (request_unlocks_all(q) || (request_unlocks(q) && !f->has_committed)) {
        return first_end(s, c); /* SQLite has heard of a failure when it went back to SHARED */
    }
    return rc;
}

int64_t first_serve(struct session *s, struct call *c, const struct request *q)
{
    const __u64 *args = c->n.data.args;
    struct first *f = &s->first;

    switch (q->op) {
    case OP_LOCK:
        return lock(s, c, q);
    case OP_WRITE:
        if (f->error == 0) {
            f->error = write_pages(s, c, q);
        }
        return f->error != 0 ? f->error : (int64_t)q->n;
    case OP_SYNC:
        return commit(s, c);
    case OP_TRUNCATE:
        if (args[1] == 0 && f->has_committed) { /* it rolls back what is committed */
            return session_kill(c);
        }
        return resize(s, (int64_t)args[1]);
    case OP_ALLOCATE:
        if ((int)args[1] != 0) {
            return -EOPNOTSUPP;
        }
        return -posix_fallocate(fileno(f->file), (off_t)args[2], (off_t)args[3]);
    default:
        return GO_ON;
    }
}

/* ---- Its journal --------------------------------------------------------------------------- */

int first_open_journal(struct session *s, const struct call *c)
{
    FILE *file = tmpfile();
    int fd;

    if (file == NULL) {
        return file_failure(s);
    }
    fd = call_give(c, fileno(file), AT_RANGE);
    fclose(file);
    if (fd >= 0) {
        sessions_forget(c, fd);
        s->journal_at = fd;
    }
    return fd;
}

/* The way in which a journal ends shows the program's journal mode. */
static int end_journal(struct session *s, struct call *c, enum advice mode)
{
    int rc = commit(s, c);

    if (s->first.has_committed && !s->first.asks_for_wal) {
        advise(s->path, mode);
    }
    s->first.has_journal = false;
    s->committer = 0; /* in exclusive mode no unlock follows */
    return rc;
}

int first_delete_journal(struct session *s, struct call *c)
{
    return end_journal(s, c, ADVICE_NOW_WAL);
}

int64_t first_serve_journal(struct session *s, struct call *c, const struct request *q)
{
    int rc = 0;

    if (q->op == OP_SYNC) {
        return 0; /* no crash leaves it behind */
    }
    if (q->op == OP_TRUNCATE && c->n.data.args[1] == 0) {
        rc = end_journal(s, c, ADVICE_TRUNCATE);
    } else if (q->op == OP_WRITE && q->at == 0 && q->n >= JOURNAL_HEADER) {
        if (memcmp(q->data, zeros, JOURNAL_HEADER) == 0) {
            rc = end_journal(s, c, ADVICE_PERSIST);
        } else {
            s->first.has_journal = true;
        }
    }
    return rc != 0 ? rc : GO_ON;
}
