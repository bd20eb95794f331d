/* Checkpoints that a connection waits for: when it closes (fold.c), and when the application asks
 * for one (checkpoint.c). Only the replica's owner writes to the database file. */
#ifndef FLOTILLA_EXT_CHECKPOINT_H
#define FLOTILLA_EXT_CHECKPOINT_H

#include <stdint.h>

#include "lib/wire/wire.h"
#include "ext/run/run.h"

struct replicated;

struct checkpoint
{
    /* fold.c */
    uint64_t promised_in;   /* the fence_serial of the descriptor with its promise; or 0 */
    bool first_is_unfolded; /* the database's first transaction is only in the WAL */

    /* checkpoint.c */
    bool is_running;        /* SQLite believes that it has the CHECKPOINT lock */
    bool next_is_automatic; /* the last commit has reached wal_autocheckpoint */
    bool excludes_readers;  /* it has the locks to restart the WAL */
    bool may_have_restarted;
};

/* ---- fold.c ---- */

/* Copy what is published into the database file. The index is mapped. FLO_BUSY: a reader is in
 * the way; r->error explains every failure. */
int fold_now(struct replicated *r, enum wire_checkpoint kind);

/* The first transaction is committed. SQLite has written it with a rollback journal, so programs
 * expect it in the file at once. */
void fold_first(struct replicated *r, uint64_t bytes);

/* The connection is about to write. Until it closes, others that close leave the fold to it. */
void fold_promise(struct replicated *r);
void fold_at_close(struct replicated *r);

/* ---- checkpoint.c: all return SQLite's codes ---- */

/* SQLite releases the write lock of a transaction. */
void checkpoint_note_write(struct replicated *r);

/* xShmLock for CHECKPOINT, and for every exclusive lock while the checkpoint is running. */
int checkpoint_lock(struct replicated *r, int offset, int n, int flags);

/* The steps of that, which the supervisor of `flotilla run` takes for a program. */
int checkpoint_step(struct replicated *r, enum run_checkpoint step);

#endif
