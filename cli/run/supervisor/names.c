/* The program opens or deletes a file. If it is one of a database below a node's directory:
 *
 *   FILE, FILE-wal   are opened for reading only, so that nothing is written past files.c
 *   FILE-shm         is opened as the program asks: it publishes what is committed, and its read locks are served
 *   FILE-journal     of the first transaction is a temporary file, which no crash leaves
 *
 * Programs keep other files there, too, and neither the name nor an empty file tells which is which.
 * One that SQLite may be opening is opened as the program asks, but in the filter's range, where
 * files.c sees what becomes of it.
 *
 * None of a database's files is deleted by the program's SQLite: they are the daemon's. */
#include <errno.h>
#include <fcntl.h>
#include <linux/openat2.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cli/base/cli.h"
#include "lib/base/db_name.h"
#include "lib/directory/db_place.h"
#include "lib/format/posfile.h"
#include "cli/run/file_op.h"
#include "cli/run/supervisor/advice.h"
#include "cli/run/supervisor/origin.h"
#include "cli/run/supervisor/session.h"

#define FLAGS_LOOKED_AT \
    (O_CLOEXEC | O_TRUNC | O_APPEND | O_EXCL | O_NONBLOCK | O_SYNC | O_DIRECT | O_PATH | O_TMPFILE)
#define SQLITE_MODE 0644
#define PAGE_SIZE_MIN 512

bool names_is_replica(const char *path)
{
    char pos[PATH_MAX + 8];

    snprintf(pos, sizeof pos, "%s-pos", path);
    return posfile_is_one(pos);
}

static bool has_whole_pages(const struct stat *st)
{
    return S_ISREG(st->st_mode) && st->st_size % PAGE_SIZE_MIN == 0;
}

bool names_is_database(const char *path)
{
    struct stat st;

    return names_is_replica(path) ||
           (stat(path, &st) == 0 && st.st_size > 0 && has_whole_pages(&st) && file_has_header(path));
}

static int give(const struct call *c, const char *file, int flags)
{
    int fd = call_give_file(c, file, flags, 0, AT_RANGE);

    sessions_forget(c, fd);
    origin_forget(c, fd);
    return fd;
}

/* The session may have begun when the database was empty. A commit of another connection is not
 * waited for, but for the first one. */
static int prepare_wal(struct session *s, const struct call *c)
{
    int rc = 0;

    s->refused_at = -1; /* a connection that is closing leaves the unlock to this one */
    if ((s->first_at >= 0 ? pthread_mutex_lock : pthread_mutex_trylock)(&s->mutex) == 0) {
        rc = s->first.is_reserved ? 0 : first_end(s, c);
        (void)s->ext.methods->open(s->ext.r); /* or again before a write */
        pthread_mutex_unlock(&s->mutex);
    }
    return rc;
}

/* The fence is opened by the extension only: the process may just have loaded it. */
static int64_t open_database(struct call *c, const char *file, const char *db, enum file_kind kind, int mode)
{
    int64_t answer = GO_ON;
    struct session *s = session_get(c, db, true, &answer);

    if (s == NULL) {
        return answer;
    }
    if (s->db == NULL || kind == FILE_FENCE) {
        answer = GO_ON;
    } else if (kind != FILE_WAL || (answer = prepare_wal(s, c)) == 0) {
        answer = give(c, file, kind == FILE_SHM ? mode : O_RDONLY);
        if (answer >= 0 && kind != FILE_WAL) {
            origin_note(c, s->pid, (int)answer, db);
        }
    }
    if (answer == -EMFILE) {
        complain("cannot open %s: process %d needs file descriptors numbered %d and up, but has "
                 "lowered its hard limit or used all %d of them",
                 file, (int)s->pid, filter_first, filter_count);
    }
    session_put(s);
    return answer;
}

/* The node makes the file if it is likely a database, so that it gets a database's permissions; and
 * for members of the directory's group, who cannot. Returns 0, or the answer to the call. */
static int64_t make_file(struct call *c, const char *file, bool is_likely, mode_t mode)
{
    int64_t answer = GO_ON;
    struct session *s;

    if (!is_likely) {
        if (mknod(file, S_IFREG | mode, 0) == 0) {
            return chmod(file, mode) == 0 ? 0 : GO_ON; /* the supervisor has its own umask */
        }
        if (errno != EACCES) {
            return errno == EEXIST ? 0 : GO_ON;
        }
    }
    s = session_get(c, file, true, &answer);
    if (s == NULL) {
        return answer;
    }
    session_put(s);
    return 0;
}

