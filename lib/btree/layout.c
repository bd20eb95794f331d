/* SQLite parses each statement alone, in a database in memory, so no other object of the schema can get
 * in the way. The statement is written into sqlite_schema and never run: it then needs none of the
 * application's collations and functions. */
#include "lib/btree/layout.h"

#include <ctype.h>
#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/base/sql_token.h"
#include "lib/history/io.h"

enum { HIDDEN_VIRTUAL = 2, HIDDEN_STORED = 3 }; /* in PRAGMA table_xinfo */

/* ---- Simplifying the statement ---- */

/* Copy the statement from its first parenthesis on; the copy is at most twice as long. New versions of SQLite
 * mostly add syntax to expressions, so those of CHECK and of generated columns become NULL, and 1_000
 * becomes 1000. */
static void simplify(const char *p, char *out)
{
    bool expects_expression = false;
    int depth = 0; /* within such an expression */

    while (*p != '\0' && *p != '(') {
        p = sql_token_end(p);
    }
    for (const char *end; *p != '\0'; p = end) {
        end = sql_token_end(p);
        if (depth > 0 || (expects_expression && *p == '(')) {
            depth += (*p == '(') - (*p == ')');
            if (depth == 0) {
                out = stpcpy(out, "(NULL)");
            }
            expects_expression = false;
        } else if (sql_token_is_blank(p)) {
            *out++ = ' ';
        } else {
            expects_expression = sql_is(p, "CHECK") || sql_is(p, "AS");
            for (const char *c = p; c < end; c++) {
                if (*c != '_' || !isdigit((unsigned char)*p)) {
                    *out++ = *c;
                }
            }
        }
    }
    *out = '\0';
}

/* ---- Asking SQLite. These functions return its codes. ---- */

static int each_row(sqlite3 *db, const char *sql, int (*take)(struct layout *, sqlite3_stmt *),
                    struct layout *l)
{
    sqlite3_stmt *q = NULL;
    int rc = sqlite3_prepare_v2(db, sql, -1, &q, NULL);

    while (rc == SQLITE_OK && sqlite3_step(q) == SQLITE_ROW) {
        rc = take(l, q);
    }
    int step_rc = sqlite3_finalize(q);

    return rc != SQLITE_OK ? rc : step_rc;
}

static char *copy_text(sqlite3_stmt *q, int i)
{
    const char *text = (const char *)sqlite3_column_text(q, i);

    return text != NULL ? strdup(text) : NULL;
}

/* https://www.sqlite.org/datatype3.html#determination_of_column_affinity */
static bool has_real_affinity(const char *type)
{
    static const char *const stronger[] = {"INT", "CHAR", "CLOB", "TEXT", "BLOB"};

    for (size_t i = 0; i < sizeof stronger / sizeof *stronger; i++) {
        if (strcasestr(type, stronger[i]) != NULL) {
            return false;
        }
    }
    return strcasestr(type, "REAL") || strcasestr(type, "FLOA") || strcasestr(type, "DOUB");
}

/* Older versions take 2.0 for 2 and a long hexadecimal number for text, round twice, and give a TEXT column the
 * integer of TRUE. */
bool row_default_is_unsure(const char *by_default, const char *type)
{
    const char *p = by_default + strspn(by_default, "( +"), *number = p + (*p == '-' || *p == '\'');
    const char *behind = number + strspn(number, "0123456789");
    bool is_text = strcasestr(type, "CHAR") || strcasestr(type, "CLOB") || strcasestr(type, "TEXT");
    bool is_untyped = *type == '\0' || strcasestr(type, "BLOB") || sqlite3_stricmp(type, "ANY") == 0;
    double real = strtod(number, NULL);
    bool is_whole = fabs(real) < 0x1p63 && real == (double)(int64_t)real;

    if (*behind == '.' || (behind > number && tolower((unsigned char)*behind) == 'e')) {
        return !is_text && (real != (double)strtold(number, NULL) || (is_untyped && *p != '\'' && is_whole));
    }
    return behind > number ? *p != '\'' && *number == '0' && real > INT32_MAX
                           : *p == '-' || sql_is(p, "CAST") || (is_text && (sql_is(p, "TRUE") || sql_is(p, "FALSE")));
}

static int take_table(struct layout *l, sqlite3_stmt *q)
{
    l->n_positions = sqlite3_column_int(q, 3);
    l->is_without_rowid = sqlite3_column_int(q, 4);
    l->is_strict = sqlite3_column_int(q, 5);
    l->columns = calloc(l->n_positions, sizeof *l->columns);
    l->names = calloc(l->n_positions, sizeof *l->names);
    l->key = calloc(l->n_positions, sizeof *l->key);
    l->orders = calloc(l->n_positions, sizeof *l->orders);
    l->shape.columns = (const char *const *)l->names;
    l->shape.key = l->key;
    l->shape.has_hidden_rowid = !l->is_without_rowid;
    return l->columns && l->names && l->key && l->orders ? SQLITE_OK : SQLITE_NOMEM;
}

