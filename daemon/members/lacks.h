/* Each node tells the others which pages it lacks (struct lack), so that all count the same voters. */
#ifndef FLOTILLA_LACKS_H
#define FLOTILLA_LACKS_H

#include "daemon/base/node.h"

/* Set this node's lack. The members are told if it has changed. */
void lacks_set(struct node *n, const struct lack *lack);

/* lack_text for this node or a member. */
const char *lacks_text(const struct node *n, uint32_t id, char out[LACK_TEXT_BYTES]);

/* The reason to give a refused client, or NULL if writes do not wait for pages. */
const char *lacks_why_writes_wait(const struct node *n, wire_str out);

#endif
