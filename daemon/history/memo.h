/* What the history remembers across restarts besides its tracks: flotilla.history/memo. The file is
 * this struct in the machine's byte order, and its XXH3-64. One that is missing, damaged or of
 * another directory counts as empty; the other nodes then tell what they know of the archive. */
#ifndef FLOTILLA_MEMO_H
#define FLOTILLA_MEMO_H

#include "daemon/history/aging.h"

struct memo
{
    uint64_t identity; /* of the node's directory */
    uint64_t cluster;  /* the cluster's id in archives; 0: it has none yet */
    uint64_t used_url; /* the hash of an archive's URL that the cluster has sent to; 0: none */
    uint64_t index;    /* of the last entry whose time the next two have seen */
    struct aging history, archive;
};

/* Both block on the disk. FLO_IO, FLO_FULL. */
void memo_read(struct memo *m, const char *dir, uint64_t identity);
int memo_write(const struct memo *m, const char *dir);

#endif