static int take_column(struct layout *l, sqlite3_stmt *q)
{
    const char *by_default = (const char *)sqlite3_column_text(q, 4);

    if (sqlite3_column_int(q, 6) == HIDDEN_VIRTUAL) {
        return SQLITE_OK;
    }
    unsigned i = l->shape.n_columns++;

    l->n_fields++;
    l->names[i] = copy_text(q, 1);
    l->columns[i] = (struct column){
        .position = sqlite3_column_int(q, 0),
        .field = i,
        .type = copy_text(q, 2),
        .is_rowid = sqlite3_column_int(q, 5) > 0, /* unless the key turns out to have an index */
        .is_generated = sqlite3_column_int(q, 6) == HIDDEN_STORED,
        .has_default = by_default != NULL && sqlite3_stricmp(by_default, "NULL") != 0,
        .missing.type = SQLITE_NULL};
    if (l->names[i] == NULL || l->columns[i].type == NULL) {
        return SQLITE_NOMEM;
    }
    l->columns[i].is_real = has_real_affinity(l->columns[i].type);
    l->columns[i].missing.is_unsure = by_default != NULL && row_default_is_unsure(by_default, l->columns[i].type);
    return SQLITE_OK;
}

/* A field of the primary key's index. A column can be there twice, and is in our key once. */
static int take_index_field(struct layout *l, sqlite3_stmt *q)
{
    int position = sqlite3_column_int(q, 1);
    unsigned i = 0;

    while (i < l->shape.n_columns && l->columns[i].position != position) {
        i++;
    }
    if (i == l->shape.n_columns) {
        return SQLITE_OK;
    }
    if (l->is_without_rowid) {
        l->columns[i].field = sqlite3_column_int(q, 0);
        l->n_fields = l->columns[i].field + 1;
    }
    if (!l->columns[i].is_rowid) {
        return SQLITE_OK;
    }
    unsigned k = l->shape.n_key++;

    l->columns[i].is_rowid = false;
    l->key[k] = i;
    l->orders[k] = (struct key_order){copy_text(q, 4), sqlite3_column_int(q, 3)};
    return l->orders[k].collation != NULL ? SQLITE_OK : SQLITE_NOMEM;
}

static int take_missing(struct layout *l, sqlite3_stmt *q)
{
    for (struct column *c = l->columns; c < l->columns + l->shape.n_columns; c++) {
        struct row_value *v = &c->missing;

        v->type = c->has_default ? sqlite3_column_type(q, c->position) : SQLITE_NULL;
        if (v->type == SQLITE_INTEGER) {
            v->integer = sqlite3_column_int64(q, c->position);
        } else if (v->type == SQLITE_FLOAT) {
            v->real = sqlite3_column_double(q, c->position);
        } else if (v->type != SQLITE_NULL) {
            const void *bytes = v->type == SQLITE_TEXT ? sqlite3_column_text(q, c->position)
                                                       : sqlite3_column_blob(q, c->position);

            v->n = sqlite3_column_bytes(q, c->position);
            uint8_t *copy = malloc(v->n + 1);

            if (copy == NULL) {
                return SQLITE_NOMEM;
            }
            v->bytes = bytes != NULL ? memcpy(copy, bytes, v->n) : copy;
        }
    }
    return SQLITE_OK;
}

/* Frees sql, which is from sqlite3_mprintf. */
static int run(sqlite3 *db, char *sql)
{
    int rc = sql != NULL ? sqlite3_exec(db, sql, NULL, NULL, NULL) : SQLITE_NOMEM;

    sqlite3_free(sql);
    return rc;
}

static int redefine(sqlite3 *db, const char *definition, const char *options)
{
    return run(db, sqlite3_mprintf("PRAGMA writable_schema = ON;"
                                   "UPDATE sqlite_schema SET sql = 'CREATE TABLE t%q%q';"
                                   "PRAGMA writable_schema = RESET", definition, options));
}

/* The table has one record of one field, so SQLite reads the other columns as it does after ADD COLUMN.
 * That record has a rowid, so WITHOUT ROWID is cut off. */
static int read_missing(sqlite3 *db, char *definition, struct layout *l)
{
    int rc;

    strrchr(definition, ')')[1] = '\0';
    rc = redefine(db, definition, l->is_strict ? "STRICT" : "");
    if (rc != SQLITE_OK) {
        return rc;
    }
    return each_row(db, "SELECT * FROM t NOT INDEXED", take_missing, l);
}

