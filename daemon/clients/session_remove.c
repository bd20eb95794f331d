/* Orders that remove a database: flotilla_drop(), and the two steps by which a program under
 * `flotilla run` deletes one (cli/run/agent.h). For these, the client holds the write lock:
 *
 *   keep     the database is built from the history, which proves that it can be restored. If that
 *            fails, its worker makes a kept copy
 *   remove   it is dropped, unless somebody has written since the client got the lock */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/clients/session_impl.h"
#include "daemon/db/db.h"
#include "daemon/db/files/drop.h"
#include "daemon/history/moments.h"

/* False: the order was refused. */
static bool begin_order(struct session *s, const struct wire_msg *m)
{
    if (s->drop != NULL || s->moment != NULL || s->job_running) {
        session_result(s, m->request, FLO_BUSY, 0, "one request at a time");
        return false;
    }
    s->order_request = m->request;
    return true;
}

/* NULL: the order was refused. */
static struct db *locked_database(struct session *s, uint64_t *grant)
{
    struct db *db = turn_locked_alone(&s->turn, grant);

    if (db == NULL || db->state != DB_IS_GOOD) {
        session_result(s, s->order_request, FLO_LOST, 0, "");
        return NULL;
    }
    return db;
}

/* ---- Dropping ------------------------------------------------------------------------------ */

static void dropped(void *data, int rc, const char *text)
{
    struct session *s = data;

    s->drop = NULL;
    session_result(s, s->order_request, rc, 0, text);
}

static bool begin_drop(struct session *s, const char *name)
{
    s->drop = drop_begin(s->owner->node, name, s, dropped);
    if (s->drop == NULL) {
        session_result(s, s->order_request, FLO_NOMEM, 0, "");
    }
    return s->drop != NULL;
}

void session_drop(struct session *s, const struct wire_msg *m)
{
    const struct catalog *c = s->owner->node->catalog;
    char name[DB_NAME_MAX + 1];
    wire_str why;

    if (catalog_is_shadowed(c, catalog_meant(c, m->admin.arg, name), m->admin.arg, why, sizeof why)) {
        session_result(s, m->request, FLO_NOTFOUND, 0, why);
    } else if (begin_order(s, m)) {
        (void)begin_drop(s, name);
    }
}

void session_remove(struct session *s, const struct wire_msg *m)
{
    uint64_t grant = 0;
    const struct db *db = begin_order(s, m) ? locked_database(s, &grant) : NULL;

    if (db != NULL && begin_drop(s, db->name)) {
        drop_use_lock(s->drop, grant, db->applied);
        log_info("program_removes", "db=%s txid=%" PRIu64 " hint=%s", log_db(db->name),
                 db->applied.txid,
                 log_quote("a program under flotilla run deletes, renames or truncates its file"));
    }
}

/* ---- Keeping ------------------------------------------------------------------------------- */

struct keep_job
{
    struct job job;
    struct session *s;
    char name[DB_NAME_MAX + 1];
    wire_str text; /* the copy's name, or why there is none */
    int rc;
};

static void keep_run(struct job *job)
{
    struct keep_job *j = (struct keep_job *)job;

    j->rc = replica_keep_at_top(j->s->owner->node->settings.dir, j->name, j->text, sizeof j->text);
}

static void keep_done(struct job *job)
{
    struct keep_job *j = (struct keep_job *)job;
    struct session *s = j->s;

    if (j->rc == FLO_OK) {
        log_warn("database_kept", "db=%s file=%s hint=%s", log_db(j->name), log_quote(j->text),
                 log_quote("a program is deleting or replacing this database, which is not in the "
                           "history, so this copy is kept"));
    } else {
        snprintf(j->text, sizeof j->text, "this node's history does not have it, and no copy can be "
                 "kept (%s); 'flotilla drop' removes it without a copy", flo_strerror(j->rc));
    }
    s->job_running = false;
    if (s->gone) {
        session_maybe_free(s);
    } else {
        session_result(s, s->order_request, j->rc, 0, j->text);
    }
    free(j);
}

static void keep_copy(struct session *s, struct db *db)
{
    struct keep_job *j = malloc(sizeof *j);

    if (j == NULL) {
        session_result(s, s->order_request, FLO_NOMEM, 0, "");
        return;
    }
    *j = (struct keep_job){.job = {.run = keep_run, .done = keep_done}, .s = s};
    memcpy(j->name, db->name, sizeof j->name);
    s->job_running = true;
    worker_post(&db->worker, &j->job);
}

static void history_answered(void *data)
{
    struct session *s = data;
    struct moment_request *r = s->moment;
    uint64_t grant;
    struct db *db = locked_database(s, &grant);

    s->moment = NULL;
    if (db != NULL) {
        if (r->rc == FLO_SHUTDOWN ||
            (r->rc == FLO_OK && position_equal(r->moment.position, db->applied))) {
            session_result(s, s->order_request, r->rc, 0, "");
        } else {
            keep_copy(s, db);
        }
    }
    moment_end(r);
}

void session_keep(struct session *s, const struct wire_msg *m)
{
    uint64_t grant;
    struct db *db = begin_order(s, m) ? locked_database(s, &grant) : NULL;
    const char *why;
    char txid[24];
    int rc;

    if (db == NULL) {
        return;
    }
    if (db->applied.txid == 0) {
        session_result(s, m->request, FLO_OK, 0, "");
        return;
    }
    snprintf(txid, sizeof txid, "%" PRIu64, db->applied.txid);
    rc = moment_begin(s->owner->node,
                      &(struct moment_query){.db = db->name, .at = txid, .typed = ""},
                      history_answered, s, &s->moment, &why);
    if (rc == FLO_NOTFOUND) {
        keep_copy(s, db);
    } else if (rc != FLO_OK) {
        session_result(s, m->request, FLO_STALE, 0, why); /* the client asks again */
    }
}
