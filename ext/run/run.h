/* What the extension does for `flotilla run` (cli/run/run.h).
 *
 * A program that was started in this way knows nothing of the cluster, so two rules are added
 * while RUN_VARIABLE is set:
 *
 *   - no commit ends as "unknown". It is held until its outcome is known. If that cannot be told
 *     any more, the program is killed, which SQLite's users know as a crash during COMMIT
 *   - if the variable names a file, that is a struct run_permit, and nothing is committed after
 *     its time. Its lease is part of each commit id, so that the leader checks that too (lib/format/program.h)
 *
 * A program with a SQLite of its own has a supervisor, which opens a connection for it and calls
 * struct run_methods where that SQLite locks and writes. The program's SQLite publishes the
 * transaction in the wal-index. */
#ifndef FLOTILLA_EXT_RUN_H
#define FLOTILLA_EXT_RUN_H

#include <errno.h>
#include <signal.h>
#include <stdint.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/base/clock.h"
#include "lib/format/program.h"

#define RUN_VARIABLE "FLOTILLA_RUN"

/* The layout is fixed: after an upgrade, the runner may be of another release than the extension. */
struct run_permit
{
    _Atomic int64_t until; /* run_now() */
    uint64_t reserved;
    _Atomic uint32_t lease;  /* 0: none */
    _Atomic uint32_t serial; /* counts the commits of all the program's processes */
    uint64_t device, inode;  /* of the runner's node directory; 0: not known */
};

/* Another directory may belong to another cluster, where the lease's number means something else. */
static inline bool run_lease_covers(const struct run_permit *permit, const char *dir)
{
    struct stat st;

    return permit->inode == 0 || stat(dir, &st) != 0 || (st.st_dev == permit->device && st.st_ino == permit->inode);
}

#define RUN_PERMIT_UNREADABLE \
    "this process cannot read the permit of 'flotilla run', which has exited or runs as another user: " \
    "start that as this process's user"

/* Milliseconds that go on while the machine is suspended. */
static inline int64_t run_now(void)
{
    return boot_ms();
}

/* Returns only when the process can get no answer any more. Process 1 ignores its own SIGKILL. */
static inline void run_kill(pid_t pid)
{
    while (kill(pid, SIGKILL) != 0 && errno == EPERM) {
        sleep_ms(1000);
    }
    if (pid == getpid()) {
        _exit(128 + SIGKILL);
    }
}

struct replicated;

#define RUN_AUTOCHECKPOINT 1000 /* frames: SQLite's default */

/* The steps of a checkpoint (ext/checkpoint.c). */
enum run_checkpoint {
    RUN_COPY_SOME,       /* as far as readers allow */
    RUN_COPY_ALL,        /* with the write lock */
    RUN_EXCLUDE_READERS, /* with it, too: SQLite may restart the WAL in the index */
    RUN_ADMIT_READERS,
    RUN_FINISH,
    RUN_CLOSE /* by itself: a connection closes */
};

/* All return SQLite's codes. One thread at a time may call them for a connection. */
struct run_methods
{
    /* The program opens one of the database's files. */
    int (*open)(struct replicated *r);

    /* It has a snapshot, and wants the write lock. Waits up to ms, but not for another writer.
     * is_first: it has found the database empty, and this begins its first transaction. */
    int (*lock)(struct replicated *r, int ms, bool is_first);

    /* True: the program should get the lock before it reads again. */
    bool (*unlock)(struct replicated *r);

    /* It has no snapshot yet: queue for the lock, and have it kept for a moment. More than 0: no daemon
     * keeps it, so the connection does, and the caller must call lapse after that many ms. */
    int (*reserve)(struct replicated *r);
    void (*lapse)(struct replicated *r);

    /* A write of whole headers and pages to the WAL. That of a commit frame's page returns when
     * the commit is decided. */
    int (*write)(struct replicated *r, const void *data, int n, int64_t at);

    /* Commit the first transaction, which is the first `size` bytes of this file. */
    int (*commit_first)(struct replicated *r, int fd, int64_t size);

    /* The descriptor that has the fence's lock. *serial changes when it is another one. */
    int (*fence)(struct replicated *r, uint64_t *serial);

    /* Why the last call failed. */
    const char *(*error)(struct replicated *r);

    int (*checkpoint)(struct replicated *r, enum run_checkpoint step);

    /* The length of the WAL. */
    uint32_t (*frames)(struct replicated *r);

    /* Is the transaction that has the write lock committed? */
    bool (*has_committed)(struct replicated *r);

    /* Wait until a read is fresh. *has_moved: the wal-index has changed meanwhile. */
    int (*confirm)(struct replicated *r, int ms, bool *has_moved);
};

/* sqlite3_file_control() with this fills in the rest. Before the connection has read. */
#define RUN_FCNTL 0x466c6f01
struct run_control
{
    uint32_t pid; /* of the program */
    const struct run_methods *methods;
    struct replicated *r;
};

#endif
