/* Finding the rows that cannot be undone, and refusing or leaving them out; see undo.h. */
#include <stdlib.h>

#include "cli/undo/undo.h"
#include "lib/base/plain_text.h"

#define ROUNDS_MAX 64 /* each one takes as long as a whole undo */

/* The later write `w` is in a column that --merge would restore in the row `r`. */
#define OVERLAPS "substr(r.mask, w.place + 1, 1) IS NOT '0'"

/* ---- The checks ---------------------------------------------------------------------------- */

const char *undo_select_changed(struct undo *u, const struct undo_table *t)
{
    const char *when = undo_text(u, "WHEN %s THEN 'changed since, in ' || $q", undo_differs(u, t, "m.$n"));

    return undo_text(u,
        "SELECT id, name || ' has ' || fate AS reason FROM (SELECT s.id, %s AS name,\n"
        "  coalesce(%s, 'been deleted or replaced since') AS fate\n  FROM temp.%s s) WHERE fate <> ''",
        undo_row_name(u, t, "s.$s"),
        undo_look_up(u, t, undo_text(u, "CASE\n  %s ELSE '' END", undo_list(u, &t->stored, when, "\n  "))),
        t->spool[AFTER]);
}

const char *undo_select_taken(struct undo *u, const struct undo_table *t)
{
    return undo_text(u,
        "SELECT s.id, %s || ' cannot come back: another row has that key now' AS reason FROM temp.%s s\n"
        "  WHERE s.id NOT IN (SELECT id FROM temp.%s) AND (SELECT iif(%s, 0, 1) FROM main.\"%w\" m WHERE %s)",
        undo_row_name(u, t, "s.$s"), t->spool[BEFORE], t->spool[AFTER], undo_is_among(u, t, t->spool[AFTER]), t->name,
        undo_list(u, &t->key, "m.$n = s.$s COLLATE $c", " AND "));
}

static const char *select_written(struct undo *u, const struct undo_table *t, enum image image)
{
    return undo_text(u,
        "SELECT s.id, %s || ' has changed since, in transaction ' || max(w.txid) FROM undo_writes w "
        "CROSS JOIN temp.%s s ON s.id = w.id CROSS JOIN undo_rows r ON r.id = w.id WHERE %s GROUP BY w.id",
        undo_row_name(u, t, "s.$s"), t->spool[image], u->args->merge ? OVERLAPS : "1");
}

/* A row without a key is known only by its values. */
static const char *select_twins(struct undo *u, const struct undo_table *t)
{
    return undo_text(u,
        "SELECT s.id, %s || ' cannot come back: an equal row has been created since' FROM temp.%s s "
        "CROSS JOIN undo_rows r USING (id) CROSS JOIN undo_twins USING (tab, digest) WHERE n > 0 AND EXISTS (SELECT 1 FROM undo_twins)",
        undo_row_name(u, t, "s.$s"), t->spool[BEFORE]);
}

bool undo_add_conflict(struct undo *u, const char *id, const char *reason)
{
    if (json_object_get(u->conflicts, id) == NULL) {
        char *plain = format("%.1000s", reason);

        plain_text(plain, '?');
        json_object_set_new(u->conflicts, id, must(json_string(plain)));
        free(plain);
    }
    return u->args->skip_conflicts || json_object_size(u->conflicts) <= UNDO_ROWS_SHOWN;
}

void undo_collect(struct undo *u, const char *subject, const char *sql)
{
    sqlite3_stmt *rows = undo_prepare(u, subject, sql);
    unsigned n_fatal = 0;
    bool wants_more = rows != NULL;

    while (wants_more && sqlite3_step(rows) == SQLITE_ROW) {
        const char *id = (const char *)sqlite3_column_text(rows, 0), *reason = (const char *)sqlite3_column_text(rows, 1);

        if (id != NULL) {
            wants_more = undo_add_conflict(u, id, reason);
        } else {
            wants_more = ++n_fatal <= UNDO_ROWS_SHOWN;
            complain("%.1000s", wants_more ? reason : "and more rows");
            u->rc = CLI_REFUSED;
        }
    }
    if (sqlite3_finalize(rows) != SQLITE_OK) {
        undo_fail(u, subject);
    }
}

/* A script repeats this check, and its shell may have the collation that is missing here. */
static void collect_by_values(struct undo *u, const struct undo_table *t, const char *sql)
{
    sqlite3_stmt *stmt = NULL;

    if (!u->args->sql || sqlite3_prepare_v2(u->db, sql, -1, &stmt, NULL) == SQLITE_OK) {
        undo_collect(u, t->target, sql);
    }
    sqlite3_finalize(stmt);
}

/* ---- The verdict --------------------------------------------------------------------------- */

