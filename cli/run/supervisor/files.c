/* The program locks or writes a file that names.c has opened for it.
 *
 *   -shm   write lock    the cluster's. SQLite holds a mutex meanwhile that the process's readers
 *                        want, so another writer is not waited for: the program hears "busy"
 *          read lock     the kernel's, once the read is fresh. After "busy", the next one first queues for
 *                        the write lock, so that the next attempt has the newest snapshot and succeeds
 *          others        those of a checkpoint (checkpoint.c); else busy
 *   -wal   write         done by the extension. The last one of a transaction is its commit
 *          sync          nothing: raft's log is the durable copy
 *   .db    write locks   busy, unless it is empty. Then the first transaction begins (first.c)
 *
 * The descriptors of a database and its WAL are read-only, so the kernel refuses every write that
 * is not served here. A signal can make the kernel repeat a call that was already answered, so
 * serving a call twice must do no harm. It can also keep a call from arriving (handlers.h). */
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "lib/base/buf.h"
#include "lib/format/wal.h"
#include "cli/run/supervisor/advice.h"
#include "cli/run/supervisor/handlers.h"
#include "cli/run/supervisor/origin.h"
#include "cli/run/read_pass.h"
#include "cli/run/supervisor/read_turns.h"
#include "cli/run/supervisor/session.h"

static bool is_empty(const char *path)
{
    struct stat st;

    return stat(path, &st) == 0 && st.st_size == 0;
}

static bool is_read_mark(const struct request *q)
{
    return q->op == OP_LOCK && q->lock.l_start >= SHM_READ_FIRST &&
           q->lock.l_start <= SHM_IN_USE && q->lock.l_len == 1 &&
           !SHM_IS_BACKFILL(&q->lock);
}

static bool is_db_lock(const struct request *q)
{
    return q->op == OP_LOCK && q->lock.l_type != F_UNLCK && q->lock.l_start >= DB_PENDING &&
           q->lock.l_start <= DB_SHARED;
}

/* ---- -shm and -wal ------------------------------------------------------------------------- */

/* The process gets the fence's descriptor, too. Should the supervisor die, the fence stays locked
 * until SIGKILL has stopped the process from publishing. The program never closes it, so it takes
 * the place of an earlier one. */
static int give_fence(struct session *s, const struct call *c)
{
    uint64_t serial;
    int fence = s->ext.methods->fence(s->ext.r, &serial);

    if (s->fence_at < 0 || serial != s->fence_serial) {
        int at = call_find_beside(c, s->path, "-fence");

        if (at < 0) {
            at = call_find_beside(c, s->path, "-fence" DELETED);
        }
        at = call_give(c, fence, at >= 0 ? at : AT_RANGE);
        sessions_forget(c, at);
        s->fence_at = at;
        s->fence_serial = serial;
    }
    return s->fence_at < 0 ? s->fence_at : 0;
}

static void unlock_wal(struct session *s)
{
    s->lock_at = -1;
    s->committer = 0;
    session_want_lock(s, s->ext.methods->unlock(s->ext.r));
}

static int lock_wal(struct session *s, struct call *c, int fd)
{
    int rc;

    if (s->lock_at == fd) { /* the call is repeated, or the last transaction's unlock was interrupted */
        unlock_wal(s);
    }
    if (s->lock_at >= 0 || s->first.is_reserved) {
        return -EAGAIN;
    }
    if (origin_is_replaced(c, fd, s->path)) {
        return -ESTALE;
    }
    call_may_wait(c);
    if (first_end(s, c) != 0 || s->ext.methods->open(s->ext.r) != SQLITE_OK || !session_lock(s, c)) {
        return -EAGAIN;
    }
    rc = give_fence(s, c);
    if (rc != 0) {
        (void)s->ext.methods->unlock(s->ext.r);
        return rc;
    }
    s->lock_at = fd;
    s->locker = c->n.pid;
    s->commit_is_next = false;
    s->last_write_at = 0;
    s->write_error = 0;
    return 0;
}

