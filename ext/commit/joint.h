/* A joint commit: one transaction over several replicated databases, decided by one entry of raft's log.
 *
 * SQLite commits the databases one after the other, and publishes each before it writes the next. So every part
 * but the last is only STAGED (transaction.h):
 *
 *   - its commit frame's header stays in memory, so that no recovery takes it as committed
 *   - the header that SQLite writes into the wal-index is taken out again, so that no reader sees it
 *
 * The last part's commit frame commits all (commit.c), and they are published. If that fails, SQLite gets the error
 * while it can still roll back every database.
 *
 * A database that is locked but unchanged has no commit frame. Only SQLite's pager knows that (pager.c). If it cannot
 * be asked, the staged parts may wait in vain. They then keep their locks when SQLite unlocks, and are committed at
 * SQLITE_FCNTL_COMMIT_PHASETWO. If that does not follow, SQLite has rolled back, and they are dropped with the
 * connection's next lock or unlock.
 *
 * Databases below different node directories are committed one by one. So are all while a member runs a release
 * without joint entries, and under seccomp, whose supervisor has a connection for each database.
 *
 * All functions run under the mutex of the connection that writes, and return SQLite codes. */
#ifndef FLOTILLA_EXT_JOINT_H
#define FLOTILLA_EXT_JOINT_H

struct replicated;

/* SQLite asks for the write lock. */
void joint_note_writer(struct replicated *r);

/* SQLite opens a super-journal, as it does to commit several local files. */
void joint_note_super_journal(void);

/* The commit frame's page is written. SQLITE_OK: the transaction is STAGED, or COMMITTED with all staged parts. */
int joint_commit_frame(struct replicated *r);

/* SQLite's barrier between the two copies of the wal-index's header. */
void joint_barrier(struct replicated *r);

/* SQLite has written the other copy by now: take that out, too. A connection without an index page of its own
 * (index.h) makes readers wait until then, which includes the commit of a local file that comes next. */
void joint_hide_header(void);

/* SQLite lets the write lock go. True: it stays, because the part is undecided. */
bool joint_keeps_lock(struct replicated *r);

/* SQLITE_FCNTL_COMMIT_PHASETWO of a staged part. */
int joint_phase_two(struct replicated *r);

/* The transaction has failed: drop all its staged parts. False: it had none. */
bool joint_drop(struct replicated *r);

#endif
