/* page_hash() for processors with AVX2, where it takes a third of the time. xxHash chooses its
 * instructions when it is included, so this is a file of its own. Clang has no such pragma. */
#if defined(__x86_64__) && !defined(__clang__)
#pragma GCC target("avx2")
#endif

#include "lib/base/position_impl.h"

uint64_t page_hash_avx2(uint32_t pgno, const void *image, size_t page_size)
{
    return page_hash_inline(pgno, image, page_size);
}
