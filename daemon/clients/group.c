/* Who may write, of those that share the lock; see group.h.
 *
 *  - somebody waits: the group's own transaction asks for the lock
 *  - it has the lock: all that wait get the same grant, and take turns by themselves
 *  - something was left: it is committed when nobody writes behind it, or soon
 *  - others want the lock, or nobody writes for a while: the clients are stopped, all is
 *    committed, and the lock given back
 *
 * Failure modes: the lock is refused (so are all that wait); a client is killed (what it had
 * written is written over by the next, ext/group_commit.c); one is stuck in its statement (the lock
 * is kept as for any other, and what the others have left is committed beside it). */
#include <stdlib.h>

#include "core/error.h"
#include "daemon/clients/group_impl.h"
#include "daemon/members/peers.h"

#define OPEN_MS 100    /* at most: the WAL is to be started over now and then */
#define IDLE_MS 3      /* without a transaction */
#define PATIENCE_MS 2  /* for more to be left, before it is committed */
#define WANTED_MS 100  /* after somebody else wanted the lock */
#define AWAITED_MS 1000 /* a client that was told that it can write, and is slow to begin */
#define STUCK_MS 1000

static uint64_t now(const struct group *g)
{
    return uv_now(g->db->node->loop);
}

static struct baton *baton(const struct group *g)
{
    return replica_baton(&g->db->replica);
}

bool group_is_possible(const struct db *db)
{
    return replica_baton(&db->replica) != NULL && peers_speak(db->node->peers, 2);
}

/* ---- Those that wait for the lock -------------------------------------------------- */

static struct txn *first_waiting(const struct db *db)
{
    struct txn *t = db->node->waiting->head;

    while (t != NULL && !(t->shares && t->db == db)) {
        t = t->place.next;
    }
    return t;
}

static void tell_grant(struct group *g, struct txn *t)
{
    waiting_remove(t->node->waiting, t, txn_now(t));
    g->n_told++;
    t->is_awaited = true;
    t->grant = g->own->grant;
    t->base = g->own->base;
    t->leader_grant = g->own->leader_grant;
    t->on_lock(t, FLO_OK, "");
    t->leader_grant = 0; /* it is the group's */
    txn_idle(t);
}

static void refuse_all(struct group *g, int rc, const char *text)
{
    struct txn *t;

    g->refusing = true;
    while ((t = first_waiting(g->db)) != NULL) {
        txn_refuse(t, rc, text);
    }
    g->refusing = false;
}

static void end(struct group *g)
{
    g->state = GROUP_SHUT;
    txn_release(g->own, g->own->grant, 0);
}

static void on_lock(struct txn *own, int rc, const char *text)
{
    struct group *g = own->data;
    struct txn *t;

    if (rc != FLO_OK) {
        refuse_all(g, rc, text);
        return;
    }
    if (baton(g) == NULL) { /* the replica was opened anew meanwhile, on a full disk */
        refuse_all(g, FLO_BUSY, "");
        end(g);
        return;
    }
    g->state = GROUP_OPEN;
    g->opened_at = g->left_at = now(g);
    g->lost = false;
    g->n_told = 0;
    baton(g)->come = 0;
    baton(g)->shared = 1;
    baton(g)->open = 1;
    while ((t = first_waiting(g->db)) != NULL) {
        tell_grant(g, t);
    }
    group_go_on(g);
}

/* Until whom is the lock waited for? */
static uint64_t last_deadline(const struct db *db)
{
    uint64_t last = 0;

    for (struct txn *t = db->node->waiting->head; t != NULL; t = t->place.next) {
        if (t->shares && t->db == db && t->deadline > last) {
            last = t->deadline;
        }
    }
    return last;
}

void group_look(struct db *db)
{
    struct group *g = db->group;
    uint64_t deadline;

    if (g == NULL || g->refusing) {
        return;
    }
    deadline = last_deadline(db);
    if (g->own->state == TXN_IDLE && deadline != 0) {
        txn_lock_for_group(g->own, db, deadline);
    } else if (deadline == 0 && (g->own->state == TXN_QUEUED ||
                                 (g->own->state == TXN_CATCHUP && db->writer != g->own))) {
        txn_cancel(g->own);
    }
}

/* ---- Giving the lock back ---------------------------------------------------------- */

/* Where writers take turns, the lock is not kept for the next one that may come here. */
static bool others_want_it(const struct group *g)
{
    return now(g) < g->wanted_until;
}

/* Have all clients that were told of the grant had their turn? One that is late on a busy
 * machine would have to ask again, and wait behind all others. */
