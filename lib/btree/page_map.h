/* Which pages of a table a transaction may have changed. The map has the parent of each page of each
 * table. For a transaction:
 *
 *   1. The written pages and their ancestors are marked as hot.
 *   2. The new tree is walked down to pages that belonged to this table and are not hot. Both versions
 *      share these, and all below them.
 *   3. The old tree is walked down to the shared pages. This finds leaves that were freed without
 *      being written.
 *
 * Mapping a tree needs only its interior pages. Mapping overflow chains needs all pages, so it is put
 * off until there is a suspect: a written page that may be part of an unmapped chain. SQLite can
 * overwrite such a page without writing its row's leaf. A chain is mapped wholly or not at all. */
#ifndef FLOTILLA_PAGE_MAP_H
#define FLOTILLA_PAGE_MAP_H

#include "lib/btree/btree.h"

enum chains { CHAINS_NONE, CHAINS_SOME, CHAINS_ALL };

struct tree
{
    uint32_t root;
    enum chains mapped;
};

enum page_mark {
    MARK_HOT = 1,
    MARK_SUSPECT = 2,
    MARK_SHARED = 4,
    MARK_OLD = 8, /* the walk of an old tree has entered it */
    MARK_NEW = 16 /* the walk of a new tree has reached it, and has set its next parent */
};

struct page_map
{
    const struct side *sides; /* BEFORE and AFTER; borrowed */
    size_t room;              /* of the next four arrays */
    uint32_t *parents;        /* before the transaction; 0: not mapped */
    uint32_t *next_parents;
    uint8_t *marks;
    uint32_t *marked; /* the pages that have marks */
    size_t n_marked, n_suspects;
    struct buf spans[2]; /* the result of page_map_compare */
};

void page_map_init(struct page_map *m, const struct side sides[2]);
void page_map_close(struct page_map *m);

/* The calls for a transaction, in their order. Trees are added only for the first one. */
int page_map_begin(struct page_map *m);
int page_map_add(struct page_map *m, const struct tree *before);
int page_map_mark(struct page_map *m, const uint32_t *written, size_t n);

/* If there are suspects, look for them in the chains of the tree's hot pages (CHAINS_SOME), or in all
 * its chains. A tree's changes are complete once either has left no suspect, or after CHAINS_ALL. */
int page_map_search(struct page_map *m, struct tree *before, enum chains which);

/* Find the rows that the versions do not share. Required for every tree that is hot, moved, new or gone. */
int page_map_compare(struct page_map *m, struct tree before, struct tree *after);
void page_map_end(struct page_map *m);

static inline bool page_map_is_hot(const struct page_map *m, uint32_t pgno)
{
    return m->marks[pgno] & MARK_HOT;
}

#endif
