/* See backlog.h. */
#include "daemon/changes/backlog.h"

#include <assert.h>

#include "lib/base/error.h"

#define FRAMES_MAX (2 * BACKLOG_BYTES + BACKLOG_AHEAD_BYTES + 2 * WIRE_BODY_MAX)
#define OFFSET_BYTES 4

void backlog_init(struct backlog *b, const struct changes_place *start)
{
    *b = (struct backlog){.start = *start, .end = *start};
    buf_init(&b->frames, FRAMES_MAX);
    buf_init(&b->offsets, FRAMES_MAX);
}

void backlog_close(struct backlog *b)
{
    buf_close(&b->frames);
    buf_close(&b->offsets);
}

static size_t n_frames(const struct backlog *b)
{
    return b->offsets.len / OFFSET_BYTES;
}

static uint32_t offset_of(const struct backlog *b, size_t i)
{
    assert(i < n_frames(b));
    return load_u32(b->offsets.data + i * OFFSET_BYTES);
}

static struct cursor frames_from(const struct backlog *b, size_t i)
{
    return cursor_of(b->frames.data + offset_of(b, i), b->frames.len - offset_of(b, i));
}

static struct changes_place place_of(const struct backlog *b, size_t i)
{
    struct cursor c = frames_from(b, i);

    cursor_bytes(&c, CHANGES_FRAME_HEADER - CHANGES_PLACE_BYTES);
    return changes_place_load(&c);
}

/* ---- Adding -------------------------------------------------------------------------------- */

bool backlog_wants_more(const struct backlog *b)
{
    return b->frames.len - b->read_bytes < BACKLOG_AHEAD_BYTES;
}

void backlog_was_read(struct backlog *b, size_t bytes_left)
{
    if (b->frames.len - bytes_left > b->read_bytes) {
        b->read_bytes = b->frames.len - bytes_left;
    }
}

static void forget_old_frames(struct backlog *b)
{
    size_t first = 0;
    uint32_t bytes;

    while (offset_of(b, first + 1) + BACKLOG_BYTES <= b->read_bytes) {
        first++;
    }
    bytes = offset_of(b, first);
    buf_consume(&b->frames, bytes);
    buf_consume(&b->offsets, first * OFFSET_BYTES);
    for (size_t i = 0; i < n_frames(b); i++) {
        store_u32(b->offsets.data + i * OFFSET_BYTES, offset_of(b, i) - bytes);
    }
    b->read_bytes -= bytes;
    b->start = place_of(b, 0);
}

int backlog_add(struct backlog *b, const struct changes_frame *f)
{
    uint32_t offset;
    int rc = buf_reserve(&b->offsets, OFFSET_BYTES);

    if (b->read_bytes / 2 >= BACKLOG_BYTES) {
        forget_old_frames(b);
    }
    offset = (uint32_t)b->frames.len;
    if (rc != FLO_OK || (rc = changes_frame_put(&b->frames, f)) != FLO_OK) {
        return rc;
    }
    b->end = f->place;
    return buf_put_u32(&b->offsets, offset);
}

/* ---- Finding ------------------------------------------------------------------------------- */

static bool is_before(const struct changes_place *a, const struct changes_place *b)
{
    if (a->at.position.txid != b->at.position.txid) {
        return a->at.position.txid < b->at.position.txid;
    }
    if (a->kind == PLACE_AFTER || b->kind == PLACE_AFTER) {
        return a->kind != PLACE_AFTER;
    }
    return a->n_changes != b->n_changes ? a->n_changes < b->n_changes : a->n_bytes < b->n_bytes;
}

/* Lives are not compared: the consumer has checked its own, and nodes may number an ancient one differently. */
static bool answers(const struct changes_place *found, const struct changes_place *wanted)
{
    return found->kind == wanted->kind && !is_before(found, wanted) && !is_before(wanted, found) &&
           (wanted->life == 0 || (found->life != 0 && position_equal(found->at.position, wanted->at.position)));
}

enum backlog_verdict backlog_find(const struct backlog *b, const struct changes_place *p, struct cursor *frames)
{
    size_t low = 0, high = n_frames(b);
    struct changes_place found;

    while (high - low > 1) { /* the last frame that is not after p */
        size_t middle = (low + high) / 2;

        found = place_of(b, middle);
        *(is_before(p, &found) ? &high : &low) = middle;
    }
    if (n_frames(b) > 0 && (found = place_of(b, low), answers(&found, p))) {
        *frames = frames_from(b, low);
        return BACKLOG_HAS;
    }
    if (answers(&b->start, p) && (b->start.life == 0) == (p->life == 0)) {
        if (n_frames(b) == 0) {
            return BACKLOG_STARTS;
        }
        *frames = frames_from(b, 0); /* p is inside an old release's group, and this frame is before that */
        return BACKLOG_HAS;
    }
    if (p->kind == PLACE_AFTER && b->end.kind == PLACE_AFTER && is_before(&b->end, p) &&
        p->at.position.txid - b->end.at.position.txid <= BACKLOG_NEAR_TXIDS) {
        return BACKLOG_NEAR;
    }
    return BACKLOG_LACKS;
}
