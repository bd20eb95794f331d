/* What a connection does not tell: its busy timeout, whether it was interrupted, and its
 * busy handler if it was opened before the extension was loaded. Nor can its counts of changes be set.
 *
 * SQLite tells the timeout by PRAGMA busy_timeout alone, and a statement of ours would
 * be seen by the application's trace and authorizer, which may refuse it, and have
 * SQLite count the calls of its busy handler from 0 again. So all are found where
 * SQLite keeps them in its sqlite3 object. Where that is differs from build to build, and
 * is found out at loading: values are set by SQLite's own functions on a connection made
 * for it, and looked for in its memory.
 *
 * Not found, which neither 3.40 nor 3.53 has shown: the PRAGMA is used,
 * SQLite's own busy handler waits once more, and a lost statement is not rerun. */
#include "ext/internal.h"

#include <stdlib.h>
#include <string.h>

#include "core/replica.h"

/* SQLite's struct BusyHandler. */
struct busy_handler
{
    int (*call)(void *arg, int count);
    void *arg;
    int count; /* of calls for this lock; -1: it gave up */
};

/* In a sqlite3 object; 0: not known. */
static size_t timeout_at, handler_at, interrupted_at, autocheckpoint_at;

/* ---- Finding out --------------------------------------------------------------------- */

static int marked_handler(void *arg, int count)
{
    (void)arg;
    (void)count;
    return 0;
}

static bool is_handler(const void *p)
{
    struct busy_handler h;

    memcpy(&h, p, sizeof h);
    return h.call == marked_handler && h.arg == &handler_at && h.count == 0;
}

static bool holds_int(const void *p, int value)
{
    return memcmp(p, &value, sizeof value) == 0;
}

/* Where the object has the one value after the first call, and the other after the
 * second. */
static size_t find_timeout(sqlite3 *db, size_t size)
{
    enum { ONE = 1234567, OTHER = 7654321 };
    const char *object = (const char *)db;
    size_t at;

    for (at = sizeof(int); at + sizeof(int) <= size; at += sizeof(int)) {
        sqlite3_busy_timeout(db, ONE);
        if (holds_int(object + at, ONE)) {
            sqlite3_busy_timeout(db, OTHER);
            if (holds_int(object + at, OTHER)) {
                return at;
            }
        }
    }
    return 0;
}

static size_t find_handler(sqlite3 *db, size_t size)
{
    const char *object = (const char *)db;
    size_t at;

    sqlite3_busy_handler(db, marked_handler, &handler_at);
    for (at = sizeof(void *); at + sizeof(struct busy_handler) <= size;
         at += sizeof(void *)) {
        if (is_handler(object + at)) {
            return at;
        }
    }
    return 0;
}

/* SQLite keeps the number in place of a pointer: the argument of its WAL hook. */
static size_t find_autocheckpoint(sqlite3 *db, size_t size)
{
    const uintptr_t marked = 2345671;

    sqlite3_wal_autocheckpoint(db, (int)marked);
    for (size_t at = sizeof marked; at + sizeof marked <= size; at += sizeof marked) {
        if (memcmp((const char *)db + at, &marked, sizeof marked) == 0) {
            return at;
        }
    }
    return 0;
}

/* The one int that the call changes. */
static size_t find_interrupted(sqlite3 *db, size_t size)
{
    const char *object = (const char *)db;
    char *was = sqlite3_malloc64(size);
    size_t at = sizeof(int);

    if (was == NULL) {
        return 0;
    }
    memcpy(was, object, size);
    sqlite3_interrupt(db);
    while (at + sizeof(int) <= size &&
           !(holds_int(was + at, 0) && holds_int(object + at, 1))) {
        at += sizeof(int);
    }
    sqlite3_free(was);
    return at + sizeof(int) <= size ? at : 0;
}

void connection_learn(void)
{
    static _Thread_local bool learning; /* an application may load us for each connection */
    sqlite3 *db = NULL;

    if (timeout_at != 0 || learning) {
        return;
    }
    learning = true;
    if (sqlite3_open_v2(":memory:", &db, SQLITE_OPEN_READWRITE, REPLICA_VFS) ==
        SQLITE_OK) {
        size_t size = (size_t)sqlite3_msize(db);
        handler_at = find_handler(db, size);
        autocheckpoint_at = find_autocheckpoint(db, size);
        interrupted_at = find_interrupted(db, size);
        timeout_at = find_timeout(db, size);
    }
    sqlite3_close(db);
    learning = false;
}

/* ---- Asking --------------------------------------------------------------------------- */

