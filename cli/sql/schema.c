/* Commands that show what a database consists of. Inside a transaction they see its changes. */
#include <stdlib.h>

#include "cli/sql/sql.h"

/* Of the database and of the stream's temporary tables. The strings are for sql_format. */
#define OBJECTS                                                                                    \
    "(SELECT 0 AS is_temp, rowid AS place, * FROM sqlite_schema "                                  \
    "UNION ALL SELECT 1, rowid, * FROM sqlite_temp_schema)"
#define NOT_SQLITES "substr(name, 1, 7) <> 'sqlite_'"

static const char *pattern(char **words)
{
    return words[0] != NULL ? words[0] : "%";
}

/* Takes text over. With least 1, a result without rows is not shown. */
static int show(struct sql *s, char *text, size_t least, size_t *rows)
{
    json_t *result;
    int rc = sql_query(s, text, &result);

    *rows = json_array_size(json_object_get(result, "rows"));
    if (rc == CLI_OK && *rows >= least) {
        rc = sql_print(s, result);
    }
    json_decref(result);
    return rc;
}

static int list(struct sql *s, char *text)
{
    size_t rows;

    return show(s, text, 0, &rows);
}

int sql_tables(struct sql *s, char **words)
{
    return list(s, sql_format("SELECT name, type FROM " OBJECTS " WHERE type IN ('table', 'view') "
                              "AND " NOT_SQLITES " AND name LIKE %Q ORDER BY name",
                              pattern(words)));
}

int sql_indexes(struct sql *s, char **words)
{
    return list(s, sql_format("SELECT name, tbl_name AS \"table\" FROM " OBJECTS
                              " WHERE type = 'index' AND tbl_name LIKE %Q ORDER BY name",
                              pattern(words)));
}

/* Statements keep their lines; into a file they go as they are, so that they can be run. That is why
 * the tables that CREATE VIRTUAL TABLE makes by itself are left out. */
int sql_schema(struct sql *s, char **words)
{
    json_t *result, *row;
    size_t i;
    int rc = sql_query(s, sql_format("SELECT sql, name <> %Q AND name IN (SELECT name FROM pragma_table_list "
                                     "WHERE type = 'shadow') FROM " OBJECTS " WHERE sql IS NOT NULL AND " NOT_SQLITES
                                     " AND tbl_name LIKE %Q ORDER BY is_temp, place", pattern(words), pattern(words)),
                       &result);

    json_array_foreach(json_object_get(result, "rows"), i, row) {
        char *text = must(sql_value(json_array_get(row, 0)));

        if (json_integer_value(json_array_get(row, 1)) == 0 || !sql_is_shadow(text)) {
            sql_write(s, format("%s%s\n", text, sql_ending(text)));
        }
        free(text);
    }
    json_decref(result);
    return rc == CLI_OK ? sql_flush(s) : rc;
}

int sql_describe(struct sql *s, char **words)
{
    size_t rows;
    int rc;

    if (words[0] == NULL) {
        return sql_tables(s, words);
    }
    rc = show(s, sql_format(
        "SELECT name AS \"column\", type, iif(\"notnull\", 'not null', '') AS nullable, "
        "coalesce(dflt_value, '') AS \"default\", iif(pk, 'primary', '') AS \"key\" "
        "FROM pragma_table_xinfo(%Q) WHERE hidden <> 1", words[0]), 1, &rows);
    if (rc != CLI_OK) {
        return rc;
    }
    if (rows == 0) {
        complain("there is no table or view %s; .tables lists them", words[0]);
        return CLI_REFUSED;
    }
    return show(s, sql_format(
        "SELECT l.name AS \"index\", iif(l.\"unique\", 'unique', '') AS kind, "
        "(SELECT group_concat(coalesce(name, '(expression)'), ', ') "
        "FROM pragma_index_info(l.name)) AS columns "
        "FROM pragma_index_list(%Q) AS l ORDER BY 1", words[0]), 1, &rows);
}

#define LIST_MS 10000 /* a node without a majority waits before it refuses */

/* Adds one page of /_db to rows. *after becomes the start of the next one, or NULL. */
static int ask_databases(struct sql *s, char **after, json_t *rows)
{
    char *path = format("/_db?after=%s%s", *after, s->is_local ? "&level=local" : "");
    const char *next;
    json_t *database;
    struct fetch f;
    size_t i;
    int rc = CLI_OK;

    fetch_init(&f, s->t.http[s->at], path);
    (void)fetch_all_unless(&f, 1, LIST_MS, -1);
    if (f.code != 200) {
        char *why = with_local_option(json_text(f.json, "error.message", f.error));

        complain("%s does not list its databases: %s", f.base, why);
        free(why);
        rc = f.code == 0 ? CLI_UNREACHABLE : CLI_REFUSED;
    }
    json_array_foreach(json_object_get(f.json, "databases"), i, database) {
        json_array_append_new(rows, json_pack("[s]", json_text(database, "name", "")));
    }
    next = json_text(f.json, "next", NULL);
    free(*after);
    *after = rc == CLI_OK && next != NULL ? url_encode(next) : NULL;
    fetch_close(&f);
    free(path);
    return rc;
}

int sql_databases(struct sql *s, char **words)
{
    json_t *result = must(json_pack("{s:[s], s:[]}", "columns", "name", "rows"));
    char *after = format("%s", "");
    int rc = CLI_OK;

    (void)words;
    while (after != NULL) {
        rc = ask_databases(s, &after, json_object_get(result, "rows"));
    }
    if (rc == CLI_OK) {
        rc = sql_print(s, result);
    }
    json_decref(result);
    return rc;
}
