/* Requests of clients that wait for something: OPEN, INIT, WAIT, READ, SEEN.
 *
 * A session has at most one of them: its `op` is a condition that is looked at
 * again whenever raft or a replica moved, and at least every OP_POLL_MS, until
 * it holds or its deadline passes. */
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/directory/db_place.h"
#include "lib/base/error.h"
#include "lib/replica/replica.h"
#include "daemon/base/tally.h"
#include "daemon/clients/drain.h"
#include "daemon/clients/session_impl.h"
#include "daemon/db/db_facts.h"
#include "daemon/db/log/db_lack.h"
#include "daemon/db/files/new_files.h"
#include "daemon/db/db.h"
#include "daemon/db/files/db_perms.h"
#include "daemon/db/read_lease.h"
#include "daemon/db/upkeep.h"
#include "daemon/members/peers.h"
#include "daemon/members/proposal.h"
#include "daemon/members/standing.h"
#include "daemon/programs/programs.h"

#define OP_POLL_MS 2

/* ---- Operations that wait ------------------------------------------------------------ */

static void count_wait_for_readers(const struct session *s)
{
    struct db_row *row = catalog_find(s->owner->node->catalog, s->op_db);
    int64_t now = uptime_us();

    if (row != NULL && row->tally != NULL) {
        tally_add(&row->tally, now, &(struct times){.us[STEP_READERS] = (uint64_t)(now - s->op_since_us)});
    }
}

static void op_end(struct session *s, int rc, uint64_t txid, const char *text)
{
    /* The first write to a new database. Its name is left out: /status does not show it either.
     * After FLO_LOST and FLO_EXISTS the client goes on by itself. */
    if ((s->op == OP_CREATE || s->op == OP_INIT) && rc != FLO_OK && rc != FLO_LOST &&
        rc != FLO_EXISTS) {
        events_add_write(&s->owner->node->events, wall_ms(), NULL, rc, text);
    }
    if (s->op_is_fresh && rc == FLO_OK) {
        read_lease_open(s->owner->node->read_lease, s->op_db);
        read_lease_step(s->owner->node->read_lease); /* so that the client's next read finds it open */
    }
    if (s->op == OP_SEEN) {
        count_wait_for_readers(s);
    }
    uv_timer_stop(&s->timer);
    s->op = OP_NONE;
    session_result(s, s->op_request, rc, txid, text);
}

static void op_poll(uv_timer_t *timer)
{
    session_op_check(timer->data);
}

void session_op_cancel(struct session *s)
{
    if (s->op != OP_NONE) {
        proposal_cancel(&s->proposal);
        peers_forget(s->owner->node->peers, &s->ask);
        s->op = OP_NONE;
    }
}

/* FLO_OK when the session is free for it. */
static int op_start(struct session *s, const struct wire_msg *m, const char *db,
                    unsigned timeout_ms)
{
    if (s->op != OP_NONE || s->job_running) {
        session_result(s, m->request, FLO_BUSY, 0, "one request at a time");
        return FLO_BUSY;
    }
    if (!db_name_valid(db)) {
        session_result(s, m->request, FLO_INVALID, 0, DB_NAME_RULE);
        return FLO_INVALID;
    }
    s->op_request = m->request;
    s->op_is_fresh = m->type == MSG_READ_FRESH;
    s->op_reads = s->op_is_fresh || m->type == MSG_READ;
    s->op_deadline = session_now(s) + timeout_ms;
    snprintf(s->op_db, sizeof s->op_db, "%s", db);
    uv_timer_start(&s->timer, op_poll, OP_POLL_MS, OP_POLL_MS);
    return FLO_OK;
}

static void create(struct session *s);

/* SQL over HTTP makes no database, so a worker that asks for an unknown one has met its drop. If it only
 * looks for the file, FLO_NOTFOUND would have its extension make an empty one. */
static void refuse_worker(struct session *s)
{
    op_end(s, s->op_creates ? FLO_NOTFOUND : FLO_INVALID, 0, "the database was dropped");
}

/* A file that somebody made here is adopted, never made anew, and is waited for until all nodes
 * have its content. It may disappear meanwhile. */
