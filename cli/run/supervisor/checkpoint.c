#include "cli/run/supervisor/checkpoint.h"

#include <errno.h>

#include "cli/run/supervisor/session.h"

#define SHM_CHECKPOINT (SHM_WRITE + 1)
#define AFTER_COMMIT_MS 50
#define STREAK_MAX 16

static int step(struct session *s, struct call *c, enum run_checkpoint which)
{
    call_may_wait(c);
    return s->ext.methods->checkpoint(s->ext.r, which) == SQLITE_OK ? 0 : -EAGAIN;
}

/* The session may have begun when the database was empty. */
static bool open_wal(struct session *s, struct call *c)
{
    call_may_wait(c);
    return s->ext.methods->open(s->ext.r) == SQLITE_OK;
}

static int begin(struct session *s, struct call *c, int fd)
{
    struct program_checkpoint *k = &s->checkpoint;
    bool follows_commit = k->committed_at != 0 && run_now() - k->committed_at < AFTER_COMMIT_MS;
    bool seems_automatic = follows_commit && s->ext.methods->frames(s->ext.r) >= RUN_AUTOCHECKPOINT;

    if (k->thread != 0) {
        return k->fd == fd ? 0 : -EAGAIN;
    }
    k->committed_at = 0;
    if (follows_commit && k->streak == STREAK_MAX) {
        return -EAGAIN;
    }
    k->streak = follows_commit ? k->streak + 1 : 0;
    if (!seems_automatic && (!open_wal(s, c) || step(s, c, RUN_COPY_SOME) != 0)) {
        return -EAGAIN;
    }
    k->thread = c->n.pid;
    k->fd = fd;
    return 0;
}

/* SQLite takes no read lock between its attempts, which is when a writer would queue. */
static int64_t lock_writers_out(struct session *s, struct call *c, const struct request *q,
                                shm_server *others)
{
    struct request unlock = *q;
    int64_t answer;

    s->checkpoint.streak = 0;
    session_reserve(s, c);
    answer = others(s, c, q);
    if (answer != 0 || step(s, c, RUN_COPY_ALL) == 0) {
        return answer;
    }
    unlock.lock.l_type = F_UNLCK;
    (void)others(s, c, &unlock);
    return -EAGAIN;
}

static int64_t serve_running(struct session *s, struct call *c, const struct request *q,
                             shm_server *others)
{
    const struct flock *l = &q->lock;
    bool is_marks = l->l_start == SHM_READ_FIRST + 1 && l->l_len == SHM_READ_LAST - SHM_READ_FIRST;

    if (l->l_type == F_WRLCK && l->l_start == SHM_WRITE && s->checkpoint.thread == c->n.pid) {
        return lock_writers_out(s, c, q, others);
    }
    if (l->l_type == F_WRLCK && is_marks && s->lock_at == q->fd) {
        return step(s, c, RUN_EXCLUDE_READERS);
    }
    if (request_unlocks(q) && is_marks) {
        return step(s, c, RUN_ADMIT_READERS);
    }
    if (request_unlocks_all(q) || (request_unlocks(q) && l->l_start == SHM_CHECKPOINT)) {
        s->checkpoint.thread = 0;
        (void)step(s, c, RUN_FINISH);
    }
    return others(s, c, q);
}

int64_t checkpoint_serve(struct session *s, struct call *c, const struct request *q,
                         shm_server *others)
{
    struct program_checkpoint *k = &s->checkpoint;
    const struct flock *l = &q->lock;

    if (l->l_type == F_WRLCK && l->l_start == SHM_CHECKPOINT && l->l_len == 1) {
        return begin(s, c, q->fd);
    }
    if (k->thread != 0 && k->fd == q->fd) {
        return serve_running(s, c, q, others);
    }
    if (request_unlocks(q) && l->l_start == SHM_WRITE && s->lock_at == q->fd) {
        if (k->committed_at != 0) {
            k->streak = 0;
        }
        k->committed_at = run_now();
    }
    return others(s, c, q);
}

void checkpoint_at_close(struct session *s, struct call *c)
{
    if (open_wal(s, c)) {
        (void)step(s, c, RUN_CLOSE);
    }
}
