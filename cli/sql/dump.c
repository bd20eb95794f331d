/* .dump: one snapshot of the database as SQL, in the form of the sqlite3 shell, so that both can
 * load it. Every value keeps its type and its bytes, whichever encoding the database has that loads it. */
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <sodium.h>

#include "cli/sql/sql.h"

/* For sql_format, with the pattern three times. A virtual table brings its shadow tables; of a module that
 * may not declare them all, such as sqlite-vec, that is every NAME_…. Tables come
 * before SQLite's own, which describe them, and triggers last, so that loading fires none. */
#define OBJECTS                                                                                    \
    "SELECT name, sql, type FROM main.sqlite_schema AS o WHERE sql IS NOT NULL "                   \
    "AND name NOT GLOB 'sqlite_stat[234]' AND (tbl_name LIKE %Q OR name IN "                       \
    "(SELECT name FROM pragma_table_list WHERE type = 'shadow' "                                   \
    "AND rtrim(name, 'abcdefghijklmnopqrstuvwxyz') LIKE %Q || '_') "                               \
    "OR EXISTS (SELECT 1 FROM main.sqlite_schema v WHERE v.name LIKE %Q "                          \
    "AND v.sql LIKE 'CREATE VIRTUAL%%' AND v.sql NOT LIKE '%%USING fts%%' "                        \
    "AND v.sql NOT LIKE '%%USING rtree%%' AND instr(o.tbl_name, v.name || '_') = 1)) "             \
    "AND (name <> 'sqlite_sequence' OR EXISTS "                                                    \
    "(SELECT 1 FROM main.sqlite_schema WHERE sql LIKE '%%AUTOINCREMENT%%')) "                      \
    "ORDER BY type <> 'table', type = 'trigger', name GLOB 'sqlite_*', rowid"

/* A table's columns, without generated ones, which an INSERT does not take; the same for a SELECT; and a name for
 * its rowid, if that is no column and a result has room for it. SQLite would spoil some UTF-16 in converting it, so
 * such texts come as digits. */
#define COLUMNS                                                                                                \
    "WITH t(n) AS (VALUES (%Q)) SELECT group_concat(printf('\"%%w\"', name)), "                                \
    "group_concat(replace(iif(hex('a') = '61', '@', 'iif(typeof(@) = ''text'', hex(@), @)'), "                 \
    "'@', printf('\"%%w\"', name))), hex('a'), "                                                               \
    "iif(count(*) < 2000, (SELECT column1 FROM (VALUES ('rowid'), ('_rowid_'), ('oid')) "                      \
    "WHERE column1 NOT IN (SELECT lower(name) FROM pragma_table_xinfo(n, 'main')) "                            \
    "AND n NOT GLOB 'sqlite_*' AND NOT (SELECT wr FROM pragma_table_list(n) WHERE schema = 'main') "           \
    "AND (SELECT max(pk) > 0 FROM pragma_table_info(n, 'main')) = "                                            \
    "EXISTS (SELECT 1 FROM pragma_index_list(n, 'main') WHERE origin = 'pk')), NULL) "                         \
    "FROM t, pragma_table_info(n, 'main')"

enum encoding { UTF8, UTF16LE, UTF16BE };
static const char *const encodings[] = {"UTF-8", "UTF-16LE", "UTF-16BE"};
static const char *const letters[] = {"61", "6100", "0061"}; /* hex('a') */

struct source
{
    const char *name, *columns, *rowid; /* rowid: NULL, or the name of each row's first value */
    enum encoding encoding;
    json_int_t next; /* the rowid that an INSERT gets by itself */
};

/* The digits of a text in another encoding, malloc'd; NULL: it is not valid Unicode. */
static char *recode(const char *hex, enum encoding from, enum encoding to)
{
    size_t n = strlen(hex) / 2, room = 2 * n;
    char *bytes = must(calloc(3 * n + 1, 1)), *in = bytes, *start = bytes + n, *out = start, *digits = NULL;
    iconv_t converter;

    sodium_hex2bin((unsigned char *)bytes, n, hex, 2 * n, NULL, NULL, NULL);
    if ((from == UTF8) == (to == UTF8)) {
        swab(bytes, start, (ssize_t)n);
        digits = sql_hex(from == to ? bytes : start, n);
    } else if ((intptr_t)(converter = iconv_open(encodings[to], encodings[from])) != -1) {
        digits = iconv(converter, &in, &n, &out, &room) != (size_t)-1 ? sql_hex(start, (size_t)(out - start)) : NULL;
        iconv_close(converter);
    }
    free(bytes);
    return digits;
}

