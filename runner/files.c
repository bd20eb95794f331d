/* The program's SQLite locks or writes a file that names.c has opened for it.
 *
 *   -shm   write lock    the cluster's. SQLite holds a mutex meanwhile that the process's readers
 *                        want, so another writer is not waited for: the program hears "busy"
 *          read lock     the kernel's. After "busy", the next one first queues for the write
 *                        lock, so that the next attempt has a fresh snapshot and succeeds
 *          others        busy: checkpoints are the daemon's
 *   -wal   write         done by the extension. The last one of a transaction is its commit
 *          sync          nothing: raft's log is the durable copy
 *   .db    write locks   busy, unless it is empty. Then the first transaction begins: the
 *                        descriptor becomes one of a temporary file, which is committed when it is
 *                        synced or unlocked */
#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>

#include "cli/cli.h"
#include "core/buf.h"
#include "core/wal.h"
#include "runner/session.h"

#define RESERVED_BYTE 0x40000001 /* https://sqlite.org/lockingv3.html */
#define PATIENCE_MS 5000 /* for an election or a restart; once, as a busy handler asks again */
#define AGAIN_MS 50

/* SQLite makes SQLITE_FULL of ENOSPC, and SQLITE_IOERR of all else. */
static int failure(const struct session *s, int rc)
{
    const char *why = s->ext.methods->error(s->ext.r);

    complain("%s: nothing was committed: %s", s->path, why[0] != '\0' ? why : sqlite3_errstr(rc));
    return rc == SQLITE_FULL || rc == SQLITE_TOOBIG ? -ENOSPC : -EIO;
}

static bool get_lock(struct session *s, struct call *c)
{
    int ms = s->has_waited ? AGAIN_MS : PATIENCE_MS, rc;
    int64_t begun = run_now();
    bool is_in_vain;

    if (s->is_retired) {
        return false;
    }
    call_may_wait(c);
    rc = s->ext.methods->lock(s->ext.r, ms);
    is_in_vain = rc != SQLITE_OK && ((rc & 0xff) != SQLITE_BUSY || run_now() - begun >= ms);
    if (is_in_vain && !s->has_waited) {
        complain("%s: the program is told that it is locked: %s", s->path,
                 s->ext.methods->error(s->ext.r));
    }
    s->has_waited = is_in_vain;
    session_want_lock(s, rc != SQLITE_OK && !is_in_vain);
    return rc == SQLITE_OK;
}

/* ---- -shm and -wal ------------------------------------------------------------------------- */

/* The process gets the fence's descriptor, too. Should the supervisor die, the fence stays locked
 * for as long as the process could publish. */
static int lock_wal(struct session *s, struct call *c)
{
    char path[PATH_MAX + 8];
    uint64_t serial;
    int fence;

    call_may_wait(c);
    if (s->has_lock || s->ext.methods->open(s->ext.r) != SQLITE_OK || !get_lock(s, c)) {
        return -EAGAIN;
    }
    fence = s->ext.methods->fence(s->ext.r, &serial);
    if (s->fence_at < 0 || serial != s->fence_serial) {
        snprintf(path, sizeof path, "%s-fence", s->path);
        s->fence_at = call_find(c, path);
        s->fence_at = call_give(c, fence, s->fence_at >= 0 ? s->fence_at : AT_RANGE);
        s->fence_serial = serial;
    }
    s->has_lock = s->fence_at >= 0;
    if (!s->has_lock) {
        (void)s->ext.methods->unlock(s->ext.r);
    }
    return s->has_lock ? 0 : s->fence_at;
}

static int64_t lock_shm(struct session *s, struct call *c, const struct flock *l)
{
    if (l->l_start >= SHM_READ_FIRST && l->l_len == 1) {
        session_want_lock(s, false);
        call_may_wait(c);
        s->ext.methods->reserve(s->ext.r);
    } else if (l->l_start == SHM_WRITE && l->l_type == F_WRLCK) {
        return lock_wal(s, c);
    } else if (l->l_start == SHM_WRITE && s->has_lock) {
        s->has_lock = s->commit_is_next = false;
        session_want_lock(s, s->ext.methods->unlock(s->ext.r));
        return 0;
    }
    return l->l_type == F_WRLCK && (l->l_start < SHM_READ_FIRST || l->l_len != 1) ? -EAGAIN : GO_ON;
}

/* A SQLite without pwrite() seeks before each write. */
static int64_t offset_of(const struct call *c)
{
    char file[32];

    snprintf(file, sizeof file, "fdinfo/%d", (int)c->n.data.args[0]);
    return c->n.data.nr == SYS_pwrite64 ? (int64_t)c->n.data.args[3] : call_number(c, file, "pos:");
}

static int64_t write_wal(struct session *s, struct call *c)
{
    size_t n = c->n.data.args[2];
    int64_t at = offset_of(c);
    uint8_t data[65536];
    int rc;

    if (n > sizeof data || at < 0 || !call_read(c, c->n.data.args[1], data, n)) {
        return -EIO;
    }
    if (s->commit_is_next || at == 0) {
        call_may_wait(c);
    }
    s->commit_is_next = n == WAL_FRAME_HEADER && load_u32_be(data + 4) != 0;
    rc = s->ext.methods->write(s->ext.r, data, (int)n, at);
    return rc == SQLITE_OK ? (int64_t)n : failure(s, rc);
}

/* ---- .db ----------------------------------------------------------------------------------- */

int files_end_first(struct session *s, const struct call *c)
{
    int rc = s->first_at >= 0 ? call_give_file(c, s->path, O_RDONLY, 0, s->first_at) : 0;

    if (s->first_file != NULL) {
        (void)s->ext.methods->unlock(s->ext.r);
        fclose(s->first_file);
    }
    s->first_file = NULL;
    s->first_at = -1;
    return rc < 0 ? rc : 0;
}

