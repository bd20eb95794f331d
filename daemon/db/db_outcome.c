/* What became of a transaction; see db.h. */
#include "core/commit_id.h"
#include "core/error.h"
#include "daemon/base/node.h"
#include "daemon/db/db.h"
#include "daemon/members/members.h"

void db_note_outcome(struct db *db, uint64_t txid, uint64_t commit_id)
{
    outcomes_note(&db->outcomes, txid, commit_id);
}

int db_outcome(const struct db *db, uint64_t txid, uint64_t commit_id)
{
    const struct outcome *o = outcomes_find(&db->outcomes, txid);

    if (o == NULL || o->commit_id == 0) {
        return FLO_UNKNOWN;
    }
    return o->commit_id == commit_id ? FLO_OK : FLO_NOTFOUND;
}

bool db_disowns(const struct db *db, uint64_t commit_id)
{
    const struct members *m = db->node->members;
    uint64_t life = db->created_exact ? db->created : 0;
    uint32_t prefix = commit_id_prefix(commit_id);

    for (unsigned i = 0; i < m->n; i++) {
        if (prefix == commit_id_prefix_for(db->name, life, m->list[i].rec.identity)) {
            return false;
        }
    }
    return prefix != 0;
}

/* An id without an origin gives no more than these hints. */
static bool may_be_anothers(const struct db *db, uint64_t txid, uint64_t commit_id)
{
    for (const struct db *other = db->node->dbs; other != NULL; other = other->next) {
        if (db_outcome(other, txid, commit_id) == FLO_OK) {
            return true;
        }
    }
    return db_leaving(db->node, db->name) != NULL;
}

int db_token_outcome(const struct db *db, uint64_t txid, uint64_t commit_id)
{
    int rc = db_outcome(db, txid, commit_id);

    if (rc == FLO_NOTFOUND &&
        (commit_id_prefix(commit_id) != 0 ? db_disowns(db, commit_id) : may_be_anothers(db, txid, commit_id))) {
        return FLO_UNKNOWN;
    }
    return rc;
}
