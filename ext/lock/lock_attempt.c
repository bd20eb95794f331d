/* How long an attempt to get a lock may wait, and who does the waiting.
 *
 * SQLite does not tell a VFS its busy timeout T, so it is found out for each attempt
 * (sqlite_private.c), and we wait here for up to T, in the leader's queue. When that was
 * not enough, SQLite would call its busy handler, which knows nothing of our waiting: it
 * sleeps 1, 2, 5 … 100 ms, T in all, and has the call repeated after each. So the
 * handler is used up here before SQLITE_BUSY is returned: it is called until it gives
 * up, with its sleeps skipped, since they go through our xSleep. SQLite then asks it
 * once more, hears no, and tells the application: T was waited, once.
 *
 * T = 0 is no busy handler, or one of the application's own. The lock is had if it is
 * free; else SQLite hears SQLITE_BUSY, and calls the handler itself.
 *
 * Failure modes: a busy handler that never gives up is asked a bounded number
 * of times; sqlite3_interrupt() ends the attempt when the connection is
 * asked. */
#include "ext/lock/lock_impl.h"

#include <stdio.h>
#include <string.h>

#include "lib/base/error.h"

#define RETRY_WITHIN_MS (BUSY_SLEEP_MS + 50)
#define HOLDER_MS 100 /* for the daemon to name it */

/* ---- Asking the connection ----------------------------------------------- */

int lock_busy_timeout(struct replicated *r)
{
    sqlite3 *db = r->pdb != NULL ? *r->pdb : NULL;

    if (db == NULL) {
        return 0;
    }
    return connection_interrupted(db) ? -1 : connection_busy_timeout(db);
}

static bool is_at(struct replicated *r, const char *schema)
{
    const char *path = sqlite3_db_filename(*r->pdb, schema);

    return path != NULL && strcmp(path, r->path) == 0;
}

const char *lock_schema_of(struct replicated *r)
{
    if (r->pdb == NULL || *r->pdb == NULL) {
        return NULL;
    }
    if (is_at(r, "main")) {
        return "main";
    }
#if SQLITE_VERSION_NUMBER >= 3039000
    if (sqlite3_libversion_number() >= 3039000) {
        const char *name;
        int i;

        for (i = 2; (name = sqlite3_db_name(*r->pdb, i)) != NULL; i++) {
            if (is_at(r, name)) {
                return name;
            }
        }
    }
#endif
    return NULL;
}

bool lock_retried_by_sqlite(struct replicated *r)
{
    const char *schema = lock_schema_of(r);

    return schema == NULL ||
           sqlite3_txn_state(*r->pdb, schema) == SQLITE_TXN_NONE;
}

/* In doubt is an attached database before SQLite 3.39, whose name cannot be had;
 * and a shared cache, where a transaction of any of its connections counts. */
bool lock_can_retry(struct replicated *r)
{
    return !r->shared && !r->program_reads && lock_schema_of(r) != NULL &&
           lock_retried_by_sqlite(r) && connection_can_retry();
}

bool lock_retry(struct replicated *r, int pause_ms)
{
    return lock_can_retry(r) && connection_retry(*r->pdb, pause_ms);
}

/* ---- The busy handler ---------------------------------------------------- */

/* The thread is using up a busy handler: its sleeps are skipped. */
static thread_local bool draining;

bool lock_skip_sleep(void)
{
    return draining;
}

bool lock_has_own_handler(struct replicated *r)
{
    return r->pdb != NULL && *r->pdb != NULL && lock_busy_timeout(r) == 0 && connection_waits(*r->pdb);
}

bool lock_call_busy_handler(struct replicated *r)
{
    int (*call)(void *) = NULL;

    if (r->busy == NULL || r->busy[0] == NULL) {
        return false;
    }
    if (r->busy == r->joined_busy && r->pdb == NULL) {
        return false;
    }
    if (r->busy == r->joined_busy) { /* several may share the cache */
        r->busy[1] = *r->pdb;
    }
    memcpy(&call, &r->busy[0], sizeof call);
    return call(r->busy[1]) != 0;
}

/* Our waiting is over: so is the busy handler's. It gives up after T, however
 * often that makes; the bound is for one that never does. */
