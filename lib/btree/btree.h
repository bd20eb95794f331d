/* SQLite's b-trees: https://www.sqlite.org/fileformat2.html. No byte of a page is trusted.
 * Errors, here and in the rest of this folder, are those of change.h. */
#ifndef FLOTILLA_BTREE_H
#define FLOTILLA_BTREE_H

#include "lib/base/buf.h"
#include "lib/history/page_source.h"

#define BTREE_DEPTH_MAX 20 /* as in SQLite */
#define BTREE_PAGE_MIN 512
#define BTREE_PAGE_MAX 65536
#define BTREE_CACHE_BYTES (2 * BTREE_PAGE_MAX)

enum { BEFORE, AFTER };

/* A small transaction visits its pages several times, and the source verifies each read. */
struct page_cache
{
    uint32_t pgnos[BTREE_CACHE_BYTES / BTREE_PAGE_MIN];
    uint8_t bytes[BTREE_CACHE_BYTES];
};

/* The database on one side of a transaction. */
struct side
{
    struct page_source source;
    struct page_cache *cache;
    const char *folder;
    char *why;
    uint32_t usable; /* bytes of a page */
    uint32_t encoding, schema_format, schema_version, first_trunk;
    int32_t user_version, application_id;
};

struct btree_page
{
    uint32_t pgno, n_cells;
    bool is_leaf, is_index;
    const uint8_t *pointers;
    uint8_t bytes[BTREE_PAGE_MAX + 32]; /* a damaged cell's head can reach beyond the page */
};

struct cell
{
    int64_t rowid;
    const uint8_t *local;
    uint32_t n_local, n_payload;
    uint32_t overflow; /* the first page of the chain that has the rest; 0: none */
};

/* Consecutive rows of one page. Interior pages have rows only in a table WITHOUT ROWID. */
struct span
{
    uint32_t pgno;
    uint16_t first, end; /* an end of 0 stands for a whole leaf */
};

/* Goes through the rows of a list of spans. */
struct scan
{
    const struct side *side;
    const struct span *spans;
    size_t n_spans;
    uint32_t next_cell, end_cell;
    bool has_row;
    struct cell cell;
    struct btree_page page;
};

/* For a new source: empty the cache, and read the members after why from page 1. */
int side_begin(struct side *side);
int side_read(const struct side *side, uint32_t pgno, uint8_t *page);

/* Returns FLO_CORRUPT. The fault continues the words "page 7". */
int side_damaged(const struct side *side, uint32_t pgno, const char *fault);

/* One page. An interior page has n_cells + 1 children; that of a table has no cells with rows. */
int btree_load(const struct side *side, uint32_t pgno, struct btree_page *p);
uint32_t btree_child(const struct side *side, const struct btree_page *p, uint32_t i);
int btree_cell(const struct side *side, const struct btree_page *p, uint32_t i, struct cell *c);

/* False: skip this page and all below it. A root is its own parent. */
typedef bool btree_enter_cb(void *data, uint32_t pgno, uint32_t parent);

/* Replace spans with those of the entered pages, in the tree's order. Reads only interior pages and
 * one leaf. Without a callback, all pages are entered. Root 0 is an empty tree. */
int btree_walk(const struct side *side, uint32_t root, btree_enter_cb *enter, void *data,
               struct buf *spans);

/* Both move to a row, or clear has_row. The side and the spans are borrowed. */
int scan_first(struct scan *s, const struct side *side, const struct buf *spans);
int scan_next(struct scan *s);

/* Move to a row that this scan has passed. */
int scan_seek(struct scan *s, uint32_t pgno, uint32_t cell);

#endif
