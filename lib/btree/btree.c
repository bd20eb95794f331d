/* A b-tree page, after the database's header in page 1:
 *
 *   kind(1) ...(2) cells(2) ...(3) [last child(4)]  offsets of cells(2 each)  ...  cells
 *
 * A cell is [child(4)] [payload's size] [rowid] [payload's beginning] [overflow page(4)]. */
#include "lib/btree/btree.h"

#include <string.h>

#include "lib/base/error.h"
#include "lib/history/io.h"

enum {
    AT_RESERVED = 20,
    AT_FIRST_TRUNK = 32,
    AT_SCHEMA_VERSION = 40,
    AT_SCHEMA_FORMAT = 44,
    AT_ENCODING = 56,
    AT_USER_VERSION = 60,
    AT_APPLICATION_ID = 68,
    HEADER_BYTES = 100
};

enum { KIND_INDEX = 2, KIND_TABLE = 5, KIND_LEAF = 8 };

#define USABLE_MIN 480

struct walk
{
    const struct side *side;
    btree_enter_cb *enter;
    void *data;
    struct buf *spans;
    uint32_t n_entered;
    int leaf_depth; /* 0 until a leaf was read */
};

int side_damaged(const struct side *side, uint32_t pgno, const char *fault)
{
    fail_with(side->why, FLO_CORRUPT,
              "the database is malformed: page %u %s; run PRAGMA integrity_check", pgno, fault);
    return FLO_CORRUPT;
}

int side_read(const struct side *side, uint32_t pgno, uint8_t *page)
{
    if (pgno == 0 || pgno > side->source.n_pages) {
        return side_damaged(side, pgno, "does not exist");
    }
    struct page_cache *cache = side->cache;
    size_t size = side->source.page_size, slot = pgno % (sizeof cache->bytes / size);

    if (cache->pgnos[slot] != pgno) {
        int rc = side->source.read(side->source.data, pgno, cache->bytes + slot * size);

        if (rc != FLO_OK) {
            return rc;
        }
        cache->pgnos[slot] = pgno;
    }
    memcpy(page, cache->bytes + slot * size, size);
    return FLO_OK;
}

int side_begin(struct side *side)
{
    uint8_t page[BTREE_PAGE_MAX];
    uint32_t size = side->source.page_size;
    int rc;

    *side = (struct side){
        .source = side->source, .cache = side->cache, .folder = side->folder, .why = side->why};
    memset(side->cache->pgnos, 0, sizeof side->cache->pgnos);
    if (side->source.n_pages == 0) {
        return FLO_OK;
    }
    if (size < BTREE_PAGE_MIN || size > BTREE_PAGE_MAX) {
        return side_damaged(side, 1, "has an invalid size");
    }
    rc = side_read(side, 1, page);
    if (rc != FLO_OK) {
        return rc;
    }
    side->usable = size - page[AT_RESERVED];
    side->first_trunk = load_u32_be(page + AT_FIRST_TRUNK);
    side->schema_version = load_u32_be(page + AT_SCHEMA_VERSION);
    side->schema_format = load_u32_be(page + AT_SCHEMA_FORMAT);
    side->encoding = load_u32_be(page + AT_ENCODING) & 3;
    side->user_version = (int32_t)load_u32_be(page + AT_USER_VERSION);
    side->application_id = (int32_t)load_u32_be(page + AT_APPLICATION_ID);
    if (side->encoding == 0) {
        side->encoding = SQLITE_UTF8;
    }
    if (memcmp(page, "SQLite format 3", 16) != 0 || side->usable < USABLE_MIN) {
        return side_damaged(side, 1, "has an invalid header");
    }
    return FLO_OK;
}

/* ---- Pages and cells ---- */

int btree_load(const struct side *side, uint32_t pgno, struct btree_page *p)
{
    const uint8_t *head = p->bytes + (pgno == 1 ? HEADER_BYTES : 0);
    int rc = side_read(side, pgno, p->bytes);

    if (rc != FLO_OK) {
        return rc;
    }
    memset(p->bytes + side->usable, 0, sizeof p->bytes - BTREE_PAGE_MAX);
    p->pgno = pgno;
    p->is_leaf = head[0] & KIND_LEAF;
    p->is_index = (head[0] & ~KIND_LEAF) == KIND_INDEX;
    p->n_cells = load_u16_be(head + 3);
    p->pointers = head + (p->is_leaf ? 8 : 12);
    if ((!p->is_index && (head[0] & ~KIND_LEAF) != KIND_TABLE) ||
        p->n_cells > (side->usable - (p->pointers - p->bytes)) / 6) {
        return side_damaged(side, pgno, "is not a b-tree page");
    }
    return FLO_OK;
}

/* An offset beyond the page leads to the zeros after it, which are neither a child nor a row. */
static const uint8_t *cell_start(const struct side *side, const struct btree_page *p, size_t i)
{
    uint32_t offset = (uint32_t)p->pointers[2 * i] << 8 | p->pointers[2 * i + 1];

    return p->bytes + (offset < side->usable ? offset : side->usable);
}

uint32_t btree_child(const struct side *side, const struct btree_page *p, uint32_t i)
{
    return load_u32_be(i < p->n_cells ? cell_start(side, p, i) : p->pointers - 4);
}

