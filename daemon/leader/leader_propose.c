/* Proposals, at the leader: checked against the tail of the chain, wrapped, given to
 * raft; the answer follows when raft has applied it here; that ends the grant. */
#include "daemon/leader/leader_impl.h"

#include <stdlib.h>
#include <string.h>

#include "core/buf.h"
#include "core/error.h"
#include "daemon/db/db.h"
#include "daemon/leader/client_links.h"
#include "daemon/leader/membership.h"
#include "daemon/members/voters.h"

/* The transaction that a database has in raft's hands; or several, and then the last. */
struct proposed
{
    struct db *db;
    uint32_t from;
    uint64_t request; /* 0 until the last record was received */
    uint32_t also_from; /* a daemon and its client may both propose it: the other one */
    uint64_t also_request;
    uint64_t grant, txid, commit_id;
    uint32_t next_fragment, n_fragments;
    unsigned inflight; /* raft_guard_apply's not called back yet */
    bool keep;         /* the grant does not end with it */
    bool detached;     /* no longer db->proposed; freed with the last callback */
};

struct propose_req
{
    struct raft_guard_apply apply;
    struct leader *leader;
    struct proposed *proposed; /* NULL: CREATE or DROP */
    uint64_t grant; /* DROP: the lock that ends with the database */
    bool last;
    uint32_t from;
    uint64_t request;
};

static void proposed_detach(struct proposed *p)
{
    if (p->db != NULL) {
        p->db->lockq.pinned = false;
        p->db->proposed = NULL;
        p->db = NULL;
    }
    p->detached = true;
    if (p->inflight == 0) {
        free(p);
    }
}

void leader_proposer_gone(struct db *db, uint32_t id)
{
    struct proposed *p = db->proposed;

    if (p != NULL && p->from == id) {
        p->keep = false;
        if (p->request == 0) {
            proposed_detach(p);
        }
    }
}

void leader_db_close(struct db *db)
{
    lockq_clear(&db->lockq, FLO_NOTFOUND);
    peers_forget(db->node->peers, &db->probe);
    if (db->proposed != NULL) {
        proposed_detach(db->proposed);
    }
}

/* Does the next transaction, whose writer has the lock already, come from this node, as the last
 * did? Then nobody on another node waits to hear of the last, and the next one tells them. */
static bool own_entry_follows(const struct leader *l, const struct db *db, uint32_t from)
{
    uint32_t self = l->node->settings.id;

    return from == self && db != NULL && db->lockq.holder != 0 && db->lockq.holder_node == self;
}

/* The last record was applied, or will never be told. */
static void proposed_done(struct leader *l, struct proposed *p, int rc)
{
    struct db *db = p->db;
    struct proposed was = *p;

    proposed_detach(p);
    if (rc == FLO_OK) {
        l->node->counters.proposals_committed++;
        l->node->counters.guest_commits += is_guest(was.from);
    } else {
        l->node->counters.proposals_failed++;
    }
    if (was.request != 0) {
        leader_reply(l, was.from, was.request, rc, was.txid, "");
    }
    if (was.also_request != 0) {
        leader_reply(l, was.also_from, was.also_request, rc, was.txid, "");
    }
    if (db != NULL && !db->dropped && was.keep && rc == FLO_OK) {
        lockq_adopt(&db->lockq, was.from, was.grant, leader_clock(l));
    } else if (db != NULL && !db->dropped) {
        lockq_release(&db->lockq, was.grant, leader_clock(l));
    }
    if (rc == FLO_OK && own_entry_follows(l, db, was.from)) {
        raft_guard_entry_follows(l->node->guard);
    } else if (rc == FLO_OK) {
        raft_guard_announce(l->node->guard);
    }
}

/* The database stays, maybe under another leader. */
static void drop_failed(struct leader *l, uint64_t grant)
{
    for (struct db *db = l->node->dbs; db != NULL && grant != 0; db = db->next) {
        if (db->lockq.holder == grant) {
            db->lockq.pinned = false;
            lockq_release(&db->lockq, grant, leader_clock(l));
            return;
        }
    }
}

static void apply_done(struct raft_guard_apply *apply, int rc)
{
    struct propose_req *req = apply->data;
    struct leader *l = req->leader;
    struct proposed *p = req->proposed;

    node_look_for_stall(l->node); /* what is committed is; but who is next? */
    l->inflight--;
    if (p == NULL) {
        l->creating--;
        if (rc != FLO_OK) {
            drop_failed(l, req->grant);
        }
        leader_reply(l, req->from, req->request, rc, 0, "");
        raft_guard_announce(l->node->guard);
    } else {
        p->inflight--;
        if (p->detached) {
            if (p->inflight == 0) {
                free(p);
            }
        } else if (req->last || rc != FLO_OK) {
            proposed_done(l, p, rc == FLO_OK ? FLO_OK : FLO_UNKNOWN);
        }
    }
    free(req);
}

