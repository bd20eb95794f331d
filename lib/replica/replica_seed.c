/* Transactions that make the other replicas what this one is already.
 *
 * Somebody made or copied a database into the node's directory. Its pages go to the
 * others in order, a part at a time; nobody sees any of them until the last part:
 *
 *   first    an empty page 1, and the content's pages from 2 on
 *   more     the next pages; page 1 says that the database is empty, so nobody looks
 *   last     the rest, and the content's own page 1
 *
 * What is first and last at once is one transaction. The chain tells by its checksum how
 * far it is, so that whoever has this content can go on, after any crash. */
#include <stdlib.h>
#include <string.h>

#include "lib/base/buf.h"
#include "lib/base/error.h"
#include "lib/replica/replica_impl.h"

/* With PART_LAG_MAX of daemon/db/files/seed.c less than what a follower may lack and still
 * get from the log. */
#define PART_BYTES (1u << 20)

/* In page 1, big-endian: https://www.sqlite.org/fileformat2.html */
enum {
    AT_VERSIONS = 18, /* 2 bytes: WAL mode */
    AT_RESERVED = 20,
    AT_COUNTER = 24,
    AT_SIZE = 28,
    AT_FREELIST = 32, /* 2 numbers */
    AT_COOKIE = 40,
    AT_LARGEST_ROOT = 52, /* 0: no auto_vacuum */
    AT_COUNTER_COPY = 92,
    AT_BTREE = 100 /* the page's own header: kind, cells, where they begin */
};

#define LEAF 0x0d

struct part
{
    uint32_t have;    /* pages that the others have */
    uint32_t n_pages; /* that they have after it */
    uint8_t *image;   /* owned; a page */
    uint8_t *empty;   /* owned; the page 1 that hides the others */
    uint64_t before, after;
};

/* The page 1 of an empty database that becomes the one of page_1 later. Nobody who has
 * read the empty schema goes on with it: it has another cookie. */
static void hide(uint8_t *image, const uint8_t *page_1, uint32_t page_size)
{
    uint32_t usable = page_size - page_1[AT_RESERVED];
    uint32_t counter = load_u32_be(page_1 + AT_COUNTER) + 1;

    memset(image, 0, page_size);
    memcpy(image, page_1, AT_BTREE);
    image[AT_VERSIONS] = image[AT_VERSIONS + 1] = 2;
    store_u32_be(image + AT_COUNTER, counter);
    store_u32_be(image + AT_COUNTER_COPY, counter);
    store_u32_be(image + AT_SIZE, 1);
    memset(image + AT_FREELIST, 0, 8);
    store_u32_be(image + AT_COOKIE, load_u32_be(page_1 + AT_COOKIE) - 1);
    if (load_u32_be(page_1 + AT_LARGEST_ROOT) != 0) {
        store_u32_be(image + AT_LARGEST_ROOT, 1);
    }
    image[AT_BTREE] = LEAF;
    image[AT_BTREE + 5] = (uint8_t)(usable >> 8); /* 65536 is written as 0 */
    image[AT_BTREE + 6] = (uint8_t)usable;
}

static int read_page(struct replica *r, uint32_t pgno, uint8_t *image)
{
    struct replica_impl *im = r->impl;
    int rc = wal_read_page(im->dbf, im->walf, r->page_size, pgno, 1,
                           im->hdr.mx_frame, image);

    if (rc == FLO_OK &&
        page_hash(pgno, image, r->page_size) != posfile_hashes(&im->pos)[pgno - 1]) {
        r->corrupt_page = pgno;
        rc = replica_error(r, FLO_CORRUPT, "%s: page %u has changed unexpectedly",
                           im->path, pgno);
    }
    return rc;
}

/* The checksum when the others have the first n pages, hidden. */
static uint64_t hidden_checksum(const struct replica *r, const struct part *p,
                                uint32_t n)
{
    const uint64_t *hashes = posfile_hashes(&r->impl->pos);
    uint64_t sum = page_hash(1, p->empty, r->page_size);

    for (uint32_t i = 1; i < n; i++) {
        sum ^= hashes[i];
    }
    return sum;
}

/* Where the part begins and ends. FLO_MISMATCH: the chain is another content's. */
static int place(const struct replica *r, struct position at, size_t max_bytes,
                 struct part *p)
{
    uint32_t room = (uint32_t)(max_bytes / 2 < PART_BYTES ? max_bytes / 2
                                                          : PART_BYTES) /
                    r->page_size;

