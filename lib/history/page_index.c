/* See page_index.h. */
#include "lib/history/page_index.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "lib/replica/replica.h"
#include "lib/format/wal.h"

#define CACHE_BYTES (2u << 20)
#define PAGE_BYTES_MIN 512
#define CHAIN_MAX 16 /* a page that took more images is saved */

/* Numbers of images; 0 stands for the copy's page. */
struct page_state
{
    uint32_t newest;
    uint32_t previous; /* before newest */
    uint32_t saved;    /* the page is in saved_fd as of this image; 0: it is not */
};

static struct page_state *state_of(const struct page_index *x, uint32_t pgno)
{
    assert(pgno >= 1 && pgno <= x->pages.len / sizeof(struct page_state));
    return (struct page_state *)(void *)x->pages.data + (pgno - 1);
}

static int make_room(struct page_index *x, uint32_t n_pages)
{
    size_t bytes = n_pages * sizeof(struct page_state);

    if (bytes > x->pages.len) {
        if (buf_reserve(&x->pages, bytes - x->pages.len) != FLO_OK) {
            return FLO_NOMEM;
        }
        memset(x->pages.data + x->pages.len, 0, bytes - x->pages.len);
        x->pages.len = bytes;
    }
    return FLO_OK;
}

static int blame(const struct page_index *x, const struct track_file *f, int rc)
{
    return rc == FLO_OK ? rc : track_blame(x->images.track, f, rc, x->images.why);
}

int page_index_open(struct page_index *x, const struct track *t, const struct track_file *base,
                    char *why)
{
    int rc = FLO_OK;

    *x = (struct page_index){.base = *base,
                             .copy.fd = -1,
                             .cache = malloc(CACHE_BYTES),
                             .cached = calloc(CACHE_BYTES / PAGE_BYTES_MIN, sizeof *x->cached),
                             .saved_fd = -1};
    images_init(&x->images, t, why);
    buf_init(&x->pages, SIZE_MAX);
    buf_init(&x->written, SIZE_MAX);
    if (x->cache == NULL || x->cached == NULL) {
        rc = FLO_NOMEM;
    } else if (base->kind == TRACK_COPY && (rc = copy_open(&x->copy, t, base)) == FLO_OK) {
        x->page_size = x->copy.head.page_size;
        x->n_pages[SIDE_AFTER] = x->copy.head.n_pages;
        rc = make_room(x, x->copy.head.n_pages);
    }
    return blame(x, base, rc);
}

void page_index_close(struct page_index *x)
{
    copy_close(&x->copy);
    images_close(&x->images);
    buf_close(&x->pages);
    buf_close(&x->written);
    free(x->cache);
    free(x->cached);
    if (x->saved_fd >= 0) {
        close(x->saved_fd);
    }
}

/* ---- Changes ------------------------------------------------------------------------------- */

void page_index_begin(struct page_index *x)
{
    images_truncate(&x->images, x->n_images[SIDE_AFTER]);
    x->written.len = 0;
    x->staged_pages = x->n_pages[SIDE_AFTER];
}

/* A change's pages ascend, and a database grows page by page, but for the lock page. */
static int stage_page(void *index, uint32_t pgno, uint32_t *earlier)
{
    struct page_index *x = index;
    uint32_t next = x->staged_pages + 1 + (x->staged_pages + 1 == wal_lock_page(x->page_size));

    if (pgno > next || pgno > REPLICA_PAGES_MAX || (x->written.len > 0 && pgno <= x->images.last_pgno)) {
        return FLO_CORRUPT;
    }
    if (pgno > x->staged_pages) {
        x->staged_pages = pgno;
        *earlier = 0;
    } else {
        *earlier = state_of(x, pgno)->newest;
    }
    return buf_append(&x->written, &pgno, sizeof pgno);
}

static bool use_page_size(struct page_index *x, uint32_t page_size)
{
    x->page_size = x->staged_pages == 0 ? page_size : x->page_size;
    return x->page_size == page_size;
}

int page_index_stage_image(struct page_index *x, const struct track_file *segment, uint32_t page_size,
                           uint32_t pgno, struct image_place p)
{
    if (!use_page_size(x, page_size)) {
        return FLO_CORRUPT;
    }
    return images_add(&x->images, segment, pgno, p, (struct image_visitor){stage_page, x});
}

