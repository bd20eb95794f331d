/* A second database, side.db, which applications drop and make anew. They have a second connection for it,
 * on which it is either the main database or attached to app.db. Its reads are linearizable or fresh.
 *
 * Its only content is user_version: the number of the last write, or 0 in a new database. A drop leaves
 * nothing to compare at the end, so the model follows the log: each commit and drop there is a version. */
#include <stdio.h>
#include <string.h>

#include "tests/sim/app.h"

static struct side_write
{
    struct intent intent; /* n: its version; 0: not committed */
    uint64_t commit_id;
} writes[INTENTS_MAX];
static unsigned n_writes; /* they count from 1 */
static uint64_t newest_version, acknowledged_version, dropped_version;
static uint64_t acknowledged_write; /* its version; only a linearizable read must also see a drop */

/* ---- The model --------------------------------------------------------------------------- */

void side_commit_named(uint64_t commit_id)
{
    writes[sim.cur->side_write].commit_id = commit_id;
}

void side_record_applied(const struct record *r)
{
    static struct position position;

    if (r->kind == RECORD_DROP) {
        count(side_dropped);
        dropped_version = ++newest_version;
        position = (struct position){0};
        note("side version %llu is a drop", (unsigned long long)newest_version);
    }
    if (r->kind != RECORD_TRANSACTION || !record_is_last(r) || r->txid != position.txid + 1 ||
        r->before != position.checksum) {
        return;
    }
    position = (struct position){r->txid, r->after};
    for (unsigned id = 1; id <= n_writes; id++) {
        if (r->commit_id == 0 || writes[id].commit_id != r->commit_id) {
            continue;
        }
        if (writes[id].intent.n != 0) {
            broken("side write %u is committed twice", id);
        }
        sim.counters[COUNT_side_made_anew] += dropped_version != 0 && dropped_version == newest_version;
        writes[id].intent.n = ++newest_version;
        note("side version %llu is write %u", (unsigned long long)newest_version, id);
    }
}

static void acknowledge(uint64_t version)
{
    if (version > acknowledged_version) {
        acknowledged_version = version;
    }
}

void side_acknowledge_write(uint64_t version)
{
    acknowledge(version);
    acknowledged_write = version > acknowledged_write ? version : acknowledged_write;
}

bool side_is_written(void)
{
    return acknowledged_write != 0;
}

static void check_fresh(int64_t id, uint64_t before, const char *who)
{
    uint64_t version = id == 0 ? dropped_version : writes[id].intent.n;

    if (id != 0 && version == 0) {
        broken("node %d: %s sees side write %lld, which is not committed", sim.cur->node + 1, who, (long long)id);
    }
    if (version < before) {
        broken("client %d.%d: %s sees side version %llu (write %lld) after %llu was acknowledged", sim.cur->node + 1,
               sim.cur->slot, who, (unsigned long long)version, (long long)id, (unsigned long long)before);
    }
}

void side_check_final(void)
{
    for (unsigned id = 1; id <= n_writes; id++) {
        const struct intent *it = &writes[id].intent;

        if (it->fate == (it->n != 0 ? FATE_NOT : FATE_OK)) {
            broken("side write %u was %s", id, it->n != 0 ? "refused and is committed" : "acknowledged and is lost");
        }
    }
}

/* ---- The workload ------------------------------------------------------------------------ */

static const char *schema_of(const struct app *a)
{
    return a->attaches ? "side" : "main";
}

static int open_side(struct app *a)
{
    char side[160], text[200];
    int rc;

    snprintf(side, sizeof side, "file:%s/side.db?flotilla_read=%s", nodes[a->node].dir, read_level_name(a->side_level));
    snprintf(text, sizeof text, "%s/app.db", nodes[a->node].dir);
    rc = sqlite3_open_v2(a->attaches ? text : side, &a->side,
                         SQLITE_OPEN_READWRITE | SQLITE_OPEN_CREATE | SQLITE_OPEN_URI, NULL);
    sqlite3_busy_timeout(a->side, 1000);
    snprintf(text, sizeof text, "ATTACH '%s' AS side", side);
    return rc == SQLITE_OK && a->attaches ? sql_run(a->side, text) : rc;
}

