/* One small synced write a second to the node's directory, on a thread of its own. Without it an
 * idle node would not know that its disk hangs or fails. The file has no name.
 *
 * If more of raft's log has been committed, the write goes to raft/committed instead, and so notes that at
 * no cost (daemon/members/log_divergence.h). The file:
 *
 *   0  u64 index    8  u64 term    16  u64 XXH3-64 of these, by which it is valid; little-endian
 *
 * The same job looks for shortages, and sets node.shortage. A failed write is one of them until a
 * write succeeds, unless its cause is reported elsewhere, as a full disk is. */
#ifndef FLOTILLA_DISK_PROBE_H
#define FLOTILLA_DISK_PROBE_H

#include "lib/base/position.h"
#include "daemon/base/node.h"

struct disk_probe
{
    struct job job; /* first */
    struct node *node;
    struct worker worker;
    int fd;           /* owned, and the job's; -1: not open yet */
    uint64_t next_at; /* uv_now() */
    uint64_t n_writes;
    bool is_writing;
    enum shortage shortage; /* the job's */
    int error;              /* errno of the job's write, or 0 */
    struct log_place committed, noted; /* what the job is to write to raft/committed, and has written */
};

/* FLO_NOMEM. */
int disk_probe_start(struct disk_probe *p, struct node *n);

/* Begins a write if one is due. Returns the number of the write in progress, or 0. */
uint64_t disk_probe_tick(struct disk_probe *p, struct log_place committed);

/* The last entry that was noted as committed in this node's directory; all 0 if none was. */
struct log_place disk_probe_noted(const char *dir);

/* It counts in node.n_workers until its last write has ended. */
void disk_probe_close(struct disk_probe *p);

#endif
