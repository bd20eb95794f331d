/* Explicit transactions that leave the table meta alone, so that they need not wait for each other (ext/commit/careful.c).
 *
 *   shelf   each row has a page of its own
 *   notes   all append to it, and to its index; both split often
 *   names   a UNIQUE column; slots: a rowid that the application gives, and a counter in rows that grow
 *
 * The model is the content of these tables at each txid, as the log implies it. The invariants:
 *
 *  - after each statement, one committed state explains all answers so far, and it is no older than what was
 *    acknowledged when the transaction began. With flotilla_pipeline, that holds only once it has committed
 *  - in the log, the state just before the transaction explains them
 *  - the log has it at most once, and not if it was called not written */
#include "tests/sim/shelves.h"

#include <stdio.h>
#include <string.h>

#define KEYS 6
#define DEEDS_MAX 16
#define REFUSED (-2) /* as an answer: a constraint error */

const char shelves_schema[] =
    "CREATE TABLE shelf(id INTEGER PRIMARY KEY, v, pad);"
    "CREATE TABLE notes(id INTEGER PRIMARY KEY, tag, pad, body);"
    "CREATE INDEX by_tag ON notes(tag, pad);"
    "CREATE TABLE names(name UNIQUE);"
    "CREATE TABLE slots(id INTEGER PRIMARY KEY, v NOT NULL DEFAULT 1, pad);"
    "WITH RECURSIVE i(x) AS (SELECT 0 UNION ALL SELECT x+1 FROM i WHERE x<5)"
    "  INSERT INTO shelf SELECT x, 0, zeroblob(2500) FROM i";

/* ?1 is the key, ?2 the transaction's number, ?3 a length, ?4 as many bytes. A query answers with its value, any
 * other statement with its count of changes. */
static const struct
{
    const char *sql;
    unsigned weight;
} kinds[DEED_KINDS] = {
    [SET_SHELF] = {"UPDATE shelf SET v=?2 WHERE id=?1", 5},
    [SET_IF_EVEN] = {"UPDATE shelf SET v=?2 WHERE id=?1 AND v%2=0", 2},
    [ADD_NOTE] = {"INSERT INTO notes(tag, pad, body) VALUES(?1, zeroblob(800), zeroblob(?3))", 12},
    [COPY_NOTE] = {"INSERT INTO notes(tag, pad) SELECT tag, pad FROM notes WHERE tag=?1 LIMIT 1", 1},
    [DROP_NOTES] = {"DELETE FROM notes WHERE tag=?1", 1},
    [ADD_NAME] = {"INSERT INTO names VALUES(?1)", 1},
    [DROP_NAME] = {"DELETE FROM names WHERE name=?1", 1},
    [ADD_SLOT] = {"INSERT OR IGNORE INTO slots(id) VALUES(?1)", 2},
    [DROP_SLOT] = {"DELETE FROM slots WHERE id=?1", 1},
    [BUMP_SLOT] = {"UPDATE slots SET v=v+1, pad=?4 WHERE id=?1", 5},
    [FLAG_SLOT] = {"UPDATE slots SET v=7 WHERE id=?1", 3},
    [READ_SHELF] = {"SELECT v FROM shelf WHERE id=?1", 4},
    [FIND_NOTES] = {"SELECT count(*) FROM notes WHERE tag=?1", 2},
    [COUNT_NOTES] = {"SELECT count(*) FROM notes NOT INDEXED", 1},
    [READ_META] = {"SELECT n FROM meta", 1},
    [READ_SLOT] = {"SELECT total(v) FROM slots WHERE id=?1", 2},
};

struct content
{
    uint32_t others; /* how many transactions so far were not of this file */
    uint32_t shelf[KEYS], notes[KEYS], slots[KEYS];
    bool names[KEYS];
};

static struct shelving
{
    enum fate fate;
    uint64_t commit_id, txid; /* txid 0: the log does not have it */
    uint64_t must_see;        /* a txid */
    bool is_behind;           /* it is careful, and has committed behind pending ones */
    struct deed deeds[DEEDS_MAX];
    int64_t answers[DEEDS_MAX];
    unsigned n;
} all[INTENTS_MAX];
static unsigned n_all; /* they count from 1 */

static struct content contents[SIM_TXIDS];
static uint64_t txid_of_other[SIM_TXIDS];
static uint64_t newest_txid, acknowledged_txid;

/* ---- The model --------------------------------------------------------------------------- */

static int64_t put(bool *is_there, bool value)
{
    bool changes = *is_there != value;

    *is_there = value;
    return changes;
}

