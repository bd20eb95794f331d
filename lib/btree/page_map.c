#include "lib/btree/page_map.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"

/* One walk through a tree and its chains. */
struct pass
{
    struct page_map *map;
    struct tree before;
    uint32_t own_page;   /* the last page that was found to be in that tree */
    uint32_t used_twice; /* a page that shows the database to be damaged */
};

void page_map_init(struct page_map *m, const struct side sides[2])
{
    *m = (struct page_map){.sides = sides, .spans = {{.max = SIZE_MAX}, {.max = SIZE_MAX}}};
}

void page_map_close(struct page_map *m)
{
    free(m->parents);
    buf_close(&m->spans[BEFORE]);
    buf_close(&m->spans[AFTER]);
}

int page_map_begin(struct page_map *m)
{
    size_t before = m->sides[BEFORE].source.n_pages, after = m->sides[AFTER].source.n_pages;
    size_t n = before > after ? before : after, room = n + n / 8 + 2;

    assert(m->n_marked == 0);
    if (n < m->room) {
        return FLO_OK;
    }
    /* One allocation for all arrays. Small transactions touch little of the last three. */
    uint32_t *parents = calloc(room, 3 * sizeof *parents + sizeof *m->marks);

    if (parents == NULL) {
        return FLO_NOMEM;
    }
    if (m->room > 0) {
        memcpy(parents, m->parents, m->room * sizeof *parents);
    }
    free(m->parents);
    m->room = room;
    m->parents = parents;
    m->next_parents = parents + room;
    m->marked = parents + 2 * room;
    m->marks = (uint8_t *)(parents + 3 * room);
    return FLO_OK;
}

/* Parents change only now, because a page may have gone from one table to another. */
void page_map_end(struct page_map *m)
{
    for (size_t i = 0; i < m->n_marked; i++) {
        uint32_t pgno = m->marked[i];

        if (m->marks[pgno] & MARK_NEW) {
            m->parents[pgno] = m->next_parents[pgno];
        } else if (m->marks[pgno] & MARK_OLD) {
            m->parents[pgno] = 0;
        }
        m->marks[pgno] = 0;
    }
    m->n_marked = m->n_suspects = 0;
}

/* ---- Marks ---- */

static void mark(struct page_map *m, uint32_t pgno, unsigned marks)
{
    if (m->marks[pgno] == 0) {
        m->marked[m->n_marked++] = pgno;
    }
    m->marks[pgno] |= marks;
}

static void heat(struct page_map *m, uint32_t pgno)
{
    for (; pgno != 0 && !page_map_is_hot(m, pgno); pgno = m->parents[pgno]) {
        mark(m, pgno, MARK_HOT);
    }
}

static void clear_suspect(struct page_map *m, uint32_t pgno)
{
    if (pgno < m->room && (m->marks[pgno] & MARK_SUSPECT)) {
        m->marks[pgno] &= ~MARK_SUSPECT;
        m->n_suspects--;
    }
}

/* If a chain changes and its cell does not, the first changed page is an overflow page on both sides.
 * Those begin with a page number, and b-tree pages with what reads as 2^25 or more. */
static int check_suspect(struct page_map *m, uint32_t pgno)
{
    uint8_t page[BTREE_PAGE_MAX];

    for (int k = AFTER; k >= BEFORE; k--) {
        int rc = side_read(&m->sides[k], pgno, page);

        if (rc != FLO_OK || load_u32_be(page) > m->sides[k].source.n_pages) {
            return rc;
        }
    }
    mark(m, pgno, MARK_SUSPECT);
    m->n_suspects++;
    return FLO_OK;
}

/* Free pages are in no chain. Only the front of their list is read, where SQLite takes and adds them.
 * A trunk page is the next trunk's number, a count, and that many numbers of free pages. */
static int clear_free_pages(struct page_map *m, const struct side *side)
{
    uint8_t page[BTREE_PAGE_MAX];
    uint32_t trunk = side->first_trunk;

    for (size_t n = 0; trunk != 0 && m->n_suspects > 0 && n <= m->n_marked; n++) {
        int rc = side_read(side, trunk, page);

        if (rc != FLO_OK) {
            return rc;
        }
        clear_suspect(m, trunk);
        for (size_t i = 0; i < load_u32_be(page + 4) && i < side->usable / 4 - 2; i++) {
            clear_suspect(m, load_u32_be(page + 8 + 4 * i));
        }
        trunk = page_map_is_hot(m, trunk) ? load_u32_be(page) : 0;
    }
    return FLO_OK;
}

int page_map_mark(struct page_map *m, const uint32_t *written, size_t n)
{
    const struct side *before = &m->sides[BEFORE], *after = &m->sides[AFTER];
    int rc = FLO_OK;

    if (before->source.page_size != after->source.page_size || before->usable != after->usable ||
        before->encoding != after->encoding) { /* even the same bytes now mean something else */
        for (size_t pgno = 1; pgno <= before->source.n_pages; pgno++) {
            mark(m, pgno, MARK_HOT);
        }
        return FLO_OK;
    }
    for (size_t i = 0; rc == FLO_OK && i < n; i++) {
        uint32_t pgno = written[i];

        if (pgno < m->room && !page_map_is_hot(m, pgno)) {
            heat(m, pgno);
            if (m->parents[pgno] == 0 && pgno <= before->source.n_pages &&
                pgno <= after->source.n_pages) {
                rc = check_suspect(m, pgno);
            }
        }
    }
    for (int k = BEFORE; rc == FLO_OK && k <= AFTER; k++) {
        rc = clear_free_pages(m, &m->sides[k]);
    }
    return rc;
}

