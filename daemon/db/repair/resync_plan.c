/* Resync: from which node, in batches of what size, and when again after a failure. */
#include "lib/base/error.h"
#include "daemon/base/node.h"
#include "daemon/db/db.h"
#include "daemon/db/repair/resync.h"
#include "daemon/db/repair/resync_internal.h"
#include "daemon/members/peers.h"

/* Can the peer be a source? d: what it has. */
static bool offers(const struct peer *peer, const struct db *db, struct peer_db *d)
{
    return peer->link != NULL && db_on_peer(peer, db, true, d) &&
           (d->health == DB_HEALTHY || d->health == DB_LAGGING);
}

bool resync_has_source(const struct db *db)
{
    const struct peers *peers = db->node->peers;
    struct peer_db d;

    for (unsigned i = 0; i < peers->n; i++) {
        if (offers(&peers->list[i], db, &d)) {
            return true;
        }
    }
    return false;
}

uint32_t resync_pick_source(const struct db *db)
{
    const struct node *n = db->node;
    const struct resync_record *last = resync_record_last(n, db);
    uint32_t failed = last != NULL && last->rc != FLO_OK ? last->source : 0;
    uint64_t least = db->applied.txid < db->fsm.txid ? db->applied.txid
                                                     : db->fsm.txid;
    uint64_t best_txid = 0;
    int best_rank = -1;
    uint32_t best = 0;

    for (unsigned i = 0; i < n->peers->n; i++) {
        const struct peer *peer = &n->peers->list[i];
        struct peer_db d;
        int rank = peer->id != failed ? 1 : 0;
        if (!offers(peer, db, &d) || d.position.txid < least || peer->ailment == AILMENT_DISK_HANGS) {
            continue;
        }
        if (peer->id == n->view.id && peer->id != failed && !peer->health.blocker.is_stuck) {
            return peer->id;
        }
        if (d.position.txid < best_txid ||
            (d.position.txid == best_txid && rank <= best_rank)) {
            continue;
        }
        best = peer->id;
        best_rank = rank;
        best_txid = d.position.txid;
    }
    return best;
}

bool resync_is_possible(const struct db *db)
{
    return resync_pick_source(db) != 0;
}

void resync_pace_note(struct resync_pace *p, size_t bytes, uint64_t took_ms)
{
    size_t most = (size_t)RESYNC_WINDOW * RESYNC_CHUNK_BYTES;
    uint64_t queued_ms;

    p->quickest_ms = took_ms < p->quickest_ms ? took_ms : p->quickest_ms;
    queued_ms = took_ms - p->quickest_ms;
    if (queued_ms > RESYNC_QUEUE_MS / 2) {
        bytes = bytes * RESYNC_QUEUE_MS / queued_ms;
    } else { /* a quick answer may be a burst that the link allows, so grow by steps */
        bytes = p->flight_bytes + bytes / RESYNC_WINDOW + 1;
    }
    p->flight_bytes = bytes < most ? bytes : most;
}

void resync_hurry(struct db *db)
{
    uint64_t soon = uv_now(db->node->loop) + RESYNC_RETRY_MS;

    db->resync.after = soon < db->resync.after ? soon : db->resync.after;
}

uint64_t resync_pause_after(int rc, unsigned failures)
{
    unsigned doublings = failures - 1 < RESYNC_DOUBLINGS ? failures - 1 : RESYNC_DOUBLINGS;

    switch (rc) {
        case FLO_IO:
        case FLO_FULL:
        case FLO_CORRUPT:
        case FLO_MISMATCH:
        case FLO_PROTOCOL:
        case FLO_TOOBIG:
            return (uint64_t)RESYNC_RETRY_MS << doublings;
        default:
            return RESYNC_RETRY_MS;
    }
}