/* The file is new, empty, encrypted or not SQLite's. Half of the range is kept for databases. */
static int64_t open_undecided(struct call *c, const char *file, const struct open_how *how)
{
    bool is_likely = (how->flags & O_NOFOLLOW) != 0 && how->mode == SQLITE_MODE;
    struct stat st;
    bool exists = lstat(file, &st) == 0;
    int64_t answer = 0;
    int mask;

    if (exists ? !has_whole_pages(&st) : (how->mode & 0600) != 0600) {
        return GO_ON;
    }
    mask = call_umask_if_like_us(c);
    if (mask >= 0 && (unsigned)(call_find(c, "") - filter_first) < (unsigned)filter_count / 2) {
        if (!exists) {
            answer = make_file(c, file, is_likely, (mode_t)how->mode & ALLPERMS & ~(mode_t)mask);
        }
        if (answer != 0 || (answer = give(c, file, O_RDWR)) >= 0) {
            return answer;
        }
    }
    return is_likely && (!exists || st.st_size == 0) ? open_database(c, file, file, FILE_DB, O_RDWR) : GO_ON;
}

static int64_t serve_journal(struct call *c, const char *db, bool deletes)
{
    struct session *s = session_find(c, db, -1);
    int64_t answer = GO_ON;

    if (s != NULL) {
        session_enter(s, c);
        if (s->first_at >= 0) {
            answer = deletes ? first_delete_journal(s, c) : first_open_journal(s, c);
        }
        pthread_mutex_unlock(&s->mutex);
        session_put(s);
    }
    return answer;
}

/* Is all that the caller has open under this name a database that has been removed? */
static bool has_only_removed(const struct call *c, const char *db)
{
    int fd = call_find(c, db) < 0 ? call_find_beside(c, db, DELETED) : -1;

    return fd >= 0 && !call_may_write(c, fd);
}

/* A file without a header is judged by SQLite's flags and mode. If SQLite cannot open a file to write, it tries
 * to read it. */
bool names_refuses(char *file, const struct open_how *how)
{
    bool creates = (how->flags & (O_ACCMODE | O_CREAT)) == (O_RDWR | O_CREAT) && how->mode == SQLITE_MODE;
    struct stat st;

    if ((how->flags & (FLAGS_LOOKED_AT | O_NOFOLLOW)) != (O_CLOEXEC | O_NOFOLLOW) || db_side_file(file) > 0 ||
        !file_resolve(file, false) || db_below_node(file) != NULL) {
        return false;
    }
    if (lstat(file, &st) != 0 || (S_ISREG(st.st_mode) && st.st_size == 0) ? !creates : !names_is_database(file)) {
        return false;
    }
    advise(file, ADVICE_NOT_REPLICATED);
    return true;
}

/* What is bound to fail is left to the kernel. */
int64_t names_open(struct call *c, const char *file, const struct open_how *how)
{
    char db[PATH_MAX];
    enum file_kind kind = file_kind(memcpy(db, file, strlen(file) + 1));
    bool exists = access(file, F_OK) == 0;
    bool may_be_sqlite = (how->flags & FLAGS_LOOKED_AT) == O_CLOEXEC;

    if ((how->flags & O_ACCMODE) == O_RDONLY) {
        bool is_index = exists && may_be_sqlite && kind == FILE_SHM && db_below_node(db) != NULL;

        return is_index && names_is_replica(db) ? open_database(c, file, db, kind, O_RDONLY) : GO_ON;
    }
    if (exists ? (how->flags & O_EXCL) != 0 || access(file, W_OK) != 0 : (how->flags & O_CREAT) == 0) {
        return GO_ON;
    }
    if (kind == FILE_OTHER || db_below_node(db) == NULL) {
        return GO_ON;
    }
    if (kind != FILE_DB && db_side_file(db) > 0) { /* only its journal or WAL shows that it is SQLite's */
        advise(db, ADVICE_RESERVED_NAME);
    }
    if (kind == FILE_JOURNAL) {
        return serve_journal(c, db, false);
    }
    if ((kind == FILE_WAL || kind == FILE_SHM) && has_only_removed(c, db)) {
        advise(db, ADVICE_REMOVED);
        return -ESTALE;
    }
    if (may_be_sqlite ? names_is_database(db) : names_is_replica(db)) {
        return open_database(c, file, db, kind, O_RDWR);
    }
    return kind == FILE_DB && may_be_sqlite ? open_undecided(c, file, how) : GO_ON;
}

int64_t names_delete(struct call *c, char *db)
{
    enum file_kind kind = file_kind(db);
    int fd = kind == FILE_WAL || kind == FILE_SHM ? call_find(c, db) : -1;

    if (kind == FILE_JOURNAL) {
        return serve_journal(c, db, true);
    }
    return fd >= 0 && !call_may_write(c, fd) ? 0 : GO_ON;
}
