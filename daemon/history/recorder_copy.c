/* The recorder: a whole copy becomes a track's newest base. See recorder.h.
 *
 *   - a segment begins, so that the files before it can go once the copy is old enough
 *   - the pages are written to RECORDER_COPY_FILE, while entries go on to that segment
 *   - their hashes are written to the track (lib/history/copy.h)
 *   - the copy and the segment are synced, and the copy gets its name */
#include <assert.h>
#include <fcntl.h>
#include <stdio.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "lib/format/wal.h"
#include "daemon/history/recorder_impl.h"

#define FRAGMENT_WAIT_US (10 * SECOND_US) /* for the rest of a transaction that is half there */
#define FAILED_RETRY_US (10 * SECOND_US)

static const char *part_path(const struct recorder *r, char out[TRACK_PATH_BYTES])
{
    snprintf(out, TRACK_PATH_BYTES, "%s/" RECORDER_COPY_FILE, r->dir);
    return out;
}

void recorder_drop_copy(struct recorder *r)
{
    char path[TRACK_PATH_BYTES];

    if (r->copy.fd > 0) {
        close(r->copy.fd);
        (void)unlink(part_path(r, path)); /* else the next copy writes over it */
    }
    ltx_writer_close(&r->copy);
    buf_close(&r->copy_hashes);
    r->copy = (struct ltx_writer){0};
    r->copying = NULL;
}

/* A run that cannot get a base is of no use. */
static int give_up(struct recorder *r, int rc, int64_t retry_us)
{
    struct book *b = r->copying;

    recorder_drop_copy(r);
    b->retry_us = r->uptime_us + retry_us;
    if (rc == FLO_TOOBIG && !b->has_base && b->base_us == 0) {
        book_break(r, b);
        book_cut(r, b, UINT32_MAX);
    }
    return rc;
}

static int failed(struct recorder *r, const char *path)
{
    return give_up(r, fail_at(r->why, path), FAILED_RETRY_US);
}

void recorder_put_off_copy(struct recorder *r, const char *db)
{
    struct book *b = name_list_find(&r->books, db);

    if (b != NULL && b == r->copying) {
        give_up(r, FLO_BUSY, RETRY_US);
    } else if (b != NULL && b->retry_us < r->uptime_us + RETRY_US) {
        b->retry_us = r->uptime_us + RETRY_US;
    }
}

static bool is_fresh_start(const struct book *b)
{
    return b->has_run && !b->has_base && b->segment.kind == TRACK_START && b->segment.number == b->tip.position.txid;
}

int recorder_begin_copy(struct recorder *r, const char *db, uint64_t *txid)
{
    struct book *b = name_list_find(&r->books, db);
    uint64_t newest_bytes = 0;
    int rc;

    recorder_drop_copy(r);
    if (b == NULL || b->tip.position.txid == 0) {
        return FLO_STALE;
    }
    if (b->next_fragment != 0 && r->uptime_us - b->heard_us < FRAGMENT_WAIT_US) {
        b->retry_us = r->uptime_us + SECOND_US / 10;
        return FLO_BUSY;
    }
    b->next_fragment = 0;
    if (!is_fresh_start(b) && (rc = book_next_segment(r, b, b->has_run ? TRACK_LOG : TRACK_START)) != FLO_OK) {
        return rc;
    }
    for (size_t i = 0; i < r->books.n; i++) {
        newest_bytes += ((const struct book *)r->books.items[i])->newest_bytes;
    }
    r->copying = b;
    r->copy_segment = b->segment;
    r->copy_room = book_room(r, b, newest_bytes);
    r->copy_pgno = 0;
    r->copy_checksum = 0;
    buf_init(&r->copy_hashes, SIZE_MAX);
    *txid = b->tip.position.txid;
    return FLO_OK;
}

