/* The wal-index as this connection's SQLite sees it: which transactions are there, and
 * which are not yet.
 *
 * Its first page is one of the connection's own. What SQLite finds there is decided when
 * it asks for a lock (lock_read.c, lock.c), and what it writes there is published when it lets go
 * of the write lock. So a writer can begin on top of transactions that are accepted but
 * not committed yet, while everybody else sees committed ones only.
 *
 *     0        96                 136               4096          16384        32768
 *     +--------+------------------+-----------------+-------------+------------+
 *     | header | checkpoint info, | pages of frames | 991 to 4062 | hash table |
 *     |        | read marks       | 1 to 990        |             |            |
 *     +--------+------------------+-----------------+-------------+------------+
 *      own copy, if the kernel's pages have   4 KiB |      16 KiB |     64 KiB |
 *
 * The rest is shared, as the later regions are.
 *
 * A page of its own cannot always be had: a connection that had its WAL open before the
 * extension was loaded, a read-only one. SQLite sees the
 * shared one then, and all functions below work on that. */
#ifndef FLOTILLA_EXT_INDEX_H
#define FLOTILLA_EXT_INDEX_H

#include <stddef.h>
#include <stdint.h>

#define INDEX_HEADER 48 /* bytes of one copy of the header */
#define INDEX_FRAMES_LONG 4000 /* from here on the daemon insists on a new WAL (upkeep.h) */

typedef volatile void index_page;

struct index
{
    index_page *shared; /* region 0; NULL: not mapped */
    index_page *seen;   /* by SQLite: the same memory, or an own first page before it */
    size_t own_bytes;   /* of the region that an own page covers */
};

/* Region 0 is mapped at *region. own: SQLite does not know that address yet, and gets the
 * one that *region is then. */
void index_open(struct index *x, index_page **region, bool own);
void index_close(struct index *x);

/* Show SQLite what is committed now. True: it has seen something older, and may have read
 * it since it asked for its last lock. */
bool index_refresh(struct index *x);

/* The same once the connection has the right to write. Must come before it publishes. */
void index_refresh_to_write(struct index *x);

/* Is there a page of its own? */
bool index_is_own(const struct index *x);

/* Show SQLite what only it may see: transactions up to this header. */
void index_show(struct index *x, const uint8_t header[INDEX_HEADER]);

/* Does everybody see this header now? */
bool index_is_published(const struct index *x, const uint8_t header[INDEX_HEADER]);

/* Have SQLite clean up behind the last frame before it writes there. */
void index_expect_rest(struct index *x);

/* Show it the read marks, and how much was checkpointed, as they are now. */
void index_refresh_marks(struct index *x);

/* Is there a read mark that is nearly up to date? To set a newer one costs a reader more than the
 * few frames are worth, which it keeps from being checkpointed; unless the WAL is long. */
bool index_has_recent_mark(const struct index *x);

/* SQLite has set the mark of this reader, whose lock it has. */
void index_publish_mark(struct index *x, int reader);

/* Show everybody what SQLite has made of the index. It has the right to write. */
void index_publish(struct index *x);

/* Only which pages its frames have, and their hash table if that is a copy. */
void index_publish_frames(struct index *x);

/* The same if it has recovered the index. */
void index_publish_recovered(struct index *x);

/* Of what SQLite sees; 0 when it is not mapped. */
uint32_t index_frames(const struct index *x);
uint32_t index_pages(const struct index *x);
uint32_t index_page_size(const struct index *x);
void index_copy(const struct index *x, uint8_t out[INDEX_HEADER]);

#endif
