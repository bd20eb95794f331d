/* A replica of known content, in a directory of its own that is removed when
 * the process ends. For targets that damage one of its files.
 *
 *   position 1   in app.db (checkpointed)
 *   position 2   in app.db-wal, two frames or more
 *   app.db-pos   has both, and was written in this boot */
#ifndef FLOTILLA_FUZZ_FIXTURE_H
#define FLOTILLA_FUZZ_FIXTURE_H

#include "lib/replica/replica_impl.h"

#define FIXTURE_PAGE 512u

struct bytes
{
    uint8_t *p; /* owned */
    size_t n;
};

struct fixture
{
    char dir[200];
    struct bytes db, wal, pos;
    struct position at[2]; /* what it was at, at 1 and at 2 */
    uint32_t n_pages;      /* at 2 */
    uint32_t wal_frames;
};

/* Made at the first call; the same object afterwards. */
struct fixture *fixture_get(void);

/* Write dir/name; p NULL: there is no such file. */
void fixture_write(const char *dir, const char *name, const void *p, size_t n);

/* Put all files back as they were (without wal-index and fence). */
void fixture_reset(const struct fixture *f, const char *dir);

/* XOR of the hashes of n pages. */
uint64_t fixture_checksum(const uint8_t *image, uint32_t n, uint32_t page_size);

#endif