/* CAST reads bytes in the encoding of the database that loads them. Where they have no form in it, the load must
 * fail, and a bad JSON path is the one error whose words an expression can choose. */
static char *bytes_literal(const char *hex, enum encoding from)
{
    char *cases = format("CASE hex('a')"), *literal;

    for (enum encoding to = UTF8; to <= UTF16BE; to++) {
        char *digits = recode(hex, from, to), *before = cases;

        cases = digits != NULL ? format("%s WHEN '%s' THEN X'%s'", before, letters[to], digits) : format("%s", before);
        free(before);
        free(digits);
    }
    literal = format("CAST(%s ELSE json_extract(0,'invalid Unicode needs a %s database') END AS TEXT)", cases,
                     encodings[from]);
    free(cases);
    return literal;
}

/* No string holds U+FFFE or U+FFFF, which SQLite turns into U+FFFD on their way to UTF-16. A CR is spelled out,
 * because the sqlite3 shell drops that of CR LF even inside a string. */
static char *text_literal(const char *hex, enum encoding encoding)
{
    char *digits = recode(hex, encoding, UTF8), *text = digits != NULL ? sql_text_of_hex(digits) : NULL, *literal;

    if (text == NULL || strstr(text, "\uFFFE") != NULL || strstr(text, "\uFFFF") != NULL) {
        literal = bytes_literal(hex, encoding);
    } else if (strchr(text, '\r') != NULL) {
        text = sql_replace(sql_replace(text, "\\", "\\b"), "\r", "\\r");
        literal = sql_format("replace(replace(%Q,'\\r',char(13)),'\\b','\\')", text);
    } else {
        literal = sql_format("%Q", text);
    }
    free(digits);
    free(text);
    return literal;
}

static char *literal_of(json_t *v, enum encoding encoding)
{
    char *text, *hex, *literal;

    if (json_is_real(v)) {
        return sql_exact_real(json_real_value(v));
    }
    if (json_object_get(v, "real") != NULL) {
        return sql_exact_real(strtod(json_text(v, "real", ""), NULL));
    }
    if (json_object_get(v, "blob") != NULL) {
        return format("X'%s'", json_text(v, "blob", ""));
    }
    if (json_object_get(v, "text") != NULL && encoding == UTF8) {
        return text_literal(json_text(v, "text", ""), UTF8);
    }
    if (json_is_string(v) && encoding == UTF8 && strpbrk(json_string_value(v), "\r\xef") == NULL) { /* see text_literal */
        return sql_format("%Q", json_string_value(v));
    }
    text = sql_value(v);
    if (!json_is_string(v) && json_object_get(v, "text") == NULL) {
        return text != NULL ? text : format("NULL");
    }
    hex = encoding == UTF8 ? sql_hex(text, strlen(text)) : NULL;
    literal = text_literal(hex != NULL ? hex : text, encoding);
    free(hex);
    free(text);
    return literal;
}

/* A full-text index may refer to rowids, so a row that would get another one names its own. */
static void put_rows(struct sql *s, json_t *page, void *data)
{
    json_t *rows = json_object_get(page, "rows"), *row;
    struct source *t = data;
    size_t i;

    json_array_foreach(rows, i, row) {
        json_t *rowid = json_array_get(row, 0);
        bool names_rowid = t->rowid != NULL && (!json_is_integer(rowid) || json_integer_value(rowid) != t->next);
        size_t first = t->rowid != NULL && !names_rowid;

        sql_write(s, sql_format(names_rowid ? "INSERT INTO \"%w\"(%s,%s) VALUES(" : "INSERT INTO \"%w\" VALUES(",
                              t->name, t->rowid, t->columns));
        for (size_t j = first; j < json_array_size(row); j++) {
            fputs(j > first ? "," : "", s->out);
            sql_write(s, literal_of(json_array_get(row, j), t->encoding));
        }
        fputs(");\n", s->out);
        t->next = json_is_integer(rowid) ? json_integer_value(rowid) + 1 : INT64_MIN;
    }
}

