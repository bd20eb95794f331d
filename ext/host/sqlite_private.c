/* What SQLite keeps private in a connection: its busy timeout and handler, its hooks, whether it was interrupted,
 * and its counts of changes. Each field is used only if its place has been proved.
 *
 * Where these are differs from build to build, and is found out at loading: SQLite's own functions set values on a
 * scratch connection, which are looked for in its memory. An offset counts only if it follows a second change.
 * vdbe.c and pager.c do the same for a statement and a file. These are all the fields:
 *
 * - Busy timeout and handler (read; the handler is replaced for one call): to wait in the cluster's queue, and to
 *   retry with a fresh snapshot. Without it: SQLite's handler polls for the lock, and there is no group commit. A
 *   connection that was open before the loading gets no default timeout.
 * - Interrupt flag (read): to end a wait at sqlite3_interrupt(). Without it: the wait runs to its timeout.
 * - Wal_autocheckpoint (read): to tell automatic checkpoints from the application's. Without it: SQLite's default is
 *   assumed.
 * - Hooks; a statement's program (read): to keep the application's code out of group commit, to tell writes from
 *   reads, and an INSERT that looks nothing up. Without it: no group commit or pipelining, and every write counts as
 *   a read.
 * - A statement's result and message (written): to withdraw an error or a ROLLBACK's success that rests on lost
 *   rows, or a local file's error behind a commit; to say why a read was refused. Without it: as without the hooks.
 *   The local file's error stays, and only flotilla_client says why.
 * - Counts of changes (written): to restore changes() before a rerun. Without it: a lost statement fails with
 *   SQLITE_BUSY_SNAPSHOT.
 * - A statement's read-only flag (written, on a statement of the extension's): so that an interrupt does not end a
 *   transaction under flotilla_reserve=always. Without it: a transaction that has not written keeps the lock until
 *   its last cursor is closed.
 * - Whether a transaction has changed a file (read): to know the last part of a joint commit. Without it: the parts
 *   are committed in SQLite's second phase, when a local file may have committed already. With two local files,
 *   COMMIT fails.
 * - The function by which the pager gets a page (replaced while transactions before this one are pending): to see
 *   cached pages too, so that transactions that overlap read only what is committed. Without it: they take turns. So
 *   they do in a build without mmap_size, which the proof needs.
 * - A file's locking mode (written): to undo locking_mode=EXCLUSIVE. Without it: statements in that mode fail with
 *   SQLITE_BUSY.
 *
 * The read-only flag is left alone under SQLITE_DEBUG. */
#include "ext/internal.h"

#include <pthread.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include "lib/replica/replica.h"
#include "ext/host/vdbe.h"

#define PREUPDATE_WORDS 7 /* between the update hook and the WAL hook, if the preupdate hook is among them */

/* SQLite's struct BusyHandler. */
struct busy_handler
{
    int (*call)(void *arg, int count);
    void *arg;
    int count; /* of calls for this lock; -1: it gave up */
};

/* In a sqlite3 object; 0: not known. */
static size_t timeout_at, handler_at, interrupted_at, autocheckpoint_at, changes_at, hooks_at, hooks_end;

static int ask(sqlite3 *db, const char *sql, int if_refused)
{
    sqlite3_stmt *stmt = NULL;
    int value = if_refused;

    if (sqlite3_prepare_v2(db, sql, -1, &stmt, NULL) == SQLITE_OK && sqlite3_step(stmt) == SQLITE_ROW) {
        value = sqlite3_column_int(stmt, 0);
    }
    sqlite3_finalize(stmt);
    return value;
}

static bool are_null(sqlite3 *db, size_t at, size_t end)
{
    while (at < end && *(void **)(void *)((char *)db + at) == NULL) {
        at += sizeof(void *);
    }
    return at == end;
}

/* ---- Finding out --------------------------------------------------------------------- */

static int marked_handler(void *arg, int count)
{
    (void)arg;
    (void)count;
    return 0;
}

/* Where the object has these bytes; or 0. */
static size_t find(sqlite3 *db, const void *bytes, size_t n)
{
    const char *at = memmem(db, (size_t)sqlite3_msize(db), bytes, n);

    return at != NULL ? (size_t)(at - (const char *)db) : 0;
}

static size_t find_timeout(sqlite3 *db, int ms)
{
    sqlite3_busy_timeout(db, ms);
    return find(db, &ms, sizeof ms);
}

/* SQLite keeps the number in place of a pointer: the argument of its WAL hook. */
static size_t find_autocheckpoint(sqlite3 *db, int frames)
{
    const uintptr_t marked = (uintptr_t)frames;

    sqlite3_wal_autocheckpoint(db, frames);
    return find(db, &marked, sizeof marked);
}

/* The two counters lie side by side. */
static size_t find_changes(sqlite3 *db, int n)
{
    const char *sql = n % 2 == 0 ? "INSERT INTO t(v) VALUES (1), (2), (3); DELETE FROM t WHERE v < 3"
                                 : "INSERT INTO t(v) VALUES (4), (5), (6)";
    int rc = sqlite3_exec(db, sql, NULL, NULL, NULL);
    const sqlite3_int64 marked[] = {sqlite3_changes64(db), sqlite3_total_changes64(db)};

    return rc == SQLITE_OK ? find(db, marked, sizeof marked) : 0;
}

static size_t find_twice(sqlite3 *db, size_t (*find_one)(sqlite3 *db, int value))
{
    size_t at = find_one(db, 1234568);

    return find_one(db, 7654321) == at ? at : 0;
}