static void use_up_busy_handler(struct replicated *r)
{
    long calls = 0;

    draining = true;
    while (calls < 1000 + r->timeout_ms && lock_call_busy_handler(r)) {
        calls++;
    }
    draining = false;
}

/* ---- Time ---------------------------------------------------------------- */

int lock_attempt_begin(struct replicated *r)
{
    int ms;

    if (r->retry_since != 0 && uptime_ms() - r->retry_since < RETRY_WITHIN_MS) {
        r->retry_since = 0;
        return SQLITE_OK;
    }
    r->retry_since = 0; /* SQLite gave up instead: this is another attempt */
    ms = lock_busy_timeout(r);
    if (ms < 0) {
        return SQLITE_INTERRUPT;
    }
    r->timeout_ms = ms;
    r->deadline = uptime_ms() + ms + (ms > 0); /* parts of a millisecond do not count */
    r->explained = false;
    return SQLITE_OK;
}

void lock_explain(struct replicated *r, int rc)
{
    if ((rc & 0xff) == SQLITE_BUSY && !r->explained) {
        replicated_error(r, 0, "the busy timeout (%d ms) expired while others were writing",
                         r->timeout_ms);
    }
}

/* The daemon does not know of refusals by the fence, nor whether a request for a free lock was the last. Waiting
 * under a shared grant leaves no explanation. */
void lock_name_holder(struct replicated *r, int rc, bool polls)
{
    struct wire_msg m = {.type = MSG_REFUSED, .refused.polls = polls}, answer;

    if (rc != SQLITE_BUSY || (r->explained && strstr(r->error, WIRE_LOCK_IS_HELD) == NULL)) {
        return;
    }
    snprintf(m.refused.db, sizeof m.refused.db, "%s", r->db);
    sqlite3_mutex_enter(r->mutex);
    rc = client_connect(&r->client, uptime_ms());
    client_listen(&r->client);
    if (rc == FLO_OK && client_send(&r->client, &m) == FLO_OK &&
        client_receive(&r->client, m.request, &answer, uptime_ms() + HOLDER_MS) == FLO_OK &&
        answer.type == MSG_RESULT && answer.result.code == FLO_BUSY) {
        replicated_error(r, 0, "busy: %s", answer.result.text);
    } else if (r->client.frames.fd < 0 && fence_client_writes(&r->fence)) {
        replicated_error(r, 0, "busy: " WIRE_LOCK_IS_HELD " (this node, process %u)", r->fence.baton->pid);
    }
    sqlite3_mutex_leave(r->mutex);
}

void lock_attempt_failed(struct replicated *r, int rc)
{
    lock_name_holder(r, rc, rc == SQLITE_BUSY && lock_has_own_handler(r) && lock_retried_by_sqlite(r));
    lock_explain(r, rc);
    if ((rc & 0xff) == SQLITE_BUSY) {
        if (r->timeout_ms > 0) {
            use_up_busy_handler(r);
        }
        atomic_fetch_add(&r->counters.busy, 1);
    }
}

/* ---- Error codes --------------------------------------------------------- */

int lock_sqlite_code(int flo)
{
    switch (flo) {
    case FLO_OK:
        return SQLITE_OK;
    case FLO_NOMEM:
        return SQLITE_NOMEM;
    case FLO_FULL:
        return SQLITE_FULL;
    case FLO_TOOBIG:
        return SQLITE_TOOBIG;
    case FLO_BUFFER_FULL:
        return FLOTILLA_SQLITE_BUFFER_FULL;
    case FLO_CORRUPT:
    case FLO_PROTOCOL:
    case FLO_VERSION:
    case FLO_INVALID:
    case FLO_IDENTITY:
        return SQLITE_IOERR_LOCK;
    case FLO_NOTFOUND: /* it was dropped */
    case FLO_FILES:
        return SQLITE_CANTOPEN;
    default:
        return SQLITE_BUSY; /* nothing was changed, retry is safe */
    }
}

bool lock_transient(int flo)
{
    return flo == FLO_BUSY || flo == FLO_IO || flo == FLO_LOST ||
           flo == FLO_NOTLEADER || flo == FLO_NOLEADER || flo == FLO_TIMEOUT ||
           flo == FLO_DESYNCED || flo == FLO_SHUTDOWN || flo == FLO_MISMATCH;
}
