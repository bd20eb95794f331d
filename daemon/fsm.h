/* Raft's state machine: entries to databases, snapshots as manifests.
 *
 * MANIFEST, raft's snapshot; all numbers little-endian; a multiple of 8 bytes:
 *
 *   0      4       8        12     16         24       32
 *   +------+-------+--------+------+----------+--------+---------------+
 *   | FLM1 | bytes | n      |format| XXH3-64  | index  | n databases   |
 *   +------+-------+--------+------+----------+--------+---------------+
 *   format: 7 once the log has reached that format (lib/format/entry.h), else 0
 *   database: u16 length, name; u64 txid; u64 checksum; u32 pages;
 *             u32 page size; u32 n outcomes; n × (u64 txid, u64 commit_id);
 *             at most 64 outcomes, the newest; before them may stand some of
 *             txid 0: the index of the database's CREATE, or 0; 0 and its term, if that is known (to
 *             the previous release, an empty part of the lineage); and, in the first
 *             database, struct lineage: index, term, index, term, …; and last, the
 *             row's shadows (daemon/db/catalog.h) unless they are 0
 *   behind the databases: u32 n members; u32 0;
 *             n × (u64 index of its record, the body of a MEMBER: lib/format/entry.h)
 *   then, from format 5 on: u32 the last lease's number; u32 n;
 *             n × the body of a PROGRAM
 *   then, from format 6 on: the cluster's settings, as the body of a SETTING
 *   then, unless it is empty: the registry's text (lib/format/registry_table.h), in the same form
 *
 * valid if and only if the magic matches, bytes is the buffer's length, the
 * hash is that of all that follows it, and these parts fill it but
 * for zero padding. It holds positions and the newest outcomes, never data: the pages
 * are in the replica, which is made durable before a manifest is written
 * (upkeep_before_snapshot), or come from a peer (resync). Until they have, the node counts for no
 * commit (daemon/db/log/gate.h). */
#ifndef FLOTILLA_FSM_H
#define FLOTILLA_FSM_H

#include <raft.h>

#include "lib/base/buf.h"
#include "lib/base/position.h"
#include "lib/wire/wire.h"

struct lineage;
struct node;

/* Fill the callbacks of n->fsm. libraft has these rules for them:
 *
 *  - G10: an error from apply() or restore() disables the server for good. So they never fail: they queue,
 *    mark the replica desynced, or stop the node with a line that names the reason. Tests: the cluster
 *    tests of compaction, in test_resync.py.
 *  - They run on the event loop, where nothing may block for as long as an election timeout.
 *  - apply() must call neither raft nor raft_guard_apply. The guard's `changed` hook may: it runs after raft
 *    has returned.
 *  - In apply(), the entry's index is raft_last_applied() + 1; barriers and changes of the configuration use
 *    up indexes too. In restore(), last_applied is still the old one, so the manifest carries the index.
 *  - The buffer of apply() belongs to the log: copy what is kept. restore() owns its buffer, and frees it
 *    with raft_free.
 *  - snapshot() is called on every node when the threshold is reached, and again later after an error.
 *    libraft owns the returned buffers. Until raft_guard_snapshot_go, entries are still applied. */
void fsm_init(struct node *n);

/* Does this manifest have the transaction that the entry begins with? */
bool fsm_covers(const struct raft_buffer *manifest, const struct raft_buffer *entry);

/* The terms that the leader's manifest lists; none if an older release made it. */
void fsm_lineage(const struct raft_install_snapshot *s, struct lineage *out);

/* The last entry of this node's log that the leader's manifest is known to include. */
uint64_t fsm_shared_index(struct node *n, const struct raft_install_snapshot *s);

/* Encode the state of all databases; malloc'd through the buffer. */
int manifest_encode(const struct node *n, uint64_t index, struct buf *out);

/* Check a manifest's header and hash; body is what lies behind `index`. */
int manifest_open(const void *data, size_t len, uint32_t *n_databases,
                  uint64_t *index, struct cursor *body);

struct manifest_db
{
    wire_str name;
    struct position position;
    uint32_t n_pages, page_size;
    struct life life;       /* index 0: not known */
    uint64_t shadows;
    struct cursor outcomes; /* at their count */
};

/* Read the body's next database. False: it is damaged. */
bool manifest_next(struct cursor *body, struct manifest_db *out);

#endif
