/* The key-value API's table, and its requests; see kv_table.h. After most errors the connection is
 * closed, so the next request makes the table again if somebody has dropped it. */
#include "workers/kv/kv_table.h"

#include <string.h>

#include "lib/base/error.h"

static const char schema[] =
#include "workers/kv/kv_schema.h" /* from sql/kv.sql */
    ;

/* The trigger is the last thing that sql/kv.sql makes. */
static int make_table(struct sql_slot *k)
{
    int64_t one;
    bool there;
    int rc = sql_ask_int(k, "SELECT 1 FROM sqlite_master WHERE type = 'trigger' AND name = ?1",
                         "kv_seq", &one, &there);

    if (rc != SQLITE_OK || there) {
        return rc;
    }
    rc = sql_exec(k, "BEGIN IMMEDIATE");
    if (rc == SQLITE_OK) {
        rc = sql_extended(k, sqlite3_exec(k->db, schema, NULL, NULL, NULL));
    }
    return rc == SQLITE_OK ? sql_exec(k, "COMMIT") : rc;
}

static int try_open(struct sql_slot *k, int64_t deadline)
{
    sqlite3 *db = NULL;
    int rc = sqlite3_open_v2(k->path, &db,
                             SQLITE_OPEN_READWRITE | SQLITE_OPEN_CREATE | SQLITE_OPEN_NOMUTEX, NULL);

    sql_set_db(k, db);
    if (rc == SQLITE_OK) {
        sqlite3_busy_timeout(db, sql_left_ms(deadline));
        sqlite3_db_config(db, SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1, NULL); /* as in workers/sql/guard.c */
        sql_set_level(k, READ_LOCAL); /* a worker must start without a majority */
        sql_set_pipeline(k, false);
        rc = sql_extend(k);
    }
    if (rc == SQLITE_OK) {
        rc = make_table(k);
    }
    if (sql_note_error(k, rc) != SQLITE_OK) {
        sql_disconnect(k);
    }
    return rc;
}

int kv_table_open(struct sql_slot *k, int64_t deadline)
{
    int has_moved = 0;

    if (k->db != NULL &&
        sqlite3_file_control(k->db, "main", SQLITE_FCNTL_HAS_MOVED, &has_moved) == SQLITE_OK && has_moved) {
        sql_disconnect(k); /* a restore has replaced a damaged database */
    }
    while (k->db == NULL && !atomic_load(k->stopping)) {
        int rc = try_open(k, deadline);

        if (rc == SQLITE_OK) {
            break;
        }
        /* Without a majority a database cannot be created: CANTOPEN. Whether the table was made
         * after all is seen at the next attempt. */
        if (!sql_passes(rc) && rc != SQLITE_CANTOPEN && rc != FLOTILLA_SQLITE_UNKNOWN) {
            return FLO_IO;
        }
        if (uptime_ms() >= deadline) {
            return FLO_BUSY;
        }
        sleep_ms(SQL_RETRY_MS);
    }
    return k->db != NULL ? FLO_OK : FLO_BUSY;
}

struct table_request
{
    struct kv_body body;
    struct sql_answer *a;
};

static int read_entries(struct sql_slot *k, const struct sql_request *r, struct sql_answer *a)
{
    bool must_be_final = r->may_write && r->level == READ_LINEARIZABLE;
    int rc;

    sql_set_level(k, r->level);
    rc = kv_read(k, r, a);
    return rc == SQLITE_OK && a->status == 404 && must_be_final ? sql_move_to(k, SQL_WRITE) : rc;
}

static int attempt(struct sql_slot *k, void *data)
{
    struct table_request *t = data;
    const struct sql_request *r = k->run.r;
    int rc = kv_table_open(k, k->run.deadline);

    *t->a = (struct sql_answer){.slot = t->a->slot};
    if (rc != FLO_OK) {
        return rc == FLO_BUSY ? SQLITE_BUSY : SQLITE_ERROR;
    }
    if (r->op > KV_GET) {
        return kv_write(k, r, &t->body, t->a);
    }
    return sql_class_of_slot(k->slot) == SQL_WRITE ? kv_confirm_missing(k, r, t->a) : read_entries(k, r, t->a);
}

void kv_table_run(struct sql_slot *k, struct sql_answer *a)
{
    const struct sql_request *r = k->run.r;
    struct table_request t = {.a = a};
    int rc = SQLITE_OK;

    k->run.may_share = !r->again; /* only committed rows show whether an earlier try succeeded */
    if ((r->op != KV_POST && r->op != KV_PUT) ||
        kv_body_parse(r->body, r->op == KV_POST, &t.body, a)) {
        rc = sql_attempts(k, attempt, &t, a);
        json_decref(t.body.json);
    }
    if (rc == FLOTILLA_SQLITE_UNKNOWN && r->op <= KV_GET) {
        sql_answer_error(a, 503, "busy", "", "no majority confirmed in time that there is no such entry: ask again");
    } else if (rc == FLOTILLA_SQLITE_UNKNOWN || (rc != SQLITE_OK && r->again && r->op > KV_GET)) {
        sql_answer_error(a, 504, "unknown_outcome", "",
                         "no confirmation arrived in time, so this " KV_TEXT_UNKNOWN);
    } else if (rc == SQLITE_TOOBIG) {
        sql_answer_error(a, 413, "too_large", "body",
                         "the transaction is too large; nothing was written");
    }
    memcpy(a->id, r->id, sizeof a->id);
}
