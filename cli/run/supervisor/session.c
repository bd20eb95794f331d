#include "cli/run/supervisor/session.h"

#include <errno.h>
#include <poll.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "cli/base/cli.h"
#include "lib/base/db_name.h"
#include "lib/directory/db_place.h"
#include "lib/base/error.h"
#include "lib/base/process_state.h"
#include "lib/directory/read_page.h"
#include "cli/run/supervisor/advice.h"
#include "cli/run/read_pass.h"
#include "cli/run/supervisor/tether.h"

#define LOOK_MS 20 /* so long the lock of a process that has died may stay */
#define UNUSED_MS 10000
#define CLOSE_MS 2000    /* SQLite takes no longer to close a database */
#define PATIENCE_MS 5000 /* for an election or a restart; once, as a busy handler asks again */
#define AGAIN_MS 50
#define PAUSE_MS 1000 /* between short attempts to confirm: SQLite repeats a refused read lock a hundred times */

_Atomic int sessions_wanting_lock;
static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t there_is_one = PTHREAD_COND_INITIALIZER;
static struct session *sessions;
static bool shows;

enum file_kind file_kind(char *path)
{
    static const char *const endings[] = {[FILE_WAL] = "-wal", "-shm", "-journal", "-fence"};
    size_t n = db_side_file(path);

    for (enum file_kind kind = FILE_WAL; n > 0 && kind <= FILE_FENCE; kind++) {
        if (strcmp(path + n, endings[kind]) == 0) {
            path[n] = '\0';
            return kind;
        }
    }
    return n == 0 && path[0] == '/' ? FILE_DB : FILE_OTHER;
}

static bool is_of_caller(const struct session *s, const struct call *c)
{
    return syscall(SYS_tgkill, s->pid, c->n.pid, 0) == 0; /* is it one of its threads? */
}

static bool uses(const struct session *s, int fd)
{
    return fd >= 0 && (s->first_at == fd || s->journal_at == fd || s->lock_at == fd);
}

struct session *session_find(const struct call *c, const char *path, int fd)
{
    struct session *s;

    pthread_mutex_lock(&mutex);
    for (s = sessions; s != NULL; s = s->next) {
        if (!s->is_retired && (uses(s, fd) || strcmp(s->path, path) == 0) && is_of_caller(s, c)) {
            s->n_users++;
            break;
        }
    }
    pthread_mutex_unlock(&mutex);
    return s;
}

void session_put(struct session *s)
{
    pthread_mutex_lock(&mutex);
    s->n_users--;
    s->used_at = run_now();
    pthread_mutex_unlock(&mutex);
}

void session_enter(struct session *s, struct call *c)
{
    if (pthread_mutex_trylock(&s->mutex) != 0) {
        call_may_wait(c);
        pthread_mutex_lock(&s->mutex);
    }
}

void session_want_lock(struct session *s, bool wants)
{
    sessions_wanting_lock += wants - atomic_exchange(&s->wants_lock, wants);
}

void session_reserve(struct session *s, struct call *c)
{
    call_may_wait(c);
    int ms = s->ext.methods->reserve(s->ext.r);

    if (ms > 0) {
        s->lapses_at = run_now() + ms;
    }
}

bool session_confirm(struct session *s, struct call *c, bool *has_moved)
{
    bool is_fresh = false;

    if (run_now() >= s->unconfirmed_at + PAUSE_MS) {
        int ms = s->unconfirmed_at == 0 ? PATIENCE_MS : PAUSE_MS / 4;

        call_may_wait(c);
        is_fresh = s->ext.methods->confirm(s->ext.r, ms, has_moved) == SQLITE_OK;
        if (!is_fresh && s->unconfirmed_at == 0) {
            complain("%s: %s. See 'flotilla status'. To read what this node has, which may be old, give its running "
                     "daemon the setting read = local, or open the file read-only without Flotilla",
                     s->path, s->ext.methods->error(s->ext.r));
        }
        s->unconfirmed_at = is_fresh ? 0 : run_now();
    }
    return is_fresh;
}

