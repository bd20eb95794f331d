/* A segment: some entries of raft's log (lib/format/entry.h) that are about one database, as they came.
 * Numbers are little-endian.
 *
 *   header    "FLH1", u32 0, u64 txid, u64 checksum: where the database is before the first entry;
 *             u64 raft's index and i64 the time then; u64 XXH3-64 of these 40 bytes
 *   frame …   u64 raft's index, i64 time, u64 XXH3-64 of these and the entry's header; the entry
 *
 * Segments are only appended to, and are not synced each time. So a segment ends at the first frame
 * that is not whole. Whether something is missing then shows in the header of the next one. */
#ifndef FLOTILLA_SEGMENT_H
#define FLOTILLA_SEGMENT_H

#include "lib/format/entry.h"
#include "lib/history/io.h"

#define SEGMENT_HEADER 48
#define SEGMENT_FRAME_HEADER 24

struct segment_frame
{
    uint64_t index;
    int64_t time_us;
    struct wire_blob entry, records; /* borrowed; the second is a part of the first */
    struct record first, last;       /* more than one: transactions that were committed together */
};

/* Fill entry, records, first and last. FLO_CORRUPT, FLO_VERSION. */
int segment_decode_entry(const void *entry, size_t n, struct segment_frame *f);

/* Append. FLO_TOOBIG, FLO_NOMEM. */
int segment_put_header(struct buf *out, struct moment start, uint64_t index);
int segment_put_frame(struct buf *out, const struct segment_frame *f);

struct segment
{
    struct input in; /* its descriptor is owned; -1: closed */
    struct moment start;
    uint64_t index;
};

/* FLO_NOTFOUND, FLO_CORRUPT, FLO_IO with errno: then it is closed. */
int segment_open(struct segment *s, const char *path);
void segment_close(struct segment *s);

/* The next frame, valid until the next call. FLO_NOTFOUND: the file ends before it does, for now.
 * FLO_CORRUPT: something else than a frame follows. FLO_IO. */
int segment_next(struct segment *s, struct segment_frame *f);

/* Read on to the last frame of the entry that follows *at, and move *at behind it. FLO_NOTFOUND also at a drop;
 * FLO_CORRUPT also if the frames are of another position. */
int segment_follow(struct segment *s, struct position *at, struct segment_frame *f);

#endif