/* Setting a handler resets its count. */
static size_t find_handler(sqlite3 *db)
{
    const struct busy_handler marked = {marked_handler, &handler_at, 0};
    struct busy_handler *h;
    size_t at;
    bool holds;

    sqlite3_busy_handler(db, marked.call, marked.arg);
    at = find(db, &marked, offsetof(struct busy_handler, count) + sizeof marked.count);
    if (at == 0) {
        return 0;
    }
    h = (void *)((char *)db + at);
    h->count = 1;
    sqlite3_busy_handler(db, NULL, NULL);
    holds = h->call == NULL && h->count == 0;
    h->count = 0;
    return holds ? at : 0;
}

/* The int that the call sets, and the next statement clears. */
static size_t find_interrupted(sqlite3 *db)
{
    const int *now = (const void *)db;
    size_t n = (size_t)sqlite3_msize(db) / sizeof *now, i = 1;
    int *was = sqlite3_malloc64(n * sizeof *now);

    if (was == NULL) {
        return 0;
    }
    memcpy(was, now, n * sizeof *now);
    sqlite3_interrupt(db);
    while (i < n && !(was[i] == 0 && now[i] == 1)) {
        i++;
    }
    sqlite3_free(was);
    return ask(db, "SELECT 1", 0) == 1 && i < n && now[i] == 0 ? i * sizeof *now : 0;
}

/* All hooks lie between the commit hook's argument and the WAL hook, where nothing else is set while a statement
 * runs. An extension cannot set the preupdate hook, so only its room there can be shown. */
static void find_hooks(sqlite3 *db)
{
    void (*const marked)(void) = (void (*)(void))marked_handler; /* never called */
    size_t commit, rollback, update, end = autocheckpoint_at - sizeof(void *);
    bool has_preupdate = ask(db, "SELECT sqlite_compileoption_used('ENABLE_PREUPDATE_HOOK')", 1);

    sqlite3_commit_hook(db, (int (*)(void *))marked, NULL);
    commit = find(db, &marked, sizeof marked);
    sqlite3_commit_hook(db, NULL, NULL);
    sqlite3_rollback_hook(db, (void (*)(void *))marked, NULL);
    rollback = find(db, &marked, sizeof marked);
    sqlite3_rollback_hook(db, NULL, NULL);
    sqlite3_update_hook(db, (void (*)(void *, int, const char *, const char *, sqlite3_int64))marked, NULL);
    update = find(db, &marked, sizeof marked);
    sqlite3_update_hook(db, NULL, NULL);
    if (autocheckpoint_at != 0 && commit != 0 && commit < rollback && rollback < update &&
        update + (has_preupdate ? PREUPDATE_WORDS : 0) * sizeof(void *) < end && are_null(db, commit, end)) {
        hooks_end = end;
        hooks_at = commit;
    }
}

/* Without lookaside memory, sqlite3_msize() knows the size of a statement too. */
static void learn(void)
{
    sqlite3 *db = NULL;
    bool is_all = pager_learn();

    if (sqlite3_open_v2(":memory:", &db, SQLITE_OPEN_READWRITE, REPLICA_VFS) == SQLITE_OK &&
        sqlite3_db_config(db, SQLITE_DBCONFIG_LOOKASIDE, NULL, 0, 0) == SQLITE_OK &&
        sqlite3_exec(db, VDBE_SCRATCH_TABLE, NULL, NULL, NULL) == SQLITE_OK) {
        handler_at = find_handler(db);
        timeout_at = handler_at != 0 ? find_twice(db, find_timeout) : 0; /* lock_attempt.c needs both */
        autocheckpoint_at = find_twice(db, find_autocheckpoint);
        changes_at = find_twice(db, find_changes);
        interrupted_at = find_interrupted(db);
        find_hooks(db);
        is_all = pager_learn_state(db) && is_all;
        is_all = pager_learn_getter(db) && is_all;
        is_all = vdbe_learn(db, ask(db, "SELECT sqlite_compileoption_used('DEBUG')", 0)) && is_all;
    }
    sqlite3_close(db);
    if (!is_all || !timeout_at || !changes_at || !interrupted_at || !hooks_at) {
        sqlite3_log(SQLITE_WARNING, "flotilla: this SQLite's private memory is not as expected, so writes may "
                                    "be slower: use another build of SQLite, or a newer Flotilla");
    }
}

void connection_learn(void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    static thread_local bool is_learning; /* an application may load us for each connection */

    if (!is_learning) {
        is_learning = true;
        pthread_once(&once, learn);
        is_learning = false;
    }
}

/* ---- Asking --------------------------------------------------------------------------- */

bool connection_has_hooks(sqlite3 *db)
{
    return hooks_at == 0 || !are_null(db, hooks_at, hooks_end);
}

/* PRAGMA busy_timeout is no substitute: any statement resets the busy handler's count, which then never ends. */
int connection_busy_timeout(sqlite3 *db)
{
    return timeout_at != 0 ? *(const int *)(const void *)((const char *)db + timeout_at) : 0;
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

bool connection_set_changes(sqlite3 *db, sqlite3_int64 changes, sqlite3_int64 total)
{
    const sqlite3_int64 counters[] = {changes, total};

    if (changes_at != 0) {
        memcpy((char *)db + changes_at, counters, sizeof counters);
    }
    return changes_at != 0;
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
        sleep_ms(a->pause_ms);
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
