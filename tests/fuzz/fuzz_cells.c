/* Pages of b-trees (lib/format/cells.h): the input is two pages, with zeros for what is missing.
 *
 *  - nothing is read beyond a page and its slack
 *  - the order of two pages does not matter, and a leaf has no child */
#include "lib/format/cells.h"
#include "tests/fuzz/fuzz.h"

#define PAGE 512

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    uint8_t a[PAGE + CELLS_SLACK] = {}, b[PAGE + CELLS_SLACK] = {};

    for (size_t i = 0; i < n && i / 2 < PAGE; i++) {
        (i < PAGE ? a : b)[i % PAGE] = data[i];
    }
    REQUIRE(cells_same_rowids(a, b, PAGE) == cells_same_rowids(b, a, PAGE));
    REQUIRE(!cells_have_child(a, PAGE, 2) || !cells_same_rowids(a, a, PAGE));
    return 0;
}
