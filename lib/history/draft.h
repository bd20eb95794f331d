/* A database that is being put together in a file, from a whole copy and what has changed since.
 *
 * It keeps the checksum of the pages that it has (lib/base/position.h), and comes to a moment only if
 * that is the checksum which the database had then. After an error it is of no moment, and has to be
 * cleared.
 *
 * Errors: FLO_CORRUPT: what it was given is damaged, or does not fit; FLO_TOOBIG: over max_bytes;
 * FLO_SHUTDOWN: cancelled; FLO_FULL and FLO_IO, with errno; FLO_NOMEM. */
#ifndef FLOTILLA_DRAFT_H
#define FLOTILLA_DRAFT_H

#include <stdatomic.h>

#include "lib/format/entry.h"
#include "lib/history/ltx.h"

struct draft
{
    int fd; /* owned */
    struct moment at;
    uint32_t page_size, n_pages;
    uint64_t checksum;
    uint64_t max_bytes;           /* 0: any number */
    const atomic_bool *cancelled; /* borrowed; may be NULL */
    struct throttle throttle;
    uint8_t *pages; /* owned; room for two */

    /* Of one that leans on a copy. */
    bool leans;
    int copy_fd; /* owned; -1: the database was empty */
    uint64_t copy_txid;
    uint64_t *offsets; /* owned; of the pages in the copy */
    uint64_t *changed; /* owned; the last txid that wrote each page; 0: it is in the copy */
    uint32_t room;     /* in changed */
};

/* An empty database in a file without a name. To be closed after an error, too. */
int draft_open(struct draft *d, const char *folder);
void draft_close(struct draft *d);
int draft_clear(struct draft *d);

/* Go on by the pages of an LTX file, which must follow or overlap the draft's transaction. */
int draft_apply_ltx(struct draft *d, int fd);

/* Go on by the records of transactions. Then say which moment they have led to. */
int draft_apply_record(struct draft *d, const struct record *rec);
int draft_arrive(struct draft *d, uint32_t n_pages, struct moment at);

/* Make the file what `flotilla backup` would have written at that moment: in rollback mode, so that
 * it can be read where nothing can be written. Nothing can be applied afterwards. */
int draft_seal(struct draft *d);

/* A restore into an existing database changes some counters in SQLite's header. This is the checksum
 * that the draft, which is not empty, would have with those of this header; with NULL, with zeros. */
#define SQLITE_HEADER_BYTES 100
int draft_checksum_with(const struct draft *d, const uint8_t *header, uint64_t *checksum);

/* For a caller that needs only the pages that change: an empty draft becomes the whole copy in fd
 * without reading it, and takes the descriptor. -1 stands for an empty database. */
int draft_lean_on(struct draft *d, int fd);

/* Of such a draft: write an LTX file with what has changed after this txid, which is copy_txid or
 * later. */
int draft_write_changes(struct draft *d, uint64_t after_txid, int fd, struct ltx_head *head);

#endif
