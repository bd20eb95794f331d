/* Proving that this SQLite writes a table's indexes as the application's does.
 *
 * The application wrote the entries that the undo removes, and once wrote those that it brings back. So if
 * PRAGMA integrity_check passes both now and before the mistake, this SQLite computes the same entries.
 *
 * That leaves the order between old and new rows, which no index has held together. It is in doubt if a rival of
 * NOCASE (order.c) would order them differently, unless an index rules that rival out.
 *
 * Where the history has no proof, an SQLite that the settings name is taken to be the application's. The static
 * functions return the reason for doubt, or NULL. */
#include "cli/backup/import.h"
#include "cli/undo/undo.h"
#include "lib/dialect/library.h"
#include "lib/dialect/term.h"

#define SAMPLE_ROWS 10000 /* a sample usually rules out a rival collation without sorting the whole table */

/* ---- The entries --------------------------------------------------------------------------- */

static bool has_index(struct undo *u, const struct undo_index *index)
{
    return index->sql[0] == '\0' ||
           undo_number(undo_query(u, "SELECT 1 FROM sqlite_schema WHERE sql = %Q", index->sql)) > 0;
}

/* Newer versions of integrity_check miss surplus entries in a partial index, so they are counted. Only dbstat sees
 * them all, because a query may search the index by its WHERE. A schema is named only for the shell, which has dbstat. */
const char *undo_select_findings(struct undo *u, const struct undo_table *t, const char *schema)
{
    const char *in = schema != NULL ? schema : "main";
    const char *sql = undo_text(u, "SELECT integrity_check AS finding FROM pragma_integrity_check(%Q%s)", t->name,
                                schema != NULL ? undo_text(u, ", %Q", schema) : "");

    for (unsigned i = 0; i < t->n_indexes; i++) {
        const struct undo_index *index = &t->indexes[i];
        const char *where = term_tail(index->sql).start;
        const char *entries = schema != NULL || sqlite3_compileoption_used("ENABLE_DBSTAT_VTAB")
            ? undo_text(u, "sum(ncell) FROM dbstat(%Q) WHERE name = (SELECT name FROM %s.sqlite_schema WHERE sql = %Q)",
                        in, in, index->sql)
            : undo_text(u, "count(*) FROM main.\"%w\" INDEXED BY \"%w\" %s\n", t->name, index->name, where);

        if (index->is_partial && has_index(u, index)) {
            sql = undo_text(u, "%s\n  UNION ALL SELECT 'wrong # of entries in index %q' WHERE (SELECT %s)\n"
                               "  <> (SELECT count(*) FROM %s.\"%w\" NOT INDEXED %s\n)",
                            sql, index->name, entries, in, t->name, where);
        }
    }
    return undo_text(u, "SELECT 'this SQLite disagrees with the one that wrote %q, or the table is damaged: ' || "
                        "finding AS reason\n  FROM (%s) WHERE finding <> 'ok'", t->name, sql);
}

static const char *check_integrity(struct undo *u, const struct undo_table *t)
{
    char finding[512];

    if (!query(u->db, undo_select_findings(u, t, NULL), finding, sizeof finding)) {
        return undo_text(u, "%s", sqlite3_errmsg(u->db));
    }
    return finding[0] != '\0' ? undo_text(u, "%s", finding) : NULL;
}

const char *undo_open_past(struct undo *u, struct undo *past, uint64_t txid)
{
    char path[DB_PATH_BYTES], why[LIBRARY_WHY_BYTES];

    if (past->db != NULL) {
        return NULL;
    }
    if (!query(u->db, undo_text(u, "SELECT flotilla_at(%llu)", (unsigned long long)txid), path, sizeof path)) {
        return undo_text(u, "this node cannot show the database as it was: %s", sqlite3_errmsg(u->db));
    }
    if (sqlite3_open_v2(path, &past->db, SQLITE_OPEN_READONLY, NULL) == SQLITE_OK && !library_extend(past->db, why)) {
        return undo_text(u, "%s", why);
    }
    return dialect_read_schema(past->db, NULL) == SQLITE_OK ? NULL : undo_text(u, "%s: %s", path, sqlite3_errmsg(past->db));
}

