/* The worker's output for FORM_PAGES: the wiped pages that a follower lacks (lib/wire/follow.h). */
#ifndef FLOTILLA_CHANGES_PAGES_H
#define FLOTILLA_CHANGES_PAGES_H

#include "lib/btree/wipe.h"
#include "workers/changes/output.h"

struct pages
{
    struct output *out;
    struct wipe *wipe; /* the caller tells it which pages were written */
    uint64_t *hashes;  /* of the follower's pages, by number; 0: it lacks that one. Zeroed, with the wipe's room */
    uint64_t checksum;
    struct page_source source;
    struct changes_place place;
};

/* Send one transaction, which leads to this source and place. Only the first call has the follower's request. */
int pages_send(struct pages *p, struct page_source source, struct changes_place place, struct cursor request);

#endif
