/* A session: the supervisor's connection to one database, for one process of the program.
 *
 * It is made when a call needs it, and ends when its process does, or has had no use for it for a
 * while. SQLite lets only one connection of a process have the write lock, so they can share it. */
#ifndef FLOTILLA_RUNNER_SESSION_H
#define FLOTILLA_RUNNER_SESSION_H

#include <pthread.h>
#include <sqlite3.h>
#include <stdio.h>

#include "ext/run.h"
#include "runner/call.h"

enum file_kind { FILE_OTHER, FILE_DB, FILE_WAL, FILE_SHM, FILE_JOURNAL, FILE_FENCE };

struct session
{
    /* Under the mutex of the list. */
    struct session *next;
    pid_t pid;
    int pidfd;
    char path[PATH_MAX]; /* of the database */
    _Atomic bool is_retired; /* no call finds it any more */
    unsigned n_users;
    int64_t used_at;

    ino_t inode;
    sqlite3 *db; /* NULL: the process has the extension itself */
    struct run_control ext;
    _Atomic bool wants_lock; /* before its next read */
    _Atomic int first_at;    /* the descriptor that is first_file for now; or -1 */

    pthread_mutex_t mutex; /* for the rest, and for db */
    bool has_lock, commit_is_next;
    bool has_waited; /* in vain, and has not had the lock since */
    int fence_at;    /* the process's descriptor of the fence; or -1 */
    uint64_t fence_serial;
    FILE *first_file; /* takes the place of an empty database for its first transaction */
    bool first_has_changed;
};

extern _Atomic int sessions_wanting_lock;

bool sessions_init(bool shows);

/* Which file is it, if it is of a database at all? The full path becomes that of its database. */
enum file_kind file_kind(char *path);

/* The caller's session of this database, or the one whose first_at is fd; or NULL. */
struct session *session_find(const struct call *c, const char *path, int fd);

/* Find it, or make it. opens: its process or its file may be another one by now. NULL, and
 * *answer is that to the call: it is not a database of a node, or cannot be used. */
struct session *session_get(struct call *c, const char *path, bool opens, int64_t *answer);

/* After these two. */
void session_put(struct session *s);

void session_enter(struct session *s, struct call *c);
void session_want_lock(struct session *s, bool wants);

/* The answer to a call that opens or deletes a file (names.c); to one on a descriptor (files.c). */
int64_t names_serve(struct call *c);
int64_t files_serve(struct call *c);

/* Before these: the answer to one that is a file operation (file_op_calls.c). */
int64_t file_op_serve(struct call *c, const char *command);

/* The caller gets the database's own file again. 0, or -errno. */
int files_end_first(struct session *s, const struct call *c);

#endif