void side_close(struct app *a)
{
    sqlite3_close(a->side);
    a->side = NULL;
}

static int read_version(struct app *a, int64_t *id)
{
    char sql[40];
    int64_t none;

    snprintf(sql, sizeof sql, "PRAGMA %s.user_version", schema_of(a));
    return sql_ask(a->side, sql, id, &none);
}

int side_look(struct app *a)
{
    bool is_fresh = a->side_level == READ_FRESH;
    uint64_t before = is_fresh ? acknowledged_write : acknowledged_version;
    int rc = a->side != NULL ? SQLITE_OK : open_side(a);
    int64_t id;

    if (rc == SQLITE_OK) {
        rc = read_version(a, &id);
    }
    if (rc == SQLITE_OK) {
        sim.counters[COUNT_side_read_without_daemon] += a->proc->trail.read;
        sim.counters[COUNT_side_read_fresh] += is_fresh;
        before = is_fresh && a->proc->trail.found_copy ? 0 : before;
        check_fresh(id, before, is_fresh ? "a fresh read" : "a linearizable read");
    }
    return rc;
}

static int commit_version(struct app *a)
{
    struct commit_token before = tokens_last(a->side);
    unsigned id = ++n_writes;
    struct intent *it = &writes[id].intent;
    char sql[80];
    int rc;

    if (id >= INTENTS_MAX) {
        broken("too many writes");
    }
    snprintf(sql, sizeof sql, "PRAGMA %s.user_version=%u; COMMIT", schema_of(a), id);
    it->is_of_side = true;
    a->proc->side_write = id;
    rc = sql_run(a->side, sql);
    a->proc->side_write = 0;
    note("client %d.%d side write %u rc %d", a->node + 1, a->k, id, rc);
    it->fate = fate_of(rc);
    if (rc == SQLITE_OK) {
        sim.counters[COUNT_write_attached] += a->attaches;
        write_acknowledge(it);
    }
    tokens_keep(a->side, &before, it);
    return rc;
}

int side_write(struct app *a)
{
    uint64_t before = acknowledged_version;
    int rc = a->side != NULL ? SQLITE_OK : open_side(a);
    int64_t id;

    if (rc == SQLITE_OK) {
        rc = sql_run(a->side, "BEGIN IMMEDIATE");
    }
    if (rc == SQLITE_OK) {
        rc = read_version(a, &id);
    }
    if (rc == SQLITE_OK) {
        check_fresh(id, before, "BEGIN IMMEDIATE");
        rc = commit_version(a);
    }
    sql_rollback(a->side);
    return rc;
}

int side_make(struct app *a)
{
    int rc = a->side != NULL ? SQLITE_OK : open_side(a);

    return rc != SQLITE_OK ? rc : sql_run(a->side, "BEGIN IMMEDIATE; ROLLBACK");
}

int side_drop(struct app *a)
{
    uint64_t before = newest_version;
    int rc = sql_run(a->db, "SELECT flotilla_drop('side')");

    note("client %d.%d drops side rc %d", a->node + 1, a->k, rc);
    if (rc == SQLITE_OK && dropped_version > before) {
        acknowledge(before + 1);
    }
    return rc;
}

void side_act(struct app *a)
{
    unsigned what = (unsigned)rnd_below(100);
    int rc = SQLITE_OK;

    a->proc->lease = 0;
    if (a->side == NULL) {
        a->attaches = chance(500);
        a->side_level = a->level != READ_LOCAL && chance(600) ? READ_FRESH : READ_LINEARIZABLE;
    }
    if (what < 8 && swarm_has(WITH_DROPS)) {
        (void)side_drop(a);
    } else {
        rc = what < 50 ? side_write(a) : side_look(a);
    }
    if (rc != SQLITE_OK) {
        side_close(a);
    } else if (a->side != NULL && chance(300)) {
        tokens_ask_any(a->side);
    }
}
