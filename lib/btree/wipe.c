/* See wipe.h, and https://www.sqlite.org/fileformat2.html.
 *
 * To follow a database, the written pages and their ancestors lose their use. The survey then stops at any page that
 * still has the use which it finds, because nothing below that page has changed. A page that was freed without being
 * written appears in a trunk of the freelist that has changed. */
#include "lib/btree/wipe.h"

#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "lib/btree/record.h"
#include "lib/btree/schema.h"
#include "lib/base/error.h"
#include "lib/format/wal.h"

enum { SURVEY_BYTES = 1 << 20, ROOT_COLUMN = 3, AT_AUTO_VACUUM = 52, MAP_ENTRY_BYTES = 5 };

/* A page's use. Values in between stand for an overflow page, and count its row's bytes from there on. */
enum : uint32_t { UNUSED = 0, TREE = 1u << 31, TRUNK };

struct trace
{
    int64_t last_rowid; /* below this page of a table */
    uint32_t parent;    /* the page that points to it; 0: it is a root, or the first trunk */
    bool is_changed, has_last_rowid;
};

struct wipe
{
    struct side side;
    struct page_cache cache;
    struct btree_page page, leaf;
    bool has_begun, has_maps;
    uint32_t *found, n_found, n_visited; /* each page in use, once */
    uint32_t *changed, n_changed, room;
    struct trace *traces;                /* by page number; nullptr unless it follows a database */
    alignas(struct trace) uint32_t uses[]; /* by page number */
};

struct wipe *wipe_new(struct page_source source, const char *folder, char *why)
{
    struct wipe *w = calloc(1, sizeof *w + (2 * (size_t)source.n_pages + 1) * sizeof *w->uses);

    if (w != nullptr) {
        w->side = (struct side){.source = source, .cache = &w->cache, .folder = folder, .why = why};
        w->found = w->uses + source.n_pages + 1;
    }
    return w;
}

/* With auto_vacuum, maps at fixed places describe the pages that follow them. One that would fall on the locks' page
 * comes after it. */
static uint32_t map_of(const struct wipe *w, uint32_t pgno)
{
    uint32_t span = w->side.usable / MAP_ENTRY_BYTES + 1, map = (pgno - 2) / span * span + 2;

    return map + (map == wal_lock_page(w->side.source.page_size));
}

/* ---- Following ---- */

struct wipe *wipe_new_following(uint32_t room, const char *folder, char *why)
{
    struct wipe *w = calloc(1, sizeof *w + room * (4 * sizeof *w->uses + sizeof *w->traces));

    if (w != nullptr) {
        w->side = (struct side){.cache = &w->cache, .folder = folder, .why = why};
        w->room = room;
        w->found = w->uses + room;
        w->changed = w->found + room;
        w->traces = (void *)(w->uses + 4 * (size_t)room); /* not 3, for its alignment */
    }
    return w;
}

static void forget(struct wipe *w, uint32_t pgno)
{
    if (!w->traces[pgno].is_changed) {
        w->traces[pgno] = (struct trace){.parent = w->traces[pgno].parent, .is_changed = true};
        w->uses[pgno] = UNUSED;
        w->changed[w->n_changed++] = pgno;
    }
}

static void forget_with_ancestors(struct wipe *w, uint32_t pgno)
{
    for (; pgno != 0 && pgno < w->room && !w->traces[pgno].is_changed; pgno = w->traces[pgno].parent) {
        forget(w, pgno);
    }
}

bool wipe_advance(struct wipe *w, struct page_source source, const uint32_t *written, size_t n)
{
    uint32_t fewer = MIN(source.n_pages, w->side.source.n_pages), more = MAX(source.n_pages, w->side.source.n_pages);

    if (more >= w->room || (w->side.source.n_pages > 0 && source.page_size != w->side.source.page_size)) {
        return false;
    }
    for (size_t i = 0; i < n; i++) {
        forget_with_ancestors(w, written[i]);
    }
    for (uint32_t pgno = fewer; pgno < more; pgno++) {
        forget_with_ancestors(w, pgno + 1);
    }
    if (w->has_maps && fewer != more && fewer >= 2) {
        forget_with_ancestors(w, map_of(w, fewer)); /* more or less of it is in use */
    }
    w->side.source = source;
    w->has_begun = false;
    w->n_found = w->n_visited = 0;
    return true;
}

uint32_t wipe_take_changed(struct wipe *w, const uint32_t **pages)
{
    uint32_t n = w->n_changed;

    for (uint32_t i = 0; i < n; i++) {
        w->traces[w->changed[i]].is_changed = false;
    }
    w->n_changed = 0;
    *pages = w->changed;
    return n;
}

/* ---- The survey ---- */

