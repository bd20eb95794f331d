/* The latest frames of a stream of changes, in which each consumer finds its place. It keeps pace with the
 * fastest consumer, and forgets old frames whether or not the others have read them. No I/O and no clock. */
#ifndef FLOTILLA_CHANGES_BACKLOG_H
#define FLOTILLA_CHANGES_BACKLOG_H

#include "lib/wire/changes_frame.h"

#define BACKLOG_BYTES (1u << 20)        /* of frames that were read: at least so many stay, at most twice */
#define BACKLOG_AHEAD_BYTES (256u << 10) /* with so many unread, it wants no more */
#define BACKLOG_NEAR_TXIDS 256

struct backlog
{
    struct changes_place start; /* that was asked for; the first frame confirms it */
    struct changes_place end;   /* after the last frame */
    struct buf frames, offsets; /* a u32 for each frame */
    size_t read_bytes;          /* how far the fastest consumer has come */
};

enum backlog_verdict {
    BACKLOG_HAS,
    BACKLOG_STARTS, /* there, but has no frame yet */
    BACKLOG_NEAR,   /* waiting for the place is cheaper than a stream of its own */
    BACKLOG_LACKS
};

void backlog_init(struct backlog *b, const struct changes_place *start);
void backlog_close(struct backlog *b);

bool backlog_wants_more(const struct backlog *b);

/* FLO_NOMEM, FLO_TOOBIG. */
int backlog_add(struct backlog *b, const struct changes_frame *f);

/* With BACKLOG_HAS, *frames begins with the frame that ends at that place. It is valid until the next
 * backlog_add. */
enum backlog_verdict backlog_find(const struct backlog *b, const struct changes_place *p, struct cursor *frames);

/* A consumer needs only so many of the last bytes. */
void backlog_was_read(struct backlog *b, size_t bytes_left);

#endif