static bool merge_would_help(struct undo *u)
{
    return !u->args->merge && undo_number(undo_query(u, "SELECT 1 FROM undo_writes w CROSS JOIN undo_rows r USING (id) "
                                                        "GROUP BY w.id HAVING NOT max(" OVERLAPS ") LIMIT 1")) > 0;
}

static void refuse(struct undo *u, bool has_other_rows)
{
    const char *advice = has_other_rows ? "--skip-conflicts leaves these rows as they are, and undoes any others"
                                        : "every row is in conflict";
    const char *id;
    json_t *reason;
    unsigned n = 0;

    json_object_foreach(u->conflicts, id, reason) {
        if (++n > UNDO_ROWS_SHOWN) {
            complain("and more rows");
            break;
        }
        complain("%s", json_string_value(reason));
    }
    if (u->repaired_at != 0) {
        complain("transaction %lld looks like an undo or a restore, and may have undone this already", u->repaired_at);
    }
    undo_refuse(u, "%s%s", advice, merge_would_help(u) ? ". --merge undoes the rows that have changed only in "
                                                         "other columns" : "");
}

static void leave_out(struct undo *u)
{
    const char *id;
    json_t *reason;

    json_object_foreach(u->conflicts, id, reason) {
        undo_call(u, "INSERT OR IGNORE INTO undo_skipped VALUES (?)", "t", id);
    }
    for (struct undo_table *t = u->tables; t != NULL; t = t->next) {
        for (enum image image = BEFORE; image <= AFTER && undo_writes(t); image++) {
            undo_exec(u, undo_text(u, "DELETE FROM temp.%s WHERE id IN undo_skipped", t->spool[image]));
            t->has_skipped_rows |= sqlite3_changes64(u->db) > 0;
        }
        if (t->has_skipped_rows) {
            undo_collect_moved(u, t);
        }
    }
}

void undo_settle_conflicts(struct undo *u)
{
    for (size_t n_settled = 0; u->rc == CLI_OK && n_settled < json_object_size(u->conflicts);) {
        if (!u->args->skip_conflicts) {
            refuse(u, undo_count(u) > (long long)json_object_size(u->conflicts));
            return;
        }
        n_settled = json_object_size(u->conflicts);
        if (++u->n_rounds > ROUNDS_MAX) {
            undo_refuse(u, "after %d rounds, each row that is skipped still puts others in conflict: undo fewer "
                           "transactions or tables", ROUNDS_MAX);
        }
        leave_out(u);
        if (undo_count(u) == 0) {
            refuse(u, false);
        }
        undo_collect_new_parents(u);
    }
}

/* A keyless row gets its new rowid here and not in the plan, so that a script cannot insert it twice. */
static void judge_table(struct undo *u, struct undo_table *t)
{
    t->has_skipped_rows = false;
    for (unsigned i = 0; i < t->stored.n; i++) {
        undo_adopt_column(u, t, &t->stored.of[i]);
    }
    if (!t->may_have_unchanged_rows) { /* else all rows have their masks */
        undo_find_mistaken_columns(u, t, "id IN (SELECT id FROM undo_writes)");
    }
    if (u->args->merge) {
        undo_merge(u, t);
    }
    undo_collect(u, t->target, select_twins(u, t));
    undo_collect(u, t->target, undo_text(u,
        "SELECT s.id, %s || ' is older than its column ' || unsure || ', whose DEFAULT depends on the version of SQLite: "
        "copy the old row with the application''s SQLite (backup.md)' FROM temp.%s s CROSS JOIN undo_rows USING (id) "
        "WHERE %d AND unsure NOT NULL", undo_row_name(u, t, "s.$s"), t->spool[BEFORE], t->has_unsure_values));
    if (t->is_keyless) {
        const char *is_deleted = undo_text(u, "s.id NOT IN (SELECT id FROM temp.%s)", t->spool[AFTER]);

        t->n_renumbered = undo_call(u, undo_renumbering(u, t, is_deleted), "");
    }
    if (!u->trusts_history) {
        collect_by_values(u, t, undo_select_changed(u, t));
    }
    if (t->n_rows[BEFORE] > t->n_updated) {
        collect_by_values(u, t, undo_select_taken(u, t));
    }
    undo_collect(u, t->target, select_written(u, t, AFTER));
    if (!t->is_keyless) {
        undo_collect(u, t->target, select_written(u, t, BEFORE));
    }
}

void undo_judge(struct undo *u)
{
    json_object_clear(u->conflicts);
    u->n_rounds = 0;
    undo_collect(u, u->label, u->schema_check);
    if (u->args->skip_conflicts) { /* ROLLBACK has brought the skipped rows back */
        undo_count(u);
    }
    for (struct undo_table *t = u->tables; t != NULL && u->rc == CLI_OK; t = t->next) {
        if (undo_writes(t)) {
            judge_table(u, t);
        }
    }
    undo_collect_new_parents(u);
    undo_settle_conflicts(u);
}
