/* What the history remembers across restarts besides its tracks: flotilla.history/memo. The file is
 * this struct in the machine's byte order, and its XXH3-64. One that is missing, damaged or of
 * another directory counts as empty; the other nodes then tell what they know of the archive. */
#ifndef FLOTILLA_MEMO_H
#define FLOTILLA_MEMO_H

#include "lib/history/aging.h"
#include "lib/history/era.h"

struct memo
{
    uint64_t identity; /* of the node's directory */
    uint64_t cluster;  /* the cluster's id in archives; 0: it has none yet */
    uint64_t used_url; /* the hash of an archive's URL that the cluster has sent to; 0: none */
    uint64_t index;    /* of the last entry whose time the next two have seen */
    struct aging history, archive;
};

/* Then it must be saved at once: the entry that did this may soon be gone from raft's log. */
static inline bool memo_is_set_back(const struct memo *is, const struct memo *was)
{
    return aging_reach(&is->history) < aging_reach(&was->history) - STEP_MIN_US ||
           aging_reach(&is->archive) < aging_reach(&was->archive) - STEP_MIN_US;
}

/* Both block on the disk. FLO_IO, FLO_FULL. */
void memo_read(struct memo *m, const char *dir, uint64_t identity);
int memo_write(const struct memo *m, const char *dir);

#endif
