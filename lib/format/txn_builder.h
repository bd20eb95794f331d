/* Builds the records of one transaction from its pages. They have max_bytes at most
 * (FLO_TOOBIG). Memory is bounded by that, or if a parcel may be made, by TXN_IN_LOG: what is
 * longer goes there, and one record remains, which names it. */
#ifndef FLOTILLA_TXN_BUILDER_H
#define FLOTILLA_TXN_BUILDER_H

#include "lib/format/entry.h"
#include "lib/format/parcel.h"

#define TXN_IN_LOG (4u << 20)

struct txn_builder
{
    struct record head; /* fields common to all fragments; no images */
    struct buf *records; /* n_records, each one encoded record; owned */
    size_t n_records;
    size_t n_cap;
    size_t n_earlier; /* transactions before the current one; see txn_builder_follow */
    uint64_t bytes;
    uint64_t max_bytes;
    uint64_t record_bytes, in_log_bytes; /* RECORD_BYTES_TARGET and TXN_IN_LOG; tests lower them */
    struct parcel *parcel;  /* borrowed; NULL: none may be made */
    const char *parcel_dir; /* borrowed */
    bool has_parcel;        /* a file is there, after an error, too */
    uint32_t n_in_parcel;   /* records */
    uint64_t parcel_bytes;  /* once it is finished */
    uint8_t *scratch; /* a page and two LZ4 outputs; owned */
    struct buf spare; /* of a record that went into the parcel; owned */
};

/* head gives db, txid, before, commit_id, origin, page_size, n_pages; copied.
 * after, fragment and n_fragments are set at the end. */
int txn_builder_init(struct txn_builder *b, const struct record *head,
                     uint64_t max_bytes);

/* After that: what does not fit into the log goes to this parcel, which is zeroed, in this
 * node's directory; NULL: it gets no name. */
void txn_builder_use_parcel(struct txn_builder *b, struct parcel *parcel, const char *dir);

/* Add a page; ascending pgno. before: as it was before the transaction, which makes
 * a small change a small record; NULL: it was not there. FLO_TOOBIG, FLO_NOMEM. */
int txn_builder_page(struct txn_builder *b, uint32_t pgno, const void *image,
                     const void *before);

/* Fix up after, fragment and n_fragments in every record. */
int txn_builder_finish(struct txn_builder *b, uint64_t after);

/* After txn_builder_finish: begin the next transaction of a group, which leaves n_pages. Add its
 * pages and finish it like the first. head then spans the group: after and n_pages are the last
 * transaction's. FLO_TOOBIG, here or with a page: each transaction must fit into one record. */
int txn_builder_follow(struct txn_builder *b, uint64_t commit_id, uint32_t n_pages);

/* Free everything; safe on a zeroed builder and after a failed init. */
void txn_builder_close(struct txn_builder *b);

#endif