static int64_t perform(struct content *c, struct deed d, uint32_t id)
{
    int64_t n = 0;

    switch (d.kind) {
        case SET_SHELF:
        case SET_IF_EVEN:
            n = d.kind == SET_SHELF || c->shelf[d.key] % 2 == 0;
            c->shelf[d.key] = n ? id : c->shelf[d.key];
            return n;
        case ADD_NOTE:
        case COPY_NOTE:
            n = d.kind == ADD_NOTE || c->notes[d.key] > 0;
            c->notes[d.key] += (uint32_t)n;
            return n;
        case DROP_NOTES:
            n = c->notes[d.key];
            c->notes[d.key] = 0;
            return n;
        case ADD_NAME: return put(&c->names[d.key], true) ? 1 : REFUSED;
        case DROP_NAME: return put(&c->names[d.key], false);
        case ADD_SLOT:
        case BUMP_SLOT:
        case DROP_SLOT:
            n = (c->slots[d.key] == 0) == (d.kind == ADD_SLOT);
            c->slots[d.key] = d.kind == DROP_SLOT ? 0 : c->slots[d.key] + (uint32_t)n;
            return n;
        case FLAG_SLOT:
            n = c->slots[d.key] != 0;
            c->slots[d.key] = n ? 7 : 0;
            return n;
        case READ_SLOT: return c->slots[d.key];
        case READ_SHELF: return c->shelf[d.key];
        case FIND_NOTES: return c->notes[d.key];
        case READ_META: return (int64_t)(c->others - check_offset_get());
        default:
            for (int k = 0; k < KEYS; k++) {
                n += c->notes[k];
            }
            return n;
    }
}

/* *c becomes the content after the transaction. */
static bool explains(struct content *c, const struct shelving *s)
{
    unsigned i = 0;

    while (i < s->n && perform(c, s->deeds[i], (uint32_t)(s - all)) == s->answers[i]) {
        i++;
    }
    return i == s->n;
}

/* SQLite writes no page if a row stays as it is. Such a transaction is in no log, so it must change nothing. */
static void check_answers(const struct shelving *s, bool is_over)
{
    for (uint64_t txid = newest_txid; txid >= s->must_see; txid--) {
        struct content c = contents[txid];

        if (explains(&c, s) && (!is_over || memcmp(c.slots, contents[txid].slots, sizeof c.slots) == 0)) {
            return;
        }
    }
    broken("client %d.%d: \"%s\" with key %u answers %lld, and no committed state explains its transaction",
           sim.cur->node + 1, sim.cur->slot, kinds[s->deeds[s->n - 1].kind].sql, s->deeds[s->n - 1].key,
           (long long)s->answers[s->n - 1]);
}

void shelves_committed(uint64_t txid, uint64_t commit_id)
{
    struct shelving *s = &all[n_all];
    struct content *c = &contents[txid];

    newest_txid = txid;
    *c = contents[txid - 1];
    while (s > all && (commit_id == 0 || s->commit_id != commit_id)) {
        s--;
    }
    if (s == all) {
        txid_of_other[++c->others] = txid;
    } else if (s->txid != 0 || s->fate == FATE_NOT) {
        broken("shelving %td is committed %s", s - all, s->txid != 0 ? "twice" : "after it was refused");
    } else if (!explains(c, s)) {
        broken("shelving %td is committed on another state than it has read", s - all);
    } else {
        s->txid = txid;
        sim.counters[COUNT_careful_committed_behind] += s->is_behind;
    }
}

uint64_t shelves_txid_of(uint64_t n)
{
    return n + check_offset_get() <= contents[newest_txid].others ? txid_of_other[n + check_offset_get()] : UINT64_MAX;
}

/* ---- The workload ------------------------------------------------------------------------ */

static int execute(sqlite3 *db, struct deed d, unsigned id, int64_t *answer)
{
    sqlite3_stmt *s = NULL;
    int rc = sqlite3_prepare_v2(db, kinds[d.kind].sql, -1, &s, NULL);

    if (rc == SQLITE_OK) {
        sqlite3_bind_int64(s, 1, d.key);
        sqlite3_bind_int64(s, 2, id);
        sqlite3_bind_int64(s, 3, d.bytes);
        sqlite3_bind_zeroblob(s, 4, (int)d.bytes);
        rc = sqlite3_step(s);
    }
    *answer = rc == SQLITE_ROW ? sqlite3_column_int64(s, 0) : rc == SQLITE_DONE ? sqlite3_changes(db) : REFUSED;
    rc = rc == SQLITE_ROW || rc == SQLITE_DONE || rc == SQLITE_CONSTRAINT ? SQLITE_OK : sqlite3_extended_errcode(db);
    sqlite3_finalize(s);
    return rc;
}

static struct shelving *intend(struct app *a)
{
    uint64_t txid = shelves_txid_of(acknowledged);

    if (++n_all == INTENTS_MAX) {
        broken("too many writes");
    }
    a->proc->shelving = n_all;
    a->proc->lease = 0;
    a->proc->trail = (struct trail){0};
    all[n_all].must_see = txid > acknowledged_txid ? txid : acknowledged_txid;
    return &all[n_all];
}

int shelves_begin(struct app *a)
{
    intend(a);
    return sql_run(a->db, "BEGIN IMMEDIATE");
}