static void check_open(struct session *s, struct db *db)
{
    struct node *n = s->owner->node;
    wire_str text = "";

    if (db == NULL || db_want_file(db) || (db->state == DB_IS_SUSPECT && n->replayed)) {
        int rc = new_files_explain(n->new_files, s->op_db, text, sizeof text);

        if (rc == FLO_INVALID && (db == NULL || db->fsm.txid == 0)) {
            op_end(s, rc, 0, text);
        } else if (rc == FLO_NOTFOUND && db == NULL && session_serves_sql(s)) {
            refuse_worker(s);
        } else if (rc == FLO_NOTFOUND && db == NULL && s->op_creates) {
            create(s);
        } else if (rc == FLO_NOTFOUND && db == NULL) {
            op_end(s, rc, 0, "the cluster does not know this database");
        }
    } else if (!s->op_creates && db->fsm.txid == 0 &&
               (db->state == DB_IS_DESYNCED || db->state == DB_IS_RESYNCING)) {
        op_end(s, FLO_INVALID, 0, "the file cannot be adopted, and is being set aside");
    } else if (db_loss(db) == DB_LOST) {
        op_end(s, FLO_DESYNCED, WIRE_ALL_LOST, judge_replica(db_facts(db)).remedy);
    } else if (db->state != DB_IS_OPENING && !db_awaits_files(db) && (db->fsm.txid > 0 || !db_perms_are_pending(db))) {
        op_end(s, FLO_OK, db->fsm.txid, "");
    }
}

/* A replica that is out of service may still have all that was committed, and the one that is being adopted has.
 * So has an empty database, unless the reader would find a dropped one's files in its place. */
static bool lacks_no_commit(const struct db *db)
{
    return db->adoption.seed != NULL || (db->fsm.txid == 0 && db_leaving(db->node, db->name) == NULL) ||
           (db->state != DB_IS_OPENING && position_equal(db->applied, db->fsm));
}

static void check_wait(struct session *s, struct db *db)
{
    bool is_elsewhere = db != NULL && (db->state == DB_IS_CLOSED || /* a guest may have the files */
                                       (s->op_is_fresh && db->state == DB_IS_OPENING && !db_is_waking(db)));

    if (db == NULL && session_no_db(s) == FLO_NOTFOUND) {
        op_end(s, FLO_NOTFOUND, 0, "no such database");
    } else if (db != NULL &&
               (db->state == DB_IS_GOOD || db->state == DB_IS_CLOSED) &&
               db->applied.txid >= s->op_txid) {
        op_end(s, FLO_OK, db->applied.txid, "");
    } else if (db != NULL && s->op_is_fresh && lacks_no_commit(db)) {
        op_end(s, FLO_OK, db->applied.txid, "");
    } else if (is_elsewhere && s->op_is_fresh && session_role(s, s->op_db) < ROLE_WRITE) {
        db->rest.wanted_txid = s->op_txid; /* this user cannot be a guest */
    } else if (is_elsewhere) {
        op_end(s, FLO_SHUTDOWN, 0,
               db->state == DB_IS_CLOSED ? "this node is draining" : "this node cannot open its files");
    }
}

static void index_answered(struct peer_request *r, const struct wire_msg *m,
                           int rc)
{
    struct session *s = r->data;

    (void)rc;
    if (m != NULL && m->type == MSG_READ_INDEX_IS) {
        s->op_index = m->read_index_is.index;
        s->op = OP_APPLY;
        session_op_check(s);
    } else {
        s->op = OP_ASK; /* the next leader may know */
    }
}

static void check_ask(struct session *s)
{
    struct node *n = s->owner->node;
    struct wire_msg m = {.type = MSG_READ_INDEX};

    if (n->view.ready) {
        const struct peer *leader = peers_find(n->peers, n->view.id);

        s->op_term = raft_current_term(&n->raft);
        if (leader != NULL) {
            m = (struct wire_msg){.type = MSG_READ_IN_TERM, .read_in_term.term = s->op_term};
        }
        s->op = OP_INDEX;
        s->ask.data = s;
        s->ask.cb = index_answered;
        peers_ask_leader(n->peers, &s->ask, &m);
    }
}

