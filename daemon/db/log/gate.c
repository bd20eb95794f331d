/* See gate.h. */
#include "daemon/db/log/gate.h"

#include <stdio.h>

#include "lib/base/error.h"
#include "daemon/base/module.h"
#include "daemon/db/db_impl.h"
#include "daemon/db/log/db_lack.h"
#include "daemon/db/log/lack_file.h"
#include "daemon/db/parcels/parcels.h"
#include "daemon/db/repair/resync.h"
#include "daemon/db/upkeep.h"
#include "daemon/members/lacks.h"

#define ASK_MS 100

/* A record of log_reset.c has no pages. It must not wait, because it ends a lack. */
static bool needs_pages(const struct record *rec)
{
    return rec->kind == RECORD_TRANSACTION && (rec->commit_id != 0 || rec->n_images != 0 || rec->parcel_bytes != 0);
}

/* ---- A follower ---------------------------------------------------------------------------- */

/* The name of a database that keeps the entry out, "" if that is closed, or NULL. own: the entry's
 * database; NULL for a change of members, which concerns all. */
static const char *obstacle(const struct node *n, const struct raft_arrival *a, const char *own)
{
    size_t left = n->catalog->rows.n - n->catalog->n_pages[PAGES_HERE];

    for (const struct db *db = n->dbs; db != NULL && left > 0; db = db->next) {
        bool is_waived = db->lack.waived.term == a->term && a->index <= db->lack.waived.index;

        if (db->row == NULL || db->row->pages == PAGES_HERE) {
            continue;
        }
        if (!is_waived && (db->row->pages == PAGES_LACKING || own == NULL || strcmp(own, db->name) == 0)) {
            return db->name;
        }
        left--;
    }
    return left > 0 ? "" : NULL;
}

/* parcel: NULL if the entry waits for the database itself. */
static void wait_for(struct gate *g, const struct raft_arrival *a, const char *db, const struct record *parcel)
{
    if (g->need.need.index != a->index) {
        g->ask_at = uv_now(g->node->loop) + ASK_MS;
    }
    g->need = (struct wire_msg){.type = MSG_NEED, .need = {.term = a->term, .index = a->index}};
    snprintf(g->need.need.db, sizeof g->need.need.db, "%s", db);
    if (parcel != NULL) {
        g->need.need.txid = parcel->txid;
        g->need.need.commit_id = parcel->commit_id;
        g->need.need.bytes = parcel->parcel_bytes;
    }
    parcels_want(g->node->parcels, parcel);
}

static void stop_waiting(struct gate *g)
{
    g->need.type = 0;
    parcels_want(g->node->parcels, NULL);
}

static bool is_waived(const struct gate *g, const struct record *rec)
{
    for (unsigned i = 0; i < WIRE_PARTS_MAX; i++) {
        if (g->waived_parcels[i] == rec->commit_id) {
            return true;
        }
    }
    return false;
}

static bool may_count(struct gate *g, const struct raft_arrival *a, const struct record *rec)
{
    const char *db = obstacle(g->node, a, rec->db[0] != '\0' ? rec->db : NULL);

    if (db != NULL) {
        wait_for(g, a, db, NULL);
        return false;
    }
    if (!parcels_has(g->node->parcels, rec) && !is_waived(g, rec)) {
        wait_for(g, a, rec->db, rec);
        return false;
    }
    return true;
}

/* The record that stands for the entry, zeroed if it has none; or that of each part of a joint entry. Returns
 * how many. An entry that cannot be read stops the node when it is applied. */
static unsigned read_parts(const struct raft_entry *e, struct record parts[WIRE_PARTS_MAX])
{
    struct cursor c;
    const void *bytes;
    size_t len;
    unsigned n = 0;

    parts[0] = (struct record){0};
    if (e->type != RAFT_COMMAND || entry_peek(e->buf.base, e->buf.len, &c) != FLO_OK) {
        return 1;
    }
    while (n < WIRE_PARTS_MAX && entry_next(&c, &bytes, &len) == FLO_OK &&
           record_decode(bytes, len, &parts[n]) == FLO_OK && (n == 0 || strcmp(parts[n].db, parts[0].db) != 0)) {
        n++;
    }
    return n > 0 ? n : 1;
}

