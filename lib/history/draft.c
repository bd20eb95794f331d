/* See draft.h. */
#include "lib/history/draft.h"

#include <assert.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "lib/replica/replica.h"
#include "lib/format/wal.h"

#define PAGE_MAX 65536
#define AT_VERSIONS 18 /* in page 1: two bytes that say 1 for rollback mode, 2 for WAL mode */

int draft_open(struct draft *d, const char *folder)
{
    *d = (struct draft){.copy_fd = -1, .pages = malloc(2 * (size_t)PAGE_MAX)};
    d->fd = open_temporary(folder);
    d->throttle = (struct throttle){.fd = d->fd, .folder = -1};
    return d->fd < 0 ? flo_file_error(errno) : d->pages == NULL ? FLO_NOMEM : FLO_OK;
}

static void forget(struct draft *d)
{
    if (d->copy_fd >= 0) {
        close(d->copy_fd);
    }
    free(d->offsets);
    free(d->changed);
    *d = (struct draft){.fd = d->fd,
                        .max_bytes = d->max_bytes,
                        .cancelled = d->cancelled,
                        .throttle = d->throttle,
                        .pages = d->pages,
                        .copy_fd = -1};
}

void draft_close(struct draft *d)
{
    forget(d);
    if (d->fd >= 0) {
        close(d->fd);
    }
    free(d->pages);
    *d = (struct draft){.fd = -1, .copy_fd = -1};
}

int draft_clear(struct draft *d)
{
    forget(d);
    return ftruncate(d->fd, 0) == 0 ? FLO_OK : flo_file_error(errno);
}

/* ---- Pages --------------------------------------------------------------------------------- */

static uint64_t offset_of(const struct draft *d, uint32_t pgno)
{
    return (uint64_t)(pgno - 1) * d->page_size;
}

static int get_page(const struct draft *d, uint32_t pgno, uint8_t *page)
{
    if (d->leans && d->changed[pgno - 1] == 0) {
        return ltx_read_page(d->copy_fd, d->offsets[pgno - 1], d->page_size, page);
    }
    return read_at(d->fd, page, d->page_size, offset_of(d, pgno));
}

/* Leaves the page as it was in the first half of d->pages. */
static int take_out(struct draft *d, uint32_t pgno)
{
    int rc = get_page(d, pgno, d->pages);

    if (rc == FLO_OK) {
        d->checksum ^= page_hash(pgno, d->pages, d->page_size);
    }
    return rc;
}

static int make_room(struct draft *d, uint32_t n_pages)
{
    uint32_t room = n_pages + n_pages / 4;
    uint64_t *more;

    if (n_pages <= d->room) {
        return FLO_OK;
    }
    more = realloc(d->changed, room * sizeof *more);
    if (more == NULL) {
        return FLO_NOMEM;
    }
    memset(more + d->room, 0, (room - d->room) * sizeof *more);
    d->changed = more;
    d->room = room;
    return FLO_OK;
}

/* A database grows page by page, but for the lock page. */
static int grow(struct draft *d, uint32_t pgno)
{
    uint32_t next = d->n_pages + 1 + (d->n_pages + 1 == wal_lock_page(d->page_size));

    if (pgno != next || pgno > REPLICA_PAGES_MAX) {
        return FLO_CORRUPT;
    }
    if (d->max_bytes != 0 && offset_of(d, pgno + 1) > d->max_bytes) {
        return FLO_TOOBIG;
    }
    d->n_pages = pgno;
    return d->leans ? make_room(d, pgno) : FLO_OK;
}

/* The page that was there has been taken out. */
static int put_in(struct draft *d, uint32_t pgno, const uint8_t *page, uint64_t txid)
{
    int rc = write_at(d->fd, page, d->page_size, offset_of(d, pgno));

    d->checksum ^= page_hash(pgno, page, d->page_size);
    if (d->leans) {
        d->changed[pgno - 1] = txid;
    }
    rc = rc == FLO_OK ? throttle_wrote(&d->throttle, offset_of(d, pgno), d->page_size) : rc;
    return rc == FLO_OK && d->cancelled != NULL && atomic_load(d->cancelled) ? FLO_SHUTDOWN : rc;
}

static int use_page_size(struct draft *d, uint32_t page_size)
{
    d->page_size = d->n_pages == 0 ? page_size : d->page_size;
    return d->page_size == page_size ? FLO_OK : FLO_CORRUPT;
}

/* ---- Going on ------------------------------------------------------------------------------ */

int draft_arrive(struct draft *d, uint32_t n_pages, struct moment at)
{
    int rc = FLO_OK;

    for (; d->n_pages > n_pages && rc == FLO_OK; d->n_pages--) {
        rc = d->n_pages != wal_lock_page(d->page_size) ? take_out(d, d->n_pages) : FLO_OK;
    }
    if (rc != FLO_OK || d->n_pages != n_pages || d->checksum != at.position.checksum) {
        return rc != FLO_OK ? rc : FLO_CORRUPT;
    }
    d->at = at;
    return FLO_OK;
}