static int note(struct wipe *w, uint32_t parent, uint64_t pgno, uint32_t use)
{
    bool exists = pgno != 0 && pgno <= w->side.source.n_pages;

    if (exists && w->traces != nullptr) {
        w->traces[pgno].parent = parent;
        if (!w->traces[pgno].is_changed && w->uses[pgno] == use) {
            return FLO_OK;
        }
        forget(w, (uint32_t)pgno);
    }
    if (!exists || w->uses[pgno] != UNUSED) {
        return side_damaged(&w->side, (uint32_t)pgno, "does not exist, or is used twice");
    }
    w->uses[pgno] = use;
    w->found[w->n_found++] = (uint32_t)pgno;
    return FLO_OK;
}

static int note_roots(struct wipe *w)
{
    struct buf spans = {.max = SIZE_MAX};
    struct record record = {};
    struct scan scan;
    uint64_t n_bytes = 0;
    int rc = btree_walk(&w->side, 1, nullptr, nullptr, &spans);

    if (rc == FLO_OK && (rc = note(w, 0, 1, TREE)) == FLO_OK) {
        rc = scan_first(&scan, &w->side, &spans);
    }
    while (rc == FLO_OK && scan.has_row && (rc = record_read(&record, &scan, &schema_layout)) == FLO_OK) {
        uint64_t root = (uint64_t)record.values[ROOT_COLUMN].integer;

        n_bytes += scan.cell.n_payload;
        if (n_bytes > (uint64_t)w->side.source.n_pages * w->side.usable) { /* else shared chains could take hours */
            rc = side_damaged(&w->side, scan.page.pgno, "has rows that overlap");
        } else if (root == 0 || (rc = note(w, 0, root, TREE)) == FLO_OK) {
            rc = scan_next(&scan);
        }
    }
    record_close(&record);
    buf_close(&spans);
    return rc == FLO_OK && w->side.first_trunk != 0 ? note(w, 0, w->side.first_trunk, TRUNK) : rc;
}

static int visit_tree(struct wipe *w, uint32_t pgno)
{
    const struct btree_page *p = &w->page;
    int rc = btree_load(&w->side, pgno, &w->page);

    for (uint32_t i = 0; rc == FLO_OK && !p->is_leaf && i <= p->n_cells; i++) {
        rc = note(w, pgno, btree_child(&w->side, p, i), TREE);
    }
    for (uint32_t i = 0; rc == FLO_OK && (p->is_leaf || p->is_index) && i < p->n_cells; i++) {
        struct cell c;

        if ((rc = btree_cell(&w->side, p, i, &c)) == FLO_OK && c.overflow != 0) {
            rc = note(w, pgno, c.overflow, c.n_payload - c.n_local);
        }
    }
    return rc;
}

static void forget_free_pages(struct wipe *w, const uint8_t *trunk)
{
    for (size_t i = 0; i < MIN(load_u32_be(trunk + 4), w->side.usable / 4 - 2); i++) {
        uint32_t pgno = load_u32_be(trunk + 8 + 4 * i);

        if (pgno <= w->side.source.n_pages && w->uses[pgno] != UNUSED) {
            forget(w, pgno);
        }
    }
}

/* Both overflow pages and the freelist's trunks begin with the next one's number. */
static int visit_chain(struct wipe *w, uint32_t pgno)
{
    uint32_t use = w->uses[pgno], room = w->side.usable - 4;
    int rc = side_read(&w->side, pgno, w->page.bytes);
    uint32_t next = load_u32_be(w->page.bytes);

    if (rc == FLO_OK && use == TRUNK && w->traces != nullptr) {
        forget_free_pages(w, w->page.bytes);
    }
    if (rc != FLO_OK || (use == TRUNK ? next == 0 : use <= room)) {
        return rc;
    }
    return note(w, pgno, next, use == TRUNK ? TRUNK : use - room);
}

int wipe_survey(struct wipe *w)
{
    uint32_t usable = w->side.usable;
    bool had_maps = w->has_maps;
    int rc = FLO_OK;

    if (!w->has_begun && w->side.source.n_pages > 0 && (rc = side_begin(&w->side)) == FLO_OK &&
        (rc = side_read(&w->side, 1, w->page.bytes)) == FLO_OK) {
        w->has_begun = true;
        w->has_maps = load_u32_be(w->page.bytes + AT_AUTO_VACUUM) != 0;
        if (w->traces != nullptr && (w->side.usable != usable || w->has_maps != had_maps)) {
            for (uint32_t pgno = 1; pgno <= w->side.source.n_pages; pgno++) {
                forget(w, pgno);
            }
        }
        rc = note_roots(w);
    }
    for (uint32_t n = 0; rc == FLO_OK && w->n_visited < w->n_found; n += w->side.source.page_size) {
        uint32_t pgno = w->found[w->n_visited];

        if (n >= SURVEY_BYTES) {
            return FLO_STALE;
        }
        w->n_visited++;
        rc = w->uses[pgno] == TREE ? visit_tree(w, pgno) : visit_chain(w, pgno);
    }
    return rc;
}

