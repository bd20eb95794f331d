/* What SQL from outside may do; see kv_guard.h. */
#include "daemon/kv/kv_guard.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdio.h>
#include <strings.h>

/* The connection is closed after the request: what would only change it has no
 * use here. */
static const struct pragma
{
    const char *name;
    bool takes_value;
} pragmas[] = {
    {"table_info", true},         {"table_xinfo", true},
    {"table_list", true},         {"index_list", true},
    {"index_info", true},         {"index_xinfo", true},
    {"foreign_key_list", true},   {"foreign_key_check", true},
    {"integrity_check", true},    {"quick_check", true},
    {"user_version", true},       {"application_id", true},
    {"defer_foreign_keys", true}, {"foreign_keys", false},
    {"page_size", false},         {"page_count", false},
    {"freelist_count", false},    {"encoding", false},
    {"auto_vacuum", false},       {"journal_mode", false},
    {"schema_version", false},    {"data_version", false},
    {"collation_list", false},    {"function_list", false},
    {"module_list", false},       {"pragma_list", false},
    {"compile_options", false},
};

/* flotilla_drop() and flotilla_resync() are an administrator's; flotilla_wait()
 * is not ended at the deadline; flotilla_at() reads other databases. */
static const char *const functions[] = {
    "load_extension", "fts3_tokenizer",  "readfile", "writefile",
    "edit",           "flotilla_drop",   "flotilla_resync",
    "flotilla_wait",  "flotilla_at",
};

static int refuse(struct kv_guard *g, const char *what, const char *name,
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

static int judge_pragma(struct kv_guard *g, const char *name, const char *value)
{
    for (size_t i = 0; i < sizeof pragmas / sizeof pragmas[0]; i++) {
        if (strcasecmp(pragmas[i].name, name) == 0 &&
            (pragmas[i].takes_value || value == NULL || says_off(name, value))) {
            return SQLITE_OK;
        }
    }
    return refuse(g, "PRAGMA ", name,
                  value != NULL ? "cannot be set here" : "is not allowed here");
}

static int judge_function(struct kv_guard *g, const char *name)
{
    for (size_t i = 0; i < sizeof functions / sizeof functions[0]; i++) {
        if (strcasecmp(functions[i], name) == 0) {
            return refuse(g, "the function ", name, "is not allowed here");
        }
    }
    return SQLITE_OK;
}

static int judge(void *data, int action, const char *a, const char *b,
                 const char *db, const char *within)
{
    struct kv_guard *g = data;

    (void)db;
    (void)within;
    switch (action) {
        case SQLITE_ATTACH:
        case SQLITE_DETACH:
            return refuse(g, "", "ATTACH, DETACH and VACUUM",
                          "are not allowed here: only this database can be reached");
        case SQLITE_TRANSACTION:
            return refuse(g, "", a, "is not needed: one request is one transaction, "
                          "so put all its statements into one request, without BEGIN and COMMIT");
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
    const struct kv_refused *f = sqlite3_user_data(ctx);

    (void)n;
    (void)v;
    judge_function(f->guard, f->name);
    sqlite3_result_error(ctx, f->guard->why, -1);
}

/* A function is known by its name and its number of arguments. All of these take one or two. */
static int replace_functions(struct kv_guard *g, sqlite3 *db)
{
    int rc = SQLITE_OK;

    _Static_assert(sizeof functions / sizeof functions[0] == KV_GUARD_FUNCTIONS, "one for each");
    for (size_t i = 0; i < KV_GUARD_FUNCTIONS; i++) {
        g->refused[i] = (struct kv_refused){.guard = g, .name = functions[i]};
        for (int n = 1; rc == SQLITE_OK && n <= 2; n++) {
            rc = sqlite3_create_function(db, functions[i], n, SQLITE_UTF8, &g->refused[i],
                                         refuse_call, NULL, NULL);
        }
    }
    return rc;
}

int kv_guard_on(struct kv_guard *g, sqlite3 *db)
{
    int rc = replace_functions(g, db);

    g->why[0] = '\0';
    sqlite3_db_config(db, SQLITE_DBCONFIG_DEFENSIVE, 1, NULL);
    sqlite3_db_config(db, SQLITE_DBCONFIG_ENABLE_LOAD_EXTENSION, 0, NULL);
    sqlite3_limit(db, SQLITE_LIMIT_ATTACHED, 0);
    return rc == SQLITE_OK ? sqlite3_set_authorizer(db, judge, g) : rc;
}

void kv_guard_off(sqlite3 *db)
{
    sqlite3_set_authorizer(db, NULL, NULL);
}
