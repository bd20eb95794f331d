/* Which databases are open; see db_sleep.h.
 *
 * Failure modes: a replica cannot be synced, or somebody has changed its files: it stays open, where
 * that is seen to. Its locks cannot be kept (lib/replica/replica_guard.c): of a few databases all stay
 * open; of many, one line says that programs without the extension can write to some. */
#include "daemon/db/db_sleep.h"

#include <malloc.h>
#include <stdlib.h>

#include "lib/base/dirfile.h"
#include "lib/base/error.h"
#include "daemon/base/descriptors.h"
#include "lib/worker/log.h"
#include "daemon/base/module.h"
#include "daemon/db/db_impl.h"
#include "daemon/db/log/db_lack.h"
#include "daemon/db/files/db_perms.h"
#include "daemon/db/schema_check.h"

#define OPEN_BYTES (256u << 10) /* of memory, for an open one that does little */
#define OPEN_MAPS 7
#define OTHER_MAPS 4096
#define CLOSING_MAX 32
#define SYNCING_MAX 8 /* of these: commits wait for the same disk */
#define SWEEP_MAX 32  /* open at once */
#define SWEEP_SCRUB_MAX 4
#define SWEEP_ROWS 1024 /* are looked at in one tick */
#define SWEEP_IDLE_MS 1000
#define SWEEP_STUCK_MS 5000 /* one that takes longer holds up no others */
#define COOL_MS 5000
#define TRIM_MS 2000

static uint64_t now(const struct node *n)
{
    return uv_now(n->loop);
}

/* ---- Room ---------------------------------------------------------------------------------- */

/* Open databases get an eighth of the memory and a quarter of the mappings; guards get the other mappings. */
static int dbs_measure_room(struct node *n)
{
    struct catalog *c = n->catalog;
    uint64_t memory = uv_get_total_memory(), allowed = uv_get_constrained_memory();
    uint64_t maps = 65530, most;
    char text[32];

    if (dirfile_read("/proc/sys/vm", "max_map_count", text, sizeof text) == FLO_OK) {
        maps = strtoull(text, NULL, 10);
    }
    maps = maps > 2 * (uint64_t)OTHER_MAPS ? maps - OTHER_MAPS : maps / 2;
    most = (allowed != 0 && allowed < memory ? allowed : memory) / 8 / OPEN_BYTES;
    most = most < maps / 4 / OPEN_MAPS ? most : maps / 4 / OPEN_MAPS;
    c->room = c->open_max = most > 2 ? (unsigned)most : 2;
    c->guards_max = (maps - maps / 4) / 2;
    return FLO_OK;
}

/* ---- Closing one --------------------------------------------------------------------------- */

struct sleep_job
{
    struct job job;
    struct db *db;
    bool syncs, locks;
    uint64_t used_at; /* when it began */
    uint64_t perms;   /* the file's permissions, read after the guard's stamp: that stamp shows only later chmods */
    int rc;
};

static bool needs_sync(const struct db *db)
{
    return db->sleep.unsynced || db->wal_frames > 0 || db->replica.has_old_frames ||
           (db->row != NULL && db->row->pages != PAGES_HERE);
}

/* Readers may keep the WAL from being emptied. It is on the disk all the same. */
static void sleep_run(struct job *job)
{
    struct sleep_job *j = (struct sleep_job *)job;
    struct replica *r = &j->db->replica;
    bool is_copied = false;

    r->reuses_wal = false;
    j->rc = replica_lost(r);
    if (j->rc == FLO_OK && j->syncs) {
        j->rc = replica_checkpoint(r, &is_copied);
        j->rc = j->rc == FLO_OK && is_copied ? replica_restart_wal(r) : j->rc;
        j->rc = j->rc == FLO_OK || j->rc == FLO_BUSY ? replica_sync(r) : j->rc;
    }
    if (j->rc == FLO_OK) {
        j->rc = replica_close_guarded(r, j->locks, &j->db->sleep.guard);
        j->perms = db_perms_hash(j->db);
    }
}

static bool has_to_stay(const struct catalog *c)
{
    return c->cannot_guard && c->rows.n <= CATALOG_FEW && c->n_open < c->room;
}

