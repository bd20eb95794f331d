/* The checkers: each judges the operations of its kind in a history.
 *
 * A verdict is valid, invalid, or undecided: a limit was hit, or the history
 * lacks what a judgement needs (no operation of the kind, no final read). A
 * history in which nothing could have been found wrong is never valid.
 *
 * Each checker stands in its own file, with the fields of its kind, the
 * algorithm and its source at the head. They are pure functions of the
 * history, single-threaded, and keep nothing. */
#ifndef FLOTILLA_HISTORY_CHECK_H
#define FLOTILLA_HISTORY_CHECK_H

#include <stddef.h>

#include "cli/checker/history.h"

#define VERDICT_FINDINGS_MAX 10 /* are kept; all are counted */

enum judgement { JUDGED_VALID, JUDGED_INVALID, JUDGED_UNDECIDED };

struct finding
{
    const char *anomaly; /* its name, static */
    char *text;          /* the operations involved, in lines; owned */
};

struct verdict
{
    const char *checker; /* static */
    enum judgement judgement;
    size_t n_judged; /* operations, or databases */
    size_t n_found;
    struct finding findings[VERDICT_FINDINGS_MAX];
    char *note; /* why undecided, or what is malformed; owned, or NULL */
};

/* FLO_OK and a verdict; FLO_INVALID when an operation lacks a field of its
 * kind: the note then names file and line. Either way the caller closes the
 * verdict. */
typedef int check_fn(const struct history *h, struct verdict *v);

check_fn check_replay, check_list_append, check_register, check_bank,
    check_set, check_counter;

struct checker
{
    const char *name;
    const char *kind; /* of the operations it judges */
    check_fn *check;
};

extern const struct checker checkers[]; /* ends with a NULL name */

/* Are these SQLite files sound and equal, page by page? See convergence.c. */
int check_databases(const char *const *paths, size_t n, struct verdict *v);

/* Are these positions, "txid:checksum", equal? names: of the nodes. */
int check_positions(const char *const *names, const char *const *positions,
                    size_t n, struct verdict *v);

void verdict_close(struct verdict *v);
const char *verdict_word(const struct verdict *v); /* "valid" … */

/* ---- For the checkers --------------------------------------------------- */

void verdict_init(struct verdict *v, const char *checker);

/* Invalid from now on. Takes text, which must be malloc'd. */
void verdict_add(struct verdict *v, const char *anomaly, char *text);

/* Like it; the text is fmt with one line for the operation below. */
void verdict_op(struct verdict *v, const struct history *h,
                const struct operation *op, const char *anomaly,
                const char *fmt, ...) __attribute__((format(printf, 5, 6)));

/* Not valid; stays invalid if it is. The first reason is kept. */
void verdict_undecided(struct verdict *v, const char *fmt, ...)
    __attribute__((format(printf, 2, 3)));

/* FLO_INVALID, with the note "FILE:LINE: …". */
int verdict_malformed(struct verdict *v, const struct history *h,
                      const struct operation *op, const char *fmt, ...)
    __attribute__((format(printf, 4, 5)));

/* The kind's field "f" as an index into names, which end with NULL, or -1. */
int operation_function(const struct operation *op, const char *const *names);

bool operation_is(const struct operation *op, const char *kind);
bool operation_flag(const struct operation *op, const char *name);

#endif
