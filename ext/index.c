/* SQLite's view of the wal-index; see index.h.
 *
 * Its second copy of the header is written first and read last, as SQLite does, so that
 * nobody takes a half for the whole. */
#define _GNU_SOURCE
#include "ext/index.h"

#include <sched.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include "lib/format/wal.h"

#define INFO_AT (2 * INDEX_HEADER)
#define FRAMES_AT (INFO_AT + 40)
#define HASH_AT (WAL_REGION_BYTES / 2)
#define RECENT_FRAMES 256
#define LOOKS_MAX 1000 /* at a header that is just being written */

bool index_is_own(const struct index *x)
{
    return x->seen != x->shared;
}

/* Word by word: others read and write them meanwhile. */
static void copy_words(index_page *to, index_page *from, size_t at, size_t end)
{
    volatile uint32_t *t = to;
    volatile uint32_t *f = from;

    for (size_t i = at / 4; i < end / 4; i++) {
        __atomic_store_n(&t[i], __atomic_load_n(&f[i], __ATOMIC_RELAXED), __ATOMIC_RELAXED);
    }
}

/* ---- Mapping --------------------------------------------------------------------- */

/* Memory can be replaced only in whole pages of the kernel. */
static size_t first_page_bytes(void)
{
    size_t page = (size_t)sysconf(_SC_PAGESIZE);

    return page < WAL_REGION_BYTES ? page : WAL_REGION_BYTES;
}

/* The same memory at another address, with a page of our own over its beginning.
 * NULL: it cannot be had. */
static void *map_own(index_page *shared, size_t own_bytes)
{
    void *region, *page;

    region = mremap((void *)shared, 0, WAL_REGION_BYTES, MREMAP_MAYMOVE);
    if (region == MAP_FAILED) {
        return NULL;
    }
    page = mmap(region, own_bytes, PROT_READ | PROT_WRITE,
                MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED, -1, 0);
    if (page == MAP_FAILED) {
        munmap(region, WAL_REGION_BYTES);
        return NULL;
    }
    return region;
}

void index_open(struct index *x, index_page **region, bool own)
{
    void *mapped;

    if (x->shared != *region) {
        index_close(x);
        x->own_bytes = first_page_bytes();
        mapped = own && *region != NULL ? map_own(*region, x->own_bytes) : NULL;
        x->shared = *region;
        x->seen = mapped != NULL ? mapped : *region;
        index_refresh(x);
    }
    *region = x->seen;
}

void index_close(struct index *x)
{
    if (index_is_own(x)) {
        munmap((void *)x->seen, WAL_REGION_BYTES);
    }
    *x = (struct index){0};
}

/* ---- What is committed ------------------------------------------------------------- */

#define COMPARED (INFO_AT + 4) /* how much was checkpointed follows the headers */

/* Has SQLite the newest header? A torn one is not. Nor is one whose frames are all in the
 * database file now: SQLite would keep the WAL from being restarted for nothing. */
static bool is_current(const struct index *x)
{
    uint32_t seen[COMPARED / 4], shared[COMPARED / 4];

    copy_words(seen, x->seen, 0, COMPARED);
    copy_words(shared, x->shared, 0, COMPARED);
    return memcmp(seen, shared, sizeof seen) == 0;
}

/* Nobody has made the index yet, so no writer is about to finish its header. SQLite leaves the
 * first three bytes of an old one. */
static bool is_blank(const struct index *x)
{
    uint32_t zeros[INFO_AT / 4] = {0}, shared[INFO_AT / 4];

    copy_words(shared, x->shared, 0, INFO_AT);
    return memcmp(zeros, shared + 1, sizeof shared - sizeof *shared) == 0;
}

bool index_refresh(struct index *x)
{
    struct wal_index_hdr h;
    bool valid;

    if (!index_is_own(x) || is_current(x)) {
        return false;
    }
    for (int i = 0; !(valid = wal_index_read(x->shared, &h)) && i < LOOKS_MAX && !is_blank(x); i++) {
        sched_yield();
    }
    copy_words(x->seen, x->shared, INFO_AT, x->own_bytes);
    if (valid) {
        wal_index_store(x->seen, 1, &h);
        wal_index_store(x->seen, 0, &h);
    } else { /* nobody has made the index yet: SQLite recovers it */
        copy_words(x->seen, x->shared, 0, INFO_AT);
    }
    return true;
}