static void check_apply(struct session *s, struct db *db)
{
    if (raft_last_applied(&s->owner->node->raft) >= s->op_index) {
        s->op_txid = db != NULL ? db->fsm.txid : 0;
        s->op = OP_WAIT;
        check_wait(s, db);
    } else if (s->op_is_fresh && !upkeep_takes_entries(s->owner->node->upkeep)) {
        op_end(s, FLO_SHUTDOWN, 0, "this node is behind, and has no room for Raft's log"); /* a guest needs no log */
    }
}

/* The lease is asked for beside the round trip, and may come first. It does not cover a database that this node
 * has never heard of: see daemon/leader/readers.c. */
static void try_lease(struct session *s)
{
    struct node *n = s->owner->node;

    if (read_lease_want(n->read_lease) && catalog_find(n->catalog, s->op_db) != NULL) {
        peers_forget(n->peers, &s->ask);
        s->op = OP_APPLY;
        s->op_index = 0;
        s->op_term = raft_current_term(&n->raft);
    }
}

static void seen_answered(struct peer_request *r, const struct wire_msg *m, int rc)
{
    (void)rc;
    if (m != NULL && m->type == MSG_RESULT && m->result.code == FLO_OK) {
        op_end(r->data, FLO_OK, 0, "");
    }
}

/* A leader of the previous release grants no leases. */
static void check_seen(struct session *s)
{
    struct node *n = s->owner->node;
    const struct peer *leader = peers_find(n->peers, n->view.id);
    struct wire_msg m = {.type = MSG_SEEN, .seen.txid = s->op_txid};

    if (session_now(s) >= s->op_deadline) {
        peers_forget(n->peers, &s->ask);
        op_end(s, FLO_TIMEOUT, 0, "");
    } else if (n->view.ready && leader != NULL && leader->version < WIRE_READERS_VERSION) {
        peers_forget(n->peers, &s->ask);
        op_end(s, FLO_OK, 0, "");
    } else if (n->view.ready && s->ask.number == 0) {
        snprintf(m.seen.db, sizeof m.seen.db, "%s", s->op_db);
        s->ask = (struct peer_request){.data = s, .cb = seen_answered};
        peers_ask_leader(n->peers, &s->ask, &m);
    }
}

/* Short, since the extension adds the way out, and `flotilla status` has the rest. */
static const char *why_no_leader(const struct node *n, wire_str text)
{
    enum standing s = standing_of(n, text, sizeof(wire_str));

    return s == STANDING_DISOWNED || s == STANDING_REFUSED ? "the members refuse this node, which may have been removed"
           : s == STANDING_SECOND_CLUSTER                  ? "the other nodes know this one from another cluster"
                                                           : "it reaches no majority of the nodes";
}

static const char *why_timed_out(const struct session *s, const struct db *db, wire_str text)
{
    if (!s->op_reads) {
        return "timed out: is there a majority of nodes?";
    }
    if (s->op == OP_WAIT && db != NULL) {
        return db->state != DB_IS_GOOD || db->files.displaced ? db_why_busy(db, text)
               : db->use.owner == DB_FOR_WRITER ? "a transaction on this node keeps it from applying later ones"
                                            : "this node's replica is still catching up";
    }
    return s->op == OP_APPLY ? "this node is behind Raft's log" : why_no_leader(s->owner->node, text);
}

static void open_timed_out(struct session *s, const struct db *db)
{
    wire_str text = "";

    if (db == NULL || db->state == DB_IS_SUSPECT || db->opening.unfinished != NULL) {
        (void)new_files_explain(s->owner->node->new_files, s->op_db, text, sizeof text);
        op_end(s, FLO_BUSY, 0, text);
    } else if (db->state == DB_IS_DESYNCED || db->state == DB_IS_RESYNCING) {
        op_end(s, FLO_DESYNCED, 0, db_why_busy(db, text));
    } else {
        op_end(s, FLO_TIMEOUT, 0, "timed out: this node cannot open its files");
    }
}

