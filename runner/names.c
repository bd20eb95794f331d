/* The program opens or deletes a file. If it is one of a database below a node's directory:
 *
 *   FILE, FILE-wal   are opened for reading only, so that nothing is written past files.c
 *   FILE-shm         is opened for writing, too: the program publishes what is committed
 *   FILE-journal     of the first transaction is a temporary file, which no crash leaves
 *
 * None of these is deleted by the program's SQLite: they are the daemon's. */
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <linux/openat2.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "cli/cli.h"
#include "core/db_name.h"
#include "runner/session.h"

#define SQLITE_FLAGS_LOOKED_AT (O_NOFOLLOW | O_CLOEXEC | O_TRUNC | O_APPEND | O_EXCL | O_NONBLOCK)

/* The file's full path, malloc'd; or NULL. In another mount namespace the same path may be another
 * directory. */
static char *resolve(const struct call *c, int dirfd, const char *name)
{
    char *dir = directory_of(name), *real, *path = NULL;
    char *theirs = name[0] == '/'      ? format("/proc/%u/root/%s", c->n.pid, dir)
                   : dirfd == AT_FDCWD ? format("/proc/%u/cwd/%s", c->n.pid, dir)
                                       : format("/proc/%u/fd/%d/%s", c->n.pid, dirfd, dir);
    const char *slash = strrchr(name, '/');
    struct stat here, there;

    real = realpath(theirs, NULL);
    if (real != NULL && stat(real, &here) == 0 && stat(theirs, &there) == 0 &&
        here.st_dev == there.st_dev && here.st_ino == there.st_ino) {
        path = format("%s/%s", real, slash != NULL ? slash + 1 : name);
    }
    free(real);
    free(theirs);
    free(dir);
    return path;
}

static int64_t give_journal(const struct call *c)
{
    FILE *f = tmpfile();
    int rc = f != NULL ? call_give(c, fileno(f), AT_LOWEST) : -errno;

    if (f != NULL) {
        fclose(f);
    }
    return rc;
}

/* The session may have begun when the database was empty. A commit of another connection is not
 * waited for, but for the first one. */
static int prepare_wal(struct session *s, const struct call *c)
{
    int rc = 0;

    if ((s->first_at >= 0 ? pthread_mutex_lock : pthread_mutex_trylock)(&s->mutex) == 0) {
        rc = files_end_first(s, c);
        (void)s->ext.methods->open(s->ext.r); /* or again before a write */
        pthread_mutex_unlock(&s->mutex);
    }
    return rc;
}

static int64_t give(struct session *s, const struct call *c, const char *file, enum file_kind kind)
{
    int rc = kind == FILE_WAL ? prepare_wal(s, c) : 0;

    if (kind == FILE_JOURNAL) {
        return s->first_at >= 0 ? give_journal(c) : GO_ON;
    }
    rc = rc != 0 ? rc : call_give_file(c, file, kind == FILE_SHM ? O_RDWR : O_RDONLY, 0, AT_RANGE);
    if (rc == -EMFILE) {
        complain("cannot open %s: process %d needs descriptors from %d on, and has lowered its "
                 "hard limit or used all %d of them", file, (int)s->pid, filter_first, filter_count);
    }
    return rc;
}

/* Programs keep other files beside their databases, and a new one has no content to tell by. But
 * hardly anything other than SQLite opens a file with exactly these flags. */
static bool is_database(const char *db, enum file_kind kind, int flags)
{
    char pos[PATH_MAX + 8];
    struct stat st = {0};

    snprintf(pos, sizeof pos, "%s-pos", db);
    if (fnmatch("*.db", db, 0) == 0 || access(pos, F_OK) == 0) {
        return true;
    }
    (void)stat(db, &st);
    return (kind != FILE_DB || (flags & SQLITE_FLAGS_LOOKED_AT) == (O_NOFOLLOW | O_CLOEXEC)) &&
           st.st_size % 512 == 0 && fnmatch("*[._-]lock", db, 0) != 0 && fnmatch("*.pid", db, 0) != 0;
}

/* What is bound to fail is left to the kernel. The fence is opened by the extension only: the
 * process may just have loaded it. */
static int64_t open_file(struct call *c, const char *file, char *db, int flags)
{
    enum file_kind kind = file_kind(db);
    bool exists = access(file, F_OK) == 0;
    int64_t answer = GO_ON;
    struct session *s;

    if (exists ? (flags & O_EXCL) != 0 || access(file, W_OK) != 0 : (flags & O_CREAT) == 0) {
        return GO_ON;
    }
    if (kind == FILE_OTHER || !is_database(db, kind, flags)) {
        return GO_ON;
    }
    s = session_get(c, db, true, &answer);
    if (s != NULL) {
        answer = s->db == NULL || kind == FILE_FENCE ? GO_ON : give(s, c, file, kind);
        session_put(s);
    }
    return answer;
}

static int64_t delete_file(const struct call *c, char *db)
{
    enum file_kind kind = file_kind(db);
    struct session *s = kind == FILE_JOURNAL ? session_find(c, db, -1) : NULL;
    bool stays = s != NULL ? s->first_at >= 0
                           : (kind == FILE_WAL || kind == FILE_SHM) && call_find(c, db) >= 0;

    if (s != NULL) {
        session_put(s);
    }
    return stays ? 0 : GO_ON;
}

int64_t names_serve(struct call *c)
{
    const __u64 *args = c->n.data.args;
    int nr = c->n.data.nr, has_dir = nr == SYS_openat || nr == SYS_openat2 || nr == SYS_unlinkat;
    struct open_how how = {.flags = args[has_dir + 1]};
    bool deletes = nr == SYS_unlinkat;
    char name[PATH_MAX], db[PATH_MAX], *file;
    int64_t answer = GO_ON;

#ifdef SYS_unlink
    deletes = deletes || nr == SYS_unlink;
#endif
    if ((nr == SYS_openat2 && (!call_read(c, args[2], &how, sizeof how) || how.resolve != 0 ||
                               (how.flags & O_ACCMODE) != O_RDWR)) ||
        !call_read_name(c, args[has_dir], name) || (deletes && db_side_file(name) == 0)) {
        return GO_ON;
    }
    file = resolve(c, has_dir ? (int)args[0] : AT_FDCWD, name);
    if (file != NULL && snprintf(db, sizeof db, "%s", file) < (int)sizeof db) {
        answer = deletes ? delete_file(c, db) : open_file(c, file, db, (int)how.flags);
    }
    free(file);
    return answer;
}
