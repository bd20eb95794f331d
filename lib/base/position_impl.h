/* The page hash, to be compiled once for each kind of processor. */
#ifndef FLOTILLA_POSITION_IMPL_H
#define FLOTILLA_POSITION_IMPL_H

#include <xxhash.h>

#include "lib/base/buf.h"

uint64_t page_hash_avx2(uint32_t pgno, const void *image, size_t page_size);

static inline uint64_t page_hash_inline(uint32_t pgno, const void *image, size_t page_size)
{
    XXH3_state_t state;
    uint8_t prefix[4];

    store_u32(prefix, pgno);
    XXH3_64bits_reset(&state);
    XXH3_64bits_update(&state, prefix, sizeof prefix);
    XXH3_64bits_update(&state, image, page_size);
    return XXH3_64bits_digest(&state);
}

#endif
