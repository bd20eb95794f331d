/* The lock of a transaction that reads before it writes.
 *
 * Nobody can say beforehand that it will write, so others may write between its first read and
 * its own first write, and it is refused. When that has happened to a connection, its next
 * transaction asks for the lock before it reads, and lets it linger with the daemon:
 *
 *     BEGIN; SELECT …   LOCK, GRANT, RELEASE (linger)   reads what is newest
 *     UPDATE …          LOCK, GRANT                     at once: nobody wrote meanwhile
 *     COMMIT
 *
 * One that thinks for longer than RESERVED_MS, or only reads, keeps nobody waiting for it, and the
 * latter is not given the lock again before the next refusal.
 *
 * When the WAL is long, each transaction that may write does so: without a snapshot of its own it
 * is in nobody's way, and the daemon can restart the WAL.
 *
 * Failure modes: somebody else has the lock for longer than PATIENCE_MS. That may be another
 * connection of this very thread, so the transaction reads without it. */
#include "ext/lock_impl.h"

#define RESERVED_MS 20
#define PATIENCE_MS 50

static bool is_in_transaction(const struct replicated *r)
{
    return r->pdb != NULL && *r->pdb != NULL && !sqlite3_get_autocommit(*r->pdb);
}

static bool is_worth_it(const struct replicated *r)
{
    return r->habit != HABIT_WRITES_FIRST && !r->shared && is_in_transaction(r) &&
           ((r->habit == HABIT_REFUSED && !atomic_load(&r->counters.swapped)) ||
            index_frames(&r->index) >= INDEX_FRAMES_LONG);
}

bool lock_have_kept(struct replicated *r, unsigned doublings)
{
    r->retry_since = 0;
    r->timeout_ms = PATIENCE_MS << doublings;
    r->deadline = client_now() + r->timeout_ms;
    if (lock_wait_unread(r) != SQLITE_OK) {
        return false;
    }
    lock_give_back(r, RESERVED_MS);
    return true;
}

bool lock_reserve(struct replicated *r)
{
    if (r->reservation != RESERVE_NONE || !is_worth_it(r)) {
        return false;
    }
    r->reservation = lock_have_kept(r, 0) ? RESERVE_HAD : RESERVE_TRIED;
    return r->reservation == RESERVE_HAD;
}

/* A read also ends while the lock is parked for SQLite's next attempt. That lock is in use. */
void lock_reserve_end(struct replicated *r)
{
    if (r->reservation == RESERVE_HAD && r->write == WRITE_NONE) {
        r->habit = HABIT_READS_FIRST;
        sqlite3_mutex_enter(r->mutex);
        lock_send_release(r, r->txn.grant, 0);
        sqlite3_mutex_leave(r->mutex);
    }
    r->reservation = RESERVE_NONE;
}

void lock_learn(struct replicated *r, bool has_read, bool refused)
{
    r->reservation = RESERVE_NONE;
    if (has_read && r->habit != HABIT_REFUSED) {
        r->habit = refused ? HABIT_REFUSED : HABIT_READS_FIRST;
    }
}
