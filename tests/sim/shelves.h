/* Explicit transactions on many pages, and their model: see shelves.c. */
#ifndef FLOTILLA_SIM_SHELVES_H
#define FLOTILLA_SIM_SHELVES_H

#include "tests/sim/app.h"

enum deed_kind {
    SET_SHELF, SET_IF_EVEN, ADD_NOTE, COPY_NOTE, DROP_NOTES, ADD_NAME, DROP_NAME, ADD_SLOT, DROP_SLOT, BUMP_SLOT,
    FLAG_SLOT,
    FIRST_QUERY, READ_SHELF = FIRST_QUERY, FIND_NOTES, COUNT_NOTES, READ_META, READ_SLOT,
    DEED_KINDS
};

/* One statement. */
struct deed
{
    enum deed_kind kind;
    unsigned key, bytes;
};

extern const char shelves_schema[];

/* These return SQLite's extended code. A constraint error is an answer, and so SQLITE_OK. */
int shelves_write(struct app *a); /* a whole transaction, at random */
int shelves_begin(struct app *a);
int shelves_do(struct app *a, struct deed d);
int shelves_commit(struct app *a);
int shelves_roll_back(struct app *a);

#endif
