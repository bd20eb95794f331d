/* Rehearsing an undo, and running it as one transaction; see undo.h.
 *
 * Some conflicts show only when rows are written. With --skip-conflicts, the plan is then rolled back and
 * tried again without those rows. */
#include <search.h>
#include <stdlib.h>

#include "cli/backup/import.h"
#include "cli/undo/undo.h"
#include "lib/base/error.h"

/* With the write lock, the newest transaction is exactly what this connection sees. */
static void read_to_newest(struct undo *u)
{
    uint64_t newest = 0;

    if (u->rc == CLI_OK) {
        u->rc = consumer_ask_newest(&u->history, &newest);
    }
    undo_read_since(u, newest);
}

void undo_rehearse(struct undo *u)
{
    uint64_t read_to;

    read_to_newest(u);
    undo_exec(u, "PRAGMA flotilla_read = linearizable; BEGIN; SELECT count(*) FROM main.sqlite_schema;"
                 "PRAGMA flotilla_read = local");
    read_to = u->read_to;
    read_to_newest(u); /* the history must cover the snapshot; ROLLBACK forgets this part again */
    u->read_to = read_to;
    u->trusts_history = !u->args->sql && undo_call(u, "SELECT 1 FROM undo_writes", "") == 0;
    undo_judge(u);
    u->trusts_history = false;
    undo_verify_indexes(u);
    undo_plan(u);
    for (size_t i = 0; i < u->n_steps && u->rc == CLI_OK; i++) {
        sqlite3_stmt *stmt;
        int rc = sqlite3_prepare_v2(u->db, u->steps[i].sql, -1, &stmt, NULL);

        if (rc != SQLITE_OK && u->args->sql) { /* the shell may have the collation or function */
            complain("note: the statements for %s would fail here: %s", u->steps[i].subject, sqlite3_errmsg(u->db));
        } else if (rc != SQLITE_OK) {
            undo_fail(u, u->steps[i].subject);
        }
        sqlite3_finalize(stmt);
    }
}

/* ---- Writing ------------------------------------------------------------------------------- */

/* The row met its other constraints when the application wrote it, so this SQLite may be the cause. */
static bool add_rejected_row(struct undo *u, sqlite3_stmt *row)
{
    int code = sqlite3_extended_errcode(u->db);
    bool may_be_dialect = code == SQLITE_CONSTRAINT_CHECK || code == SQLITE_CONSTRAINT_NOTNULL;
    const char *why = undo_text(u, "%s", sqlite3_errmsg(u->db));

    return undo_add_conflict(u, (const char *)sqlite3_column_text(row, 0),
                             undo_text(u, "%s: %s%s", sqlite3_column_text(row, 1), why,
                                       may_be_dialect ? "; if the application's SQLite accepts it, use --sql" : ""));
}

/* SQLite does not say which row has broken a constraint, so the batch is inserted again row by row. */
static void find_rejected_rows(struct undo *u, const struct undo_step *step)
{
    const struct undo_table *t = step->restores;
    sqlite3_stmt *one = undo_prepare(u, step->subject, undo_text(u, "%s AND id = ?", step->sql));
    sqlite3_stmt *rows = undo_prepare(u, step->subject,
                                      undo_text(u, "SELECT id, %s FROM temp.%s WHERE %s",
                                                undo_row_name(u, t, "$s"), t->spool[BEFORE], step->batch));
    bool wants_more = true;

    while (wants_more && u->rc == CLI_OK && sqlite3_step(rows) == SQLITE_ROW) {
        int rc = sqlite3_bind_int64(one, 1, sqlite3_column_int64(rows, 0));

        if (rc == SQLITE_OK) {
            rc = sqlite3_step(one);
        }
        if (rc == SQLITE_CONSTRAINT && !sqlite3_get_autocommit(u->db)) {
            wants_more = add_rejected_row(u, rows);
        } else if (rc != SQLITE_DONE) {
            undo_fail(u, step->subject);
        }
        sqlite3_reset(one);
    }
    sqlite3_finalize(one);
    if (sqlite3_finalize(rows) != SQLITE_OK) {
        undo_fail(u, step->subject);
    }
}

