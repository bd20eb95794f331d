/* PRAGMA wal_checkpoint and sqlite3_wal_checkpoint_v2().
 *
 * SQLite tells a VFS neither of a checkpoint nor of its mode; only its locks show them. The work is
 * done while SQLite asks for these, and SQLite then reads the true result from the wal-index:
 *
 *   CHECKPOINT      all modes           the daemon copies what it can (fold.c)
 *   WRITE           FULL and above      the cluster's write lock, once all is copied. Until then
 *                                       SQLITE_BUSY, and SQLite asks its busy handler
 *   one READ lock   something is left   SQLITE_BUSY, so that SQLite copies nothing itself
 *   READ 1 to 4     RESTART, TRUNCATE   the real locks. TRUNCATE restarts the WAL in the index, and
 *                                       the daemon empties the file when it has the fence back
 *
 * SQLite's automatic checkpoint after a commit is refused: the daemon keeps the WAL short without
 * making a commit wait. */
#include "ext/checkpoint.h"

#include <assert.h>

#include "lib/base/error.h"
#include "lib/format/wal.h"
#include "ext/lock/lock_impl.h"
#include "ext/lock/wait_limit.h"

#define LOCK (SQLITE_SHM_LOCK | SQLITE_SHM_EXCLUSIVE)
#define UNLOCK (SQLITE_SHM_UNLOCK | SQLITE_SHM_EXCLUSIVE)
#define MARKS_AT (WAL_LOCK_READ + 1)
#define MARKS (WAL_READERS - 1)
#define INSIST_TRIES 10
#define INSIST_PAUSE_MS 2

/* ---- Steps --------------------------------------------------------------------------------- */

static int sqlite_code(const struct replicated *r, int flo)
{
    if (flo == FLO_IO && !lock_daemon_is_away(r, flo)) {
        return SQLITE_IOERR_WRITE;
    }
    return flo == FLO_OK || flo == FLO_FULL || flo == FLO_NOMEM ? lock_sqlite_code(flo)
                                                                : SQLITE_BUSY;
}

/* A reader in the way is no error here: SQLite reports how far the checkpoint got. */
static int copy_some(struct replicated *r)
{
    int rc = fold_now(r, WIRE_CHECKPOINT_COPY);

    return rc == FLO_BUSY ? SQLITE_OK : sqlite_code(r, rc);
}

/* Writers that wait for our lock have snapshots. The daemon sends them back for new ones. */
static int copy_all(struct replicated *r)
{
    int rc = fold_now(r, WIRE_CHECKPOINT_FULL);

    for (int i = 0; i < INSIST_TRIES && rc == FLO_BUSY; i++) {
        sleep_ms(INSIST_PAUSE_MS);
        rc = fold_now(r, WIRE_CHECKPOINT_FULL);
    }
    return sqlite_code(r, rc);
}

static int real_lock(struct replicated *r, int offset, int n, int flags)
{
    return r->under->xShmLock(r->file, offset, n, flags);
}

/* A writer asks for the same locks to restart the WAL under its own frames, which the daemon could
 * not follow. A supervisor cannot tell a program's connections apart, but such a writer always has
 * the first read lock. */
static bool may_be_writer(struct replicated *r)
{
    if (r->client.program == 0) {
        return false;
    }
    if (real_lock(r, WAL_LOCK_READ, 1, LOCK) != SQLITE_OK) {
        return true;
    }
    (void)real_lock(r, WAL_LOCK_READ, 1, UNLOCK);
    return false;
}

static int exclude_readers(struct replicated *r)
{
    int rc;

    if (r->checkpoint.excludes_readers) {
        return SQLITE_OK;
    }
    if (r->write != WRITE_CLUSTER || r->txn.state != TXN_BEGUN) {
        return SQLITE_BUSY;
    }
    rc = copy_all(r);
    if (rc == SQLITE_OK) {
        rc = may_be_writer(r) ? SQLITE_BUSY : real_lock(r, WAL_LOCK_CHECKPOINT, 1, LOCK);
    }
    if (rc != SQLITE_OK) {
        return rc;
    }
    rc = real_lock(r, MARKS_AT, MARKS, LOCK);
    if (rc != SQLITE_OK) {
        (void)real_lock(r, WAL_LOCK_CHECKPOINT, 1, UNLOCK);
        return rc;
    }
    index_refresh_marks(&r->index);
    r->checkpoint.excludes_readers = r->checkpoint.may_have_restarted = true;
    return SQLITE_OK;
}

