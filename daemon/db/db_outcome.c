/* What became of a transaction; see db.h. */
#include "lib/format/commit_id.h"
#include "lib/base/error.h"
#include "daemon/base/node.h"
#include "daemon/db/db.h"
#include "daemon/members/members.h"

void db_note_outcome(struct db *db, uint64_t txid, uint64_t commit_id)
{
    outcomes_note(&db->outcomes, txid, commit_id);
}

static int outcome_in(const struct outcomes *outcomes, uint64_t txid, uint64_t commit_id)
{
    const struct outcome *o = outcomes_find(outcomes, txid);

    if (o == NULL || o->commit_id == 0) {
        return FLO_UNKNOWN;
    }
    return o->commit_id == commit_id ? FLO_OK : FLO_NOTFOUND;
}

int db_outcome(const struct db *db, uint64_t txid, uint64_t commit_id)
{
    return outcome_in(&db->outcomes, txid, commit_id);
}

static uint64_t life_of(const struct db *db)
{
    return db->created_exact ? db->created : 0;
}

static bool is_prefix_of(const struct members *m, const char *name, uint64_t life, uint32_t prefix)
{
    for (unsigned i = 0; i < m->n; i++) {
        if (prefix == commit_id_prefix_for(name, life, m->list[i].rec.identity)) {
            return true;
        }
    }
    return false;
}

bool db_disowns(const struct db *db, uint64_t commit_id)
{
    uint32_t prefix = commit_id_prefix(commit_id);

    return prefix != 0 && !is_prefix_of(db->node->members, db->name, life_of(db), prefix);
}

void db_note_dropped_origins(const struct db *db)
{
    const struct members *m = db->node->members;

    for (unsigned i = 0; i < m->n; i++) {
        uint32_t origin = commit_id_prefix_for(db->name, life_of(db), m->list[i].rec.identity) % COMMIT_ID_ORIGINS;

        db->node->catalog->dropped_origins[origin / 8] |= 1U << origin % 8;
    }
}

/* This reads the whole catalog, but only for a transaction that seems lost. */
bool dbs_all_deny(const struct node *n, uint64_t txid, uint64_t commit_id)
{
    const struct catalog *c = n->catalog;
    uint32_t prefix = commit_id_prefix(commit_id), origin = prefix % COMMIT_ID_ORIGINS;

    if (prefix == 0 || !n->replayed || (c->dropped_origins[origin / 8] >> origin % 8 & 1) != 0) {
        return false;
    }
    for (size_t i = 0; i < c->rows.n; i++) {
        const struct db_row *row = catalog_at(c, i);

        if (is_prefix_of(n->members, row->name, row->created_exact ? row->created : 0, prefix) &&
            outcome_in(row->db != NULL ? &row->db->outcomes : &row->outcomes, txid, commit_id) != FLO_NOTFOUND) {
            return false;
        }
    }
    return true;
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
