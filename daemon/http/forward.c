/* See forward.h. */
#include "daemon/http/forward.h"

#include <strings.h>

#include "daemon/base/node.h"
#include "daemon/db/db.h"
#include "daemon/db/upkeep.h"
#include "daemon/http/relay.h"
#include "daemon/sql/service.h"
#include "daemon/members/peers.h"

#define DISTANT_MS 5 /* below that, the leader's processors are the limit rather than round trips */
#define PERIOD_TRIPS 16
#define BEHIND_TXIDS 256

/* The extension's functions and tables tell of the node that runs them. */
static bool may_ask_about_node(const struct buf *body)
{
    static const char prefix[] = "flotilla_";

    for (size_t i = 0; i + sizeof prefix <= body->len; i++) {
        if (body->data[i + sizeof prefix - 2] == '_' &&
            strncasecmp((const char *)body->data + i, prefix, sizeof prefix - 1) == 0) {
            return true;
        }
    }
    return false;
}

static bool is_portable(const struct sql_job *job)
{
    return job->class == SQL_WRITE && job->request.baton[0] == '\0' && job->body.len <= RELAY_PIECE &&
           !job->request.migrates && !may_ask_about_node(&job->body);
}

static bool takes_requests(const struct peer *leader)
{
    return peer_is_far(leader) && leader->least_far_ms >= DISTANT_MS && peer_is_fit(leader) && !leader->lame_duck;
}

/* The answer waits until this replica has the write. */
static bool keeps_up(const struct node *n, const struct db *db)
{
    return db != NULL && db->state == DB_IS_GOOD && db->applied.txid + BEHIND_TXIDS >= db->fsm.txid &&
           !n->lame_duck && !n->upkeep->disk_low;
}

uint32_t forward_target(struct node *n, const struct sql_job *job)
{
    const struct peer *leader = n->view.ready ? peers_find(n->peers, n->view.id) : NULL;
    struct db *db;

    if (!n->settings.forward_writes || !takes_requests(leader) || !is_portable(job)) {
        return 0;
    }
    db = db_find(n, job->request.id);
    if (!keeps_up(n, db) || !traffic_request(&db->traffic, sql_n_open(job->service),
                                             PERIOD_TRIPS * (uint64_t)leader->least_far_ms, uv_now(n->loop))) {
        return 0;
    }
    n->counters.forwarded_writes++;
    return leader->id;
}
