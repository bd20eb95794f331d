/* The order by which `flotilla restore` learns whether a transaction can replace a database
 * (WIRE_VERB_CHECK in lib/wire/wire.h). Each request compares the replica's next pages with their hashes.
 * What it finds is repaired like any corrupt page. A reader has one page checked so (WIRE_VERB_PAGE). */
#include <stdlib.h>

#include "lib/base/error.h"
#include "daemon/clients/session_impl.h"
#include "daemon/db/db.h"
#include "daemon/db/repair/db_damage.h"
#include "daemon/db/repair/resync.h"

#define SLICE_NS 20000000 /* commits wait for the same worker */

struct check_job
{
    struct job job;
    struct session *s;
    struct db *db; /* stays: this is a reader */
    uint64_t request;
    uint32_t n_checked, last;
    bool in_wal;
    int rc; /* the answer, or FLO_CORRUPT for the page after n_checked */
};

static int check_slice(struct check_job *j)
{
    struct replica *r = &j->db->replica;
    uint64_t until = uv_hrtime() + SLICE_NS;

    if (r->impl == NULL) {
        return FLO_BUSY; /* the job before this one has closed the files */
    }
    while (j->n_checked < r->n_pages && j->n_checked < j->last) {
        int rc = replica_check_page(r, j->n_checked + 1, &j->in_wal);

        /* A client that has the fence may be truncating the WAL. */
        if (rc == FLO_CORRUPT || (rc == FLO_IO && r->has_fence)) {
            return FLO_CORRUPT;
        }
        if (rc != FLO_OK && rc != FLO_INVALID) { /* the page of the lock bytes has no content */
            return FLO_BUSY;
        }
        j->n_checked++;
        if (uv_hrtime() >= until) {
            return FLO_STALE;
        }
    }
    return FLO_OK;
}

static void check_run(struct job *job)
{
    struct check_job *j = (struct check_job *)job;

    j->rc = check_slice(j);
}

static void check_done(struct job *job)
{
    struct check_job *j = (struct check_job *)job;
    struct session *s = j->s;

    if (j->rc == FLO_CORRUPT && j->db->state == DB_IS_GOOD) {
        scrub_page_corrupt(j->db, j->n_checked + 1, j->in_wal);
    }
    db_read_end(j->db, DB_READER_VIEW);
    if (j->last == UINT32_MAX) {
        s->n_checked = j->rc == FLO_OK ? 0 : j->n_checked;
    }
    s->job_running = false;
    if (s->gone) {
        session_maybe_free(s);
    } else if (j->rc == FLO_CORRUPT || j->rc == FLO_BUSY) {
        session_result(s, j->request, FLO_BUSY, 0, "this node cannot read a page of its replica");
    } else {
        session_result(s, j->request, j->rc, 0, "");
    }
    free(j);
}

static void check_pages(struct session *s, struct db *db, uint64_t request, uint32_t first, uint32_t last)
{
    struct check_job *j = malloc(sizeof *j);

    if (j == NULL) {
        session_result(s, request, FLO_NOMEM, 0, "");
        return;
    }
    *j = (struct check_job){.job = {.run = check_run, .done = check_done},
                            .s = s,
                            .db = db,
                            .request = request,
                            .n_checked = first - 1,
                            .last = last};
    s->job_running = true;
    db_read_begin(db, DB_READER_VIEW);
    worker_post(&db->worker, &j->job);
}

/* True if the replica will soon be either good or beyond repair. */
static bool is_worth_waiting_for(const struct db *db)
{
    switch (db->state) {
        case DB_IS_OPENING:
            return db->fsm.txid > 0 && db->opening.error[0] == '\0';
        case DB_IS_SUSPECT:
            return db_has_met_corruption(db) || (db->fsm.txid > 0 && !db_awaits_choice(db));
        case DB_IS_DESYNCED:
        case DB_IS_RESYNCING:
            return db_loss(db) != DB_LOST;
        default:
            return db_has_met_corruption(db);
    }
}

void session_check(struct session *s, const struct wire_msg *m)
{
    struct db *db = db_find(s->owner->node, m->admin.arg);
    wire_str text;

    if (s->job_running) {
        session_result(s, m->request, FLO_BUSY, 0, "one request at a time");
    } else if (db_leaving(s->owner->node, m->admin.arg) != NULL) {
        session_result(s, m->request, FLO_BUSY, 0,
                       "it was dropped, and this node has not removed its files yet: see its log");
    } else if (db == NULL) {
        session_result(s, m->request, FLO_NOTFOUND, 0, "");
    } else if (db_is_beyond_repair(db)) {
        session_result(s, m->request, FLO_CORRUPT, 0, "no node has an intact copy: see 'flotilla status'");
    } else if (is_worth_waiting_for(db)) {
        resync_hurry(db);
        session_result(s, m->request, FLO_BUSY, 0, db_why_busy(db, text));
    } else if (db->state != DB_IS_GOOD) {
        session_result(s, m->request, FLO_DESYNCED, 0, db_why_busy(db, text));
    } else {
        check_pages(s, db, m->request, s->n_checked + 1, UINT32_MAX);
    }
}

/* A repair covers all pages, so one finding is enough. */
void session_check_page(struct session *s, const struct wire_msg *m)
{
    char *name;
    unsigned long pgno = strtoul(m->admin.arg, &name, 10);
    struct db *db = NULL;

    if (pgno > 0 && pgno <= REPLICA_PAGES_MAX && *name++ == ' ' && db_name_valid(name) &&
        session_role(s, name) >= ROLE_READ) {
        db = db_find(s->owner->node, name);
    }
    if (db == NULL) {
        session_result(s, m->request, FLO_NOTFOUND, 0, "no such page in a database that this user may read");
    } else if (s->job_running || db->state == DB_IS_OPENING) {
        session_result(s, m->request, FLO_BUSY, 0, "");
    } else if (db->state != DB_IS_GOOD || db->scrub.found.page != 0) {
        session_result(s, m->request, FLO_OK, 0, "");
    } else {
        check_pages(s, db, m->request, (uint32_t)pgno, (uint32_t)pgno);
    }
}
