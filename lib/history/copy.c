/* See copy.h. */
#include "lib/history/copy.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "lib/base/error.h"

static bool hashes_add_up(const struct copy *c)
{
    uint64_t checksum = 0;

    for (uint32_t i = 0; i < c->head.n_pages; i++) {
        checksum ^= load_u64(&c->hashes[i]);
    }
    return checksum == c->head.last.position.checksum;
}

static bool load_hashes(struct copy *c, const struct track *t, struct track_file f)
{
    int fd, rc;

    f.kind = TRACK_HASHES;
    if (track_open_file(t, &f, &fd) != FLO_OK) {
        return false;
    }
    rc = read_at(fd, c->hashes, c->head.n_pages * sizeof *c->hashes, 0);
    close(fd);
    return rc == FLO_OK && hashes_add_up(c);
}

static int hash_page(void *copy, uint32_t pgno, const uint8_t *page)
{
    struct copy *c = copy;

    assert(pgno <= c->head.n_pages);
    store_u64(&c->hashes[pgno - 1], page_hash(pgno, page, c->head.page_size));
    return FLO_OK;
}

int copy_open(struct copy *c, const struct track *t, const struct track_file *f)
{
    int rc;

    *c = (struct copy){.fd = -1};
    rc = track_open_file(t, f, &c->fd);
    if (rc == FLO_OK) {
        rc = ltx_read_head(c->fd, &c->head);
    }
    if (rc == FLO_OK) {
        rc = ltx_read_index(c->fd, &c->head, &c->offsets);
    }
    if (rc != FLO_OK) {
        return rc;
    }
    if (c->head.last.position.txid != f->number) {
        return FLO_CORRUPT;
    }
    c->hashes = malloc(c->head.n_pages * sizeof *c->hashes);
    if (c->hashes == NULL) {
        return FLO_NOMEM;
    }
    if (load_hashes(c, t, *f)) {
        uint8_t page[PAGE_BYTES_MAX];

        return copy_read(c, 1, page); /* verifies the header's page size */
    }
    memset(c->hashes, 0, c->head.n_pages * sizeof *c->hashes);
    rc = ltx_read(c->fd, hash_page, c);
    return rc == FLO_OK && !hashes_add_up(c) ? FLO_CORRUPT : rc;
}

void copy_close(struct copy *c)
{
    if (c->fd >= 0) {
        close(c->fd);
    }
    free(c->offsets);
    free(c->hashes);
    *c = (struct copy){.fd = -1};
}

int copy_read(const struct copy *c, uint32_t pgno, uint8_t *page)
{
    int rc;

    assert(pgno >= 1 && pgno <= c->head.n_pages);
    rc = ltx_read_page(c->fd, c->offsets[pgno - 1], c->head.page_size, page);
    if (rc == FLO_OK && page_hash(pgno, page, c->head.page_size) != load_u64(&c->hashes[pgno - 1])) {
        return FLO_CORRUPT;
    }
    return rc;
}
