/* Transactions without a page; see db.h. */
#include <string.h>

#include "lib/base/error.h"
#include "lib/format/txn_builder.h"
#include "daemon/base/node.h"
#include "daemon/db/db.h"
#include "daemon/members/peers.h"
#include "daemon/members/proposal.h"

int db_propose_empty(struct db *db, uint64_t commit_id, uint32_t n_pages, uint64_t checksum,
                     struct peer_request *ask)
{
    struct node *n = db->node;
    struct wire_msg m = {.type = MSG_PROPOSE};
    struct record head = {.txid = db->fsm.txid + 1,
                          .before = db->fsm.checksum,
                          .commit_id = commit_id,
                          .origin = n->settings.id,
                          .page_size = db->page_size,
                          .n_pages = n_pages};
    struct txn_builder b;
    int rc;

    strcpy(head.db, db->name);
    rc = txn_builder_init(&b, &head, RECORD_BYTES_TARGET);
    rc = rc == FLO_OK ? txn_builder_finish(&b, checksum) : rc;
    if (rc == FLO_OK) {
        m.propose.term = n->view.term;
        m.propose.grant = NO_GRANT;
        m.propose.last = 1;
        m.propose.record = (struct wire_blob){.data = b.records[0].data,
                                              .len = (uint32_t)b.records[0].len};
        peers_ask_leader(n->peers, ask, &m);
    }
    txn_builder_close(&b);
    return rc;
}
