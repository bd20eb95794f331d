/* The statements of a dump or a schema that a node does not take as they are.
 *
 * sqlite3's .dump and .recover switch on writable_schema, which no client of a node may do, and rely on the
 * SQLite that wrote them. Each such statement is replaced by ordinary ones with the same effect. */
#include <ctype.h>
#include <stdlib.h>
#include <string.h>

#include <sqlite3.h>

#include "cli/sql/sql.h"

#define RECOVERY_BEGINS "PRAGMA writable_schema = on;"

static const char *const opening[] = {"PRAGMA foreign_keys=OFF;", "BEGIN TRANSACTION;"};

static bool matches(const char *statement, const char *pattern)
{
    return sqlite3_strglob(pattern, statement) == 0;
}

bool sql_load_is_dump(const struct sql_load *l)
{
    return l->opening == COUNT(opening);
}

void sql_load_notice(struct sql_load *l, const char *statement)
{
    if (strcmp(statement, RECOVERY_BEGINS) == 0) {
        l->opening = COUNT(opening);
    } else if (!sql_load_is_dump(l)) {
        l->opening = strcmp(statement, opening[l->opening]) == 0 ? l->opening + 1
                                                                 : strcmp(statement, opening[0]) == 0;
    } else if (sql_verb(statement) == VERB_COMMIT || sql_verb(statement) == VERB_ROLLBACK) {
        l->opening = 0;
    }
}

/* ---- Virtual tables -------------------------------------------------------------------------- */

/* The value of the last string in text, as JSON; NULL: it is not UTF-8. */
static json_t *last_string(const char *text)
{
    char *value = must(malloc(strlen(text) + 1));
    bool inside = false;
    size_t n = 0;
    json_t *v;

    for (const char *p = text; *p != '\0'; p++) {
        if (*p == '\'' && !(inside && p[1] == '\'')) {
            inside = !inside;
            n = inside ? 0 : n;
        } else if (inside) {
            value[n++] = *p;
            p += *p == '\'';
        }
    }
    v = json_stringn(value, n);
    free(value);
    return v;
}

/* Its shadow tables may come before or after it, so it is created at the dump's end. */
static bool put_off(struct sql_load *l, const char *statement, unsigned long long line)
{
    if (l->virtual_tables == NULL) {
        l->virtual_tables = must(json_array());
    }
    return json_array_append_new(l->virtual_tables,
                                 json_pack("[o, I]", last_string(statement), (json_int_t)line)) == 0;
}

static void add_virtual_tables(struct sql_load *l, struct sql_batch *b)
{
    json_t *table;
    size_t i;

    json_array_foreach(l->virtual_tables, i, table) {
        json_t *step = must(json_pack("{s:O}", "adopt", json_array_get(table, 0)));

        sql_batch_add_step(b, step, json_dumpb(step, NULL, 0, 0) + 1,
                           (unsigned long long)json_integer_value(json_array_get(table, 1)));
    }
    json_decref(l->virtual_tables);
    l->virtual_tables = NULL;
}

bool sql_is_shadow(const char *statement)
{
    static const char *const shadows[] = {
        "*_data['\"](id INTEGER PRIMARY KEY, block BLOB)*",        "*_idx['\"](segid, term, pgno, PRIMARY KEY(*",
        "*_content['\"](id INTEGER PRIMARY KEY, c[0-9]*",          "*_config['\"](k PRIMARY KEY, v) WITHOUT ROWID*",
        "*_docsize['\"](id INTEGER PRIMARY KEY, sz BLOB*",         "*_content['\"](docid INTEGER PRIMARY KEY, 'c0*",
        "*_segments['\"](blockid INTEGER PRIMARY KEY, block BLOB)*", "*_segdir['\"](level INTEGER,idx INTEGER,start_*",
        "*_docsize['\"](docid INTEGER PRIMARY KEY, size BLOB)*",   "*_stat['\"](id INTEGER PRIMARY KEY, value BLOB)*",
        "*_rowid\"(rowid INTEGER PRIMARY KEY,nodeno*",             "*_node\"(nodeno INTEGER PRIMARY KEY,data)*",
        "*_parent\"(nodeno INTEGER PRIMARY KEY,parentnode)*"};
    bool is_one = false;

    for (size_t i = 0; i < COUNT(shadows) && sql_is(statement, "CREATE TABLE"); i++) {
        is_one = is_one || matches(statement, shadows[i]);
    }
    return is_one;
}

/* A schema lists the tables that CREATE VIRTUAL TABLE makes: after it, or before it once the database was
 * vacuumed. There, FTS's are told from a user's by the single quotes around their names. */
static bool is_made_anyway(struct sql_load *l, const char *statement)
{
    bool is_made = !sql_load_is_dump(l) && l->virtual_tables == NULL && sql_is_shadow(statement) &&
                   (l->follows_virtual || matches(statement, "*'(*") || matches(statement, "*nodeno*"));

    l->follows_virtual = is_made || sql_is(statement, "CREATE VIRTUAL TABLE");
    return is_made;
}

