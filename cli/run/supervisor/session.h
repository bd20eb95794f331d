/* A session: the supervisor's connection to one database, for one process of the program.
 *
 * It is made when a call needs it, and ends when its process does, or has had no use for it for a
 * while. Only one connection at a time has the write lock, so those of a process can share it. */
#ifndef FLOTILLA_RUNNER_SESSION_H
#define FLOTILLA_RUNNER_SESSION_H

#include <pthread.h>
#include <sqlite3.h>
#include <stdio.h>

#include "ext/run/run.h"
#include "cli/run/supervisor/checkpoint.h"
#include "cli/run/supervisor/first.h"

enum file_kind { FILE_OTHER, FILE_DB, FILE_WAL, FILE_SHM, FILE_JOURNAL, FILE_FENCE };

#define READ_TURNS 61

/* A thread whose read lock was refused, and which will ask again; see read_turns.h. */
struct read_turn
{
    uint32_t thread;
    int64_t until;
    bool is_confirmed, has_old_header;
};

struct session
{
    /* Under the mutex of the list. */
    struct session *next;
    pid_t pid;
    int pidfd;
    char path[PATH_MAX]; /* of the database */
    _Atomic bool is_retired; /* no call finds it any more */
    unsigned n_users;
    int64_t used_at, looked_at;
    _Atomic int64_t lapses_at; /* of a lock that is kept without the daemon; 0: none */

    int file;    /* O_PATH: keeps its inode number from being given to a new database */
    sqlite3 *db; /* NULL: the process has the extension itself */
    struct run_control ext;
    _Atomic bool is_guarded; /* by preload.c, or handlers_guard() has done what it can */
    _Atomic uint32_t committer; /* the thread whose COMMIT has succeeded here, and not yet ended; or 0 */
    _Atomic bool wants_lock; /* before its next read */

    /* Descriptors of the process; or -1. */
    _Atomic int first_at, journal_at; /* the temporary files of the first transaction */
    _Atomic int lock_at;              /* the -shm that has the write lock */
    _Atomic int fence_at;
    _Atomic int read_at;    /* the -shm of its last read */
    _Atomic int refused_at; /* was refused the exclusive lock, and has not unlocked since */

    pthread_mutex_t mutex; /* for the rest, and for db */
    bool was_empty; /* the file, when the process opened it or last began to read */
    uint32_t locker; /* the thread that took the write lock */
    bool commit_is_next;
    int64_t last_write_at; /* in the WAL */
    bool has_waited; /* in vain, and has not had the lock since */
    int64_t unconfirmed_at; /* when a read last waited in vain; 0: one has been confirmed since */
    struct read_turn turns[READ_TURNS]; /* by the thread's number */
    _Atomic bool has_passed;            /* a read, by the node's lease */
    int write_error; /* of this transaction */
    uint64_t fence_serial;
    struct first first;
    struct program_checkpoint checkpoint;
};

extern _Atomic int sessions_wanting_lock;

bool sessions_init(bool shows);

/* Which file is it, if it is of a database at all? The full path becomes that of its database. */
enum file_kind file_kind(char *path);

/* The caller's session of this database, or the one in whose transaction fd takes part; or NULL. */
struct session *session_find(const struct call *c, const char *path, int fd);

/* Find it, or make it. opens: its process or its file may be another one by now. NULL, and
 * *answer is that to the call: it is not a database of a node, or cannot be used. */
struct session *session_get(struct call *c, const char *path, bool opens, int64_t *answer);

/* After these two. */
void session_put(struct session *s);

void session_enter(struct session *s, struct call *c);
void session_want_lock(struct session *s, bool wants);

/* Have the write lock kept for the transaction that is about to read. */
void session_reserve(struct session *s, struct call *c);

/* Bring the replica up to date. False: the program is to hear "busy". */
bool session_confirm(struct session *s, struct call *c, bool *has_moved);

/* Take the cluster's write lock. False: the program is to hear "busy". */
bool session_lock(struct session *s, struct call *c);

/* Report why a write failed with this code of SQLite's. Returns the answer to the call. */
int session_failure(const struct session *s, int rc);

/* The caller's SQLite would report an error for a write that may be committed. Returns the answer. */
int session_kill(const struct call *c);

/* Returns the answer to a write or sync, but kills the caller if that is an error and its COMMIT has
 * succeeded in a database other than that of s, which may be NULL. */
int64_t session_answer(const struct session *s, const struct call *c, int64_t answer);

/* The caller has just been given fd, so it has closed the file that had this number before. */
void sessions_forget(const struct call *c, int fd);

/* The program has ended: give the advice that is still pending. */
void sessions_advise(void);

/* The answer to a call that names a file, or to ftruncate() (paths.c); to any other on a descriptor
 * (files.c). command: as for file_op_run(). */
int64_t paths_serve(struct call *c, const char *command);
int64_t files_serve(struct call *c);

/* Is it a call that the filter may stop, and that no signal interrupts otherwise? Programs do interrupt
 * the wait for a pipe, a terminal or a lock. */
bool paths_is_uninterruptible(const struct call *c);

/* The answer to one that opens this full path read-write, or deletes it, as SQLite may (names.c). */
struct open_how;
int64_t names_open(struct call *c, const char *file, const struct open_how *how);
int64_t names_delete(struct call *c, char *file);

/* Where replication is required: true, after a complaint, if SQLite opens a database outside a node's directory.
 * file has PATH_MAX bytes, and is resolved. */
bool names_refuses(char *file, const struct open_how *how);

/* Does the node have this file in its care? Or is it at least SQLite's? */
bool names_is_replica(const char *path);
bool names_is_database(const char *path);

#endif
