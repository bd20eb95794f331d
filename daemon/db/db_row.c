/* A database's struct db comes and goes, and its row stays; see catalog.h. */
#include <assert.h>
#include <fnmatch.h>
#include <stdio.h>
#include <stdlib.h>

#include "lib/directory/db_place.h"
#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/base/node.h"
#include "daemon/db/db_impl.h"

static void attach(struct db *db, struct db_row *row)
{
    struct catalog *c = db->node->catalog;

    catalog_uncount(c, row);
    db->created = row->created;
    db->created_term = row->created_term;
    db->created_exact = row->created_exact;
    db->applied = db->fsm = row->fsm;
    db->pending.txid = row->fsm.txid;
    db->fsm_since = row->fsm_since;
    db->n_pages = db->fsm_pages = row->n_pages;
    db->page_size = row->page_size;
    db->scrub = row->scrub;
    db->outcomes = row->outcomes;
    db->sleep.guard = row->guard;
    row->outcomes = (struct outcomes){0};
    row->guard = (struct replica_guard){0};
    db->row = row;
    row->db = db;
    catalog_count(c, row);
}

void db_update_row(struct db_row *row)
{
    const struct db *db = row->db;

    if (db != NULL) {
        row->fsm = db->fsm;
        row->fsm_since = db->fsm_since;
        row->n_pages = db->fsm_pages;
        row->page_size = db->page_size;
    }
}

void db_become_row(struct db *db)
{
    struct catalog *c = db->node->catalog;
    struct db_row *row = db->row;

    assert(db->replica.impl == NULL && position_equal(db->applied, db->fsm));
    catalog_uncount(c, row);
    db_update_row(row);
    outcomes_shrink(&db->outcomes, catalog_outcomes(c));
    row->scrub = db->scrub;
    row->outcomes = db->outcomes;
    row->guard = db->sleep.guard;
    db->outcomes = (struct outcomes){0};
    db->sleep.guard = (struct replica_guard){0};
    row->db = NULL;
    db->row = NULL;
    catalog_count(c, row);
    removal_enter(&db->removal, REMOVAL_OVER); /* nobody finds this struct any more */
    db_close(db);
}

/* ---- Waking -------------------------------------------------------------------------------- */

/* The log cannot go on without it. */
static struct db *new_for(struct node *n, struct db_row *row)
{
    struct db *db;

    if (db_new(n, row->name, &db) != FLO_OK) {
        log_error("out_of_memory", "db=%s hint=%s", log_db(row->name),
                  log_quote("the node is stopping; give it more memory, or more threads"));
        abort();
    }
    attach(db, row);
    db->sleep.is_routine = db->sleep.has_slept = true;
    db->sleep.was_in_use = !n->replayed;
    return db;
}

struct db *db_wake_row(struct node *n, struct db_row *row)
{
    if (row->db == NULL) {
        db_open(new_for(n, row));
    }
    return row->db;
}

struct db *db_find(struct node *n, const char *name)
{
    struct db_row *row = catalog_find(n->catalog, name);
    struct db *db;

    if (row == NULL || (row->db == NULL && n->closing)) {
        return NULL;
    }
    db = row->db != NULL ? row->db : new_for(n, row);
    db_touch(db);
    db->sleep.is_awaited = true;
    if (db_is_waking(db) && !db->sleep.has_room) {
        db_open(db);
    }
    return db;
}

void db_drop_row(struct node *n, struct db_row *row)
{
    db_drop(row->db != NULL ? row->db : new_for(n, row));
}

/* ---- New ones ------------------------------------------------------------------------------ */

struct db_row *db_add_row(struct node *n, const char *name, struct life life)
{
    struct db_row *row = catalog_add(n->catalog, name, n->replayed ? ROW_GOOD : ROW_UNCHECKED);

    if (row != NULL) {
        row->created = row->fsm_since = life.index;
        row->created_exact = life.term != LIFE_AT_LATEST;
        row->created_term = row->created_exact ? life.term : 0;
        scrub_db_init(&row->scrub, n, name);
    }
    return row;
}

int db_create_at(struct node *n, const char *name, struct life life, struct db **out)
{
    struct db_row *row;

    if (catalog_find(n->catalog, name) != NULL) {
        return FLO_EXISTS;
    }
    row = db_add_row(n, name, life);
    if (row == NULL) {
        return FLO_NOMEM;
    }
    *out = new_for(n, row);
    (*out)->sleep.has_slept = false;
    (*out)->sleep.is_routine = n->replayed || n->catalog->rows.n > CATALOG_FEW;
    db_touch(*out);
    db_open(*out);
    return FLO_OK;
}

int db_cluster_takes(const struct node *n, const char *name, unsigned more, const char **why)
{
    size_t count = n->catalog->rows.n + more, most = n->settings.max_databases;

    if (count >= CATALOG_MAX || (most != 0 && count >= most)) {
        *why = count >= CATALOG_MAX ? "a cluster can have at most 400,000 databases"
                                    : "max-databases is reached";
        return FLO_TOOBIG;
    }
    /* These names stay valid, since a cluster may have them. */
    if (!db_name_is_plain(name) && fnmatch("flotillad.@(conf|log|pid)?(.new)?(/*)", db_label(name), FNM_EXTMATCH) == 0) {
        *why = "that name is reserved for the daemon's settings, log or pid file";
        return FLO_INVALID;
    }
    *why = "its path conflicts with another database's: the same name would be "
           "both a file and a folder";
    return catalog_is_in_the_way(n->catalog, name) ? FLO_INVALID : FLO_OK;
}

int db_may_create(const struct node *n, const char *name, const char **why)
{
    if (db_cluster_takes(n, name, 0, why) == FLO_INVALID) { /* only the leader's max-databases counts */
        return FLO_INVALID;
    }
    if (n->shortage == SHORTAGE_INODES || n->shortage == SHORTAGE_ACCESS) {
        *why = n->shortage == SHORTAGE_INODES ? "this node's disk is out of inodes: see 'flotilla status'"
                                              : "this node's directory is not writable: see 'flotilla status'";
        return FLO_FULL;
    }
    *why = db_place_obstacle(n->settings.dir, name);
    return *why != NULL ? FLO_INVALID : FLO_OK;
}

const char *db_why_not_created(int rc)
{
    return rc == FLO_TOOBIG    ? "max-databases is reached"
           : rc == FLO_VERSION ? "the leader runs the previous release, and has not heard from every member"
           : rc == FLO_INVALID ? "another database's file or folder is in the way"
                               : "";
}
