/* Page hashes; see position.h. */
#include "lib/base/position.h"

#include "lib/base/position_impl.h"

uint64_t page_hash(uint32_t pgno, const void *image, size_t page_size)
{
#ifdef __x86_64__
    if (__builtin_cpu_supports("avx2")) {
        return page_hash_avx2(pgno, image, page_size);
    }
#endif
    return page_hash_inline(pgno, image, page_size);
}