static void note_unguarded(struct node *n, bool has_tried)
{
    struct catalog *c = n->catalog;

    c->cannot_guard = c->cannot_guard || has_tried;
    if (!c->said_unguarded && !has_to_stay(c)) {
        c->said_unguarded = true;
        log_warn("databases_unguarded", "guarded=%zu hint=\"programs without the extension can "
                 "write to some closed databases, and what they write is set aside: %s\"",
                 c->n_guarded, has_tried ? "keep the node's directory on a file "
                                           "system other than overlayfs"
                                         : "raise vm.max_map_count to 3 for each database, and "
                                           "restart the node");
    }
}

static bool is_wanted(const struct db *db, const struct sleep_job *j)
{
    return db->sleep.used_at != j->used_at || db->sleep.is_awaited || db->pending.head != NULL ||
           !position_equal(db->applied, db->fsm) || db->row->resync_ordered || db->row->pages != PAGES_HERE ||
           db_perms_are_due(db->node, db->row) || db_perms_are_new(db, j->perms);
}

static void sleep_done(struct job *job)
{
    struct sleep_job j = *(struct sleep_job *)job;
    struct db *db = j.db;
    struct node *n = db->node;
    bool is_unguarded = db->sleep.guard.maps[0] == NULL && db->applied.txid > 0 && !n->refuses;

    free(job);
    db_done(db, DB_FOR_SLEEP);
    if (db->state == DB_IS_DROPPED) {
        return;
    }
    if (j.rc != FLO_OK) {
        db_touch(db);
        db_set_state(db, DB_IS_GOOD);
        db_moved(db);
        return;
    }
    db->sleep.unsynced = false;
    db_synced(db, db->applied.txid);
    if (is_unguarded) {
        note_unguarded(n, j.locks);
    }
    if (n->refuses) {
        replica_guard_release(&db->sleep.guard);
        catalog_set_files(n->catalog, db->row, ROW_UNCHECKED);
    }
    if (is_wanted(db, &j) || (is_unguarded && has_to_stay(n->catalog))) {
        db->sleep.is_used = true;
        db_open(db);
    } else {
        db_become_row(db);
        n->catalog->trim_at = now(n) + TRIM_MS;
    }
}

static void put_to_sleep(struct db *db)
{
    struct node *n = db->node;
    struct sleep_job *j = malloc(sizeof *j);

    db_note_entry(db);
    if (j == NULL || !db_claim(db, DB_FOR_SLEEP)) {
        free(j);
        return;
    }
    *j = (struct sleep_job){.job = {.run = sleep_run, .done = sleep_done},
                            .db = db,
                            .syncs = needs_sync(db),
                            .locks = !n->refuses && n->catalog->n_guarded < n->catalog->guards_max,
                            .used_at = db->sleep.used_at};
    schema_check(db);
    db->sleep.is_routine = db->sleep.has_slept = true;
    db->sleep.is_awaited = false;
    db_enter(db, DB_IS_OPENING); /* to all others it is as good as it was */
    worker_post(&db->worker, &j->job);
}

/* ---- Which ones ---------------------------------------------------------------------------- */

static bool is_current(const struct db *db)
{
    return position_equal(db->applied, db->fsm) && db->pending.head == NULL && !db->fsm_open &&
           !db->pending.applied_open && !db_is_coming(db) && !db->entry.strayed && !db->scrub.unrepaired &&
           !db->files.was_removed && !db->perms.are_proposed;
}

/* Backups and resyncs that wait for something touch their database at each tick. */
static bool is_unused(struct db *db)
{
    return db_may_claim(db, DB_FOR_SLEEP) && (!db->sleep.is_used || db->sleep.used_at < now(db->node)) &&
           is_current(db) && db->lockq.holder == 0 && db->lockq.n_waiters == 0 &&
           db->leading.proposed == NULL && !db->node->hooks->db_has_clients(db) && worker_idle(&db->worker);
}

static bool scrub_is_due(const struct node *n, const struct scrub_db *s)
{
    return n->settings.scrub_rate_bytes != 0 && !n->lame_duck && now(n) >= s->due_at;
}

/* The more are open, the sooner: a program that goes through all databases once must not keep
 * thousands open. */