static int dump_rows(struct sql *s, const char *name)
{
    struct source t = {.name = name, .next = 1};
    struct sql_batch b = {.read = put_rows, .data = &t};
    const char *selected = NULL, *letter = "";
    json_t *result, *rowid = NULL;
    int rc = sql_query(s, sql_format(COLUMNS, name), &result);

    if (rc == CLI_OK) {
        char *text;

        json_unpack(result, "{s:[[ssso]]}", "rows", &t.columns, &selected, &letter, &rowid);
        t.rowid = json_string_value(rowid);
        t.encoding = strcmp(letter, letters[UTF16LE]) == 0 ? UTF16LE
                     : strcmp(letter, letters[UTF16BE]) == 0 ? UTF16BE : UTF8;
        text = sql_format("SELECT %s%s%s FROM main.\"%w\" NOT INDEXED", t.rowid, t.rowid != NULL ? "," : "",
                          selected, name);
        sql_batch_add(&b, text, 0);
        free(text);
        rc = sql_batch_send(s, &b);
    }
    json_decref(result);
    return rc;
}

/* The sqlite3 shell drops one CR of a line's end, and so does load.c where there are two. */
static void put_statement(const struct sql *s, const char *sql)
{
    sql_write(s, sql_replace(format("%s%s\n", sql, sql_ending(sql)), "\r\n", "\r\r\n"));
}

static int dump_object(struct sql *s, json_t *object, bool *writes_schema)
{
    const char *name, *sql, *type;

    if (json_unpack(object, "[sss]", &name, &sql, &type) != 0) {
        complain("a statement of the schema is not UTF-8, or is very long; '%s backup' makes an exact copy",
                 cli_program);
        return CLI_REFUSED;
    }
    if (sql_is(sql, "CREATE VIRTUAL TABLE")) {
        sql_write(s, sql_format("%sINSERT INTO sqlite_schema(type,name,tbl_name,rootpage,sql)"
                              "VALUES('table',%Q,%Q,0,%Q);\n",
                              *writes_schema ? "" : "PRAGMA writable_schema=ON;\n", name, name, sql));
        *writes_schema = true;
        return CLI_OK;
    }
    if (strcmp(name, "sqlite_sequence") == 0) {
        fputs("DELETE FROM sqlite_sequence;\n", s->out);
    } else if (strcmp(name, "sqlite_stat1") == 0) {
        fputs("ANALYZE sqlite_schema;\n", s->out);
    } else {
        put_statement(s, sql);
    }
    return strcmp(type, "table") == 0 ? dump_rows(s, name) : CLI_OK;
}

/* Applications count their migrations in user_version. */
static int dump_header(struct sql *s)
{
    json_t *result;
    int rc = sql_query(s, format("SELECT iif(user_version, 'PRAGMA user_version=' || user_version || ';\n', '') || "
                                 "iif(application_id, 'PRAGMA application_id=' || application_id || ';\n', '') "
                                 "FROM pragma_user_version, pragma_application_id"), &result);
    const char *text = "";

    json_unpack(result, "{s:[[s]]}", "rows", &text);
    fputs(text, s->out);
    json_decref(result);
    return rc;
}

static int dump_objects(struct sql *s, json_t *objects, bool is_whole)
{
    bool writes_schema = false;
    int rc, printed;

    fputs("PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\n", s->out);
    rc = is_whole ? dump_header(s) : CLI_OK;
    for (size_t i = 0; rc == CLI_OK && i < json_array_size(objects); i++) {
        rc = dump_object(s, json_array_get(objects, i), &writes_schema);
    }
    fputs(writes_schema ? "PRAGMA writable_schema=OFF;\n" : "", s->out);
    fputs(rc == CLI_OK ? "COMMIT;\n" : SQL_DUMP_FAILED "\n", s->out);
    printed = sql_flush(s);
    return rc != CLI_OK ? rc : printed;
}

int sql_dump(struct sql *s, char **words)
{
    const char *pattern = words[0] != NULL ? words[0] : "%";
    bool is_alone = s->connection.state == SQL_IDLE;
    json_t *result = NULL;
    int rc;

    s->needs_latest = is_alone; /* a dump may be somebody's backup */
    rc = is_alone ? sql_do(s, "BEGIN") : CLI_OK;
    s->depth += is_alone;
    if (rc == CLI_OK) {
        rc = sql_query(s, sql_format(OBJECTS, pattern, pattern, pattern), &result);
    }
    s->needs_latest = false;
    if (rc == CLI_OK && words[0] != NULL && json_array_size(json_object_get(result, "rows")) == 0) {
        complain("there is no table or view %s; .tables lists them", pattern);
        rc = CLI_REFUSED;
    }
    if (rc == CLI_OK) {
        rc = dump_objects(s, json_object_get(result, "rows"), words[0] == NULL);
    }
    if (is_alone) {
        sql_rollback(s);
    }
    s->depth -= is_alone;
    json_decref(result);
    return rc;
}