    if (p->have != 0 &&
        (p->have >= r->n_pages || at.checksum != hidden_checksum(r, p, p->have))) {
        return FLO_MISMATCH;
    }
    room = room > 0 ? room : 1;
    p->before = at.checksum;
    p->n_pages = r->n_pages - p->have > room ? p->have + room : r->n_pages;
    p->after = p->n_pages == r->n_pages ? r->position.checksum
                                        : hidden_checksum(r, p, p->n_pages);
    return FLO_OK;
}

static int put_pages(struct replica *r, struct part *p, struct txn_builder *b)
{
    uint32_t lock_page = wal_lock_page(r->page_size);
    uint32_t pgno = p->have > 1 ? p->have + 1 : 2;
    int rc = FLO_OK;

    if (p->n_pages == r->n_pages) {
        rc = read_page(r, 1, p->image);
        rc = rc == FLO_OK ? txn_builder_page(b, 1, p->image, NULL) : rc;
    } else if (p->have == 0) {
        rc = txn_builder_page(b, 1, p->empty, NULL);
    }
    for (; pgno <= p->n_pages && rc == FLO_OK; pgno++) {
        if (pgno != lock_page) { /* has no content */
            rc = read_page(r, pgno, p->image);
            rc = rc == FLO_OK ? txn_builder_page(b, pgno, p->image, NULL) : rc;
        }
    }
    return rc;
}

static int build(struct replica *r, const struct record *head, size_t max_bytes,
                 struct position at, struct part *p, struct txn_builder *b)
{
    struct record h = *head;
    int rc = read_page(r, 1, p->image);

    if (rc == FLO_OK) {
        hide(p->empty, p->image, r->page_size);
        rc = place(r, at, max_bytes, p);
    }
    if (rc != FLO_OK) {
        return rc;
    }
    h.before = p->before;
    h.n_pages = p->n_pages;
    if (p->n_pages < r->n_pages) {
        h.commit_id = commit_id_of_part(h.commit_id);
    }
    rc = txn_builder_init(b, &h, max_bytes);
    if (rc == FLO_OK) {
        rc = put_pages(r, p, b);
    }
    return rc == FLO_OK ? txn_builder_finish(b, p->after) : rc;
}

void replica_blank_is_content(struct replica *r)
{
    struct replica_impl *im = r->impl;

    if (r->state != REPLICA_PRISTINE || im->base == 0) {
        return;
    }
    r->state = REPLICA_SUSPECT;
    r->position = (struct position){0, im->base};
    r->page_size = im->base_page_size;
    r->n_pages = 1;
    im->base = im->base_page_size = 0;
    replica_store_position(r);
    replica_store_position(r); /* either slot would tell the next opening that it is blank */
}

bool replica_is_short(struct replica *r)
{
    sqlite3_file *f = r->impl->dbf;
    sqlite3_int64 bytes;
    uint8_t head[AT_BTREE];

    if (r->wal_frames != 0 || f->pMethods->xFileSize(f, &bytes) != SQLITE_OK) {
        return false;
    }
    if (f->pMethods->xRead(f, head, sizeof head, 0) != SQLITE_OK) {
        return true;
    }
    return load_u32_be(head + AT_COUNTER) == load_u32_be(head + AT_COUNTER_COPY) &&
           (load_u32_be(head + AT_SIZE) > r->n_pages ||
            load_u32_be(head + AT_SIZE) > bytes / r->page_size);
}

uint64_t replica_inode(const struct replica *r)
{
    return r->impl != NULL ? r->impl->inodes[0] : 0;
}

int replica_make_part(struct replica *r, struct position at, uint32_t n_pages,
                      uint64_t commit_id, uint32_t origin, size_t max_bytes,
                      struct txn_builder *b)
{
    struct record head = {.kind = RECORD_TRANSACTION,
                          .txid = at.txid + 1,
                          .commit_id = commit_id,
                          .origin = origin,
                          .page_size = r->page_size};
    struct part p = {.have = n_pages};
    int rc;

    *b = (struct txn_builder){0};
    r->corrupt_page = 0;
    if (r->state != REPLICA_SUSPECT || !r->has_fence) {
        return FLO_INVALID;
    }
    if (r->n_pages > REPLICA_PAGES_MAX) {
        return replica_error(r, FLO_TOOBIG, "%s has too many pages", r->impl->path);
    }
    memcpy(head.db, r->name, sizeof head.db);
    p.image = malloc(r->page_size);
    p.empty = malloc(r->page_size);
    rc = p.image != NULL && p.empty != NULL
             ? build(r, &head, max_bytes, at, &p, b)
             : FLO_NOMEM;
    free(p.image);
    free(p.empty);
    return rc;
}