/* ---- What each kind of walk does with a page ---- */

static bool enter_unmapped(void *data, uint32_t pgno, uint32_t parent)
{
    struct pass *p = data;
    struct page_map *m = p->map;

    if (m->parents[pgno] != 0) {
        if (m->parents[pgno] != parent) {
            p->used_twice = pgno;
        }
        return false;
    }
    m->parents[pgno] = parent;
    if (page_map_is_hot(m, pgno)) {
        clear_suspect(m, pgno);
        heat(m, parent);
    }
    return true;
}

static bool enter_hot(void *data, uint32_t pgno, uint32_t parent)
{
    (void)parent;
    return page_map_is_hot(((struct pass *)data)->map, pgno);
}

static bool is_in_old_tree(struct pass *p, uint32_t pgno)
{
    uint32_t above = pgno;

    for (int depth = 0; above != 0 && depth < BTREE_DEPTH_MAX; depth++) {
        if (above == p->own_page || above == p->before.root) {
            p->own_page = pgno;
            return true;
        }
        above = p->map->parents[above];
    }
    return false;
}

static bool enter_new(void *data, uint32_t pgno, uint32_t parent)
{
    struct pass *p = data;
    struct page_map *m = p->map;
    bool is_shared = !page_map_is_hot(m, pgno) && is_in_old_tree(p, m->parents[pgno]);

    if (m->marks[pgno] & MARK_NEW) {
        p->used_twice = pgno;
        return false;
    }
    m->next_parents[pgno] = parent;
    mark(m, pgno, is_shared ? MARK_NEW | MARK_SHARED : MARK_NEW);
    return !is_shared;
}

static bool enter_old(void *data, uint32_t pgno, uint32_t parent)
{
    struct page_map *m = ((struct pass *)data)->map;

    (void)parent;
    if (m->marks[pgno] & (MARK_SHARED | MARK_OLD)) {
        return false;
    }
    mark(m, pgno, MARK_OLD);
    return true;
}

/* ---- Walks ---- */

static int walk_chain(struct pass *p, const struct scan *s, btree_enter_cb *enter)
{
    uint8_t page[BTREE_PAGE_MAX];
    uint32_t pgno = s->cell.overflow, parent = s->page.pgno, part = s->side->usable - 4;

    for (uint32_t n = s->cell.n_payload - s->cell.n_local; enter(p, pgno, parent) && n > part; n -= part) {
        int rc = side_read(s->side, pgno, page);

        if (rc != FLO_OK) {
            return rc;
        }
        parent = pgno;
        pgno = load_u32_be(page);
        if (pgno == 0 || pgno > s->side->source.n_pages) {
            return side_damaged(s->side, parent, "has a row that goes on outside the file");
        }
    }
    return FLO_OK;
}

/* Walk the chains that begin in the spans: all, or those whose first page is mapped. */
static int walk_chains(struct pass *p, int k, enum chains which, btree_enter_cb *enter)
{
    struct page_map *m = p->map;
    struct scan s;
    int rc = scan_first(&s, &m->sides[k], &m->spans[k]);

    while (rc == FLO_OK && s.has_row) {
        if (s.cell.overflow != 0 && (which == CHAINS_ALL || m->parents[s.cell.overflow] != 0)) {
            rc = walk_chain(p, &s, enter);
        }
        if (rc == FLO_OK) {
            rc = scan_next(&s);
        }
    }
    return rc;
}

static int walk(struct pass *p, int k, struct tree tree, btree_enter_cb *enter_tree,
                btree_enter_cb *enter_chain)
{
    const struct side *side = &p->map->sides[k];
    int rc = btree_walk(side, tree.root, enter_tree, p, &p->map->spans[k]);

    if (rc == FLO_OK && tree.mapped != CHAINS_NONE) {
        rc = walk_chains(p, k, tree.mapped, enter_chain);
    }
    if (rc == FLO_OK && p->used_twice != 0) {
        rc = side_damaged(side, p->used_twice, "is used twice");
    }
    return rc;
}

int page_map_add(struct page_map *m, const struct tree *before)
{
    return walk(&(struct pass){.map = m}, BEFORE, *before, enter_unmapped, enter_unmapped);
}

int page_map_search(struct page_map *m, struct tree *before, enum chains which)
{
    if (m->n_suspects == 0 || before->mapped == CHAINS_ALL ||
        (which == CHAINS_SOME && !page_map_is_hot(m, before->root))) {
        return FLO_OK;
    }
    before->mapped = which;
    return walk(&(struct pass){.map = m}, BEFORE, (struct tree){before->root, CHAINS_ALL},
                which == CHAINS_SOME ? enter_hot : NULL, enter_unmapped);
}

int page_map_compare(struct page_map *m, struct tree before, struct tree *after)
{
    struct pass p = {.map = m, .before = before};

    after->mapped = before.mapped;
    int rc = walk(&p, AFTER, *after, enter_new, enter_new);

    return rc == FLO_OK ? walk(&p, BEFORE, before, enter_old, enter_old) : rc;
}