static void run_step(struct undo *u, const struct undo_step *step)
{
    int rc = SQLITE_OK;

    if (step->kind == STEP_CHECK) {
        undo_collect(u, step->subject, step->sql);
    } else {
        rc = sqlite3_exec(u->db, step->sql, NULL, NULL, NULL);
    }
    if (rc == SQLITE_CONSTRAINT && step->restores != NULL && !sqlite3_get_autocommit(u->db)) {
        find_rejected_rows(u, step);
    } else if (rc != SQLITE_OK) {
        undo_fail(u, step->subject);
    }
}

/* False if it has found new conflicts. It then still tries the table's other batches. */
static bool attempt(struct undo *u)
{
    size_t n_known = json_object_size(u->conflicts);

    undo_plan(u);
    for (size_t i = 0; i < u->n_steps && u->rc == CLI_OK; i++) {
        if (json_object_size(u->conflicts) > n_known && u->steps[i].restores == NULL) {
            break;
        }
        run_step(u, &u->steps[i]);
    }
    return json_object_size(u->conflicts) == n_known;
}

static void write_rows(struct undo *u)
{
    bool may_repeat = u->args->skip_conflicts; /* else a savepoint would only cost a journal */

    while (u->rc == CLI_OK) {
        undo_exec(u, may_repeat ? "SAVEPOINT attempt" : "");
        if (attempt(u)) {
            return;
        }
        undo_exec(u, may_repeat ? "ROLLBACK TO attempt; RELEASE attempt" : "");
        undo_settle_conflicts(u);
    }
}

static void lock(struct undo *u)
{
    int rc = u->rc == CLI_OK ? sqlite3_exec(u->db, "BEGIN IMMEDIATE", NULL, NULL, NULL) : SQLITE_OK;

    if (rc == SQLITE_CANTOPEN) {
        undo_refuse(u, "%s was dropped meanwhile, or its files were replaced; nothing was changed", u->label);
    } else if (rc != SQLITE_OK) {
        undo_fail(u, undo_text(u, "%s was not changed", u->label));
    }
    if (rc != SQLITE_OK) {
        u->earlier_txid = 0;
    }
}

void undo_run(struct undo *u)
{
    read_to_newest(u); /* so that little is left to read while others wait */
    lock(u);
    read_to_newest(u);
    undo_judge(u);
    undo_verify_indexes(u);
    write_rows(u);
    undo_exec(u, UNDO_MARK);
    if (u->rc != CLI_OK || sqlite3_exec(u->db, "COMMIT", NULL, NULL, NULL) == SQLITE_OK) {
        return;
    }
    if (sqlite3_extended_errcode(u->db) == FLOTILLA_SQLITE_UNKNOWN) {
        u->rc = import_ask_outcome(u->db, u->label, u->history.timeout_s);
    } else {
        undo_fail(u, u->label);
    }
}

void undo_close(struct undo *u)
{
    undo_disconnect(u);
    for (struct undo_table *t = u->tables, *next; t != NULL; t = next) {
        next = t->next;
        undo_table_close(t);
        free(t);
    }
    for (size_t i = 0; i < u->n_references; i++) {
        undo_table_close(&u->references[i].child);
        free(u->references[i].from.of);
        free(u->references[i].to.of);
    }
    for (struct undo_migration *m = u->migrations, *earlier; m != NULL; m = earlier) {
        earlier = m->earlier;
        free(m);
    }
    json_decref(u->pool);
    tdestroy(u->migrations_by_name, free);
    tdestroy(u->old_schema, free);
    tdestroy(u->tables_by_name, free);
    tdestroy(u->watched_by_name, free);
    json_decref(u->conflicts);
    json_decref(u->guesses);
    free(u->watched.of);
    free(u->references);
    free(u->steps);
    free(u->time);
}
