/* The applications' writes. Each is recorded before it begins; its fate is what the application
 * was told:
 *
 *   WRITING --COMMIT begins--> UNKNOWN --SQLITE_OK--> OK
 *      |                          |------refused----> NOT
 *      |                          +------51210: asks flotilla_committed()
 *      +--refused, killed, rolled back--> NOT
 *
 * A write adds 1 to meta.n, folds its number into meta.h and appends to list; some move money
 * between accounts. It is either of these:
 *
 *  - an explicit transaction. Some write much (a cache spill), use savepoints, or roll back
 *  - one statement, which shares the lock with others. A trigger does the work. The SQL function
 *    saw() tells the application what the statement has read, and so its place in the list.
 *    SQLite runs a refused statement again, so a lost link taken for a refusal commits it twice */
#include <stdio.h>

#include "tests/sim/app.h"
#include "tests/sim/programs.h"

#define UNKNOWN (SQLITE_IOERR | (200 << 8))
#define REPLICA_WAIT_US 2000000

struct intent intents[INTENTS_MAX];
unsigned n_intents;
uint64_t acknowledged;

const char write_schema[] =
    "CREATE TABLE meta(n, h);"
    "CREATE TABLE list(id INTEGER PRIMARY KEY, n, v);"
    "CREATE TABLE bank(id INTEGER PRIMARY KEY, amount);"
    "CREATE VIEW work(id, n, h, bytes, payer, payee, sum) AS SELECT 0, 0, 0, 0, 0, 0, 0;"
    "CREATE TRIGGER do_work INSTEAD OF INSERT ON work BEGIN"
    "  INSERT INTO list VALUES(new.id, new.n, randomblob(new.bytes));"
    "  UPDATE meta SET n=new.n, h=new.h;"
    "  UPDATE bank SET amount=amount-new.sum WHERE id=new.payer;"
    "  UPDATE bank SET amount=amount+new.sum WHERE id=new.payee;"
    "END;"
    "INSERT INTO meta VALUES(0, 1);"
    "WITH RECURSIVE i(x) AS (SELECT 0 UNION ALL SELECT x+1 FROM i WHERE x<19)"
    "  INSERT INTO bank SELECT x, 100 FROM i";

/* ---- Fates ------------------------------------------------------------------------------ */

static unsigned intend(struct app *a)
{
    unsigned id = n_intents++;

    if (n_intents >= INTENTS_MAX) {
        broken("too many writes");
    }
    intents[id].fate = FATE_WRITING;
    a->writing = id + 1;
    a->began = sim.now;
    a->proc->lease = runners_choose_lease();
    a->read.n = -1;
    a->proc->trail = (struct trail){0};
    return id;
}

/* What the write has read is a committed state. */
static void check_read(const struct app *a)
{
    check_seen(a->node, (uint64_t)a->read.n, (uint64_t)a->read.h, false);
}

static void acknowledge(const struct app *a, struct intent *it)
{
    it->fate = FATE_OK;
    it->n = (uint64_t)(a->read.n + 1);
    check_acknowledged(it->n);
    doom_acknowledged();
    check_read(a);
    acknowledged = it->n > acknowledged ? it->n : acknowledged;
}

/* What the daemon says later, or nothing. */
static void ask_outcome(struct app *a, struct intent *it)
{
    char sql[200];
    int64_t result, none;
    sqlite3_stmt *s = NULL;
    char token[64] = "";

    if (sqlite3_prepare_v2(a->db, "SELECT flotilla_last_commit()", -1, &s,
                           NULL) == SQLITE_OK &&
        sqlite3_step(s) == SQLITE_ROW && sqlite3_column_text(s, 0) != NULL) {
        snprintf(token, sizeof token, "%s", sqlite3_column_text(s, 0));
    }
    sqlite3_finalize(s);
    snprintf(sql, sizeof sql, "SELECT flotilla_committed('%s')", token);
    for (int i = 0; i < 5 && token[0] != '\0'; i++) {
        pause_ms(10, 500);
        if (app_ask(a, sql, &result, &none) == SQLITE_OK && result >= 0) {
            count(outcome_asked);
            it->fate = FATE_NOT;
            if (result == 1) {
                acknowledge(a, it);
            }
            return;
        }
    }
}

/* rc: what COMMIT, or the statement that commits by itself, has returned. */
static void committed(struct app *a, struct intent *it, int rc)
{
    leases_count_write(rc == SQLITE_OK);
    if (rc == SQLITE_OK) {
        count(write_ok);
        trail_committed();
        acknowledge(a, it);
    } else if (rc == UNKNOWN) {
        count(write_unknown);
        a->proc->trail = (struct trail){0};
        app_rollback(a);
        ask_outcome(a, it);
    } else {
        it->fate = FATE_NOT;
        count(write_not);
    }
}

/* An application reads what it has just committed, whoever has published that. If it has learned
 * the outcome from others, it waits for its replica, but for REPLICA_WAIT_US at most. */
static void read_own_write(struct app *a, const struct intent *it)
{
    int64_t n, h;

    if (app_ask(a, "SELECT n, h FROM meta", &n, &h) == SQLITE_OK && (uint64_t)n < it->n) {
        broken("node %d: a client has committed %llu, and reads %lld", a->node + 1,
               (unsigned long long)it->n, (long long)n);
    }
}

static bool finish(struct app *a, unsigned id, int rc)
{
    const struct intent *it = &intents[id];
    bool unanswered = a->proc->trail.pending != 0;
    bool waited_in_vain = unanswered && sim.now - a->began >= REPLICA_WAIT_US;

    note("client %d.%d write %u rc %d n %lld fate %d", a->node + 1, a->k, id, rc,
         (long long)a->read.n + 1, (int)it->fate);
    app_rollback(a);
    a->writing = 0;
    a->proc->trail = (struct trail){0};
    if (rc == SQLITE_OK && !waited_in_vain && (unanswered || chance(300))) {
        read_own_write(a, it);
    }
    return it->fate == FATE_OK;
}

