/* What the parts of the locking share:
 *
 *   lock.c           the cluster's write lock, and the fence
 *   lock_ahead.c     holding it before SQLite asks
 *   lock_attempt.c   how long an attempt may wait, and who does the waiting
 *   lock_files.c     whether the files that are open are the replica's
 *   lock_read.c      read locks, confirmed reads, the wal-index header
 *   lock_request.c   asking the daemon or the leader for it
 *   lock_reserve.c   the lock of a transaction that reads first
 *   statement.c      what the running statement is going to do */
#ifndef FLOTILLA_EXT_LOCK_IMPL_H
#define FLOTILLA_EXT_LOCK_IMPL_H

#include "ext/internal.h"

#define ANSWER_SLACK_MS 20    /* the leader's "not in time" is on its way */
#define RETRY_MAX_MS 50
#define BUSY_SLEEP_MS 100     /* SQLite's busy handler, at most at a time */
#define SLICE_MS 100          /* how often sqlite3_interrupt() is looked for */
#define GUESS_DETOUR_MS 250 /* for a guess: through another node, or after a restart of the WAL */
#define GUESS_LEAST_MS 50     /* that a guess waits */
#define BOUNCE_MS 1           /* before the retry: the WAL is started over meanwhile */

/* ---- lock.c ---- */

/* Is it known here already that the lock cannot be had in time? An SQLite code. */
int lock_refuse_at_once(struct replicated *r, bool has_read);

void lock_count_wait(struct replicated *r, int64_t since);

/* Have the lock within ms, if nobody is writing, for another process's SQLite (run.h). That finds
 * out by itself whether its snapshot is stale. An SQLite code. */
int lock_for_program(struct replicated *r, int ms);

/* Have the lock until r->deadline, for a connection without a snapshot. An SQLite code. */
int lock_wait_unread(struct replicated *r);

/* Nothing was written, or all is committed. For linger_ms the lock is kept for this connection. */
void lock_give_back(struct replicated *r, uint32_t linger_ms);

/* The first half of that: the daemon is not told. */
void lock_leave_fence(struct replicated *r);

/* r->fence is open, and this process's. FLO_OK; or as fence_open. */
int lock_fence_ready(struct replicated *r);
void lock_drop_fence(struct replicated *r);

/* The fence is free again, and the lock of no use any more. */
void lock_send_release(struct replicated *r, uint64_t grant, uint32_t linger);

/* ---- lock_ahead.c ---- */

/* A statement begins to read. True: it has got the write lock first. */
bool lock_ahead(struct replicated *r);

/* Before a page is read. An SQLite code: a transaction that acts as BEGIN IMMEDIATE must not read without the lock. */
int lock_ahead_read(struct replicated *r);

/* ---- lock_attempt.c ---- */

/* The name under which the connection knows this file, or NULL. */
const char *lock_schema_of(struct replicated *r);

/* Will SQLite ask its busy handler when we answer SQLITE_BUSY? It does only
 * while no transaction is open on this database. When in doubt, yes. */
bool lock_retried_by_sqlite(struct replicated *r);

/* Can SQLite be made to ask again, with a fresh snapshot, when we answer SQLITE_BUSY?
 * When in doubt, no: for what must not be left waiting for it. */
bool lock_can_retry(struct replicated *r);

/* Make it do so, after pause_ms. False: it will not. */
bool lock_retry(struct replicated *r, int pause_ms);

/* Does the application wait by a busy handler of its own? */
bool lock_has_own_handler(struct replicated *r);

/* Call the busy handler once, as SQLite would: true means try again. */
bool lock_call_busy_handler(struct replicated *r);

/* An attempt begins, or SQLite repeats one. SQLITE_OK: try until r->deadline. */
int lock_attempt_begin(struct replicated *r);

/* It ended with rc: if it is SQLITE_BUSY, and nobody has said why, say so. */
void lock_explain(struct replicated *r, int rc);

/* If others were in its way, tell the daemon, and learn who. polls: another attempt may follow. */
void lock_name_holder(struct replicated *r, int rc, bool polls);

/* It failed with rc, and nobody is to wait for it any more. */
void lock_attempt_failed(struct replicated *r, int rc);

/* These pass by themselves: worth asking again while there is time. */
bool lock_transient(int flo);

/* ---- lock_request.c ---- */

/* Ask until granted, r->deadline, or an error that will not pass. FLO_OK with the GRANT in *answer, or why not. */
int lock_request(struct replicated *r, struct wire_msg *answer, bool *interrupted);

/* A request ended with rc: is the daemon away, or does it send us away? */
bool lock_daemon_is_away(const struct replicated *r, int rc);

/* ---- lock_reserve.c ---- */

/* The transaction begins to read, and may write: have the lock kept for it. False: it goes on
 * without. */
bool lock_reserve(struct replicated *r);

/* Queue for the lock, and let it linger with the daemon. False: not in time. */
bool lock_guess(struct replicated *r, int patience_ms, int linger_ms);

/* The transaction wants to write. Returns its kind, or 0. */
uint32_t lock_learn(struct replicated *r);

/* The connection has the lock, on this thread. */
void lock_note_held(struct replicated *r, int64_t until);

/* Must the busy handler do the waiting? An interpreter may let the thread that has the lock run only then. */
bool lock_must_yield(struct replicated *r);

/* ---- lock_files.c ---- */

/* SQLITE_CANTOPEN: they are not those that others have any more. Costs a stat(). */
int lock_check_files(struct replicated *r);

/* With the fence: the same if they are not those that this grant is for. */
int lock_check_granted_files(struct replicated *r, uint64_t grant);

/* ---- lock_read.c ---- */

/* A read transaction begins. If it has to, it waits until all that is committed anywhere is applied here. */
int lock_confirm_read(struct replicated *r);

/* Wait until all that is committed anywhere is applied here. ms 0: for the default time. FLO_* */
int lock_sync(struct replicated *r, int ms);

/* The same. by_lease: the node's read lease will do. why gets the cause of a failure, if one is known. */
int lock_confirm_within(struct replicated *r, bool by_lease, int ms, wire_str why);

/* After lock_sync: is the connection's next read certain to see all that? */
bool lock_sees_all(struct replicated *r);

/* Is what SQLite has read not the newest that it may write on? */
bool lock_snapshot_is_stale(const struct replicated *r);

/* ---- statement.c ---- */

/* One of the statements that run, or NULL. */
sqlite3_stmt *statement_running(sqlite3 *db);

/* A read begins. Returns its statement if that follows a plain BEGIN, and this mode applies; else NULL. */
sqlite3_stmt *statement_after_begin(struct replicated *r, enum reserve_mode mode);

/* Does the one running statement read one of our tables, and nothing else? */
bool statement_reads_ours_only(sqlite3 *db);

/* Is it a CREATE … IF NOT EXISTS or a DROP … IF EXISTS that has found nothing to do? Without a listing,
 * any such statement may have. */
enum skipped_ddl { SKIPS_NOTHING, SKIPS_CREATE, SKIPS_DROP };
enum skipped_ddl statement_skips_ddl(sqlite3 *db, bool may_list);

/* True while one of these prepares its EXPLAIN. Should that want the schema, it must not begin a read
 * inside the one that SQLite is beginning. */
bool statement_is_being_listed(void);

#endif