static bool is_due(const struct db *db)
{
    const struct node *n = db->node;
    uint64_t ms = n->settings.close_after_ms;

    if (ms == 0 || has_to_stay(n->catalog)) {
        return false;
    }
    if (n->catalog->n_open > CATALOG_FEW) {
        ms = ms * CATALOG_FEW / n->catalog->n_open;
    }
    return db->sleep.is_used ? now(n) - db->sleep.used_at >= ms : !scrub_is_due(n, &db->scrub);
}

static struct db *least_used(const struct node *n)
{
    struct db *least = NULL;

    for (struct db *db = n->dbs; db != NULL; db = db->next) {
        if ((least == NULL || db->sleep.used_at < least->sleep.used_at) && is_unused(db)) {
            least = db;
        }
    }
    return least;
}

struct census
{
    unsigned closing, syncing, waiting, swept;
};

static struct census take_census(const struct node *n)
{
    struct census k = {0};

    for (const struct db *db = n->dbs; db != NULL; db = db->next) {
        k.closing += db->use.owner == DB_FOR_SLEEP;
        k.syncing += db->use.owner == DB_FOR_SLEEP && needs_sync(db);
        k.waiting += db->state == DB_IS_OPENING && !db->sleep.has_room;
        k.swept += !db->sleep.is_used && !db_is_dropped(db) && now(n) - db->sleep.used_at < SWEEP_STUCK_MS;
    }
    return k;
}

static void close_one(struct db *db, struct census *k)
{
    k->closing++;
    k->syncing += needs_sync(db);
    put_to_sleep(db);
}

/* An eighth of the room is kept free, so that opening need not wait for closing. */
static void close_some(struct node *n, struct census *k)
{
    const struct catalog *c = n->catalog;
    unsigned wanted = c->n_open + k->waiting, most = c->room - c->room / 8;
    unsigned excess = wanted > most ? wanted - most : 0;
    struct db *db;

    for (db = n->dbs; db != NULL && k->closing < CLOSING_MAX; db = db->next) {
        if (is_due(db) && (k->syncing < SYNCING_MAX || !needs_sync(db)) && is_unused(db)) {
            close_one(db, k);
        }
    }
    if (c->n_open > 1 && (c->is_pressed || descriptors_are_short())) {
        excess = excess > c->n_open / 2 ? excess : c->n_open / 2;
    }
    while (k->closing < excess && k->closing < CLOSING_MAX && (db = least_used(n)) != NULL) {
        close_one(db, k);
    }
}

bool dbs_can_make_room(const struct node *n)
{
    return n->catalog->n_open > 1 && (take_census(n).closing > 0 || least_used(n) != NULL);
}

/* ---- The sweep ----------------------------------------------------------------------------- */

static void sweep(struct node *n, struct census *k)
{
    struct catalog *c = n->catalog;
    bool hurries = c->n_files[ROW_GOOD] < c->rows.n || k->swept > 0;
    bool only_behind = !n->replayed || n->refuses; /* commits may wait for databases that are behind */

    if ((only_behind && (c->n_files[ROW_BEHIND] == 0 || n->exits || !(n->replayed || n->is_stalled))) ||
        c->n_asleep == 0 || (!hurries && now(n) < c->sweep_after)) {
        return;
    }
    c->sweep_after = now(n) + SWEEP_IDLE_MS;
    for (size_t i = 0; i < SWEEP_ROWS && i < c->rows.n; i++) {
        struct db_row *row = catalog_at(c, c->sweep_at % c->rows.n);
        bool is_wanted = row->db == NULL && (only_behind ? row->files == ROW_BEHIND
                                                         : row->files != ROW_GOOD || scrub_is_due(n, &row->scrub));
        unsigned most = row->files != ROW_GOOD ? SWEEP_MAX : SWEEP_SCRUB_MAX;

        if (is_wanted && (k->swept >= most || c->n_open + k->waiting >= c->room) &&
            (row->files != ROW_GOOD || c->n_files[ROW_GOOD] == c->rows.n)) {
            return;
        }
        if (is_wanted && k->swept < most) {
            k->swept++;
            db_wake_row(n, row);
        }
        c->sweep_at = c->sweep_at % c->rows.n + 1;
    }
}

