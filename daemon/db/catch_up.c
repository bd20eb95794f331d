/* See catch_up.h. */
#include "daemon/db/catch_up.h"

#include "daemon/base/node.h"
#include "daemon/db/db.h"
#include "daemon/members/read_index.h"

enum catch_up_result catch_up_look(struct catch_up *c, const struct db *db)
{
    struct node *n = db->node;
    uint64_t waited = uv_now(n->loop) - c->since;

    if (!c->has_index) {
        c->has_index = read_index_after(n->read_index, c->since, &c->index);
    }
    if (c->has_index && !c->has_txid && raft_last_applied(&n->raft) >= c->index) {
        c->has_txid = true;
        c->txid = db->fsm.txid;
    }
    if (c->has_txid && db->applied.txid >= c->txid) {
        return CATCH_UP_DONE;
    }
    if (c->has_index) {
        return waited < CATCH_UP_MS ? CATCH_UP_WAITS : CATCH_UP_GAVE_UP;
    }
    if (waited < CATCH_UP_CONFIRM_MS && (n->view.ready || c->since >= n->read_index->in_vain_until)) {
        return CATCH_UP_WAITS;
    }
    n->read_index->in_vain_until = uv_now(n->loop) + CATCH_UP_CONFIRM_MS;
    return CATCH_UP_GAVE_UP;
}