bool session_lock(struct session *s, struct call *c)
{
    int ms = s->has_waited ? AGAIN_MS : PATIENCE_MS, rc;
    int64_t begun = run_now();
    bool is_in_vain;

    if (s->is_retired) {
        return false;
    }
    call_may_wait(c);
    if (begun >= s->lapses_at) { /* after a stall, the leader may have given it to another */
        s->ext.methods->lapse(s->ext.r);
    }
    rc = s->ext.methods->lock(s->ext.r, ms, s->first.file != NULL);
    is_in_vain = rc != SQLITE_OK && ((rc & 0xff) != SQLITE_BUSY || run_now() - begun >= ms);
    if (is_in_vain && !s->has_waited) {
        complain("%s: the program gets \"database is locked\": %s", s->path,
                 s->ext.methods->error(s->ext.r));
    }
    s->has_waited = is_in_vain;
    session_want_lock(s, rc != SQLITE_OK && !is_in_vain);
    return rc == SQLITE_OK;
}

/* SQLite makes SQLITE_FULL of ENOSPC, and SQLITE_IOERR of all else. */
int session_failure(const struct session *s, int rc)
{
    const char *why = s->ext.methods->error(s->ext.r);

    if (rc != FLOTILLA_SQLITE_UNKNOWN) { /* else the extension has killed the process, and said why */
        complain("%s: nothing was committed: %s", s->path, why[0] != '\0' ? why : sqlite3_errstr(rc));
    }
    return rc == SQLITE_FULL || rc == SQLITE_TOOBIG ? -ENOSPC : -EIO;
}

int session_kill(const struct call *c)
{
    if (call_is_waiting(c)) {
        complain("a COMMIT of process %lld has failed, but all or part of it may have succeeded. The program cannot "
                 "be told that, so it is killed. Start it again", call_number(c, "status", "\nTgid:"));
        run_kill((pid_t)c->n.pid);
    }
    return -EIO;
}

/* SQLite commits attached databases one after the other, and unlocks them only then. */
int64_t session_answer(const struct session *s, const struct call *c, int64_t answer)
{
    bool is_partial = false;

    if (answer < 0 && answer != GO_ON) {
        pthread_mutex_lock(&mutex);
        for (const struct session *other = sessions; other != NULL && !is_partial; other = other->next) {
            is_partial = other != s && other->committer == c->n.pid;
        }
        pthread_mutex_unlock(&mutex);
    }
    return is_partial ? session_kill(c) : answer;
}

void sessions_forget(const struct call *c, int fd)
{
    pthread_mutex_lock(&mutex);
    for (struct session *s = sessions; s != NULL && fd >= 0; s = s->next) {
        if ((!uses(s, fd) && s->fence_at != fd) || !is_of_caller(s, c)) {
            continue;
        }
        if (s->journal_at == fd) {
            s->journal_at = -1;
        } else if (s->fence_at == fd) {
            s->fence_at = -1;
        } else {
            s->is_retired = true; /* its lock has ended with the descriptor */
        }
    }
    pthread_mutex_unlock(&mutex);
}

static bool has_ended(const struct session *s)
{
    return poll(&(struct pollfd){s->pidfd, POLLIN, 0}, 1, 0) > 0;
}

/* See refuse_exclusive() in files.c. */
static void advise_if_not_closing(struct session *s)
{
    if (s->refused_at >= 0 && !s->is_retired &&
        (has_ended(s) || (s->n_users == 0 && run_now() - s->used_at > CLOSE_MS))) {
        s->refused_at = -1;
        advise(s->path, ADVICE_STAYS_WAL);
    }
}

void sessions_advise(void)
{
    pthread_mutex_lock(&mutex);
    for (struct session *s = sessions; s != NULL; s = s->next) {
        advise_if_not_closing(s);
    }
    pthread_mutex_unlock(&mutex);
}

/* ---- Beginning and end --------------------------------------------------------------------- */

