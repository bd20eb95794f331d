/* .dump: one snapshot of the database as SQL, in the form of the sqlite3 shell, so that both can
 * load it. Every value keeps its type and its bytes. */
#include <stdlib.h>
#include <string.h>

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

/* Takes text over. */
static void put(const struct sql *s, char *text)
{
    char *shown = s->to_terminal ? sql_visible(text, true) : NULL;

    fputs(shown != NULL ? shown : text, s->out);
    free(shown);
    free(text);
}

/* A reader drops the CR of CR LF, even inside a string. */
static char *text_literal(const char *text)
{
    char *hex, *literal;

    if (strchr(text, '\r') == NULL) {
        return sql_format("%Q", text);
    }
    hex = sql_hex(text, strlen(text));
    literal = format("CAST(X'%s' AS TEXT)", hex);
    free(hex);
    return literal;
}

static char *literal_of(json_t *v)
{
    const char *hex = json_text(v, "text", NULL);
    char *text, *literal;

    if (json_is_string(v)) {
        return text_literal(json_string_value(v));
    }
    if (json_is_real(v)) {
        return sql_exact_real(json_real_value(v));
    }
    if (json_object_get(v, "real") != NULL) {
        return sql_exact_real(strtod(json_text(v, "real", ""), NULL));
    }
    if (json_object_get(v, "blob") != NULL) {
        return format("X'%s'", json_text(v, "blob", ""));
    }
    if (hex == NULL) {
        text = sql_value(v);
        return text != NULL ? text : format("NULL");
    }
    text = sql_text_of_hex(hex);
    literal = text != NULL ? text_literal(text) : format("CAST(X'%s' AS TEXT)", hex);
    free(text);
    return literal;
}

static void put_rows(struct sql *s, json_t *page, void *table)
{
    json_t *rows = json_object_get(page, "rows"), *row, *v;
    size_t i, j;

    json_array_foreach(rows, i, row) {
        put(s, sql_format("INSERT INTO \"%w\" VALUES(", json_string_value(table)));
        json_array_foreach(row, j, v) {
            fputs(j > 0 ? "," : "", s->out);
            put(s, literal_of(v));
        }
        fputs(");\n", s->out);
    }
}

/* Without generated columns, which an INSERT does not take. */
static int dump_rows(struct sql *s, json_t *table)
{
    struct sql_batch b = {.read = put_rows, .data = table};
    json_t *result;
    int rc = sql_query(s, sql_format("SELECT group_concat(printf('\"%%w\"', name)) FROM "
                                     "pragma_table_info(%Q, 'main')", json_string_value(table)), &result);
    const char *columns = json_string_value(json_array_get(json_array_get(json_object_get(result, "rows"), 0), 0));

    if (rc == CLI_OK) {
        char *text = sql_format("SELECT %s FROM main.\"%w\" NOT INDEXED", columns, json_string_value(table));

        sql_batch_add(&b, text, 0);
        free(text);
        rc = sql_batch_send(s, &b);
    }
    json_decref(result);
    return rc;
}

/* The text of a view or an index may end inside a comment. */
static void put_statement(const struct sql *s, const char *sql)
{
    struct sql_scan scan = {0};
    char *ended = format("%s;", sql);
    bool is_whole = sql_scan(&scan, ended) > 0;

    for (const char *end; (end = strstr(sql, "\r\n")) != NULL; sql = end + 1) {
        put(s, format("%.*s\r\r", (int)(end - sql), sql)); /* a reader drops one of them */
    }
    put(s, format("%s%s;\n", sql, is_whole ? "" : scan.closer == '*' ? "*/" : "\n"));
    free(ended);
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
        put(s, sql_format("%sINSERT INTO sqlite_schema(type,name,tbl_name,rootpage,sql)"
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
    return strcmp(type, "table") == 0 ? dump_rows(s, json_array_get(object, 0)) : CLI_OK;
}

static int dump_objects(struct sql *s, json_t *objects)
{
    bool writes_schema = false;
    int rc = CLI_OK, printed;

    fputs("PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\n", s->out);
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
    int rc = is_alone ? sql_do(s, "BEGIN") : CLI_OK;

    s->depth += is_alone;
    if (rc == CLI_OK) {
        rc = sql_query(s, sql_format(OBJECTS, pattern, pattern, pattern), &result);
    }
    if (rc == CLI_OK && words[0] != NULL && json_array_size(json_object_get(result, "rows")) == 0) {
        complain("there is no table or view %s; .tables lists them", pattern);
        rc = CLI_REFUSED;
    }
    if (rc == CLI_OK) {
        rc = dump_objects(s, json_object_get(result, "rows"));
    }
    if (is_alone) {
        sql_rollback(s);
    }
    s->depth -= is_alone;
    json_decref(result);
    return rc;
}
