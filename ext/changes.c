/* The table-valued function flotilla_changes(from_txid [, to_txid]); see doc/reference/changes.md.
 *
 * Each scan asks the daemon on a connection of its own, and holds one change at a time. It takes none
 * of the database's locks, so it works inside any transaction. */
#include "ext/internal.h"

#include <limits.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <xxhash.h>

#include "lib/wire/changes_ask.h"
#include "lib/base/error.h"

/* The fields of a line (lib/wire/changes_ask.h), and the arguments. */
enum column { TXID, FIRST_TXID, TIME, OP, TABLE_NAME, ROW_ID, KEY, BEFORE, AFTER, FROM_TXID, TO_TXID, BY, LABEL };

static const char declaration[] =
    "CREATE TABLE x(txid INTEGER, first_txid INTEGER, time TEXT, op TEXT, table_name TEXT, "
    "row_id INTEGER, key TEXT, before TEXT, after TEXT, from_txid HIDDEN, to_txid HIDDEN, \"by\" TEXT HIDDEN, "
    "label TEXT HIDDEN)";

/* The columns whose values a scan can be given, in this order. A plan has a bit for each column. */
static const enum column inputs[] = {FROM_TXID, TO_TXID, TABLE_NAME};

struct changes_table
{
    sqlite3_vtab base; /* first */
    sqlite3 *db;
};

struct scan
{
    sqlite3_vtab_cursor base; /* first */
    bool is_asking;           /* false at the end */
    struct changes_ask ask;
    uint64_t from_txid, to_txid;
    uint64_t newest_txid; /* `table_name IN (…)` scans once for each name, and all must end here */
    wire_str table;       /* "" for all */
    struct wire_blob unread;
    struct buf line;
    char *fields[LABEL + 1]; /* in line */
};

/* ---- Reading ------------------------------------------------------------------------------- */

static sqlite3 *connection_of(const struct scan *s)
{
    return ((const struct changes_table *)s->base.pVtab)->db;
}

static bool is_interrupted(void *scan)
{
    return connection_interrupted(connection_of(scan));
}

static int fail(struct scan *s, const char *why)
{
    sqlite3_free(s->base.pVtab->zErrMsg);
    s->base.pVtab->zErrMsg = sqlite3_mprintf("flotilla_changes: %s", why);
    return SQLITE_ERROR;
}

static void stop_asking(struct scan *s)
{
    if (s->is_asking) {
        changes_ask_close(&s->ask);
    }
    s->is_asking = false;
    s->unread.len = 0;
}

/* Reads up to and including a newline, or to the end of the changes. */
static int read_line(struct scan *s)
{
    const uint8_t *newline = NULL;

    s->line.len = 0;
    while (newline == NULL) {
        uint32_t n;
        int rc;

        if (s->unread.len == 0 && (rc = changes_ask_next(&s->ask, is_interrupted, s, &s->unread)) != FLO_OK) {
            if (rc == FLO_BEFORE_TOKEN) {
                fail(s, s->ask.why);
                return SQLITE_AUTH;
            }
            return is_interrupted(s) ? SQLITE_INTERRUPT : fail(s, s->ask.why);
        }
        if (s->unread.len == 0) {
            break;
        }
        newline = memchr(s->unread.data, '\n', s->unread.len);
        n = newline != NULL ? (uint32_t)(newline + 1 - s->unread.data) : s->unread.len;
        rc = buf_append(&s->line, s->unread.data, n);
        if (rc != FLO_OK) {
            return rc == FLO_TOOBIG ? SQLITE_TOOBIG : SQLITE_NOMEM;
        }
        s->unread.data += n;
        s->unread.len -= n;
    }
    return SQLITE_OK;
}

/* Turns the line into its fields, in place. */
static bool split_line(struct scan *s)
{
    char *rest = (char *)s->line.data, *name;
    size_t n;

    if (rest[s->line.len - 1] != '\n') {
        return false;
    }
    rest[s->line.len - 1] = '\0';
    for (int i = 0; i <= AFTER; i++) {
        s->fields[i] = strsep(&rest, "\t");
        if (s->fields[i] == NULL) {
            return false;
        }
    }
    s->fields[BY] = strsep(&rest, "\t");
    s->fields[LABEL] = rest;
    name = s->fields[TABLE_NAME];
    n = strlen(name);
    if (sodium_hex2bin((uint8_t *)name, n / 2, name, n, NULL, NULL, NULL) != 0) {
        return false;
    }
    name[n / 2] = '\0';
    return true;
}

