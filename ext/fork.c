/* What a forked child must let go of.
 *
 * A child inherits a copy of every descriptor, and with the fence's its lock, which
 * belongs to the open file, not to the process. Were the parent killed in a
 * transaction, its lock and its session would last for as long as any child lives:
 * a prefork server's workers, Python's multiprocessing. So each child closes them at
 * once. It unlocks nothing, for that would be the parent's lock.
 *
 *   closed      write fence, connection to the daemon, link to the leader, the fence
 *               of a replica that the parent opened as its daemon's stand-in
 *   kept        app.db, its WAL and wal-index: SQLite's, without locks of the parent's
 *
 * The parent's connections are of no use to the child, as ever with SQLite. One that
 * is used nevertheless has no fence, and so writes nothing (check_grant in
 * walfile.c), and connects anew. Before the child opens one of its own, what SQLite
 * remembers of the stand-in's lock is undone: not at the fork, for it takes a mutex.
 *
 * Threads: the registry is locked while the process forks, so that the child finds it
 * whole, and unlocked. Other locks may be held by threads that the child does not
 * have: none is taken, nothing is allocated or freed. vfork(), posix_spawn() and
 * system() run none of this; their descriptors end with exec(). */
#include "ext/guest/failover_impl.h"

#include <pthread.h>
#include <unistd.h>

/* The number of the replica's own fence: for this, lib/replica/replica.h has no function
 * that leaves the rest of a replica alone. */
#include "lib/replica/replica_impl.h"
#include "lib/base/this_process.h"

static void let_go_of_failover(struct failover *s)
{
    frames_drop(&s->link.frames);
    if (s->open) {
        fence_close(&s->replica.impl->fence);
    }
}

static void in_child(void)
{
    struct replicated *r;

    for (r = registry_first(); r != NULL; r = r->next) {
        fence_close(&r->fence);
        frames_drop(&r->client.frames);
        if (r->failover != NULL) {
            let_go_of_failover(r->failover);
        }
    }
    registry_leave();
}

/* To the kernel the WAL's WRITE lock is the parent's; to this process's SQLite it is
 * held here, by a connection that nobody uses any more. */
static void unlock_wal(struct failover *s)
{
    struct replica_impl *im = s->replica.impl;

    if (im->write_locked) {
        im->write_locked = false;
        shm_unlock(im->dbf, WAL_LOCK_WRITE, 1, true);
    }
}

void fork_prepare_open(void)
{
    struct replicated *r;

    registry_enter();
    for (r = registry_first(); r != NULL; r = r->next) {
        struct failover *s = r->failover;
        if (s != NULL && s->pid != this_process() && s->open) {
            s->open = false;
            unlock_wal(s);
        }
    }
    registry_leave();
}

int fork_register(void)
{
    return pthread_atfork(registry_enter, registry_leave, in_child) == 0
               ? SQLITE_OK : SQLITE_NOMEM;
}