/* Closing the connection gives its lock back. The daemon publishes what the process could not. */
static void destroy(struct session *s)
{
    session_want_lock(s, false);
    sqlite3_close(s->db);
    if (s->first.file != NULL) {
        fclose(s->first.file);
    }
    close(s->file);
    close(s->pidfd);
    free(s);
}

static bool has_extension(const struct call *c, bool *has_preload)
{
    char line[PATH_MAX + 128];
    bool found = false;
    FILE *maps;

    snprintf(line, sizeof line, "/proc/%u/maps", c->n.pid);
    maps = fopen(line, "re");
    while (maps != NULL && !found && fgets(line, sizeof line, maps) != NULL) {
        found = strstr(line, "/flotilla.so") != NULL || strstr(line, "/flotillad\n") != NULL;
        *has_preload = *has_preload || strstr(line, "/flotilla-run.so") != NULL;
    }
    if (maps != NULL) {
        fclose(maps);
    }
    return found;
}

static bool is_replaced(const struct session *s)
{
    struct stat then, now;

    return fstat(s->file, &then) != 0 || stat(s->path, &now) != 0 || then.st_ino != now.st_ino;
}

/* 0, or the answer to the call. A process of another user would get this one's rights. */
static int64_t open_connection(struct session *s, const struct call *c)
{
    struct stat st;

    if (call_number(c, "status", "\nUid:") != getuid()) {
        complain("process %d has changed its user, and cannot open %s: start 'flotilla run' as "
                 "that user", (int)s->pid, s->path);
        return -EACCES;
    }
    s->file = open(s->path, O_PATH | O_CLOEXEC);
    if (sqlite3_open(s->path, &s->db) != SQLITE_OK) {
        return -EACCES;
    }
    s->ext.pid = (uint32_t)s->pid;
    if (s->file < 0) { /* it was made just now */
        s->file = open(s->path, O_PATH | O_CLOEXEC);
    }
    s->was_empty = fstat(s->file, &st) == 0 && st.st_size == 0;
    return sqlite3_file_control(s->db, "main", RUN_FCNTL, &s->ext) == SQLITE_OK &&
                   s->ext.methods->open(s->ext.r) != SQLITE_NOTADB ? 0 : GO_ON;
}

/* Two threads of a process may both have made one. */
static struct session *add(struct session *s, const struct call *c)
{
    static pthread_mutex_t adding = PTHREAD_MUTEX_INITIALIZER;
    struct session *other;

    pthread_mutex_lock(&adding);
    other = session_find(c, s->path, -1);
    if (other == NULL) {
        pthread_mutex_lock(&mutex);
        s->next = sessions;
        sessions = s;
        pthread_cond_signal(&there_is_one);
        pthread_mutex_unlock(&mutex);
    }
    pthread_mutex_unlock(&adding);
    if (other != NULL) {
        destroy(s);
    } else if (shows) {
        complain("process %d uses %s by %s", (int)s->pid, s->path,
                 s->db != NULL ? "seccomp" : "the extension");
    }
    return other != NULL ? other : s;
}

/* Not in a transaction, whose SQLite would go on as if it had the lock; unless its files are gone,
 * so that all of its writes fail. */
static bool retire(struct session *s, const struct call *c)
{
    char path[PATH_MAX];

    pthread_mutex_lock(&s->mutex);
    if (s->lock_at >= 0 ? call_file_of(c, s->lock_at, path) : s->first_at < 0 || is_replaced(s)) {
        s->is_retired = true;
    }
    pthread_mutex_unlock(&s->mutex);
    return s->is_retired;
}

struct session *session_get(struct call *c, const char *path, bool opens, int64_t *answer)
{
    struct session *s = session_find(c, path, -1);
    bool has_own, has_preload = false;