static const char *check_entries(struct undo *u, struct undo *past, struct undo_table *t)
{
    const char *doubt, *unparsed = undo_first(undo_query(u,
        "SELECT name FROM undo_schema WHERE type = 'index' AND tbl_name = %Q "
        "EXCEPT SELECT name FROM pragma_index_list(%Q, 'main')", t->name, t->name));

    if (unparsed[0] != '\0') {
        return undo_text(u, "SQLite %s cannot parse index %s", sqlite3_libversion(), unparsed);
    }
    doubt = t->n_indexes > 0 ? check_integrity(u, t) : NULL;
    for (unsigned i = 0; i < t->n_indexes && doubt == NULL; i++) {
        struct undo_index *index = &t->indexes[i];

        index->gets_old_entries = undo_has_own_values(u, t, &index->inputs, BEFORE);
        if (!index->gets_old_entries || (doubt = undo_open_past(u, past, u->first - 1)) != NULL || has_index(past, index)) {
            continue;
        }
        index->has_new_entries = true;
        if (index->is_computed && !library_is_chosen()) {
            doubt = undo_text(u, "index %s was created since, so the history lacks its old entries", index->name);
        }
    }
    return doubt == NULL && past->db != NULL ? check_integrity(past, t) : doubt;
}

/* ---- Their order --------------------------------------------------------------------------- */

/* Of an index that has passed integrity_check. A limit of -1 takes all rows. */
static bool rules_out(struct undo *u, const struct undo_table *t, const struct undo_index *index, unsigned rival, int limit)
{
    return !index->is_computed && has_index(u, index) &&
           undo_orders_differ(u, index, rival, undo_text(u, "SELECT %s FROM main.\"%w\" %s\nLIMIT %d",
                                                         undo_list(u, &index->inputs, "$n AS $s", ", "), t->name,
                                                         term_tail(index->sql).start, limit));
}

static const char *check_order(struct undo *u, struct undo *past, const struct undo_table *t,
                               const struct undo_index *index)
{
    const char *result = undo_text(u, "SELECT %s FROM main.\"%w\" m WHERE iif(%s, 0, 1) UNION ALL SELECT %s FROM temp.%s",
                                   undo_list(u, &index->inputs, "m.$n AS $s", ", "), t->name,
                                   undo_is_among(u, t, t->spool[AFTER]), undo_list(u, &index->inputs, "$s", ", "),
                                   t->spool[BEFORE]);
    bool was_just_checked = !t->is_verified; /* only rows that integrity_check has seen prove the index's order */

    for (unsigned rival = 0; rival < UNDO_RIVALS; rival++) {
        bool *is_out = &u->is_ruled_out[rival];

        *is_out = *is_out || (was_just_checked && rules_out(u, t, index, rival, SAMPLE_ROWS));
        if (*is_out || !undo_orders_differ(u, index, rival, result)) {
            continue;
        }
        *is_out = (rules_out(u, t, index, rival, -1) && (was_just_checked || check_integrity(u, t) == NULL)) ||
                  (undo_open_past(u, past, u->first - 1) == NULL && rules_out(past, t, index, rival, -1));
        if (!*is_out) {
            return undo_text(u, "the order in index %s depends on whether the application replaces NOCASE", index->name);
        }
    }
    return NULL;
}

/* ---- All tables ---------------------------------------------------------------------------- */

static const char *check_table(struct undo *u, struct undo_table *t)
{
    struct undo past = {.args = u->args, .label = u->label, .pool = u->pool};
    const char *doubt = t->is_verified ? NULL : check_entries(u, &past, t);

    for (unsigned i = 0; i < t->n_indexes && doubt == NULL && !library_is_chosen(); i++) {
        const struct undo_index *index = &t->indexes[i];

        if (index->gets_old_entries && (index->has_new_entries || u->args->skip_conflicts)) {
            doubt = check_order(u, &past, t, index);
        }
    }
    if (past.rc != CLI_OK) {
        u->rc = past.rc;
    }
    undo_disconnect(&past);
    return doubt;
}

void undo_verify_indexes(struct undo *u)
{
    undo_copy_schema(u);
    for (struct undo_table *t = u->tables; t != NULL && u->rc == CLI_OK; t = t->next) {
        const char *doubt = t->kind == KIND_ORDINARY ? check_table(u, t) : NULL;

        t->is_verified = true;
        t->is_in_doubt = doubt != NULL;
        if (doubt != NULL && u->args->sql) {
            complain("note: run this script only with the application's SQLite and extensions: %s", doubt);
        } else if (doubt != NULL) {
            complain("undo might damage an index of %s: %s", t->name, doubt);
            undo_refuse(u, UNDO_ADVICE);
        }
    }
}
