/* A client's write transaction on this node: its life, and what happens to all of
 * them; see txn.h.
 *
 *  - LOCK: asked of the leader once the local replica is good (txn_lock.c)
 *  - granted: the replica is where the grant says, the fence is given away
 *  - COMMIT: pages collected from the WAL, proposed, the client told to publish
 *    (txn_commit.c)
 *  - RELEASE or the client's death: the fence is taken back, and what raft
 *    committed is recorded or, if the client did not publish it, published
 *    (txn_takeback.c)
 *
 * Failure modes: no leader or no majority (QUEUED until the deadline);
 * leadership lost while PROPOSED (the proposal asks the next leader); the
 * grant revoked (the leader judges); the client stopped with the fence in hand
 * (TAKEBACK is tried again for as long as it takes: this replica stands still,
 * the cluster does not). */
#include "daemon/clients/txn_impl.h"

#include <assert.h>
#include <stdlib.h>

#include "core/error.h"
#include "daemon/base/log.h"
#include "daemon/clients/group.h"

uint64_t txn_now(const struct txn *t)
{
    return uv_now(t->node->loop);
}

void txn_out_of_memory(void)
{
    log_error("out_of_memory", "hint=%s", log_quote("the node stops; give it more memory"));
    abort();
}

struct txn_job *txn_job_new(struct txn *t, void (*run)(struct job *),
                            void (*done)(struct job *))
{
    struct txn_job *j = calloc(1, sizeof *j);

    if (j == NULL) {
        txn_out_of_memory();
    }
    j->job.run = run;
    j->job.done = done;
    j->t = t;
    j->replica = &t->db->replica;
    return j;
}

void txn_enter(struct txn *t, enum txn_state next)
{
#define TO(state) (1u << TXN_##state)
    static const unsigned follows[] = {
        [TXN_IDLE] = TO(QUEUED) | TO(LEFT),
        [TXN_QUEUED] = TO(CATCHUP) | TO(IDLE),
        [TXN_CATCHUP] = TO(HELD) | TO(QUEUED) | TO(IDLE),
        [TXN_HELD] = TO(LINGER) | TO(COLLECT) | TO(TAKEBACK) | TO(SETTLE),
        [TXN_LINGER] = TO(HELD) | TO(TAKEBACK) | TO(SETTLE),
        [TXN_COLLECT] = TO(PROPOSED) | TO(HELD),
        [TXN_PROPOSED] = TO(PUBLISH) | TO(HELD),
        [TXN_PUBLISH] = TO(TAKEBACK) | TO(SETTLE),
        [TXN_TAKEBACK] = TO(TAKEBACK) | TO(SETTLE) | TO(IDLE),
        [TXN_SETTLE] = TO(SETTLE) | TO(IDLE),
        [TXN_LEFT] = TO(IDLE),
    };
#undef TO

    assert(follows[t->state] >> next & 1);
    t->state = next;
}

void txn_drop_records(struct txn *t)
{
    if (t->built) {
        txn_builder_close(&t->pages->builder);
        free(t->pages);
        t->pages = NULL;
        t->built = false;
    }
}

/* ---- Life -------------------------------------------------------------------- */

int txn_init(struct txn *t, struct node *n)
{
    *t = (struct txn){.node = n};
    t->timer = malloc(sizeof *t->timer);
    if (t->timer == NULL) {
        return FLO_NOMEM;
    }
    uv_timer_init(n->loop, t->timer);
    t->timer->data = t;
    t->next = n->txns;
    if (t->next != NULL) {
        t->next->prev = t;
    }
    n->txns = t;
    return FLO_OK;
}

static void destroy(struct txn *t)
{
    assert(t->state == TXN_IDLE);
    if (t->prev != NULL) {
        t->prev->next = t->next;
    } else {
        t->node->txns = t->next;
    }
    if (t->next != NULL) {
        t->next->prev = t->prev;
    }
    uv_close((uv_handle_t *)t->timer, (uv_close_cb)free);
    free(t->pages);
    free(t);
}

/* Back to IDLE; an orphan ends here. */
void txn_idle(struct txn *t)
{
    uv_timer_stop(t->timer);
    txn_stop_asking(t);
    txn_enter(t, TXN_IDLE);
    t->db = NULL;
    if (t->orphan) {
        destroy(t);
    }
}

void txn_abandon(struct txn *t)
{
    t->orphan = true;
    t->data = NULL;
    group_client_gone(t);
    txn_keep_no_more(t);
    switch (t->state) {
        case TXN_IDLE:
            destroy(t);
            break;
        case TXN_QUEUED:
        case TXN_CATCHUP:
            txn_cancel(t);
            break;
        case TXN_HELD:
        case TXN_LINGER:
        case TXN_PUBLISH:
            txn_takeback(t);
            break;
        case TXN_COLLECT:
        case TXN_PROPOSED:
        case TXN_TAKEBACK:
        case TXN_SETTLE:
        case TXN_LEFT:
            break; /* goes on by itself */
    }
}

/* ---- Events ------------------------------------------------------------------ */

