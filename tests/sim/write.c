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
#include <string.h>

#include "tests/sim/app.h"
#include "tests/sim/programs.h"

#define REPLICA_WAIT_US 2000000

struct intent intents[INTENTS_MAX];
unsigned n_intents;
uint64_t acknowledged;

const char write_schema[] =
    "CREATE TABLE meta(n, h);"
    "CREATE TABLE list(id INTEGER PRIMARY KEY, n, h, payer, payee, sum, v);"
    "CREATE TABLE bank(id INTEGER PRIMARY KEY, amount);"
    "CREATE TRIGGER work AFTER INSERT ON list WHEN new.h NOT NULL BEGIN"
    "  UPDATE meta SET n=new.n, h=new.h;"
    "  UPDATE bank SET amount=amount-new.sum WHERE id=new.payer;"
    "  UPDATE bank SET amount=amount+new.sum WHERE id=new.payee;"
    "END;"
    "INSERT INTO meta VALUES(0, 1);"
    "WITH RECURSIVE i(x) AS (SELECT 0 UNION ALL SELECT x+1 FROM i WHERE x<19)"
    "  INSERT INTO bank SELECT x, 100 FROM i";

/* Scripts and the liveness phase have only short and plain writes. */
static bool varies(unsigned per_thousand)
{
    return !sim.steady && !sim.scripted && chance(per_thousand);
}

/* ---- Fates ------------------------------------------------------------------------------ */

static void begin(struct app *a)
{
    a->began = sim.now;
    a->must_see = acknowledged;
    a->read.n = -1;
    a->proc->trail = (struct trail){0};
}

static unsigned intend(struct app *a)
{
    unsigned id = n_intents++;

    if (n_intents >= INTENTS_MAX) {
        broken("too many writes");
    }
    intents[id].fate = FATE_WRITING;
    a->writing = id + 1;
    a->proc->lease = runners_choose_lease();
    a->token_before = tokens_last(a->db);
    begin(a);
    if (chance(50)) {
        ambush_interrupt(a->proc);
    }
    return id;
}

/* What the write has read is a committed state. */
static void check_read(const struct app *a)
{
    check_seen(a->node, (uint64_t)a->read.n, (uint64_t)a->read.h, false);
}

/* Under the write lock, a client sees all that was acknowledged before it asked for the lock. */
static void check_fresh(const struct app *a, const char *what)
{
    if (a->read.n < (int64_t)a->must_see) {
        broken("client %d.%d: %s of %.6f s sees %lld after %llu was acknowledged", a->node + 1, a->k, what,
               (double)a->began / 1e6, (long long)a->read.n, (unsigned long long)a->must_see);
    }
}

void write_acknowledge(const struct intent *it)
{
    if (it->is_of_side) {
        side_acknowledge_write(it->n);
    } else if (it->n > acknowledged) {
        acknowledged = it->n;
    }
    readers_wake();
}

static void acknowledge(const struct app *a, const struct intent *it)
{
    check_acknowledged(it->n);
    doom_acknowledged();
    check_read(a);
    write_acknowledge(it);
}

enum fate fate_of(int rc)
{
    return rc == SQLITE_OK ? FATE_OK : rc == OUTCOME_UNKNOWN ? FATE_UNKNOWN : FATE_NOT;
}

/* rc: what COMMIT, or the statement that commits by itself, has returned. */
static void committed(struct app *a, struct intent *it, int rc)
{
    leases_count_write(rc == SQLITE_OK);
    it->fate = fate_of(rc);
    it->n = (uint64_t)(a->read.n + 1);
    tokens_keep(a->db, &a->token_before, it);
    if (it->fate == FATE_OK) {
        count(write_ok);
        trail_committed();
    } else if (it->fate == FATE_UNKNOWN) {
        count(write_unknown);
        a->proc->trail = (struct trail){0};
        sql_rollback(a->db);
    } else {
        count(write_not);
    }
    for (int i = 0; i < 5 && it->fate == FATE_UNKNOWN; i++) {
        pause_ms(10, sim.scripted && i == 0 ? 10 : 500);
        tokens_ask(a->db, tokens_last(a->db), it);
    }
    if (it->fate == FATE_OK) {
        acknowledge(a, it);
    }
}

/* An application reads what it has just committed, whoever has published that. If it has learned
 * the outcome from others, it waits for its replica, but for REPLICA_WAIT_US at most. */
static void read_own_write(struct app *a, const struct intent *it)
{
    int64_t n, h;

    if (sql_ask(a->db, "SELECT n, h FROM meta", &n, &h) == SQLITE_OK && (uint64_t)n < it->n) {
        broken("node %d: a client has committed %llu, and reads %lld", a->node + 1,
               (unsigned long long)it->n, (long long)n);
    }
}

