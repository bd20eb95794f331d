/* The bytes of data format 1; format1.h draws them. Any bytes will do. */
#ifndef FLOTILLA_FORMAT1_IMPL_H
#define FLOTILLA_FORMAT1_IMPL_H

#include "daemon/migrate/format1.h"

/* The version in metadata1 when the journal has taken its place. */
#define FORMAT1_GONE UINT64_MAX

/* Entries from several files, in order; each one's batch is the file's memory. */
struct format1_entries
{
    struct raft_entry *e; /* owned, raft_malloc's */
    size_t n, cap;
};

/* The checksum of these files. */
uint32_t format1_crc(const uint8_t *p, size_t n);

/* Add a segment's entries. *end: where the first batch begins that is not whole, or the
 * size. FLO_OK; FLO_CORRUPT: no segment; FLO_NOMEM. */
int format1_segment(uint8_t *file, size_t size, struct format1_entries *out, size_t *end);

/* Is there a whole batch anywhere behind `at`? */
bool format1_batch_is_behind(const uint8_t *file, size_t size, size_t at);

/* FLO_CORRUPT. */
int format1_meta(const uint8_t *file, size_t size, struct raft_snapshot *out);
int format1_metadata(const uint8_t *file, size_t size, uint64_t *version,
                     struct journal_content *out);

#endif