/* ---- Rows ------------------------------------------------------------------------------------ */

/* The length of the real number that is a whole value at p, or 0. */
static size_t real_at(const char *p, double *v)
{
    const char *digits = p + (*p == '-');
    char *end;

    if (!sql_is(digits, "Inf") && !(isdigit((unsigned char)*digits) && digits[strspn(digits, "0123456789")] == '.')) {
        return 0;
    }
    *v = strtod(p, &end);
    return *end == ',' || *end == ')' ? (size_t)(end - p) : 0;
}

/* New shells write the fewest digits that name a number, which an older SQLite may round to its
 * neighbour. Some write infinity as Inf, which no SQLite reads. */
static void add_row(struct sql_batch *b, const char *statement, unsigned long long line)
{
    const char *copied = statement;
    bool in_values = false;
    struct buf text;

    buf_init(&text, SIZE_MAX);
    for (const char *p = statement; *p != '\0';) {
        const char *behind = sql_token_end(p);
        double v;
        size_t n = in_values && strchr("(, ", *p) != NULL ? real_at(p + 1, &v) : 0;

        if (n > 0) {
            char *exact = sql_exact_real(v);

            sql_append(&text, copied, (size_t)(p + 1 - copied));
            sql_append(&text, exact, strlen(exact));
            free(exact);
            behind = copied = p + 1 + n;
        } else if (*p == ' ' && p[-1] != ',' && p[1] != '(') { /* a dump has no other blanks among its values */
            in_values = sql_is(p + 1, "VALUES");
        }
        p = behind;
    }
    sql_append(&text, copied, strlen(copied));
    sql_batch_add(b, (char *)text.data, line);
    buf_close(&text);
}

/* SQLite makes sqlite_sequence with the first table that needs it, and never drops it. */
static void add_sequence_table(struct sql_batch *b, unsigned long long line)
{
    sql_batch_add(b, "CREATE TABLE flotilla_sequence(id INTEGER PRIMARY KEY AUTOINCREMENT)", line);
    sql_batch_add(b, "DROP TABLE flotilla_sequence", line);
}

/* What SQLite alone may create. Only some of its builds have the tables with samples, which merely guide the
 * query planner. sqlite_sequence comes with the first table or row that needs it. */
static bool load_internal(struct sql_batch *b, const char *statement, unsigned long long line)
{
    if (matches(statement, "CREATE TABLE sqlite_stat1(tbl,idx,stat);")) {
        sql_batch_add(b, "ANALYZE sqlite_schema", line);
        return true;
    }
    return matches(statement, "CREATE TABLE sqlite_sequence(name,seq);") ||
           matches(statement, "CREATE TABLE sqlite_stat[234](*") ||
           matches(statement, "INSERT INTO sqlite_stat[234][ (]*") ||
           matches(statement, "INSERT INTO \"sqlite_stat[234]\" VALUES(*") ||
           matches(statement, "INSERT OR IGNORE INTO 'sqlite_stat[234]'(*");
}

bool sql_load(struct sql_load *l, struct sql_batch *b, const char *statement, unsigned long long line, bool inside)
{
    bool ends_writing = sql_is(statement, "PRAGMA writable_schema=OFF") ||
                        sql_is(statement, "PRAGMA writable_schema = off");
    bool is_done = is_made_anyway(l, statement) || load_internal(b, statement, line);

    if (is_done || !inside) {
        return is_done;
    }
    if (ends_writing || sql_verb(statement) == VERB_COMMIT || sql_verb(statement) == VERB_ROLLBACK) {
        add_virtual_tables(l, b);
        return ends_writing;
    }
    if (matches(statement, "INSERT INTO sqlite_[ms]*(type,name,tbl_name,rootpage,sql)VALUES('table',*,0,"
                           "'CREATE VIRTUAL TABLE *');") ||
        matches(statement, "INSERT INTO sqlite_schema VALUES('table', *, 0, 'CREATE VIRTUAL TABLE *');")) {
        return put_off(l, statement, line);
    }
    if (matches(statement, "CREATE TABLE IF NOT EXISTS sqlite_sequence(name,seq);")) {
        add_sequence_table(b, line);
        return true;
    }
    if (sql_load_is_dump(l) && matches(statement, "DELETE FROM sqlite_sequence;")) {
        add_sequence_table(b, line); /* the last table that used it may have been dropped */
    } else if (sql_load_is_dump(l) && sql_is(statement, "INSERT")) {
        add_row(b, statement, line);
        return true;
    } else if (sql_load_is_dump(l) && sql_is(statement, "CREATE")) {
        char *text = sql_replace(must(strdup(statement)), "\r\r\n", "\r\n"); /* see put_statement in dump.c */

        sql_batch_add(b, text, line);
        free(text);
        return true;
    }
    /* The database's layout was chosen when it was created. */
    return matches(statement, "PRAGMA writable_schema=ON;") || matches(statement, RECOVERY_BEGINS) ||
           (sql_load_is_dump(l) && matches(statement, "PRAGMA auto_vacuum = '?';"));
}