/* Give these records to raft, as one entry. */
static int submit_records(struct leader *l, const struct propose_req *ask,
                          struct wire_blob records, uint32_t n_records)
{
    struct propose_req *req = calloc(1, sizeof *req);
    void *entry;
    size_t entry_n;
    int rc;

    if (req == NULL) {
        return FLO_NOMEM;
    }
    *req = *ask;
    req->leader = l;
    req->apply.data = req;
    rc = entry_wrap(records.data, records.len, n_records, voters_format(l->node), &entry,
                    &entry_n);
    if (rc == FLO_OK) {
        rc = raft_guard_apply(l->node->guard, &req->apply, entry, entry_n,
                              apply_done);
    }
    if (rc != FLO_OK) {
        free(req);
        return rc;
    }
    l->inflight++;
    if (ask->proposed != NULL) {
        ask->proposed->inflight++;
    } else {
        l->creating++;
    }
    return FLO_OK;
}

static int submit(struct leader *l, struct proposed *p, uint32_t from,
                  const struct wire_msg *m)
{
    struct propose_req ask = {.proposed = p,
                              .last = m->propose.last,
                              .grant = p == NULL ? m->propose.grant : 0,
                              .from = from,
                              .request = m->request};

    return submit_records(l, &ask, m->propose.record, 1);
}

/* May this transaction start now? A member whose grant ended with an earlier
 * leader may, if nobody else holds the lock: it sends what is not decided
 * yet. A guest is granted anew instead, and then relies on nothing of before
 * being committed any more. */
static int check_first(struct db *db, const struct record *rec, uint32_t from,
                       uint64_t grant)
{
    if (db->proposed != NULL && db->proposed->request != 0) {
        return FLO_LOST;
    }
    if (db->lockq.holder != grant &&
        (db->lockq.holder != 0 || is_guest(from))) {
        return FLO_LOST;
    }
    if (rec->txid != db->fsm.txid + 1 || rec->before != db->fsm.checksum) {
        return FLO_LOST;
    }
    return FLO_OK;
}

/* It was applied here, and raft is about to say so: its node has seen it, and is faster. */
void leader_finish_applied(struct db *db)
{
    struct proposed *p = db->proposed;

    if (p != NULL && p->keep && p->txid <= db->fsm.txid) {
        proposed_done(db->node->leader, p, FLO_OK);
    }
}

static int begin(struct db *db, const struct record *rec, uint32_t from,
                 uint64_t grant)
{
    struct proposed *p;
    int rc;

    leader_finish_applied(db);
    rc = check_first(db, rec, from, grant);
    if (rc != FLO_OK) {
        return rc;
    }
    p = calloc(1, sizeof *p);
    if (p == NULL) {
        return FLO_NOMEM;
    }
    if (db->proposed != NULL) {
        proposed_detach(db->proposed); /* never completed by its sender */
    }
    *p = (struct proposed){.db = db,
                           .from = from,
                           .grant = grant,
                           .txid = rec->txid,
                           .commit_id = rec->commit_id,
                           .n_fragments = rec->n_fragments};
    db->proposed = p;
    return FLO_OK;
}

/* This record follows one that was refused, as this node was in doubt or had too much
 * under way: a member sends all of them again, if they can still be begun. */
static int refuse_rest(struct db *db, const struct record *rec, uint32_t from,
                       uint64_t grant)
{
    int rc = check_first(db, rec, from, grant);

    leader_proposer_gone(db, from);
    return rc == FLO_OK && !is_guest(from) ? FLO_BUSY : FLO_LOST;
}

/* Sent again: answer the newest question of the daemon's, and of its client's. */
static void ask_again(struct proposed *p, uint32_t from, uint64_t request)
{
    if (is_guest(from) == is_guest(p->from)) {
        p->from = from;
        p->request = request;
    } else {
        p->also_from = from;
        p->also_request = request;
    }
}

/* Nothing has come of it. A release of an adopted lock would name another term. */
static void give_up(struct leader *l, struct db *db)
{
    bool adopted = db->lockq.adopted;
    uint64_t grant = db->proposed->grant;

    proposed_detach(db->proposed);
    if (adopted) {
        lockq_release(&db->lockq, grant, leader_clock(l));
    }
}

