/* The bytes of raft's journal (journal.h). Numbers are little-endian.
 *
 * A file, journal-NUMBER with 16 hexadecimal digits:
 *
 *    0  "FLOJRNL1"
 *    8  u64  salt: random, another one in each file
 *   16  frames, a multiple of 8 bytes each; what is behind the last one counts for nothing
 *
 * A frame is what was written at once, and is there as a whole or not at all:
 *
 *    0  u64  XXH3 of all that follows, seeded with salt + where the frame begins: a copy
 *            of a frame elsewhere, in somebody's data say, is none
 *    8  u32  kind
 *   12  u32  0
 *   16  u64  number: one more than that of the frame before it, through all files
 *   24  u64  length of the body
 *   32  the body, padded with zeros to a multiple of 8
 *
 *   BASE      u64 term, vote, first, next; snapshot     everything but the entries. The
 *                                                       first frame of each file, and
 *                                                       nowhere else
 *   VOTE      u64 term, vote; what follows counts for nothing
 *   ENTRIES   u64 first, n; n times u64 term, u32 type, u32 length; the entries' bytes.
 *             What was in the log from `first` on is replaced
 *   SNAPSHOT  u64 first; snapshot                       the log begins at `first` now
 *
 *   snapshot  u64 index; unless that is 0: u64 term, configuration_index,
 *             length of the configuration, length of the data; both */
#ifndef FLOTILLA_JOURNAL_BYTES_H
#define FLOTILLA_JOURNAL_BYTES_H

#include <raft.h>
#include <stddef.h>
#include <stdint.h>

#include "lib/base/buf.h"

#define JOURNAL_HEAD 16
#define FRAME_HEAD 32
#define FRAME_BODY_MAX (256ull << 20)

enum frame_kind {
    FRAME_BASE = 1,
    FRAME_VOTE = 2,
    FRAME_ENTRIES = 3,
    FRAME_SNAPSHOT = 4
};

/* Borrowed memory, of the file that was read or of raft. index 0: there is none. */
struct journal_snapshot
{
    uint64_t index, term, conf_index;
    const void *conf, *data;
    size_t conf_len, data_len;
};

struct frame
{
    uint32_t kind;
    uint64_t number;
    struct cursor body;
    size_t end; /* where the next one begins */
};

/* ---- Reading: any bytes will do ---------------------------------------------------- */

/* Is it a journal's file? */
bool journal_read_head(const void *file, size_t size, uint64_t *salt);

/* The frame that begins there. False: none that is whole. */
bool frame_read(const void *file, size_t size, size_t at, uint64_t salt,
                struct frame *out);

/* Is there a whole frame with a number over this one, anywhere behind `at`? Then what
 * stands at `at` was whole once, also if only zeros are left of it. */
bool frame_is_behind(const void *file, size_t size, size_t at, uint64_t salt,
                     uint64_t number);

void journal_get_snapshot(struct cursor *c, struct journal_snapshot *out);

/* ---- Writing ------------------------------------------------------------------------- */

void journal_put_head(uint8_t out[JOURNAL_HEAD], uint64_t salt);

int journal_put_snapshot(struct buf *out, const struct journal_snapshot *s);

/* A frame at the end of out: begin it, put the body, and end it. seed: salt + where in the
 * file it will stand. */
int frame_begin(struct buf *out, size_t *begin);
int frame_end(struct buf *out, size_t begin, enum frame_kind kind, uint64_t number,
              uint64_t seed);

#endif
