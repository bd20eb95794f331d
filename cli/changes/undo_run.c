/* Running the plan of an undo as one transaction; see undo.h. */
#include "cli/changes/undo.h"
#include "cli/import.h"
#include "core/error.h"

/* Counts a reason to refuse, and names it unless there are too many. */
static void object(unsigned *n, const char *reason)
{
    if (++*n <= UNDO_ROWS_SHOWN) {
        complain("%.1000s", reason);
    } else {
        complain("and more rows");
    }
}

/* SQLite does not say which row has broken a constraint, so the batch is inserted again row by row. */
static void name_rejected_rows(struct undo *u, const struct undo_step *step, unsigned *n)
{
    const struct undo_table *t = step->restores;
    sqlite3_stmt *one = undo_prepare(u, step->subject, undo_text(u, "%s AND rowid = ?", step->sql));

    for (long long row = step->first; one != NULL && row <= step->last && *n <= UNDO_ROWS_SHOWN; row++) {
        if (sqlite3_get_autocommit(u->db)) { /* an error has rolled back; the row would be committed */
            break;
        }
        sqlite3_bind_int64(one, 1, row);
        if (sqlite3_step(one) != SQLITE_DONE) {
            const char *why = undo_text(u, "%s", sqlite3_errmsg(u->db));

            object(n, undo_first(undo_query(u, "SELECT %s || ': %q' FROM temp.%s WHERE rowid = %lld",
                                            undo_row_name(u, t, "$s"), why, t->spool[BEFORE], row)));
        }
        sqlite3_reset(one);
    }
    sqlite3_finalize(one);
}

/* Adds the reasons to refuse to *n. */
static void run_step(struct undo *u, const struct undo_step *step, unsigned *n)
{
    sqlite3_stmt *stmt = undo_prepare(u, step->subject, step->sql);
    int rc = SQLITE_DONE;

    while (stmt != NULL && *n <= UNDO_ROWS_SHOWN && (rc = sqlite3_step(stmt)) == SQLITE_ROW) {
        object(n, (const char *)sqlite3_column_text(stmt, 0));
    }
    if (rc == SQLITE_CONSTRAINT && step->restores != NULL) {
        name_rejected_rows(u, step, n);
        u->rc = CLI_REFUSED;
    } else if (rc != SQLITE_DONE && rc != SQLITE_ROW) {
        undo_fail(u, step->subject);
    }
    sqlite3_finalize(stmt);
}

void undo_check(struct undo *u, bool for_script)
{
    unsigned n = 0;

    for (size_t i = 0; i < u->n_steps && u->rc == CLI_OK; i++) {
        const struct undo_step *step = &u->steps[i];
        sqlite3_stmt *stmt;
        int rc = sqlite3_prepare_v2(u->db, step->sql, -1, &stmt, NULL);

        if (rc != SQLITE_OK && for_script) { /* the shell may have the collation or function */
            complain("note: the statements for %s would fail here: %s", step->subject,
                     sqlite3_errmsg(u->db));
        } else if (rc != SQLITE_OK) {
            undo_fail(u, step->subject);
        } else if (step->kind == STEP_PRECONDITION) {
            run_step(u, step, &n);
        }
        sqlite3_finalize(stmt);
    }
    if (n > 0) {
        u->rc = CLI_REFUSED;
    }
}

void undo_run(struct undo *u, unsigned timeout_s)
{
    int rc = sqlite3_exec(u->db, "BEGIN IMMEDIATE", NULL, NULL, NULL);

    if (rc == SQLITE_CANTOPEN) {
        undo_refuse(u, "%s was dropped meanwhile, or its files were replaced; nothing was changed", u->label);
    } else if (rc != SQLITE_OK) {
        undo_fail(u, undo_text(u, "%s was not changed", u->label));
    }
    if (rc != SQLITE_OK) {
        u->earlier_txid = 0;
    }
    for (size_t i = 0; i < u->n_steps && u->rc == CLI_OK; i++) {
        unsigned n = 0;

        run_step(u, &u->steps[i], &n);
        if (n > 0) {
            u->rc = CLI_REFUSED;
        }
    }
    if (u->rc != CLI_OK || sqlite3_exec(u->db, "COMMIT", NULL, NULL, NULL) == SQLITE_OK) {
        return;
    }
    if (sqlite3_extended_errcode(u->db) == FLOTILLA_SQLITE_UNKNOWN) {
        u->rc = import_ask_outcome(u->db, u->label, timeout_s);
    } else {
        undo_fail(u, u->label);
    }
}
