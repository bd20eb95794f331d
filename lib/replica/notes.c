/* See notes.h. */
#include "lib/replica/notes.h"

#include <stddef.h>
#include <string.h>

#include "lib/base/plain_text.h"
#include "lib/format/entry_impl.h"
#include "lib/format/txn_builder.h"
#include "lib/replica/fence.h"

#define SIGNATURES_MAX ((NOTES_BYTES_MAX - sizeof(struct notes)) / sizeof(struct signature))

static size_t bytes_for(size_t n_signatures)
{
    return offsetof(struct notes, signatures) + n_signatures * sizeof(struct signature);
}

/* Beyond the first page, the count may be wrong about what the file has: after a power loss, for example. */
static size_t count(const struct fence *f)
{
    size_t said = f->notes != nullptr ? f->notes->n_signatures : 0;

    return bytes_for(said) <= NOTES_BYTES || (said <= SIGNATURES_MAX && fence_has_notes(f, bytes_for(said))) ? said : 0;
}

/* The labels go too, or they would outlast a purge. */
void notes_clear(const struct fence *f)
{
    if (f->notes != nullptr) {
        memset(f->notes, 0, bytes_for(count(f)));
    }
}

void notes_keep_author(struct fence *f, uint64_t txid, uint64_t commit_id)
{
    struct notes *n = f->notes;
    size_t used = count(f), i = 0;
    uint64_t published = n->published;

    while (i < used && n->signatures[i].txid > published && n->signatures[i].txid < txid) {
        i++;
    }
    if (i == used && (bytes_for(i + 1) - 1) / NOTES_BYTES > (bytes_for(i) - 1) / NOTES_BYTES &&
        !fence_grow_notes(f, bytes_for(i + 1))) {
        return;
    }
    if (i < SIGNATURES_MAX) {
        n->signatures[i] = (struct signature){txid, commit_id, n->note.author};
        n->n_signatures = (uint32_t)(i < used ? used : i + 1);
    }
}

/* Without memory, a transaction is better committed without its author than refused. */
void notes_sign(const struct fence *f, struct txn_builder *b)
{
    const struct notes *n = f->notes;
    size_t used = count(f);

    for (size_t k = b->n_earlier > 0 ? 0 : b->n_records - 1; k < b->n_records; k++) {
        const uint8_t *body = b->records[k].data + RECORD_HEADER + pad8(strlen(b->head.db));

        for (size_t i = 0; i < used; i++) {
            if (n->signatures[i].commit_id == load_u64(body + AT_COMMIT_ID) && n->signatures[i].txid == load_u64(body)) {
                (void)author_sign(&b->records[k], &n->signatures[i].author);
                break;
            }
        }
    }
}

bool notes_read(const struct notes *n, int64_t since_us, struct note *out)
{
    struct note copy = n->note;

    atomic_thread_fence(memory_order_acquire);
    if (n->since_us != since_us) {
        return false;
    }
    *out = copy;
    author_clean(&out->author);
    out->statement[sizeof out->statement - 1] = '\0';
    plain_text(out->statement, '?');
    return true;
}