static int64_t lock_shm(struct session *s, struct call *c, const struct request *q)
{
    const struct flock *l = &q->lock;

    if (is_read_mark(q)) {
        session_want_lock(s, false);
        session_reserve(s, c);
        return GO_ON;
    }
    if (l->l_type == F_WRLCK) {
        return l->l_start == SHM_WRITE ? lock_wal(s, c, q->fd) : -EAGAIN;
    }
    if (s->lock_at == q->fd && (l->l_start == SHM_WRITE || request_unlocks_all(q))) {
        unlock_wal(s);
    }
    return GO_ON;
}

/* A commit frame ends with its page, or since SQLite 3.55 with its header. */
static bool may_commit(const struct session *s, const struct request *q)
{
    return s->commit_is_next || (q->op == OP_WRITE && q->n == WAL_FRAME_HEADER &&
                                 s->last_write_at == q->at + WAL_FRAME_HEADER && load_u32_be(q->data + 4) != 0);
}

/* Were the last write of a refused commit to succeed the second time, SQLite would publish it. */
static int64_t write_wal(struct session *s, struct call *c, const struct request *q)
{
    bool is_page = (q->n & (q->n - 1)) == 0, is_header = q->n == WAL_FRAME_HEADER;
    int rc;

    if (s->lock_at < 0) {
        advise(s->path, s->first.is_reserved ? ADVICE_EXCLUSIVE : ADVICE_NO_LOCK);
        return -EIO;
    }
    if (s->write_error != 0) {
        return s->write_error;
    }
    if (may_commit(s, q) || q->at == 0 || !(is_page || is_header)) {
        call_may_wait(c);
    }
    s->commit_is_next = is_header ? load_u32_be(q->data + 4) != 0 : !is_page;
    s->last_write_at = q->at;
    rc = s->ext.methods->write(s->ext.r, q->data, (int)q->n, q->at);
    if (rc != SQLITE_OK) {
        s->write_error = session_failure(s, rc);
        return s->write_error;
    }
    s->committer = s->ext.methods->has_committed(s->ext.r) ? c->n.pid : 0;
    return (int64_t)q->n;
}

static int64_t serve_wal(struct session *s, struct call *c, const struct request *q)
{
    switch (q->op) {
    case OP_WRITE:
        return write_wal(s, c, q);
    case OP_SYNC:
        return 0;
    case OP_TRUNCATE: /* journal_size_limit: the daemon keeps the WAL short */
        return s->lock_at >= 0 ? 0 : -EPERM;
    default:
        return GO_ON;
    }
}

/* ---- .db ----------------------------------------------------------------------------------- */

/* SQLite asks for the exclusive lock to change its mode, but also whenever it closes the database.
 * Only a close is followed by an unlock, so the advice waits for that (session.c). */
static int refuse_exclusive(struct session *s, struct call *c, int fd)
{
    int n_connections = call_count_connections(c, s->path);

    if (n_connections > 1) { /* only the last one unlocks */
        return -EAGAIN;
    }
    if (n_connections == 0) {
        advise(s->path, ADVICE_EXCLUSIVE);
    } else if (s->refused_at == fd) {
        advise(s->path, ADVICE_STAYS_WAL);
    }
    s->refused_at = fd;
    return -EAGAIN;
}

/* A reader's lock on an empty file would be in the way when the daemon writes to it. So would one on
 * a file that was filled since, until that is adopted. */
static int64_t lock_db_to_read(struct session *s, struct call *c, const struct request *q)
{
    bool was_empty = s->was_empty;

    if (q->lock.l_start == DB_SHARED && !s->first.is_reserved && is_empty(s->path)) {
        read_pass_forget(q->fd); /* its number may have been another database's */
        if (read_pass_of((pid_t)c->n.pid, q->fd) != READ_PASSES && !session_confirm(s, c, &(bool){})) {
            return -EAGAIN;
        }
    }
    s->was_empty = is_empty(s->path);
    if (was_empty && !s->was_empty) {
        call_may_wait(c);
        (void)s->ext.methods->open(s->ext.r);
    }
    return s->was_empty ? 0 : GO_ON;
}

