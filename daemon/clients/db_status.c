/* See db_status.h. */
#include "daemon/clients/db_status.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "daemon/base/node.h"
#include "daemon/db/db.h"
#include "daemon/db/repair/db_copies.h"
#include "daemon/db/db_facts.h"
#include "daemon/db/parcels/parcel_replicate.h"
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
    d->unrepaired_page = s->found.page;
}

static uint32_t stuck_pid(const struct db *db)
{
    return db->node->disk_hangs ? 0 : lease_stuck_pid(db); /* it waits for the disk too */
}

static struct replica_verdict verdict_of(const struct db *db)
{
    struct replica_facts f = db_facts(db);
    uint64_t ms;

    f.is_held = stuck_pid(db) != 0 || lease_held_pid(db, &ms) != 0;
    return judge_replica(f);
}

static void fill_awake(const struct db *db, struct db_status *d)
{
    d->position = db->applied;
    d->page_size = db->page_size;
    d->n_pages = db->n_pages;
    d->wal_frames = db->wal_frames;
    d->verdict = verdict_of(db);
    d->is_unchecked = db_is_unchecked(db);
    d->has_open_error = db->state == DB_IS_OPENING && db->opening.error[0] != '\0';
    d->lock_waiters = db->lockq.n_waiters + lease_waiters(db);
    if (db->lockq.holder != 0) {
        d->lock_holder = client_links_member(db->node->client_links, db->lockq.holder_node);
        d->lock_held_ms = node_clock(db->node) - db->lockq.holder_since;
    }
    d->lock_pid = lease_writer_pid(db);
    (void)replication_progress(db->node, db->name, &d->large);
    d->queued_bytes = db->pending.bytes;
    fill_scrub(&db->scrub, d);
    if (db_facts(db).elsewhere == ELSEWHERE_UNDECIDED) {
        db_copies_look(db, &d->copies);
        d->modified_ms = db->modified_ms;
        d->lacks = db_lacks(db);
    }
    d->held_pid = lease_held_pid(db, &d->held_ms);
    d->stuck_pid = stuck_pid(db);
    if (d->stuck_pid != 0) {
        d->verdict.state = "stuck";
    } else if (db->state == DB_IS_OPENING && db->opening.unfinished != NULL) {
        d->verdict.state = db->opening.unfinished;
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
    d->verdict = judge_replica(db_facts_asleep(n->catalog, row));
    fill_scrub(&row->scrub, d);
}

/* ---- All of them --------------------------------------------------------------------------- */

bool db_status_is_sick(const struct node *n, const struct db_row *row)
{
    struct replica_verdict v = row->db != NULL ? verdict_of(row->db) : judge_replica(db_facts_asleep(n->catalog, row));

    return condition_is_sick(v.condition);
}

void db_status_find_stuck(const struct node *n, struct troubles *t)
{
    const struct catalog *c = n->catalog;

    for (const struct db *db = n->dbs; db != NULL; db = db->next) {
        if (db->row != NULL && judge_replica(db_own_facts(db)).is_stuck && verdict_of(db).is_stuck) {
            t->n_stuck++;
            snprintf(t->stuck, sizeof t->stuck, "%s", catalog_label(c, db->name));
        }
    }
    if (t->n_stuck == 0 && c->sweep_progress.is_overdue) {
        t->n_stuck = (uint32_t)c->n_files[ROW_UNCHECKED];
        snprintf(t->stuck, sizeof t->stuck, "a closed database");
    }
}

static void explain_unready(const struct db *db, char why[READY_REASON_BYTES])
{
    char copies[160], word[DB_ARGUMENT_BYTES];
    struct db_status d;

    db_status_of(db->node, db->row, &d);
    if (d.has_open_error) {
        snprintf(why, READY_REASON_BYTES, "cannot open database %s: %s", d.name, db->opening.error);
    } else if (d.copies.n == 0) {
        snprintf(why, READY_REASON_BYTES, "database %s: %s", d.name, d.verdict.state);
    } else {
        db_copies_text(&d.copies, copies, sizeof copies);
        snprintf(why, READY_REASON_BYTES,
                 "database %s was changed while the nodes were down (%s); choose the right copy: "
                 "flotilla resync --from NODE %.230s",
                 d.name, copies, db_name_is_plain(d.name) ? d.name : db_argument(d.name, word));
    }
}

/* One that is waited for, or has a long transaction, is busy without a commit. */
static uint64_t busyness(const struct db *db)
{
    return db->sleep.heat + db->lockq.n_waiters + lease_waiters(db) + (db->use.owner == DB_FOR_WRITER);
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
        enum condition condition;

        if (db->row == NULL) {
            continue;
        }
        condition = verdict_of(db).condition;
        if (!condition_is_ready(condition) && s->summary.unready++ == 0) {
            explain_unready(db, s->summary.why_unready);
        }
        s->summary.opening += db->sleep.was_in_use && db_is_unchecked(db);
        s->summary.bytes += (uint64_t)db->n_pages * db->page_size;
        if (condition_is_sick(condition) && s->summary.sick++ < SICK_MAX && !all) {
            db_status_of(n, db->row, &s->databases[s->n_databases++]);
        } else if (!all && db->sleep.is_used) {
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
    d->verdict = (struct replica_verdict){.health = from->health, .state = db_health_name(from->health)};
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
        const struct db_row *row = catalog_find(n->catalog, p->dbs[i].name);

        if ((!p->leaves_out || p->dbs[i].health > DB_LAGGING) &&
            (row == NULL || life_allows(p->dbs[i].life, row_life(row)))) {
            add(n, p->dbs[i].name, &p->dbs[i], m);
        }
    }
    for (unsigned i = 0; p->leaves_out && i < s->n_databases; i++) {
        struct db_row *row = catalog_resolve(n->catalog, s->databases[i].name);
        struct peer_db d;

        db_update_row(row);
        if (row_on_peer(p, row, true, &d) && d.health <= DB_LAGGING) {
            add(n, row->name, &d, m);
        }
    }
    return FLO_OK;
}
