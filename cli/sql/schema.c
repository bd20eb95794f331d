/* Commands that show what a database consists of. Inside a transaction they see its changes. */
#include <stdlib.h>
#include <unistd.h>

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

/* Takes text over. *answer is the caller's to free. */
static int ask(struct sql *s, char *text, json_t **answer)
{
    struct sql_request r = {.text = text, .harmless = true};
    int rc = sql_send(s, &r);

    *answer = rc == CLI_OK ? json_incref(r.answer) : NULL;
    sql_request_close(&r);
    free(text);
    return rc;
}

static int list(struct sql *s, char *text)
{
    json_t *answer;
    int rc = ask(s, text, &answer);

    sql_print(s, answer, stdout);
    json_decref(answer);
    return rc;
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

/* Statements keep their lines; into a file they go as they are, so that they can be run. */
int sql_schema(struct sql *s, char **words)
{
    json_t *answer, *row;
    size_t i;
    int rc = ask(s, sql_format("SELECT sql FROM " OBJECTS " WHERE sql IS NOT NULL AND " NOT_SQLITES
                               " AND tbl_name LIKE %Q ORDER BY is_temp, place", pattern(words)),
                 &answer);

    json_array_foreach(sql_rows(answer), i, row) {
        char *text = sql_value(json_array_get(row, 0));
        char *shown = sql_visible(text != NULL ? text : "", true);

        printf("%s;\n", text == NULL || isatty(STDOUT_FILENO) ? shown : text);
        free(shown);
        free(text);
    }
    json_decref(answer);
    return rc;
}

int sql_describe(struct sql *s, char **words)
{
    json_t *answer, *results;
    int rc;

    if (words[0] == NULL) {
        return sql_tables(s, words);
    }
    rc = ask(s, sql_format(
        "SELECT name AS \"column\", type, iif(\"notnull\", 'not null', '') AS nullable, "
        "coalesce(dflt_value, '') AS \"default\", iif(pk, 'primary', '') AS \"key\" "
        "FROM pragma_table_xinfo(%Q) WHERE hidden <> 1;"
        "SELECT l.name AS \"index\", iif(l.\"unique\", 'unique', '') AS kind, "
        "(SELECT group_concat(coalesce(name, '(expression)'), ', ') "
        "FROM pragma_index_info(l.name)) AS columns "
        "FROM pragma_index_list(%Q) AS l ORDER BY 1", words[0], words[0]), &answer);
    results = json_object_get(answer, "results");
    if (json_array_size(json_object_get(json_array_get(results, 1), "rows")) == 0) {
        json_array_remove(results, 1);
    }
    if (rc == CLI_OK && json_array_size(sql_rows(answer)) == 0) {
        complain("there is no table or view %s; .tables lists them", words[0]);
        rc = CLI_REFUSED;
    } else {
        sql_print(s, answer, stdout);
    }
    json_decref(answer);
    return rc;
}