static int ask_by_pragma(sqlite3 *db)
{
    sqlite3_stmt *stmt = NULL;
    int ms = 0;

    if (sqlite3_prepare_v2(db, "PRAGMA busy_timeout", -1, &stmt, NULL) ==
            SQLITE_OK && sqlite3_step(stmt) == SQLITE_ROW) {
        ms = sqlite3_column_int(stmt, 0);
    }
    sqlite3_finalize(stmt);
    return ms;
}

int connection_busy_timeout(sqlite3 *db)
{
    int ms;

    if (timeout_at == 0) {
        return ask_by_pragma(db);
    }
    memcpy(&ms, (const char *)db + timeout_at, sizeof ms);
    return ms;
}

/* The argument of an application's own hook is null, or an address far above any count. */
bool connection_checkpoints_at(sqlite3 *db, uint32_t frames)
{
    uintptr_t least = RUN_AUTOCHECKPOINT;

    if (autocheckpoint_at != 0 && db != NULL) {
        memcpy(&least, (const char *)db + autocheckpoint_at, sizeof least);
    }
    return least > 0 && frames >= least;
}

/* The two counters lie side by side. Finding them takes statements, so it waits until they are needed. */
static size_t find_changes(void)
{
    static const char sql[] = "CREATE TABLE t(v); INSERT INTO t VALUES (0), (0), (0), (0), (0), (0), (0);"
                              "INSERT INTO t SELECT 0 FROM t, t, t";
    sqlite3 *db = NULL;
    size_t found = 0;

    if (sqlite3_open_v2(":memory:", &db, SQLITE_OPEN_READWRITE, REPLICA_VFS) == SQLITE_OK &&
        sqlite3_exec(db, sql, NULL, NULL, NULL) == SQLITE_OK) {
        const sqlite3_int64 marked[] = {sqlite3_changes64(db), sqlite3_total_changes64(db)};
        const char *at = memmem(db, (size_t)sqlite3_msize(db), marked, sizeof marked);

        found = at != NULL ? (size_t)(at - (const char *)db) : 0;
    }
    sqlite3_close(db);
    return found;
}

bool connection_set_changes(sqlite3 *db, sqlite3_int64 changes, sqlite3_int64 total)
{
    static atomic_size_t changes_at;
    const sqlite3_int64 counters[] = {changes, total};
    size_t at = changes_at != 0 ? changes_at : find_changes();

    if (at != 0) {
        changes_at = at;
        memcpy((char *)db + at, counters, sizeof counters);
    }
    return at != 0;
}

/* Another thread sets it. */
bool connection_interrupted(sqlite3 *db)
{
    const int *flag = (const void *)((const char *)db + interrupted_at);

    return interrupted_at != 0 && __atomic_load_n(flag, __ATOMIC_RELAXED) != 0;
}

/* As SQLite's own sqlite3InvokeBusyHandler(). */
static int call_handler(void *db)
{
    struct busy_handler *h = (void *)((char *)db + handler_at);
    int again;

    if (h->call == NULL || h->count < 0) {
        return 0;
    }
    again = h->call(h->arg, h->count);
    h->count = again ? h->count + 1 : -1;
    return again;
}

bool connection_busy_handler(sqlite3 *db, void *busy[2])
{
    int (*call)(void *) = call_handler;

    if (handler_at == 0) {
        return false;
    }
    memcpy(&busy[0], &call, sizeof call);
    busy[1] = db;
    return true;
}

/* ---- Having it ask again ---------------------------------------------------------------- */

/* Takes the place of the connection's busy handler for one call. */
struct again
{
    struct busy_handler replaced;
    sqlite3 *db;
    int pause_ms;
};

static int ask_again(void *arg, int count)
{
    struct again *a = arg;
    struct busy_handler *h = (void *)((char *)a->db + handler_at);

    (void)count;
    *h = a->replaced;
    h->count--; /* SQLite counts this call */
    if (a->pause_ms > 0) {
        client_sleep(a->pause_ms);
    }
    free(a);
    return 1;
}

bool connection_can_retry(void)
{
    return handler_at != 0;
}

bool connection_retry(sqlite3 *db, int pause_ms)
{
    struct busy_handler *h = (void *)((char *)db + handler_at);
    struct again *a = handler_at != 0 ? malloc(sizeof *a) : NULL;

    if (a == NULL) {
        return false;
    }
    *a = (struct again){.replaced = *h, .db = db, .pause_ms = pause_ms};
    *h = (struct busy_handler){.call = ask_again, .arg = a};
    return true;
}

bool connection_waits(sqlite3 *db)
{
    const struct busy_handler *h = (const void *)((const char *)db + handler_at);

    return handler_at == 0 || h->call != NULL;
}
