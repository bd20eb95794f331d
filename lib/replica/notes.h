/* What the writers under one grant say of themselves, in the fence file (fence.h).
 *
 * Clients pass a shared grant on without a word to the daemon, and their pending transactions may be proposed before
 * they have told of them, or by another client. So whoever has the fence writes here, for two readers:
 *
 *   - the daemon, which shows who has the lock (daemon/writers/top.h)
 *   - whoever proposes a transaction, and copies its *signature* into the record
 *
 * Nothing here decides a commit. Any content is valid, and a transaction whose note finds no room goes without. */
#ifndef FLOTILLA_NOTES_H
#define FLOTILLA_NOTES_H

#include <stdatomic.h>
#include <stdint.h>

#include "lib/format/author.h"

#define NOTE_STATEMENT_BYTES 256
#define NOTES_BYTES 4096              /* are always allocated */
#define NOTES_BYTES_MAX (256U << 10) /* for more than a thousand pending transactions */

struct fence;
struct txn_builder;

/* Of the transaction that has the fence, or had it last. */
struct note
{
    struct author author;
    char statement[NOTE_STATEMENT_BYTES]; /* its first, without values; "": not known */
};

struct notes
{
    _Atomic int64_t since_us;              /* uptime_us(); 0 while `note` is being replaced */
    _Atomic int64_t until_us;              /* 0: it goes on */
    _Atomic uint64_t waited_us, worked_us; /* sums that the daemon takes out: for the lock, and from then to COMMIT */
    _Atomic uint64_t published;            /* signatures up to this txid are no longer needed */
    _Atomic uint32_t n_signatures;
    struct note note;
    struct signature
    {
        uint64_t txid, commit_id;
        struct author author;
    } signatures[];
};

/* For a new grant. */
void notes_clear(const struct fence *f);

/* The holder of the fence commits: keep the note's author until that transaction is published. */
void notes_keep_author(struct fence *f, uint64_t txid, uint64_t commit_id);

/* Give each transaction in b its author. */
void notes_sign(const struct fence *f, struct txn_builder *b);

/* Copy the note as plain text, without the fence. False: it is no longer the one of since_us, and *out is unchanged. */
bool notes_read(const struct notes *n, int64_t since_us, struct note *out);

#endif