/* One record of a transaction. FLO_DUPLICATE: it is under way already. */
static int propose_record(struct leader *l, struct db *db, uint32_t from,
                          const struct record *rec, const struct wire_msg *m)
{
    struct proposed *p = db->proposed;
    bool again = p != NULL && p->commit_id == rec->commit_id && p->txid == rec->txid;
    int rc;

    if (again && p->request != 0) {
        if (m->propose.last) {
            ask_again(p, from, m->request);
        }
        return FLO_DUPLICATE;
    }
    if (again && p->from != from) {
        return FLO_BUSY; /* its client or its daemon is sending it */
    }
    if (rec->fragment == 0) {
        rc = begin(db, rec, from, m->propose.grant);
        if (rc != FLO_OK) {
            return rc;
        }
        p = db->proposed;
    }
    if (p == NULL || p->from != from || p->commit_id != rec->commit_id ||
        p->next_fragment != rec->fragment ||
        m->propose.last != record_is_last(rec)) {
        return refuse_rest(db, rec, from, m->propose.grant);
    }
    p->next_fragment++;
    lockq_adopt(&db->lockq, from, p->grant, leader_clock(l));
    if (m->propose.last) {
        p->request = m->request;
        db->lockq.pinned = true;
    }
    rc = submit(l, p, from, m);
    if (rc != FLO_OK) {
        give_up(l, db);
    }
    return rc;
}

static int propose_transaction(struct leader *l, uint32_t from,
                               const struct record *rec,
                               const struct wire_msg *m)
{
    struct db *db = db_find(l->node, rec->db);
    int rc;

    if (db == NULL) {
        return FLO_NOTFOUND;
    }
    if (rec->parcel_bytes != 0 && voters_format(l->node) < ENTRY_FORMAT_PARCEL) {
        return FLO_BUSY; /* it has not heard of all members yet */
    }
    rc = db_outcome(db, rec->txid, rec->commit_id);
    if (rc == FLO_OK) {
        if (m->propose.last) {
            leader_reply(l, from, m->request, FLO_OK, rec->txid, "");
        }
        return FLO_DUPLICATE;
    }
    if (rc == FLO_UNKNOWN && rec->txid <= db->fsm.txid) {
        return FLO_UNKNOWN; /* too long ago: it may be this one's txid */
    }
    return propose_record(l, db, from, rec, m);
}

/* Nobody writes from here on: the lock is the proposer's until the database ends. */
static int propose_drop(struct leader *l, struct db *db, uint32_t from,
                        const struct wire_msg *m)
{
    struct lockq *q = &db->lockq;

    if (db->proposed != NULL || q->pinned ||
        (q->holder != 0 && q->holder != m->propose.grant)) {
        return FLO_LOST;
    }
    if (m->propose.grant != 0) { /* else nobody gets the lock: the disk is full */
        lockq_adopt(q, from, m->propose.grant, leader_clock(l));
        q->pinned = true;
    }
    return submit(l, NULL, from, m);
}

static int propose_simple(struct leader *l, uint32_t from,
                          const struct record *rec, const struct wire_msg *m)
{
    struct db *db = db_find(l->node, rec->db);
    bool there = db != NULL;

    if (is_guest(from)) {
        return FLO_INVALID; /* stands in for writers, not for a node */
    }
    if (there == (rec->kind == RECORD_CREATE)) {
        leader_reply(l, from, m->request, FLO_OK, 0, "");
        return FLO_DUPLICATE;
    }
    if (rec->kind == RECORD_CREATE &&
        l->node->n_dbs + l->creating >= l->node->settings.max_databases) {
        return l->creating > 0 ? FLO_BUSY : FLO_TOOBIG;
    }
    return there ? propose_drop(l, db, from, m) : submit(l, NULL, from, m);
}

/* What has begun goes on in doubt, too: raft decides, and a record that is refused in
 * the middle costs all of them. */
static bool takes_proposals(const struct leader *l, const struct record *rec,
                            uint64_t term)
{
    bool leads = rec->fragment > 0 ? leader_leads(l) : leader_is_ready(l);

    return leads && term == l->ready_term;
}

void leader_propose(struct leader *l, uint32_t from, const struct wire_msg *m)
{
    struct record rec;

    if (is_guest(from) &&
        record_decode(m->propose.record.data, m->propose.record.len, &rec) == FLO_OK &&
        rec.parcel_bytes != 0 && takes_proposals(l, &rec, m->propose.term)) {
        leader_bring_parcel(l, from, m, &rec);
    } else {
        leader_propose_record(l, from, m);
    }
}