static bool all_have_come(const struct group *g)
{
    return baton(g)->come >= g->n_told || now(g) - g->opened_at >= AWAITED_MS;
}

static bool has_had_its_time(const struct group *g)
{
    return others_want_it(g) || now(g) - g->opened_at >= OPEN_MS ||
           (g->left == NULL && now(g) - g->left_at >= IDLE_MS);
}

static bool is_to_close(const struct group *g)
{
    const struct txn *own = g->own;

    return g->lost || own->revoked || own->stale || own->leader_grant == 0 ||
           g->db->node->refuses || (all_have_come(g) && has_had_its_time(g));
}

void group_close_to_clients(struct group *g)
{
    g->state = GROUP_CLOSING;
    g->closed_at = now(g);
    baton(g)->open = 0;
    baton_wake(baton(g), INT_MAX);
}

/* The lock is the group's, but one client has to work for it: see txn_renew.c. */
static void watch_writer(struct group *g)
{
    struct txn *own = g->own, *t = g->db->node->txns;
    uint32_t pid = baton(g)->pid;

    while (t != NULL && (t->said_pid != pid || t->orphan)) {
        t = t->next;
    }
    if (t != NULL && own->said_pid != pid) {
        own->said_pid = pid;
        own->pid = t->pid;
        own->watch.client.pid = t->watch.client.pid;
        own->watch.grant = 0;
    }
    if (t != NULL) {
        own->watch.spoke |= t->watch.spoke;
        t->watch.spoke = false;
    }
}

/* Whoever still writes is waited for. */
static void stop_clients(struct group *g)
{
    if (replica_stop_clients(&g->db->replica) == FLO_OK) {
        g->state = GROUP_STOPPED;
        return;
    }
    watch_writer(g);
    if (g->own->revoked && !g->own->stuck && now(g) - g->closed_at > STUCK_MS) {
        txn_say_stuck(g->own);
    }
}

void group_make_way(struct db *db)
{
    if (db->group != NULL) {
        db->group->wanted_until = now(db->group) + WANTED_MS;
        group_go_on(db->group);
    }
}

void groups_wanted(struct node *n, uint64_t term, uint64_t grant)
{
    struct db *db = n->dbs;

    while (db != NULL && !(db->group != NULL && db->group->own->leader_grant == grant &&
                           db->group->own->leader_term == term)) {
        db = db->next;
    }
    if (db != NULL) {
        group_make_way(db);
    }
}

void group_client_gone(struct txn *t)
{
    struct db *db = t->is_awaited ? t->node->dbs : NULL;

    while (db != NULL && !(db->group != NULL && db->group->state == GROUP_OPEN &&
                           db->group->own->grant == t->grant)) {
        db = db->next;
    }
    t->is_awaited = false;
    if (db != NULL) {
        db->group->n_told--;
        group_go_on(db->group);
    }
}

unsigned group_waiting(const struct db *db)
{
    const struct group *g = db->group;

    return g != NULL && g->state == GROUP_OPEN ? baton(g)->waiting : 0;
}

bool group_close(struct txn *own)
{
    struct group *g = own->data;

    if (own->on_end == NULL || g->state == GROUP_SHUT) {
        return false;
    }
    if (g->state == GROUP_OPEN) {
        group_close_to_clients(g);
        group_go_on(g);
    }
    return true;
}

/* The replica is the daemon's again. */
static void ended(struct txn *own)
{
    struct group *g = own->data;

    group_answer(g, UINT64_MAX, FLO_LOST);
    if (g->db->state == DB_IS_DROPPED) {
        group_db_closed(g->db);
    } else {
        group_look(g->db);
    }
}

/* ---- Going on ---------------------------------------------------------------------- */

/* What is committed together costs as much as one alone: so those that are about to leave
 * something are waited for. */
static bool is_worth_waiting(const struct group *g)
{
    const struct baton *b = baton(g);
    bool is_open = g->state == GROUP_OPEN;

    return g->state != GROUP_STOPPED &&
           (b->writing || (is_open && (b->waiting > 0 || !all_have_come(g)))) &&
           now(g) - g->waits_since < PATIENCE_MS;
}

static void look_again(uv_timer_t *timer)
{
    struct txn *own = timer->data;

    group_go_on(own->data);
}

static unsigned pause_ms(const struct group *g)
{
    if (g->state == GROUP_OPEN && g->left == NULL) {
        return IDLE_MS;
    }
    return g->state == GROUP_CLOSING && now(g) - g->closed_at > 100 ? 20 : 1;
}

