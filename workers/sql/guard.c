/* What SQL from outside may do; see guard.h. */
#include "workers/sql/guard.h"

#include <stddef.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

#include "workers/sql/pragmas.h"

/* flotilla_drop() and flotilla_resync() are an administrator's; flotilla_wait() and flotilla_sync()
 * are not ended at the deadline; flotilla_at() reads other databases. icu_load_collation() would
 * change how the connection's later callers write indexes. */
static const char *const functions[] = {
    "load_extension", "fts3_tokenizer",  "readfile", "writefile",
    "edit",           "flotilla_drop",   "flotilla_resync",
    "flotilla_wait",  "flotilla_sync",   "flotilla_at",
    "icu_load_collation",
};

static int refuse(struct sql_guard *g, const char *what, const char *name,
                  const char *hint)
{
    snprintf(g->why, sizeof g->why, "%s%.60s %s", what, name, hint);
    return SQLITE_DENY;
}

static void prepare(struct sql_guard *g, unsigned bit, bool sets)
{
    *(sets ? &g->sets : &g->resets) |= bit;
}

static int judge_pragma(struct sql_guard *g, const char *name, const char *value)
{
    bool sets = false;
    unsigned bit = sql_pragma_prepares(name, value, &sets);

    prepare(g, bit, sets);
    g->kind = SQL_ONCE;
    switch (sql_pragma_effect(name, value)) {
        case PRAGMA_READS:
            return SQLITE_OK;
        case PRAGMA_WRITES:
            g->pragma_writes = true;
            return SQLITE_OK;
        case PRAGMA_SETS:
            g->has_settings = true;
            return SQLITE_OK;
        case PRAGMA_DEFERS:
            g->has_deferred = true;
            return SQLITE_OK;
        case PRAGMA_FOREIGN_KEYS: /* the engine sees for itself whether they are on */
            if (g->is_stream || strcasecmp(value, "off") == 0 || strcmp(value, "0") == 0) {
                return SQLITE_OK;
            }
            return refuse(g, "PRAGMA ", name,
                          "cannot be set inside a transaction: use a script or a stream");
        case PRAGMA_TUNES:
            if (g->is_stream) {
                return SQLITE_IGNORE;
            }
            break;
        case PRAGMA_FORBIDDEN:
            break;
    }
    return refuse(g, "PRAGMA ", name, value != NULL ? "cannot be set here" : "is not allowed here");
}

static int judge_function(struct sql_guard *g, const char *name)
{
    for (size_t i = 0; i < sizeof functions / sizeof functions[0]; i++) {
        if (strcasecmp(functions[i], name) == 0) {
            return refuse(g, "the function ", name,
                          strcasecmp(name, "flotilla_at") == 0 ? "is not allowed here: use --at, or ?at= in the URL"
                                                               : "is not allowed here");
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

    if (g->observer != NULL) {
        g->observer(g->observer_data, action, a, b, db);
    }
    switch (action) {
        case SQLITE_ATTACH:
        case SQLITE_DETACH:
            return refuse(g, "", "ATTACH, DETACH and VACUUM",
                          "are not allowed here: only this database can be reached");
        case SQLITE_TRANSACTION:
            g->kind = a[0] == 'B' ? SQL_BEGIN : a[0] == 'C' ? SQL_COMMIT : SQL_ROLLBACK;
            prepare(g, PREPARES_TRANSACTION, a[0] == 'B');
            return SQLITE_OK;
        case SQLITE_SAVEPOINT:
            g->kind = SQL_SAVEPOINT;
            prepare(g, PREPARES_TRANSACTION, a[0] == 'B');
            return SQLITE_OK;
        case SQLITE_INSERT:
            if (db != NULL && strcmp(db, "temp") == 0) {
                g->has_settings = true;
                prepare(g, PREPARES_TEMP, within == NULL);
            }
            return SQLITE_OK;
        case SQLITE_PRAGMA:
            return g->trusts_pragma ? SQLITE_OK : judge_pragma(g, a, b);
        case SQLITE_FUNCTION:
            g->nests_changes = g->nests_changes || (within != NULL && strcasecmp(b, "changes") == 0);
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

/* A function is known by its name and its number of arguments. All of these take one to three. */
static int replace_functions(struct sql_guard *g, sqlite3 *db)
{
    int rc = SQLITE_OK;

    static_assert(sizeof functions / sizeof functions[0] == SQL_GUARD_FUNCTIONS, "one for each");
    for (size_t i = 0; i < SQL_GUARD_FUNCTIONS; i++) {
        g->refused[i] = (struct sql_refused){.guard = g, .name = functions[i]};
        for (int n = 1; rc == SQLITE_OK && n <= 3; n++) {
            rc = sqlite3_create_function(db, functions[i], n, SQLITE_UTF8, &g->refused[i],
                                         refuse_call, NULL, NULL);
        }
    }
    return rc;
}

int sql_guard_on(struct sql_guard *g, sqlite3 *db)
{
    int rc = replace_functions(g, db);

    sqlite3_create_module(db, "sqlite_dbpage", nullptr, nullptr); /* it shows deleted rows */
    sqlite3_create_module(db, "sqlite_stmt", nullptr, nullptr);   /* and this, the statements of earlier callers */
    /* It stays open between requests, so no application's close may count on it (ext/fold.c). */
    sqlite3_db_config(db, SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1, NULL);
    sqlite3_db_config(db, SQLITE_DBCONFIG_DEFENSIVE, 1, NULL);
    sqlite3_db_config(db, SQLITE_DBCONFIG_ENABLE_LOAD_EXTENSION, 0, NULL);
    sqlite3_limit(db, SQLITE_LIMIT_ATTACHED, 0);
    return rc == SQLITE_OK ? sqlite3_set_authorizer(db, judge, g) : rc;
}
