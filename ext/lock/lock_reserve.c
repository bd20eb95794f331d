/* The write lock for a transaction that reads first: flotilla_reserve = auto.
 *
 * If others write between a transaction's first read and its first write, SQLite refuses that write. So where
 * the forecast says that it will write (lib/replica/forecast.h), it *guesses*: it queues for the lock before it reads.
 *
 *     BEGIN; SELECT …   LOCK, GRANT, RELEASE (linger)   reads what is newest
 *     UPDATE …          LOCK, GRANT                     at once: nobody wrote meanwhile
 *     COMMIT
 *
 * The daemon keeps the lock meanwhile, so a transaction that never writes holds others up only while it
 * lingers. A guess that fails is no error: the transaction reads without the lock.
 *
 * When the WAL is long, every kind that has ever written guesses. Without a snapshot it is in nobody's way,
 * and the daemon can restart the WAL. */
#include "ext/lock/lock_impl.h"

#include <string.h>

#include "lib/base/error.h"
#include "lib/replica/forecast.h"
#include "lib/base/this_process.h"

#define LINGER_LEAST_MS 100
#define PATIENCE_MS 500   /* unless the kind always writes */
#define OWN_THREAD_MS 250 /* behind a connection that may be waiting for this very call */

/* The address of this one also identifies the thread. */
static thread_local int64_t guessed_at;

/* ---- Other connections of this process ------------------------------------------------- */

enum neighbour {
    ON_THIS_THREAD, /* with the lock of any database: whoever has ours may be waiting for that one */
    ON_OTHER_THREAD /* with the lock of this database */
};

void lock_note_held(struct replicated *r, int64_t until)
{
    r->held.process = this_process();
    r->held.thread = &guessed_at;
    r->held.until = until;
}

/* Connections move between threads, so this is only a hint. */
static bool has_neighbour(const struct replicated *r, enum neighbour where)
{
    bool found = false;
    int64_t now = uptime_ms();

    registry_enter();
    for (struct replicated *o = registry_first(); o != NULL && !found; o = o->next) {
        if (o != r && o->held.until > now && o->held.process == this_process()) {
            found = o->held.thread == &guessed_at ? where == ON_THIS_THREAD
                                                  : where == ON_OTHER_THREAD && strcmp(o->path, r->path) == 0;
        }
    }
    registry_leave();
    return found;
}

bool lock_must_yield(struct replicated *r)
{
    return lock_has_own_handler(r) && has_neighbour(r, ON_OTHER_THREAD);
}

/* ---- Guessing -------------------------------------------------------------------------- */

static int at_most(int ms, int limit)
{
    return ms < limit ? ms : limit;
}

static int at_least(int ms, int limit)
{
    return ms > limit ? ms : limit;
}

bool lock_guess(struct replicated *r, int patience_ms, int linger_ms)
{
    int rc;

    r->retry_since = 0;
    r->timeout_ms = patience_ms;
    r->deadline = uptime_ms() + patience_ms;
    r->is_guessing = true;
    rc = lock_wait_unread(r);
    r->is_guessing = false;
    if (rc == SQLITE_OK && r->in_failover && r->client.program != 0) {
        r->write = WRITE_PARKED; /* the supervisor gives it back in time, as the daemon would */
    } else if (rc == SQLITE_OK) {
        lock_give_back(r, (uint32_t)linger_ms);
    }
    return rc == SQLITE_OK;
}

/* 0: it does not guess. A transaction that was just refused is probably being retried. */
static int patience_ms(struct replicated *r, struct forecast f)
{
    int ms = lock_has_own_handler(r) ? BUSY_TIMEOUT_MS : lock_busy_timeout(r);

    if (f.writes == WRITES_RARELY && r->reservation.kind != r->refused_kind) {
        return index_frames(&r->index) >= INDEX_FRAMES_LONG ? GUESS_LEAST_MS : 0;
    }
    if (has_neighbour(r, ON_THIS_THREAD) || sqlite3_txn_state(*r->pdb, NULL) == SQLITE_TXN_WRITE) {
        ms = at_most(ms, OWN_THREAD_MS);
    } else if (f.writes != WRITES_ALWAYS) {
        ms = at_most(ms, PATIENCE_MS);
    }
    return at_least(at_most(ms, r->buffer_timeout_ms), GUESS_LEAST_MS);
}