static int64_t lock_db(struct session *s, struct call *c, const struct request *q)
{
    if (request_unlocks_all(q)) {
        s->refused_at = -1;
        /* A process's last reader unlocks for all of its connections. */
        return !q->is_ofd && !s->first.is_reserved && first_end(s, c) != 0 ? -EIO : GO_ON;
    }
    if (request_unlocks(q)) {
        return GO_ON;
    }
    if (q->lock.l_type == F_RDLCK) {
        return lock_db_to_read(s, c, q);
    }
    if (q->lock.l_start != DB_RESERVED) {
        checkpoint_at_close(s, c);
        return refuse_exclusive(s, c, q->fd);
    }
    if (s->first_at >= 0 || s->lock_at >= 0 || !s->was_empty) {
        return -EAGAIN;
    }
    return first_begin(s, c, q->fd);
}

/* ---- Other descriptors --------------------------------------------------------------------- */

/* The process has loaded the extension after it had opened the WAL, and writes it itself. */
static int64_t make_writable(const struct call *c, int fd, const char *db)
{
    char file[32], wal[PATH_MAX + 8];
    int rc = 0;

    snprintf(file, sizeof file, "fdinfo/%d", fd);
    snprintf(wal, sizeof wal, "%s-wal", db);
    if (!call_may_write(c, fd)) {
        rc = call_give_file(c, wal, O_RDWR, call_number(c, file, "pos:"), fd);
    }
    return rc < 0 ? rc : GO_ON;
}

/* A file that was no database when it was opened is the program's own, until SQLite gives itself
 * away: it reads the header right after opening, and it locks bytes that nothing else does. */
static bool turns_out_database(const struct request *q, const char *path)
{
    if (q->op != OP_READ_HEADER && !is_db_lock(q)) {
        return names_is_replica(path);
    }
    if (is_empty(path) || names_is_database(path)) {
        return true;
    }
    if (q->op == OP_LOCK) {
        advise(path, ADVICE_ENCRYPTED);
    }
    return false;
}

/* A connection that has its WAL open goes on reading the old files. One that has not must stop
 * here, or it would combine the old database with the WAL of a new one. */
static int64_t serve_removed(const struct call *c, const struct request *q, const char *path,
                             enum file_kind kind)
{
    bool uses_db = kind == FILE_DB && (is_db_lock(q) || q->op == OP_SYNC);

    if ((q->op != OP_WRITE && !uses_db) || call_may_write(c, q->fd)) {
        return GO_ON;
    }
    if (q->op != OP_LOCK || q->lock.l_type == F_RDLCK) { /* else it is closing */
        advise(path, ADVICE_REMOVED);
    }
    return -ESTALE;
}

/* ---- All of them --------------------------------------------------------------------------- */

static int64_t serve(struct session *s, struct call *c, struct request *q, enum file_kind kind)
{
    int rc = q->op == OP_WRITE ? request_fetch(q, c) : 0;

    if (rc != 0) {
        return rc;
    }
    if (!s->is_guarded && (q->op == OP_LOCK ? !request_unlocks(q) : may_commit(s, q) || s->first_at >= 0)) {
        s->is_guarded = handlers_guard(c); /* it may have got a handler since the last call */
    }
    if (q->fd == s->first_at) {
        return first_serve(s, c, q);
    }
    if (q->fd == s->journal_at) {
        return first_serve_journal(s, c, q);
    }
    if (kind == FILE_WAL) {
        return serve_wal(s, c, q);
    }
    if (kind == FILE_SHM && q->op == OP_LOCK) {
        return checkpoint_serve(s, c, q, lock_shm);
    }
    if (kind == FILE_DB && q->op == OP_LOCK) {
        return lock_db(s, c, q);
    }
    if (kind == FILE_DB && q->op == OP_WRITE) {
        advise(s->path, ADVICE_NO_LOCK);
    }
    return GO_ON;
}