/* ---- Pages ---- */

/* 0 if that leaf is empty. */
static int find_last_rowid(struct wipe *w, uint32_t pgno, int64_t *rowid)
{
    struct trace unkept = {}, *t = w->traces != nullptr ? &w->traces[pgno] : &unkept;
    struct cell last = {};
    int rc = FLO_OK;

    for (int depth = 0; rc == FLO_OK && !t->has_last_rowid; depth++) {
        rc = depth > BTREE_DEPTH_MAX ? side_damaged(&w->side, pgno, "lies too deep")
                                     : btree_load(&w->side, pgno, &w->leaf);
        if (rc == FLO_OK && !w->leaf.is_leaf) {
            pgno = btree_child(&w->side, &w->leaf, w->leaf.n_cells);
        } else if (rc == FLO_OK) {
            rc = w->leaf.n_cells > 0 ? btree_cell(&w->side, &w->leaf, w->leaf.n_cells - 1, &last) : FLO_OK;
            t->last_rowid = last.rowid;
            t->has_last_rowid = rc == FLO_OK;
        }
    }
    *rowid = t->last_rowid;
    return rc;
}

/* A rowid in an interior page may be a deleted row's. The last rowid below that child divides as well, and so does 0
 * if it lies between the two. Either fits into the same bytes, since a varint may have leading zeros. */
static int write_divider(struct wipe *w, uint32_t pgno, const uint8_t *old, uint8_t *out)
{
    uint64_t key;
    size_t n = (size_t)(btree_varint(old, &key) - old);
    int64_t last;
    int rc = find_last_rowid(w, pgno, &last);

    key = (int64_t)key >= 0 && last < 0 ? 0 : (uint64_t)last;
    for (size_t i = n; i-- > 0; key >>= i == 8 ? 8 : 7) {
        out[i] = (uint8_t)(i == 8 ? key : (key & 0x7f) | (i + 1 < n ? 0x80 : 0));
    }
    return rc;
}

static int copy_tree_page(struct wipe *w, uint32_t pgno, uint8_t *out)
{
    const struct btree_page *p = &w->page;
    int rc = btree_load(&w->side, pgno, &w->page);

    if (rc != FLO_OK) {
        return rc;
    }
    memcpy(out, p->bytes, (size_t)(p->pointers - p->bytes) + 2 * (size_t)p->n_cells);
    for (uint32_t at = load_u16_be(p->pointers - (p->is_leaf ? 7 : 11)), before = 0;
         at > before && at + 4 <= w->side.usable; before = at, at = load_u16_be(p->bytes + at)) {
        memcpy(out + at, p->bytes + at, 4); /* a free block's link and size */
    }
    for (uint32_t i = 0; rc == FLO_OK && i < p->n_cells; i++) {
        size_t at = load_u16_be(p->pointers + 2 * (size_t)i);
        struct cell c;

        if (!p->is_leaf && !p->is_index) { /* the survey has found its child, so it begins within the page */
            memcpy(out + at, p->bytes + at, 4);
            rc = write_divider(w, load_u32_be(p->bytes + at), p->bytes + at + 4, out + at + 4);
        } else if ((rc = btree_cell(&w->side, p, i, &c)) == FLO_OK) {
            memcpy(out + at, p->bytes + at, (size_t)(c.local - p->bytes) - at + c.n_local + (c.overflow != 0 ? 4 : 0));
        }
    }
    return rc;
}

/* How much of another page's beginning is in use. */
static uint64_t bytes_in_use(const struct wipe *w, uint32_t pgno, const uint8_t *page)
{
    if (w->uses[pgno] != UNUSED) {
        return w->uses[pgno] == TRUNK ? 8 + 4 * (uint64_t)load_u32_be(page + 4) : 4 + w->uses[pgno];
    }
    if (w->has_maps && pgno == map_of(w, pgno)) {
        return MAP_ENTRY_BYTES * (uint64_t)MIN(w->side.source.n_pages - pgno, w->side.usable / MAP_ENTRY_BYTES);
    }
    return 0;
}

int wipe_read(struct wipe *w, uint32_t pgno, uint8_t *page)
{
    uint8_t out[sizeof w->page.bytes]; /* a damaged cell can reach beyond the page */
    int rc;

    memset(out, 0, w->side.source.page_size);
    if (w->uses[pgno] == TREE) {
        rc = copy_tree_page(w, pgno, out);
    } else if ((rc = side_read(&w->side, pgno, page)) == FLO_OK) {
        memcpy(out, page, MIN(bytes_in_use(w, pgno, page), w->side.usable));
    }
    memcpy(page, out, w->side.source.page_size);
    return rc;
}