/* A committed entry comes in without its parcels, once a restart would remember that. */
static bool may_come_bare(struct gate *g, const struct raft_arrival *a, const struct record *parts, unsigned n)
{
    const struct record *bare = NULL;
    unsigned n_bare = 0;

    for (unsigned i = 0; i < n; i++) {
        if (!parcels_has(g->node->parcels, &parts[i])) {
            bare = &parts[i];
            n_bare++;
        }
    }
    if (bare == NULL) {
        return true;
    }
    if (!lack_file_expects_record(g->node->lack_file, n_bare == 1 ? bare->db : NULL,
                                  (struct log_place){a->index, a->entry->term})) {
        wait_for(g, a, bare->db, bare);
        return false;
    }
    g->bare_index = a->index;
    return true;
}

bool gate_admits_entry(struct gate *g, const struct raft_arrival *a)
{
    struct node *n = g->node;
    struct record parts[WIRE_PARTS_MAX];
    unsigned n_parts = read_parts(a->entry, parts);

    if (!needs_pages(&parts[0]) && a->entry->type != RAFT_CHANGE) {
        return true;
    }
    if (a->index > g->bare_index && raft_last_applied(&n->raft) < g->bare_index) {
        return false; /* the catalog does not show that lack yet */
    }
    for (unsigned i = 0; i < n_parts && !a->is_committed; i++) {
        if (!may_count(g, a, &parts[i])) {
            return false;
        }
    }
    if (a->is_committed && !may_come_bare(g, a, parts, n_parts)) {
        return false;
    }
    if (!a->is_committed && a->index > g->counted_index) {
        g->counted_index = a->index;
    }
    stop_waiting(g);
    for (unsigned i = 0; i < n_parts; i++) {
        if (!parcels_name(n->parcels, &parts[i], (struct log_place){a->index, a->entry->term})) {
            return false;
        }
    }
    return true;
}

bool gate_admits_manifest(struct gate *g, uint64_t index, uint64_t shared)
{
    struct node *n = g->node;

    raft_guard_learn(n->guard, shared);
    return !raft_guard_taking_snapshot(n->guard) && upkeep_log_may_go(n->upkeep) &&
           lack_file_expects_manifest(n->lack_file, index);
}

static void answered(struct peer_request *r, const struct wire_msg *m, int rc)
{
    struct gate *g = r->data;
    const struct db_row *row = catalog_find(g->node->catalog, g->asked.need.db);

    (void)rc; /* the next tick asks again */
    if (m == NULL || m->type != MSG_RESULT || m->result.code != FLO_NOTFOUND) {
        return;
    }
    if (g->asked.need.bytes != 0) {
        g->waived_parcels[g->n_waived++ % WIRE_PARTS_MAX] = g->asked.need.commit_id;
    } else if (row != NULL && row->db != NULL) {
        row->db->lack.waived = (struct log_place){m->result.txid, g->asked.need.term};
    }
    g->ask_at = 0;
}

static void ask_leader(struct gate *g)
{
    struct node *n = g->node;

    if (g->ask.number != 0 || uv_now(n->loop) < g->ask_at || peers_find(n->peers, n->view.id) == NULL ||
        parcels_wanted_is_arriving(n->parcels, g->need.need.db)) {
        return;
    }
    g->ask_at = uv_now(n->loop) + ASK_MS;
    g->asked = g->need;
    g->ask = (struct peer_request){.data = g, .cb = answered};
    peers_ask_leader(n->peers, &g->ask, &g->asked);
}

/* ---- The leader ---------------------------------------------------------------------------- */

bool gate_admits_own(const struct node *n, const struct record *rec)
{
    const struct db_row *row = n->catalog->n_pages[PAGES_LOST] > 0 ? catalog_find(n->catalog, rec->db) : NULL;
    bool is_lost = row != NULL && row->pages == PAGES_LOST && !db_lacks_content(row->db);

    return !needs_pages(rec) || (n->catalog->n_pages[PAGES_LACKING] == 0 && !is_lost && parcels_has(n->parcels, rec));
}

