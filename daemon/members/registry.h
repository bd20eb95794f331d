/* The registry: what Raft's log says about access, as keys with values (lib/format/registry_table.h).
 *
 *   the log --> table --once it is replayed--> registry_find
 *                                       '----> REGISTRY_FILE, which answers after a start until then
 *
 *   node-N                           daemon/members/removal.h
 *   pepper                           lib/trust/pepper.h
 *   token/NAME/HASH                  daemon/members/tokens.h
 *   former/HASH/NAME                 daemon/history/purge.h
 *   access/db/NAME, access/was/NAME  daemon/db/files/db_perms.h
 *   purge/NAME, purged/NAME/N        daemon/history/purge.h
 *
 * A replay passes through outdated values, which would give back rights that were taken away.
 *
 * Any node may propose a change. It takes effect only if the key is still as that node saw it, so a repeated or
 * late proposal does no harm, and of two nodes that count something, one tries again. Loop thread only. */
#ifndef FLOTILLA_REGISTRY_H
#define FLOTILLA_REGISTRY_H

#include "lib/format/registry_table.h"
#include "daemon/base/node.h"
#include "daemon/raft/raft_guard.h"

struct registry
{
    struct registry_table log, saved;
    uint64_t version, saved_version; /* the first changes whenever an answer of registry_find may have */
    bool is_replayed, is_saving;
    unsigned n_proposals; /* that this node has appended as leader, and that are under way */
    uint64_t save_at; /* uv_now(): not before */
    struct
    {
        uint64_t hash, at;
    } sent[64]; /* recent proposals, which are not repeated at once */
};

void registry_replayed(struct node *n);

/* What is in effect. Its entries are valid until the loop runs again. */
const struct registry_table *registry_current(const struct node *n);

static inline const struct registry_entry *registry_find(const struct node *n, const char *key)
{
    return registry_table_find(registry_current(n), key);
}

/* Ask the leader to set the key, or with a NULL value to remove it. There is no answer: call it again, as often as
 * you like, until registry_find shows the value.
 *
 * FLO_OK: it has that value. FLO_BUSY: not yet. FLO_NOTLEADER: this node has no leader, or is not up to date.
 * FLO_VERSION: a member still runs 0.5.0. FLO_TOOBIG: the registry is full. FLO_INVALID: the key or the value is. */
int registry_propose(struct node *n, const char *key, const char *value);

/* For Raft's state machine. False: the record's body, or the end of the manifest, is damaged. */
bool registry_apply(struct node *n, struct cursor body, uint64_t index);
bool registry_decode(struct node *n, struct cursor *c);
int registry_encode(const struct node *n, struct buf *out);

/* For a change that follows from another record, and so is the same on all nodes. Aborts without memory. */
void registry_set(struct node *n, const char *key, const char *value, uint64_t index);

#endif
