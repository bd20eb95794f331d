/* See pragmas.h. */
#include "workers/sql/pragmas.h"

#include <stdio.h>
#include <stdlib.h>
#include <strings.h>

struct pragma
{
    const char *name; /* NULL: all others */
    enum pragma_effect effect;
};

static const struct pragma without_value[] = {
    {"optimize", PRAGMA_WRITES},                 {"incremental_vacuum", PRAGMA_WRITES},
    {"wal_checkpoint", PRAGMA_FORBIDDEN},
    {NULL, PRAGMA_READS},
};

static const struct pragma with_value[] = {
    {"table_info", PRAGMA_READS},                {"table_xinfo", PRAGMA_READS},
    {"table_list", PRAGMA_READS},                {"index_list", PRAGMA_READS},
    {"index_info", PRAGMA_READS},                {"index_xinfo", PRAGMA_READS},
    {"foreign_key_list", PRAGMA_READS},          {"foreign_key_check", PRAGMA_READS},
    {"integrity_check", PRAGMA_READS},           {"quick_check", PRAGMA_READS},
    {"user_version", PRAGMA_WRITES},             {"application_id", PRAGMA_WRITES},
    {"optimize", PRAGMA_WRITES},                 {"incremental_vacuum", PRAGMA_WRITES},
    {"defer_foreign_keys", PRAGMA_DEFERS},       {"foreign_keys", PRAGMA_FOREIGN_KEYS},
    {"legacy_alter_table", PRAGMA_SETS},         {"recursive_triggers", PRAGMA_SETS},
    {"ignore_check_constraints", PRAGMA_SETS},   {"case_sensitive_like", PRAGMA_SETS},
    {"reverse_unordered_selects", PRAGMA_SETS},  {"automatic_index", PRAGMA_SETS},
    {"analysis_limit", PRAGMA_SETS},             {"secure_delete", PRAGMA_SETS},
    {"trusted_schema", PRAGMA_SETS},             {"read_uncommitted", PRAGMA_SETS},
    {"journal_mode", PRAGMA_TUNES},              {"synchronous", PRAGMA_TUNES},
    {"cache_size", PRAGMA_TUNES},                {"temp_store", PRAGMA_TUNES},
    {"mmap_size", PRAGMA_TUNES},                 {"busy_timeout", PRAGMA_TUNES},
    {"wal_autocheckpoint", PRAGMA_TUNES},        {"journal_size_limit", PRAGMA_TUNES},
    {"page_size", PRAGMA_TUNES},                 {"encoding", PRAGMA_TUNES},
    {NULL, PRAGMA_FORBIDDEN},
};

enum pragma_effect sql_pragma_effect(const char *name, const char *value)
{
    const struct pragma *p = value != NULL ? with_value : without_value;

    if (value != NULL && strcasecmp(name, "journal_mode") == 0 && strcasecmp(value, "wal") == 0) {
        return PRAGMA_READS; /* not ignored, because applications expect the answer "wal" */
    }
    while (p->name != NULL && strcasecmp(p->name, name) != 0) {
        p++;
    }
    return p->effect;
}

const char *const sql_preparations[] = {
    "PRAGMA foreign_keys",       "BEGIN or SAVEPOINT",        "a temporary table, view or trigger",
    "PRAGMA legacy_alter_table", "PRAGMA recursive_triggers", "PRAGMA case_sensitive_like",
    "PRAGMA ignore_check_constraints", NULL};

unsigned sql_pragma_prepares(const char *name, const char *value, bool *sets)
{
    char words[64];

    snprintf(words, sizeof words, "PRAGMA %s", name);
    for (unsigned i = 0; value != NULL && sql_preparations[i] != NULL; i++) {
        if (strcasecmp(words, sql_preparations[i]) == 0) {
            bool is_on = strtol(value, NULL, 0) > 0 || strcasecmp(value, "on") == 0 ||
                         strcasecmp(value, "yes") == 0 || strcasecmp(value, "true") == 0; /* as SQLite reads it */

            *sets = 1u << i == PREPARES_KEYS_OFF ? !is_on : is_on;
            return 1u << i;
        }
    }
    return 0;
}
