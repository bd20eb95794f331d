/* Questions about the pages of b-trees, in SQLite's file format. A page may be damaged, but must not be page 1. */
#ifndef FLOTILLA_CELLS_H
#define FLOTILLA_CELLS_H

#include <stdint.h>

#define CELLS_SLACK 18 /* a damaged cell can reach so far beyond its page */

bool cells_have_child(const uint8_t *page, uint32_t size, uint32_t pgno);

/* Are both leaves of a table, with the same rowids? */
bool cells_same_rowids(const uint8_t *a, const uint8_t *b, uint32_t size);

#endif
