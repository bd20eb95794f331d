/* A file system that fails: where the crash tests end the process, and what a
 * power loss leaves of its files.
 *
 * STEPS. Everything that the replica writes passes one of these, and each is a
 * point at which the process can be ended:
 *
 *   through SQLite's VFS "unix", which a shim of that name replaces: write,
 *   truncation, sync, deletion, barrier, exclusive shared-memory lock
 *   into mapped memory, through functions of lib/ that the linker wraps: slots
 *   and head of the position file, page hashes, entries, headers, marks and
 *   backfill of the wal-index
 *   by system call, wrapped too: the fence, unlink, allocation, fsync
 *
 * What is done in pieces has a second point with half of it done: a write, a
 * slot, a wal-index header, a wal-index entry, the hashes of a transaction.
 *
 * KILL. Everything written so far stays.
 *
 * POWER LOSS. All files in the directory were on disk when crash_arm was
 * called. From then on, a write is on disk once its file was synced; until
 * then each 512-byte sector of it is, or is not, whatever the order. A new size
 * of a file is like a write. A file that was made is there once it or the
 * directory was synced; one that was deleted may come back, with what it had on
 * disk, until the directory is synced; SQLite does that when it first syncs a
 * journal or WAL that it made. Of the position file, which is mapped, each
 * sector is as at its last sync or as now; its first sector, the one with the
 * slots, is as it was at any moment in between. The shared memory is lost, and
 * the machine has another boot id.
 *
 * A DISK THAT FAILS ONCE. One sync of a file fails. What was written to the file since the
 * last good sync never gets to the disk, though whoever reads the file still finds it: the
 * system takes it for written. The next sync succeeds. A page of the position file gets to
 * the disk again once somebody stores into it. */
#ifndef CRASH_FAULTFS_H
#define CRASH_FAULTFS_H

#include <stdint.h>

#include "lib/replica/replica.h"

enum step {
    STEP_NONE,
    STEP_WRITE,
    STEP_HALF_WRITE,
    STEP_TRUNCATE,
    STEP_SYNC,
    STEP_DELETE,
    STEP_BARRIER,
    STEP_LOCK,
    STEP_SLOT,
    STEP_HALF_SLOT,
    STEP_BOOT,
    STEP_HASHES,
    STEP_HALF_HASHES,
    STEP_REHASH,
    STEP_HEADER,
    STEP_HALF_HEADER,
    STEP_ENTRY,
    STEP_HALF_ENTRY,
    STEP_CLEAN,
    STEP_HALF_CLEAN,
    STEP_BACKFILL,
    STEP_MARK,
    STEP_FENCE,
    STEP_UNLINK,
    STEP_ALLOCATE,
    STEP_FSYNC,
    STEP_END, /* the program has ended; its connections are open */
    N_STEPS
};

extern const char *const step_names[N_STEPS];

/* The exit code of a process that ended itself at a step is this plus it. */
#define CRASH_EXIT 100

/* Which kinds of step a power loss can tell apart: those between which files
 * change. */
enum crash_kind { CRASH_KILL, CRASH_POWER };

/* The two extremes; random ones come on top of them. */
#define DISK_VARIANTS 2u

/* Register the shim as "unix". Until crash_arm it passes everything on but
 * syncs, which it leaves out: no test's outcome depends on a real disk. */
void crash_register(void);

/* End this process at its at-th step from now on. For a power loss, leave the
 * files in disk.0, disk.1, … (n_variants of them) under `out`: the first with
 * nothing kept that was not synced, the second with everything, the others with
 * a random part chosen by seed. r is the replica that will be used. */
void crash_arm(enum crash_kind kind, unsigned at, struct replica *r,
               const char *dir, const char *out, unsigned n_variants,
               uint64_t seed);

/* For a power loss: the at-th sync from now on fails, once. */
void crash_fail_sync(unsigned at);

/* Has it? */
bool crash_sync_has_failed(void);

/* A step of the test's own. */
void crash_step(enum step s);

/* The power is lost now. */
void crash_now(void) __attribute__((noreturn));

#endif
