/* See adopt.h. */
#include "workers/sql/adopt.h"

#include <stdarg.h>
#include <string.h>

#include "workers/sql/engine.h"

#define SHADOWS_MAX 8 /* FTS5 has five */
#define ASIDE "main.flotilla_adopted%d"

/* The strings are from sqlite3_malloc. */
struct adoption
{
    struct sql_slot *k;
    char *table, *module;
    char *wanted; /* the table that the module has tried to create last */
    char *shadows[SHADOWS_MAX];
    int n;
    bool has_content; /* it keeps its own copy of the texts */
};

static void replace(char **place, const char *text)
{
    sqlite3_free(*place);
    *place = text != NULL ? sqlite3_mprintf("%s", text) : NULL;
}

static void observe(void *data, int action, const char *a, const char *b, const char *db)
{
    struct adoption *ad = data;

    if (action == SQLITE_CREATE_VTABLE && strcmp(db, "main") == 0) {
        replace(&ad->table, a);
        replace(&ad->module, b);
    } else if (action == SQLITE_CREATE_TABLE && ad->table != NULL && strcmp(a, "x") != 0) {
        replace(&ad->wanted, a); /* modules declare their columns as those of a table x */
    }
}

static int run(struct sql_slot *k, const char *format, ...)
{
    va_list ap;
    char *sql;
    int rc;

    va_start(ap, format);
    sql = sqlite3_vmprintf(format, ap);
    va_end(ap);
    rc = sql != NULL ? sql_extended(k, sqlite3_exec(k->db, sql, NULL, NULL, NULL)) : SQLITE_NOMEM;
    sqlite3_free(sql);
    return sql_note_error(k, rc);
}

/* The legacy way leaves views and triggers alone, which may name the missing virtual table. */
static int move_aside(struct adoption *ad)
{
    int was_legacy = 0, rc;

    sqlite3_db_config(ad->k->db, SQLITE_DBCONFIG_LEGACY_ALTER_TABLE, -1, &was_legacy);
    sqlite3_db_config(ad->k->db, SQLITE_DBCONFIG_LEGACY_ALTER_TABLE, 1, NULL);
    rc = run(ad->k, "ALTER TABLE main.\"%w\" RENAME TO flotilla_adopted%d", ad->wanted, ad->n);
    sqlite3_db_config(ad->k->db, SQLITE_DBCONFIG_LEGACY_ALTER_TABLE, was_legacy, NULL);
    ad->has_content = ad->has_content || sqlite3_strglob("*_content", ad->wanted) == 0;
    ad->shadows[ad->n++] = ad->wanted;
    ad->wanted = NULL;
    return rc;
}

static bool is_in_the_way(const struct adoption *ad)
{
    return ad->wanted != NULL && ad->n < SHADOWS_MAX &&
           sqlite3_table_column_metadata(ad->k->db, "main", ad->wanted, NULL, NULL, NULL, NULL, NULL,
                                         NULL) == SQLITE_OK;
}

static int create(struct adoption *ad, const char *sql)
{
    struct sql_guard *guard = &ad->k->connection.guard;
    int rc;

    do {
        guard->observer = observe;
        guard->observer_data = ad;
        rc = run(ad->k, "SAVEPOINT flotilla_create; %s", sql);
        guard->observer = NULL;
        guard->observer_data = NULL;
        if (rc != SQLITE_ERROR || run(ad->k, "ROLLBACK TO flotilla_create") != SQLITE_OK ||
            !is_in_the_way(ad)) {
            return rc;
        }
        rc = move_aside(ad);
    } while (rc == SQLITE_OK);
    return rc;
}

/* The shadow tables are new, so no trigger of a client runs while they are unprotected. */
static int fill(struct adoption *ad, int i)
{
    const char *name = ad->shadows[i];
    int rc;

    sqlite3_db_config(ad->k->db, SQLITE_DBCONFIG_DEFENSIVE, 0, NULL);
    rc = run(ad->k, "DELETE FROM main.\"%w\"; INSERT INTO main.\"%w\" SELECT * FROM " ASIDE, name, name, i);
    sqlite3_db_config(ad->k->db, SQLITE_DBCONFIG_DEFENSIVE, 1, NULL);
    return rc == SQLITE_OK ? run(ad->k, "DROP TABLE " ASIDE, i) : rc;
}

static bool module_is(const struct adoption *ad, const char *pattern)
{
    return sqlite3_strlike(pattern, ad->module, 0) == 0;
}

/* FTS3 and FTS4 can only check an index against its own copy of the texts. */
static int check(struct adoption *ad)
{
    struct sql_slot *k = ad->k;
    int64_t is_sound = 1;
    bool found;
    int rc;

    k->connection.guard.trusts_pragma = true;
    rc = run(k, "PRAGMA writable_schema = RESET"); /* the module forgets its empty tables */
    k->connection.guard.trusts_pragma = false;
    if (rc == SQLITE_OK) {
        rc = run(k, "SELECT 1 FROM main.\"%w\" LIMIT 0", ad->table);
    }
    if (rc != SQLITE_OK) {
        return rc;
    }
    if (module_is(ad, "fts5") || (module_is(ad, "fts_") && ad->has_content)) {
        return run(k, "INSERT INTO main.\"%w\"(\"%w\") VALUES ('integrity-check')", ad->table, ad->table);
    }
    if (module_is(ad, "rtree%")) {
        rc = sql_note_error(k, sql_ask_int(k, "SELECT rtreecheck(?1) = 'ok'", ad->table, &is_sound, &found));
    }
    return is_sound ? rc : SQLITE_CORRUPT;
}

static int adopt(struct adoption *ad, const char *sql)
{
    int rc = create(ad, sql);

    if (rc == SQLITE_OK && ad->n > 0 && (ad->table == NULL || ad->module == NULL)) {
        return SQLITE_NOMEM;
    }
    for (int i = 0; rc == SQLITE_OK && i < ad->n; i++) {
        rc = fill(ad, i);
    }
    if (rc == SQLITE_OK && ad->n > 0) {
        rc = check(ad);
    }
    if ((rc & 0xff) == SQLITE_CORRUPT) {
        return sql_refuse(ad->k, 500, "sql_error", "",
                          "the dump's index of the virtual table %s is damaged; rebuild it in the "
                          "original database, and dump that again", ad->table != NULL ? ad->table : "");
    }
    return rc;
}

int sql_adopt(struct sql_slot *k, sqlite3_stmt *st)
{
    struct adoption ad = {.k = k};
    int rc;

    if (sqlite3_strlike("CREATE VIRTUAL TABLE %", sqlite3_sql(st), 0) != 0 || sqlite3_get_autocommit(k->db)) {
        return sql_refuse(k, 400, "not_allowed", "", "a dump may only add virtual tables to sqlite_schema");
    }
    rc = run(k, "SAVEPOINT flotilla_adopt");
    if (rc == SQLITE_OK) {
        rc = adopt(&ad, sqlite3_sql(st));
    }
    if (rc == SQLITE_OK) {
        rc = run(k, "RELEASE flotilla_adopt");
    }
    if (rc != SQLITE_OK) {
        sql_explain(k, rc); /* before the rollback replaces SQLite's message */
        sql_roll_back(k);
    }
    sqlite3_free(ad.table);
    sqlite3_free(ad.module);
    sqlite3_free(ad.wanted);
    for (int i = 0; i < ad.n; i++) {
        sqlite3_free(ad.shadows[i]);
    }
    return rc == SQLITE_OK ? SQLITE_DONE : rc;
}
