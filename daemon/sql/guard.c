/* What SQL from outside may do; see guard.h. */
#include "daemon/sql/guard.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

/* Who may give a PRAGMA a value. */
enum setter { NOBODY, ANYBODY, STREAMS };

static const struct pragma
{
    const char *name;
    enum setter setter;
} pragmas[] = {
    {"table_info", ANYBODY},         {"table_xinfo", ANYBODY},
    {"table_list", ANYBODY},         {"index_list", ANYBODY},
    {"index_info", ANYBODY},         {"index_xinfo", ANYBODY},
    {"foreign_key_list", ANYBODY},   {"foreign_key_check", ANYBODY},
    {"integrity_check", ANYBODY},    {"quick_check", ANYBODY},
    {"user_version", ANYBODY},       {"application_id", ANYBODY},
    {"defer_foreign_keys", ANYBODY}, {"foreign_keys", STREAMS},
    {"legacy_alter_table", STREAMS}, {"recursive_triggers", STREAMS},
    {"page_size", NOBODY},           {"page_count", NOBODY},
    {"freelist_count", NOBODY},      {"encoding", NOBODY},
    {"auto_vacuum", NOBODY},         {"journal_mode", NOBODY},
    {"schema_version", NOBODY},      {"data_version", NOBODY},
    {"collation_list", NOBODY},      {"function_list", NOBODY},
    {"module_list", NOBODY},         {"pragma_list", NOBODY},
    {"compile_options", NOBODY},
};

/* flotilla_drop() and flotilla_resync() are an administrator's; flotilla_wait()
 * is not ended at the deadline; flotilla_at() reads other databases. */
static const char *const functions[] = {
    "load_extension", "fts3_tokenizer",  "readfile", "writefile",
    "edit",           "flotilla_drop",   "flotilla_resync",
    "flotilla_wait",  "flotilla_at",
};

static int refuse(struct sql_guard *g, const char *what, const char *name,
                  const char *hint)
{
    snprintf(g->why, sizeof g->why, "%s%.60s %s", what, name, hint);
    return SQLITE_DENY;
}

/* SQLite's own dumps begin with PRAGMA foreign_keys=OFF, which it is. */
static bool says_off(const char *name, const char *value)
{
    return strcasecmp(name, "foreign_keys") == 0 &&
           (strcasecmp(value, "off") == 0 || strcasecmp(value, "0") == 0);
}

static bool may_set(struct sql_guard *g, const struct pragma *p, const char *value)
{
    if (p->setter == STREAMS && g->is_stream) {
        /* The engine sees for itself whether foreign keys are on. */
        g->has_settings = g->has_settings || strcmp(p->name, "foreign_keys") != 0;
        return true;
    }
    g->has_deferred = g->has_deferred || strcmp(p->name, "defer_foreign_keys") == 0;
    return p->setter == ANYBODY || says_off(p->name, value);
}

static int judge_pragma(struct sql_guard *g, const char *name, const char *value)
{
    g->kind = SQL_ONCE;
    for (size_t i = 0; i < sizeof pragmas / sizeof pragmas[0]; i++) {
        if (strcasecmp(pragmas[i].name, name) == 0 &&
            (value == NULL || may_set(g, &pragmas[i], value))) {
            return SQLITE_OK;
        }
    }
    return refuse(g, "PRAGMA ", name,
                  value != NULL ? "cannot be set here" : "is not allowed here");
}

static int judge_function(struct sql_guard *g, const char *name)
{
    for (size_t i = 0; i < sizeof functions / sizeof functions[0]; i++) {
        if (strcasecmp(functions[i], name) == 0) {
            return refuse(g, "the function ", name, "is not allowed here");
        }
    }
    if (strcasecmp(name, "flotilla_last_commit") == 0) {
        g->kind = SQL_ONCE;
        return g->has_committed ? SQLITE_OK : SQLITE_IGNORE;
    }
    return SQLITE_OK;
}

static int judge(void *data, int action, const char *a, const char *b,
                 const char *db, const char *within)
{
    struct sql_guard *g = data;

    (void)within;
    switch (action) {
        case SQLITE_ATTACH:
        case SQLITE_DETACH:
            return refuse(g, "", "ATTACH, DETACH and VACUUM",
                          "are not allowed here: only this database can be reached");
        case SQLITE_TRANSACTION:
            g->kind = a[0] == 'B' ? SQL_BEGIN : a[0] == 'C' ? SQL_COMMIT : SQL_ROLLBACK;
            return SQLITE_OK;
        case SQLITE_SAVEPOINT:
            g->kind = SQL_SAVEPOINT;
            return SQLITE_OK;
        case SQLITE_INSERT:
            g->has_settings = g->has_settings || (db != NULL && strcmp(db, "temp") == 0);
            return SQLITE_OK;
        case SQLITE_PRAGMA:
            return judge_pragma(g, a, b);
        case SQLITE_FUNCTION:
            return judge_function(g, b);
        default:
            return SQLITE_OK;
    }
}

static void refuse_call(sqlite3_context *ctx, int n, sqlite3_value **v)
{
    const struct sql_refused *f = sqlite3_user_data(ctx);

    (void)n;
    (void)v;
    judge_function(f->guard, f->name);
    sqlite3_result_error(ctx, f->guard->why, -1);
}

/* A function is known by its name and its number of arguments. All of these take one or two. */
static int replace_functions(struct sql_guard *g, sqlite3 *db)
{
    int rc = SQLITE_OK;

    _Static_assert(sizeof functions / sizeof functions[0] == SQL_GUARD_FUNCTIONS, "one for each");
    for (size_t i = 0; i < SQL_GUARD_FUNCTIONS; i++) {
        g->refused[i] = (struct sql_refused){.guard = g, .name = functions[i]};
        for (int n = 1; rc == SQLITE_OK && n <= 2; n++) {
            rc = sqlite3_create_function(db, functions[i], n, SQLITE_UTF8, &g->refused[i],
                                         refuse_call, NULL, NULL);
        }
    }
    return rc;
}

int sql_guard_on(struct sql_guard *g, sqlite3 *db)
{
    int rc = replace_functions(g, db);

    /* It stays open between requests, so no application's close may count on it (ext/fold.c). */
    sqlite3_db_config(db, SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1, NULL);
    sqlite3_db_config(db, SQLITE_DBCONFIG_DEFENSIVE, 1, NULL);
    sqlite3_db_config(db, SQLITE_DBCONFIG_ENABLE_LOAD_EXTENSION, 0, NULL);
    sqlite3_limit(db, SQLITE_LIMIT_ATTACHED, 0);
    return rc == SQLITE_OK ? sqlite3_set_authorizer(db, judge, g) : rc;
}
