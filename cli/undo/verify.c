/* Proving that this SQLite writes a table's indexes as the application's does.
 *
 * The application wrote the entries that the undo removes, and once wrote those that it brings back. So if
 * PRAGMA integrity_check passes both now and before the mistake, this SQLite computes the same entries.
 *
 * That leaves the order between old and new rows, which no index has held together. It is in doubt if a NOCASE
 * that knows Unicode would order them differently, unless an index shows that the application has none. */
#include <locale.h>
#include <stdlib.h>
#include <wctype.h>

#include "cli/import.h"
#include "cli/undo/undo.h"
#include "dialect/library.h"
#include "dialect/term.h"

#define FOLDED "undo_folded"

/* ---- The order of text --------------------------------------------------------------------- */

/* Surrogates come last, as their characters do in UTF-8. */
static int fold(uint16_t unit, locale_t unicode)
{
    return unit >= 0xd800 && unit < 0xe000 ? unit + 0x10000 : (int)towlower_l(unit, unicode);
}

static int compare_folded(void *unicode, int a_bytes, const void *a, int b_bytes, const void *b)
{
    for (int i = 0; i < a_bytes / 2 && i < b_bytes / 2; i++) {
        int order = fold(((const uint16_t *)a)[i], unicode) - fold(((const uint16_t *)b)[i], unicode);

        if (order != 0) {
            return order;
        }
    }
    return a_bytes - b_bytes;
}

/* `rows` selects the index's inputs under their names in the spool. */
static bool orders_differ(struct undo *u, const struct undo_index *index, const char *rows)
{
    static locale_t unicode;
    const char *folded = "NULL", *is_beyond_ascii = "0";

    for (unsigned i = 0; i < index->inputs.n; i++) {
        const struct undo_column *c = &index->inputs.of[i];
        bool is_nocase = sqlite3_stricmp(c->collation, "NOCASE") == 0;

        folded = undo_text(u, "%s, c%u COLLATE \"%w\"", folded, c->place, is_nocase ? FOLDED : c->collation);
        if (is_nocase) {
            is_beyond_ascii = undo_text(u, "%s OR c%u GLOB '*[^ -~]*'", is_beyond_ascii, c->place);
        }
    }
    if (undo_number(undo_query(u, "SELECT 1 FROM (%s) WHERE 'ä' <> 'Ä' COLLATE NOCASE AND (%s) LIMIT 1", rows,
                               is_beyond_ascii)) == 0) {
        return false;
    }
    if (unicode == NULL) {
        unicode = newlocale(LC_CTYPE_MASK, "C.UTF-8", NULL);
    }
    if (unicode == NULL ||
        sqlite3_create_collation(u->db, FOLDED, SQLITE_UTF16_ALIGNED, unicode, compare_folded) != SQLITE_OK) {
        undo_refuse(u, "the order of index %s cannot be checked: install the locale C.UTF-8", index->name);
    }
    return undo_number(undo_query(u, "SELECT 1 FROM (SELECT rank() OVER (ORDER BY %s) <> rank() OVER (ORDER BY %s) "
                                     "AS differs FROM (%s)) WHERE differs LIMIT 1",
                                  undo_list(u, &index->inputs, "$s COLLATE $c", ", "), folded, rows)) > 0;
}

/* Of an index that has passed integrity_check on this connection. */
static bool proves_plain_nocase(struct undo *u, const struct undo_table *t, const struct undo_index *index)
{
    return !index->is_computed &&
           orders_differ(u, index, undo_text(u, "SELECT %s FROM main.\"%w\" %s\n", undo_list(u, &index->inputs, "$n AS $s", ", "),
                                             t->name, term_tail(index->sql).start));
}

static bool order_is_in_doubt(struct undo *u, const struct undo_table *t, const struct undo_index *index)
{
    if (index->inputs.n == 0 || u->has_plain_nocase) {
        return false;
    }
    u->has_plain_nocase = proves_plain_nocase(u, t, index);
    return !u->has_plain_nocase &&
           orders_differ(u, index, undo_text(u, "SELECT %s FROM main.\"%w\" m WHERE iif(%s, 0, 1) UNION ALL "
                                                "SELECT %s FROM temp.%s",
                                             undo_list(u, &index->inputs, "m.$n AS $s", ", "), t->name,
                                             undo_is_among(u, t, t->spool[AFTER]),
                                             undo_list(u, &index->inputs, "$s", ", "), t->spool[BEFORE]));
}

