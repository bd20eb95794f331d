/* Lame duck mode: a node that is going to be away, or out of service for a
 * while, has its clients and its leadership go elsewhere first.
 *
 *            +--------------------- off ----------------------+
 *            |                                                v
 *   OFF -> GRACE -> FINISHING -> LETTING_GO -> DONE      RETURNING -> OFF
 *            ^                                   |            |
 *            +------------ on ---- exits? --> the node closes |
 *            +---------------------- on ----------------------+
 *
 *   GRACE       everybody is told; leadership goes to the most advanced voter
 *               that is no lame duck (and is given away again, should it come
 *               back). Write locks are still given, for grace_ms
 *   FINISHING   LOCK and INIT are refused at once, those who wait, too.
 *               Transactions in progress end, at most max-transaction-ms, then
 *               they lose the lock. All replicas are closed: see below
 *   LETTING_GO  the sessions that there are now are closed, evenly over
 *               duration_ms
 *   DONE        stays so; or, if it was ordered by SIGTERM, the node closes
 *   RETURNING   replicas are opened and catch up
 *
 * A node that is to stop hurries when waiting helps nobody: no client is there
 * that ever wrote or holds something, or no voter that is no lame duck is
 * connected, so nobody can go anywhere (the last one, or all stop).
 *
 * CLOSED REPLICAS. Fence and WAL lock are free then, so that clients of the
 * directory can stand in for the daemon. The node goes on as a voter; its state
 * machine goes on, too:
 *
 *  - a committed record waits in memory (db.h, pending). When it is more than
 *    half of replica-queue, all replicas are opened for a moment, apply what
 *    waits, and are closed again: a breath. Beyond the whole of it records may be
 *    dropped, and the replica is resynced, as always
 *  - raft's log is compacted as ever: the manifest is made, and before it may
 *    replace any part of the log every replica has to have all of it, fsync'd
 *    (compaction.c). That needs a breath, too. So a record is never only in a
 *    log that is gone and in a replica that does not have it
 *  - what a client brought to a replica itself is found when it opens: records
 *    at or below its position are skipped, their checksums compared
 *  - a snapshot of the leader's that is ahead of a closed replica: it is opened and resynced
 *  - another node needs pages that the leader does not offer: that replica is opened meanwhile
 *  - a replica that is desynced is repaired first, and closed when it is good
 *
 * Failure modes: a client that is stopped in its transaction keeps the fence:
 * its replica stays open, all else goes on. One that stands in and is stopped
 * keeps a breath from beginning: raft's log grows meanwhile. Nobody takes over
 * leadership: the node leads on, and tries again each second. Loop thread. */
#ifndef FLOTILLA_DRAIN_H
#define FLOTILLA_DRAIN_H

#include <stddef.h>
#include <stdint.h>

struct node;

enum drain_phase {
    DRAIN_OFF,
    DRAIN_GRACE,
    DRAIN_FINISHING,
    DRAIN_LETTING_GO,
    DRAIN_DONE,
    DRAIN_RETURNING
};

struct drain
{
    enum drain_phase phase;
    bool exits; /* SIGTERM: the node closes when all is done */
    uint32_t grace_ms, duration_ms;
    uint32_t transaction_ms; /* settings.max_transaction_ms */
    uint64_t phase_at;       /* uv_now() */
    int64_t since_ms;        /* of the order; UTC */
    uint32_t n_leaving;      /* when LETTING_GO began */
    bool breathing;
    uint64_t handing_at; /* uv_now() when it began; 0: not under way */
    uint64_t retry_at;   /* nobody took leadership over: not before */
    bool kept;           /* … and it was logged */
};

/* What the next phase depends on. */
struct drain_facts
{
    uint64_t now;
    bool users;       /* clients that ever wrote, or hold something */
    bool successor;   /* a connected voter that is no lame duck */
    bool writing;     /* transactions are not over */
    bool open;        /* replicas are not closed */
    uint32_t leaving; /* clients that are still to be let go */
    bool behind;      /* replicas are not open, or have not caught up */
};

/* The phase that follows now; the same one if nothing is to change. */
enum drain_phase drain_next(const struct drain *d, const struct drain_facts *f);

/* How many of n_leaving should be gone by now. */
uint32_t drain_due(const struct drain *d, uint64_t now);

/* Are LOCK and INIT refused? */
bool drain_refuses(const struct drain *d);

const char *drain_phase_name(enum drain_phase phase);

#define DRAIN_AS_SET UINT32_MAX /* as the settings say */

/* Begin, with these times, or end it. text gets one line either way. FLO_OK,
 * also when it is so already; FLO_SHUTDOWN: the node is stopping. */
int drain_order(struct node *n, bool on, uint32_t grace_ms,
                uint32_t duration_ms, char *text, size_t text_n);

/* SIGTERM: drain as the settings say, then close the node. */
void drain_and_stop(struct node *n);

#endif
