/* An application, as client.c (its life, and its reads) and write.c share it. */
#ifndef FLOTILLA_SIM_APP_H
#define FLOTILLA_SIM_APP_H

#include "tests/sim/sim.h"

#define ACCOUNTS 20

/* What a write has read of the table meta. */
struct state
{
    int64_t n, h;
};

struct app
{
    int node, k;
    struct proc *proc;
    struct coro *coro;
    sqlite3 *db;
    bool pipelines; /* PRAGMA flotilla_pipeline: its transactions may read uncommitted rows */
    bool resting;   /* between two operations */
    bool done;
    unsigned writing;  /* its intent + 1; 0: none */
    uint64_t began;    /* when that write began */
    uint64_t trying_since; /* while sim.steady; 0: its last write was committed */
    struct state read; /* by its current write; n is -1 before that */
};

/* ---- client.c ---- */

/* These return SQLite's extended code. x and y: the first row's first columns, or -1. */
int app_run(struct app *a, const char *sql);
int app_ask(struct app *a, const char *sql, int64_t *x, int64_t *y);
void app_rollback(struct app *a);
void pause_ms(uint64_t low, uint64_t high);

/* ---- write.c ---- */

extern const char write_schema[];
extern uint64_t acknowledged; /* the highest n */

/* Gives a new connection the SQL functions that the writes call. */
void write_prepare(struct app *a);

/* One write. True: it was committed. */
bool write_transaction(struct app *a);
bool write_statement(struct app *a);

/* A statement that could write, and finds nothing to change. */
void write_nothing(struct app *a);

/* The application was killed: what does that mean for its write? */
void write_killed(struct app *a);

#endif
