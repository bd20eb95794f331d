/* The checksum of the database file alone, without its WAL.
 *
 * A page that is read from the WAL says nothing of the file. So if the WAL has every page, only this
 * checksum tells a file that somebody has copied there from one that was merely touched, or moved
 * with its directory. It is defined like a position's, and kept in the position file:
 *
 *   the WAL is empty                  it is the position's checksum
 *   our checkpoint changes the file   it is updated from the old and the new pages
 *   another program's checkpoint      it is unknown, until all pages are read or the WAL is empty again
 *
 * Whoever holds SQLite's checkpoint lock may change it. */
#include <stdlib.h>

#include "lib/base/error.h"
#include "lib/replica/replica_impl.h"

#define UNKNOWN 0

/* How far the WAL was copied, and how far that was tried. Each checkpoint that writes changes it. */
static uint64_t copy_state(const struct replica_impl *im)
{
    wal_region *index;

    if (shm_region(im->dbf, 0, false, &index) != FLO_OK) {
        return 0;
    }
    return (uint64_t)wal_index_attempted(index) << 32 | wal_index_backfill(index);
}

uint32_t file_sum_pages(const struct replica_impl *im, int64_t bytes)
{
    return im->file_page_size != 0 ? (uint32_t)((bytes + im->file_page_size - 1) / im->file_page_size) : 0;
}

int file_sum_add(const struct replica_impl *im, sqlite3_file *f, uint32_t first, uint32_t last, uint64_t *sum)
{
    uint32_t size = im->file_page_size;
    uint8_t *image;
    int rc = FLO_OK;

    if (first > last) {
        return FLO_OK;
    }
    image = malloc(size);
    if (image == NULL) {
        return FLO_NOMEM;
    }
    for (uint32_t pgno = first; pgno <= last && rc == FLO_OK; pgno++) {
        rc = wal_read_page(f, NULL, size, pgno, 1, 0, image);
        if (rc == FLO_OK && pgno != wal_lock_page(size)) {
            *sum ^= page_hash(pgno, image, size);
        }
    }
    free(image);
    return rc;
}

static int measure(const struct replica_impl *im, uint64_t *sum)
{
    sqlite3_int64 bytes = 0;
    int rc = sqlite_error(im->dbf->pMethods->xFileSize(im->dbf, &bytes), im->dbf);

    *sum = 0;
    return rc == FLO_OK ? file_sum_add(im, im->dbf, 1, file_sum_pages(im, bytes), sum) : rc;
}

void file_sum_forget(const struct replica_impl *im)
{
    posfile_set_file_sum(&im->pos, UNKNOWN);
}

void file_sum_note_copied(struct replica_impl *im)
{
    __atomic_store_n(&im->copy_state, copy_state(im), __ATOMIC_RELEASE);
}

void file_sum_check_copied(const struct replica_impl *im)
{
    if (copy_state(im) != __atomic_load_n(&im->copy_state, __ATOMIC_ACQUIRE)) {
        file_sum_forget(im);
    }
}

void file_sum_wal_is_empty(struct replica *r)
{
    struct replica_impl *im = r->impl;
    bool is_base = r->state == REPLICA_PRISTINE;
    uint64_t sum = is_base ? im->base : r->position.checksum;
    sqlite3_int64 bytes = 0;

    (void)im->dbf->pMethods->xFileSize(im->dbf, &bytes);
    file_sum_note_copied(im);
    posfile_set_file_sum(&im->pos, file_sum_pages(im, bytes) == (is_base ? 1 : r->n_pages) ? sum : UNKNOWN);
}

/* ---- Our checkpoint ---------------------------------------------------------------- */

/* The change of a page is the XOR of its hashes before and after. Pages that the write skips are
 * zeros from then on, which is also how they read before it. */
uint64_t file_sum_after_write(const struct replica_impl *im, uint32_t pgno, const void *image)
{
    uint64_t sum = posfile_file_sum(&im->pos);
    uint32_t n_pages = file_sum_pages(im, im->left_bytes);
    bool grows = pgno > n_pages;

    if (sum == UNKNOWN ||
        file_sum_add(im, im->ckpt_dbf, grows ? n_pages + 1 : pgno, grows ? pgno - 1 : pgno, &sum) != FLO_OK) {
        return UNKNOWN;
    }
    return sum ^ page_hash(pgno, image, im->file_page_size);
}

uint64_t file_sum_after_truncate(const struct replica_impl *im, int64_t bytes)
{
    uint64_t sum = posfile_file_sum(&im->pos);
    uint32_t from = file_sum_pages(im, im->left_bytes), to = file_sum_pages(im, bytes);

    if (sum == UNKNOWN ||
        file_sum_add(im, im->ckpt_dbf, (from < to ? from : to) + 1, from < to ? to : from, &sum) != FLO_OK) {
        return UNKNOWN;
    }
    return sum;
}

/* ---- Comparing --------------------------------------------------------------------- */

int file_sum_compare(struct replica_impl *im, uint64_t found)
{
    uint64_t sum;
    int rc;

    if (found == posfile_file_sum(&im->pos)) {
        return FLO_OK;
    }
    rc = shm_lock(im->dbf, WAL_LOCK_CHECKPOINT, 1, true);
    if (rc != FLO_OK) {
        return rc;
    }
    file_sum_check_copied(im);
    sum = posfile_file_sum(&im->pos);
    if (!replica_is_as_checked(im)) {
        rc = FLO_BUSY;
    } else if (sum != UNKNOWN && sum != found) {
        rc = FLO_CORRUPT;
    } else {
        file_sum_note_copied(im);
        posfile_set_file_sum(&im->pos, found);
    }
    shm_unlock(im->dbf, WAL_LOCK_CHECKPOINT, 1, true);
    return rc;
}

/* Content that is SUSPECT is set aside as a whole. A file that is the content by itself has had another
 * program's checkpoint. */
int file_sum_open(struct replica *r)
{
    struct replica_impl *im = r->impl;
    uint64_t left = posfile_file_sum(&im->pos);
    uint64_t sum = r->state != REPLICA_GOOD && replica_was_touched(im) ? UNKNOWN : left;
    int rc = FLO_OK;

    if (im->hdr.mx_frame == 0) {
        file_sum_wal_is_empty(r);
        return FLO_OK;
    }
    if (sum != UNKNOWN && replica_was_touched(im)) {
        rc = measure(im, &sum);
        if (rc == FLO_OK && sum != left && sum != r->position.checksum) {
            rc = replica_keep_alone(r);
        }
    } else if (sum == UNKNOWN && im->hdr.mx_frame >= r->n_pages && measure(im, &sum) != FLO_OK) {
        sum = UNKNOWN; /* the sum is optional: it only helps if the WAL has every page */
    }
    if (rc != FLO_OK) {
        return replica_error(r, rc, "%s: what was copied over it cannot be set aside: %s", im->path,
                             flo_strerror(rc));
    }
    file_sum_note_copied(im);
    posfile_set_file_sum(&im->pos, sum);
    return FLO_OK;
}