/* A read need not wake a database that is where the log is. True: that is so, and it is done. */
static bool reads_asleep(struct session *s)
{
    struct node *n = s->owner->node;
    const struct db_row *row = catalog_find(n->catalog, s->op_db);

    if (row == NULL || row->db != NULL || row->files != ROW_GOOD || session_now(s) >= s->op_deadline) {
        return false;
    }
    if (s->op == OP_ASK) {
        check_ask(s);
    } else if ((s->op == OP_APPLY && raft_last_applied(&n->raft) >= s->op_index) ||
               (s->op == OP_WAIT && row->fsm.txid >= s->op_txid)) {
        op_end(s, FLO_OK, row->fsm.txid, "");
    } else {
        return s->op == OP_INDEX || s->op == OP_APPLY || s->op == OP_WAIT;
    }
    return true;
}

void session_op_check(struct session *s)
{
    struct db *db;
    wire_str text;

    if (s->op == OP_CHECKPOINT || s->op == OP_SEEN) {
        (s->op == OP_SEEN ? check_seen : session_checkpoint_check)(s);
        return;
    }
    if (s->op_is_fresh && (s->op == OP_ASK || s->op == OP_INDEX)) {
        try_lease(s);
    }
    if (s->op == OP_APPLY && s->op_term != raft_current_term(&s->owner->node->raft)) {
        s->op = OP_ASK; /* the next leader's log may never reach that index */
    }
    if (reads_asleep(s)) {
        return;
    }
    db = db_find(s->owner->node, s->op_db);
    if (s->op == OP_CREATED && (db != NULL || session_now(s) >= s->op_deadline)) {
        s->op = OP_OPEN;
    }
    if (s->op == OP_OPEN && session_now(s) >= s->op_deadline) {
        open_timed_out(s, db);
        return;
    }
    if (s->op != OP_NONE && session_now(s) >= s->op_deadline) {
        proposal_cancel(&s->proposal);
        peers_forget(s->owner->node->peers, &s->ask);
        op_end(s, FLO_TIMEOUT, 0, why_timed_out(s, db, text));
        return;
    }
    switch (s->op) {
        case OP_OPEN:
            check_open(s, db);
            break;
        case OP_WAIT:
            check_wait(s, db);
            break;
        case OP_ASK:
            check_ask(s);
            break;
        case OP_APPLY:
            check_apply(s, db);
            break;
        case OP_NONE:
        case OP_FILE:
        case OP_CREATE:
        case OP_CREATED:
        case OP_MAKE:
        case OP_INIT:
        case OP_INDEX:
        case OP_CHECKPOINT:
        case OP_SEEN:
            break; /* a callback comes */
    }
}

/* ---- OPEN ------------------------------------------------------------------------------- */

static void created(struct proposal *p, int rc, uint64_t txid)
{
    struct session *s = p->data;

    (void)txid;
    if (rc == FLO_OK) {
        s->op = OP_CREATED;
        session_op_check(s);
    } else {
        op_end(s, rc, 0, db_why_not_created(rc));
    }
}

static void create(struct session *s)
{
    struct proposal *p = &s->proposal;
    const char *why;
    int rc = db_may_create(s->owner->node, s->op_db, &why);

    if (rc != FLO_OK) {
        op_end(s, rc, 0, rc != FLO_NOLEADER ? why : "");
        return;
    }
    if (!db_place_is_writable(s->owner->node->settings.dir, s->op_db)) {
        op_end(s, FLO_INVALID, 0, "flotillad may not write its file or folder: give them the group "
               "of the node's directory, and chmod g+rwX");
        return;
    }
    s->record.len = 0;
    if (record_encode_simple(&s->record, RECORD_CREATE, s->op_db) != FLO_OK) {
        op_end(s, FLO_NOMEM, 0, "");
        return;
    }
    s->op = OP_CREATE;
    *p = (struct proposal){.node = s->owner->node,
                           .records = &s->record,
                           .n_records = 1,
                           .data = s,
                           .done = created};
    proposal_start(p, (unsigned)(s->op_deadline - session_now(s)));
}

/* Opening a name makes an empty file in SQLite, which programs look for. Here, too, on this node
 * only; and the clients may not make it, as the directory is the daemon's. */
struct file_job
{
    uv_work_t work;
    struct session *s;
    const char *dir;
    char name[DB_NAME_MAX + 1];
};

