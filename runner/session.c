#include "runner/session.h"

#include <errno.h>
#include <poll.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "cli/cli.h"
#include "core/db_name.h"
#include "core/db_place.h"

#define LOOK_MS 20 /* so long the lock of a process that has died may stay */
#define UNUSED_MS 10000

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
    return n == 0 && path[0] == '/' && strstr(path, " (deleted)") == NULL ? FILE_DB : FILE_OTHER;
}

struct session *session_find(const struct call *c, const char *path, int fd)
{
    struct session *s;

    pthread_mutex_lock(&mutex);
    for (s = sessions; s != NULL; s = s->next) {
        if (!s->is_retired && ((fd >= 0 && s->first_at == fd) || strcmp(s->path, path) == 0) &&
            syscall(SYS_tgkill, s->pid, c->n.pid, 0) == 0) { /* is it one of its threads? */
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

/* ---- Beginning and end --------------------------------------------------------------------- */

/* Closing the connection gives its lock back. The daemon publishes what the process could not. */
static void destroy(struct session *s)
{
    session_want_lock(s, false);
    sqlite3_close(s->db);
    if (s->first_file != NULL) {
        fclose(s->first_file);
    }
    close(s->pidfd);
    free(s);
}

static bool has_extension(const struct call *c)
{
    char line[PATH_MAX + 128];
    bool found = false;
    FILE *maps;

    snprintf(line, sizeof line, "/proc/%u/maps", c->n.pid);
    maps = fopen(line, "re");
    while (maps != NULL && !found && fgets(line, sizeof line, maps) != NULL) {
        found = strstr(line, "/flotilla.so") != NULL || strstr(line, "/flotillad\n") != NULL;
    }
    if (maps != NULL) {
        fclose(maps);
    }
    return found;
}

static ino_t inode_of(const char *path)
{
    struct stat st;

    return stat(path, &st) == 0 ? st.st_ino : 0;
}

/* 0, or the answer to the call. A process of another user would get this one's rights. */
static int64_t open_connection(struct session *s, const struct call *c)
{
    if (call_number(c, "status", "\nUid:") != getuid()) {
        complain("process %d has changed its user, and cannot open %s: start 'flotilla run' as "
                 "that user", (int)s->pid, s->path);
        return -EACCES;
    }
    if (sqlite3_open(s->path, &s->db) != SQLITE_OK) {
        return -EACCES;
    }
    s->ext.pid = (uint32_t)s->pid;
    s->inode = inode_of(s->path);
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

/* Not in a transaction: its SQLite would go on as if it had the lock. */
static bool retire(struct session *s)
{
    if (pthread_mutex_trylock(&s->mutex) == 0) {
        s->is_retired = s->is_retired || (!s->has_lock && s->first_at < 0);
        pthread_mutex_unlock(&s->mutex);
    }
    return s->is_retired;
}

struct session *session_get(struct call *c, const char *path, bool opens, int64_t *answer)
{
    struct session *s = session_find(c, path, -1);
    bool has_own;

    if (s != NULL && !opens) {
        return s;
    }
    if (s == NULL && db_below_node(path) == NULL) {
        *answer = GO_ON;
        return NULL;
    }
    call_may_wait(c);
    has_own = has_extension(c);
    if (s != NULL) {
        if ((s->db == NULL ? has_own : !has_own && s->inode == inode_of(path)) || !retire(s)) {
            return s;
        }
        session_put(s);
    }
    s = must(calloc(1, sizeof *s));
    *s = (struct session){.pid = (pid_t)call_number(c, "status", "\nTgid:"), .n_users = 1,
                          .first_at = -1, .fence_at = -1, .mutex = PTHREAD_MUTEX_INITIALIZER};
    snprintf(s->path, sizeof s->path, "%s", path);
    s->pidfd = (int)syscall(SYS_pidfd_open, s->pid, 0);
    *answer = s->pidfd < 0 ? -errno : has_own ? 0 : open_connection(s, c);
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
    int fd = s->first_at >= 0 ? s->first_at : s->fence_at;
    char path[PATH_MAX], exe[32];

    snprintf(exe, sizeof exe, "/proc/%d/exe", (int)s->pid);
    return descriptor_path(s->pid, fd, path)[0] == '\0' && errno == ENOENT &&
           readlink(exe, path, sizeof path) > 0;
}

/* Nobody has its mutex while it has no users. */
static bool is_over(struct session *s)
{
    if (poll(&(struct pollfd){s->pidfd, POLLIN, 0}, 1, 0) > 0) {
        s->is_retired = true;
    }
    if (s->n_users > 0 || s->is_retired) {
        return s->n_users == 0;
    }
    return s->has_lock || s->first_at >= 0 ? has_let_go(s) : run_now() - s->used_at > UNUSED_MS;
}

static void *tidy(void *arg)
{
    for (;;) {
        struct session **link = &sessions, *over;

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