int page_index_stage(struct page_index *x, const struct track_file *segment, const struct record *rec,
                     uint64_t offset)
{
    if (!use_page_size(x, rec->page_size)) {
        return FLO_CORRUPT;
    }
    return images_add_record(&x->images, segment, rec, offset, (struct image_visitor){stage_page, x});
}

int page_index_commit(struct page_index *x, const struct track_file *segment, const struct change *c)
{
    const uint32_t *pgno;
    int rc = FLO_OK;

    if (c->has_parcel) {
        rc = images_add_parcel(&x->images, &c->parcel, (struct image_visitor){stage_page, x});
    }
    if (rc == FLO_OK) {
        rc = c->n_pages <= x->staged_pages ? make_room(x, x->staged_pages) : FLO_CORRUPT;
    }
    if (rc != FLO_OK) {
        return blame(x, c->has_parcel ? &c->parcel : segment, rc);
    }
    assert(x->images.n - x->n_images[SIDE_AFTER] == x->written.len / sizeof *pgno);
    x->n_pages[SIDE_BEFORE] = x->n_pages[SIDE_AFTER];
    x->n_pages[SIDE_AFTER] = c->n_pages;
    x->n_images[SIDE_BEFORE] = x->n_images[SIDE_AFTER];
    for (pgno = (const void *)x->written.data; x->n_images[SIDE_AFTER] < x->images.n; pgno++) {
        struct page_state *s = state_of(x, *pgno);

        s->previous = s->newest;
        s->newest = ++x->n_images[SIDE_AFTER];
    }
    return FLO_OK;
}

/* ---- Reading ------------------------------------------------------------------------------- */

static int read_copy(struct page_index *x, uint32_t pgno, uint8_t *page)
{
    int rc = pgno <= x->copy.head.n_pages ? copy_read(&x->copy, pgno, page) : FLO_CORRUPT;

    x->is_copy_damaged |= rc == FLO_CORRUPT;
    return blame(x, &x->base, rc);
}

/* XOR has no order, so the images are combined from the newest back to a whole page. */
static int assemble(struct page_index *x, uint32_t pgno, uint32_t newest, uint8_t *page)
{
    uint32_t size = x->page_size, slot = pgno % (CACHE_BYTES / size), id = newest, n_read = 0;
    uint8_t part[PAGE_BYTES_MAX], *in_cache = x->cache + (size_t)slot * size;
    uint64_t saved_at = (uint64_t)(pgno - 1) * size;
    struct page_state *s = state_of(x, pgno);

    for (bool is_difference = true; is_difference; n_read++) {
        uint8_t *into = n_read == 0 ? page : part;
        int rc = FLO_OK;

        is_difference = false;
        if (id == 0) {
            rc = read_copy(x, pgno, into);
        } else if (id == x->cached[slot]) {
            memcpy(into, in_cache, size);
        } else if (id != s->saved || read_at(x->saved_fd, into, size, saved_at) != FLO_OK) {
            rc = images_read(&x->images, &id, pgno, size, into, &is_difference);
        }
        if (rc != FLO_OK) {
            return rc;
        }
        if (into == part) {
            page_xor(page, part, size);
        }
    }
    if (n_read > 1) {
        x->cached[slot] = newest;
        memcpy(in_cache, page, size);
    }
    if (n_read > CHAIN_MAX) { /* on a full disk, the images are read again next time */
        int rc = track_write_temporary(x->images.track, &x->saved_fd, page, size, saved_at);

        s->saved = rc == FLO_OK ? newest : 0;
    }
    return FLO_OK;
}

/* Only pages from before the last change are cached and saved, so that both sides profit. */
int page_index_read(struct page_index *x, enum side side, uint32_t pgno, uint8_t *page)
{
    uint8_t before[PAGE_BYTES_MAX];
    uint32_t id = state_of(x, pgno)->newest;
    bool is_difference;
    int rc;

    assert(pgno <= x->n_pages[side]);
    if (pgno == wal_lock_page(x->page_size)) {
        memset(page, 0, x->page_size);
        return FLO_OK;
    }
    if (id <= x->n_images[SIDE_BEFORE]) {
        return assemble(x, pgno, id, page);
    }
    if (side == SIDE_BEFORE) {
        return assemble(x, pgno, state_of(x, pgno)->previous, page);
    }
    rc = images_read(&x->images, &id, pgno, x->page_size, page, &is_difference);
    if (rc == FLO_OK && is_difference && (rc = assemble(x, pgno, id, before)) == FLO_OK) {
        page_xor(page, before, x->page_size);
    }
    return rc;
}
