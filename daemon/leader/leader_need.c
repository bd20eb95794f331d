/* The leader's side of daemon/db/log/gate.h: a follower waits for pages, or the leader itself does. */
#include "daemon/leader/leader_impl.h"

#include <stdio.h>

#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/db/db.h"
#include "daemon/db/log/db_lack.h"
#include "daemon/db/parcels/parcel_replicate.h"
#include "daemon/db/parcels/parcels.h"
#include "daemon/members/handover.h"
#include "daemon/members/voters.h"

#define PATIENCE_MS 500 /* most repairs are quicker than a handover */

/* An uncommitted record has its parcel here, unless an older release stored it or the file is gone. */
static bool supplies(struct node *n, uint32_t to, const struct wire_msg *m)
{
    struct record name = {.txid = m->need.txid, .commit_id = m->need.commit_id, .parcel_bytes = m->need.bytes};
    const struct db *db;

    snprintf(name.db, sizeof name.db, "%.*s", DB_NAME_MAX, m->need.db);
    if (name.parcel_bytes != 0) {
        return parcels_has(n->parcels, &name) && replication_repeat(n, &name, to);
    }
    db = db_find(n, name.db);
    return db == NULL || !db_has_no_supplier(db);
}

void leader_need(struct leader *l, uint32_t from, const struct wire_msg *m)
{
    struct node *n = l->node;
    int rc = FLO_OK;

    if (raft_state(&n->raft) != RAFT_LEADER || m->need.term != raft_current_term(&n->raft)) {
        rc = FLO_NOTLEADER;
    } else if (m->need.index > raft_commit_index(&n->raft) && !supplies(n, from, m)) {
        log_info("pages_waived", "db=%s node=%u index=%llu", log_db(m->need.db), from,
                 (unsigned long long)m->need.index);
        rc = FLO_NOTFOUND;
    }
    leader_reply(l, from, m->request, rc, raft_last_index(&n->raft), "");
}

/* A follower needs a replica that is as far as its own log. If it has heard of more commits than this
 * node, each would wait for the other. */
static void learn_commits(struct node *n)
{
    uint64_t committed = 0;

    for (unsigned i = 0; i < n->peers->n; i++) {
        const struct peer *p = &n->peers->list[i];
        raft_index shared;

        if (p->link != NULL && raft_match_index(&n->raft, p->id, &shared) == 0 && p->index <= shared &&
            p->index > committed) {
            committed = p->index;
        }
    }
    raft_guard_learn(n->guard, committed);
}

void leader_need_tick(struct leader *l)
{
    struct node *n = l->node;
    uint32_t sender = n->parcels->refused_from;

    n->parcels->refused_from = 0;
    if (raft_state(&n->raft) != RAFT_LEADER) {
        return;
    }
    if (n->is_stalled && voters_await_pages(n)) {
        learn_commits(n);
    } else if (sender != 0) {
        if (!handover_begin(n, HANDOVER_PARCEL_REFUSED, handover_candidate(n, sender))) { /* it has the parcel */
            (void)handover_begin(n, HANDOVER_PARCEL_REFUSED, ANY_PEER); /* else the writer times out */
        }
    } else if (leader_leads(l) && n->lack.n_databases > 0 && leader_clock(l) - n->lacks_since >= PATIENCE_MS) {
        (void)handover_begin(n, HANDOVER_LACKS_PAGES, ANY_PEER); /* else it is tried again */
    }
}
