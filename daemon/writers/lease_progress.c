/* Watches a replica that is not ready for a writer, for two decisions:
 *
 *  - whether other nodes have to wait for it, by the rules of lag.h
 *  - whether this node's clients wait only for its own upkeep. SQLite would do such work within a
 *    statement, so it is no reason for SQLITE_BUSY, unless it stands still */
#include "daemon/db/parcels/parcels.h"
#include "daemon/writers/lease_impl.h"

#define FEW_ENTRIES 64 /* hold LAG_FEW of the largest transactions that Raft's log takes */

/* ---- Upkeep ------------------------------------------------------------------------------ */

static bool is_lending(const struct lease *l)
{
    return l->state == LEASE_LENT && l->working && l->loan.since == 0;
}

/* A return that is being retried waits for a client, or for disk space. Checkpoints and syncs run
 * beside writers, unless they keep the disk so busy that it seems to hang. */
static bool has_upkeep(const struct lease *l)
{
    const struct db *db = l->db;

    if (db->state != DB_IS_GOOD) {
        return db_is_waking(db);
    }
    return db->use.owner == DB_FOR_WAL_RESTART || db->use.owner == DB_FOR_APPLY || is_lending(l) ||
           (l->state == LEASE_RETURNING && l->loan.retry_at == 0) ||
           (l->node->disk_hangs && db->use.n_readers > 0 && db->use.owner == DB_NOBODY);
}

uint64_t lease_still_ms(const struct lease *l)
{
    return l->progress.looked_at - l->progress.worked_at;
}

bool lease_disk_hangs(const struct lease *l)
{
    return l->node->disk_hangs || (l->db->use.owner != DB_NOBODY && lease_still_ms(l) >= HANGS_MS);
}

bool lease_awaits_upkeep(const struct lease *l)
{
    return has_upkeep(l) && lease_still_ms(l) < HANGS_MS && l->node->view.ready;
}

/* ---- Giving way -------------------------------------------------------------------------- */

static uint64_t excess(uint64_t a, uint64_t b)
{
    return a > b ? a - b : 0;
}

/* Other databases' entries count too, because they are in the same queue. */
static bool is_near_leader(struct node *n, uint64_t index)
{
    const struct peer *leader = peers_find(n->peers, n->view.id);

    return leader != NULL && leader->index <= index + FEW_ENTRIES;
}

/* Others need not wait for a restart of the WAL, unless their large transactions keep causing one. */
static bool job_catches_up(const struct db *db, const struct lag_sample *s)
{
    const struct db_record *next = db->pending.head;
    bool is_large = s->bytes_missing > 0 || (next != NULL && (next->parcel != 0 || !next->last));

    return db->use.owner == DB_FOR_APPLY || (db->use.owner == DB_FOR_WAL_RESTART && is_large);
}

/* What has happened since the last look. */
static struct lag_sample take_sample(struct lease *l)
{
    struct lease_progress *p = &l->progress;
    struct db *db = l->db;
    bool is_busy = l->working || has_upkeep(l), has_job = is_busy && db->use.owner != DB_NOBODY;
    uint64_t now = lease_now(l), worker = has_job ? worker_progress(&db->worker) : p->worker;
    uint64_t received = db->pending.txid > db->fsm.txid ? db->pending.txid : db->fsm.txid;
    bool has_applied = db->pending.n_applies != p->n_applies, has_run = worker != p->worker;
    struct lag_sample s = {.ms = now - p->looked_at,
                           .txns_arrived = excess(received, p->received),
                           .txns_missing = excess(l->lock.base.txid, received),
                           .bytes_missing = parcels_missing_bytes(l->node->parcels, db->name),
                           .queued_ms = excess(l->lock.since, l->asked_at),
                           .granted_ms = now - l->lock.since};

    s.bytes_arrived = excess(p->bytes_missing, s.bytes_missing);
    s.moved = has_applied || (has_job ? has_run && job_catches_up(db, &s) : s.bytes_arrived > 0);
    if (!has_job && s.txns_missing > 0 && db->state == DB_IS_GOOD && !l->node->closing &&
        l->node->view.id != l->node->settings.id) {
        uint64_t index = raft_last_index(&l->node->raft);

        s.awaits_entries = is_near_leader(l->node, index);
        s.moved = s.moved || (s.awaits_entries && index != p->index);
        p->index = index;
    }
    if (has_applied || has_run || !is_busy || !p->was_busy) {
        p->worked_at = now;
    }
    p->looked_at = now;
    p->was_busy = is_busy;
    p->worker = worker;
    p->n_applies = db->pending.n_applies;
    p->received = received;
    p->bytes_missing = s.bytes_missing;
    return s;
}

/* Is the lock unused because of the replica? For a job it may be kept while no other node wants it,
 * and for a reserved turn, whose transaction has begun. */
static bool holds_unused(const struct lease *l)
{
    const struct db *db = l->db;

    if (l->lock.number == 0 || (l->state == LEASE_LENT && !is_lending(l)) || lease_awaits_init(db)) {
        return false;
    }
    if (db->use.owner != DB_NOBODY) {
        return lease_was_wanted(l) && l->reserved == NULL;
    }
    return db->applied.txid < l->lock.base.txid || !db_may_claim(db, DB_FOR_WRITER);
}

void lease_look_at_replica(struct lease *l)
{
    struct lease_progress *p = &l->progress;
    struct lag_sample s = take_sample(l);
    bool is_there = l->db->applied.txid >= l->lock.base.txid, was_unused = p->was_unused;

    p->was_unused = holds_unused(l);
    if (was_unused && p->was_unused) {
        p->verdict = lag_judge(&p->lag, &s, lease_now(l));
        if (p->verdict != LAG_KEEP) {
            p->was_unused = false;
            lease_give_back(l);
        }
    } else if ((s.moved && (is_there || p->verdict == LAG_STALLED)) ||
               (is_there && db_may_claim(l->db, DB_FOR_WRITER))) {
        p->verdict = LAG_KEEP;
    }
}

bool lease_could_use_lock(const struct lease *l)
{
    enum lag_verdict verdict = l->progress.verdict;

    return verdict != LAG_STALLED && verdict != LAG_FAR && !l->node->is_sick;
}