/* A copy of the hash table may have entries of a transaction that was dropped since, which no header
 * tells. A reader ignores them. A writer would make them valid, and publish them. */
void index_refresh_to_write(struct index *x)
{
    if (!index_refresh(x) && index_is_own(x) && x->own_bytes > HASH_AT) {
        copy_words(x->seen, x->shared, FRAMES_AT, x->own_bytes);
    }
}

void index_show(struct index *x, const uint8_t header[INDEX_HEADER])
{
    struct wal_index_hdr h;

    memcpy(&h, header, sizeof h);
    copy_words(x->seen, x->shared, INFO_AT, x->own_bytes);
    wal_index_store(x->seen, 1, &h);
    wal_index_store(x->seen, 0, &h);
}

bool index_is_published(const struct index *x, const uint8_t header[INDEX_HEADER])
{
    uint32_t shared[INDEX_HEADER / 4];

    copy_words(shared, x->shared, 0, INDEX_HEADER);
    return memcmp(shared, header, INDEX_HEADER) == 0;
}

/* It does so when it finds the next frame's page there; beyond the first page it finds what the
 * last writer put there. */
void index_expect_rest(struct index *x)
{
    size_t at = FRAMES_AT / 4 + index_frames(x);

    if (at < x->own_bytes / 4 && at < HASH_AT / 4) {
        ((volatile uint32_t *)x->seen)[at] = 1;
    }
}

void index_refresh_marks(struct index *x)
{
    if (index_is_own(x)) {
        copy_words(x->seen, x->shared, INFO_AT, FRAMES_AT);
    }
}

/* Frames behind a mark in use stay in the WAL: so a long one needs the newest mark. */
bool index_has_recent_mark(const struct index *x)
{
    uint32_t frames = index_frames(x);
    uint32_t recent = frames < INDEX_FRAMES_LONG ? RECENT_FRAMES : 0;

    for (int i = 1; i < WAL_READERS; i++) {
        uint32_t mark = wal_index_mark(x->seen, i);

        if (mark <= frames && frames - mark <= recent) {
            return true;
        }
    }
    return false;
}

/* ---- What SQLite has written ------------------------------------------------------- */

void index_publish_mark(struct index *x, int reader)
{
    if (index_is_own(x)) {
        wal_index_set_mark(x->shared, reader, wal_index_mark(x->seen, reader));
    }
}

void index_publish_frames(struct index *x)
{
    if (index_is_own(x)) {
        copy_words(x->shared, x->seen, FRAMES_AT, x->own_bytes);
    }
}

void index_publish(struct index *x)
{
    if (!index_is_own(x)) {
        return;
    }
    index_publish_frames(x);
    __sync_synchronize();
    copy_words(x->shared, x->seen, INDEX_HEADER, INFO_AT);
    __sync_synchronize();
    copy_words(x->shared, x->seen, 0, INDEX_HEADER);
}

void index_publish_recovered(struct index *x)
{
    if (index_is_own(x) && !is_current(x)) {
        wal_index_set_backfill(x->shared, wal_index_backfill(x->seen),
                               wal_index_attempted(x->seen));
        index_publish(x);
    }
}

/* ---- Reading it -------------------------------------------------------------------- */

uint32_t index_frames(const struct index *x)
{
    const volatile uint32_t *h = x->seen;

    return h != NULL ? h[4] : 0;
}

uint32_t index_pages(const struct index *x)
{
    const volatile uint32_t *h = x->seen;

    return h != NULL ? h[5] : 0;
}

uint32_t index_page_size(const struct index *x)
{
    const volatile uint16_t *h = x->seen;
    uint32_t n = h != NULL ? h[7] : 0;

    return (n & 0xfe00) + ((n & 1) << 16);
}

void index_copy(const struct index *x, uint8_t out[INDEX_HEADER])
{
    uint32_t header[INDEX_HEADER / 4] = {0};

    if (x->seen != NULL) {
        copy_words(header, x->seen, 0, INDEX_HEADER);
    }
    memcpy(out, header, INDEX_HEADER);
}
