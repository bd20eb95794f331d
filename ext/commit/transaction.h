/* A connection's write transaction: its states and its legal moves.
 *
 *            a frame            commit header         its page, with the lock alone
 *     BEGUN --------> WRITING <---------------> HELD -------------------.
 *       |                |  ^     or an error    ^                      |
 *       |                |  |                    | its page, with       |
 *       |                |  |    SQLite fails    v a shared lock        v       .--> COMMITTED
 *       |                |  '----------------- SEALED                DECIDING --|
 *       |                |                       | unlock               ^       '--> FAILED
 *       |                |                       v                      |
 *       '----------------'------------------> PENDING ------------------'
 *        unlock, having read pending transactions
 *
 *   BEGUN      nothing is in the WAL
 *   WRITING    frames are, but no commit frame
 *   HELD       the commit frame's header is held back in memory (walfile.c)
 *   SEALED     it is in the WAL, with the commit id in place of the salt (group_commit.c)
 *   STAGED     HELD, but SQLite has gone on to another database (joint.h). Then DECIDING, or FAILED
 *   PENDING    SQLite has unlocked; the outcome has to be awaited before the next transaction
 *   DECIDING   the client waits for the outcome (commit.c)
 *   COMMITTED  no error may say otherwise
 *   FAILED     it is not committed, or nobody knows. SQLite can only roll back
 *
 * A rollback is no move: the state stays until the connection next asks for the write lock.
 * The table of moves is in transaction.c. */
#ifndef FLOTILLA_EXT_TRANSACTION_H
#define FLOTILLA_EXT_TRANSACTION_H

#include <stdint.h>

#include "lib/replica/commit_rules.h"
#include "lib/format/wal.h"

#define WAL_HEADER 32
#define FRAME_HEADER 24

enum transaction_state {
    TXN_BEGUN,
    TXN_WRITING,
    TXN_HELD,
    TXN_STAGED,
    TXN_SEALED,
    TXN_PENDING,
    TXN_DECIDING,
    TXN_COMMITTED,
    TXN_FAILED
};

/* How a transaction has the write lock. */
enum writer {
    WRITER_ALONE,
    WRITER_STATEMENT, /* shared. It tells the application nothing early, so it can be rerun */
    WRITER_PIPELINED, /* shared. The application may have seen what it read: it is never rerun */
    WRITER_CAREFUL    /* the same, but it reads only what is committed (careful.c) */
};

#define CAREFUL_TRAIL 32
#define CAREFUL_ROOTS 32

typedef int pager_getter(void *pager, uint32_t pgno, void **page, int flags); /* SQLite's Pager.xGet */

struct careful
{
    pager_getter *get;             /* SQLite's own */
    uint32_t n_pages;              /* of its snapshot */
    uint32_t trail[CAREFUL_TRAIL]; /* a ring of the pages that it has used last */
    unsigned n_used;
    uint32_t roots[CAREFUL_ROOTS]; /* of the b-trees where the transaction has written among pending rows */
    bool has_appended[CAREFUL_ROOTS];
    unsigned n_roots;
    bool has_used_schema; /* a new table's root may be a free page that still names its old children */
    bool is_doomed; /* it has waited for the pending transactions in vain */
};

/* Which part of a frame SQLite writes first: the header, or since 3.55 the page. */
enum frame_order { ORDER_NOT_KNOWN, ORDER_HEADER_FIRST, ORDER_PAGE_FIRST };

struct transaction
{
    enum transaction_state state; /* changed only by the functions below */
    enum writer writer;
    uint64_t grant;
    uint64_t claim;     /* the leader's number of the grant */
    uint64_t txid;      /* position before it */
    uint32_t first;     /* mxFrame when it began */
    uint32_t page_size; /* 0: not known yet */

    /* walfile.c */
    enum frame_order order;
    uint8_t header[FRAME_HEADER]; /* of the commit frame, from HELD on */
    uint64_t held_at;             /* its offset */
    uint32_t blank;               /* the first frame whose header has no checksum yet; or 0 */
    bool unfinished;              /* such headers could not be written: the daemon has to */

    /* page_check.c */
    uint32_t n_hashed; /* frames after `first` */

    /* group_commit.c */
    bool after_death; /* the last client with the fence was killed while it wrote */
    uint64_t behind;  /* the commit id of the pending transaction before it; or 0 */

    struct careful careful;

    /* joint.c */
    struct wal_index_hdr index_before, index_after;
    bool has_index;   /* SQLite has written index_after, and takes the part as committed */
    bool may_be_last; /* it is not known whether another part follows */
    bool is_unlocked; /* SQLite has let the write lock go, but it is kept */

    /* commit.c */
    struct commit_part part;
    uint32_t last_frame;  /* 0: it has written nothing */
    struct commit commit; /* of this transaction; with last_frame 0, of the one before it */
    enum { ANSWER_NONE, ANSWER_COMMITTED, ANSWER_SEEN } answer; /* the daemon's, if it was a success */
    uint64_t request;     /* 0: the daemon was not asked, or is gone */
    int64_t until;        /* uptime_ms(): the answer is awaited */
    int outcome;          /* an SQLite code, once a pending transaction is decided */
};

/* Forget the last transaction, whose outcome must not be outstanding. */
void transaction_begin(struct transaction *t);

void transaction_enter(struct transaction *t, enum transaction_state next);

/* If a header is held back, its commit is not going to happen. */
void transaction_drop_header(struct transaction *t);

static inline bool transaction_shares(const struct transaction *t)
{
    return t->writer != WRITER_ALONE;
}

#endif