/* ---- The entries. These functions return the reason for doubt, or NULL. -------------------- */

const char *undo_select_findings(struct undo *u, const struct undo_table *t, const char *schema)
{
    return undo_text(u, "SELECT 'this SQLite disagrees with the one that wrote %q, or the table is damaged: ' || "
                        "integrity_check AS reason\n  FROM pragma_integrity_check(%Q%s) WHERE integrity_check <> 'ok'",
                     t->name, t->name, schema != NULL ? undo_text(u, ", %Q", schema) : "");
}

static const char *check_integrity(struct undo *u, const struct undo_table *t)
{
    char finding[512];

    if (!query(u->db, undo_select_findings(u, t, NULL), finding, sizeof finding)) {
        return undo_text(u, "%s", sqlite3_errmsg(u->db));
    }
    return finding[0] != '\0' ? undo_text(u, "%s", finding) : NULL;
}

static const char *open_past(struct undo *u, struct undo *past)
{
    char path[DB_PATH_BYTES], why[LIBRARY_WHY_BYTES];

    if (!query(u->db, undo_text(u, "SELECT flotilla_at(%llu)", (unsigned long long)u->first - 1), path, sizeof path)) {
        return undo_text(u, "this node cannot show the database before the mistake: %s", sqlite3_errmsg(u->db));
    }
    if (sqlite3_open_v2(path, &past->db, SQLITE_OPEN_READONLY, NULL) == SQLITE_OK && !library_extend(past->db, why)) {
        return undo_text(u, "%s", why);
    }
    return dialect_read_schema(past->db, NULL) == SQLITE_OK ? NULL : undo_text(u, "%s: %s", path, sqlite3_errmsg(past->db));
}

static const char *check_past(struct undo *u, const struct undo_table *t)
{
    struct undo past = {.args = u->args, .label = u->label, .pool = u->pool};
    const char *doubt = open_past(u, &past);

    if (doubt == NULL) {
        doubt = check_integrity(&past, t);
    }
    for (unsigned i = 0; i < t->n_indexes && doubt == NULL; i++) {
        const struct undo_index *index = &t->indexes[i];

        if (index->sql[0] == '\0' ||
            undo_number(undo_query(&past, "SELECT 1 FROM sqlite_schema WHERE sql = %Q", index->sql)) > 0) {
            u->has_plain_nocase = u->has_plain_nocase || proves_plain_nocase(&past, t, index);
        } else if (index->is_computed && undo_has_own_values(u, t, &index->inputs, BEFORE)) {
            doubt = undo_text(u, "index %s was created since, so the history lacks its old entries", index->name);
        }
    }
    if (past.rc != CLI_OK) {
        u->rc = past.rc;
    }
    undo_disconnect(&past);
    return doubt;
}

static const char *check_table(struct undo *u, const struct undo_table *t)
{
    const char *doubt, *unparsed = undo_first(undo_query(u,
        "SELECT name FROM main.sqlite_schema WHERE type = 'index' AND tbl_name = %Q COLLATE NOCASE "
        "EXCEPT SELECT name FROM pragma_index_list(%Q, 'main')", t->name, t->name));
    bool has_old_entries = false;

    if (unparsed[0] != '\0') {
        return undo_text(u, "SQLite %s cannot parse index %s", sqlite3_libversion(), unparsed);
    }
    doubt = t->n_indexes > 0 ? check_integrity(u, t) : NULL;
    for (unsigned i = 0; i < t->n_indexes && !has_old_entries; i++) {
        has_old_entries = undo_has_own_values(u, t, &t->indexes[i].inputs, BEFORE);
    }
    if (doubt == NULL && has_old_entries) {
        doubt = check_past(u, t);
    }
    for (unsigned i = 0; i < t->n_indexes && doubt == NULL && has_old_entries; i++) {
        if (order_is_in_doubt(u, t, &t->indexes[i])) {
            doubt = undo_text(u, "the order in index %s depends on whether the application's NOCASE knows Unicode",
                              t->indexes[i].name);
        }
    }
    return doubt;
}

void undo_verify_indexes(struct undo *u)
{
    for (struct undo_table *t = u->tables; t != NULL && u->rc == CLI_OK; t = t->next) {
        const char *doubt = t->kind == KIND_ORDINARY && !t->is_verified ? check_table(u, t) : NULL;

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