static int describe(sqlite3 *db, uint32_t encoding, char *definition, struct layout *l)
{
    static const char *const encodings[] = {"", "UTF-8", "UTF-16le", "UTF-16be"};
    bool has_defaults = false;
    int rc = run(db, sqlite3_mprintf("PRAGMA encoding = %Q; CREATE TABLE t AS SELECT NULL",
                                     encodings[encoding]));

    if (rc == SQLITE_OK) {
        rc = redefine(db, definition, "");
    }
    if (rc == SQLITE_OK) {
        rc = each_row(db, "PRAGMA main.table_list(t)", take_table, l);
    }
    if (rc == SQLITE_OK) {
        rc = each_row(db, "PRAGMA table_xinfo(t)", take_column, l);
    }
    if (rc == SQLITE_OK) {
        rc = each_row(db, "SELECT x.* FROM pragma_index_list('t') i, pragma_index_xinfo(i.name) x "
                          "WHERE origin = 'pk'", take_index_field, l);
    }
    if (rc != SQLITE_OK) {
        return rc;
    }
    for (unsigned i = 0; i < l->shape.n_columns; i++) {
        has_defaults |= l->columns[i].has_default;
        if (l->columns[i].is_rowid) {
            l->key[l->shape.n_key++] = i;
            l->shape.has_hidden_rowid = false;
        }
    }
    return has_defaults ? read_missing(db, definition, l) : SQLITE_OK;
}

/* ---- Layouts ---- */

int layout_parse(const struct side *side, const char *table, const char *sql, struct layout **out)
{
    struct layout *l = calloc(1, sizeof *l);
    char *definition = malloc(2 * strlen(sql) + 1);
    sqlite3 *db = NULL;
    int rc = FLO_NOMEM;

    if (l != NULL && definition != NULL && sqlite3_open(":memory:", &db) == SQLITE_OK) {
        simplify(sql, definition);
        int code = describe(db, side->encoding, definition, l);

        if (code == SQLITE_OK && l->shape.n_columns > 0) {
            l->shape.table = table;
            *out = l;
            l = NULL;
            rc = FLO_OK;
        } else if (code != SQLITE_NOMEM) {
            rc = fail_with(side->why, FLO_VERSION,
                           "this node's SQLite %s cannot parse the table \"%.200s\" (%.300s); "
                           "upgrade SQLite, or ask only for other tables",
                           sqlite3_libversion(), table, sqlite3_errmsg(db));
        }
    }
    sqlite3_close(db);
    free(definition);
    layout_free(l);
    return rc;
}

void layout_free(struct layout *l)
{
    if (l == NULL) {
        return;
    }
    for (unsigned i = 0; i < l->shape.n_columns; i++) {
        free(l->names[i]);
        free(l->columns[i].type);
        free((void *)l->columns[i].missing.bytes);
        free(l->orders[i].collation);
    }
    free(l->columns);
    free(l->names);
    free(l->key);
    free(l->orders);
    free(l);
}

bool layout_extends(const struct layout *before, const struct layout *after)
{
    bool ok = before->is_without_rowid == after->is_without_rowid &&
              before->is_strict == after->is_strict && before->n_positions <= after->n_positions &&
              before->shape.n_columns <= after->shape.n_columns &&
              before->shape.n_key == after->shape.n_key;

    for (unsigned k = 0; ok && k < before->shape.n_key; k++) {
        const struct key_order *a = &before->orders[k], *b = &after->orders[k];

        ok = before->key[k] == after->key[k] && a->is_descending == b->is_descending &&
             sqlite3_stricmp(a->collation, b->collation) == 0;
    }
    for (unsigned i = 0; ok && i < before->shape.n_columns; i++) {
        const struct column *a = &before->columns[i], *b = &after->columns[i];

        ok = a->position == b->position && a->field == b->field && a->is_rowid == b->is_rowid &&
             a->is_generated == b->is_generated && sqlite3_stricmp(a->type, b->type) == 0 &&
             row_value_equal(&a->missing, &b->missing);
    }
    for (unsigned i = before->shape.n_columns; ok && i < after->shape.n_columns; i++) {
        const struct column *added = &after->columns[i];
        bool is_constant = !added->has_default || added->missing.type != SQLITE_NULL;

        ok = added->position >= before->n_positions && !added->is_generated && is_constant;
    }
    return ok;
}

bool row_value_equal(const struct row_value *a, const struct row_value *b)
{
    return a->type == b->type && a->integer == b->integer && a->real == b->real &&
           !signbit(a->real) == !signbit(b->real) && a->n == b->n && a->is_unsure == b->is_unsure &&
           (a->n == 0 || memcmp(a->bytes, b->bytes, a->n) == 0);
}