int shelves_do(struct app *a, struct deed d)
{
    struct shelving *s = &all[a->proc->shelving];
    int rc;

    swarm_compute();
    rc = execute(a->db, d, a->proc->shelving, &s->answers[s->n]);
    note("client %d.%d deed %d key %u rc %d answer %lld", a->node + 1, a->k, d.kind, d.key, rc,
         (long long)s->answers[s->n]);
    if (rc == SQLITE_OK) {
        s->deeds[s->n++] = d;
    }
    if (rc == SQLITE_OK && !a->pipelines) {
        sim.counters[COUNT_careful_answered_early] += a->proc->trail.careful_txid > newest_txid;
        check_answers(s, false);
    }
    return rc;
}

static int end(struct app *a, int rc)
{
    note("client %d.%d shelving %u rc %d", a->node + 1, a->k, a->proc->shelving, rc);
    sql_rollback(a->db);
    a->proc->shelving = 0;
    return rc;
}

int shelves_roll_back(struct app *a)
{
    return end(a, sql_run(a->db, "ROLLBACK"));
}

int shelves_commit(struct app *a)
{
    struct shelving *s = &all[a->proc->shelving];
    int rc = sql_run(a->db, "COMMIT");

    s->fate = fate_of(rc);
    if (s->txid != 0 ? s->fate == FATE_NOT : rc == SQLITE_OK && s->commit_id != 0) {
        broken("shelving %td is %s", s - all, s->txid != 0 ? "refused and committed" : "acknowledged and lost");
    }
    if (rc == SQLITE_OK && s->txid != 0) {
        acknowledged_txid = s->txid > acknowledged_txid ? s->txid : acknowledged_txid;
        rebuild_acknowledged(s->txid);
    } else if (rc == SQLITE_OK && s->n > 0) {
        check_answers(s, true);
    }
    return end(a, rc);
}

static struct deed draw(enum deed_kind below)
{
    struct deed d = {.key = (unsigned)rnd_below(KEYS), .bytes = chance(40) ? 40000 : (unsigned)rnd_below(1500)};
    unsigned sum = 0;

    for (enum deed_kind k = 0; k < below; k++) {
        sum += kinds[k].weight;
        d.kind = rnd_below(sum) < kinds[k].weight ? k : d.kind;
    }
    return d;
}

/* Some begin with their first write, and some go on after an error. */
int shelves_write(struct app *a)
{
    bool attaches = chance(60), goes_on = chance(500);
    unsigned left = (unsigned)rnd_between(1, 5);
    int rc;

    intend(a);
    if (chance(50)) {
        ambush_interrupt(a->proc);
    }
    rc = sql_run(a->db, chance(700) ? "BEGIN IMMEDIATE" : "BEGIN");
    while (left-- > 0 && (rc == SQLITE_OK || (goes_on && sqlite3_txn_state(a->db, "main") == SQLITE_TXN_WRITE))) {
        bool has_lock = sqlite3_txn_state(a->db, "main") == SQLITE_TXN_WRITE;

        if (has_lock && chance(50)) {
            rc = sql_run(a->db, "SAVEPOINT s; INSERT INTO notes(tag, pad) VALUES(0, zeroblob(900));"
                                "ROLLBACK TO s; RELEASE s");
            goes_on = false;
        } else {
            rc = shelves_do(a, draw(has_lock ? DEED_KINDS : FIRST_QUERY));
        }
    }
    attaches = attaches && rc == SQLITE_OK && sql_run(a->db, "ATTACH ':memory:' AS x") == SQLITE_OK;
    if (rc == SQLITE_OK ? chance(900) : goes_on && sqlite3_txn_state(a->db, "main") == SQLITE_TXN_WRITE) {
        rc = shelves_commit(a);
    } else {
        rc = end(a, SQLITE_ABORT);
    }
    if (attaches && sql_run(a->db, "DETACH x") != SQLITE_OK) {
        app_close(a);
    }
    return rc;
}

void shelves_check_final(sqlite3 *db)
{
    static const char *const probes[] = {"count(*) FROM names WHERE name", "total(v) FROM slots WHERE id",
                                         "v FROM shelf WHERE id", "count(*) FROM notes WHERE tag"};
    const struct content *c = &contents[newest_txid];

    for (unsigned key = 0; key < KEYS; key++) {
        const int64_t expected[] = {c->names[key], c->slots[key], c->shelf[key], c->notes[key]};

        for (size_t i = 0; i < sizeof probes / sizeof *probes; i++) {
            char sql[80];
            int64_t found, none;

            snprintf(sql, sizeof sql, "SELECT %s=%u", probes[i], key);
            if (sql_ask(db, sql, &found, &none) != SQLITE_OK || found != expected[i]) {
                broken("node %d: \"%s\" gives %lld, and the log implies %lld", sim.cur->node + 1, sql,
                       (long long)found, (long long)expected[i]);
            }
        }
    }
}

void shelves_commit_named(uint64_t commit_id, uint64_t careful_txid)
{
    all[sim.cur->shelving].commit_id = commit_id;
    all[sim.cur->shelving].is_behind = careful_txid > newest_txid;
}
