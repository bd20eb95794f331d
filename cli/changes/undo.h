/* The parts of `flotilla undo`.
 *
 *   1. The transaction's rows are downloaded into temporary tables, the spool (undo_spool.c). A changed
 *      table N has undo_N_before and undo_N_after, with the columns c0, c1 … and no affinity.
 *   2. The plan is a list of SQL statements over the spool (undo_plan.c). It deletes all after-images
 *      and then inserts all before-images, so rows can swap unique values. Triggers and cascades are
 *      off, because their effects are among the rows.
 *   3. The plan is run (undo_run.c), or printed together with the spool (undo_script.c).
 *
 * Only step 3 takes the write lock.
 *
 * The first failure is complained of and kept in rc. From then on queries return no rows, so callers
 * check once, at the end. Strings and rows that these functions return live as long as the undo. */
#ifndef FLOTILLA_CLI_UNDO_H
#define FLOTILLA_CLI_UNDO_H

#include <sqlite3.h>

#include "cli/changes/consumer.h"

#define UNDO_ROWS_SHOWN 10

/* What a connection needs for the plan, apart from the spool and disabled triggers. */
#define UNDO_SETUP "PRAGMA foreign_keys = OFF;\nCREATE TEMP TABLE undo_orphans(orphan);\n"

enum image { BEFORE, AFTER };

struct undo_column
{
    const char *name;
    const char *collation; /* in the primary key */
    unsigned place;        /* in the spool */
};

struct undo_columns
{
    struct undo_column *of;
    unsigned n;
};

enum undo_kind {
    KIND_ORDINARY,
    KIND_DOCUMENTS, /* a full-text table's own content: read here, written through that table */
    KIND_SEQUENCE,  /* sqlite_sequence, which is only ever raised */
    KIND_DERIVED    /* statistics, or a full-text index: its rows are only counted */
};

struct undo_table
{
    struct undo_table *next;
    const char *name;
    enum undo_kind kind;
    const char *owner;  /* the virtual table whose shadow table this is, or NULL */
    const char *target; /* the table that is written: this one or its owner */

    bool has_hidden_rowid;       /* then that is the first stored column */
    struct undo_columns stored;  /* all but VIRTUAL generated ones */
    struct undo_columns written; /* the target's, without generated ones */
    struct undo_columns key;     /* names a row: the primary key, or else the rowid */
    struct undo_columns address; /* finds exactly one row: the rowid, or else the primary key */

    const char *spool[2]; /* by enum image */
    sqlite3_stmt *insert[2];
    long long n_rows[2], n_updated;
    bool has_real_zero;
};

enum step_kind {
    STEP_PRECONDITION, /* a check that can also run before the lock is taken */
    STEP_CHECK,        /* selects a sentence for each reason to refuse */
    STEP_WRITE
};

struct undo_step
{
    enum step_kind kind;
    const char *sql;
    const char *subject;               /* the table to name if it fails */
    const struct undo_table *restores; /* if it inserts a batch of that table's before-images… */
    long long first, last;             /* …with these rowids in the spool */
};

struct undo
{
    sqlite3 *db;
    const char *label; /* of the database */
    uint64_t txid;
    uint64_t earlier_txid; /* where to find the old rows after a refusal; 0: that would not help */
    int rc;
    bool is_utf16, allows_orphans;
    json_t *pool;              /* owns strings and rows */
    json_t *old_schema;        /* the events that create its tables and triggers as of txid */
    long long n_changes;       /* that will be undone */
    FILE *sample;              /* gets a line for each of the first few */
    char *time;                /* of the transaction, for people; NULL until all of it has come */
    struct undo_table *tables; /* that it has changed */
    struct undo_step *steps;
    size_t n_steps;
};

/* ---- SQL (undo_sql.c). Formats are those of sqlite3_mprintf. ------------------------------- */

void undo_refuse(struct undo *u, const char *fmt, ...);
void undo_fail(struct undo *u, const char *subject); /* with SQLite's last error */
const char *undo_text(struct undo *u, const char *fmt, ...);
void undo_exec(struct undo *u, const char *sql);
sqlite3_stmt *undo_prepare(struct undo *u, const char *subject, const char *sql);

/* An array of rows. Each cell is text, or NULL. */
json_t *undo_query(struct undo *u, const char *fmt, ...);
const char *undo_cell(json_t *row, size_t column);

/* The first cell of those rows, or "". */
const char *undo_first(json_t *rows);

/* The pattern for each column. $n is its name, $q its name as a string, $s its name in the spool and $c
 * its collation. */
const char *undo_list(struct undo *u, const struct undo_columns *columns, const char *pattern,
                      const char *separator);

/* ---- Tables (undo_table.c) ----------------------------------------------------------------- */

void undo_add_column(struct undo_columns *list, struct undo_column column);
const struct undo_column *undo_find_column(const struct undo_columns *list, const char *name);

/* As the table is now. */
void undo_table_init(struct undo *u, struct undo_table *t, const char *name);
void undo_table_close(struct undo_table *t);

/* NULL: the transaction has not changed it. */
struct undo_table *undo_find_table(const struct undo *u, const char *name);
bool undo_writes(const struct undo_table *t);

/* Refuses unless the table and its triggers are as they were at txid. */
void undo_compare_schema(struct undo *u, const char *table);

/* An expression for "note (id=7)". column is a pattern for undo_list, such as "s.$s". */
const char *undo_row_name(struct undo *u, const struct undo_table *t, const char *column);

/* A condition: the table's row `m` is at the address of one of these images. */
const char *undo_is_among(struct undo *u, const struct undo_table *t, const char *images);

/* False if all values that these columns have in one image are also in the other one. */
bool undo_has_own_values(struct undo *u, const struct undo_table *t, const struct undo_columns *columns,
                         enum image image);

/* ---- The three steps ----------------------------------------------------------------------- */

void undo_download(struct undo *u, struct consumer *c);
const char *undo_spool_definition(struct undo *u, const struct undo_table *t, enum image image);

void undo_plan(struct undo *u);
struct undo_step *undo_add_step(struct undo *u, enum step_kind kind, const char *subject,
                                const char *sql);

/* undo_virtual.c: recognises a shadow table, and refuses if it cannot be undone through its owner. */
void undo_find_owner(struct undo *u, struct undo_table *t);

/* Each is called twice: for the steps that run while the tables hold the after-images, and for those
 * that run once they hold the before-images. */
void undo_plan_indexes(struct undo *u, enum image held);      /* undo_virtual.c */
void undo_plan_foreign_keys(struct undo *u, enum image held); /* undo_foreign.c */

/* Refuses what can be refused without the write lock. */
void undo_check(struct undo *u, bool for_script);

/* After a failure, closing the connection rolls back. */
void undo_run(struct undo *u, unsigned timeout_s);
void undo_print_script(struct undo *u);

/* The value of a query with one cell, as SQL. */
const char *undo_literal_of(struct undo *u, const char *query);

#endif
