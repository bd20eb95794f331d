/* See author.h. */
#include "lib/format/author.h"

#include <stdio.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/base/plain_text.h"
#include "lib/format/entry_impl.h"

thread_local struct author *author_served;

void author_name_process(struct author *a, const char *program, uint32_t pid)
{
    snprintf(a->by, sizeof a->by, "%.30s%spid %u", program, program[0] != '\0' ? ", " : "", pid);
}

void author_clean(struct author *a)
{
    a->by[sizeof a->by - 1] = a->label[sizeof a->label - 1] = '\0';
    plain_text(a->by, '?');
    plain_text(a->label, '?');
}

const char *author_text(const struct author *a, uint32_t node, char out[AUTHOR_TEXT_BYTES])
{
    snprintf(out, AUTHOR_TEXT_BYTES, "node %u%s%s", node, a->by[0] != '\0' ? ", " : "", a->by);
    return out;
}

int author_sign(struct buf *record, const struct author *a)
{
    char bytes[sizeof *a] = {};
    size_t n_by = strnlen(a->by, sizeof a->by - 1), n_label = strnlen(a->label, sizeof a->label - 1);
    size_t n = pad8(n_by + n_label + 2);
    int rc;

    static_assert(sizeof bytes % 8 == 0);
    if (record->data[AT_AUTHOR_WORDS] != 0) {
        return FLO_OK;
    }
    memcpy(bytes, a->by, n_by);
    memcpy(bytes + n_by + 1, a->label, n_label);
    rc = buf_append(record, bytes, n);
    if (rc == FLO_OK) {
        store_u32(record->data, (uint32_t)record->len);
        record->data[AT_AUTHOR_WORDS] = (uint8_t)(n / 8);
    }
    return rc;
}

struct author author_decode(struct wire_blob bytes)
{
    const char *by = (const char *)bytes.data, *end = bytes.len > 0 ? memchr(by, 0, bytes.len) : nullptr;
    struct author a = {};

    if (end != nullptr) {
        size_t n_by = (size_t)(end - by), left = bytes.len - n_by - 1;

        memcpy(a.by, by, n_by < sizeof a.by ? n_by : sizeof a.by);
        memcpy(a.label, end + 1, left < sizeof a.label ? left : sizeof a.label);
        author_clean(&a);
    }
    return a;
}

uint32_t author_remove(uint8_t *record)
{
    uint32_t n = load_u32(record) - 8U * record[AT_AUTHOR_WORDS];

    store_u32(record, n);
    record[AT_AUTHOR_WORDS] = 0;
    return n;
}