static bool guess(struct replicated *r, int ms, struct forecast f)
{
    int linger_ms = at_most(at_least(2 * (int)f.think_ms, LINGER_LEAST_MS), WIRE_LINGER_MAX_MS);
    int64_t end = uptime_ms() + ms;

    while (lock_must_yield(r)) {
        if (uptime_ms() >= end || !lock_call_busy_handler(r)) {
            return false;
        }
    }
    if (!lock_guess(r, lock_has_own_handler(r) ? at_most(ms, PATIENCE_MS) : ms, linger_ms)) {
        return false;
    }
    lock_note_held(r, uptime_ms() + linger_ms);
    return true;
}

static struct forecasts *forecasts_of(struct replicated *r)
{
    return lock_fence_ready(r) == FLO_OK ? fence_forecasts(&r->fence) : NULL;
}

bool lock_reserve(struct replicated *r)
{
    struct reservation *v = &r->reservation;
    sqlite3_stmt *s = v->state == RESERVATION_NONE ? statement_after_begin(r, RESERVE_AUTO) : NULL;
    struct forecasts *all = sqlite3_sql(s) != NULL ? forecasts_of(r) : NULL;
    struct forecast f;
    int ms;

    if (all == NULL) {
        return false;
    }
    *v = (struct reservation){RESERVATION_WATCHED, forecast_recall_kind(&r->memos, sqlite3_sql(s)), uptime_ms(), false};
    f = forecast_of(all, v->kind);
    ms = f.writes != WRITES_NEVER ? patience_ms(r, f) : 0;
    if (ms > 0) {
        r->refused_kind = 0;
        v->state = guess(r, ms, f) ? RESERVATION_KEPT : RESERVATION_MISSED;
        guessed_at = uptime_ms();
        atomic_fetch_add(&r->counters.wait_ms, (unsigned long long)(guessed_at - v->since));
        v->since = guessed_at;
    }
    return v->state == RESERVATION_KEPT;
}

/* ---- Learning -------------------------------------------------------------------------- */

/* A first statement that writes here waits for the lock anyway.
 *
 * Time that the thread spent in another connection's guess is not thinking: that one may have waited for us.
 * And no reservation helps a transaction that thinks for too long. */
uint32_t lock_learn(struct replicated *r)
{
    struct reservation v = r->reservation;
    struct forecasts *all = v.kind != 0 && !lock_retried_by_sqlite(r) ? forecasts_of(r) : NULL;

    if (all != NULL) {
        int64_t now = uptime_ms(), think_ms = now - (v.since > guessed_at ? v.since : guessed_at);

        forecast_wrote(all, v.kind, think_ms < WIRE_LINGER_MAX_MS ? (unsigned)think_ms : 0, (unsigned)now);
    }
    r->reservation = (struct reservation){0};
    return v.kind;
}

void lock_reserve_end(struct replicated *r)
{
    struct reservation v = r->reservation;
    struct forecasts *all = v.kind != 0 ? fence_forecasts(&r->fence) : NULL;

    if (all != NULL && v.state == RESERVATION_MISSED) {
        forecast_waited_in_vain(all, v.kind);
    } else if (all != NULL) {
        forecast_only_read(all, v.kind);
    }
    if (v.state == RESERVATION_KEPT) {
        r->held.until = 0;
        sqlite3_mutex_enter(r->mutex);
        lock_send_release(r, r->txn.grant, 0);
        sqlite3_mutex_leave(r->mutex);
    }
    r->reservation = (struct reservation){0};
}