bool gate_admits_change(const struct node *n)
{
    for (const struct db *db = n->dbs; db != NULL; db = db->next) {
        if (db->row != NULL && db->row->pages == PAGES_LOST && !db_has_no_supplier(db)) {
            return false;
        }
    }
    return n->catalog->n_pages[PAGES_LACKING] == 0;
}

void gate_appended(struct node *n, const struct record *rec)
{
    struct log_place place = {raft_last_index(&n->raft), raft_current_term(&n->raft)};

    if (rec->kind == RECORD_DROP) {
        db_find(n, rec->db)->lack.drop = place;
    }
    n->gate->counted_index = place.index;
    (void)parcels_name(n->parcels, rec, place); /* fails only for a parcel that is not here */
}

/* ---- What the node says of itself ---------------------------------------------------------- */

static struct lack lack_of(const struct node *n, const char *name, const struct db *db)
{
    struct lack l = {.step = LACK_WAITS};
    struct large_status part = {0};

    if (db != NULL && resync_progress(db, &part)) {
        l.step = LACK_RESYNC;
    } else if ((db == NULL || db->state != DB_IS_DESYNCED) && parcels_progress(n->parcels, name, &part)) {
        l.step = LACK_PARCEL;
    } else if (db != NULL && db->state == DB_IS_GOOD && db->row->needs_txid != 0) {
        l.step = LACK_WRITES;
    }
    l.bytes = part.bytes;
    l.percent = part.sent < part.bytes ? (uint8_t)(part.sent * 100 / part.bytes) : 99;
    snprintf(l.database, sizeof l.database, "%s", catalog_label(n->catalog, name));
    return l;
}

/* The report names the database with the largest transfer. */
void gate_report(struct node *n)
{
    const struct wire_msg *need = &n->gate->need;
    const char *unsynced = upkeep_unsynced(n->upkeep);
    size_t count = n->catalog->n_pages[PAGES_LACKING];
    struct lack lack = {0};

    for (const struct db *db = n->dbs; db != NULL && count > 0; db = db->next) {
        if (db->row != NULL && db->row->pages == PAGES_LACKING) {
            struct lack l = lack_of(n, db->name, db);

            lack = l.bytes >= lack.bytes ? l : lack;
        }
    }
    if (count == 0 && need->type != 0 && need->need.bytes != 0) {
        lack = lack_of(n, need->need.db, NULL);
        count = 1;
    } else if (count == 0 && unsynced != NULL && raft_guard_snapshot_waits(n->guard)) {
        lack = lack_of(n, unsynced, NULL);
        lack.step = LACK_WRITES;
        count = 1;
    }
    lack.n_databases = (uint32_t)count;
    lacks_set(n, &lack);
}

/* ---- Time ---------------------------------------------------------------------------------- */

static void look_for_stall(struct gate *g)
{
    struct node *n = g->node;
    const struct peer *leader = peers_find(n->peers, n->view.id);

    if (n->view.id == 0 || n->view.ready || (leader != NULL && leader->ready_term == n->view.term)) {
        g->stalled_since = uv_now(n->loop);
    }
    n->is_stalled = uv_now(n->loop) - g->stalled_since >= n->settings.election_ms;
}

static void gate_tick(struct node *n)
{
    struct gate *g = n->gate;

    if (!raft_guard_entries_wait(n->guard)) {
        stop_waiting(g);
    } else if (g->need.type != 0) {
        ask_leader(g);
    }
    look_for_stall(g);
    dbs_lack_tick(n);
    lack_file_tick(n->lack_file);
    gate_report(n);
}

static int gate_start(struct node *n)
{
    *n->gate = (struct gate){.node = n, .counted_index = raft_last_index(&n->raft), .stalled_since = uv_now(n->loop)};
    lack_file_start(n->lack_file, n);
    return FLO_OK;
}

static bool is_busy(const struct node *n)
{
    return n->lack.n_databases > 0 || raft_guard_entries_wait(n->guard);
}

const struct module gate_module = {
    MODULE_STATE(gate), .start[START_LOG] = gate_start, .tick = gate_tick, .is_busy = is_busy};
