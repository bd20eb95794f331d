/* What the routes ask of a node that has no database and no program, and makes none. For tests that link
 * daemon/http against doubles of everything else; tests/cluster/test_many.py has the real thing. */
#ifndef FLOTILLA_TESTS_HTTP_DOUBLES_H
#define FLOTILLA_TESTS_HTTP_DOUBLES_H

#include <stdlib.h>

#include "daemon/clients/db_status.h"
#include "daemon/changes/consumers.h"
#include "daemon/config/config.h"
#include "daemon/db/db.h"
#include "daemon/db/files/new_files.h"
#include "daemon/history/history.h"
#include "daemon/http/http_routes.h"
#include "daemon/http/relay.h"
#include "daemon/sql/service.h"
#include "daemon/members/proposal.h"
#include "daemon/programs/programs.h"
#include "daemon/writers/lease.h"
#include "daemon/writers/top.h"

static struct catalog no_databases;
static struct config no_settings;
static struct top no_writers;

int config_check(const struct node *n, const char *key, const char *value, char why[SETTINGS_WHY_BYTES])
{
    (void)n, (void)key, (void)value;
    why[0] = '\0';
    return FLO_INVALID;
}

int config_order(struct node *n, const char *key, const char *value, char why[SETTINGS_WHY_BYTES])
{
    return config_check(n, key, value, why);
}

void db_status_of(const struct node *n, const struct db_row *row, struct db_status *d)
{
    (void)n;
    (void)row;
    (void)d;
    abort();
}

bool db_status_is_sick(const struct node *n, const struct db_row *row)
{
    (void)n;
    (void)row;
    abort();
}

bool lease_has_clients(const struct db *db)
{
    (void)db;
    abort();
}

void top_visit(struct db *, void (*)(void *, const struct db *, const struct hold *), void *)
{
    abort();
}

struct log_place db_last_entry(const struct node *, const struct db_row *)
{
    abort();
}

bool db_log_has(const struct node *, struct log_place)
{
    abort();
}

void db_update_row(struct db_row *row)
{
    (void)row;
    abort();
}

int new_files_explain(struct new_files *a, const char *name, char *text, size_t n)
{
    (void)a;
    (void)name;
    text[n - 1] = '\0';
    return FLO_NOTFOUND;
}

int db_may_create(const struct node *n, const char *name, const char **why)
{
    (void)n;
    if (!db_name_valid(name)) {
        abort();
    }
    *why = "max-databases is reached";
    return FLO_TOOBIG;
}

const char *db_why_not_created(int rc)
{
    return flo_strerror(rc);
}

void proposal_start(struct proposal *p, unsigned timeout_ms)
{
    (void)p;
    (void)timeout_ms;
    abort();
}

void proposal_cancel(struct proposal *p)
{
    (void)p;
    abort();
}

int moment_begin(struct node *n, const struct moment_query *q, void (*done)(void *data), void *data,
                 struct moment_request **out, const char **why)
{
    (void)n;
    (void)done;
    (void)data;
    (void)out;
    if ((q->db[0] != '\0' && !db_name_valid(q->db)) || q->n_changes > REWIND_CHANGES_MAX) {
        abort();
    }
    *why = "this node keeps no history";
    return FLO_NOTFOUND;
}

void consumer_open(struct consumer *c, struct node *n)
{
    if (!db_name_valid(c->query.db)) {
        abort();
    }
    c->node = n;
}

int consumer_read(struct consumer *c, struct buf *out, size_t enough)
{
    (void)out;
    (void)enough;
    return fail_with(c->why, FLO_UNKNOWN, "this node keeps no history");
}

uint64_t history_txid(const struct db_row *)
{
    abort(); /* no consumer is ever admitted */
}

const struct unknown_tables *consumer_unknown_tables(const struct consumer *c)
{
    (void)c;
    return NULL;
}

void consumer_close(struct consumer *c)
{
    c->node = NULL;
}

bool relay_submit(struct http_request *req, uint32_t node)
{
    if (node == 0 || sql_baton_node(req->kv->request.baton) != node) {
        abort();
    }
    sql_job_refuse(req->kv, 400, "stream_expired", "there is no other node");
    return false;
}

void moment_end(struct moment_request *r)
{
    (void)r;
    abort();
}

void moments_log_damage(const char *db, const char *why)
{
    (void)db;
    (void)why;
    abort();
}

void history_distrust(struct history *h, const char *db, uint32_t serial)
{
    (void)h;
    (void)db;
    (void)serial;
    abort();
}

bool moments_post(struct node *n, struct job *job)
{
    (void)n;
    (void)job;
    abort();
}

uint64_t purge_find(const struct node *n, const char *db, struct purge_point *out)
{
    (void)n, (void)db;
    *out = (struct purge_point){};
    return 0;
}

int purge_order(struct node *n, const char *db, const uint64_t *txid, uint64_t after)
{
    (void)n, (void)txid, (void)after;
    if (!db_name_valid(db)) {
        abort();
    }
    return FLO_NOTLEADER;
}

const char *purge_next_former(const struct node *, const char *, size_t *)
{
    return nullptr;
}

enum purge_state purge_report(const struct node *n, const char *db, uint32_t id, const char **text)
{
    (void)n, (void)db, (void)id;
    *text = "";
    return PURGE_WAITING;
}

int programs_status(const struct node *n, struct node_status *s)
{
    (void)n;
    s->n_programs = 0;
    return FLO_OK;
}

bool programs_runs_here(const struct node *n, const char *name)
{
    (void)n;
    if (!program_name_valid(name)) {
        abort();
    }
    return false;
}

int programs_forget(struct node *n, const char *name, wire_str why)
{
    why[0] = '\0';
    return programs_runs_here(n, name) ? FLO_INVALID : FLO_NOTFOUND;
}

int programs_set_stopped(struct node *n, const char *name, bool is_stopped, wire_str why)
{
    (void)is_stopped;
    return programs_forget(n, name, why);
}

int programs_move(struct node *n, const char *name, uint32_t *to, wire_str why)
{
    *to = 0;
    return programs_forget(n, name, why);
}

#endif