static int finish(struct app *a, unsigned id, int rc)
{
    const struct intent *it = &intents[id];
    bool unanswered = a->proc->trail.pending != 0;
    bool waited_in_vain = unanswered && sim.now - a->began >= machine_span_us(a->proc, REPLICA_WAIT_US);

    note("client %d.%d write %u rc %d n %lld fate %d", a->node + 1, a->k, id, rc,
         (long long)a->read.n + 1, (int)it->fate);
    sim.counters[COUNT_write_interrupted] += rc == SQLITE_INTERRUPT;
    sql_rollback(a->db);
    a->writing = 0;
    a->proc->trail = (struct trail){0};
    if (rc == SQLITE_OK && !waited_in_vain && (unanswered || (!sim.scripted && chance(300)))) {
        read_own_write(a, it);
    }
    return rc;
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
    const char *make_room = "";
    char sql[300];
    unsigned bytes = chance(50) ? 40000 : (unsigned)rnd_below(2000);

    if (swarm_has(WITH_LARGE_WRITES) && chance(a->proc->lease != 0 ? 30 : 10)) {
        count(write_fragmented); /* more than a record holds */
        bytes = 2500000;
        runners_aim(a->proc->lease);
        make_room = "UPDATE list SET v=NULL WHERE length(v) > 1000000;";
    }
    h = (int64_t)(mix((uint64_t)h, id) >> 1);
    snprintf(sql, sizeof sql,
             "%sINSERT INTO list(id, n, v) VALUES(%u, %lld, randomblob(%u));"
             "UPDATE meta SET n=%lld, h=%lld",
             make_room, id, (long long)n, bytes, (long long)n, (long long)h);
    return sql_run(a->db, sql);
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
    return sql_run(a->db, sql);
}

static int change_and_undo(struct app *a)
{
    return sql_run(a->db, "SAVEPOINT s; UPDATE bank SET amount=0;"
                          "INSERT INTO list(id, n, v) SELECT id+1000000, -n, randomblob(3000) "
                          "FROM list LIMIT 30; ROLLBACK TO s; RELEASE s");
}

static int lock_and_read(struct app *a)
{
    bool is_plain = varies(300);
    int rc = sql_run(a->db, is_plain ? "PRAGMA flotilla_reserve=always; BEGIN" : "BEGIN IMMEDIATE");

    if (rc == SQLITE_OK) {
        rc = sql_ask(a->db, "SELECT n, h FROM meta", &a->read.n, &a->read.h);
    }
    if (is_plain) {
        sim.counters[COUNT_always_made_writer] += sqlite3_txn_state(a->db, "main") == SQLITE_TXN_WRITE;
        sql_run(a->db, "PRAGMA flotilla_reserve=auto");
    }
    if (rc == SQLITE_OK) {
        check_fresh(a, "BEGIN IMMEDIATE");
    }
    if (rc == SQLITE_OK && !a->pipelines) {
        check_read(a);
    }
    return rc;
}

/* Its snapshot may be old, and then its first change must be refused. Sometimes it begins as the readers do. */
static int read_and_lock(struct app *a)
{
    int rc = sql_run(a->db, "BEGIN");

    if (rc == SQLITE_OK) {
        rc = sql_ask(a->db, chance(300) ? "SELECT n, h FROM meta" : "SELECT n, h FROM meta AS writer",
                     &a->read.n, &a->read.h);
    }
    if (rc == SQLITE_OK) {
        rc = sql_run(a->db, "DELETE FROM meta WHERE n < 0");
    }
    if (rc == SQLITE_OK) {
        check_fresh(a, "a transaction that has read first");
    }
    return rc;
}