    if (s != NULL && !opens) {
        return s;
    }
    if (s == NULL && db_below_node(path) == NULL) {
        *answer = GO_ON;
        return NULL;
    }
    call_may_wait(c);
    has_own = has_extension(c, &has_preload);
    if (s != NULL) {
        s->is_guarded = has_preload;
        if ((s->db == NULL ? has_own : !has_own && !is_replaced(s)) || !retire(s, c)) {
            return s;
        }
        session_put(s);
    }
    s = must(calloc(1, sizeof *s));
    *s = (struct session){.pid = (pid_t)call_number(c, "status", "\nTgid:"), .n_users = 1,
                          .is_guarded = has_preload,
                          .file = -1, .first_at = -1, .journal_at = -1, .lock_at = -1,
                          .fence_at = -1, .refused_at = -1, .read_at = -1, .mutex = PTHREAD_MUTEX_INITIALIZER};
    snprintf(s->path, sizeof s->path, "%s", path);
    s->pidfd = (int)syscall(SYS_pidfd_open, s->pid, 0);
    *answer = s->pidfd < 0 ? -errno : tether_caller(c);
    if (*answer == 0 && !has_own) {
        *answer = open_connection(s, c);
    }
    if (*answer != 0) {
        destroy(s);
        return NULL;
    }
    return add(s, c);
}

/* After exec() the process has lost its descriptors. Those of one whose first thread has ended
 * cannot be seen, and neither can its executable. */
static bool has_let_go(const struct session *s)
{
    int fd = s->first_at >= 0 ? s->first_at : s->lock_at;
    char path[PATH_MAX], exe[32];

    snprintf(exe, sizeof exe, "/proc/%d/exe", (int)s->pid);
    return descriptor_path(s->pid, fd, path)[0] == '\0' && errno == ENOENT &&
           readlink(exe, path, sizeof path) > 0;
}

/* While a process has a read lock, its other connections can share that without a system call. */
static void keep_lease_if_reading(struct session *s)
{
    char file[32], text[512], *lock;
    int fd = s->read_at, from;

    s->looked_at = run_now();
    snprintf(file, sizeof file, "fdinfo/%d", fd);
    process_read(s->pid, file, text, sizeof text);
    if ((lock = strstr(text, "READ")) != NULL && sscanf(lock, "READ %*s %*s %d", &from) == 1 && from < SHM_IN_USE) {
        (void)read_pass_of(s->pid, fd);
        read_pass_forget(fd);
        s->used_at = s->looked_at;
    }
}

/* Nobody has its mutex while it has no users. */
static bool is_over(struct session *s)
{
    bool is_dead = has_ended(s);

    advise_if_not_closing(s);
    if (is_dead) {
        s->is_retired = true;
    }
    if (s->read_at >= 0 && run_now() - s->looked_at >= READ_WANT_MS) {
        keep_lease_if_reading(s);
    }
    if (s->n_users > 0 || s->is_retired) {
        return s->n_users == 0;
    }
    return s->lock_at >= 0 || s->first_at >= 0 ? has_let_go(s) : run_now() - s->used_at > UNUSED_MS;
}

/* Only the thread that destroys sessions may hold one without being its user. */
static void let_lock_lapse(void)
{
    struct session *s;

    pthread_mutex_lock(&mutex);
    for (s = sessions; s != NULL; s = s->next) {
        if (s->lapses_at != 0 && run_now() >= s->lapses_at && pthread_mutex_trylock(&s->mutex) == 0) {
            break;
        }
    }
    pthread_mutex_unlock(&mutex);
    if (s != NULL) {
        s->lapses_at = 0;
        s->ext.methods->lapse(s->ext.r);
        pthread_mutex_unlock(&s->mutex);
    }
}

static void *tidy(void *arg)
{
    for (;;) {
        struct session **link = &sessions, *over;

        let_lock_lapse();
        pthread_mutex_lock(&mutex);
        while (sessions == NULL) {
            pthread_cond_wait(&there_is_one, &mutex);
        }
        while (*link != NULL && !is_over(*link)) {
            link = &(*link)->next;
        }
        over = *link;
        *link = over != NULL ? over->next : NULL;
        pthread_mutex_unlock(&mutex);
        if (over != NULL) {
            destroy(over);
        } else {
            sleep_ms(LOOK_MS);
        }
    }
    return arg;
}

bool sessions_init(bool shows_ways)
{
    pthread_t t;

    shows = shows_ways;
    return pthread_create(&t, NULL, tidy, NULL) == 0;
}
