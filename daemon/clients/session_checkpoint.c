/* CHECKPOINT: a client waits until the WAL is in the database file (ext/checkpoint.c).
 *
 * The request is the session's `op`. It waits until the replica allows a checkpoint, and then runs
 * one of its own, which therefore has all that the client has seen.
 *
 * An application's reader that is in the way is reported at once, as SQLite does. The daemon's own
 * readers are waited for, because the application cannot know of them. But a slow backup must not
 * delay every close, so all clients together wait for them only once. */
#include <stdio.h>
#include <stdlib.h>

#include "lib/base/error.h"
#include "daemon/clients/session_impl.h"
#include "daemon/db/db.h"
#include "daemon/db/upkeep.h"

#define POLL_MS 2
#define OWN_READERS_MS 2000

struct checkpoint_job
{
    struct job job;
    struct session *s;
    struct db *db;
    uint32_t settled; /* frames */
    bool syncs;
    bool is_complete;
    bool is_hindered; /* perhaps by the daemon itself */
    int rc;
};

static void answer(struct session *s, int rc, const char *text)
{
    uv_timer_stop(&s->timer);
    s->op = OP_NONE;
    session_result(s, s->op_request, rc, 0, text);
}

static void checkpoint_run(struct job *job)
{
    struct checkpoint_job *j = (struct checkpoint_job *)job;
    struct replica *r = &j->db->replica;

    j->rc = j->syncs ? replica_checkpoint(r, &j->is_complete)
                     : replica_copy_wal(r, j->settled, &j->is_complete);
    if (j->rc == FLO_OK && !j->is_complete) {
        j->rc = replica_lost(r);
        j->is_hindered = j->is_hindered || replica_is_touched(r);
    }
}

static bool is_worth_retrying(const struct checkpoint_job *j)
{
    struct db *db = j->db;

    if (j->rc != FLO_OK || j->is_complete || (!j->is_hindered && db->use.n_readers == 0)) {
        db->checkpoint.hindered_since = 0;
        return false;
    }
    if (db->checkpoint.hindered_since == 0) {
        db->checkpoint.hindered_since = session_now(j->s);
    }
    return session_now(j->s) - db->checkpoint.hindered_since < OWN_READERS_MS;
}

static void checkpoint_end(struct checkpoint_job *job)
{
    struct checkpoint_job j = *job;
    struct session *s = j.s;

    free(job);
    db_read_end(j.db, DB_READER_CHECKPOINT);
    s->job_running = false;
    if (s->gone) {
        session_maybe_free(s);
    } else if (is_worth_retrying(&j)) {
        /* at the next poll */
    } else if (j.rc == FLO_OK && !j.is_complete) {
        answer(s, FLO_BUSY, "a reader or a backup still needs the old pages");
    } else {
        answer(s, j.rc, "");
    }
}

static void checkpoint_done(struct job *job)
{
    struct checkpoint_job *j = (struct checkpoint_job *)job;
    struct db *db = j->db;
    int rc = j->rc;

    checkpoint_end(j);
    upkeep_after_client(db, rc);
}

/* The background thread leaves the replica's worker free for commits, but may be busy with another
 * database. Beside other readers it is the only choice, as two syncs must not overlap.
 * A short copy takes less time than waking a thread. */
static void post(struct session *s, struct db *db)
{
    struct checkpoint_job *j = malloc(sizeof *j);
    struct worker *background = &db->node->background;

    if (j == NULL) {
        answer(s, FLO_NOMEM, "");
        return;
    }
    *j = (struct checkpoint_job){.job = {.run = checkpoint_run, .done = checkpoint_done},
                                 .s = s,
                                 .db = db,
                                 .settled = db->wal_frames,
                                 .syncs = s->checkpoint == WIRE_CHECKPOINT_FULL,
                                 .is_hindered = db->use.n_readers > 0};
    s->job_running = true;
    db_read_begin(db, DB_READER_CHECKPOINT);
    if (!j->is_hindered && !j->syncs && db_is_idle(db) && worker_idle(&db->worker) &&
        replica_copy_is_short(&db->replica)) {
        checkpoint_run(&j->job);
        checkpoint_end(j);
        return;
    }
    worker_post(j->is_hindered || worker_idle(background) ? background : &db->worker, &j->job);
}

/* The first transaction makes the files anew. After TRUNCATE, the worker is emptying the WAL. */
static bool may_begin(const struct session *s, struct db *db)
{
    bool needs_worker = db->applied.txid == 0 || s->checkpoint == WIRE_CHECKPOINT_FULL;

    return db_may_read(db, DB_READER_CHECKPOINT) && (!needs_worker || worker_idle(&db->worker));
}

void session_checkpoint_check(struct session *s)
{
    struct node *n = s->owner->node;
    struct db *db;

    if (s->job_running) {
        return;
    }
    db = n->closing ? NULL : db_find(n, s->op_db);
    if (n->closing || (db != NULL && db->rest.is_due)) {
        answer(s, FLO_SHUTDOWN, "this node is draining");
    } else if (db == NULL) {
        answer(s, session_no_db(s), "");
    } else if (db->state == DB_IS_DESYNCED || db->state == DB_IS_RESYNCING || db->files.displaced) {
        answer(s, FLO_DESYNCED, "this node's copy is being repaired");
    } else if (!may_begin(s, db)) {
        if (db->state != DB_IS_GOOD && session_now(s) >= s->op_deadline) {
            answer(s, FLO_TIMEOUT, "this node has not opened the database yet");
        }
    } else if (db->applied.txid == 0) {
        answer(s, FLO_OK, "");
    } else {
        post(s, db);
    }
}

static void poll_cb(uv_timer_t *timer)
{
    session_op_check(timer->data);
}

void session_checkpoint(struct session *s, const struct wire_msg *m)
{
    if (s->op != OP_NONE || s->job_running) {
        session_result(s, m->request, FLO_BUSY, 0, "one request at a time");
        return;
    }
    if (!db_name_valid(m->checkpoint.db) || m->checkpoint.kind > WIRE_CHECKPOINT_TO_READ) {
        session_result(s, m->request, FLO_INVALID, 0, "");
        return;
    }
    s->op = OP_CHECKPOINT;
    s->op_request = m->request;
    s->op_deadline = session_now(s) + m->checkpoint.timeout_ms;
    s->alive_at = session_now(s);
    s->checkpoint = m->checkpoint.kind;
    snprintf(s->op_db, sizeof s->op_db, "%.*s", DB_NAME_MAX, m->checkpoint.db);
    uv_timer_start(&s->timer, poll_cb, POLL_MS, POLL_MS);
    if (s->checkpoint == WIRE_CHECKPOINT_TO_READ || (s->checkpoint == WIRE_CHECKPOINT_FULL && turn_is_busy(&s->turn))) {
        struct db *db = db_find(s->owner->node, s->op_db);

        if (db != NULL) {
            db->node->hooks->db_send_back(db);
        }
    }
    session_op_check(s);
}
