/* Has somebody emptied a file, as cp and `cat >` do first?
 *
 * Size and time cannot tell while we write to the file ourselves: our write sets the time, and
 * if it is at the end, the size. But Linux takes a file's pages from all mappings when it is
 * truncated, even those that a process has changed for itself alone. So the wire is a word in a
 * private mapping of the file's beginning. The file itself is not changed. */
#ifndef FLOTILLA_TRIPWIRE_H
#define FLOTILLA_TRIPWIRE_H

#include <stdint.h>

/* All zeros: not set. */
struct tripwire
{
    uint32_t *word; /* owned */
};

/* Set it, unless it is set already. It stays unset while the file is empty or cannot be mapped,
 * and is never cut then. */
void tripwire_set(struct tripwire *t, int fd);

bool tripwire_is_cut(const struct tripwire *t);

void tripwire_close(struct tripwire *t);

#endif