static void file_run(uv_work_t *work)
{
    struct file_job *j = work->data;
    char path[DB_PATH_BYTES];

    if (db_place_obstacle(j->dir, j->name) == NULL) {
        db_path(path, j->dir, j->name, "");
        replica_make_file(path);
    }
}

static void file_done(uv_work_t *work, int status)
{
    struct file_job *j = work->data;
    struct session *s = j->s;

    (void)status;
    free(j);
    s->job_running = false;
    if (s->gone) {
        session_maybe_free(s);
    } else if (s->op == OP_FILE) {
        op_end(s, FLO_NOTFOUND, 0, "the cluster does not know this database");
    }
}

static void make_file(struct session *s)
{
    struct node *n = s->owner->node;
    struct file_job *j = n->replayed ? calloc(1, sizeof *j) : NULL;

    s->op = OP_FILE;
    if (j == NULL) {
        op_end(s, FLO_NOTFOUND, 0, "the cluster does not know this database");
        return;
    }
    *j = (struct file_job){.work.data = j, .s = s, .dir = n->settings.dir};
    memcpy(j->name, s->op_db, sizeof j->name);
    s->job_running = uv_queue_work(n->loop, &j->work, file_run, file_done) == 0;
}

/* The cluster does not know it. A file of that name is adopted, never made anew. */
static void open_unknown(struct session *s, const struct wire_msg *m)
{
    wire_str text;
    int rc = new_files_explain(s->owner->node->new_files, s->op_db, text, sizeof text);

    if (rc == FLO_BUSY) {
        s->op = OP_OPEN;
    } else if (rc == FLO_INVALID) {
        op_end(s, rc, 0, text);
    } else if (m->open.create) {
        create(s);
    } else {
        make_file(s);
    }
}

void session_open(struct session *s, const struct wire_msg *m)
{
    if (op_start(s, m, m->open.db, m->open.timeout_ms) != FLO_OK) {
        return;
    }
    s->op_creates = m->open.create != 0;
    if (db_find(s->owner->node, s->op_db) != NULL || session_serves_sql(s)) {
        s->op = OP_OPEN;
        session_op_check(s);
    } else {
        open_unknown(s, m);
    }
}

/* ---- INIT ---------------------------------------------------------------------------------- */

struct make_job
{
    struct job job;
    struct session *s;
    struct db *db;
    uint32_t page_size;
    uint8_t auto_vacuum;
    uint64_t commit_id;
    struct txn_builder builder;
    int rc;
};

static void make_run(struct job *job)
{
    struct make_job *j = (struct make_job *)job;

    if (j->db->replica.state != REPLICA_PRISTINE) {
        j->rc = FLO_EXISTS;
        return;
    }
    j->rc = replica_make_first(&j->db->replica, j->page_size, j->auto_vacuum,
                               j->commit_id, j->s->owner->node->settings.id, &j->builder);
}

/* After FLO_LOST the client asks again: the other one may roll back, and leave no page 1. */
static void initialised(struct proposal *p, int rc, uint64_t txid)
{
    struct session *s = p->data;

    if (rc == FLO_OK) {
        s->op_txid = txid;
        s->op = OP_WAIT;
        session_op_check(s);
    } else {
        op_end(s, rc, 0, rc == FLO_LOST ? WIRE_LOCK_IS_HELD : "");
    }
}

static void make_done(struct job *job)
{
    struct make_job *j = (struct make_job *)job;
    struct session *s = j->s;
    struct proposal *p = &s->proposal;
    uint64_t kept = turn_kept_for_init(&s->turn);
    int rc = j->rc;

    s->job_running = false;
    if (s->gone) {
        session_maybe_free(s);
    } else if (s->op != OP_MAKE) {
        /* timed out meanwhile */
    } else if (rc != FLO_OK) {
        op_end(s, rc, 0, "");
    } else {
        s->op = OP_INIT;
        buf_close(&s->record);
        s->record = j->builder.records[0];
        j->builder.records[0] = (struct buf){0};
        *p = (struct proposal){.node = s->owner->node,
                               .life = db_life(j->db),
                               .records = &s->record,
                               .n_records = 1,
                               .grant = kept,
                               .all = kept != 0,
                               .keep = kept != 0 ? WIRE_KEEP : WIRE_KEEP_NOT,
                               .txid = 1,
                               .commit_id = j->commit_id,
                               .data = s,
                               .done = initialised};
        proposal_start(p, s->op_deadline > session_now(s)
                              ? (unsigned)(s->op_deadline - session_now(s))
                              : 0);
    }
    txn_builder_close(&j->builder);
    free(j);
}