void dbs_files_seen(struct node *n, struct db_row *row, uint64_t stamp, bool is_repeated)
{
    if (row->db == NULL && row->files == ROW_GOOD && stamp != row->guard.stamp) {
        catalog_set_files(n->catalog, row, ROW_UNCHECKED);
        n->catalog->sweep_at = name_list_seek(&n->catalog->rows, row->name);
    } else if (row->db != NULL && row->db->use.owner == DB_FOR_SLEEP && !is_repeated) {
        row->db->sleep.is_awaited = true; /* the change may be after its stamp, and is not told again */
    }
}

/* If none can be closed, those that are open are all in use or being repaired: then a few more. */
static void open_waiting(struct node *n, const struct census *k)
{
    struct catalog *c = n->catalog;

    c->n_begun = 0;
    if (k->waiting > 0 && k->closing == 0 && c->n_open >= c->room && !descriptors_are_short()) {
        c->room = c->n_open + 1;
    }
    for (struct db *db = n->dbs; db != NULL && k->waiting > 0; db = db->next) {
        if (db->state == DB_IS_OPENING && !db->sleep.has_room) {
            db_open(db);
        }
    }
}

static void dbs_tick(struct node *n)
{
    unsigned clients = n->hooks->count_clients(n); /* each needs a descriptor */
    struct catalog *c = n->catalog;
    struct census k = take_census(n);
    unsigned by_descriptors = descriptors_for_databases(clients);

    c->room = by_descriptors < c->open_max ? by_descriptors : c->open_max;
    dbs_perms_tick(n);
    close_some(n, &k);
    sweep(n, &k);
    open_waiting(n, &k);

    if (now(n) >= c->cool_at) {
        c->cool_at = now(n) + COOL_MS;
        for (struct db *db = n->dbs; db != NULL; db = db->next) {
            db->sleep.heat /= 2;
        }
    }
    if (c->trim_at != 0 && now(n) >= c->trim_at) {
        c->trim_at = 0;
        (void)malloc_trim(0); /* or the memory of the most that were ever open would stay */
    }
}

/* ---- Draining ------------------------------------------------------------------------------ */

struct release_job
{
    struct job job;
    struct catalog *catalog;
    size_t n;
    struct replica_guard guards[];
};

static void release_run(struct job *job)
{
    struct release_job *j = (struct release_job *)job;

    for (size_t i = 0; i < j->n; i++) {
        replica_guard_release(&j->guards[i]);
    }
}

static void release_done(struct job *job)
{
    ((struct release_job *)job)->catalog->n_releasing--;
    free(job);
}

void dbs_release_guards(struct node *n)
{
    struct catalog *c = n->catalog;
    struct release_job *j = c->n_guarded > CATALOG_FEW
                                ? calloc(1, sizeof *j + c->n_guarded * sizeof j->guards[0]) : NULL;

    for (size_t i = 0; i < c->rows.n; i++) {
        struct db_row *row = catalog_at(c, i);

        catalog_uncount(c, row);
        if (j != NULL && row->guard.maps[0] != NULL) {
            j->guards[j->n++] = row->guard;
            row->guard = (struct replica_guard){0};
        }
        replica_guard_release(&row->guard);
        row->files = row->db == NULL && row->files == ROW_GOOD ? ROW_UNCHECKED : row->files;
        catalog_count(c, row);
    }
    if (j != NULL) {
        j->job = (struct job){.run = release_run, .done = release_done};
        j->catalog = c;
        c->n_releasing++;
        worker_post(&n->background, &j->job);
    }
}

static int start_pool(struct node *n)
{
    n->catalog->anchor.data = n;
    n->n_workers++;
    return worker_start_pooled(&n->catalog->anchor, n->loop, "replica", &n->catalog->pool);
}

static void anchor_closed(struct worker *w)
{
    ((struct node *)w->data)->n_workers--;
}

static void stop_pool(struct node *n)
{
    worker_close(&n->catalog->anchor, anchor_closed);
}

static void forget_all(struct node *n)
{
    catalog_close(n->catalog);
}

const struct module db_sleep_module = {
    MODULE_STATE(catalog), .start[START_STATE] = dbs_measure_room, .start[START_THREADS] = start_pool,
    .stop[STOP_CLIENTS] = dbs_close, .stop[STOP_THREADS] = stop_pool, .stop[STOP_LAST] = forget_all, .tick = dbs_tick};
