/* Pages in a PAGES message; see pages.h. */
#include "lib/wire/pages.h"

#include <lz4.h>
#include <string.h>

#include "lib/base/error.h"

uint32_t pages_scratch(uint32_t page_size)
{
    return (uint32_t)LZ4_compressBound((int)page_size);
}

int pages_put(struct buf *b, uint32_t pgno, const uint8_t *image,
              uint32_t page_size, uint8_t *scratch)
{
    int n = LZ4_compress_default((const char *)image, (char *)scratch,
                                 (int)page_size,
                                 (int)pages_scratch(page_size));
    bool raw = n <= 0 || (uint32_t)n >= page_size;
    uint32_t stored = raw ? page_size : (uint32_t)n;
    int rc = buf_put_u32(b, pgno);

    rc = rc != FLO_OK ? rc : buf_put_u32(b, stored);
    return rc != FLO_OK ? rc : buf_append(b, raw ? image : scratch, stored);
}

int pages_next(struct cursor *c, uint32_t page_size, uint32_t *pgno,
               uint8_t *image)
{
    uint32_t number = cursor_u32(c);
    uint32_t stored = cursor_u32(c);
    const uint8_t *p = cursor_bytes(c, stored);

    if (p == NULL || stored == 0 || stored > page_size || number <= *pgno) {
        return FLO_PROTOCOL;
    }
    if (stored == page_size) {
        memcpy(image, p, page_size);
    } else if (LZ4_decompress_safe((const char *)p, (char *)image, (int)stored,
                                   (int)page_size) != (int)page_size) {
        return FLO_CORRUPT;
    }
    *pgno = number;
    return FLO_OK;
}
