/* Is what a replica has part of the history that counts?
 *
 * When all nodes come back from copies of different moments, the others may have written past
 * the latest copy before that is there. By its txid it is then a replica that was away for a
 * while, and a resync would replace what no other node has. So each replica's files say which
 * entry of raft's log they have, by index and term. The log that counts has the same entry
 * there, or has not: also long after it was compacted (daemon/raft/lineage.h).
 *
 *  - where the log is now is remembered; as soon as the replica has got there, it is noted
 *  - before anything replaces or removes the replica: is the entry that was noted in the log? */
#include "daemon/base/node.h"
#include "daemon/db/db_impl.h"
#include "daemon/members/log_divergence.h"
#include "daemon/raft/raft_guard.h"

/* An entry whose term is forgotten is merely old, unless this node's log was never compared with that part. */
bool db_log_has(const struct node *n, struct log_place e)
{
    uint64_t term = lineage_term(&n->guard->lineage, &n->raft, e.index);

    if (e.index > lineage_end(&n->raft)) {
        return false;
    }
    return term != 0 ? term == e.term : e.index > log_divergence_unproven(n);
}

struct log_place db_last_entry(const struct node *n, const struct db_row *row)
{
    uint64_t index = row->db != NULL ? row->db->fsm_since : row->fsm_since;

    return (struct log_place){.index = index, .term = lineage_term(&n->guard->lineage, &n->raft, index)};
}

bool db_has_strayed(const struct db *db)
{
    const struct node *n = db->node;
    struct log_place e = replica_entry(n->settings.dir, db->name, n->identity);

    return e.index != 0 && !db_log_has(n, e);
}

/* Of a snapshot it is only known that the database had all of the log up to there: what was noted
 * before says more, unless it is of another history. */
static void note(struct db *db)
{
    struct node *n = db->node;
    struct log_place e = {.index = db->entry.reached.index};
    struct log_place old = {0};

    if (e.index == 0) {
        e.index = raft_last_applied(&n->raft);
        old = replica_entry(n->settings.dir, db->name, n->identity);
    }
    e.term = lineage_term(&n->guard->lineage, &n->raft, e.index);
    if (e.term != 0 && (old.index == 0 || !db_log_has(n, old))) {
        replica_note_entry(&db->replica, e);
        db->entry.strayed &= !position_equal(db->applied, db->fsm); /* it has nothing that the cluster lacks */
    }
}

/* It comes to where the log is by applying it, or is there. One that is ahead may be anywhere. */
static bool follows(const struct db *db)
{
    return db->applied.txid < db->fsm.txid || position_equal(db->applied, db->fsm);
}

void db_note_entry(struct db *db)
{
    struct db_reached *r = &db->entry.reached;

    if (db->state != DB_IS_GOOD || db_has_job(db) || db->files.displaced || db->applied.txid == 0) {
        return;
    }
    if (!r->waits && r->txid != db->fsm.txid && follows(db)) {
        *r = (struct db_reached){.txid = db->fsm.txid, .index = db->fsm_index, .waits = true};
    }
    if (r->waits && db->applied.txid >= r->txid) {
        note(db);
        r->waits = false;
    }
}