static int change(struct app *a, unsigned id)
{
    int rc = varies(200) ? read_and_lock(a) : lock_and_read(a);

    if (rc == SQLITE_OK && varies(100)) {
        rc = change_and_undo(a);
    }
    if (rc == SQLITE_OK && varies(12)) {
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

int write_begin(struct app *a)
{
    unsigned id = intend(a);
    int rc = change(a, id);

    if (rc == SQLITE_OK && !sim.healing && varies(50)) {
        count(rolled_back);
        rc = SQLITE_ABORT;
    }
    if (rc == SQLITE_OK) {
        return rc;
    }
    intents[id].fate = FATE_NOT;
    return finish(a, id, rc);
}

int write_commit(struct app *a)
{
    unsigned id = a->writing - 1;
    int rc;

    intents[id].fate = FATE_UNKNOWN;
    rc = sql_run(a->db, "COMMIT");
    committed(a, &intents[id], rc);
    return finish(a, id, rc);
}

int write_transaction(struct app *a)
{
    int rc = write_begin(a);

    return rc == SQLITE_OK ? write_commit(a) : rc;
}

/* ---- Single statements -------------------------------------------------------------------- */

/* saw(n, h) returns the next h. From here on the statement may be committed. If SQLite runs it
 * again, the last run counts. */
static void saw(sqlite3_context *ctx, int argc, sqlite3_value **argv)
{
    struct app *a = sqlite3_user_data(ctx);

    (void)argc;
    sim.counters[COUNT_statement_rerun] += a->read.n >= 0;
    a->read = (struct state){sqlite3_value_int64(argv[0]), sqlite3_value_int64(argv[1])};
    if (a->writing != 0) {
        intents[a->writing - 1].fate = FATE_UNKNOWN;
        sqlite3_result_int64(ctx, (int64_t)(mix((uint64_t)a->read.h, a->writing - 1) >> 1));
    }
    check_fresh(a, "a statement");
    swarm_compute();
    trail_in_statement();
}

/* still(name, value, value before the statement) is true: a rerun sees nothing of the lost run. */
static void still(sqlite3_context *ctx, int argc, sqlite3_value **argv)
{
    (void)argc;
    if (sqlite3_value_int64(argv[1]) != sqlite3_value_int64(argv[2])) {
        broken("client %d.%d: a statement sees %s %lld, which was %lld before its first run", sim.cur->node + 1,
               sim.cur->slot, sqlite3_value_text(argv[0]), sqlite3_value_int64(argv[1]), sqlite3_value_int64(argv[2]));
    }
    sqlite3_result_int(ctx, 1);
}

/* These two only watch, so their statements may share the lock. */
WRAP(bool, vdbe_calls_application, sqlite3_stmt *s)
{
    return strstr(sqlite3_sql(s), "saw(") == NULL && __real_vdbe_calls_application(s);
}

void write_prepare(struct app *a)
{
    sqlite3_create_function(a->db, "saw", 2, SQLITE_UTF8, a, saw, NULL, NULL);
    sqlite3_create_function(a->db, "still", 3, SQLITE_UTF8, NULL, still, NULL, NULL);
}

int write_statement(struct app *a)
{
    unsigned id = intend(a);
    unsigned bytes = chance(50) ? 40000 : (unsigned)rnd_below(2000);
    unsigned payer = (unsigned)rnd_below(ACCOUNTS), payee = (unsigned)rnd_below(ACCOUNTS);
    unsigned sum = (unsigned)rnd_below(30);
    const char *filler = varies(700) || sim.steady ? "randomblob" : "zeroblob"; /* a rerun may write the same pages */
    char sql[400];
    int rc;

    if (swarm_has(WITH_LARGE_WRITES) && chance(3)) {
        bytes = 1100000; /* too long to be committed with others */
    }
    snprintf(sql, sizeof sql,
             "INSERT INTO list SELECT %u, n+1, saw(n, h), %u, %u, %u, %s(%u) FROM meta "
             "WHERE still('the rowid', last_insert_rowid(), %lld) AND still('the count', changes(), %d)",
             id, payer, payee, sum, filler, bytes, sqlite3_last_insert_rowid(a->db), sqlite3_changes(a->db));
    rc = sql_run(a->db, sql);
    committed(a, &intents[id], rc);
    return finish(a, id, rc);
}

/* ---- Writes that change nothing ------------------------------------------------------------ */

/* Its success or its error tells the application about the rows that it has read, so they must be committed. */
int write_nothing(struct app *a)
{
    unsigned how = sim.scripted ? 2 : (unsigned)rnd_below(4);
    int rc;

    begin(a);
    if (how == 0) {
        rc = lock_and_read(a);
        if (rc == SQLITE_OK) {
            rc = sql_run(a->db, "COMMIT");
        }
        sql_rollback(a->db);
    } else if (how == 1) { /* a constraint error */
        rc = sql_run(a->db, "INSERT INTO bank SELECT 0, saw(n, h) FROM meta");
    } else {
        rc = sql_run(a->db, "DELETE FROM meta WHERE saw(n, h) IS NOT NULL");
    }
    if (rc == SQLITE_OK || (rc & 0xff) == SQLITE_CONSTRAINT) {
        count(wrote_nothing);
        sim.counters[COUNT_read_behind_pending] += a->proc->trail.shared;
        check_read(a);
    }
    a->proc->trail = (struct trail){0};
    return rc;
}