int draft_apply_record(struct draft *d, const struct record *rec)
{
    struct cursor c = cursor_of(rec->images.data, rec->images.len);
    uint8_t *page = d->pages + PAGE_MAX;
    int rc = use_page_size(d, rec->page_size);

    while (rc == FLO_OK && c.n > 0) {
        bool is_difference;
        uint32_t pgno;

        rc = record_next_image(&c, d->page_size, &pgno, page, &is_difference);
        if (rc == FLO_OK && pgno > d->n_pages) {
            rc = is_difference ? FLO_CORRUPT : grow(d, pgno);
        } else if (rc == FLO_OK) {
            rc = take_out(d, pgno);
        }
        if (rc == FLO_OK && is_difference) {
            page_xor(page, d->pages, d->page_size);
        }
        rc = rc == FLO_OK ? put_in(d, pgno, page, rec->txid) : rc;
    }
    return rc;
}

static int take_page(void *data, uint32_t pgno, const uint8_t *page)
{
    struct draft *d = data;
    int rc = pgno > d->n_pages ? grow(d, pgno) : take_out(d, pgno);

    return rc == FLO_OK ? put_in(d, pgno, page, 0) : rc;
}

int draft_apply_ltx(struct draft *d, int fd)
{
    struct ltx_head h;
    int rc = ltx_read_head(fd, &h);

    assert(!d->leans);
    if (rc == FLO_OK && h.first_txid - 1 > d->at.position.txid) {
        return FLO_CORRUPT;
    }
    rc = rc == FLO_OK ? use_page_size(d, h.page_size) : rc;
    rc = rc == FLO_OK ? ltx_read(fd, take_page, d) : rc;
    return rc == FLO_OK ? draft_arrive(d, h.n_pages, h.last) : rc;
}

int draft_seal(struct draft *d)
{
    static const uint8_t rollback[2] = {1, 1};

    assert(!d->leans && d->checksum == d->at.position.checksum);
    if (ftruncate(d->fd, (off_t)offset_of(d, d->n_pages + 1)) != 0) {
        return flo_file_error(errno);
    }
    return d->n_pages > 0 ? write_at(d->fd, rollback, sizeof rollback, AT_VERSIONS) : FLO_OK;
}

int draft_checksum_with(const struct draft *d, const uint8_t *header, uint64_t *checksum)
{
    static const size_t counters[] = {24, 40, 92, 96};
    uint8_t *page = d->pages;
    int rc;

    assert(d->n_pages > 0);
    rc = get_page(d, 1, page);
    if (rc != FLO_OK) {
        return rc;
    }
    page[AT_VERSIONS] = page[AT_VERSIONS + 1] = 2; /* it may be sealed */
    *checksum = d->checksum ^ page_hash(1, page, d->page_size);
    for (size_t i = 0; i < sizeof counters / sizeof *counters; i++) {
        store_u32(page + counters[i], header != NULL ? load_u32(header + counters[i]) : 0);
    }
    *checksum ^= page_hash(1, page, d->page_size);
    return FLO_OK;
}

/* ---- Leaning on a copy --------------------------------------------------------------------- */

/* The copy's checksum is taken on trust. A damaged page shows once it is changed, and no other
 * page of the copy is ever written out. */
int draft_lean_on(struct draft *d, int fd)
{
    struct ltx_head h;
    int rc;

    assert(d->n_pages == 0 && !d->leans);
    d->leans = true;
    d->copy_fd = fd;
    if (fd < 0) {
        return FLO_OK;
    }
    rc = ltx_read_head(fd, &h);
    rc = rc == FLO_OK ? ltx_read_index(fd, &h, &d->offsets) : rc;
    rc = rc == FLO_OK ? make_room(d, h.n_pages) : rc;
    if (rc == FLO_OK) {
        d->at = h.last;
        d->copy_txid = h.last.position.txid;
        d->checksum = h.last.position.checksum;
        d->page_size = h.page_size;
        d->n_pages = h.n_pages;
    }
    return rc;
}

int draft_write_changes(struct draft *d, uint64_t after_txid, int fd, struct ltx_head *head)
{
    struct ltx_head h = {d->page_size, d->n_pages, after_txid + 1, d->at};
    struct ltx_writer w;
    int rc = ltx_begin(&w, fd, &h);

    assert(d->leans && after_txid >= d->copy_txid && after_txid < d->at.position.txid);
    for (uint32_t pgno = 1; pgno <= d->n_pages && rc == FLO_OK; pgno++) {
        if (d->changed[pgno - 1] > after_txid) {
            rc = get_page(d, pgno, d->pages);
            rc = rc == FLO_OK ? ltx_put(&w, pgno, d->pages) : rc;
        }
    }
    rc = rc == FLO_OK ? ltx_finish(&w) : rc;
    *head = w.head;
    ltx_writer_close(&w);
    return rc;
}