static int scan_next(sqlite3_vtab_cursor *cursor)
{
    struct scan *s = (struct scan *)cursor;
    int rc = read_line(s);

    if (rc != SQLITE_OK) {
        return rc;
    }
    if (s->to_txid == CHANGES_TO_NOW) {
        s->to_txid = s->newest_txid = s->ask.request.changes.to;
    }
    if (s->line.len == 0) {
        stop_asking(s);
        return SQLITE_OK;
    }
    return split_line(s) ? SQLITE_OK : fail(s, "the daemon sent a damaged change");
}

/* ---- Planning and beginning a scan ---------------------------------------------------------- */

/* The daemon ignores ASCII case in a table's name, so other collations could match more than it sends. */
static bool is_input(sqlite3_index_info *info, int i, enum column column)
{
    if (info->aConstraint[i].iColumn != (int)column || info->aConstraint[i].op != SQLITE_INDEX_CONSTRAINT_EQ) {
        return false;
    }
    return column != TABLE_NAME || sqlite3_stricmp(sqlite3_vtab_collation(info, i), "BINARY") == 0 ||
           sqlite3_stricmp(sqlite3_vtab_collation(info, i), "NOCASE") == 0;
}

static int table_best_index(sqlite3_vtab *table, sqlite3_index_info *info)
{
    int offered = 0, plan = 0, n_values = 0;

    (void)table;
    for (size_t k = 0; k < sizeof inputs / sizeof *inputs; k++) {
        int bit = 1 << inputs[k];

        for (int i = 0; i < info->nConstraint && !(plan & bit); i++) {
            if (!is_input(info, i, inputs[k])) {
                continue;
            }
            offered |= bit;
            if (info->aConstraint[i].usable) {
                plan |= bit;
                info->aConstraintUsage[i].argvIndex = ++n_values;
                info->aConstraintUsage[i].omit = inputs[k] != TABLE_NAME;
            }
        }
    }
    if (offered & ~plan & ~(1 << TABLE_NAME)) {
        return SQLITE_CONSTRAINT; /* an argument comes from a table that this plan reads later */
    }
    info->idxNum = plan;
    /* A scan for one table still reads the whole range, so two of them cost more than one for all. */
    info->estimatedCost = plan & 1 << TABLE_NAME ? 8e8 : 1e9;
    info->orderByConsumed = info->nOrderBy == 1 && info->aOrderBy[0].iColumn == TXID && !info->aOrderBy[0].desc;
    return SQLITE_OK;
}

/* The stream has txids as text, and JavaScript binds them as reals. SQLite's own conversion would also
 * take '10 minutes ago' for 10. */
static bool parse_txid(sqlite3_value *value, uint64_t *txid)
{
    const char *text = (const char *)sqlite3_value_text(value);
    char *end;

    if (text == NULL || *text < '0' || *text > '9') {
        return false;
    }
    *txid = strtoull(text, &end, 10);
    return *txid <= INT64_MAX && (*end == '\0' || strcmp(end, ".0") == 0);
}

static int scan_filter(sqlite3_vtab_cursor *cursor, int plan, const char *plan_text, int n_values,
                       sqlite3_value **values)
{
    struct scan *s = (struct scan *)cursor;
    struct replicated *r = replicated_of(connection_of(s));
    char name[DB_EXACT_MAX + 1];

    (void)plan_text, (void)n_values;
    stop_asking(s);
    s->to_txid = s->newest_txid;
    if (!(plan & 1 << FROM_TXID) || !parse_txid(*values++, &s->from_txid) ||
        (plan & 1 << TO_TXID && !parse_txid(*values++, &s->to_txid))) {
        return fail(s, "the arguments (from_txid [, to_txid]) must be transaction numbers, as listed "
                       "by \"flotilla history\"");
    }
    if (plan & 1 << TO_TXID && s->to_txid < s->from_txid) {
        return fail(s, "to_txid must not be less than from_txid");
    }
    if (r == NULL) {
        return fail(s, "this connection's main database is not replicated, or is a past moment");
    }
    if (s->from_txid == 0 && create_is_empty(r)) {
        return SQLITE_OK; /* the daemon does not know a database before its first commit */
    }
    s->table[0] = '\0';
    if (plan & 1 << TABLE_NAME && sqlite3_value_type(*values) == SQLITE_TEXT) {
        const char *table = (const char *)sqlite3_value_text(*values);

        if (table != NULL && strlen(table) < sizeof s->table) {
            snprintf(s->table, sizeof s->table, "%s", table);
        }
    }
    changes_ask_init(&s->ask, r->dir, db_exact(r->db, name), s->table[0] != '\0' ? s->table : NULL,
                     s->from_txid, s->to_txid);
    s->is_asking = true;
    return scan_next(cursor);
}