void leader_propose_record(struct leader *l, uint32_t from, const struct wire_msg *m)
{
    struct record rec;
    int rc;

    rc = record_decode(m->propose.record.data, m->propose.record.len, &rec);
    if (rc == FLO_OK && !takes_proposals(l, &rec, m->propose.term)) {
        rc = FLO_NOTLEADER;
    }
    if (rc == FLO_OK) {
        rc = rec.kind == RECORD_TRANSACTION
                 ? propose_transaction(l, from, &rec, m)
                 : propose_simple(l, from, &rec, m);
    }
    if (rc != FLO_OK && rc != FLO_DUPLICATE && m->propose.last) {
        leader_reply(l, from, m->request, rc, 0, "");
    }
}

/* ---- Several transactions ---------------------------------------------------------- */

/* They follow each other, in one database, and each is whole. */
static int check_all(struct wire_blob records, struct record *first, struct record *last,
                     uint32_t *n)
{
    struct cursor c = cursor_of(records.data, records.len);
    const void *bytes;
    size_t len;
    int rc;

    *n = 0;
    while ((rc = entry_next(&c, &bytes, &len)) == FLO_OK) {
        struct record r;

        rc = record_decode(bytes, len, &r);
        if (rc != FLO_OK || r.kind != RECORD_TRANSACTION || r.n_fragments != 1 ||
            (*n > 0 && (strcmp(r.db, last->db) != 0 || r.txid != last->txid + 1 ||
                        r.before != last->after))) {
            return rc != FLO_OK ? rc : FLO_INVALID;
        }
        *first = *n == 0 ? r : *first;
        *last = r;
        ++*n;
    }
    return rc == FLO_NOTFOUND && *n > 0 ? FLO_OK : FLO_CORRUPT;
}

static int begin_all(struct leader *l, struct db *db, uint32_t from, const struct record *first,
                     const struct record *last, const struct wire_msg *m, uint32_t n)
{
    struct propose_req ask = {.last = true, .from = from, .request = m->request};
    struct proposed *p = db->proposed;
    int rc;

    if (p != NULL && p->commit_id == last->commit_id && p->txid == last->txid &&
        p->request != 0) {
        ask_again(p, from, m->request);
        return FLO_DUPLICATE;
    }
    rc = begin(db, first, from, m->propose_all.grant);
    if (rc != FLO_OK) {
        return rc;
    }
    p = ask.proposed = db->proposed;
    p->txid = last->txid;
    p->commit_id = last->commit_id;
    p->keep = m->propose_all.keep != 0;
    p->request = m->request;
    lockq_adopt(&db->lockq, from, p->grant, leader_clock(l));
    db->lockq.pinned = true;
    rc = submit_records(l, &ask, m->propose_all.records, n);
    if (rc != FLO_OK) {
        give_up(l, db);
    }
    return rc;
}

/* One record, maybe the last of a long transaction. */
static void propose_and_keep(struct leader *l, uint32_t from, const struct wire_msg *all)
{
    struct wire_msg m = {.type = MSG_PROPOSE, .request = all->request};
    struct record rec;
    struct db *db;

    m.propose.term = all->propose_all.term;
    m.propose.grant = all->propose_all.grant;
    m.propose.last = true;
    m.propose.record = all->propose_all.records;
    leader_propose(l, from, &m);
    if (record_decode(m.propose.record.data, m.propose.record.len, &rec) == FLO_OK) {
        db = db_find(l->node, rec.db);
        if (db != NULL && db->proposed != NULL && db->proposed->request == m.request) {
            db->proposed->keep = all->propose_all.keep != 0;
        }
    }
}

/* Of all of them the last one tells what became of them. */
void leader_propose_all(struct leader *l, uint32_t from, const struct wire_msg *m)
{
    struct wire_blob records = m->propose_all.records;
    struct record first, last;
    struct db *db = NULL;
    uint32_t n;
    int rc;

    if (records.len >= 4 && load_u32(records.data) == records.len) {
        propose_and_keep(l, from, m);
        return;
    }
    rc = check_all(records, &first, &last, &n);
    if (rc == FLO_OK && !takes_proposals(l, &first, m->propose_all.term)) {
        rc = FLO_NOTLEADER;
    }
    if (rc == FLO_OK) {
        db = db_find(l->node, first.db);
        rc = db == NULL ? FLO_NOTFOUND : db_outcome(db, last.txid, last.commit_id);
    }
    if (rc == FLO_OK) {
        leader_reply(l, from, m->request, FLO_OK, last.txid, "");
        return;
    }
    if (db != NULL && (rc == FLO_NOTFOUND || last.txid > db->fsm.txid)) {
        rc = begin_all(l, db, from, &first, &last, m, n);
    }
    if (rc != FLO_OK && rc != FLO_DUPLICATE) {
        leader_reply(l, from, m->request, rc, 0, "");
    }
}
