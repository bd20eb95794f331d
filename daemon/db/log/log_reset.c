/* The log follows a replica.
 *
 * A replica that does not fit raft's log is repaired from another node. Where no node
 * has what the log says, the log has to follow a replica instead:
 *
 *   in a cluster of one       its replica is the only copy: SUSPECT, as somebody wrote
 *                             with plain SQLite while the node was down, or put a
 *                             backup there; or GOOD and ahead of the log after
 *                             --recover, since followers apply what a majority has
 *                             before their own log has it on disk
 *   all copies are alike      the same was done to all of them: the leader's
 *   an order                  somebody said that this node's copy is right
 *
 *  - the replica is synced: the log will not have its pages
 *  - transactions without a page carry the chain to the replica's checksum. They are
 *    proposed to the leader like anybody's; the numbers of those that the log lacks
 *    stay theirs
 *  - each SUSPECT replica with that content finds itself in the last one, as it would
 *    in a replay; the others are resynced, which keeps what they had
 *
 * Whose transactions they were is not known: their commit_id is 0, nobody's.
 *
 * Failure modes: the sync fails, the leader is lost, or somebody else's transaction was
 * first: tried again by a later tick, an order until its time is over. A replica that is
 * behind the log is not adopted without an order, unless it is the only copy and the log cannot bring it forward. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/base/node.h"
#include "daemon/db/repair/db_copies.h"
#include "daemon/db/repair/db_damage.h"
#include "daemon/db/db_impl.h"
#include "daemon/db/log/db_lack.h"
#include "daemon/members/peers.h"
#include "daemon/members/proposal.h"

#define RETRY_MS 1000
#define ORDER_MS 10000 /* an order is tried for so long */
/* At a start, what was heard changes quickly. */
#define STEADY_MS 300
#define TELL_MS 1000

struct log_reset
{
    struct job job;
    struct peer_request ask;
    struct db *db; /* stays: this is a reader */
    const char *why;
    struct position end;
    uint64_t txid; /* proposed */
    int rc;
};

bool db_is_only_copy(const struct db *db)
{
    const struct raft_configuration *c = &db->node->raft.configuration;

    return c->n == 1 && c->servers[0].id == db->node->settings.id;
}

/* ---- Making the log follow ------------------------------------------------------- */

static void finish(struct log_reset *a, int rc)
{
    struct db *db = a->db;

    if (rc == FLO_OK) {
        log_warn("replica_adopted", "db=%s txid=%" PRIu64 " hint=%s", log_db(db->name),
                 a->end.txid, log_quote(a->why));
        db->undecided.adopt_until = 0;
    }
    db->resync.after = uv_now(db->node->loop) + (rc != FLO_OK ? RETRY_MS : 0);
    db_read_end(db, DB_READER_VIEW);
    free(a);
}

static void go_on(struct log_reset *a);

static void answered(struct peer_request *r, const struct wire_msg *m, int rc)
{
    struct log_reset *a = r->data;

    if (m != NULL) {
        rc = m->type == MSG_RESULT ? (int)m->result.code : FLO_PROTOCOL;
    }
    if (rc == FLO_OK && a->txid < a->end.txid && a->db->fsm.txid == a->txid) {
        go_on(a);
    } else {
        finish(a, rc == FLO_OK && a->txid < a->end.txid ? FLO_LOST : rc);
    }
}

/* The next transaction of the chain. */
static void go_on(struct log_reset *a)
{
    struct db *db = a->db;
    int rc;

    a->txid = db->fsm.txid + 1;
    a->ask.data = a;
    a->ask.cb = answered;
    rc = db_propose_empty(db, 0, db->n_pages, a->end.checksum, &a->ask);
    if (rc != FLO_OK) {
        finish(a, rc);
    }
}

static void sync_run(struct job *job)
{
    struct log_reset *a = (struct log_reset *)job;

    a->rc = replica_write_again(&a->db->replica);
    a->rc = a->rc == FLO_OK ? replica_sync(&a->db->replica) : a->rc;
}

static void sync_done(struct job *job)
{
    struct log_reset *a = (struct log_reset *)job;
    struct db *db = a->db;

    db_done(db, DB_FOR_LOG_RESET);
    if (a->rc == FLO_OK && db->state != DB_IS_DROPPED &&
        db->fsm.txid < a->end.txid) {
        go_on(a);
    } else {
        finish(a, a->rc != FLO_OK ? a->rc : FLO_LOST);
    }
}

static void start(struct db *db, uint64_t txid, const char *why)
{
    struct log_reset *a = calloc(1, sizeof *a);

    if (a == NULL) {
        db_done(db, DB_FOR_LOG_RESET);
        return;
    }
    a->db = db;
    a->why = why;
    a->end = (struct position){txid, db->applied.checksum};
    a->job.run = sync_run;
    a->job.done = sync_done;
    db_read_begin(db, DB_READER_VIEW); /* also keeps a second reset from starting */
    worker_post(&db->worker, &a->job);
}

/* ---- When ------------------------------------------------------------------------- */

/* Transactions that were committed before somebody changed the replica, and that it did
 * not have: it was behind, or lost them with the power. */
uint64_t db_lacks(const struct db *db)
{
    uint64_t was_at = db->state == DB_IS_SUSPECT ? db->replica.was_at : 0;

    return was_at != 0 && was_at < db->fsm.txid ? db->fsm.txid - was_at : 0;
}

bool db_is_overruled(const struct db *db)
{
    uint64_t from = db->applied.txid;

    for (uint64_t i = from + 1; i <= db->fsm.txid && i <= from + DB_OUTCOMES; i++) {
        const struct outcome *o = outcomes_find(&db->outcomes, i);
        if (from != 0 && o != NULL && o->commit_id == 0) {
            return true;
        }
    }
    return false;
}

