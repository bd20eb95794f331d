/* A digest: where a finished segment has its page images, so that an index (page_index.h) need not
 * read the segment. Only segments with large images and no parcel get one. Numbers are little-endian.
 *
 *   header   u64 XXH3-64 of all that follows; u64 and u64 the database's checksum at the segment's
 *            beginning and end; u64 the page size
 *   item …   u32 page, u32 offset, u32 bytes, u32 hash, as in struct image_place
 *            or, at the end of each change, u32 0, u32 the database's pages, u64 0
 *
 * It is not synced: without a valid one, readers are only slower. */
#ifndef FLOTILLA_DIGEST_H
#define FLOTILLA_DIGEST_H

#include "lib/history/page_index.h"

/* Returns the bytes that it has added to the track; 0 if the segment gets no digest. */
uint64_t digest_write(const char *dir, const char *db, struct track_file segment);

/* Commit the changes of this listed segment, which lead from one checksum to the other. FLO_NOTFOUND:
 * it has no valid digest, and the index is as it was. Other errors are the index's. */
int digest_apply(struct page_index *x, const struct track_file *segment, uint64_t from, uint64_t to);

#endif