static void make_first(struct session *s, struct db *db,
                       const struct wire_msg *m)
{
    struct make_job *j = calloc(1, sizeof *j);

    if (j == NULL) {
        op_end(s, FLO_NOMEM, 0, "");
        return;
    }
    j->job.run = make_run;
    j->job.done = make_done;
    j->s = s;
    j->db = db;
    j->page_size = m->init.page_size;
    j->auto_vacuum = m->init.auto_vacuum;
    j->commit_id = uv_hrtime() | 1;
    s->op = OP_MAKE;
    s->job_running = true;
    worker_post(&db->worker, &j->job);
}

void session_init(struct session *s, const struct wire_msg *m)
{
    struct db *db;

    if (op_start(s, m, m->init.db, m->init.timeout_ms) != FLO_OK) {
        return;
    }
    s->wrote = true;
    db = db_find(s->owner->node, s->op_db);
    turn_keep_for_init(&s->turn, db);
    if (s->owner->node->refuses && turn_kept_for_init(&s->turn) == 0) {
        op_end(s, FLO_SHUTDOWN, 0, "this node is draining");
    } else if (db == NULL) {
        op_end(s, session_no_db(s), 0,
               "this node does not know the database (yet)");
    } else if (!page_size_valid(m->init.page_size) ||
               m->init.auto_vacuum > 2 || m->init.encoding < 1 ||
               m->init.encoding > 3) {
        op_end(s, FLO_INVALID, 0, "");
    } else if (db->fsm.txid > 0) {
        s->op_txid = db->fsm.txid;
        s->op = OP_WAIT;
        session_op_check(s);
    } else if (db->state != DB_IS_GOOD) {
        op_end(s, FLO_DESYNCED, 0, "");
    } else {
        make_first(s, db, m);
    }
}

/* ---- WAIT, READ, OUTCOME ------------------------------------------------------------------------ */

void session_wait(struct session *s, const struct wire_msg *m)
{
    if (op_start(s, m, m->wait.db, m->wait.timeout_ms) == FLO_OK) {
        s->op_txid = m->wait.txid;
        s->op = OP_WAIT;
        session_op_check(s);
    }
}

void session_read(struct session *s, const struct wire_msg *m)
{
    if (op_start(s, m, m->read.db, m->read.timeout_ms) == FLO_OK) {
        s->op = OP_ASK;
        session_op_check(s);
    }
}

void session_seen(struct session *s, const struct wire_msg *m)
{
    if (op_start(s, m, m->seen.db, WIRE_SEEN_MS) == FLO_OK) {
        s->op_txid = m->seen.txid;
        s->op_since_us = uptime_us();
        s->op = OP_SEEN;
        check_seen(s);
    }
}

/* A program under `flotilla run` keeps the replica's files until it knows. If the outcome waits for those, it must
 * give up, or no database could be written again. */
static bool is_never_known(const struct session *s, const struct db *db, uint64_t txid)
{
    return txid <= db->fsm.txid || (s->turn.is_patient && db_blocks_commits(db));
}

void session_outcome(struct session *s, const struct wire_msg *m)
{
    struct db *db = db_find(s->owner->node, m->outcome.db);
    int rc = FLO_NOTFOUND;

    if (db == NULL) {
        session_result(s, m->request, FLO_UNKNOWN, s->owner->node->replayed ? 0 : m->outcome.txid,
                       "no such database");
        return;
    }
    rc = db_token_outcome(db, m->outcome.txid, m->outcome.commit_id);
    session_result(s, m->request, rc, rc == FLO_UNKNOWN && is_never_known(s, db, m->outcome.txid) ? 0 : m->outcome.txid,
                   rc == FLO_NOTFOUND && dbs_all_deny(db->node, m->outcome.txid, m->outcome.commit_id)
                       ? WIRE_ORIGIN_CHECKED : "");
}