/* Why the log shall follow this replica; NULL: it shall not. */
static const char *reason(const struct db *db)
{
    const struct node *n = db->node;
    struct db_copies c;

    if (db_is_only_copy(db)) {
        return "the file differs from what raft's log says, and is kept because it is the only "
               "copy. Check the disk, unless this node was recovered or someone changed the file "
               "while the node was down";
    }
    if (db->state != DB_IS_SUSPECT) {
        return NULL;
    }
    if (uv_now(n->loop) < db->undecided.adopt_until) {
        return "as requested, this node's copy is now the database, and is sent to the others";
    }
    if (db_has_met_corruption(db)) {
        return NULL; /* the same damage on all nodes is still damage */
    }
    if (n->view.id != n->settings.id || db_lacks(db) > 0 || db->undecided.copies[0] == '\0' ||
        uv_now(n->loop) - db->undecided.since < STEADY_MS) {
        return NULL;
    }
    db_copies_look(db, &c);
    return db_copies_all_alike(&c)
               ? "it was changed while the nodes were down, and is the same on all of "
                 "them: it stays as it is"
               : NULL;
}

bool db_reset_log(struct db *db)
{
    const struct node *n = db->node;
    bool ahead = db->state == DB_IS_GOOD && db->applied.txid > db->fsm.txid;
    const char *why = n->replayed && (ahead || db->state == DB_IS_SUSPECT)
                          ? reason(db)
                          : NULL;

    if (why != NULL && n->view.ready && uv_now(n->loop) >= db->resync.after &&
        db_claim(db, DB_FOR_LOG_RESET)) {
        start(db, ahead ? db->applied.txid : db->fsm.txid + 1, why);
    }
    return why != NULL;
}

/* ---- Undecided ---------------------------------------------------------------------- */

/* Once, when that has been so for a while; again when it changes. */
static void tell(struct db *db, const struct db_copies *c)
{
    uint64_t now = uv_now(db->node->loop);
    char text[sizeof db->undecided.copies];

    db_copies_text(c, text, sizeof text);
    if (strcmp(text, db->undecided.copies) != 0) {
        strcpy(db->undecided.copies, text);
        db->undecided.since = now;
        db->undecided.is_told = false;
    } else if (!db->undecided.is_told && now - db->undecided.since > TELL_MS) {
        db->undecided.is_told = true;
        log_warn("replica_undecided", "db=%s copies=%s lacks=%" PRIu64 " hint=%s",
                 log_db(db->name), log_quote(text), db_lacks(db),
                 log_quote("it was changed while the nodes were down. Choose the right copy: "
                           "flotilla resync --from NODE DATABASE; the others are set aside"));
    }
}

void db_undecided(struct db *db)
{
    struct db_copies c;

    db_lack(db);
    db_copies_look(db, &c);
    if (db_copies_any_good(&c)) {
        db->undecided.copies[0] = '\0';
        db_desync(db, "diverged"); /* resync brings what is right */
    } else if (db->node->view.ready) {
        tell(db, &c);
    }
}

/* With keeps_log, the missing transactions are in the log, and a restart applies them. */
bool db_is_old_backup(const struct db *db)
{
    return db_is_only_copy(db) && db->applied.txid > 0 && !db->lack.keeps_log &&
           (strcmp(db->why, DB_COMPACTED) == 0 || strcmp(db->why, DB_NO_PARCEL) == 0 || db->entry.strayed ||
            db_is_overruled(db));
}

void db_reconsider(struct db *db)
{
    struct db_copies c;

    if (db->use.owner == DB_NOBODY && db->node->view.ready && db->replica.state == REPLICA_GOOD && db_is_old_backup(db)) {
        db_refresh(db);
        db_set_state(db, DB_IS_SUSPECT);
        return;
    }
    if (db->use.owner != DB_NOBODY || db->replica.state != REPLICA_SUSPECT ||
        db->replica.position.txid != 0 || /* not hashed since */
        !db->node->view.ready ||
        uv_now(db->node->loop) < db->resync.after) {
        return;
    }
    db_copies_look(db, &c);
    if (!db_copies_any_good(&c)) {
        db_refresh(db);
        db_set_state(db, DB_IS_SUSPECT);
    }
}

int db_order_adoption(struct node *n, const char *name, char *text, size_t text_n)
{
    struct db *db = db_find(n, name);
    struct db_copies c;
    int rc = FLO_OK;

    if (db == NULL && n->replayed) {
        snprintf(text, text_n, "there is no database %s", db_label(name));
        return FLO_NOTFOUND;
    }
    if (db == NULL || !n->view.ready) {
        snprintf(text, text_n, "no leader: is there a majority of nodes?");
        return FLO_NOLEADER;
    }
    db_copies_look(db, &c);
    if (db_copies_any_good(&c)) {
        snprintf(text, text_n,
                 "nothing has to be decided: a node has the committed state of %s, and copies that "
                 "differ are repaired from it",
                 db_label(name));
        rc = FLO_INVALID;
    } else if (db->state != DB_IS_SUSPECT) {
        snprintf(text, text_n,
                 "this node's copy of %s cannot be used: choose another node's", db_label(name));
        rc = FLO_DESYNCED;
    } else {
        snprintf(text, text_n, "this node's copy of %s becomes the database", db_label(name));
        db->undecided.adopt_until = uv_now(n->loop) + ORDER_MS;
        db->resync.after = 0;
    }
    return rc;
}
