/* See cells.h. */
#include "lib/format/cells.h"

#include "lib/base/buf.h"

enum { INTERIOR_INDEX = 2, INTERIOR_TABLE = 5, LEAF_TABLE = 13 };
enum { N_CELLS_AT = 3, LAST_CHILD_AT = 8, INTERIOR_CELLS_AT = 12, LEAF_CELLS_AT = 8 };

bool cells_have_child(const uint8_t *page, uint32_t size, uint32_t pgno)
{
    bool is_interior = page[0] == INTERIOR_INDEX || page[0] == INTERIOR_TABLE;
    bool is_found = is_interior && load_u32_be(page + LAST_CHILD_AT) == pgno;
    uint32_t end = INTERIOR_CELLS_AT + 2U * load_u16_be(page + N_CELLS_AT);

    for (uint32_t at = INTERIOR_CELLS_AT; is_interior && !is_found && at < end && at < size; at += 2) {
        uint32_t cell = load_u16_be(page + at);

        is_found = cell + sizeof pgno <= size && load_u32_be(page + cell) == pgno;
    }
    return is_found;
}

/* A cell begins with two varints: the row's length, and its rowid. */
static uint64_t rowid_of(const uint8_t *page, uint32_t size, uint32_t at)
{
    uint64_t v = 0;

    if (at < size) {
        btree_varint(btree_varint(page + at, &v), &v);
    }
    return v;
}

bool cells_same_rowids(const uint8_t *a, const uint8_t *b, uint32_t size)
{
    uint32_t n = load_u16_be(a + N_CELLS_AT), end = LEAF_CELLS_AT + 2 * n;
    bool is_same = a[0] == LEAF_TABLE && b[0] == LEAF_TABLE && n == load_u16_be(b + N_CELLS_AT) && end <= size;

    for (uint32_t at = LEAF_CELLS_AT; is_same && at < end; at += 2) {
        is_same = rowid_of(a, size, load_u16_be(a + at)) == rowid_of(b, size, load_u16_be(b + at));
    }
    return is_same;
}
