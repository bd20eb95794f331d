/* Could this node write the archive, if it led? */
#ifndef FLOTILLA_ARCHIVE_PROBE_STORE_H
#define FLOTILLA_ARCHIVE_PROBE_STORE_H

#include "lib/archive/store.h"

/* Lists the rosters, and writes, reads and removes a small file beside them. cluster: its id; 0 if no leader has
 * written there yet. After an error, s->why says more. */
int probe_store(struct store *s, uint64_t cluster, const char *node);

/* Does the store take a new file, and then refuse to replace it? s->why says how. */
bool probe_finds_lock(struct store *s);

/* For a node whose settings say nothing of encryption: FLO_OK only if the cluster has used the archive in clear. */
int probe_is_in_clear(struct store *s, uint64_t cluster, bool was_reached);

#endif
