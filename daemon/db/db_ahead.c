/* A replica may be ahead of this node's log: the leader and clients without a daemon bring
 * transactions earlier than raft does. But what is not in the log either when that has all that was
 * committed by then, never was committed, or the cluster was recovered without it, or from older
 * copies. */
#include "daemon/base/node.h"
#include "daemon/db/db_impl.h"
#include "daemon/members/read_index.h"
#include "daemon/members/peers.h"

#define AHEAD_MS 200 /* ordinarily the log has it by then */

/* Has the leader said after that moment that it has what the replica has? */
static bool leader_has_it(const struct db *db, uint64_t after)
{
    struct node *n = db->node;
    const struct peer *p = peers_find(n->peers, n->view.id);
    const struct peer_db *d = NULL;

    if (n->view.ready && p != NULL && p->link != NULL && p->reported_at > after) {
        d = peer_report(p, db->name, db_life(db));
    }
    return d != NULL && d->health == DB_HEALTHY && d->position.txid >= db->applied.txid;
}

void db_check_ahead(struct db *db)
{
    struct node *n = db->node;
    uint64_t now = uv_now(n->loop), committed;

    if (db_reset_log(db)) {
        return;
    }
    if (!db_is_idle(db) || db->applied.txid <= db->fsm.txid ||
        db->applied.txid != db->entry.ahead_txid) {
        db->entry.proven |= n->replayed && db->applied.txid <= db->fsm.txid;
        db->entry.ahead_txid = db->applied.txid;
        db->entry.ahead_since = now;
    } else if (leader_has_it(db, db->entry.ahead_since + AHEAD_MS)) {
        db->entry.proven = true;
    } else if (n->view.ready && now > db->entry.ahead_since + AHEAD_MS &&
               read_index_after(n->read_index, db->entry.ahead_since, &committed) &&
               raft_last_applied(&n->raft) >= committed) {
        db_desync(db, DB_AHEAD);
    }
}