/* The session that serves this request; or NULL, and *answer. */
static struct session *session_for(struct call *c, const struct request *q, enum file_kind *kind,
                                   int64_t *answer)
{
    char path[PATH_MAX];
    bool is_deleted = call_file_of(c, q->fd, path), is_own;
    struct session *s;

    *kind = file_kind(path);
    if (is_deleted) {
        s = session_find(c, "", q->fd);
        if (s == NULL) {
            *answer = serve_removed(c, q, path, *kind);
        }
        return s;
    }
    is_own = *kind == FILE_DB && call_may_write(c, q->fd);
    if (!is_own && is_db_lock(q) && origin_has_moved(c, q->fd, path)) {
        *answer = -ESTALE;
        return NULL;
    }
    if (is_own ? !turns_out_database(q, path) : q->op == OP_READ_HEADER) {
        return NULL;
    }
    if (is_read_mark(q) || request_unlocks(q) || *kind == FILE_OTHER) {
        return session_find(c, path, q->fd);
    }
    s = session_get(c, path, is_own, answer);
    if (s != NULL && s->db != NULL && is_own) {
        int rc = call_give_file(c, path, O_RDONLY, 0, q->fd);

        origin_note(c, s->pid, q->fd, path);
        if (rc < 0 || q->op == OP_READ_HEADER) {
            *answer = rc < 0 ? rc : GO_ON;
            session_put(s);
            return NULL;
        }
    }
    return s;
}

static bool confirm_read(struct session *s, struct call *c, int fd)
{
    bool moves_writers_mark;

    if (s->lock_at >= 0 && s->committer == c->n.pid) { /* its unlock was interrupted */
        unlock_wal(s);
    }
    moves_writers_mark = s->lock_at >= 0 && s->locker == c->n.pid && s->last_write_at == 0;
    return moves_writers_mark || read_turns_admit(s, c, fd);
}

/* The answer to a shared lock on a read mark, as far as freshness goes. Old files are never fresh, but a transaction
 * with the write lock gets a better error from its next write. */
static int64_t admit_read(struct call *c, int fd)
{
    enum read_pass pass = read_pass_of((pid_t)c->n.pid, fd);
    char path[PATH_MAX];
    bool is_deleted = pass != READ_PASSES && call_file_of(c, fd, path);
    int64_t answer = is_deleted ? -ESTALE : GO_ON;
    struct session *s;

    if (pass == READ_PASSES || file_kind(path) != FILE_SHM) {
        return GO_ON;
    }
    if (is_deleted) {
        advise(path, ADVICE_REMOVED);
    }
    s = is_deleted ? session_find(c, "", fd) : session_get(c, path, false, &answer);
    if (s == NULL) {
        return answer;
    }
    if (s->db != NULL && !is_deleted && pass == READ_NEEDS_ROUND_TRIP) {
        session_enter(s, c);
        answer = confirm_read(s, c, fd) ? GO_ON : -EAGAIN;
        pthread_mutex_unlock(&s->mutex);
    } else {
        s->has_passed = true;
        answer = GO_ON;
    }
    s->read_at = s->db != NULL ? fd : -1;
    if (s->db != NULL && s->lock_at != fd && origin_is_replaced(c, fd, path)) {
        answer = -ESTALE;
    }
    session_put(s);
    return answer;
}

int64_t files_serve(struct call *c)
{
    int64_t answer = GO_ON;
    enum file_kind kind;
    struct session *s;
    struct request q;
    bool sets_mark;
    int rc = request_init(&q, c);

    if (rc != 0) {
        return rc;
    }
    if (is_read_mark(&q) && q.lock.l_type == F_RDLCK &&
        (q.lock.l_start == SHM_IN_USE || (answer = admit_read(c, q.fd)) != GO_ON)) {
        read_pass_forget(q.fd);
    }
    if (answer != GO_ON) {
        return answer;
    }
    sets_mark = is_read_mark(&q) && q.lock.l_type == F_WRLCK;
    if (is_read_mark(&q) && !sets_mark && (sessions_wanting_lock == 0 || request_unlocks(&q))) {
        return GO_ON;
    }
    s = session_for(c, &q, &kind, &answer);
    if (s == NULL) {
        return q.op == OP_LOCK ? answer : session_answer(NULL, c, answer);
    }
    if (sets_mark && !s->is_guarded) { /* without its unlock, this lock would keep all readers out */
        s->is_guarded = handlers_guard(c);
    }
    if (s->db == NULL) {
        answer = kind == FILE_WAL ? make_writable(c, q.fd, s->path) : GO_ON;
    } else if (!is_read_mark(&q) || s->wants_lock) {
        session_enter(s, c);
        answer = serve(s, c, &q, kind);
        pthread_mutex_unlock(&s->mutex);
    }
    answer = q.op == OP_LOCK ? answer : session_answer(s, c, answer);
    session_put(s);
    free(q.data);
    return answer;
}
