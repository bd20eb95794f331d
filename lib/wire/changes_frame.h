/* A stream of changes on its way between processes and nodes. It is cut into frames, in the same way
 * on every node, and each frame names the *place* that follows it. So any source can continue
 * where another has stopped.
 *
 *   frame   u32 bytes, u32 code, the place; the bytes
 *   place   u64 kind, life, txid, checksum, time, changes, bytes
 *
 * A frame without bytes only moves the place. If the code (lib/base/error.h) is not FLO_OK, the stream has
 * failed, and the bytes say why. */
#ifndef FLOTILLA_CHANGES_FRAME_H
#define FLOTILLA_CHANGES_FRAME_H

#include "lib/base/moment.h"
#include "lib/wire/wire.h"

#define CHANGES_PLACE_BYTES 56
#define CHANGES_FRAME_HEADER (8 + CHANGES_PLACE_BYTES)
#define CHANGES_FRAME_MAX (128u << 10) /* without its header */

/* In place of a txid. */
#define CHANGES_TO_NOW (UINT64_MAX - 1) /* the last one that was committed before the request */
#define CHANGES_ENDLESS UINT64_MAX

enum changes_form {
    FORM_LINES = 0,  /* JSON lines */
    FORM_SSE = 1,    /* server-sent events */
    FORM_FIELDS = 2, /* lib/wire/changes_ask.h */
    FORM_SUMMARY = 4, /* added to one of the first two */
    FORM_PAGES = 8    /* lib/wire/follow.h. Its frames depend on the follower's copy, so no other source can continue */
};

enum changes_place_kind { PLACE_AFTER, PLACE_IN_TRANSACTION, PLACE_IN_SNAPSHOT };

struct changes_place
{
    enum changes_place_kind kind;
    uint64_t life;      /* lib/history/track.h; 0: only the txid is known */
    struct moment at;   /* after the transaction, or of the snapshot */
    uint64_t n_changes; /* in its whole events so far */
    uint64_t n_bytes;   /* of its next event so far */
};

struct changes_frame
{
    int code;
    struct changes_place place;
    struct wire_blob bytes;
};

/* True if all transactions up to txid lie before this place. */
static inline bool changes_place_is_past(const struct changes_place *p, uint64_t txid)
{
    return p->at.position.txid > txid || (p->at.position.txid == txid && p->kind == PLACE_AFTER);
}

void changes_place_store(uint8_t out[CHANGES_PLACE_BYTES], const struct changes_place *p);

/* Sets c->bad if it is no place. */
struct changes_place changes_place_load(struct cursor *c);

/* Append all of it or nothing. FLO_TOOBIG, FLO_NOMEM. */
int changes_frame_put(struct buf *out, const struct changes_frame *f);

/* FLO_NOTFOUND: no whole frame is left, and c is unchanged. FLO_PROTOCOL. */
int changes_frame_next(struct cursor *c, struct changes_frame *f);

#endif