void txns_kick(struct node *n)
{
    struct txn *next;

    for (struct txn *t = n->waiting->head; t != NULL; t = next) {
        next = t->place.next; /* an answer may come at once, and end t's wait */
        txn_ask(t);
    }
    for (struct txn *t = n->txns; t != NULL; t = next) {
        next = t->next;
        if (t->state == TXN_QUEUED && !t->place.in) {
            txn_ask(t); /* a group's own */
        }
        if (t->state == TXN_CATCHUP || t->state == TXN_HELD ||
            t->state == TXN_LINGER || t->state == TXN_COLLECT) {
            txn_claim(t);
        }
        if (t->state == TXN_CATCHUP) {
            txn_give_way(t);
        }
    }
}

/* Only marks, for it may be called while others go through the list. */
void txns_stood_still(struct node *n)
{
    for (struct txn *t = n->txns; t != NULL; t = t->next) {
        t->stale = true;
        if (t->state == TXN_QUEUED) {
            txn_stop_asking(t); /* and ask again: txns_kick */
        }
    }
}

void txns_refuse_waiting(struct node *n)
{
    static const char text[] = "this node is draining";
    struct txn *next;

    /* These first: what the others give back would be granted to them. */
    while (n->waiting->head != NULL) {
        txn_refuse(n->waiting->head, FLO_SHUTDOWN, text);
    }
    for (struct txn *t = n->txns; t != NULL; t = next) {
        next = t->next;
        if (t->state == TXN_CATCHUP && t->db->writer != t) {
            txn_refuse(t, FLO_SHUTDOWN, text);
        }
    }
}

void txns_take_back(struct node *n)
{
    struct txn *next;

    for (struct txn *t = n->txns; t != NULL; t = next) {
        next = t->next;
        txn_keep_no_more(t);
        if ((t->state == TXN_HELD || t->state == TXN_LINGER ||
             t->state == TXN_PUBLISH) && !group_close(t)) {
            txn_takeback(t);
        }
    }
}

bool txns_writing(const struct node *n)
{
    for (const struct txn *t = n->txns; t != NULL; t = t->next) {
        if (t->kept != NULL || (t->state != TXN_IDLE && t->state != TXN_QUEUED)) {
            return true;
        }
    }
    return false;
}

bool txns_have_grant(const struct node *n, uint64_t grant)
{
    const struct txn *t = n->txns;

    while (t != NULL && t->leader_grant != grant) {
        t = t->next;
    }
    return t != NULL;
}

/* The fence knows: a client's RELEASE may still be unread in its socket. */
bool txns_use_grant(const struct node *n, uint64_t grant)
{
    for (const struct db *db = n->dbs; db != NULL; db = db->next) {
        const struct txn *t = db->writer;

        if (t != NULL && t->leader_grant == grant) {
            return (t->state == TXN_HELD || t->state == TXN_COLLECT) &&
                   replica_client_writes(&db->replica);
        }
    }
    return false;
}

void txns_revoked(struct node *n, uint64_t term, uint64_t grant)
{
    for (struct txn *t = n->txns; t != NULL; t = t->next) {
        if (t->leader_grant == grant && t->leader_term == term) {
            t->revoked = true;
            t->leader_grant = 0;
            if (t->state == TXN_HELD && !t->stuck) {
                txn_say_stuck(t);
            }
            if (t->state == TXN_LINGER) {
                txn_takeback(t);
            } else if (t->state == TXN_CATCHUP) {
                txn_cancel(t);
            }
            return;
        }
    }
}

void txns_bounce(struct db *db)
{
    struct txn *next;

    for (struct txn *t = db->node->txns; t != NULL; t = next) {
        next = t->next;
        if (t->db == db && t->fresh &&
            (t->state == TXN_QUEUED ||
             (t->state == TXN_CATCHUP && db->writer != t))) {
            txn_refuse(t, FLO_STALE, "the WAL is being restarted");
        }
    }
}

void txns_db_closed(struct db *db)
{
    struct txn *next;

    group_abort(db);
    for (struct txn *t = db->node->txns; t != NULL; t = next) {
        next = t->next;
        if (t->kept == db) {
            txn_keep_no_more(t);
        }
        if (t->db != db) {
            continue;
        }
        if (t->proposal.active) {
            bool orphan = t->orphan;
            proposal_cancel(&t->proposal);
            txn_enter(t, TXN_HELD);
            txn_answer_commit(t, t->committed ? FLO_OK : FLO_UNKNOWN, 0);
            if (orphan) {
                continue; /* taken back, and maybe gone */
            }
        }
        if (t->state == TXN_QUEUED ||
            (t->state == TXN_CATCHUP && db->writer != t)) {
            txn_refuse(t, db->dropped ? FLO_NOTFOUND : FLO_SHUTDOWN,
                       db->dropped ? "the database was dropped"
                                   : "the database or the node is closing");
        } else if (t->state == TXN_HELD || t->state == TXN_LINGER ||
                   t->state == TXN_PUBLISH) {
            txn_takeback(t);
        }
    }
    group_db_closed(db);
}