static void admit_readers(struct replicated *r)
{
    if (!r->checkpoint.excludes_readers) {
        return;
    }
    r->checkpoint.excludes_readers = false;
    index_publish_recovered(&r->index);
    for (int i = 1; i < WAL_READERS; i++) {
        index_publish_mark(&r->index, i);
    }
    (void)real_lock(r, MARKS_AT, MARKS, UNLOCK);
    (void)real_lock(r, WAL_LOCK_CHECKPOINT, 1, UNLOCK);
}

/* The daemon answers once it has emptied the WAL. */
static void finish(struct replicated *r)
{
    admit_readers(r);
    if (r->checkpoint.may_have_restarted && r->write == WRITE_NONE && index_frames(&r->index) == 0) {
        (void)fold_now(r, WIRE_CHECKPOINT_FULL);
    }
    r->checkpoint.may_have_restarted = false;
}

int checkpoint_step(struct replicated *r, enum run_checkpoint step)
{
    if (r->index.shared == NULL && step != RUN_CLOSE) {
        return SQLITE_BUSY;
    }
    switch (step) {
    case RUN_COPY_SOME:
        return copy_some(r);
    case RUN_COPY_ALL:
        return copy_all(r);
    case RUN_EXCLUDE_READERS:
        return exclude_readers(r);
    case RUN_ADMIT_READERS:
        admit_readers(r);
        break;
    case RUN_FINISH:
        finish(r);
        break;
    case RUN_CLOSE:
        fold_at_close(r);
        break;
    }
    return SQLITE_OK;
}

/* ---- SQLite's locks ------------------------------------------------------------------------ */

void checkpoint_note_write(struct replicated *r)
{
    uint32_t frames = index_frames(&r->index);
    bool has_commit = r->txn.state == TXN_COMMITTED || r->txn.state == TXN_SEALED;

    r->checkpoint.next_is_automatic = r->write == WRITE_CLUSTER && r->pdb != NULL && has_commit &&
                                      connection_checkpoints_at(*r->pdb, frames);
}

static int begin(struct replicated *r)
{
    int rc;

    if (r->checkpoint.next_is_automatic || r->write != WRITE_NONE) {
        r->checkpoint.next_is_automatic = false;
        return SQLITE_BUSY;
    }
    rc = checkpoint_step(r, RUN_COPY_SOME);
    index_refresh(&r->index);
    r->checkpoint.is_running = rc == SQLITE_OK;
    if (rc == SQLITE_OK) {
        r->retry_since = 0;
        (void)lock_attempt_begin(r); /* SQLite notices an interrupt itself */
        wait_limit_apply(r);
    }
    return rc;
}

/* Other nodes go on writing while the busy handler waits for a reader. */
static int lock_writers_out(struct replicated *r)
{
    int rc = r->readonly ? SQLITE_READONLY : lock_wait_unread(r);

    if (rc == SQLITE_OK) {
        assert(!transaction_shares(&r->txn));
        rc = copy_all(r);
        if (rc != SQLITE_OK) {
            lock_give_back(r, 0);
        }
    }
    if (rc != SQLITE_OK && uptime_ms() >= r->deadline) {
        lock_attempt_failed(r, rc);
    }
    index_refresh(&r->index);
    return rc;
}

int checkpoint_lock(struct replicated *r, int offset, int n, int flags)
{
    bool is_marks = offset == MARKS_AT && n == MARKS;

    if (!r->checkpoint.is_running) {
        return flags == LOCK ? begin(r) : SQLITE_OK;
    }
    if (flags == LOCK && offset == WAL_LOCK_WRITE) {
        return lock_writers_out(r);
    }
    if (flags == LOCK) {
        return is_marks ? exclude_readers(r) : SQLITE_BUSY;
    }
    if (is_marks) {
        admit_readers(r);
    } else if (offset == WAL_LOCK_WRITE && r->write != WRITE_NONE) {
        lock_give_back(r, 0);
    } else if (offset == WAL_LOCK_CHECKPOINT) {
        r->checkpoint.is_running = false;
        finish(r);
        replicated_spare_descriptors(r);
    }
    return SQLITE_OK;
}