void write_killed(struct app *a)
{
    if (a->writing != 0) {
        count(client_killed_writing);
        if (intents[a->writing - 1].fate == FATE_WRITING) {
            intents[a->writing - 1].fate = FATE_NOT;
        }
        a->writing = 0;
    }
}

/* ---- Explicit transactions ---------------------------------------------------------------- */

static int change_list(struct app *a, unsigned id, int64_t n, int64_t h)
{
    char sql[300];
    unsigned bytes = chance(50) ? 40000 : (unsigned)rnd_below(2000);

    if (!sim.steady && chance(a->proc->lease != 0 ? 30 : 10)) {
        count(write_fragmented); /* more than a record holds */
        bytes = 2500000;
        runners_aim(a->proc->lease);
        app_run(a, "UPDATE list SET v=NULL WHERE length(v) > 1000000");
    }
    h = (int64_t)(mix((uint64_t)h, id) >> 1);
    snprintf(sql, sizeof sql,
             "INSERT INTO list VALUES(%u, %lld, randomblob(%u));"
             "UPDATE meta SET n=%lld, h=%lld",
             id, (long long)n, bytes, (long long)n, (long long)h);
    return app_run(a, sql);
}

static int change_bank(struct app *a)
{
    char sql[300];
    int from = (int)rnd_below(ACCOUNTS), to = (int)rnd_below(ACCOUNTS);
    int amount = (int)rnd_below(30);

    snprintf(sql, sizeof sql,
             "UPDATE bank SET amount=amount-%d WHERE id=%d;"
             "UPDATE bank SET amount=amount+%d WHERE id=%d",
             amount, from, amount, to);
    return app_run(a, sql);
}

static int change_and_undo(struct app *a)
{
    return app_run(a, "SAVEPOINT s; UPDATE bank SET amount=0;"
                      "INSERT INTO list SELECT id+1000000, -n, randomblob(3000) "
                      "FROM list LIMIT 30; ROLLBACK TO s; RELEASE s");
}

static int change(struct app *a, unsigned id)
{
    int rc = app_ask(a, "SELECT n, h FROM meta", &a->read.n, &a->read.h);

    if (rc == SQLITE_OK && !a->pipelines) {
        check_read(a);
    }
    if (rc == SQLITE_OK && !sim.steady && chance(100)) {
        rc = change_and_undo(a);
    }
    if (rc == SQLITE_OK && !sim.steady && chance(12)) {
        pause_ms(1, 4000); /* over its share, maybe */
    }
    if (rc == SQLITE_OK) {
        rc = change_list(a, id, a->read.n + 1, a->read.h);
    }
    if (rc == SQLITE_OK && chance(500)) {
        rc = change_bank(a);
    }
    return rc;
}

bool write_transaction(struct app *a)
{
    unsigned id = intend(a);
    struct intent *it = &intents[id];
    int rc = app_run(a, "BEGIN IMMEDIATE");

    if (rc == SQLITE_OK) {
        rc = change(a, id);
    }
    if (rc == SQLITE_OK && !sim.healing && chance(50)) {
        count(rolled_back);
        rc = SQLITE_ABORT;
    }
    if (rc == SQLITE_OK) {
        it->fate = FATE_UNKNOWN;
        rc = app_run(a, "COMMIT");
        committed(a, it, rc);
    } else {
        it->fate = FATE_NOT;
    }
    return finish(a, id, rc);
}

/* ---- Single statements -------------------------------------------------------------------- */

/* saw(n, h) returns the next h. From here on the statement may be committed. If SQLite runs it
 * again, the last run counts. */
static void saw(sqlite3_context *ctx, int argc, sqlite3_value **argv)
{
    struct app *a = sqlite3_user_data(ctx);

    (void)argc;
    a->read = (struct state){sqlite3_value_int64(argv[0]), sqlite3_value_int64(argv[1])};
    if (a->writing != 0) {
        intents[a->writing - 1].fate = FATE_UNKNOWN;
        sqlite3_result_int64(ctx, (int64_t)(mix((uint64_t)a->read.h, a->writing - 1) >> 1));
    }
}

void write_prepare(struct app *a)
{
    sqlite3_create_function(a->db, "saw", 2, SQLITE_UTF8, a, saw, NULL, NULL);
}

bool write_statement(struct app *a)
{
    unsigned id = intend(a);
    unsigned bytes = chance(50) ? 40000 : (unsigned)rnd_below(2000);
    unsigned payer = (unsigned)rnd_below(ACCOUNTS), payee = (unsigned)rnd_below(ACCOUNTS);
    unsigned sum = (unsigned)rnd_below(30);
    char sql[200];
    int rc;

    if (!sim.steady && chance(2)) {
        bytes = 1100000; /* too long to be committed with others */
    }
    snprintf(sql, sizeof sql,
             "INSERT INTO work SELECT %u, n+1, saw(n, h), %u, %u, %u, %u FROM meta", id, bytes,
             payer, payee, sum);
    rc = app_run(a, sql);
    committed(a, &intents[id], rc);
    return finish(a, id, rc);
}

/* Its success tells the application about the rows that it has read, so they must be committed. */
void write_nothing(struct app *a)
{
    a->read.n = -1;
    if (app_run(a, "DELETE FROM meta WHERE saw(n, h) IS NOT NULL") == SQLITE_OK) {
        sim.counters[COUNT_read_behind_pending] += a->proc->trail.shared;
        check_read(a);
    }
    a->proc->trail = (struct trail){0};
}
