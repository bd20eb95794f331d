/* See pages.h. */
#include "workers/changes/pages.h"

#include <inttypes.h>
#include <sodium.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>

#include "lib/base/error.h"
#include "lib/btree/btree.h"
#include "lib/format/wal.h"
#include "lib/wire/follow.h"

static char line[CHANGES_FRAME_MAX];

static int put_line(struct pages *p)
{
    output_text(p->out, line);
    output_text(p->out, "\n");
    output_arrive(p->out, &p->place);
    return p->out->rc;
}

/* Bring the page's hash up to date. With `sends`, the page is sent if that has changed. */
static int renew(struct pages *p, uint32_t pgno, bool sends)
{
    static uint8_t page[BTREE_PAGE_MAX];
    uint32_t n = p->source.page_size;
    bool exists = pgno <= p->source.n_pages && pgno != wal_lock_page(n);
    int rc = exists ? wipe_read(p->wipe, pgno, page) : FLO_OK;
    uint64_t difference = p->hashes[pgno] ^ (exists ? page_hash(pgno, page, n) : 0);

    p->hashes[pgno] ^= difference;
    p->checksum ^= difference;
    if (rc != FLO_OK || !exists || !sends || difference == 0) {
        return rc;
    }
    size_t at = (size_t)snprintf(line, sizeof line, "page %u %u ", n, pgno);

    while (n > 0 && page[n - 1] == 0) {
        n--;
    }
    sodium_bin2base64(line + at, sizeof line - at, page, n, sodium_base64_VARIANT_ORIGINAL);
    p->place.n_changes++;
    return put_line(p);
}

/* Take over the ranges that the copy has right. All other pages keep the hash 0, so they will be sent. */
static int compare(struct pages *p, struct cursor request)
{
    uint64_t page_size = cursor_u64(&request), n_pages = cursor_u64(&request), step = follow_range_pages(n_pages);
    uint64_t last = page_size == p->source.page_size ? MIN(n_pages, p->source.n_pages) : 0;
    int rc = FLO_OK;

    for (uint64_t first = 1; rc == FLO_OK && first <= last; first += step) {
        uint64_t end = MIN(first + step, last + 1), before = p->checksum;

        for (uint64_t pgno = first; rc == FLO_OK && pgno < end; pgno++) {
            rc = renew(p, (uint32_t)pgno, false);
        }
        if ((p->checksum ^ before) != cursor_u64(&request)) {
            p->checksum = before;
            memset(p->hashes + first, 0, (end - first) * sizeof *p->hashes);
        }
    }
    return rc;
}

int pages_send(struct pages *p, struct page_source source, struct changes_place place, struct cursor request)
{
    const uint32_t *changed;
    int rc;

    p->source = source;
    p->place = place;
    while ((rc = wipe_survey(p->wipe)) == FLO_STALE) {
    }
    rc = rc == FLO_OK ? compare(p, request) : rc;
    for (uint32_t i = 0, n = wipe_take_changed(p->wipe, &changed); rc == FLO_OK && i < n; i++) {
        rc = request.n == 0 || p->hashes[changed[i]] == 0 ? renew(p, changed[i], true) : FLO_OK;
    }
    p->place = (struct changes_place){.kind = PLACE_AFTER, .life = place.life, .at = place.at};
    snprintf(line, sizeof line, "commit %u %u %" PRIu64 " %" PRIu64, source.page_size, source.n_pages,
             place.at.position.txid, p->checksum);
    return rc == FLO_OK ? put_line(p) : rc;
}