void group_go_on(struct group *g)
{
    if (g->own->state != TXN_HELD) {
        return;
    }
    if (g->state == GROUP_OPEN && is_to_close(g)) {
        group_close_to_clients(g);
    }
    if (g->state == GROUP_CLOSING) {
        stop_clients(g);
    }
    if (!g->committing && group_has_more(g) && !is_worth_waiting(g)) {
        group_commit(g);
    }
    if (g->state == GROUP_STOPPED && !g->committing && !group_has_more(g)) {
        end(g);
    } else {
        uv_timer_start(g->own->timer, look_again, pause_ms(g), 0);
    }
}

static void insert(struct group *g, struct txn *t)
{
    struct txn **link = &g->left;

    while (*link != NULL && (*link)->txid <= t->txid) {
        link = &(*link)->next_left;
    }
    t->next_left = *link;
    *link = t;
}

/* Of one whose client says so late: it was committed with the others, or lost. */
static int late_outcome(const struct db *db, const struct wire_msg *m)
{
    int rc;

    if (m->pending.txid > db->applied.txid) {
        return db->group != NULL && m->pending.txid <= db->group->unknown_txid ? FLO_UNKNOWN
                                                                            : FLO_LOST;
    }
    rc = db_outcome(db, m->pending.txid, m->pending.commit_id);
    return rc == FLO_NOTFOUND ? FLO_LOST : rc;
}

void group_left(struct txn *t, struct db *db, const struct wire_msg *m)
{
    struct group *g = db->group;

    t->committed_at = uv_hrtime();
    if (g == NULL || g->state == GROUP_SHUT || g->lost || g->own->grant != m->pending.grant ||
        m->pending.txid <= db->applied.txid) {
        int rc = late_outcome(db, m);

        txn_count_commit(t, rc);
        t->on_commit(t, rc, m->pending.txid);
        return;
    }
    t->db = db;
    t->txid = m->pending.txid;
    t->last_frame = m->pending.last_frame;
    txn_enter(t, TXN_LEFT);
    g->waits_since = g->left == NULL ? now(g) : g->waits_since;
    g->left_at = now(g);
    t->is_awaited = false;
    insert(g, t);
    group_go_on(g);
}

void group_answer(struct group *g, uint64_t txid, int rc)
{
    while (g->left != NULL && g->left->txid <= txid) {
        struct txn *t = g->left;

        g->left = t->next_left;
        if (t->last_frame != 0) {
            txn_count_commit(t, rc);
        }
        if (!t->orphan) {
            t->on_commit(t, rc, t->txid);
        }
        txn_idle(t);
    }
    g->waits_since = now(g);
}

/* ---- Its life ---------------------------------------------------------------------- */

static void destroy(struct group *g)
{
    g->db->group = NULL;
    g->own->on_end = NULL;
    txn_abandon(g->own);
    group_forget_records(g);
    buf_close(&g->records);
    free(g);
}

static struct group *make(struct db *db)
{
    struct group *g = calloc(1, sizeof *g);
    struct txn *own = malloc(sizeof *own);

    if (g == NULL || own == NULL || txn_init(own, db->node) != FLO_OK) {
        free(g);
        free(own);
        return NULL;
    }
    *g = (struct group){.db = db, .own = own};
    buf_init(&g->records, WIRE_BODY_MAX);
    own->data = g;
    own->on_lock = on_lock;
    own->on_end = ended;
    return g;
}

int group_join(struct txn *t)
{
    struct db *db = t->db;

    if (db->group == NULL) {
        db->group = make(db);
    }
    if (db->group == NULL) {
        return FLO_NOMEM;
    }
    if (db->group->state == GROUP_OPEN) {
        tell_grant(db->group, t);
    } else {
        group_look(db);
    }
    return FLO_OK;
}

void group_abort(struct db *db)
{
    struct group *g = db->group;
    int rc = g != NULL && g->proposal.active ? FLO_UNKNOWN : FLO_LOST;

    if (g == NULL || g->state == GROUP_SHUT) {
        return;
    }
    proposal_cancel(&g->proposal);
    if (txn_end_spread(g->own)) {
        txn_drop_parcel(g->own, &g->builder);
    }
    g->decided = g->committing = false;
    group_close_to_clients(g);
    g->state = GROUP_SHUT;
    if (db->dropped) { /* else they go on without this daemon, when it is gone */
        group_answer(g, g->last.txid, rc);
        group_answer(g, UINT64_MAX, FLO_LOST);
    }
}

void group_db_closed(struct db *db)
{
    if (db->group != NULL && db->group->own->state == TXN_IDLE) {
        destroy(db->group);
    }
}
