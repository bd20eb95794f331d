/* The write fence: who may touch the WAL beyond its last commit.
 *
 * One file per replica, "<database>-fence", little-endian:
 *
 *   0            8                16   64                     512          4096
 *   +------------+----------------+----+----------------------+------------+---------+
 *   | "FLOFENC1" | grant, 0: none | 0  | struct baton, then 0 | forecast.h | notes.h |
 *   +------------+----------------+----+----------------------+------------+---------+
 *
 * The first releases made it 16 bytes long, and 0.5.0 without notes. The baton never leaves its
 * machine, and is worth nothing without the grant, so it is in the machine's byte order.
 *
 * Whoever holds the exclusive lock on byte 0 may append to the WAL and change
 * the wal-index; nobody else may. The daemon holds it, except while a client
 * of its node has the write lock: then it stores that grant's number, unlocks,
 * and the client locks, reads the number back and goes on only if it is its
 * own. A client that was stopped or has died can so never write over frames
 * that the daemon put there since: the kernel keeps the lock while the process
 * lives, and drops it when it ends. A lock on byte 1 tells who is next. Shared locks on byte
 * 2 are those of clients that do not know yet whether what they have written is committed.
 *
 * It is an open-file-description lock (F_OFD_SETLK), so closing another
 * descriptor of the file in the process does not drop it, and two connections
 * of one process exclude each other. A forked child shares it: the lock ends
 * when the holder unlocks, or when all that share it have exited. */
#ifndef FLOTILLA_FENCE_H
#define FLOTILLA_FENCE_H

#include <stdatomic.h>
#include <stddef.h>
#include <stdint.h>

/* The files that a grant is for. Its wal-index has the grant as its tag (lib/format/wal.h). */
struct granted_files
{
    uint64_t grant;         /* another than the fence's: an older release gave that, and names none */
    uint64_t database, wal; /* inodes */
};

/* What clients hand on that write one after the other (ext/commit/group_commit.c).
 * What is atomic may be used by anybody at any time; the rest belongs to whoever has the
 * lock. */
struct baton
{
    uint64_t txid, commit_id; /* of the last transaction */
    uint8_t index[48]; /* the wal-index header after it (lib/format/wal.h), if it has that */
    uint32_t has_index;
    uint32_t shared;         /* the grant was made for several */
    uint32_t pid;            /* of the last writer, as it knows itself */
    _Atomic uint32_t writing; /* a client is; still set when the lock is had: it died */
    _Atomic uint32_t open;    /* all that know the grant may take the fence */
    _Atomic uint32_t waiting; /* so many want it */
    _Atomic uint32_t invited; /* one of them was woken, and is next; a futex: see below */
    _Atomic uint32_t turn;    /* a futex: the others wait for it to change */
    _Atomic uint32_t come;    /* of those that were told of the grant, so many have had
                                 their turn, or given up */
    struct granted_files files;
    _Atomic uint32_t is_distant; /* the other nodes are, so that even a first transaction should share */
    _Atomic uint32_t is_claimed; /* the client has taken the lock over at the leader, beside its daemon */
    uint32_t id_prefix;           /* for commit ids (lib/format/commit_id.h); 0 from older releases */

    /* A transaction must ask the daemon again once boot_ms() has reached the sum of these two. An extension
     * of 0.5.0 compares the first with uptime_ms(); a daemon of 0.5.0 leaves the second 0. */
    _Atomic uint64_t fresh_until, suspended_ms;

    _Atomic uint32_t is_blocked; /* the client that writes waits for the pending transactions (ext/commit/careful.c) */
    uint64_t foreign_txid;       /* pending transactions up to it are another node's (daemon/writers/ride.c) */
};

enum { BATON_NOBODY, BATON_AWAKE, BATON_ASLEEP }; /* the client that is invited */

/* Sleep on one of the baton's futexes until somebody wakes it: true. False: after ms, or at once if it
 * has another value. */
bool baton_wait(_Atomic uint32_t *futex, uint32_t value, unsigned ms);

/* It is another turn: wake n of those that wait. */
void baton_wake(struct baton *b, int n);
void baton_wake_invited(struct baton *b);

struct fence
{
    int fd; /* -1 when closed; owned */
    struct baton *baton; /* mapped; NULL: there is no room for it */
    struct notes *notes; /* the same */
};

/* Open, creating it when create is set (mode 0660 & ~umask). The descriptor is
 * close-on-exec. FLO_NOTFOUND, FLO_CORRUPT (not a fence file; with create it
 * is made one, unless somebody holds its lock), FLO_FULL, FLO_IO. */
int fence_open(struct fence *f, const char *path, int create);
void fence_close(struct fence *f);

/* Map the baton and the notes if the file has got them since it was opened. A power loss may leave the file empty. */
void fence_find_baton(struct fence *f);

/* Allocate whole pages for that many bytes of notes. False: there is no room. */
bool fence_grow_notes(struct fence *f, size_t bytes);

/* Is the file long enough for them? */
bool fence_has_notes(const struct fence *f, size_t bytes);

/* Anybody may use them at any time. NULL if there is no baton. */
struct forecasts *fence_forecasts(const struct fence *f);

/* Has nobody written over it, or cut it off? */
bool fence_is_whole(const struct fence *f);

/* FLO_OK, FLO_BUSY when somebody else has it, FLO_IO. Taking it twice is ok. */
int fence_try_lock(struct fence *f);
void fence_unlock(struct fence *f);

/* While the daemon is away, guests wait in line for the replica's files. Each guest locks one byte
 * past the end of the fence file, with its arrival time as the offset. The earliest guest also locks
 * byte 1, which decides a tie. FLO_OK: the caller is next; FLO_BUSY, FLO_IO. */
int fence_try_next(struct fence *f, int64_t came_us);
void fence_leave_line(struct fence *f, int64_t came_us);

/* Transactions behind the last commit are to stay until their clients know what becomes of
 * them. Is there such a one? FLO_BUSY: yes; FLO_OK, FLO_IO. */
int fence_await_outcome(struct fence *f);
void fence_know_outcome(struct fence *f);
int fence_is_settled(struct fence *f);

/* A shared lock on byte 3: this connection has the WAL folded when it closes (ext/fold.c). The
 * last function tells whether another descriptor has that lock. */
void fence_promise_fold(struct fence *f);
void fence_withdraw_fold(struct fence *f);
bool fence_fold_is_promised(const struct fence *f);

/* Is a client of this node in a write transaction? False when in doubt. */
bool fence_client_writes(const struct fence *f);
bool fence_client_writes_at(const char *path); /* needs only the right to read the file */

/* The grant number. Only the holder of the lock calls fence_set. */
int fence_set(struct fence *f, uint64_t grant);
int fence_get(const struct fence *f, uint64_t *grant);

/* As fence_set with 0, but through the mapping: a write(2) may wait for the file system's journal. */
int fence_clear(struct fence *f);

#endif
