/* See db_status.h. */
#include "daemon/clients/db_status.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "core/error.h"
#include "daemon/base/node.h"
#include "daemon/db/db.h"
#include "daemon/db/db_copies.h"
#include "daemon/db/db_damage.h"
#include "daemon/db/parcel_replicate.h"
#include "daemon/leader/client_links.h"
#include "daemon/writers/lease.h"

#define SICK_MAX 100
#define BUSIEST 20

/* ---- One database -------------------------------------------------------------------------- */

static void fill_name(const struct node *n, const char *name, struct db_status *d)
{
    snprintf(d->name, sizeof d->name, "%s", catalog_label(n->catalog, name));
    snprintf(d->file, sizeof d->file, "%s%s", db_label(name), db_ending(name));
}

static void fill_scrub(const struct scrub_db *s, struct db_status *d)
{
    d->scrub_last_ms = s->last_ms;
    d->scrub_round_pages = s->round_pages;
    d->scrub_pages = s->pages;
    d->corrupt_pages = s->corrupt;
}

static void fill_awake(const struct db *db, struct db_status *d)
{
    d->position = db->applied;
    d->page_size = db->page_size;
    d->n_pages = db->n_pages;
    d->wal_frames = db->wal_frames;
    d->health = db_health(db);
    d->state = db_state_name(db);
    d->is_unchecked = db_is_unchecked(db);
    d->is_unopenable = db->is_unopenable;
    d->lock_waiters = db->lockq.n_waiters + lease_waiters(db);
    if (db->lockq.holder != 0) {
        d->lock_holder = client_links_member(db->node->client_links, db->lockq.holder_node);
        d->lock_held_ms = uv_now(db->node->loop) - db->lockq.holder_since;
    }
    d->lock_pid = lease_writer_pid(db);
    (void)replication_progress(db->node, db->name, &d->large);
    d->queued_bytes = db->pending_bytes;
    d->adopting = db->seed != NULL || db->unfinished != NULL;
    fill_scrub(&db->scrub, d);
    if (db_loss(db) != DB_NOT_LOST) {
        d->loss = db_loss(db) == DB_LOST ? DB_LOST_ADVICE : DB_MISSING_ADVICE;
    }
    if (db_damage(db) != DB_NOT_DAMAGED) {
        d->state = "damaged";
        d->health = DB_DESYNCED;
        d->loss = db_damage_advice(db);
    } else if (db->state == DB_IS_SUSPECT && db->copies[0] != '\0') {
        db_copies_look(db, &d->copies);
        d->modified_ms = db->modified_ms;
        d->lacks = db_lacks(db);
    }
    d->held_pid = lease_held_pid(db, &d->held_ms);
    d->stuck_pid = db->node->disk_hangs ? 0 : lease_stuck_pid(db); /* it waits for the disk too */
    if (d->stuck_pid != 0) {
        d->state = "stuck";
    }
}

void db_status_of(const struct node *n, const struct db_row *row, struct db_status *d)
{
    *d = (struct db_status){0};
    fill_name(n, row->name, d);
    if (row->db != NULL) {
        fill_awake(row->db, d);
        return;
    }
    d->is_closed = true;
    d->is_unchecked = row->files != ROW_GOOD;
    d->position = row->fsm;
    d->page_size = row->page_size;
    d->n_pages = row->n_pages;
    d->health = d->is_unchecked ? DB_UNKNOWN : DB_HEALTHY;
    d->state = d->is_unchecked ? "unchecked" : "good";
    fill_scrub(&row->scrub, d);
}

/* ---- All of them --------------------------------------------------------------------------- */

static bool is_sick(const struct db *db)
{
    uint64_t ms;

    return (db_health(db) > DB_LAGGING && !db_is_unchecked(db) && db->state != DB_IS_CLOSED) ||
           db->disk_full || db->scrub.unrepaired || lease_stuck_pid(db) != 0 ||
           lease_held_pid(db, &ms) != 0;
}

bool db_status_is_sick(const struct db_row *row)
{
    return row->db != NULL ? is_sick(row->db) : row->files == ROW_BEHIND;
}

/* One that is waited for, or has a long transaction, is busy without a commit. */
static uint64_t busyness(const struct db *db)
{
    return db->heat + db->lockq.n_waiters + lease_waiters(db) + (db->owner == DB_FOR_WRITER);
}

/* Keeps the BUSIEST in order, the busiest first. */
static void rank(const struct db *db, const struct db *best[BUSIEST + 1], unsigned *n)
{
    unsigned at = *n;

    for (; at > 0 && busyness(best[at - 1]) < busyness(db); at--) {
        best[at] = best[at - 1];
    }
    best[at] = db;
    *n += *n < BUSIEST;
}

int db_status_summarise(const struct node *n, struct node_status *s)
{
    const struct catalog *c = n->catalog;
    bool all = c->rows.n <= CATALOG_LISTED;
    const struct db *best[BUSIEST + 1];
    unsigned n_best = 0;

    s->databases = calloc(all ? c->rows.n + 1 : SICK_MAX + BUSIEST, sizeof *s->databases);
    if (s->databases == NULL) {
        return FLO_NOMEM;
    }
    s->summary = (struct db_summary){.total = c->rows.n,
                                     .open = c->rows.n - c->n_asleep,
                                     .unchecked = c->n_files[ROW_UNCHECKED],
                                     .behind = c->n_files[ROW_BEHIND],
                                     .unguarded = c->n_unguarded,
                                     .bytes = c->asleep_bytes};
    for (const struct db *db = n->dbs; db != NULL; db = db->next) {
        if (db->row == NULL) {
            continue;
        }
        s->summary.opening += db->was_in_use && db_is_unchecked(db);
        s->summary.bytes += (uint64_t)db->n_pages * db->page_size;
        if (is_sick(db) && s->summary.sick++ < SICK_MAX && !all) {
            db_status_of(n, db->row, &s->databases[s->n_databases++]);
        } else if (!all && db->is_used) {
            rank(db, best, &n_best);
        }
    }
    for (size_t i = 0; i < (all ? c->rows.n : n_best); i++) {
        db_status_of(n, all ? catalog_at(c, i) : best[i]->row, &s->databases[s->n_databases++]);
    }
    return FLO_OK;
}

/* ---- Another member's ---------------------------------------------------------------------- */

static void add(const struct node *n, const char *name, const struct peer_db *from,
                struct member_status *m)
{
    struct db_status *d = &m->databases[m->n_databases++];

    fill_name(n, name, d);
    d->position = from->position;
    d->health = from->health;
    d->state = db_health_name(d->health);
}

int db_status_of_peer(const struct node *n, const struct peer *p, const struct node_status *s,
                      struct member_status *m)
{
    size_t most = p->leaves_out ? SICK_MAX : p->n_dbs;

    m->databases = calloc(most + s->n_databases + 1, sizeof *m->databases);
    if (m->databases == NULL) {
        return FLO_NOMEM;
    }
    for (unsigned i = 0; i < p->n_dbs && m->n_databases < most; i++) {
        if (!p->leaves_out || p->dbs[i].health > DB_LAGGING) {
            add(n, p->dbs[i].name, &p->dbs[i], m);
        }
    }
    for (unsigned i = 0; p->leaves_out && i < s->n_databases; i++) {
        struct db_row *row = catalog_resolve(n->catalog, s->databases[i].name);
        struct peer_db d;

        db_update_row(row);
        if (db_on_peer(p, row->name, row->fsm, row->fsm_since, true, &d) && d.health <= DB_LAGGING) {
            add(n, row->name, &d, m);
        }
    }
    return FLO_OK;
}