int recorder_copy_head(struct recorder *r, struct moment m, uint32_t page_size, uint32_t n_pages)
{
    struct ltx_head head = {page_size, n_pages, 1, m};
    char path[TRACK_PATH_BYTES];
    int fd;

    if (r->copying == NULL) {
        return FLO_STALE;
    }
    if (n_pages == 0 || m.position.txid < r->copy_segment.number) { /* it is of another life */
        return give_up(r, FLO_STALE, RETRY_US);
    }
    if (position_equal(m.position, r->copying->tip.position)) {
        head.last = r->copying->tip;
    }
    r->copy_us = r->now_us;
    fd = open(part_path(r, path), O_WRONLY | O_CREAT | O_TRUNC | O_NOFOLLOW | O_CLOEXEC, 0600);
    if (fd < 0 || ltx_begin(&r->copy, fd, &head) != FLO_OK) {
        return failed(r, path);
    }
    throttle_begin(&r->copy.throttle, path, fd);
    return FLO_OK;
}

/* The file is not synced: readers check it, and without it they are only slower. */
static int write_hashes(const struct recorder *r, struct track_file file, char path[TRACK_PATH_BYTES])
{
    file.kind = TRACK_HASHES;
    track_path(r->dir, r->copying->name, &file, path);
    return write_unsynced(path, r->copy_hashes.data, r->copy_hashes.len);
}

static int finish(struct recorder *r)
{
    const struct ltx_head *h = &r->copy.head;
    struct track_file file = {.serial = r->copy_segment.serial,
                              .kind = TRACK_COPY,
                              .time_us = r->copy_us,
                              .number = h->last.position.txid};
    char part[TRACK_PATH_BYTES], path[TRACK_PATH_BYTES];
    struct book *b = r->copying;

    part_path(r, part);
    if (r->copy_checksum != h->last.position.checksum) {
        return give_up(r,
                       fail_with(r->why, FLO_CORRUPT, "the pages of %s do not match their checksum",
                                 db_label(b->name)),
                       FAILED_RETRY_US);
    }
    if (ltx_finish(&r->copy) != FLO_OK || fsync(r->copy.fd) != 0) {
        return failed(r, part);
    }
    if (write_hashes(r, file, path) != FLO_OK ||
        sync_path(track_path(r->dir, b->name, &r->copy_segment, path)) != FLO_OK ||
        rename(part, track_path(r->dir, b->name, &file, path)) != 0 ||
        sync_path(track_path(r->dir, b->name, NULL, path)) != FLO_OK) {
        return failed(r, path);
    }
    recorder_drop_copy(r);
    b->has_base = book_survey(r, b) == FLO_OK;
    b->retry_us = b->is_distrusted ? r->uptime_us + SECOND_US : 0; /* this one may be, too */
    b->is_distrusted = false;
    b->needs_bytes = 0;
    book_touch(r, b);
    return FLO_OK;
}

/* How well a database packs is only known by trying. */
static bool is_too_large(struct recorder *r)
{
    uint32_t n_pages = r->copy.head.n_pages;
    uint64_t bytes = r->copy.bytes + r->copy_hashes.len, likely = bytes / r->copy_pgno * n_pages;

    if (bytes <= r->copy_room && (r->copy_pgno < n_pages / 16 || likely / 2 <= r->copy_room)) {
        return false;
    }
    r->copying->needs_bytes = likely > bytes ? likely : bytes;
    return true;
}

int recorder_copy_pages(struct recorder *r, const uint8_t *pages, size_t n)
{
    uint32_t size = r->copy.head.page_size;
    char path[TRACK_PATH_BYTES];

    if (r->copying == NULL) {
        return FLO_STALE;
    }
    assert(n > 0 && n % size == 0 && n / size <= r->copy.head.n_pages - r->copy_pgno);
    for (const uint8_t *page = pages; page < pages + n; page += size) {
        bool is_lock_page = ++r->copy_pgno == wal_lock_page(size);
        uint64_t hash = is_lock_page ? 0 : page_hash(r->copy_pgno, page, size);

        r->copy_checksum ^= hash;
        if (buf_put_u64(&r->copy_hashes, hash) != FLO_OK ||
            (!is_lock_page && ltx_put(&r->copy, r->copy_pgno, page) != FLO_OK)) {
            return failed(r, part_path(r, path));
        }
    }
    if (is_too_large(r)) {
        return give_up(r, FLO_TOOBIG, RETRY_US);
    }
    return r->copy_pgno == r->copy.head.n_pages ? finish(r) : FLO_OK;
}
