/* See confine.h. */
#include "workers/sql/confine.h"

#include <stdio.h>
#include <string.h>

#include "lib/base/sql_token.h"

/* All tables of ext/vtab.c; test_tokens.py fails if one is missing. flotilla_changes reads only the
 * caller's own database. */
static const char *const tables[] = {"flotilla_status", "flotilla_nodes", "flotilla_databases",
                                     "flotilla_client"};
#define N_TABLES (sizeof tables / sizeof tables[0])

static const char refusal[] = "this token is limited to some databases, so it may neither read the flotilla_ "
                              "tables, nor use their names anywhere in CREATE or ALTER";

static int refuse_table(sqlite3 *db, void *data, int argc, const char *const *argv, sqlite3_vtab **table,
                        char **error)
{
    struct sql_guard *g = data;

    (void)db, (void)argc, (void)argv, (void)table;
    snprintf(g->why, sizeof g->why, "%s", refusal);
    *error = sqlite3_mprintf("%s", refusal);
    return SQLITE_AUTH;
}

int sql_confine(struct sql_guard *g, sqlite3 *db)
{
    static const sqlite3_module refusing = {.xConnect = refuse_table};
    int rc = SQLITE_OK;

    for (size_t i = 0; i < N_TABLES && rc == SQLITE_OK; i++) {
        rc = sqlite3_create_module(db, tables[i], &refusing, g);
    }
    return rc;
}

/* SQL has no escapes for the letters of a name, so searching the text finds every spelling. */
int sql_confine_check(struct sql_guard *g, sqlite3_stmt **st)
{
    const char *sql = *st != NULL ? sql_first_word(sqlite3_sql(*st)) : "";
    bool changes_schema = sql_is(sql, "CREATE") || sql_is(sql, "ALTER");

    for (size_t i = 0; i < N_TABLES && changes_schema; i++) {
        if (strcasestr(sql, tables[i]) != NULL) {
            snprintf(g->why, sizeof g->why, "%s", refusal);
            sqlite3_finalize(*st);
            *st = NULL;
            return SQLITE_AUTH;
        }
    }
    return SQLITE_OK;
}
