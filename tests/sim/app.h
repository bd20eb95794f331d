/* An application, as client.c (its life, and its reads) shares it with its workloads. */
#ifndef FLOTILLA_SIM_APP_H
#define FLOTILLA_SIM_APP_H

#include "tests/sim/sim.h"

#define ACCOUNTS 20
#define OUTCOME_UNKNOWN (SQLITE_IOERR | (200 << 8))

/* What a write has read of the table meta. */
struct state
{
    int64_t n, h;
};

struct commit_token
{
    char text[200];
};

struct app
{
    int node, k;
    struct proc *proc;
    struct coro *coro;
    sqlite3 *db;
    sqlite3 *side;  /* its connection to side.db, or NULL */
    bool attaches;  /* there, app.db is the main database */
    enum read_level level, side_level; /* of the two connections */
    bool pipelines; /* PRAGMA flotilla_pipeline: its transactions may read uncommitted rows */
    bool resting;   /* between two operations */
    bool done;
    unsigned writing;  /* its intent + 1; 0: none */
    uint64_t began;    /* when that write began */
    uint64_t must_see; /* the highest n that was acknowledged by then */
    struct commit_token token_before;
    uint64_t trying_since; /* while sim.steady; 0: its last write was committed */
    struct state read; /* by its current write; n is -1 before that */
};

/* ---- client.c ---- */

/* These return SQLite's extended code. x and y: the first row's first columns, or -1. */
int sql_run(sqlite3 *db, const char *sql);
int sql_ask(sqlite3 *db, const char *sql, int64_t *x, int64_t *y);
void sql_rollback(sqlite3 *db);
void app_open(struct app *a);
void app_close(struct app *a);
int app_pipeline(struct app *a);
int read_fresh(struct app *a);
int read_linearizable(struct app *a);
void pause_ms(uint64_t low, uint64_t high);

/* ---- write.c ---- */

extern const char write_schema[];
extern uint64_t acknowledged; /* the highest n */

/* Gives a new connection the SQL functions that the writes call. */
void write_prepare(struct app *a);

void write_acknowledge(const struct intent *it); /* of either database */

enum fate fate_of(int rc); /* of a commit that has returned rc */

/* One write. These return SQLite's extended code. */
int write_statement(struct app *a);
int write_transaction(struct app *a);
int write_begin(struct app *a);  /* its first part; a failure ends the transaction */
int write_commit(struct app *a); /* the rest */

/* A statement or transaction that takes the write lock, and changes nothing. */
int write_nothing(struct app *a);

/* The application was killed: what does that mean for its write? */
void write_killed(struct app *a);

/* ---- tokens.c ---- */

struct commit_token tokens_last(sqlite3 *db);
void tokens_keep(sqlite3 *db, const struct commit_token *before, struct intent *it); /* for tokens_ask_any() */
void tokens_ask(sqlite3 *db, struct commit_token t, struct intent *it);
void tokens_ask_any(sqlite3 *db);

/* ---- side.c ---- */

void side_acknowledge_write(uint64_t version);
bool side_is_written(void); /* a write has been acknowledged */
int side_look(struct app *a);
int side_write(struct app *a);
int side_make(struct app *a); /* without a write */
int side_drop(struct app *a);
void side_act(struct app *a); /* one of these */
void side_close(struct app *a);

/* ---- lives.c ---- */

bool lives_run_errand(struct app *a); /* false: it has none */

#endif