static int begin_first(struct session *s, struct call *c)
{
    s->first_file = tmpfile();
    if (s->first_file == NULL) {
        complain("%s: no temporary file for its first transaction: %s", s->path, strerror(errno));
    } else if (get_lock(s, c)) {
        s->first_at = call_give(c, fileno(s->first_file), (int)c->n.data.args[0]);
    }
    return s->first_at >= 0 || files_end_first(s, c) != 0 ? 0 : -EAGAIN;
}

static int commit_first(struct session *s, struct call *c)
{
    int rc = SQLITE_OK;

    if (s->first_has_changed) {
        s->first_has_changed = false;
        call_may_wait(c);
        rc = s->ext.methods->commit_first(s->ext.r, fileno(s->first_file));
    }
    return rc == SQLITE_OK ? 0 : failure(s, rc);
}

/* Other statements of the connection may go on reading the temporary file, and commit again. */
static int lock_first(struct session *s, struct call *c, const struct flock *l)
{
    struct stat st;
    int rc;

    if (l->l_type == F_WRLCK) {
        return l->l_start != RESERVED_BYTE || get_lock(s, c) ? 0 : -EAGAIN;
    }
    rc = commit_first(s, c);
    if (l->l_type == F_UNLCK &&
        (l->l_len == 0 || (fstat(fileno(s->first_file), &st) == 0 && st.st_size == 0))) {
        return files_end_first(s, c) != 0 ? -EIO : rc;
    }
    return rc;
}

/* A reader's lock on an empty file would be in the way when the daemon writes to it. */
static int64_t lock_db(struct session *s, struct call *c, const struct flock *l)
{
    struct stat st;
    bool is_empty = stat(s->path, &st) == 0 && st.st_size == 0;

    if (l->l_type != F_WRLCK) {
        return is_empty ? 0 : GO_ON;
    }
    return is_empty && l->l_start == RESERVED_BYTE ? begin_first(s, c) : -EAGAIN;
}

/* ---- All of them --------------------------------------------------------------------------- */

static int64_t serve(struct session *s, struct call *c, enum file_kind kind, const struct flock *l)
{
    int nr = c->n.data.nr;
    bool syncs = nr == SYS_fsync || nr == SYS_fdatasync;

    if (nr == SYS_fcntl) {
        return kind == FILE_SHM    ? lock_shm(s, c, l)
               : kind != FILE_DB   ? GO_ON
               : s->first_at >= 0 ? lock_first(s, c, l)
                                   : lock_db(s, c, l);
    }
    if (kind == FILE_WAL) {
        return syncs || nr == SYS_ftruncate ? 0 : write_wal(s, c);
    }
    if (s->first_at != (int)c->n.data.args[0]) {
        return GO_ON;
    }
    s->first_has_changed = s->first_has_changed || !syncs;
    return syncs ? commit_first(s, c) : GO_ON;
}

/* The process has loaded the extension after it had opened the WAL, and writes it itself. */
static int64_t make_writable(const struct call *c, const char *db)
{
    char file[32], wal[PATH_MAX + 8];
    int fd = (int)c->n.data.args[0], rc = 0;

    snprintf(file, sizeof file, "fdinfo/%d", fd);
    snprintf(wal, sizeof wal, "%s-wal", db);
    if ((call_number(c, file, "flags:") & O_ACCMODE) == O_RDONLY) {
        rc = call_give_file(c, wal, O_RDWR, call_number(c, file, "pos:"), fd);
    }
    return rc < 0 ? rc : GO_ON;
}

/* A database is given to the program for reading only. A file that it may write to is one of its
 * own, or the stand-in for an empty database. */
static bool is_its_own(const struct call *c, int fd)
{
    char link[64];
    struct stat st;

    snprintf(link, sizeof link, "/proc/%u/fd/%d", c->n.pid, fd);
    return lstat(link, &st) == 0 && (st.st_mode & S_IWUSR) != 0;
}

int64_t files_serve(struct call *c)
{
    int fd = (int)c->n.data.args[0];
    bool locks = c->n.data.nr == SYS_fcntl, reads, unlocks;
    int64_t answer = GO_ON;
    struct flock l = {0};
    char path[PATH_MAX], *end;
    enum file_kind kind;
    struct session *s;

    if (locks && !call_read(c, c->n.data.args[2], &l, sizeof l)) {
        return -EFAULT;
    }
    reads = l.l_start >= SHM_READ_FIRST && l.l_start <= SHM_READ_LAST + 1 && l.l_len == 1;
    unlocks = locks && l.l_type == F_UNLCK;
    if (reads && (sessions_wanting_lock == 0 || unlocks)) {
        return GO_ON;
    }
    descriptor_path((pid_t)c->n.pid, fd, path);
    if (unlocks && (end = strstr(path, "-shm (deleted)")) != NULL) {
        end[strlen("-shm")] = '\0'; /* its lock goes back; nothing else is done for such a file */
    }
    kind = file_kind(path);
    kind = kind == FILE_DB && is_its_own(c, fd) ? FILE_OTHER : kind;
    s = reads || unlocks || kind == FILE_OTHER ? session_find(c, path, fd)
                                               : session_get(c, path, false, &answer);
    if (s != NULL && s->db == NULL) {
        answer = kind == FILE_WAL ? make_writable(c, path) : GO_ON;
    } else if (s != NULL && (!reads || s->wants_lock)) {
        session_enter(s, c);
        answer = serve(s, c, kind == FILE_OTHER ? FILE_DB : kind, &l);
        pthread_mutex_unlock(&s->mutex);
    }
    if (s != NULL) {
        session_put(s);
    }
    return answer;
}
