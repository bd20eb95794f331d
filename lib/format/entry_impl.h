/* The layout of records (entry.h), for those who read and build them: entry.c and
 * txn_builder.c. */
#ifndef FLOTILLA_ENTRY_IMPL_H
#define FLOTILLA_ENTRY_IMPL_H

#include "lib/format/entry.h"

#define RECORD_HEADER 8
#define AT_AUTHOR_WORDS 5 /* in the header */
#define RECORD_FIXED 56 /* a TRANSACTION's body without its images */
#define IMAGE_HEADER 16
#define RECORD_PARCEL 5 /* a kind: once decoded, it is a transaction with parcel_bytes */

enum { ENCODING_RAW = 0, ENCODING_LZ4 = 1, ENCODING_LZ4_DIFFERENCE = 2 };

/* Offsets in a TRANSACTION's body. */
enum { AT_AFTER = 16, AT_COMMIT_ID = 24, AT_IMAGES = 44, AT_FRAGMENT = 48, AT_FRAGMENTS = 52 };

/* One record holds at most the target and one page more. */
#define RECORD_BYTES_MAX (RECORD_BYTES_TARGET + 65536 + 4096)

static inline size_t pad8(size_t n)
{
    return (n + 7) & ~(size_t)7;
}

struct image
{
    uint32_t pgno;
    uint8_t encoding;
    uint32_t stored;
    const uint8_t *bytes;
};

/* A record without a body. */
int record_put_header(struct buf *out, enum record_kind kind, const char *db);

#endif