/* ---- The other methods --------------------------------------------------------------------- */

static int scan_eof(sqlite3_vtab_cursor *cursor)
{
    return !((const struct scan *)cursor)->is_asking;
}

static int scan_column(sqlite3_vtab_cursor *cursor, sqlite3_context *ctx, int column)
{
    const struct scan *s = (const struct scan *)cursor;

    if (column == FROM_TXID || column == TO_TXID) {
        sqlite3_result_int64(ctx, (sqlite3_int64)(column == FROM_TXID ? s->from_txid : s->to_txid));
    } else if (s->fields[column] == NULL || (s->fields[column][0] == '\0' && column != TABLE_NAME)) {
        return SQLITE_OK; /* NULL */
    } else if (column == TXID || column == FIRST_TXID || column == ROW_ID) {
        sqlite3_result_int64(ctx, strtoll(s->fields[column], NULL, 10));
    } else {
        sqlite3_result_text(ctx, s->fields[column], -1, SQLITE_TRANSIENT);
    }
    return SQLITE_OK;
}

/* For OR and RIGHT JOIN, SQLite recognizes a row in scans with different filters by its rowid. */
static int scan_rowid(sqlite3_vtab_cursor *cursor, sqlite3_int64 *rowid)
{
    const struct scan *s = (const struct scan *)cursor;

    *rowid = (sqlite3_int64)XXH64(s->line.data, s->line.len, 0);
    return SQLITE_OK;
}

static int scan_open(sqlite3_vtab *table, sqlite3_vtab_cursor **out)
{
    struct scan *s = sqlite3_malloc(sizeof *s);

    (void)table;
    if (s == NULL) {
        return SQLITE_NOMEM;
    }
    *s = (struct scan){.newest_txid = CHANGES_TO_NOW};
    buf_init(&s->line, INT_MAX);
    *out = &s->base;
    return SQLITE_OK;
}

static int scan_close(sqlite3_vtab_cursor *cursor)
{
    struct scan *s = (struct scan *)cursor;

    stop_asking(s);
    buf_close(&s->line);
    sqlite3_free(s);
    return SQLITE_OK;
}

static int table_connect(sqlite3 *db, void *data, int argc, const char *const *argv, sqlite3_vtab **out,
                         char **error)
{
    struct changes_table *t;
    int rc = sqlite3_declare_vtab(db, declaration);

    (void)data, (void)argc, (void)argv, (void)error;
    if (rc == SQLITE_OK) {
        /* Else a trigger of an attached database could copy this database's rows into its own. */
        rc = sqlite3_vtab_config(db, SQLITE_VTAB_DIRECTONLY);
    }
    if (rc != SQLITE_OK) {
        return rc;
    }
    t = sqlite3_malloc(sizeof *t);
    if (t == NULL) {
        return SQLITE_NOMEM;
    }
    *t = (struct changes_table){.db = db};
    *out = &t->base;
    return SQLITE_OK;
}

static int table_disconnect(sqlite3_vtab *table)
{
    sqlite3_free(table);
    return SQLITE_OK;
}

int changes_register(sqlite3 *db)
{
    static const sqlite3_module module = {
        .xConnect = table_connect, .xBestIndex = table_best_index, .xDisconnect = table_disconnect,
        .xOpen = scan_open,        .xClose = scan_close,           .xFilter = scan_filter,
        .xNext = scan_next,        .xEof = scan_eof,               .xColumn = scan_column,
        .xRowid = scan_rowid,
    };

    return sqlite3_create_module(db, "flotilla_changes", &module, NULL);
}
