/* The names of revoked tokens. The same text is kept in memory, stored, and sent between nodes:
 *
 *   0        8 9                               41
 *   +--------+-+--------------------------------+--+
 *   | secret | | name, padded with blanks       |\n|    one line for each name and secret
 *   +--------+-+--------------------------------+--+
 *
 * secret: hex digits that identify one of the cluster's secrets. A line counts while the node has that
 * secret, so `flotilla cert rotate` makes room. The text is valid if and only if it consists of at most
 * DENYLIST_LINES_MAX such lines, in strictly ascending order.
 *
 * Lists are only ever merged, so nodes agree without a leader, in whatever order they meet. */
#ifndef FLOTILLA_DENYLIST_H
#define FLOTILLA_DENYLIST_H

#include <stddef.h>
#include <stdint.h>

#include "lib/trust/secret.h"

/* No release lets a database's name begin with "flotilla.pem", so this file cannot collide with one. */
#define DENYLIST_FILE "flotilla.pem.revoked"

#define DENYLIST_LINE 42
#define DENYLIST_NAMES_MAX 10000
#define DENYLIST_LINES_MAX 24000 /* for two secrets, and for names added while nodes were apart */
#define DENYLIST_BYTES_MAX ((size_t)DENYLIST_LINES_MAX * DENYLIST_LINE)

/* All zeros: empty. */
struct denylist
{
    char *text; /* owned, NUL-terminated */
    size_t bytes;
    uint64_t digest; /* equal for equal lists */
};

bool denylist_has(const struct denylist *d, const struct secrets *s, const char *name);

/* After an error of these two, d is unchanged. FLO_TOOBIG: it is full; FLO_NOMEM. name must be valid. */
int denylist_add(struct denylist *d, const struct secrets *s, const char *name);

/* Also FLO_CORRUPT. Lines of other secrets than s are kept while there is room, because this node may
 * get those secrets with its next certificate. */
int denylist_merge(struct denylist *d, const struct secrets *s, const char *text, size_t bytes);

void denylist_close(struct denylist *d);

#endif