static uint32_t local_bytes(uint32_t usable, bool is_index, uint32_t n_payload)
{
    uint32_t most = is_index ? (usable - 12) * 64 / 255 - 23 : usable - 35;

    if (n_payload <= most) {
        return n_payload;
    }
    uint32_t least = (usable - 12) * 32 / 255 - 23;
    uint32_t n = least + (n_payload - least) % (usable - 4);

    return n <= most ? n : least;
}

int btree_cell(const struct side *side, const struct btree_page *p, uint32_t i, struct cell *c)
{
    uint64_t n_payload, rowid = 0;
    const uint8_t *at = btree_varint(cell_start(side, p, i) + (p->is_leaf ? 0 : 4), &n_payload);

    c->local = p->is_index ? at : btree_varint(at, &rowid);
    c->rowid = (int64_t)rowid;
    c->n_payload = (uint32_t)n_payload;
    c->n_local = local_bytes(side->usable, p->is_index, c->n_payload);
    c->overflow = 0;
    bool has_chain = c->n_local < n_payload;

    if (c->local - p->bytes + c->n_local + (has_chain ? 4 : 0) > side->usable) {
        return side_damaged(side, p->pgno, "has a row beyond its end");
    }
    if (has_chain) {
        c->overflow = load_u32_be(c->local + c->n_local);
        if (c->overflow == 0 || c->overflow > side->source.n_pages || n_payload > INT32_MAX ||
            n_payload / side->usable > side->source.n_pages) {
            return side_damaged(side, p->pgno, "has a row that goes on outside the file");
        }
    }
    return FLO_OK;
}

/* ---- Walking ---- */

static int add_span(struct buf *spans, struct span span)
{
    if (spans->len > 0 && span.first > 0) {
        struct span *last = (struct span *)(spans->data + spans->len) - 1;

        if (last->pgno == span.pgno) {
            last->end = span.end;
            return FLO_OK;
        }
    }
    return buf_append(spans, &span, sizeof span);
}

static int walk_page(struct walk *w, uint32_t pgno, int depth);

static inline int visit(struct walk *w, uint32_t pgno, uint32_t parent, int depth)
{
    if (pgno == 0 || pgno > w->side->source.n_pages) {
        return side_damaged(w->side, pgno, "does not exist");
    }
    if (w->enter != NULL && !w->enter(w->data, pgno, parent)) {
        return FLO_OK;
    }
    if (depth > BTREE_DEPTH_MAX || w->n_entered++ == w->side->source.n_pages) {
        return side_damaged(w->side, pgno, "is in a tree that has a cycle");
    }
    if (depth == w->leaf_depth) {
        return add_span(w->spans, (struct span){.pgno = pgno});
    }
    return walk_page(w, pgno, depth);
}

static int walk_page(struct walk *w, uint32_t pgno, int depth)
{
    struct btree_page p;
    int rc = btree_load(w->side, pgno, &p);

    if (rc == FLO_OK && p.is_leaf) {
        w->leaf_depth = depth;
        rc = add_span(w->spans, (struct span){.pgno = pgno});
    }
    for (uint32_t i = 0; rc == FLO_OK && !p.is_leaf && i <= p.n_cells; i++) {
        rc = visit(w, btree_child(w->side, &p, i), pgno, depth + 1);
        if (rc == FLO_OK && p.is_index && i < p.n_cells) {
            rc = add_span(w->spans, (struct span){pgno, i, i + 1});
        }
    }
    return rc;
}

int btree_walk(const struct side *side, uint32_t root, btree_enter_cb *enter, void *data,
               struct buf *spans)
{
    struct walk w = {.side = side, .enter = enter, .data = data, .spans = spans};

    spans->len = 0;
    return root != 0 ? visit(&w, root, root, 1) : FLO_OK;
}

/* ---- Scanning ---- */

int scan_first(struct scan *s, const struct side *side, const struct buf *spans)
{
    s->side = side;
    s->spans = (const struct span *)spans->data;
    s->n_spans = spans->len / sizeof *s->spans;
    s->next_cell = s->end_cell = 0;
    s->has_row = false;
    return scan_next(s);
}

int scan_next(struct scan *s)
{
    int64_t last_rowid = s->has_row ? s->cell.rowid : 0;
    int rc;

    for (; s->next_cell == s->end_cell; s->spans++, s->n_spans--) {
        if (s->n_spans == 0) {
            s->has_row = false;
            return FLO_OK;
        }
        rc = btree_load(s->side, s->spans->pgno, &s->page);
        if (rc != FLO_OK) {
            return rc;
        }
        if (s->spans->end == 0 && !s->page.is_leaf) {
            return side_damaged(s->side, s->page.pgno, "should be a leaf");
        }
        s->next_cell = s->spans->first;
        s->end_cell = s->page.is_leaf ? s->page.n_cells : s->spans->end;
    }
    rc = btree_cell(s->side, &s->page, s->next_cell++, &s->cell);
    if (rc == FLO_OK && s->has_row && !s->page.is_index && s->cell.rowid <= last_rowid) {
        return side_damaged(s->side, s->page.pgno, "has rowids out of order");
    }
    s->has_row = true;
    return rc;
}

int scan_seek(struct scan *s, uint32_t pgno, uint32_t cell)
{
    int rc = s->page.pgno == pgno ? FLO_OK : btree_load(s->side, pgno, &s->page);

    if (rc != FLO_OK) {
        return rc;
    }
    s->next_cell = cell + 1;
    return btree_cell(s->side, &s->page, cell, &s->cell);
}
